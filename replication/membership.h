/* The membership of a shard in strong mode, the record of a retired incarnation, and their text forms. The same text is
 * used in the stream, in the handshake and in strong.conf. Every function here is pure. */
#pragma once

#include "common/arena.h"
#include "replication/strong.h"

#define MEMBERSHIP_NUMBER_MAX (UINT64_MAX / 4)

struct member {
    uint64_t id; /* an incarnation ID, never 0 */
    bool full;   /* false: it is joining */
};

struct membership {
    uint64_t shard; /* 0 = none */
    uint64_t number;
    msec_t timeout_ms;
    int n, witnesses_n;
    struct member members[STRONG_MEMBERS_MAX]; /* the first one is the master that wrote this membership */
    uint64_t witnesses[STRONG_WITNESSES_MAX];  /* the ID of a member stands for that member's own vote */
};

/* An incarnation that will never acknowledge, serve or be promoted again. Only the members of its last membership may
 * rely on that, because any other node may lack writes that it acknowledged. */
struct retirement {
    uint64_t id; /* 0 = none */
    int n;
    uint64_t audience[STRONG_MEMBERS_MAX];
};

const struct member *membership_find(const struct membership *, uint64_t id); /* NULL: it is not a member */
/* Returns true if this incarnation is a full member, as opposed to a joining one or no member. */
bool membership_is_full(const struct membership *, uint64_t id);
int membership_count_full(const struct membership *);
int membership_witness_index(const struct membership *, uint64_t witness);    /* -1: it is not listed */
void membership_remove(struct membership *, uint64_t id);
/* <shard>:<number>:<timeout>:<member>,...:<witness>,... IDs are hexadecimal, and '+' precedes a joining member. */
struct bytes membership_format(const struct membership *, struct arena *);
bool membership_parse(struct bytes, struct membership *ret);

/* Returns the record that retires `id`. Its audience is the other members of this membership. */
struct retirement retirement_of(uint64_t id, const struct membership *);
/* Returns true if `listener` is in the audience, and may therefore rely on the retirement. */
bool retirement_tells(const struct retirement *, uint64_t listener);
/* <ID>:<member>,... */
struct bytes retirement_format(const struct retirement *, struct arena *);
bool retirement_parse(struct bytes, struct retirement *ret);

/* Each removes the text up to the first separator from `rest`, and the separator. The last two expect a colon. */
struct bytes field_take(struct bytes *rest, char separator);
bool field_take_id(struct bytes *rest, uint64_t *ret_id); /* hexadecimal; may be 0 */
bool field_take_number(struct bytes *rest, int64_t min, int64_t max, int64_t *ret_number);
bool field_skip(struct bytes *rest, const char *prefix);  /* removes the prefix if `rest` starts with it */
