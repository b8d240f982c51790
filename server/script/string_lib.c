/* The functions of the `string` library whose running time is not bounded by the size of their arguments: find, match,
 * gmatch, gsub and rep. They behave as in Lua 5.1, but can be interrupted (see watch.c). */
#include <lualib.h>
#include <string.h>

#include "server/script/pattern.h"

static struct bytes check_text(lua_State *L, int index)
{
    struct bytes text;
    text.p = luaL_checklstring(L, index, &text.n);
    return text;
}

static void matcher_init(struct matcher *m, lua_State *L, struct bytes subject)
{
    m->L = L;
    m->engine = engine_of(L);
    m->begin = subject.p;
    m->end = subject.p + subject.n;
    memset(m->set_items, 0, sizeof(m->set_items));
}

/* In a pattern without captures, the first capture is the whole match: [from, to). */
VM_INLINE void push_capture(const struct matcher *m, int i, const char *from, const char *to)
{
    if (i >= m->captures_n && i > 0)
        luaL_error(m->L, "invalid capture index");
    else if (i >= m->captures_n)
        lua_pushlstring(m->L, from, (size_t)(to - from));
    else if (m->captures[i].n == CAPTURE_OPEN)
        luaL_error(m->L, "unfinished capture");
    else if (m->captures[i].n == CAPTURE_POSITION)
        lua_pushinteger(m->L, m->captures[i].at - m->begin + 1);
    else
        lua_pushlstring(m->L, m->captures[i].at, (size_t)m->captures[i].n);
}

VM_INLINE int push_captures(const struct matcher *m, int at_least, const char *from, const char *to)
{
    int n = m->captures_n > at_least ? m->captures_n : at_least;
    luaL_checkstack(m->L, n, "too many captures");
    for (int i = 0; i < n; i++)
        push_capture(m, i, from, to);
    return n;
}

/* ---- find, match ---- */

/* The optional third argument counts from 1, or from the end if it is negative. */
static const char *search_start(lua_State *L, struct bytes subject)
{
    lua_Integer n = (lua_Integer)subject.n, given = luaL_optinteger(L, 3, 1), at = given < 0 ? given + n : given - 1;
    return subject.p + (at < 0 ? 0 : at > n ? n : at);
}

/* Returns the end of the first match and moves *from to its beginning, or returns NULL. */
static const char *search(struct matcher *m, const char **from, struct bytes pattern)
{
    bool anchored = pattern.p[0] == '^';
    pattern_check(m->L, pattern);
    return pattern_search(m, from, pattern.p + anchored, anchored);
}

static int push_nil(lua_State *L)
{
    lua_pushnil(L);
    return 1;
}

static int string_find(lua_State *L)
{
    struct bytes subject = check_text(L, 1), pattern = check_text(L, 2);
    const char *from = search_start(L, subject), *to;
    bool plain = lua_toboolean(L, 4) || !strpbrk(pattern.p, "^$*+?.([%-");
    struct matcher m;
    if (plain) { /* memmem takes linear time */
        from = memmem(from, subject.n - (size_t)(from - subject.p), pattern.p, pattern.n);
        to = from ? from + pattern.n : NULL;
    } else {
        matcher_init(&m, L, subject);
        to = search(&m, &from, pattern);
    }
    if (!to)
        return push_nil(L);
    lua_pushinteger(L, from - subject.p + 1);
    lua_pushinteger(L, to - subject.p);
    return 2 + (plain ? 0 : push_captures(&m, 0, from, to));
}

static int string_match(lua_State *L)
{
    struct bytes subject = check_text(L, 1), pattern = check_text(L, 2);
    const char *from = search_start(L, subject);
    struct matcher m;
    matcher_init(&m, L, subject);
    const char *to = search(&m, &from, pattern);
    return to ? push_captures(&m, 1, from, to) : push_nil(L);
}

/* ---- gmatch ---- */

enum { SUBJECT = 1, PATTERN, OFFSET }; /* upvalues of the iterator */

static int next_match(lua_State *L)
{
    struct bytes subject;
    subject.p = lua_tolstring(L, lua_upvalueindex(SUBJECT), &subject.n);
    const char *pattern = lua_tostring(L, lua_upvalueindex(PATTERN));
    struct vm_value *offset = vm_at(L, lua_upvalueindex(OFFSET));
    const char *from = subject.p + (ptrdiff_t)offset->number;
    struct matcher m;
    matcher_init(&m, L, subject);
    const char *to = from <= m.end ? pattern_search(&m, &from, pattern, false) : NULL;
    if (!to)
        return 0;
    offset->number = (double)(to - subject.p + (to == from));
    return push_captures(&m, 1, from, to);
}

static int string_gmatch(lua_State *L)
{
    (void)check_text(L, SUBJECT);
    pattern_check(L, check_text(L, PATTERN));
    lua_settop(L, PATTERN);
    lua_pushinteger(L, 0);
    lua_pushcclosure(L, next_match, OFFSET);
    return 1;
}

/* ---- gsub ---- */

enum { REPLACEMENT = 3 }; /* stack position of the argument */

