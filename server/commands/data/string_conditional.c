/* String commands newer than Redis 7.2: DIGEST, MSETEX, and the conditional deletes DELEX and DELIFEQ. They are
 * propagated as older commands that every replica and AOF reader understands. */
#include "common/arena.h"
#include "common/num.h"
#include "common/xxh3.h"
#include "server/commands/data/string_cmd.h"

/* DIGEST key (Redis 8.4) */
static void cmd_digest(struct call *c)
{
    struct entry *e;
    char scratch[24], hex[XXH3_HEX];
    if (!read_typed(c, c->argv[1], TYPE_STRING, &e))
        return;
    if (!e) {
        reply_null(c);
        return;
    }
    xxh3_hex(hex, entry_string(e, scratch));
    reply_bulk(c, bytes_of(hex, sizeof hex));
}

/* ---- DELEX, DELIFEQ ---- */

static void delete_one(struct call *c, struct bytes key)
{
    ks_delete(c->db, key, ks_config(c->ks)->lazyfree_lazy_user_del);
    ks_changed(c->db, key, NOTIFY_GENERIC, "del");
    struct bytes argv[2] = { BYTES("DEL"), key };
    effect_replace(c, 2, argv);
    reply_int(c, 1);
}

/* DELEX key [IFEQ | IFNE | IFDEQ | IFDNE operand] (Redis 8.4) */
static void cmd_delex(struct call *c)
{
    struct bytes key = c->argv[1];
    bool holds = true;
    if (c->argc != 2 && c->argc != 4) {
        reply_arity_error(c);
        return;
    }
    struct entry *e = ks_write(c->db, key);
    if (!e) {
        reply_int(c, 0);
        return;
    }
    if (c->argc == 4) {
        unsigned option = string_option_of(c->argv[2]) & OPT_IF;
        if (entry_type(e) != TYPE_STRING) {
            reply_error(c, "ERR Key should be of string type if conditions are specified");
            return;
        }
        if (!option) {
            reply_error(c, "ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE");
            return;
        }
        if (!string_compare(c, e, option, c->argv[3], &holds))
            return;
    }
    if (holds)
        delete_one(c, key);
    else
        reply_int(c, 0);
}

/* DELIFEQ key value (Valkey 9.0) */
static void cmd_delifeq(struct call *c)
{
    struct entry *e;
    char scratch[24];
    if (!write_typed(c, c->argv[1], TYPE_STRING, &e))
        return;
    if (e && bytes_eq(entry_string(e, scratch), c->argv[2]))
        delete_one(c, c->argv[1]);
    else
        reply_int(c, 0);
}

/* ---- MSETEX numkeys key value [key value ..] [NX | XX] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL] ---- */

enum { PAIRS = 2 }; /* index of the first key */

static bool arg_pairs(struct call *c, int *ret_n)
{
    int64_t n;
    if (!num_parse_i64(c->argv[1], &n) || n < 1 || n > INT32_MAX) {
        reply_error(c, "ERR invalid numkeys value");
        return false;
    }
    if (n > (c->argc - PAIRS) / 2) {
        reply_error(c, "ERR wrong number of key-value pairs");
        return false;
    }
    *ret_n = (int)n;
    return true;
}

static bool all_are(struct call *c, int n, bool there)
{
    for (int i = 0; i < n; i++)
        if (!ks_write(c->db, c->argv[PAIRS + 2 * i]) == there)
            return false;
    return true;
}

/* Propagates one pair as SET with KEEPTTL. */
static void effect_keeping(struct call *c, int i)
{
    struct bytes argv[4] = { BYTES("SET"), c->argv[i], c->argv[i + 1], BYTES("KEEPTTL") };
    effect_replace(c, 4, argv);
}

static void effect_mset(struct call *c, int n)
{
    struct bytes *argv = arena_array(c->arena, 1 + 2 * (size_t)n, sizeof(*argv));
    argv[0] = BYTES("MSET");
    memcpy(argv + 1, c->argv + PAIRS, 2 * (size_t)n * sizeof(*argv));
    effect_replace(c, 1 + 2 * n, argv);
}

/* Added in Redis 8.4 and Valkey 9.1. */
static void cmd_msetex(struct call *c)
{
    struct string_args a;
    msec_t at = NO_EXPIRE;
    int n;
    if (!arg_pairs(c, &n) ||
        !string_options(c, PAIRS + 2 * n, OPT_NX | OPT_XX | OPT_KEEPTTL | OPT_TIME, &a))
        return;
    if ((a.given & OPT_TIME) && !string_arg_expire(c, a.time, a.given & OPT_TIME, &at))
        return;
    if ((a.given & (OPT_NX | OPT_XX)) && !all_are(c, n, a.given & OPT_XX)) {
        reply_int(c, 0);
        return;
    }
    for (int i = PAIRS; i < PAIRS + 2 * n; i += 2) {
        if (a.given & OPT_TIME) {
            string_set_expiring(c, c->argv[i], i + 1, at, false);
            continue;
        }
        store(c, c->argv[i], i + 1, a.given & OPT_KEEPTTL ? KS_KEEP_TTL : 0, NO_EXPIRE);
        ks_changed(c->db, c->argv[i], NOTIFY_STRING, "set");
        if (a.given & OPT_KEEPTTL)
            effect_keeping(c, i);
    }
    if (!(a.given & (OPT_TIME | OPT_KEEPTTL)))
        effect_mset(c, n);
    reply_int(c, 1);
}

const struct command string_more_commands[] = {
    { "digest", cmd_digest, 2, CMD_READ | CMD_FAST, KEY_1, NULL },
    { "delex", cmd_delex, -2, CMD_WRITE | CMD_FAST, KEY_1, NULL },
    { "delifeq", cmd_delifeq, 3, CMD_WRITE | CMD_FAST, KEY_1, NULL },
    { "msetex", cmd_msetex, -4, CMD_WRITE | CMD_DENY_OOM | CMD_MOVABLE_KEYS | CMD_KEEPS_BLOBS, NO_KEYS, NULL,
      ROUTING_COMPOSED },
    COMMANDS_END,
};
