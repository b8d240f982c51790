/* Large JSON documents. The same reads and edits are applied to plain text and to a document with indexes and gaps,
 * and must have the same results. Edits are also undone, run out of memory, and happen while the text is shared.
 *
 * Input: words of eight bytes. The first is the seed of the document, and each other one seeds an operation. */
#include "common/arena.h"
#include "common/hash.h"
#include "common/memory/alloc.h"
#include "common/memory/relocate.h"
#include "common/prng.h"
#include "json_fuzz.h"
#include "server/types/doc_edit.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { OPERATIONS_MAX = 64, DOCUMENT_MAX = 200000, NAMES = 5000 };
enum operation { READ, REPLACE, REMOVE, ADD, TRIM, MERGE, OPERATIONS };

static struct prng dice;

static unsigned below(size_t n)
{
    return (unsigned)prng_below(&dice, n);
}

/* ---- random values and paths ---- */

static void put_name(struct buf *b)
{
    (void)buf_printf(b, below(100) ? "\"m%u\"" : "\"\\\"%0300u\\\\\"", below(NAMES));
}

/* The children of a container are mostly of one size, so there are dense ones and ones with large children. */
static void put_value(struct buf *b, size_t size)
{
    static const char *const scalars[] = { "0", "-12.5", "true", "null", "null", "\"\"", "\"],\\\"\"", "[]", "{}" };
    static const size_t child_sizes[] = { 0, 0, 40, 100, 600, 1100, 5000, 30000 };
    if (size < 10) {
        (void)buf_append_str(b, scalars[below(sizeof(scalars) / sizeof(*scalars))]);
        return;
    }
    if (size < 6000 && below(4) == 0) {
        (void)buf_printf(b, "\"%0*u\"", (int)size, 1u);
        return;
    }
    bool is_object = below(2);
    size_t start = b->n, usual = child_sizes[below(sizeof(child_sizes) / sizeof(*child_sizes))];
    while (b->n - start < size) {
        (void)buf_append_char(b, b->n > start ? ',' : is_object ? '{' : '[');
        if (is_object) {
            put_name(b);
            (void)buf_append_char(b, ':');
        }
        put_value(b, below(200) && usual < size ? usual : size / 3);
    }
    (void)buf_append_char(b, is_object ? '}' : ']');
}

static struct doc_text random_value(size_t size)
{
    struct buf raw = BUF_INIT(BUF_UNLIMITED);
    struct doc_text value = DOC_TEXT(DOC_BYTES_MAX);
    put_value(&raw, size);
    ASSERT(!doc_parse(buf_bytes(&raw), &(struct doc_parsing){ .depth_max = DOC_DEPTH_MAX }, &value));
    buf_done(&raw);
    return value;
}

static struct doc_node child_at(struct bytes text, struct doc_node parent, int ordinal)
{
    struct doc_node child = { 0 };
    for (int i = 0; i <= ordinal; i++)
        ASSERT(doc_next(text, parent, &child));
    return child;
}

static int random_ordinal(int n)
{
    return below(4) ? (int)below((size_t)n) : below(2) ? 0 : n - 1;
}

/* Appends a step that selects at least this child, unless it is a filter. */
static void put_step(struct buf *path, struct bytes text, struct doc_node child, int ordinal, int n)
{
    static const char *const wide[] = { "[*]", "..[-1]", "..m7", "[?(@[1]||@.m3)]", "[?(@==$[0])]" };
    bool is_member = child.name < child.start;
    struct bytes name = is_member ? doc_name(text, child) : BYTES("");
    unsigned kind = below(30);
    if (kind == 0)
        (void)buf_append_str(path, wide[below(sizeof(wide) / sizeof(*wide))]);
    else if (is_member && kind < 5)
        (void)buf_printf(path, "[\"m%u\",%.*s]", below(NAMES), (int)name.n, name.p);
    else if (is_member)
        (void)buf_printf(path, "[%.*s]", (int)name.n, name.p);
    else if (kind < 4)
        (void)buf_printf(path, "[%d,%d,%d]", random_ordinal(n) - n, ordinal, ordinal + 1);
    else if (kind < 8)
        (void)buf_printf(path, "[%d:%d:%u]", ordinal, ordinal + (int)below(300), below(2) ? 1 : 1 + below(90));
    else
        (void)buf_printf(path, "[%d]", below(2) ? ordinal : ordinal - n);
}

