/* The hash field expiry commands of Redis 7.4, Redis 8.0 and Valkey 9. Both syntaxes are accepted: options may come
 * before FIELDS or after the fields. Error messages are those of Redis.
 *
 * Changes are propagated with absolute times and only the changed fields, as HPEXPIREAT, HSETEX with PXAT, HPERSIST or
 * HDEL. */
#include "common/arena.h"
#include "common/num.h"
#include "server/commands/data/expiry.h"
#include "server/commands/data/hash_cmd.h"
#include "server/commands/data/string_cmd.h"

/* ---- arguments ---- */

enum field_options { /* in addition to those of string_cmd.h */
                     OPT_GT = 1 << 16,
                     OPT_LT = 1 << 17,
                     OPT_FNX = 1 << 18, /* none of the fields exists */
                     OPT_FXX = 1 << 19, /* all of the fields exist */
};
#define OPT_WHEN_TIME  (OPT_NX | OPT_XX | OPT_GT | OPT_LT) /* HEXPIRE */
#define OPT_WHEN_KEY   (OPT_NX | OPT_XX)                   /* HSETEX */
#define OPT_WHEN_FIELD (OPT_FNX | OPT_FXX)

struct field_args {
    unsigned given;       /* options */
    int time;             /* index of the time argument, if one of OPT_TIME is given */
    int first, n;         /* index of the first field, and the number of fields */
    int step;             /* arguments per field: 2 if a value follows */
    struct bytes *fields; /* argv + first */
};

static struct named_fields named_by(const struct field_args *a)
{
    return (struct named_fields){ a->fields, a->n * a->step, a->step };
}

static unsigned field_option_of(struct bytes word)
{
    if (bytes_is(word, "GT"))
        return OPT_GT;
    if (bytes_is(word, "LT"))
        return OPT_LT;
    if (bytes_is(word, "FNX"))
        return OPT_FNX;
    return bytes_is(word, "FXX") ? OPT_FXX : string_option_of(word);
}

/* Parses the FIELDS clause at argv[i]. */
static bool take_fields(struct call *c, int i, struct field_args *a)
{
    int64_t n;
    if (a->first) {
        reply_error(c, "ERR FIELDS keyword specified multiple times");
        return false;
    }
    if (i + 1 == c->argc || !num_parse_i64(c->argv[i + 1], &n) || n < 1) {
        reply_error(c, "ERR Parameter `numFields` should be greater than 0");
        return false;
    }
    if (n > (c->argc - i - 2) / a->step) {
        reply_arity_error(c);
        return false;
    }
    a->first = i + 2;
    a->n = (int)n;
    a->fields = c->argv + a->first;
    return true;
}

/* Returns the error if the option conflicts with one already given, or NULL. If an option is repeated, the last one
 * applies. */
static const char *clash_with(unsigned option, unsigned given, unsigned allowed)
{
    if (option & OPT_LIFE && given & OPT_LIFE)
        return allowed & OPT_KEEPTTL ? "ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified"
                                     : "ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified";
    if (option & OPT_WHEN_FIELD && given & OPT_WHEN_FIELD)
        return "ERR Only one of FXX or FNX arguments can be specified";
    unsigned when = (option | given) & OPT_WHEN_TIME;
    bool clash = (when & OPT_NX && when & ~(unsigned)OPT_NX) || (when & OPT_GT && when & OPT_LT);
    return clash ? "ERR Multiple condition flags specified" : NULL;
}

static bool take_option(struct call *c, int i, unsigned allowed, struct field_args *a)
{
    unsigned option = field_option_of(c->argv[i]) & allowed;
    if (!option || (option & OPT_TIME && i + 1 == c->argc)) {
        int n = c->argv[i].n < 128 ? (int)c->argv[i].n : 128;
        resp_error(c->w, arena_printf(c->arena, "ERR unknown argument: %.*s", n, c->argv[i].p));
        return false;
    }
    const char *clash = clash_with(option, a->given & ~option, allowed);
    if (clash) {
        reply_error(c, clash);
        return false;
    }
    a->given |= option;
    a->time = option & OPT_TIME ? i + 1 : a->time;
    return true;
}

