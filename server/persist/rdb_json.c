/* JSON documents in RDB files and DUMP payloads, where they are values of the module type ReJSON-RL. */
#include "common/memory/alloc.h"
#include "server/keyspace/json.h"
#include "server/persist/rdb_inner.h"
#include "server/persist/rdb_save_inner.h"
#include "server/types/doc_index.h"

#define JSON_MODULE  UINT64_C(0x45e25238df912c00) /* the name "ReJSON-RL"; the low bits are for the version */
#define VERSION_MASK UINT64_C(1023)

enum { VERSION_TEXT = 3, VERSION_CBOR = 4 };

bool rdb_is_json_module(uint64_t id, bool *ret_is_readable)
{
    *ret_is_readable = id == JSON_MODULE + VERSION_TEXT || id == JSON_MODULE + VERSION_CBOR;
    return (id & ~VERSION_MASK) == JSON_MODULE;
}

static bool expect_opcode(struct rdb_reader *r, uint64_t expected)
{
    uint64_t opcode;
    return rdb_get_length(r, &opcode) &&
           (opcode == expected || rdb_corrupt(r, "unexpected opcode %llu in a JSON value", (unsigned long long)opcode));
}

bool rdb_load_json(struct rdb_reader *r, uint64_t id, struct rdb_value *ret)
{
    struct bytes stored;
    if (!expect_opcode(r, RDB_MODULE_STRING) || !rdb_get_string(r, RDB_SLOT_A, &stored))
        return false;
    struct doc_text text = DOC_TEXT(DOC_BYTES_MAX);
    struct doc_parsing parsing = { .depth_max = DOC_DEPTH_MAX, .any_bytes = true, .digits = DOC_KEEP_ALL };
    const char *error =
        id == JSON_MODULE + VERSION_CBOR ? doc_from_cbor(stored, &text) : doc_parse(stored, &parsing, &text);
    struct blob *blob = !error && expect_opcode(r, RDB_MODULE_EOF) ? blob_try_new(text.buf.n, text.buf.n) : NULL;
    if (blob) {
        memcpy(blob->data, text.buf.p, text.buf.n);
        *ret = (struct rdb_value){ .type = TYPE_JSON, .s = blob_bytes(blob), .blob = blob };
    } else if (error && error != doc_too_large) {
        (void)rdb_corrupt(r, "damaged JSON value: %s", error);
    } else {
        (void)rdb_fail(r, RDB_NO_MEMORY, "a JSON value is larger than 2 GB or the available memory");
    }
    buf_done(&text.buf);
    return blob != NULL;
}

/* In a forked child, removing the gaps of each document would copy its pages for the rest of the snapshot. A temporary
 * copy avoids that. A writer that pauses runs in the server's own process. */
static void put_text(struct rdb_writer *w, const struct entry *e)
{
    char unused[ELEMENT_SCRATCH];
    const struct doc_large *large = entry_large_json(e);
    char *copy = large && large->store.gaps_n && !w->pause ? mem_try_alloc(entry_string_len(e)) : NULL;
    if (!copy) {
        rdb_put_stored(w, entry_string(e, unused));
        return;
    }
    doc_store_copy(&large->store, copy);
    rdb_put_stored(w, bytes_of(copy, entry_string_len(e)));
    mem_free(copy);
}

/* Every version of Redis and Valkey that has the JSON commands reads text. */
void rdb_put_json(struct rdb_writer *w, const struct entry *e)
{
    rdb_put_length(w, JSON_MODULE + VERSION_TEXT);
    rdb_put_length(w, RDB_MODULE_STRING);
    put_text(w, e);
    rdb_put_length(w, RDB_MODULE_EOF);
}
