/* JSON.MSET, which changes all of its documents or none.
 *
 * A new text is stored only at the end. Splices are applied at once, because the next path in the same document must
 * see them, and are undone if a later path fails. */
#include <stdlib.h>

#include "common/arena.h"
#include "common/sizes.h"
#include "server/commands/data/json_set.h"
#include "server/keyspace/json.h"

struct triple {
    const struct bytes *argv; /* the key, the path and the value */
    struct triple *first;     /* with the same key */
    bool changed;
    /* The first triple of a key has the changes to that key. */
    struct buf text;           /* its new document, or empty */
    struct doc_large *spliced; /* its stored document, if that has been edited in place */
    struct buf undo;
};

struct mset {
    struct json_budget budget;
    struct triple *triples, *end;
    size_t largest_text, undo_bytes;
    bool has_skipped, is_special;
};

static int compare_triples(const void *a, const void *b)
{
    const struct triple *x = *(const struct triple *const *)a, *y = *(const struct triple *const *)b;
    int order = bytes_cmp(x->argv[0], y->argv[0]);
    return order ? order : (x > y) - (x < y);
}

static struct triple *group_by_key(struct call *c, size_t n)
{
    struct triple *triples = arena_zalloc(c->arena, n * sizeof(*triples));
    struct triple **sorted = (struct triple **)arena_array(c->arena, n, sizeof(*sorted));
    for (size_t i = 0; i < n; i++) {
        triples[i].argv = c->argv + 1 + (3 * i);
        triples[i].undo = BUF_INIT(BUF_IF_ANY);
        sorted[i] = &triples[i];
    }
    qsort((void *)sorted, n, sizeof(*sorted), compare_triples);
    for (size_t i = 0; i < n; i++)
        sorted[i]->first = i && bytes_eq(sorted[i]->argv[0], sorted[i - 1]->argv[0]) ? sorted[i - 1]->first : sorted[i];
    return triples;
}

/* Returns false after an error reply. */
static bool keep_change(struct mset *m, struct triple *key, struct json_setting *s)
{
    struct doc_editing *editing = &s->editing;
    size_t given = s->query.text.n + s->value_bytes;
    if (editing->size > given)
        m->budget.room -= least(editing->size - given, m->budget.room);
    m->is_special |= s->query.is_special;
    if (!editing->large) {
        buf_done(&key->text);
        key->text = editing->out.buf;
        editing->out = DOC_TEXT(0);
        m->largest_text = key->text.n > m->largest_text ? key->text.n : m->largest_text;
        return true;
    }
    size_t logged = key->undo.n;
    if (!doc_apply(editing, &key->undo)) {
        reply_error(m->budget.c, err_no_memory);
        return false;
    }
    m->undo_bytes += key->undo.n - logged;
    key->spliced = editing->large;
    return true;
}

/* Paths that replace the same large values again and again would fill the undo logs with every version. Once the logs
 * are larger than the command's input, a document continues as a copy. Returns false after an error reply. */
static bool limit_undo(struct mset *m, struct triple *key)
{
    enum { RECORD_BYTES = 64 }; /* that each argument may add to the logs */
    struct call *c = m->budget.c;
    if (!key->spliced || key->text.n || m->undo_bytes <= m->budget.input_bytes + ((size_t)c->argc * RECORD_BYTES))
        return true;
    key->text = BUF_INIT(DOC_BYTES_MAX);
    if (buf_append(&key->text, blob_bytes(doc_store_close(&key->spliced->store))) < 0) {
        reply_error(c, err_no_memory);
        return false;
    }
    m->largest_text = key->text.n > m->largest_text ? key->text.n : m->largest_text;
    return true;
}

static bool run_triple(struct mset *m, struct triple *t)
{
    struct call *c = m->budget.c;
    struct entry *e;
    if (!json_find_key(c, t->argv[0], &e) || !limit_undo(m, t->first))
        return false;
    m->budget.input_bytes += t->argv[2].n + (e && t == t->first ? entry_string_len(e) : 0);
    struct json_setting s = { .budget = &m->budget, .is_one_of_several = true };
    struct arena_mark mark = arena_mark(c->arena);
    enum json_outcome outcome = json_plan_setting(&s, t->argv + 1, e, buf_bytes(&t->first->text));
    t->changed = outcome == JSON_CHANGED;
    m->has_skipped |= outcome == JSON_SKIPPED;
    bool ok = t->changed ? keep_change(m, t->first, &s) : outcome != JSON_FAILED;
    json_setting_done(&s, e);
    arena_release(c->arena, mark);
    return ok;
}

static void roll_back(struct call *c, const struct triple *key)
{
    if (!key->spliced)
        return;
    doc_undo(key->spliced, buf_bytes(&key->undo));
    (void)json_finish_splices(c, key->argv[0], ks_find(c->db, key->argv[0], KS_ASIDE));
}

static void commit(const struct mset *m, const struct triple *t)
{
    struct call *c = m->budget.c;
    const struct entry *e = NULL;
    if (t->text.n)
        e = ks_set_json(c->db, t->argv[0], buf_bytes(&t->text), KS_KEEP_TTL, NO_EXPIRE);
    else if (t->spliced)
        e = json_finish_splices(c, t->argv[0], ks_find(c->db, t->argv[0], KS_ASIDE));
    if (e && m->is_special)
        json_replicate_document(c, e);
    if (t->changed)
        ks_changed(c->db, t->argv[0], NOTIFY_MODULE, "json.mset");
}

/* As in Redis 8.10, the reply is null if a path has no place in its document, although the others are set. */
void cmd_json_mset(struct call *c)
{
    if ((c->argc - 1) % 3) {
        reply_arity_error(c);
        return;
    }
    struct mset m = { .triples = group_by_key(c, (size_t)c->argc / 3) };
    m.end = m.triples + (c->argc / 3);
    json_budget_init(&m.budget, c);
    bool ok = true;
    for (struct triple *t = m.triples; t < m.end && ok; t++)
        ok = run_triple(&m, t);
    ok = ok && call_could_have(c, m.largest_text);
    for (struct triple *t = m.triples; t < m.end; t++) {
        if (ok)
            commit(&m, t);
        else
            roll_back(c, t);
        buf_done(&t->text);
        buf_done(&t->undo);
    }
    if (ok && m.has_skipped)
        reply_null(c);
    else if (ok)
        reply_ok(c);
}