/* Parses the options and fields from argv[from], in any order. Returns false after an error reply. */
static bool parse_fields(struct call *c, int from, unsigned allowed, int step, struct field_args *ret_args)
{
    struct field_args a = { .step = step };
    for (int i = from; i < c->argc; i++) {
        if (arg_is(c, i, "FIELDS")) {
            if (!take_fields(c, i, &a))
                return false;
            i += 1 + a.n * step;
        } else {
            if (!take_option(c, i, allowed, &a))
                return false;
            i += a.time == i + 1;
        }
    }
    if (!a.first) {
        reply_error(c, "ERR Mandatory argument FIELDS is missing or not at the right position");
        return false;
    }
    *ret_args = a;
    return true;
}

/* A time in the past is valid and deletes the fields. */
static bool arg_time(struct call *c, int i, bool seconds, bool relative, msec_t *ret_at)
{
    int64_t v;
    if (!arg_i64(c, i, &v))
        return false;
    if (v < 0) {
        reply_error(c, "ERR invalid expire time, must be >= 0");
        return false;
    }
    if (expiry_at(c, v, seconds, relative, ret_at) && (*ret_at <= HASH_TIME_MAX || c->flags & CALL_FROM_MASTER))
        return true;
    resp_errorf(c->w, "ERR invalid expire time in '%s' command", c->cmd->full_name);
    return false;
}

static bool option_time(struct call *c, const struct field_args *a, msec_t *ret_at)
{
    return !(a->given & OPT_TIME) ||
           arg_time(c, a->time, a->given & (OPT_EX | OPT_EXAT), a->given & (OPT_EX | OPT_PX), ret_at);
}

/* ---- notifying and propagating changes ---- */

/* The changed fields, preceded by room for the first arguments of the propagated command. */
enum { WORDS = 5 };
struct changed {
    struct bytes *argv;
    int n;
};

static struct changed changed_new(struct call *c, int n)
{
    return (struct changed){ arena_array(c->arena, (size_t)n + WORDS, sizeof(struct bytes)), 0 };
}

static void changed_add(struct changed *ch, struct bytes field)
{
    ch->argv[WORDS + ch->n++] = field;
}

/* Propagates the n words followed by the changed fields. */
static void changed_effect(struct call *c, const struct changed *ch, int n, const struct bytes *words)
{
    struct bytes *argv = ch->argv + WORDS - n;
    memcpy(argv, words, (size_t)n * sizeof(*words));
    effect_replace(c, n + ch->n, argv);
}

/* Stores the hash and sends the notification. Returns false if no field changed. */
static bool fields_changed(struct call *c, struct entry *e, struct value_ref hash, const struct changed *ch,
                           const char *event)
{
    ref_store(e, hash);
    if (ch->n)
        changed_elements(c, c->argv[1], NOTIFY_HASH, event, (uint64_t)ch->n);
    return ch->n > 0;
}

static void fields_deleted(struct call *c, struct entry *e, struct value_ref hash, const struct changed *ch)
{
    struct bytes key = c->argv[1], words[] = { BYTES("HDEL"), key };
    if (!fields_changed(c, e, hash, ch, "hdel"))
        return;
    if (hash_count(hash) == 0)
        delete_empty(c, key);
    changed_effect(c, ch, 2, words);
}

static void fields_timed(struct call *c, struct entry *e, struct value_ref hash, msec_t at, const struct changed *ch)
{
    struct bytes key = c->argv[1];
    ref_store(e, hash);
    if (ch->n == 0)
        return;
    ks_fields_timed(c->db, e, at);
    changed_elements(c, key, NOTIFY_HASH, "hexpire", (uint64_t)ch->n);
    struct bytes words[] = { BYTES("HPEXPIREAT"), key, effect_i64(c, at), BYTES("FIELDS"), effect_i64(c, ch->n) };
    changed_effect(c, ch, 5, words);
}

static void fields_persisted(struct call *c, struct entry *e, struct value_ref hash, const struct changed *ch)
{
    struct bytes key = c->argv[1];
    if (!fields_changed(c, e, hash, ch, "hpersist"))
        return;
    struct bytes words[] = { BYTES("HPERSIST"), key, BYTES("FIELDS"), effect_i64(c, ch->n) };
    changed_effect(c, ch, 4, words);
}

/* ---- HEXPIRE and its forms ---- */

enum { NO_FIELD = -2, NO_TIME = -1, NOT_MET = 0, DONE = 1, DELETED = 2 }; /* replies */

