/* The arguments of GEOSEARCH, GEOSEARCHSTORE, GEORADIUS and GEORADIUSBYMEMBER. */
#pragma once

#include "server/commands/data/geo.h"

/* The differences between the commands. */
enum geo_form {
    FORM_SEARCH = 1 << 0,    /* The center and the shape are options instead of positional arguments. */
    FORM_STORES = 1 << 1,    /* The destination is the first argument. */
    FORM_MAY_STORE = 1 << 2, /* The destination is an option. */
    FORM_BY_MEMBER = 1 << 3, /* The positional center is a member. */
};

struct geo_args {
    const struct entry *source; /* NULL if the key does not exist */
    struct geo_shape shape;
    double metres; /* of the unit */
    bool with_distance, with_hash, with_point;
    bool any, stores, store_distance;
    enum { UNSORTED, ASCENDING, DESCENDING } order;
    int64_t count; /* 0: all */
    struct bytes destination;
};

/* Returns false after an error reply. */
bool geo_args_read(struct call *, unsigned form, const struct entry *source, struct geo_args *ret_args);
