/* Makes Lua hash every byte of a long string. This is the only file that goes beyond Lua's public API.
 *
 * Lua 5.1 samples at most 32 bytes, so strings that differ only in other bytes share one chain of the string table, and
 * a script that reads many similar values takes quadratic time. The linker's --wrap option sends Lua's calls of its
 * interning function here. This file only chooses the bucket: it narrows the table to that bucket, and Lua's own
 * function then finds or creates the string there.
 *
 * The option has no effect on a shared library, and may miss some calls in one that was built with LTO. Equal strings
 * would then compare as different, so the module stays off unless a check at startup finds it fully in effect. */
#include "common/log.h"
#include "common/xxh3.h"
#include "server/script/inner.h"

enum { SAMPLED_MIN = 32, ORDERED_MAX = 128 }; /* lengths of strings */

/* The parts of Lua's objects that are needed here. has_expected_layout verifies them. */
struct string_header {
    void *unused;
    uint32_t flags, hash;
    size_t n;
};

struct string_table {
    struct string_header **buckets;
    uint32_t strings_n, buckets_n;
};

struct thread_header {
    void *unused[4];
    struct string_table *strings;
};

/* A shared library does not export these two. */
struct string_header *library_intern(lua_State *, const char *, size_t) __asm__("__real_luaS_newlstr")
    __attribute__((weak));
void library_resize(lua_State *, int buckets_n) __asm__("luaS_resize") __attribute__((weak));
struct string_header *string_hash_intern(lua_State *, const char *, size_t) __asm__("__wrap_luaS_newlstr")
    __attribute__((used));

static bool is_on;
static volatile size_t wanted_length; /* during the check; reset when a string of this length comes by */
static _Thread_local struct {
    struct string_table *table; /* NULL unless one is narrowed now */
    struct string_table whole;
} narrowed;

/* The hash decides the order in which `pairs` visits keys. This formula gives the same order as Redis, but it is too
 * slow for long values. */
static uint32_t hash_of(const char *p, size_t n)
{
    if (n > ORDERED_MAX)
        return (uint32_t)xxh3(bytes_of(p, n));
    uint32_t h = (uint32_t)n;
    while (n > 0)
        h ^= (h << 5) + (h >> 2) + (unsigned char)p[--n];
    return h;
}

void string_hash_restore(void)
{
    if (!narrowed.table)
        return;
    narrowed.whole.strings_n += narrowed.table->strings_n;
    *narrowed.table = narrowed.whole;
    narrowed.table = NULL;
}

struct string_header *string_hash_intern(lua_State *L, const char *p, size_t n)
{
    if (!is_on && n == wanted_length)
        wanted_length = 0;
    if (n < SAMPLED_MIN || !is_on || lua_getallocf(L, NULL) != engine_reallocate)
        return library_intern(L, p, n);
    uint32_t hash = hash_of(p, n);
    struct string_table *t = narrowed.table = ((struct thread_header *)L)->strings;
    narrowed.whole = *t;
    *t = (struct string_table){ .buckets = &t->buckets[hash & (t->buckets_n - 1)], .buckets_n = 1 };
    struct string_header *s = library_intern(L, p, n);
    string_hash_restore();
    s->hash = hash;
    if (t->strings_n > t->buckets_n && t->buckets_n < INT32_MAX / 2)
        library_resize(L, (int)t->buckets_n * 2);
    return s;
}

/* ---- the check at startup, on a state of its own ---- */

static bool has_expected_layout(lua_State *L)
{
    enum { STATE_BYTES_MAX = 512 }; /* The table is in the same block as the main thread. */
    const struct string_table *t = ((struct thread_header *)L)->strings;
    if ((uintptr_t)t - (uintptr_t)L > STATE_BYTES_MAX || __builtin_popcount(t->buckets_n) != 1)
        return false;
    library_resize(L, (int)t->buckets_n * 4); /* The next string will not move the others. */
    uint32_t before = t->strings_n;
    struct bytes text = BYTES("a new string");
    lua_pushlstring(L, text.p, text.n);
    const struct string_header *s = (const struct string_header *)(const void *)lua_tostring(L, -1) - 1;
    return t->strings_n == before + 1 && s->n == text.n && s->hash == hash_of(text.p, text.n) &&
           t->buckets[s->hash % t->buckets_n] == s;
}

/* Creates a long string in each way that Lua has. */
static bool sees_every_string(lua_State *L)
{
#define HALF "0123456789abcdefghij"
    static const char text[] = HALF HALF, source[] = "return '" HALF HALF "'";
    for (int way = 0;; way++) {
        lua_settop(L, 0);
        lua_pushliteral(L, HALF);
        lua_pushliteral(L, HALF);
        wanted_length = strlen(text);
        switch (way) {
        case 0: lua_pushlstring(L, text, strlen(text)); break;
        case 1: lua_pushstring(L, text); break;
        case 2: lua_pushfstring(L, "<%s>", text); break;
        case 3: lua_getglobal(L, text); break;
        case 4: lua_setglobal(L, text); break;
        case 5: lua_concat(L, 2); break;
        case 6: (void)luaL_loadbuffer(L, source, strlen(source), ""); break;
        case 7: (void)luaL_loadbuffer(L, "", 0, text); break;
        case 8: (void)luaL_dostring(L, "return '" HALF "' .. '" HALF "'"); break;
        default: return true;
        }
        if (wanted_length)
            return false;
    }
}

static int probe(lua_State *L)
{
    lua_gc(L, LUA_GCSTOP, 0);
    is_on = library_resize && sees_every_string(L) && has_expected_layout(L);
    return 0;
}

static void check_library(void)
{
    lua_State *L = luaL_newstate();
    if (L) {
        (void)lua_cpcall(L, probe, NULL);
        lua_close(L);
    }
    if (!is_on)
        log_write(LOG_LEVEL_NOTICE, "This build uses Lua's own string hash. Scripts that read thousands of similar "
                                    "long strings will be slow.");
}

bool string_hash_start(void)
{
    static bool is_checked;
    if (!is_checked)
        check_library();
    is_checked = true;
    return is_on;
}
