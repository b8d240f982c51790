/* DEBUG's looks into the data: digests, tables, what a value is made of. */
#include "server/commands/admin/debug_cmd.h"

#include <inttypes.h>
#include <stdio.h>

#include "common/glob.h"
#include "common/log.h"
#include "common/prng.h"
#include "common/text.h"
#include "server/commands/data/collection.h"
#include "server/commands/admin/debug_digest.h"
#include "server/persist/rdb_load.h"
#include "server/types/list.h"
#include "server/types/triples.h"

static struct entry *find_quietly(struct call *c, struct bytes key)
{
    return ks_find(c->db, key, KS_ASIDE);
}

/* Bytes of the value in a snapshot. */
static size_t serialized_length(const struct call *c, const struct entry *e)
{
    enum { AROUND = 1 + 2 + 8 }; /* type, version and checksum of a DUMP payload */
    struct buf payload = BUF_INIT(BUF_UNLIMITED);
    size_t n = rdb_dump(e, call_compresses(c), &payload) < 0 ? 0 : payload.n - AROUND;
    buf_done(&payload);
    return n;
}

/* What is told of a list that has chunks; begins with a blank. */
static void list_text(const struct entry *e, char *text, size_t n)
{
    *text = '\0';
    if (entry_type(e) != TYPE_LIST || entry_encoding(e) != ENC_QUICKLIST)
        return;
    struct list_facts facts = list_facts(ref_of(e));
    snprintf(text, n,
             " ql_nodes:%u ql_avg_node:%.2f ql_listpack_max:%d ql_compressed:%d "
             "ql_uncompressed_size:%" PRIu64,
             facts.chunks, (double)list_count(ref_of(e)) / facts.chunks, facts.fill,
             facts.depth > 0, facts.bytes);
}

void debug_object(struct call *c)
{
    struct entry *e = find_quietly(c, c->argv[2]);
    if (!e) {
        reply_error(c, err_no_key);
        return;
    }
    char text[512], more[256], length[64] = "";
    list_text(e, more, sizeof(more));
    if (c->argc == 3 || !arg_is(c, 3, "fast"))
        snprintf(length, sizeof(length), " serializedlength:%zu", serialized_length(c, e));
    snprintf(text, sizeof(text), "Value at:%p refcount:1 encoding:%s%s lru:%u lru_seconds_idle:%" PRIu64 "%s",
             (const void *)e, value_encoding_name(entry_encoding(e)), length, entry_lru_bits(e),
             entry_idle_ms(c->ks, e) / 1000, more);
    resp_simple_str(c->w, text);
}

void debug_digest_value(struct call *c)
{
    reply_array(c, c->argc - 2);
    for (int i = 2; i < c->argc; i++) {
        struct digest d = { { 0 } };
        char text[41];
        struct entry *e = find_quietly(c, c->argv[i]);
        if (e)
            digest_value(e, &d);
        digest_hex(&d, text);
        resp_simple_str(c->w, text);
    }
}

static void describe_table(struct buf *b, uint64_t keys, uint64_t slots)
{
    if (keys == 0) {
        buf_append_str(b, "No stats available for empty dictionaries\n");
        return;
    }
    buf_printf(b, " table size: %" PRIu64 "\n number of elements: %" PRIu64 "\n load: %.2f\n",
               slots, keys, slots ? (double)keys / (double)slots : 0.0);
}

void debug_htstats(struct call *c)
{
    int64_t id;
    if (!arg_i64(c, 2, &id))
        return;
    if (id < 0 || id >= ks_databases(c->ks)) {
        reply_error(c, "ERR Out of range database");
        return;
    }
    struct db *db = ks_db(c->ks, (int)id);
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    buf_append_str(&b, "[Dictionary HT]\nHash table 0 stats (main hash table):\n");
    describe_table(&b, db_size(db), db_table_slots(db));
    buf_append_str(&b, "[Expires HT]\nHash table 0 stats (main hash table):\n");
    describe_table(&b, db_volatile(db), db_volatile(db));
    resp_verbatim(c->w, "txt", buf_bytes(&b));
    buf_done(&b);
}

void debug_htstats_key(struct call *c)
{
    struct entry *e = find_quietly(c, c->argv[2]);
    if (!e) {
        reply_error(c, err_no_key);
        return;
    }
    enum value_encoding enc = entry_encoding(e);
    if (enc != ENC_HASHTABLE && enc != ENC_SKIPLIST) {
        reply_error(
            c, "ERR The value stored at the specified key is not represented using an hash table");
        return;
    }
    uint64_t n = value_ops(entry_type(e))->elements(entry_object(e), enc);
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    buf_append_str(&b, "Hash table 0 stats (main hash table):\n");
    describe_table(&b, n, n);
    resp_verbatim(c->w, "txt", buf_bytes(&b));
    buf_done(&b);
}