static unsigned conditions(unsigned given)
{
    return (given & OPT_NX ? EXPIRE_NX : 0u) | (given & OPT_XX ? EXPIRE_XX : 0u) | (given & OPT_GT ? EXPIRE_GT : 0u) |
           (given & OPT_LT ? EXPIRE_LT : 0u);
}

static int expire_field(struct value_ref *hash, struct bytes field, msec_t at, bool past, unsigned when)
{
    msec_t old;
    if (!hash_get_time(hash, field, &old))
        return NO_FIELD;
    if (!expiry_allowed(when, old, at))
        return NOT_MET;
    if (past) {
        hash_delete(hash, field);
        return DELETED;
    }
    hash_set_time(hash, field, at);
    return DONE;
}

static void expire_fields(struct call *c, bool seconds, bool relative)
{
    struct field_args a;
    struct entry *e;
    msec_t at;
    if (!parse_fields(c, 3, OPT_WHEN_TIME, 1, &a) || !arg_time(c, 2, seconds, relative, &at) ||
        !write_hash(c, named_by(&a), &e))
        return;
    reply_array(c, a.n);
    if (!e) {
        for (int i = 0; i < a.n; i++)
            reply_int(c, NO_FIELD);
        return;
    }
    bool past = expiry_is_past(c, at);
    /* The old time is not needed without a condition, provided that write_hash has deleted the expired fields. */
    bool unconditional = !a.given && !past && ks_expires(c->ks);
    struct changed ch = changed_new(c, a.n);
    struct value_ref hash = ref_of(e);
    for (int i = 0; i < a.n; i++) {
        int r = NO_FIELD;
        if (!unconditional)
            r = expire_field(&hash, a.fields[i], at, past, conditions(a.given));
        else if (hash_set_time(&hash, a.fields[i], at))
            r = DONE;
        reply_int(c, r);
        if (r > 0)
            changed_add(&ch, a.fields[i]);
    }
    if (past)
        fields_deleted(c, e, hash, &ch);
    else
        fields_timed(c, e, hash, at, &ch);
}

static void cmd_hexpire(struct call *c)
{
    expire_fields(c, true, true);
}

static void cmd_hpexpire(struct call *c)
{
    expire_fields(c, false, true);
}

static void cmd_hexpireat(struct call *c)
{
    expire_fields(c, true, false);
}

static void cmd_hpexpireat(struct call *c)
{
    expire_fields(c, false, false);
}

static void cmd_hpersist(struct call *c)
{
    struct field_args a;
    struct entry *e;
    if (!parse_fields(c, 2, 0, 1, &a) || !write_hash(c, named_by(&a), &e))
        return;
    reply_array(c, a.n);
    struct changed ch = changed_new(c, a.n);
    struct value_ref hash = e ? ref_of(e) : (struct value_ref){ 0 };
    for (int i = 0; i < a.n; i++) {
        msec_t at;
        bool there = e && hash_get_time(&hash, a.fields[i], &at);
        reply_int(c, !there ? NO_FIELD : at == HASH_NO_TIME ? NO_TIME : DONE);
        if (!there || at == HASH_NO_TIME)
            continue;
        hash_set_time(&hash, a.fields[i], HASH_NO_TIME);
        changed_add(&ch, a.fields[i]);
    }
    if (e)
        fields_persisted(c, e, hash, &ch);
}

/* ---- HTTL and its forms ---- */

static void reply_times(struct call *c, bool seconds, bool relative)
{
    struct field_args a;
    struct entry *e;
    if (!parse_fields(c, 2, 0, 1, &a) || !read_typed(c, c->argv[1], TYPE_HASH, &e))
        return;
    reply_array(c, a.n);
    struct value_ref hash = e ? ref_of(e) : (struct value_ref){ 0 };
    for (int i = 0; i < a.n; i++) {
        msec_t at;
        if (!e || !hash_get_time(&hash, a.fields[i], &at)) {
            reply_int(c, NO_FIELD);
            continue;
        }
        if (at != HASH_NO_TIME) {
            at = !relative ? at : at > c->now ? at - c->now : 0;
            at = seconds ? (at + 999) / 1000 : at; /* round up, as Redis does */
        }
        reply_int(c, at);
    }
}

static void cmd_httl(struct call *c)
{
    reply_times(c, true, true);
}

