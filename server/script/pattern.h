/* Matching of Lua 5.1 patterns (https://www.lua.org/manual/5.1/manual.html#5.4.1) that can be interrupted: backtracking
 * can take exponential time, and Lua's own matcher never returns to the interpreter in between. Results and error
 * messages are those of Lua 5.1.
 *
 * A pattern has no alternatives and no repeated groups, so it compiles to a flat list of steps, and a match assigns one
 * position in the subject to each step. The positions are all the state that backtracking and captures need. */
#pragma once

#include "server/script/inner.h"

struct byte_set {
    uint64_t words[4]; /* a bit for each value of a byte */
};

enum step_kind {
    STEP_TEXT,     /* literal characters */
    STEP_GREEDY,   /* `min` to `max` members of a set, as many as possible */
    STEP_LAZY,     /* any number of them, as few as possible */
    STEP_FRONTIER, /* %f[set] */
    STEP_BALANCED, /* %bxy; the text is "xy" */
    STEP_REPEAT,   /* %1 to %9 */
    STEP_END,      /* $ */
    STEP_ERROR,    /* A malformed pattern is an error only if a match gets this far. The text is the message. */
    STEP_ACCEPT,
};

struct step {
    enum step_kind kind;
    unsigned min;
    size_t max;
    const char *at; /* where the step starts in the subject, in the current attempt */
    union {
        struct byte_set set;
        struct bytes text;
        int capture;
    };
};

/* A capture reaches from the position of one step to that of another. */
struct capture {
    enum { CAPTURE_TEXT, CAPTURE_POSITION, CAPTURE_UNCLOSED } kind;
    size_t from, to;
};

enum { PATTERN_INLINE_STEPS = 24 };

struct pattern {
    struct bytes subject; /* a Lua string, so a zero byte follows it */
    struct bytes match;   /* the last one that was found */
    bool is_anchored;
    int captures_n;
    struct capture captures[LUA_MAXCAPTURES];
    struct step *steps, inline_steps[PATTERN_INLINE_STEPS];
};

/* The text ends at its first zero byte, and must outlive the pattern. A leading '^' is an anchor if `may_anchor` is
 * set. The steps of a long pattern are pushed as a userdata, which the caller must leave on the stack. */
void pattern_compile(lua_State *, struct pattern *ret, const char *text, bool may_anchor);
/* Finds the first match that starts at or after `offset`, or exactly there if the pattern is anchored. Raises an error
 * for a malformed pattern, and when the script is stopped. */
bool pattern_search(lua_State *, struct pattern *, struct bytes subject, size_t offset);
struct bytes pattern_capture(const struct pattern *, int i); /* of the last match; empty unless it is a CAPTURE_TEXT */
