/* Matching of Lua 5.1 patterns (https://www.lua.org/manual/5.1/manual.html#5.4.1) that can be interrupted: backtracking
 * can take exponential time, and Lua's own matcher never returns to the interpreter in between. Results and error
 * messages are those of Lua 5.1. A pattern ends at its first zero byte. */
#pragma once

#include "server/script/inner.h"

enum { CAPTURE_OPEN = -1, CAPTURE_POSITION = -2 };

enum { MATCHER_SETS = 3 };

struct byte_set {
    uint64_t words[4]; /* a bit for each value of a byte */
};

/* Serves one pattern. */
struct matcher {
    lua_State *L;
    struct engine *engine;
    const char *begin, *end;             /* of the subject, which is a Lua string: *end is a zero byte */
    const char *set_items[MATCHER_SETS]; /* where the pattern has each of the cached sets; NULL at first */
    struct byte_set sets[MATCHER_SETS];
    int captures_n;
    struct {
        const char *at;
        ptrdiff_t n; /* bytes, CAPTURE_OPEN or CAPTURE_POSITION */
    } captures[LUA_MAXCAPTURES];
};

/* Raises an error if matching the pattern could overflow the C stack. */
void pattern_check(lua_State *, struct bytes pattern);
/* Finds the first match that starts at or after *from, or exactly there if it is anchored. The caller removes a leading
 * '^'. Returns the end of the match and moves *from to its start, or returns NULL. Raises an error for a malformed
 * pattern, and when the script is stopped. */
const char *pattern_search(struct matcher *, const char **from, const char *pattern, bool anchored);
