/* Reads keys from a running server with as little effect on it as possible.
 *
 * Unread replies count toward a server's maxmemory, so the requests are pipelined only as far as its free memory
 * allows, according to the member's last INFO. A value that exceeds this budget is read in pieces (see large_value.h),
 * or, if that fails, with DUMP and a warning. The reader queues no commands in MULTI, which a full server rejects, and
 * it leaves the keys' idle times alone where the server has CLIENT NO-TOUCH. Failures are recorded in the member's
 * fleet. */
#pragma once

#include "records.h"

enum key_reader_flags {
    KEYS_VALUES = 1,
    KEYS_USAGE = 2,   /* the idle time or the access frequency */
    KEYS_OFFSETS = 4, /* the replication offsets */
    KEYS_FIELDS = 8,  /* Read the hash field that an item's `text` names. `dump` is then its plain value. */
};

struct key_state {
    const struct keyset_item *name;
    bool exists;
    struct bytes dump;
    msec_t expire; /* NO_EXPIRE, or milliseconds since 1970 */
    struct key_usage usage;
    int64_t from, until; /* The state is that of some replication offset between these. */
};

/* Returning false stops the read. A visitor of keys_read may use the member only for the last key. */
typedef bool key_visitor(void *context, const struct key_state *);
typedef bool page_visitor(void *context, const struct keyset *page);

bool keys_read(struct member *, const struct keyset_item *keys, size_t n, unsigned flags, key_visitor *, void *context);
/* Visits the keys of a database that match a pattern, which may be NULL, and whose slots the member's shard owns. A key
 * can appear more than once. */
bool keys_scan(struct member *, int db, const char *match, page_visitor *, void *context);

struct list_place {
    int64_t index;
    struct bytes value;
};

struct list_ends {
    struct reply *head, *tail; /* arrays of elements */
    struct list_place *places; /* in ascending order */
    size_t places_n;
    int64_t length;
    int64_t from, until; /* as in key_state */
};

/* Reads the first `head` and last `tail` elements of a list, or more, and all places of `values`, which it borrows. It
 * fails if a value is very frequent. Call list_ends_done also after a failure. */
bool list_ends_read(struct member *, const struct keyset_item *key, int64_t head, int64_t tail,
                    const struct keyset *values, struct list_ends *);
void list_ends_done(struct list_ends *);

bool keys_stay_untouched(const struct member *); /* Reading does not make keys look recently used. */
bool keys_have_exact_ttls(const struct member *);