static void cmd_hpttl(struct call *c)
{
    reply_times(c, false, true);
}

static void cmd_hexpiretime(struct call *c)
{
    reply_times(c, true, false);
}

static void cmd_hpexpiretime(struct call *c)
{
    reply_times(c, false, false);
}

/* ---- getting and changing at once ---- */

static bool reply_value(struct call *c, const struct entry *e, struct value_ref hash, struct bytes field)
{
    struct element value;
    bool there = e && hash_get(hash, field, &value);
    if (there)
        reply_element(c->w, &value);
    else
        reply_null(c);
    return there;
}

static void cmd_hgetdel(struct call *c)
{
    struct field_args a;
    struct entry *e;
    if (!parse_fields(c, 2, 0, 1, &a) || !write_hash(c, named_by(&a), &e))
        return;
    reply_array(c, a.n);
    struct changed ch = changed_new(c, a.n);
    struct value_ref hash = e ? ref_of(e) : (struct value_ref){ 0 };
    for (int i = 0; i < a.n; i++) {
        if (!reply_value(c, e, hash, a.fields[i]))
            continue;
        hash_delete(&hash, a.fields[i]);
        changed_add(&ch, a.fields[i]);
    }
    if (e)
        fields_deleted(c, e, hash, &ch);
}

/* Applies PERSIST, or a time in the past, to an existing field. Returns true if the field changed. */
static bool touch_field(struct value_ref *hash, struct bytes field, unsigned given, bool past)
{
    msec_t old;
    if (past)
        return hash_delete(hash, field);
    return given & OPT_PERSIST && hash_get_time(hash, field, &old) && old != HASH_NO_TIME &&
           hash_set_time(hash, field, HASH_NO_TIME);
}

static void cmd_hgetex(struct call *c)
{
    struct field_args a;
    struct entry *e;
    msec_t at = HASH_NO_TIME;
    if (!parse_fields(c, 2, OPT_TIME | OPT_PERSIST, 1, &a) || !option_time(c, &a, &at) ||
        !write_hash(c, named_by(&a), &e))
        return;
    reply_array(c, a.n);
    bool past = a.given & OPT_TIME && expiry_is_past(c, at);
    struct changed ch = changed_new(c, a.n);
    struct value_ref hash = e ? ref_of(e) : (struct value_ref){ 0 };
    for (int i = 0; i < a.n; i++) {
        struct element value;
        if (e && a.given & OPT_TIME && !past && hash_get_and_set_time(&hash, a.fields[i], at, &value))
            reply_element(c->w, &value);
        else if (!reply_value(c, e, hash, a.fields[i]) || !touch_field(&hash, a.fields[i], a.given, past))
            continue;
        changed_add(&ch, a.fields[i]);
    }
    if (!e || !a.given)
        return;
    if (past)
        fields_deleted(c, e, hash, &ch);
    else if (a.given & OPT_PERSIST)
        fields_persisted(c, e, hash, &ch);
    else
        fields_timed(c, e, hash, at, &ch);
}

/* ---- HSETEX ---- */

static bool conditions_hold(const struct entry *e, const struct field_args *a)
{
    struct element value;
    if ((a->given & OPT_NX && e) || (a->given & OPT_XX && !e))
        return false;
    if (!(a->given & OPT_WHEN_FIELD))
        return true;
    bool wanted = a->given & OPT_FXX;
    for (int i = 0; i < a->n; i++) {
        if ((e && hash_get(ref_of(e), a->fields[2 * i], &value)) != wanted)
            return false;
    }
    return true;
}

/* The fields are set and expire at once, so both notifications are sent. */
static void set_in_the_past(struct call *c, struct entry *e, const struct field_args *a)
{
    struct changed ch = changed_new(c, a->n);
    struct value_ref hash = e ? ref_of(e) : (struct value_ref){ 0 };
    for (int i = 0; e && i < a->n; i++) {
        if (hash_delete(&hash, a->fields[2 * i]))
            changed_add(&ch, a->fields[2 * i]);
    }
    ks_notify(c->db, c->argv[1], NOTIFY_HASH, "hset");
    if (ch.n) {
        fields_deleted(c, e, hash, &ch);
        return;
    }
    ks_notify(c->db, c->argv[1], NOTIFY_HASH, "hdel");
    if (!e)
        ks_notify(c->db, c->argv[1], NOTIFY_GENERIC, "del");
}

