/* Makes Lua's own library convert numbers as conversions.h defines. The library is compiled with plain casts, so on
 * arm64 string.format("%x", -1) would print 0, and string.sub(s, 1, math.huge) would differ from x86-64 too. */
#include "server/script/conversions.h"

#include <lualib.h>
#include <stdio.h>
#include <string.h>

#include "server/script/inner.h"

#ifdef __x86_64__
enum { LIBRARY_CONVERTS_ALIKE = true };
#else
enum { LIBRARY_CONVERTS_ALIKE = false };
#endif

/* Every integer argument of a library function passes through lua_tointeger. On processors other than x86-64,
 * meson.build has the linker replace it with this function. */
lua_Integer script_tointeger(lua_State *, int index) __asm__("__wrap_lua_tointeger");
__attribute__((used)) lua_Integer script_tointeger(lua_State *L, int index)
{
    return script_to_int64(lua_tonumber(L, index));
}

/* ---- string.format, which has casts of its own ---- */

enum { FORMAT = 1 };         /* stack position of the argument */
enum { MODIFIERS_MAX = 10 }; /* Lua accepts five flags, and two digits each for the width and the precision. */

/* Returns the position of the letter that ends the directive at `percent`, or NULL if Lua rejects the directive. */
static const char *find_letter(const char *percent)
{
    static const char digits[] = "0123456789";
    size_t flags = strspn(percent + 1, "-+ #0");
    size_t width = strspn(percent + 1 + flags, digits);
    const char *p = percent + 1 + flags + width;
    size_t precision = *p == '.' ? strspn(++p, digits) : 0;
    if (flags > 5 || width > 2 || precision > 2 || p[precision] == '\0')
        return NULL;
    return p + precision;
}

/* Replaces the argument with a number that every processor converts to the integer that x86-64 makes of it. Returns
 * false if no double has that value, which happens for a negative number in an unsigned directive. */
static bool normalize_argument(lua_State *L, int argument, char letter)
{
    double v = lua_tonumber(L, argument);
    if (letter == 'c')
        lua_pushnumber(L, script_to_int32(v));
    else if (letter == 'd' || letter == 'i')
        lua_pushnumber(L, (double)script_to_int64(v));
    else if (v <= -1)
        return false;
    else
        lua_pushnumber(L, (double)script_to_uint64(v));
    lua_replace(L, argument);
    return true;
}

/* Replaces the argument with the text that the unsigned directive from `percent` to `letter` prints for it. */
static void print_unsigned(lua_State *L, int argument, const char *percent, const char *letter)
{
    char directive[MODIFIERS_MAX + sizeof("%llx")], text[128];
    (void)snprintf(directive, sizeof(directive), "%.*sll%c", (int)(letter - percent), percent, *letter);
    (void)snprintf(text, sizeof(text), directive, (unsigned long long)script_to_uint64(lua_tonumber(L, argument)));
    lua_pushstring(L, text);
    lua_replace(L, argument);
}

/* A directive that is printed here becomes "%s" in a copy of the format. Errors are left to the library. */
static int portable_format(lua_State *L)
{
    size_t n;
    const char *format = luaL_checklstring(L, FORMAT, &n), *end = format + n;
    const char *uncopied = format, *rest = format, *percent, *letter;
    struct buf *copy = &engine_of(L)->scratch;
    buf_clear(copy);
    for (int argument = FORMAT; (percent = memchr(rest, '%', (size_t)(end - rest))); rest = letter + 1) {
        letter = find_letter(percent);
        if (!letter)
            break;
        if (*letter == '%')
            continue;
        if (++argument > lua_gettop(L))
            break;
        if (!strchr("cdiouxX", *letter) || !lua_isnumber(L, argument) || normalize_argument(L, argument, *letter))
            continue;
        print_unsigned(L, argument, percent, letter);
        (void)buf_append(copy, bytes_of(uncopied, (size_t)(percent - uncopied)));
        (void)buf_append_str(copy, "%s");
        uncopied = letter + 1;
    }
    if (uncopied != format) {
        (void)buf_append(copy, bytes_of(uncopied, (size_t)(end - uncopied)));
        engine_push_scratch(L);
        lua_replace(L, FORMAT);
    }
    return guard_call_original(L);
}

void conversions_install(lua_State *L)
{
    if (LIBRARY_CONVERTS_ALIKE)
        return;
    lua_getglobal(L, LUA_STRLIBNAME);
    guard_field(L, "format", portable_format);
    lua_pop(L, 1);
}
