/* The functions of the `string` library that could otherwise not be interrupted (see watch.c) or would need too much
 * memory. They behave as in Lua 5.1. */
#include <lualib.h>
#include <string.h>

#include "common/sizes.h"
#include "server/script/pattern.h"

static struct bytes check_text(lua_State *L, int index)
{
    struct bytes text;
    text.p = luaL_checklstring(L, index, &text.n);
    return text;
}

/* ---- the values of a match: its captures or, if the pattern has none, the whole match ---- */

static int values_n(const struct pattern *p)
{
    return p->captures_n ? p->captures_n : 1;
}

/* Pushes `n` values, from number `first` on, and returns `n`. */
static int push_values(lua_State *L, const struct pattern *p, int first, int n)
{
    luaL_checkstack(L, n, "too many captures");
    for (int i = first; i < first + n; i++) {
        struct bytes text = p->captures_n ? pattern_capture(p, i) : p->match;
        switch (p->captures_n ? p->captures[i].kind : CAPTURE_TEXT) {
        case CAPTURE_TEXT:
            lua_pushlstring(L, text.p, text.n);
            break;
        case CAPTURE_POSITION:
            lua_pushinteger(L, text.p - p->subject.p + 1);
            break;
        default:
            return luaL_error(L, "unfinished capture");
        }
    }
    return n;
}

/* Where the search for the next match starts. An empty match must not be found again. */
static size_t offset_after(const struct pattern *p)
{
    return (size_t)(p->match.p - p->subject.p) + (p->match.n ? p->match.n : 1);
}

/* ---- find, match ---- */

/* The optional third argument counts from 1, or from the end if it is negative. */
static size_t first_offset(lua_State *L, struct bytes subject)
{
    lua_Integer given = luaL_optinteger(L, 3, 1);
    return given < 0 ? excess(subject.n, -(size_t)given) : least(excess((size_t)given, 1), subject.n);
}

static int push_nil(lua_State *L)
{
    lua_pushnil(L);
    return 1;
}

static int push_bounds(lua_State *L, struct bytes subject, struct bytes match)
{
    lua_pushinteger(L, match.p - subject.p + 1);
    lua_pushinteger(L, match.p + match.n - subject.p);
    return 2;
}

static int string_find(lua_State *L)
{
    struct bytes subject = check_text(L, 1), text = check_text(L, 2);
    size_t offset = first_offset(L, subject);
    if (lua_toboolean(L, 4) || !strpbrk(text.p, "$%(*+-.?[^")) { /* memmem takes linear time. */
        const char *found = memmem(subject.p + offset, subject.n - offset, text.p, text.n);
        return found ? push_bounds(L, subject, bytes_of(found, text.n)) : push_nil(L);
    }
    struct pattern p;
    pattern_compile(L, &p, text.p, true);
    if (!pattern_search(L, &p, subject, offset))
        return push_nil(L);
    int bounds = push_bounds(L, subject, p.match);
    return bounds + push_values(L, &p, 0, p.captures_n);
}

static int string_match(lua_State *L)
{
    struct bytes subject = check_text(L, 1), text = check_text(L, 2);
    size_t offset = first_offset(L, subject);
    struct pattern p;
    pattern_compile(L, &p, text.p, true);
    return pattern_search(L, &p, subject, offset) ? push_values(L, &p, 0, values_n(&p)) : push_nil(L);
}

/* ---- gmatch ---- */

/* The third upvalue of an iterator. The first two keep its strings alive. */
struct cursor {
    struct bytes subject;
    const char *pattern;
    size_t offset;
};

static int next_match(lua_State *L)
{
    struct cursor *c = lua_touserdata(L, lua_upvalueindex(3));
    struct pattern p;
    pattern_compile(L, &p, c->pattern, false);
    if (!pattern_search(L, &p, c->subject, c->offset))
        return 0;
    c->offset = offset_after(&p);
    return push_values(L, &p, 0, values_n(&p));
}

static int string_gmatch(lua_State *L)
{
    struct cursor c = { .subject = check_text(L, 1) };
    c.pattern = check_text(L, 2).p;
    lua_settop(L, 2);
    *(struct cursor *)lua_newuserdata(L, sizeof(c)) = c;
    lua_pushcclosure(L, next_match, 3);
    return 1;
}

/* ---- gsub ---- */

enum { REPLACEMENT = 3 }; /* stack position of the argument */

/* Appends the replacement of the current match. Returns false if the match is to stay as it is. */
typedef bool replacer(lua_State *, const struct pattern *, luaL_Buffer *out);

/* A '%' at the very end escapes the zero byte that terminates the string, as in Lua 5.1. */
static bool replace_by_template(lua_State *L, const struct pattern *p, luaL_Buffer *out)
{
    struct bytes text = check_text(L, REPLACEMENT);
    size_t done = 0;
    for (const char *escape; done < text.n && (escape = memchr(text.p + done, '%', text.n - done));) {
        int digit = escape[1] - '0';
        engine_work(engine_of(L), L, 1);
        luaL_addlstring(out, text.p + done, (size_t)(escape - text.p) - done);
        done = (size_t)(escape - text.p) + 2;
        if (digit < 1 || digit > 9) {
            struct bytes meant = digit == 0 ? p->match : bytes_of(escape + 1, 1);
            luaL_addlstring(out, meant.p, meant.n);
        } else if (digit <= values_n(p)) {
            (void)push_values(L, p, digit - 1, 1);
            luaL_addvalue(out);
        } else {
            luaL_error(L, "invalid capture index");
        }
    }
    luaL_addlstring(out, text.p + done, excess(text.n, done));
    return true;
}