/* Propagates as HSET where that is equivalent, because older servers understand it. */
static void set_effect(struct call *c, const struct field_args *a, msec_t at, bool has_times)
{
    struct bytes key = c->argv[1], *argv = arena_array(c->arena, (size_t)a->n * 2 + 6, sizeof(*argv));
    int n = 0;
    bool keeps = a->given & OPT_KEEPTTL && has_times;
    argv[n++] = at >= 0 || keeps ? BYTES("HSETEX") : BYTES("HSET");
    argv[n++] = key;
    if (at >= 0) {
        argv[n++] = BYTES("PXAT");
        argv[n++] = effect_i64(c, at);
    } else if (keeps) {
        argv[n++] = BYTES("KEEPTTL");
    }
    if (at >= 0 || keeps) {
        argv[n++] = BYTES("FIELDS");
        argv[n++] = effect_i64(c, a->n);
    }
    memcpy(argv + n, a->fields, (size_t)a->n * 2 * sizeof(*argv));
    effect_replace(c, n + a->n * 2, argv);
}

static void cmd_hsetex(struct call *c)
{
    struct bytes key = c->argv[1];
    struct field_args a;
    struct entry *e;
    msec_t at = HASH_NO_TIME;
    if (!parse_fields(c, 2, OPT_WHEN_KEY | OPT_WHEN_FIELD | OPT_TIME | OPT_KEEPTTL, 2, &a) ||
        !option_time(c, &a, &at) || !write_hash(c, named_by(&a), &e))
        return;
    if (!conditions_hold(e, &a)) {
        reply_int(c, 0);
        return;
    }
    reply_int(c, 1);
    if (a.given & OPT_TIME && expiry_is_past(c, at)) {
        set_in_the_past(c, e, &a);
        return;
    }
    struct value_ref hash = e ? ref_of(e) : hash_new();
    if (a.n > 1)
        hash_expect(&hash, a.fields, (size_t)a.n * 2, c->limits);
    at = a.given & OPT_KEEPTTL ? HASH_KEEP_TIME : at;
    for (int i = 0; i < a.n; i++)
        hash_put(&hash, a.fields[2 * i], a.fields[2 * i + 1], arg_blob(c, a.first + 2 * i + 1), at, c->limits);
    e = hash_give(c, e, hash);
    if (at >= 0)
        ks_fields_timed(c->db, e, at);
    changed_elements(c, key, NOTIFY_HASH, "hset", (uint64_t)a.n);
    if (at >= 0)
        ks_notify(c->db, key, NOTIFY_HASH, "hexpire");
    set_effect(c, &a, at, hash_has_times(hash));
}

const struct command hash_expire_commands[] = {
    { "hexpire", cmd_hexpire, -6, CMD_WRITE | CMD_FAST, KEY_1, NULL },
    { "hpexpire", cmd_hpexpire, -6, CMD_WRITE | CMD_FAST, KEY_1, NULL },
    { "hexpireat", cmd_hexpireat, -6, CMD_WRITE | CMD_FAST, KEY_1, NULL },
    { "hpexpireat", cmd_hpexpireat, -6, CMD_WRITE | CMD_FAST, KEY_1, NULL },
    { "hpersist", cmd_hpersist, -5, CMD_WRITE | CMD_FAST, KEY_1, NULL },
    { "httl", cmd_httl, -5, CMD_READ | CMD_FAST, KEY_1, NULL },
    { "hpttl", cmd_hpttl, -5, CMD_READ | CMD_FAST, KEY_1, NULL },
    { "hexpiretime", cmd_hexpiretime, -5, CMD_READ | CMD_FAST, KEY_1, NULL },
    { "hpexpiretime", cmd_hpexpiretime, -5, CMD_READ | CMD_FAST, KEY_1, NULL },
    { "hgetex", cmd_hgetex, -5, CMD_WRITE | CMD_FAST, KEY_1, NULL },
    { "hgetdel", cmd_hgetdel, -5, CMD_WRITE | CMD_FAST, KEY_1, NULL },
    { "hsetex", cmd_hsetex, -6, CMD_WRITE | CMD_DENY_OOM | CMD_FAST, KEY_1, NULL },
    COMMANDS_END,
};
