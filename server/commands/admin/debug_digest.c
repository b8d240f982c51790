/* Digests (see debug_digest.h). They are those of Redis, found by asking servers: SHA-1 of a value's type and content,
 * of the key in front of it, added up by xor behind the number of their database. */
#include "server/commands/admin/debug_digest.h"

#include "common/sha.h"
#include "common/text.h"
#include "server/commands/admin/debug_cmd.h"
#include "server/gateway/classes/classes.h"

static void mix_number(unsigned char bits[SHA1_BYTES], uint32_t v)
{
    char network[4] = { (char)(v >> 24), (char)(v >> 16), (char)(v >> 8), (char)v };
    digest_mix(bits, bytes_of(network, sizeof(network)));
}

/* The numbers of types that Redis has in mind, modules being 5. */
static uint32_t type_number(enum value_type type)
{
    switch (type) {
    case TYPE_STRING: return 0;
    case TYPE_LIST: return 1;
    case TYPE_SET: return 2;
    case TYPE_ZSET: return 3;
    case TYPE_HASH: return 4;
    case TYPE_JSON: return 5;
    case TYPE_STREAM: return 6;
    case TYPES_N: break;
    }
    PANIC("an entry without a type");
}

static void add_value(struct digest *d, const struct entry *e)
{
    char scratch[24];
    mix_number(d->bits, type_number(entry_type(e)));
    if (value_is_bytes(entry_type(e)))
        digest_mix(d->bits, entry_string(e, scratch));
    else
        value_ops(entry_type(e))->digest(entry_object(e), entry_encoding(e), d->bits);
    if (entry_expire(e) != NO_EXPIRE) /* that it has a time counts, not which */
        digest_xor(d->bits, bytes_of_str("!!expire!!"));
}

void digest_value(const struct entry *e, struct digest *ret)
{
    *ret = (struct digest){ { 0 } };
    add_value(ret, e);
}

static void add_key(void *ctx, struct entry *e)
{
    struct digest *total = ctx, one = { { 0 } };
    digest_mix(one.bits, entry_key(e));
    add_value(&one, e);
    digest_xor(total->bits, bytes_of(one.bits, sizeof(one.bits)));
}

static void digest_add_keys(struct db *db, struct digest *total)
{
    uint64_t cursor = 0;
    do { /* nothing changes in between: every key is seen exactly once */
        cursor = db_scan(db, cursor, add_key, total);
    } while (cursor);
}

void digest_keyspace(struct keyspace *ks, struct digest *ret)
{
    *ret = (struct digest){ { 0 } };
    for (int i = 0; i < ks_databases(ks); i++) {
        struct db *db = ks_db(ks, i);
        if (db_size(db) == 0)
            continue;
        mix_number(ret->bits, (uint32_t)i);
        digest_add_keys(db, ret);
    }
}

void digest_hex(const struct digest *d, char text[static 41])
{
    text_hex(text, d->bits, sizeof(d->bits));
    text[40] = '\0';
}

/* The gateway combines these into the digest that one server would have (gateway/merge.c). */
static void reply_digest_parts(struct call *c)
{
    reply_array(c, ks_databases(c->ks));
    for (int i = 0; i < ks_databases(c->ks); i++) {
        struct digest d = { { 0 } };
        if (db_size(ks_db(c->ks, i)) == 0) {
            reply_null(c);
            continue;
        }
        digest_add_keys(ks_db(c->ks, i), &d);
        reply_bulk(c, bytes_of(d.bits, sizeof(d.bits)));
    }
}

void debug_digest(struct call *c)
{
    if (gateway_origin(c->client)) {
        reply_digest_parts(c);
        return;
    }
    struct digest d;
    char text[41];
    digest_keyspace(c->ks, &d);
    digest_hex(&d, text);
    resp_simple_str(c->w, text);
}
