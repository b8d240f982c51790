/* How the JSON commands store and replicate their changes (see json_cmd.h). */
#include "server/commands/data/json_cmd.h"

#include <limits.h>

#include "common/sizes.h"
#include "server/keyspace/json.h"
#include "server/persist/rdb_load.h"

/* A document that was loaded can be above the limit. It may still change if it does not grow. */
struct doc_editing json_begin_editing(struct json_budget *b, struct doc_query *q, size_t value_bytes)
{
    size_t bulk_max = call_bulk_max(b->c), limit = least(bulk_max > q->text.n ? bulk_max : q->text.n, DOC_BYTES_MAX);
    return DOC_EDITING(q, json_size_limit(b, limit, q->text.n + value_bytes));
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

struct entry *json_finish_splices(struct call *c, struct bytes key, struct entry *e)
{
    if (entry_string_len(e) >= BLOB_MIN) {
        doc_store_trim(&entry_large_json(e)->store);
        ks_json_recount(c->db, e);
        return e;
    }
    struct blob *text = blob_ref(entry_json_blob(e)); /* It must outlive the old value. */
    e = ks_set_json(c->db, key, blob_bytes(text), KS_KEEP_TTL, NO_EXPIRE);
    blob_unref(text);
    return e;
}

bool json_store(struct call *c, struct entry **entry, struct doc_editing *editing)
{
    if (!editing->large) {
        if (!call_could_have(c, editing->size))
            return false;
        *entry = ks_set_json(c->db, c->argv[1], buf_bytes(&editing->out.buf), KS_KEEP_TTL, NO_EXPIRE);
        return true;
    }
    if (!doc_apply(editing, NULL)) {
        reply_error(c, err_no_memory);
        return false;
    }
    *entry = json_finish_splices(c, c->argv[1], *entry);
    return true;
}

/* Unlike JSON.SET, RESTORE keeps the digits of every number. */
void json_replicate_document(struct call *c, const struct entry *e)
{
    int version = effect_payload_version(c);
    if (version == INT_MAX)
        return;
    struct buf payload = BUF_INIT(BUF_UNLIMITED);
    (void)rdb_dump_timeless(e, version, false, &payload);
    struct bytes expire = effect_i64(c, entry_expire(e) == NO_EXPIRE ? 0 : entry_expire(e));
    struct bytes argv[] = {
        BYTES("RESTORE"), entry_key(e), expire, buf_bytes(&payload), BYTES("REPLACE"), BYTES("ABSTTL"),
    };
    effect_replace(c, sizeof(argv) / sizeof(*argv), argv);
    buf_done(&payload);
}

void json_replicate_value(struct call *c, struct bytes path, struct bytes value)
{
    effect_replace(c, 4, (struct bytes[]){ BYTES("JSON.SET"), c->argv[1], path, value });
}
