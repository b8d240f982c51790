/* Expiry times as SET, GETEX and the EXPIRE family read them from arguments and act on them. */
#pragma once

#include "common/checked.h"
#include "server/base/call.h"

/* The absolute time (ms since 1970) that `v` means: seconds or milliseconds, from now or from 1970.
 * False when it does not fit. Zero and negative values are fine here: they are in the past. */
static inline bool expiry_at(const struct call *c, int64_t v, bool seconds, bool relative,
                             msec_t *ret_at)
{
    if (seconds && !checked_mul_i64(v, 1000, &v))
        return false;
    if (relative && !checked_add_i64(v, c->now, &v))
        return false;
    *ret_at = v;
    return true;
}

/* A key with this expiry must not be kept. A replica keeps it: its master will send the DEL. */
static inline bool expiry_is_past(const struct call *c, msec_t at)
{
    return at <= c->now && !(c->flags & CALL_FROM_MASTER);
}

/* Conditions on a new time for a key, or for a field of a hash. */
enum expire_flags {
    EXPIRE_NX = 1 << 0, /* only without an expiry */
    EXPIRE_XX = 1 << 1, /* only with one */
    EXPIRE_GT = 1 << 2, /* only later than now set; no expiry is the latest */
    EXPIRE_LT = 1 << 3, /* only earlier */
};

static inline bool expiry_allowed(unsigned flags, msec_t current, msec_t at)
{
    bool has = current != NO_EXPIRE;
    if ((flags & EXPIRE_NX) && has)
        return false;
    if ((flags & EXPIRE_XX) && !has)
        return false;
    if ((flags & EXPIRE_GT) && (!has || at <= current))
        return false;
    if ((flags & EXPIRE_LT) && has && at >= current)
        return false;
    return true;
}

/* As ks_set_expire stores it: negative times would be taken for NO_EXPIRE. */
static inline msec_t expiry_stored(msec_t at)
{
    return at < 0 ? 0 : at;
}

/* Deletes a key whose new expiry is past, with DEL (or UNLINK) as the effect. */
static inline void expiry_delete(struct call *c, struct bytes key)
{
    enum ks_del how = ks_config(c->ks)->lazyfree_lazy_expire;
    if (!ks_delete(c->db, key, how))
        return; /* SET of a key that was not there */
    ks_changed(c->db, key, NOTIFY_GENERIC, "del");
    struct bytes argv[2] = { how == KS_DEL_LAZY ? BYTES("UNLINK") : BYTES("DEL"), key };
    effect_replace(c, 2, argv);
}

/* The effect PEXPIREAT key at. */
static inline void expiry_effect(struct call *c, struct bytes key, msec_t at)
{
    struct bytes argv[3] = { BYTES("PEXPIREAT"), key, effect_i64(c, at) };
    effect_replace(c, 3, argv);
}
