/* See json_cmd.h. */
#include "server/commands/data/json_cmd.h"

enum { VALUE_DEPTH_MAX = 127 }; /* of a client's value, as in Redis */

bool json_parse_path(struct call *c, struct bytes text, struct doc_path *ret)
{
    const char *error = doc_path_parse(text, c->arena, ret);
    if (error)
        resp_errorf(c->w, "ERR invalid JSON path at byte %zu: %s", ret->error_offset, error);
    return !error;
}

/* Another server has already accepted what it replicates. */
bool json_parse_value(struct call *c, struct bytes text, struct doc_text *out, unsigned *ret_depth)
{
    bool is_replicated = c->flags & CALL_FROM_MASTER;
    struct doc_parsing o = { .depth_max = is_replicated ? DOC_DEPTH_MAX : VALUE_DEPTH_MAX, .any_bytes = is_replicated };
    const char *error = doc_parse(text, &o, out);
    if (error)
        resp_errorf(c->w, "ERR invalid JSON at byte %zu: %s", o.offset, error);
    *ret_depth = o.depth;
    return !error;
}

bool json_find_key(struct call *c, struct bytes key, struct entry **ret_entry)
{
    struct entry *e = c->cmd->row->flags & CMD_WRITE ? ks_write(c->db, key) : ks_read(c->db, key);
    if (e && entry_type(e) != TYPE_JSON) {
        reply_error(c, "WRONGTYPE Existing key has wrong Redis type");
        return false;
    }
    *ret_entry = e;
    return true;
}

bool json_check(struct call *c, const struct doc_query *q)
{
    if (q->error)
        resp_errorf(c->w, "ERR %s", q->error);
    return !q->error;
}

void json_begin_query(const struct call *c, struct doc_query *q, struct bytes text)
{
    doc_query_init(q, text, !(c->flags & CALL_FROM_MASTER));
}

const char *json_charge(const struct call *c, struct json_budget *b, int64_t work)
{
    enum { COMMAND_WORK_EXTRA = 1 << 30 };
    b->work_done += work;
    bool is_within = b->work_done <= (int64_t)b->input_bytes * DOC_WORK_FACTOR + COMMAND_WORK_EXTRA;
    return is_within || (c->flags & CALL_FROM_MASTER) ? NULL : "too many paths in one command; use several commands";
}

struct bytes json_text_of(const struct entry *e)
{
    static char unused[ELEMENT_SCRATCH]; /* A document is never stored as an integer. */
    return entry_string(e, unused);
}

bool json_open(struct json_target *t, struct call *c, int path_at)
{
    *t = (struct json_target){ .c = c };
    if (!json_parse_path(c, path_at && path_at < c->argc ? c->argv[path_at] : BYTES("."), &t->path) ||
        !json_find_key(c, c->argv[c->cmd->row->keys.first], &t->entry))
        return false;
    if (t->entry) {
        json_begin_query(c, &t->query, json_text_of(t->entry));
        (void)doc_match(&t->query, &t->path, NULL);
    }
    return json_check(c, &t->query);
}

/* A document that was loaded can be above the limit. It may still change if it does not grow. */
struct doc_text json_new_document(const struct call *c, size_t old_size)
{
    size_t max = call_bulk_max(c) > old_size ? call_bulk_max(c) : old_size;
    return DOC_TEXT(max < DOC_BYTES_MAX ? max : DOC_BYTES_MAX);
}

bool json_has_same_meaning(struct call *c, const struct doc_query *q)
{
    unsigned dialect = c->flags & CALL_FROM_MASTER ? call_json_dialect(c) : 0;
    if (q->difference[dialect])
        resp_errorf(c->w, "ERR %s may have another result for %s", dialect == DOC_VALKEY ? "Valkey" : "Redis",
                    q->difference[dialect]);
    return !q->difference[dialect];
}

bool json_sort(struct doc_query *q, unsigned dialects)
{
    bool ok = doc_sort(q);
    if (q->is_nested)
        doc_note_difference(q, dialects, "a match within another match");
    return ok;
}

bool json_fits_depth(struct doc_query *q, size_t match, unsigned levels)
{
    return q->matches.v[match].depth + levels <= DOC_DEPTH_MAX ||
           doc_fail(q, "the document would have more than 256 levels of nesting");
}

bool json_store(struct json_target *t, const struct doc_text *text, const char *event)
{
    struct call *c = t->c;
    if (!call_could_have(c, text->buf.n))
        return false;
    t->entry = ks_set_json(c->db, c->argv[1], buf_bytes(&text->buf), KS_KEEP_TTL, NO_EXPIRE);
    ks_changed(c->db, c->argv[1], NOTIFY_MODULE, event);
    return true;
}
