/* A temporary set of member names, for commands that combine collections. It numbers the names in the order in which
 * they were added. Unlike a stored set, it borrows the bytes and allocates nothing per name. */
#pragma once

#include "common/bytes.h"

#define NAME_INDEX_NONE SIZE_MAX

struct name_index {
    struct bytes *names; /* by number */
    uint64_t *slots;     /* 0 if empty; otherwise the top bits of the hash, then the number plus 1 */
    size_t n, mask;
};

void name_index_init(struct name_index *, size_t expected); /* it grows if more names are added */
void name_index_done(struct name_index *);
bool name_index_add(struct name_index *, struct bytes name);          /* false if the name is present */
size_t name_index_find(const struct name_index *, struct bytes name); /* its number, or NAME_INDEX_NONE */

/* A temporary set of integers. It stores the values themselves and does not number them. */
struct integer_index {
    int64_t *slots; /* 0 if empty */
    size_t n, mask;
    bool has_zero;
};

void integer_index_init(struct integer_index *, size_t expected); /* it grows if more integers are added */
void integer_index_done(struct integer_index *);
bool integer_index_add(struct integer_index *, int64_t); /* false if the integer is present */
