/* What the files of the string commands share: the options of SET and its kin, and setting a key by them. */
#pragma once

#include "server/base/call.h"

enum string_options {
    OPT_NX = 1 << 0,
    OPT_XX = 1 << 1,
    OPT_GET = 1 << 2,
    OPT_KEEPTTL = 1 << 3,
    OPT_PERSIST = 1 << 4,
    OPT_EX = 1 << 5,
    OPT_PX = 1 << 6,
    OPT_EXAT = 1 << 7,
    OPT_PXAT = 1 << 8,
    OPT_IFEQ = 1 << 9, /* the value equals the operand. Of Valkey 8.1; with the other three of Redis 8.4 */
    OPT_IFNE = 1 << 10,
    OPT_IFDEQ = 1 << 11, /* its digest (DIGEST) does */
    OPT_IFDNE = 1 << 12,
};
#define OPT_TIME (OPT_EX | OPT_PX | OPT_EXAT | OPT_PXAT)         /* an argument follows */
#define OPT_IF   (OPT_IFEQ | OPT_IFNE | OPT_IFDEQ | OPT_IFDNE) /* an argument follows */
#define OPT_LIFE (OPT_TIME | OPT_KEEPTTL | OPT_PERSIST)
#define OPT_WHEN (OPT_NX | OPT_XX | OPT_IF)

struct string_args {
    unsigned given; /* enum string_options */
    int time;       /* argument with the time, when one of OPT_TIME is given */
    int operand;    /* argument to compare with, when one of OPT_IF is given; else 0 */
};

/* What the word means, 0 for nothing. */
unsigned string_option_of(struct bytes word);
/* Options from argument `from` to the end; false after the error reply. */
bool string_options(struct call *, int from, unsigned allowed, struct string_args *ret_args);
/* The time that argument i gives by the option OPT_EX, ..., or an error is replied. */
bool string_arg_expire(struct call *, int i, unsigned option, msec_t *ret_at);
/* Whether the condition, one of OPT_IF, holds for the string. A missing key (NULL) differs from everything. False
 * after the error reply to a digest that is none. */
bool string_compare(struct call *, const struct entry *, unsigned option, struct bytes operand, bool *ret_holds);

/* Argument i becomes the value. The blob is shared with the request, which still needs its bytes
 * for the effect even when the same command replaces the value again (MSET k v1 k v2). */
static inline struct entry *store(struct call *c, struct bytes key, int i, unsigned flags,
                                  msec_t expire)
{
    if (__builtin_expect(c->blobs && c->blobs[i], 0))
        return ks_set_blob(c->db, key, blob_ref(c->blobs[i]), flags, expire);
    return ks_set_string(c->db, key, c->argv[i], flags, expire);
}

/* SET key value with an expiry. A time in the past is fine: the key expires at once, and whoever waits for the
 * event `expired` hears of it. `exact`: the request says the time as others have to hear it. */
void string_set_expiring(struct call *, struct bytes key, int value, msec_t at, bool exact);