static void put_path(struct buf *path, struct bytes text, enum operation operation)
{
    bool wants_container = operation == ADD || operation == TRIM || operation == MERGE;
    (void)buf_append_char(path, '$');
    for (struct doc_node node = doc_root(text); doc_is_container(text.p[node.start]);) {
        int n = (int)doc_count(doc_value(text, node));
        bool may_stop = wants_container || operation == READ || node.end - node.start < DOC_INDEXED_MIN * 4;
        if (n == 0 || (may_stop && (node.depth || operation != REMOVE) && below(3) == 0))
            return;
        int ordinal = random_ordinal(n);
        node = child_at(text, node, ordinal);
        if (wants_container && !doc_is_container(text.p[node.start]))
            return;
        put_step(path, text, node, ordinal, n);
    }
}

/* ---- one operation on either form ---- */

struct job {
    enum operation operation;
    struct doc_path path;
    struct bytes value;
    struct buf name;
    unsigned position;
};

static void add_child(const struct job *job, struct doc_editing *e, struct doc_node node)
{
    struct doc_query *q = e->q;
    char type = doc_first_byte(q, node);
    struct doc_node member;
    if (type == '"') {
        doc_put(doc_replace(e, (struct doc_node){ node.end - 1, node.end - 1, node.end, node.depth }), BYTES("more\""));
    } else if (type == '[') {
        int64_t n = doc_length(q, node), ordinal = job->position % 2 ? n : job->position / 2 % (n + 1);
        uint32_t at = ordinal == n ? node.end - 1 : doc_element(q, node, ordinal).start;
        if (job->value.p[0] == '[' && job->value.n > 2)
            doc_insert(e, node, at, BYTES(""), bytes_of(job->value.p + 1, job->value.n - 2),
                       (uint32_t)doc_count(job->value));
        else
            doc_insert(e, node, at, BYTES(""), job->value, 1);
    } else if (type == '{' && !doc_find_child(q, node, buf_bytes(&job->name), 0, &member)) {
        doc_insert(e, node, node.end - 1, buf_bytes(&job->name), job->value, 1);
    }
}

static void trim(const struct job *job, struct doc_editing *e, struct doc_node node)
{
    int64_t n = doc_first_byte(e->q, node) == '[' ? doc_length(e->q, node) : 0;
    int64_t first = n ? job->position % n : 0, count = n ? 1 + (job->position / 7 % (n - first)) / 3 : 0;
    doc_remove_elements(e, node, job->position % 3 ? first : 0, count);
}

static void edit(void *ctx, struct doc_editing *e, size_t match, struct doc_node node)
{
    const struct job *job = ctx;
    (void)match;
    switch (job->operation) {
    case REPLACE: doc_put(doc_replace(e, node), job->value); break;
    case REMOVE: doc_remove(e, node); break;
    case ADD: add_child(job, e, node); break;
    case TRIM: trim(job, e, node); break;
    case MERGE: doc_merge(e, node, job->value); break;
    case READ:
    case OPERATIONS: break;
    }
}

static bool plan(struct job *job, struct doc_editing *e)
{
    if (job->operation == READ || (job->operation == REMOVE && !job->path.steps) || !doc_sort(e->q))
        return false;
    if (job->operation == REPLACE || job->operation == REMOVE)
        doc_drop_inner(e->q);
    return doc_edit(e, edit, job);
}

/* ---- the comparison ---- */

struct pair {
    struct buf plain;
    struct doc_large *large;
};

static void assert_same_text(const struct pair *p)
{
    ASSERT(p->large->store.blob->n == p->plain.n);
    char *copy = mem_alloc(p->plain.n);
    doc_store_copy(&p->large->store, copy);
    ASSERT(memcmp(copy, p->plain.p, p->plain.n) == 0);
    mem_free(copy);
}

static void assert_same_matches(struct doc_query *plain, struct doc_query *indexed)
{
    ASSERT(plain->matches.n == indexed->matches.n);
    for (size_t i = 0; i < plain->matches.n; i++) {
        struct doc_node node = plain->matches.v[i];
        ASSERT(memcmp(&node, &indexed->matches.v[i], sizeof(node)) == 0);
        if (doc_is_container(doc_first_byte(indexed, node)))
            ASSERT(doc_length(plain, node) == doc_length(indexed, node));
        if (node.end - node.start < DOC_INDEXED_MIN || below(8) == 0) /* Reading a large value removes its gaps. */
            ASSERT(bytes_eq(doc_read(plain, node), doc_read(indexed, node)));
    }
}