/* A '%' at the very end adds the zero byte that terminates the string, as in Lua 5.1. */
static void add_template(const struct matcher *m, luaL_Buffer *out, const char *from, const char *to)
{
    size_t n;
    const char *text = lua_tolstring(m->L, REPLACEMENT, &n);
    for (size_t i = 0; i < n; i++) {
        if (text[i] != '%' || text[++i] < '0' || text[i] > '9') {
            luaL_addchar(out, text[i]);
            continue;
        }
        engine_work(m->engine, m->L, 1);
        if (text[i] == '0') {
            luaL_addlstring(out, from, (size_t)(to - from));
        } else {
            push_capture(m, text[i] - '1', from, to);
            luaL_addvalue(out);
        }
    }
}

/* The replacement is a function or a table. If it gives false or nil, the match stays as it is. */
static void add_looked_up(const struct matcher *m, luaL_Buffer *out, int type, const char *from, const char *to)
{
    lua_State *L = m->L;
    if (type == LUA_TFUNCTION) {
        lua_pushvalue(L, REPLACEMENT);
        lua_call(L, push_captures(m, 1, from, to), 1);
    } else {
        push_capture(m, 0, from, to);
        if (vm_at(L, REPLACEMENT)->table->metatable)
            lua_gettable(L, REPLACEMENT);
        else
            lua_rawget(L, REPLACEMENT);
    }
    if (!lua_toboolean(L, -1)) {
        lua_pop(L, 1);
        luaL_addlstring(out, from, (size_t)(to - from));
        return;
    }
    if (!lua_isstring(L, -1))
        luaL_error(L, "invalid replacement value (a %s)", luaL_typename(L, -1));
    luaL_addvalue(out);
}

static int string_gsub(lua_State *L)
{
    struct bytes subject = check_text(L, 1), pattern = check_text(L, 2);
    int type = lua_type(L, REPLACEMENT), max = luaL_optint(L, 4, (lua_Integer)subject.n + 1), count = 0;
    bool anchored = pattern.p[0] == '^', is_text = type == LUA_TSTRING || type == LUA_TNUMBER;
    luaL_argcheck(L, is_text || type == LUA_TFUNCTION || type == LUA_TTABLE, REPLACEMENT,
                  "string/function/table expected");
    pattern_check(L, pattern);
    struct matcher m;
    luaL_Buffer out;
    matcher_init(&m, L, subject);
    luaL_buffinit(L, &out);
    const char *s = subject.p; /* the text before this is done */
    for (const char *from = s, *to; count < max && from <= m.end; from = to + (to == from)) {
        to = pattern_search(&m, &from, pattern.p + anchored, anchored);
        if (!to)
            break;
        count++;
        luaL_addlstring(&out, s, (size_t)(from - s));
        if (is_text)
            add_template(&m, &out, from, to);
        else
            add_looked_up(&m, &out, type, from, to);
        s = to;
        if (anchored)
            break;
    }
    luaL_addlstring(&out, s, (size_t)(m.end - s));
    luaL_pushresult(&out);
    lua_pushinteger(L, count);
    return 2;
}

/* ---- rep ---- */

/* Fills the draft with copies of the text, by doubling. Returns false if the script has to stop. */
static bool repeat_in(struct engine *e, struct vm_string *draft, struct bytes text)
{
    enum { PIECE = 128 * 1024 }; /* A source of this size stays in the cache. */
    memcpy(draft->text, text.p, text.n);
    for (size_t at = text.n, piece = text.n; at < draft->n;) {
        size_t n = piece < draft->n - at ? piece : draft->n - at;
        memcpy(draft->text + at, draft->text, n);
        at += n;
        if (piece < PIECE)
            piece = at;
        else if (!engine_may_continue(e))
            return false;
    }
    return true;
}

static int string_rep(lua_State *L)
{
    struct bytes text = check_text(L, 1);
    int times = luaL_checkint(L, 2);
    struct engine *e = engine_of(L);
    if (times <= 0 || text.n == 0) {
        lua_pushlstring(L, "", 0);
        return 1;
    }
    if (text.n > e->limit / (size_t)times)
        return engine_exceed_limit(L);
    engine_work(e, L, text.n * (size_t)times);
    vm_collect_if_due(L);
    struct vm_string *draft = vm_draft_new(L, text.n * (size_t)times);
    if (!repeat_in(e, draft, text)) {
        vm_draft_free(L, draft);
        return engine_stop(L, e->ending);
    }
    struct vm_string *s = vm_draft_intern(L, draft);
    vm_set_object(L->top++, LUA_TSTRING, s);
    return 1;
}

void string_lib_install(lua_State *L)
{
    static const luaL_Reg functions[] = { { "find", string_find },     { "match", string_match },
                                          { "gmatch", string_gmatch }, { "gfind", string_gmatch },
                                          { "gsub", string_gsub },     { "rep", string_rep },
                                          { NULL, NULL } };
    lua_getglobal(L, LUA_STRLIBNAME);
    luaL_register(L, NULL, functions);
    lua_pop(L, 1);
}
