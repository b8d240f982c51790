/* String commands newer than Redis 7.2: DIGEST, MSETEX, INCREX, and the conditional deletes DELEX and DELIFEQ. They
 * are propagated as older commands that every replica and AOF reader understands. */
#include <float.h>
#include <math.h>

#include "common/arena.h"
#include "common/checked.h"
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

/* ---- INCREX key [BYINT n | BYFLOAT x] [LBOUND x] [UBOUND x] [SATURATE] [EX s | .. | PERSIST] [ENX] ---- */

/* Each int is the index of an option's last word in argv, or 0 if the option is absent. */
struct increx {
    int by, lower, upper, saturate, enx, life;
    bool is_float;
    unsigned life_option; /* OPT_PERSIST, one of OPT_TIME, or 0 */
    msec_t at;            /* the expiration time to set, or NO_EXPIRE */
};

static const char err_bounds[] = "ERR LBOUND must not be greater than UBOUND";

static bool increx_options(struct call *c, struct increx *x)
{
    for (int i = 2; i < c->argc; i++) {
        unsigned life = string_option_of(c->argv[i]) & (OPT_TIME | OPT_PERSIST);
        int *option = NULL;
        if (life) {
            option = &x->life;
            x->life_option = life;
        } else if (arg_is(c, i, "BYINT") || arg_is(c, i, "BYFLOAT")) {
            option = &x->by;
            x->is_float = arg_is(c, i, "BYFLOAT");
        } else if (arg_is(c, i, "LBOUND")) {
            option = &x->lower;
        } else if (arg_is(c, i, "UBOUND")) {
            option = &x->upper;
        } else if (arg_is(c, i, "SATURATE")) {
            option = &x->saturate;
        } else if (arg_is(c, i, "ENX")) {
            option = &x->enx;
        }
        bool has_value = option != &x->saturate && option != &x->enx && life != OPT_PERSIST;
        i += has_value;
        if (!option || *option || i == c->argc) {
            reply_syntax_error(c);
            return false;
        }
        *option = i;
    }
    if (x->life_option & OPT_TIME)
        return string_arg_expire(c, x->life, x->life_option, &x->at);
    if (x->enx)
        reply_error(c, "ERR ENX requires EX, PX, EXAT or PXAT");
    return !x->enx;
}

/* Replaces the entry `e`, which may be NULL. The result is propagated as one SET, so that a replica or a truncated AOF
 * never has the new value without its expiration time. */
static void increx_store(struct call *c, const struct increx *x, const struct entry *e, struct bytes value)
{
    struct bytes key = c->argv[1];
    bool had_expiry = e && entry_expire(e) != NO_EXPIRE;
    bool keep = !x->life || (x->enx && had_expiry);
    msec_t at = keep ? NO_EXPIRE : x->at;
    ks_set_string(c->db, key, value, keep ? KS_KEEP_TTL : 0, at);
    ks_changed(c->db, key, NOTIFY_STRING, x->is_float ? "incrbyfloat" : "incrby");

    struct bytes argv[5] = { BYTES("SET"), key, value };
    int argc = 3;
    if (keep) {
        argv[argc++] = BYTES("KEEPTTL");
    } else if (at != NO_EXPIRE) {
        argv[argc++] = BYTES("PXAT");
        argv[argc++] = effect_i64(c, at);
        ks_notify(c->db, key, NOTIFY_GENERIC, "expire");
    } else if (had_expiry) {
        ks_notify(c->db, key, NOTIFY_GENERIC, "persist");
    }
    effect_replace(c, argc, argv);
}