static bool append_answer(lua_State *L, luaL_Buffer *out)
{
    bool is_text = lua_isstring(L, -1);
    if (is_text)
        luaL_addvalue(out);
    else if (lua_toboolean(L, -1))
        luaL_error(L, "invalid replacement value (a %s)", luaL_typename(L, -1));
    else
        lua_pop(L, 1);
    return is_text;
}

static bool replace_by_call(lua_State *L, const struct pattern *p, luaL_Buffer *out)
{
    lua_pushvalue(L, REPLACEMENT);
    lua_call(L, push_values(L, p, 0, values_n(p)), 1);
    return append_answer(L, out);
}

static bool replace_by_lookup(lua_State *L, const struct pattern *p, luaL_Buffer *out)
{
    (void)push_values(L, p, 0, 1);
    lua_gettable(L, REPLACEMENT);
    return append_answer(L, out);
}

static replacer *choose_replacer(lua_State *L)
{
    if (lua_isstring(L, REPLACEMENT))
        return replace_by_template;
    if (lua_isfunction(L, REPLACEMENT))
        return replace_by_call;
    luaL_argcheck(L, lua_istable(L, REPLACEMENT), REPLACEMENT, "string/function/table expected");
    return replace_by_lookup;
}

static int string_gsub(lua_State *L)
{
    struct bytes subject = check_text(L, 1), text = check_text(L, 2);
    int max = luaL_optint(L, 4, INT32_MAX), count = 0;
    replacer *replace = choose_replacer(L);
    struct pattern p;
    pattern_compile(L, &p, text.p, true);
    if (p.is_anchored && max > 1)
        max = 1;
    luaL_Buffer out;
    luaL_buffinit(L, &out);
    const char *kept = subject.p; /* the start of the text that is still to be copied */
    for (; count < max && pattern_search(L, &p, subject, count ? offset_after(&p) : 0); count++) {
        luaL_addlstring(&out, kept, (size_t)(p.match.p - kept));
        kept = p.match.p + (replace(L, &p, &out) ? p.match.n : 0);
    }
    luaL_addlstring(&out, kept, (size_t)(subject.p + subject.n - kept));
    luaL_pushresult(&out);
    lua_pushinteger(L, count);
    return 2;
}

/* ---- rep, upper, lower: see engine_scratch_for ---- */

/* Changes the case of the 26 letters from `first` on. The process always has the C locale's character classes. */
static int change_case(lua_State *L, char first)
{
    struct bytes text = check_text(L, 1);
    struct buf *out = engine_scratch_for(L, text.n);
    for (size_t i = 0; i < text.n; i++)
        out->p[i] = (char)(text.p[i] ^ ((unsigned char)(text.p[i] - first) < 26 ? 'a' ^ 'A' : 0));
    out->n = text.n;
    lua_settop(L, 0);
    if (text.n > engine_of(L)->bytes / 2) /* The argument is often garbage now, and the result can take its place. */
        engine_collect(L);
    engine_push_scratch(L);
    return 1;
}

static int string_lower(lua_State *L)
{
    return change_case(L, 'A');
}

static int string_upper(lua_State *L)
{
    return change_case(L, 'a');
}

static int string_rep(lua_State *L)
{
    enum { PIECE = 128 * 1024 }; /* A source of this size stays in the cache. */
    struct bytes text = check_text(L, 1);
    int times = luaL_checkint(L, 2);
    struct engine *e = engine_of(L);
    if (times <= 0 || text.n == 0) {
        lua_pushliteral(L, "");
        return 1;
    }
    if (text.n > e->limit / (size_t)times)
        return engine_exceed_limit(L);
    size_t total = text.n * (size_t)times;
    struct buf *out = engine_scratch_for(L, total);
    (void)buf_append(out, text);
    for (size_t piece = text.n; out->n < total; piece = piece < PIECE ? out->n : piece) {
        engine_work(e, L, piece);
        (void)buf_append(out, bytes_of(out->p, least(piece, total - out->n)));
    }
    engine_push_scratch(L);
    return 1;
}

void string_lib_install(lua_State *L)
{
    static const luaL_Reg functions[] = { { "find", string_find },     { "match", string_match },
                                          { "gmatch", string_gmatch }, { "gfind", string_gmatch },
                                          { "gsub", string_gsub },     { "rep", string_rep },
                                          { "lower", string_lower },   { "upper", string_upper },
                                          { NULL, NULL } };
    lua_getglobal(L, LUA_STRLIBNAME);
    luaL_register(L, NULL, functions);
    lua_pop(L, 1);
}
