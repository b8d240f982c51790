/* What the values of a script can be, and what happens when it uses them. script_proof.c calls this while it parses.
 *
 * A variable has the union of all values that it ever gets, and the script is parsed until no variable changes. A value
 * *escapes* if it goes where it is not followed, such as into a table. Whatever comes from there is FLOW_OTHER. */
#pragma once

#include "server/gateway/program/script_proof.h"

enum { FLOW_VARIABLES = 1024, FLOW_FUNCTIONS = 64, FLOW_LIST = 24 };

enum flow_kind {
    FLOW_OTHER = 1 << 0,
    FLOW_KEY = 1 << 1,        /* an element of KEYS */
    FLOW_LONGER_KEY = 1 << 2, /* the same with a suffix */
    FLOW_KEYS = 1 << 3,
    FLOW_ARGV = 1 << 4,
    FLOW_REDIS = 1 << 5,
    FLOW_CALL = 1 << 6,
    FLOW_REGISTER = 1 << 7,
    FLOW_TABLE = 1 << 8, /* the library */
    FLOW_PAIRS = 1 << 9,
    FLOW_UNPACK = 1 << 10,
    FLOW_READER = 1 << 11, /* a function that neither changes, calls nor returns its arguments */
    FLOW_LONGER_ARGUMENT = 1 << 12, /* The strings in `arguments` may have a suffix. */
};

/* A set of possible values. The empty set stands for nil, which is never a key. */
struct flow_value {
    unsigned kinds;
    uint32_t arguments; /* strings that begin with these elements of ARGV */
    uint64_t functions; /* of the script, in the order of its text */
    struct bytes token; /* if the expression is one literal */
    bool is_multiple;   /* It can have any number of results. */
};
#define FLOW_UNKNOWN ((struct flow_value){ .kinds = FLOW_OTHER })

/* The last item of a full list also stands for all further ones. */
struct flow_list {
    int n;
    struct flow_value items[FLOW_LIST];
};

struct flow {
    struct script_proof proof;
    bool is_library, has_changed;
    unsigned escaped; /* enum flow_kind */
    size_t visits;    /* to variables, which can grow faster than the text */
    struct flow_value variables[FLOW_VARIABLES];
    struct flow_function {
        int first_variable, parameters;
    } functions[FLOW_FUNCTIONS];
};

struct flow_value flow_union(struct flow_value, struct flow_value);
struct flow_value flow_with_suffix(struct flow_value);
void flow_list_add(struct flow_list *, struct flow_value);
struct flow_value flow_list_at(const struct flow_list *, int i);

void flow_give_up(struct flow *);
void flow_assign(struct flow *, int variable, struct flow_value);
void flow_escape(struct flow *, struct flow_value);
struct flow_value flow_global(struct flow *, struct bytes name);
struct flow_value flow_field(struct flow_value table, struct bytes name);
struct flow_value flow_element(struct flow *, struct flow_value table, struct bytes index_token);
struct flow_value flow_call(struct flow *, struct flow_value callee, const struct flow_list *arguments);
struct script_proof flow_conclude(const struct flow *);