static void increx_integer(struct call *c, const struct increx *x)
{
    int64_t by = 1, lower = INT64_MIN, upper = INT64_MAX, old = 0, sum = 0;
    struct entry *e;
    if ((x->by && !arg_i64(c, x->by, &by)) || (x->lower && !arg_i64(c, x->lower, &lower)) ||
        (x->upper && !arg_i64(c, x->upper, &upper)) || !write_typed(c, c->argv[1], TYPE_STRING, &e))
        return;
    if (lower > upper || (e && !entry_string_i64(e, &old))) {
        reply_error(c, lower > upper ? err_bounds : err_not_integer);
        return;
    }
    bool fits = checked_add_i64(old, by, &sum);
    bool above = fits ? sum > upper : by > 0, below = fits ? sum < lower : by < 0;
    if ((above || below) && !x->saturate) {
        sum = old;
        by = 0;
    } else {
        sum = above ? upper : below ? lower : sum;
        if (__builtin_sub_overflow(sum, old, &by)) {
            reply_error(c, "ERR increment or decrement would overflow");
            return;
        }
        increx_store(c, x, e, effect_i64(c, sum));
    }
    reply_array(c, 2);
    reply_int(c, sum);
    reply_int(c, by);
}

/* Leaves *v unchanged if the option is absent. */
static bool increx_float_arg(struct call *c, int i, long double *v)
{
    if (!i || num_parse_long_double(c->argv[i], v))
        return true;
    reply_error(c, err_not_float);
    return false;
}

/* Replies with the digits that INCRBYFLOAT would store, as a bulk string in RESP2 and as a double in RESP3. */
static void reply_long_double(struct call *c, long double v)
{
    char buffer[NUM_LONG_DOUBLE_MAX];
    struct bytes text = bytes_of(buffer, num_format_long_double(buffer, v));
    if (c->w->resp == 2) {
        reply_bulk(c, text);
        return;
    }
    writer_append(c->w, BYTES(","));
    writer_append(c->w, text);
    writer_append(c->w, BYTES("\r\n"));
}

static void increx_float(struct call *c, const struct increx *x)
{
    long double by = 0, lower = -LDBL_MAX, upper = LDBL_MAX, old = 0;
    char text[NUM_LONG_DOUBLE_MAX], scratch[24];
    struct entry *e;
    if (!increx_float_arg(c, x->by, &by) || !increx_float_arg(c, x->lower, &lower) ||
        !increx_float_arg(c, x->upper, &upper) || !write_typed(c, c->argv[1], TYPE_STRING, &e))
        return;
    if (lower > upper || (e && !num_parse_long_double(entry_string(e, scratch), &old))) {
        reply_error(c, lower > upper ? err_bounds : err_not_float);
        return;
    }
    long double sum = old + by;
    bool finite = isfinite(old) && isfinite(by), outside = sum < lower || sum > upper;
    bool skip = outside && !x->saturate;
    if (outside) {
        sum = skip ? old : sum < lower ? lower : upper;
        by = sum - old;
    }
    if (!finite || !isfinite(sum) || !isfinite(by)) {
        reply_error(c, "ERR increment would produce NaN or Infinity");
        return;
    }
    if (!skip)
        increx_store(c, x, e, bytes_of(text, num_format_long_double(text, sum)));
    reply_array(c, 2);
    reply_long_double(c, sum);
    reply_long_double(c, by);
}

/* Added in Redis 8.8 and Valkey 9.2. */
static void cmd_increx(struct call *c)
{
    struct increx x = { .at = NO_EXPIRE };
    if (!increx_options(c, &x))
        return;
    if (x.is_float)
        increx_float(c, &x);
    else
        increx_integer(c, &x);
}

const struct command string_more_commands[] = {
    { "increx", cmd_increx, -2, CMD_WRITE | CMD_DENY_OOM | CMD_FAST, KEY_1, NULL },
    { "digest", cmd_digest, 2, CMD_READ | CMD_FAST, KEY_1, NULL },
    { "delex", cmd_delex, -2, CMD_WRITE | CMD_FAST, KEY_1, NULL },
    { "delifeq", cmd_delifeq, 3, CMD_WRITE | CMD_FAST, KEY_1, NULL },
    { "msetex", cmd_msetex, -4, CMD_WRITE | CMD_DENY_OOM | CMD_MOVABLE_KEYS | CMD_KEEPS_BLOBS, NO_KEYS, NULL,
      ROUTING_COMPOSED },
    COMMANDS_END,
};
