/* JSON paths. Each match must be a whole value, and merging into the matches or deleting them must leave normalized
 * text.
 *
 * Input: a path, and optionally a newline and a document. */
#include "common/arena.h"
#include "json_fuzz.h"
#include "server/types/doc_edit.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static const char sample[] =
    "{\"a\":[1,2.5,\"x\\\\\",[true,null],{\"a\":{},\"b\":[]}],\"b\":{\"a\":-3,\"\\\"\":\"]\"}}";

static void merge(void *unused, struct doc_editing *e, size_t match, struct doc_node node)
{
    (void)unused, (void)match;
    doc_merge(e, node, BYTES("{\"a\":null,\"b\":{\"c\":1}}"));
}

static void remove_match(void *unused, struct doc_editing *e, size_t match, struct doc_node node)
{
    (void)unused, (void)match;
    doc_remove(e, node);
}

static void check_matches(struct doc_query *q, const struct doc_path *path)
{
    struct doc_editing merged = DOC_EDITING(q, FUZZ_TEXT_MAX), rest = DOC_EDITING(q, FUZZ_TEXT_MAX);
    ASSERT(!path->is_static || q->matches.n <= 1);
    for (size_t i = 0; i < q->matches.n; i++)
        assert_normalized(doc_value(q->text, q->matches.v[i]));
    if (doc_sort(q) && doc_edit(&merged, merge, NULL)) {
        assert_normalized(buf_bytes(&merged.out.buf));
        doc_drop_inner(q);
        if (path->steps && doc_edit(&rest, remove_match, NULL))
            assert_normalized(buf_bytes(&rest.out.buf));
    }
    doc_editing_done(&merged);
    doc_editing_done(&rest);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    enum { DEPTH_MAX = 100, WORK_MAX = 100000 };
    const uint8_t *newline = size ? memchr(data, '\n', size) : NULL;
    size_t path_n = newline ? (size_t)(newline - data) : size;
    struct doc_text document = DOC_TEXT(FUZZ_TEXT_MAX);
    bool has_document = newline && !doc_parse(bytes_of(newline, size - path_n),
                                              &(struct doc_parsing){ .depth_max = DEPTH_MAX }, &document);
    struct arena arena = { 0 };
    struct doc_path path;
    struct doc_query q;
    doc_query_init(&q, has_document ? buf_bytes(&document.buf) : bytes_of_str(sample), true);
    q.work_max = WORK_MAX;
    if (!doc_path_parse(bytes_of(data, path_n), &arena, &path) && doc_match(&q, &path, NULL))
        check_matches(&q, &path);
    ASSERT(path.error_offset <= path_n);
    doc_query_done(&q);
    arena_done(&arena);
    buf_done(&document.buf);
    return 0;
}
