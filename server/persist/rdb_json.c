/* JSON documents in RDB files and DUMP payloads, where they are values of the module type ReJSON-RL. */
#include "server/persist/rdb_inner.h"
#include "server/persist/rdb_save_inner.h"
#include "server/types/doc.h"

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
    struct doc_parsing parsing = { .depth_max = DOC_DEPTH_MAX, .any_bytes = true };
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

/* Every version of Redis and Valkey that has the JSON commands reads text. */
void rdb_put_json(struct rdb_writer *w, struct bytes text)
{
    rdb_put_length(w, JSON_MODULE + VERSION_TEXT);
    rdb_put_length(w, RDB_MODULE_STRING);
    rdb_put_stored(w, text);
    rdb_put_length(w, RDB_MODULE_EOF);
}