/* ---- the blocks of a value, on the log's raw output ---- */

enum { SHOWN_BYTES = 40 }; /* of an element */

static void print_listpack(const uint8_t *lp, struct buf *b)
{
    buf_printf(b, "{total bytes %zu} {num entries %u}\n", lp_bytes(lp), lp_count(lp));
    unsigned i = 0;
    for (const uint8_t *p = lp_first(lp); p; p = lp_next(p), i++) {
        struct element e;
        char scratch[ELEMENT_SCRATCH];
        lp_get(p, &e);
        struct bytes text = element_text(&e, scratch);
        buf_printf(b, "{\n    offset %06td, element %05u, %s, bytes %zu\n    [", p - lp, i,
                   e.s.p ? "str" : "int", text.n);
        text_quote(b, bytes_of(text.p, text.n < SHOWN_BYTES ? text.n : SHOWN_BYTES));
        buf_append_str(b, "]\n}\n");
    }
    buf_append_str(b, "{end}\n\n");
}

void debug_listpack(struct call *c)
{
    struct entry *e = find_quietly(c, c->argv[2]);
    if (!e) {
        reply_error(c, err_no_key);
        return;
    }
    if (entry_encoding(e) != ENC_LISTPACK && entry_encoding(e) != ENC_LISTPACK_TIMES) {
        reply_error(c, "ERR Not a listpack encoded object.");
        return;
    }
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    bool plain;
    uint8_t *converted = entry_encoding(e) == ENC_LISTPACK_TIMES ? triples_to_listpack(entry_object(e)) : NULL;
    if (entry_type(e) == TYPE_LIST)
        print_listpack((const uint8_t *)list_chunk(ref_of(e), 0, &plain).p, &b);
    else
        print_listpack(converted ? converted : entry_object(e), &b);
    lp_free(converted);
    log_raw(buf_cstr(&b));
    buf_done(&b);
    resp_simple_str(c->w, "Listpack structure printed on stdout");
}

void debug_quicklist(struct call *c)
{
    struct entry *e = find_quietly(c, c->argv[2]);
    if (!e) {
        reply_error(c, err_no_key);
        return;
    }
    if (entry_encoding(e) != ENC_QUICKLIST) {
        reply_error(c, "ERR Not a quicklist encoded object.");
        return;
    }
    struct value_ref list = ref_of(e);
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    buf_printf(&b, "{count : %" PRIu64 "}\n{len : %u}\n", list_count(list), list_chunks(list));
    for (uint32_t i = 0; i < list_chunks(list); i++) {
        bool plain;
        struct bytes content = list_chunk(list, i, &plain);
        buf_printf(&b, "{quicklist node(%u)\n", i);
        if (plain)
            buf_printf(&b, "{container : PLAIN, bytes %zu}\n", content.n);
        else
            print_listpack((const uint8_t *)content.p, &b);
        buf_append_str(&b, "}\n");
    }
    log_raw(buf_cstr(&b));
    buf_done(&b);
    resp_simple_str(c->w, "Quicklist structure printed on stdout");
}

/* STRINGMATCH-LEN len pattern: a glob against that many bytes 'a'. */
void debug_stringmatch(struct call *c)
{
    int64_t n;
    if (!arg_i64_range(c, 2, 0, (int64_t)call_bulk_max(c), &n))
        return;
    struct buf text = BUF_INIT((size_t)n + 1);
    if (buf_reserve(&text, (size_t)n + 1) < 0) {
        reply_error(c, err_no_memory);
        return;
    }
    memset(text.p, 'a', (size_t)n);
    reply_int(c, glob_match(c->argv[3], bytes_of(text.p, (size_t)n)));
    buf_done(&text);
}

/* STRINGMATCH-TEST: texts and patterns of chance, of few bytes so that many match; it passes if the server lives. */
void debug_stringmatch_test(struct call *c)
{
    enum { ROUNDS = 200000, TEXT_MAX = 32, PATTERN_MAX = 16 };
    static const char in_text[] = "ab0-]\\", in_pattern[] = "ab0*?[]^-\\";
    struct prng r;
    prng_init(&r, ROUNDS);
    for (int i = 0; i < ROUNDS; i++) {
        char text[TEXT_MAX], pattern[PATTERN_MAX];
        size_t text_n = prng_u64(&r) % sizeof(text), pattern_n = prng_u64(&r) % sizeof(pattern);
        for (size_t k = 0; k < text_n; k++)
            text[k] = in_text[prng_u64(&r) % (sizeof(in_text) - 1)];
        for (size_t k = 0; k < pattern_n; k++)
            pattern[k] = in_pattern[prng_u64(&r) % (sizeof(in_pattern) - 1)];
        (void)glob_match(bytes_of(pattern, pattern_n), bytes_of(text, text_n));
    }
    resp_simple_str(c->w, "Apparently the server did not crash: test passed");
}