/* Returns whether the document has changed. */
static bool apply_in_place(struct pair *p, struct doc_editing *e)
{
    struct blob *shared = below(16) ? NULL : blob_ref(doc_store_close(&p->large->store));
    struct buf undo = BUF_INIT(BUF_IF_ANY);
    bool undoes = below(12) == 0;
    mem_fail_after(below(12) ? 0 : 1 + below(3));
    bool applied = doc_apply(e, undoes ? &undo : NULL);
    if (applied && undoes)
        doc_undo(p->large, buf_bytes(&undo));
    if (applied)
        doc_store_trim(&p->large->store);
    mem_fail_after(0);
    ASSERT(!shared || bytes_eq(blob_bytes(shared), buf_bytes(&p->plain)));
    blob_unref(shared);
    buf_done(&undo);
    return applied && !undoes;
}

static void compare_edits(struct pair *p, struct job *job, struct doc_query *plain, struct doc_query *indexed)
{
    struct doc_editing expected = DOC_EDITING(plain, DOCUMENT_MAX), actual = DOC_EDITING(indexed, DOCUMENT_MAX * 2);
    if (plan(job, &expected)) {
        ASSERT(plan(job, &actual));
        ASSERT(actual.size >= expected.size);
        if (!actual.large) {
            ASSERT(bytes_eq(buf_bytes(&actual.out.buf), buf_bytes(&expected.out.buf)));
        } else if (apply_in_place(p, &actual)) {
            buf_clear(&p->plain);
            (void)buf_append(&p->plain, buf_bytes(&expected.out.buf));
        }
    }
    doc_editing_done(&expected);
    doc_editing_done(&actual);
}

static void run_operation(struct pair *p)
{
    static const size_t sizes[] = { 0, 0, 0, 30, 30, 100, 700, 3000 };
    struct doc_text value = random_value(sizes[below(sizeof(sizes) / sizeof(*sizes))]);
    struct job job = { (enum operation)below(OPERATIONS), .value = buf_bytes(&value.buf) };
    struct buf path = BUF_INIT(BUF_UNLIMITED);
    struct arena arena = { 0 };
    struct doc_query plain, indexed;
    job.position = below(1000000);
    job.name = BUF_INIT(BUF_UNLIMITED);
    put_name(&job.name);
    put_path(&path, buf_bytes(&p->plain), job.operation);
    ASSERT(!doc_path_parse(buf_bytes(&path), &arena, &job.path));
    if (job.operation == MERGE && value.buf.p[0] != '{')
        job.operation = ADD; /* Replacing large containers would soon leave nothing to index. */
    doc_query_init(&plain, buf_bytes(&p->plain), false);
    doc_query_init_large(&indexed, p->large, false);
    indexed.may_index = below(20);
    ASSERT(doc_match(&plain, &job.path, NULL));
    ASSERT(doc_match(&indexed, &job.path, NULL));
    assert_same_matches(&plain, &indexed);
    compare_edits(p, &job, &plain, &indexed);
    assert_same_text(p);
    doc_query_done(&plain);
    doc_query_done(&indexed);
    arena_done(&arena);
    buf_done(&path);
    buf_done(&job.name);
    buf_done(&value.buf);
}

static void seed_from(const uint8_t *word)
{
    uint64_t seed;
    memcpy(&seed, word, sizeof(seed));
    prng_init(&dice, seed);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    size_t words = size / sizeof(uint64_t);
    if (words == 0)
        return 0;
    seed_from(data);
    struct pair p = { .plain = random_value(below(2) ? 8000 : 50000).buf };
    p.large = doc_large_new(blob_copy_of(buf_bytes(&p.plain)));
    relocate_set_scope(RELOCATE_EVERYTHING);
    for (size_t i = 1; i < words && i <= OPERATIONS_MAX; i++) {
        prng_init(&dice, prng_u64(&dice) ^ hash_bytes(bytes_of(data + (i * sizeof(uint64_t)), sizeof(uint64_t))));
        run_operation(&p);
        if (below(16) == 0)
            p.large = doc_large_relocate(p.large);
    }
    assert_normalized(blob_bytes(doc_store_close(&p.large->store)));
    doc_large_drop_indexes(p.large);
    ASSERT(p.large->index_bytes == 0);
    doc_large_free(p.large);
    buf_done(&p.plain);
    return 0;
}
