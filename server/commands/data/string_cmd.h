/* Declarations shared by the string commands: the options of SET and related commands, and storing a value. */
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
    OPT_IFEQ = 1 << 9, /* the value equals the operand (Valkey 8.1; Redis 8.4 has all four) */
    OPT_IFNE = 1 << 10,
    OPT_IFDEQ = 1 << 11, /* the value's DIGEST equals the operand */
    OPT_IFDNE = 1 << 12,
};
#define OPT_TIME (OPT_EX | OPT_PX | OPT_EXAT | OPT_PXAT)         /* an argument follows */
#define OPT_IF   (OPT_IFEQ | OPT_IFNE | OPT_IFDEQ | OPT_IFDNE) /* an argument follows */
#define OPT_LIFE (OPT_TIME | OPT_KEEPTTL | OPT_PERSIST)
#define OPT_WHEN (OPT_NX | OPT_XX | OPT_IF)

struct string_args {
    unsigned given; /* enum string_options */
    int time;       /* index of the time argument, if one of OPT_TIME is given */
    int operand;    /* index of the argument to compare with, if one of OPT_IF is given; else 0 */
};

/* Returns the option that the word names, or 0. */
unsigned string_option_of(struct bytes word);
/* Parses the options from argv[from] to the end. Returns false after an error reply. */
bool string_options(struct call *, int from, unsigned allowed, struct string_args *ret_args);
/* Converts argv[i] to an absolute time according to `option`, one of OPT_TIME. Returns false after an error reply. */
bool string_arg_expire(struct call *, int i, unsigned option, msec_t *ret_at);
/* Evaluates a condition, one of OPT_IF, for a string. A missing key (NULL) differs from every operand. Returns false
 * after an error reply if the digest is malformed. */
bool string_compare(struct call *, const struct entry *, unsigned option, struct bytes operand, bool *ret_holds);

/* Stores argv[i] as the value. The blob is shared with the request, which still needs it for propagation even if the
 * same command replaces the value again (MSET k v1 k v2). */
static inline struct entry *store(struct call *c, struct bytes key, int i, unsigned flags,
                                  msec_t expire)
{
    if (__builtin_expect(c->blobs && c->blobs[i], 0))
        return ks_set_blob(c->db, key, blob_ref(c->blobs[i]), flags, expire);
    return ks_set_string(c->db, key, c->argv[i], flags, expire);
}

/* Sets a key with an expiry. A time in the past expires the key at once, with the `expired` notification. `exact` means
 * that the request already has the time in the form that is propagated. */
void string_set_expiring(struct call *, struct bytes key, int value, msec_t at, bool exact);
