/* Parses and evaluates the filters of CLIENT LIST and CLIENT KILL. */
#pragma once

#include "common/list.h"
#include "server/base/call.h"

enum client_filter_by {
    FILTER_TYPE, FILTER_USER, FILTER_ADDR, FILTER_LADDR, FILTER_IP, FILTER_NAME, FILTER_LIB_NAME, FILTER_LIB_VER,
    FILTER_DB, FILTER_FLAGS, FILTER_CAPA, FILTER_MAXAGE, FILTER_IDLE, FILTERS_N,
};

struct acl_user;
struct client_condition {
    struct bytes text;
    int64_t number;
    const struct acl_user *user;
};

struct client_ids {
    uint64_t *v; /* sorted */
    size_t n;
    bool set;
};

/* Index 1 of each pair is the NOT- form of the option. If an option is repeated, the last one applies, but IDs
 * accumulate. */
struct client_filter {
    struct client_condition by[FILTERS_N][2];
    unsigned given[2]; /* Bit i tells whether by[i] applies. */
    struct client_ids ids[2];
    bool skip_me;
};

/* Parses the options from argv[from] into `f`, which must be zeroed except for skip_me. Returns false after an error
 * reply. */
bool client_filter_parse(struct call *, int from, struct client_filter *f);
bool client_filter_is_option(const struct call *, int i); /* argv[i] names a filter */
/* Returns true if the client meets all conditions. `now` is monotonic. */
bool client_filter_chooses(const struct client_filter *, struct client *, msec_t now);
/* Advances through the list of all clients past those that TYPE excludes, which is cheaper than evaluating the whole
 * filter for each one. Returns the first other node, or `end`. */
struct list_node *client_filter_skip(const struct client_filter *, struct list_node *from, const struct list_node *end);
