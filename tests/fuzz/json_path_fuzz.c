/* JSON paths. Each match must be a whole value, and merging into the matches or deleting them must leave normalized
 * text.
 *
 * Input: a path, and optionally a newline and a document. */
#include "common/arena.h"
#include "json_fuzz.h"
#include "server/types/doc_query.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static const char sample[] =
    "{\"a\":[1,2.5,\"x\\\\\",[true,null],{\"a\":{},\"b\":[]}],\"b\":{\"a\":-3,\"\\\"\":\"]\"}}";

static void merge(void *query, size_t match, struct bytes old, struct doc_text *out)
{
    (void)match;
    doc_put_merged(query, old, BYTES("{\"a\":null,\"b\":{\"c\":1}}"), out);
}

static void check_matches(struct doc_query *q, const struct doc_path *path)
{
    struct doc_text merged = DOC_TEXT(FUZZ_TEXT_MAX), rest = DOC_TEXT(FUZZ_TEXT_MAX);
    ASSERT(!path->is_static || q->matches.n <= 1);
    for (size_t i = 0; i < q->matches.n; i++)
        assert_normalized(doc_value(q->text, q->matches.v[i]));
    if (doc_sort(q) && doc_edit(q, merge, q, &merged)) {
        assert_normalized(buf_bytes(&merged.buf));
        doc_drop_inner(q);
        if (path->steps && doc_delete(q, &rest))
            assert_normalized(buf_bytes(&rest.buf));
    }
    buf_done(&merged.buf);
    buf_done(&rest.buf);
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
