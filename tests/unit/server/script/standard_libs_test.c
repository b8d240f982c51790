/* The engine replaces some standard functions so that it can interrupt them. Each program here logs the results and
 * errors of seeded random calls, and must log the same in the engine and in an unmodified Lua 5.1. */
#include <criterion/criterion.h>
#include <lauxlib.h>
#include <lualib.h>

#include "server/script/engine.h"

static const char prelude[] =
    "local seed, lines = 20261226, {} "
    "local function random(n) seed = seed * 16807 % 2147483647 return seed % n + 1 end "
    "local function pick(t) return t[random(#t)] end "
    "local function word(parts, max) local s = '' for i = 2, random(max + 1) do s = s .. pick(parts) end return s end "
    "local function log(...) local t = {...} for i = 1, select('#', ...) do t[i] = type(t[i]) .. ':' .. "
    "  tostring(type(t[i]) ~= 'table' and t[i]) end lines[#lines + 1] = table.concat(t, ' ') end ";

static struct buf program_of(const char *body)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    (void)buf_printf(&b, "%s %s return table.concat(lines, '\\n')", prelude, body);
    return b;
}

static const char *never_stop(void *ctx)
{
    return NULL;
}

static void expect_same_lines(struct bytes got, struct bytes want)
{
    size_t line = 0;
    for (size_t i = 0; i < want.n; i++) {
        cr_assert(i < got.n && got.p[i] == want.p[i], "got:  %.200s\nwant: %.200s", got.p + line, want.p + line);
        line = want.p[i] == '\n' ? i + 1 : line;
    }
}

static void compare(const char *body)
{
    struct buf program = program_of(body), error = BUF_INIT(BUF_UNLIMITED);
    lua_State *L = luaL_newstate();
    luaL_openlibs(L);
    int failed = luaL_loadbuffer(L, program.p, program.n, "@user_script") || lua_pcall(L, 0, 1, 0);
    cr_assert(!failed, "%s", lua_tostring(L, -1));
    struct writer_buf want, got;
    writer_buf_init(&want, 2);
    writer_buf_init(&got, 2);
    resp_bulk(&want.w, bytes_of(lua_tostring(L, -1), lua_objlen(L, -1)));

    struct engine *e = engine_new(&(struct script_host){ .pause = never_stop });
    engine_run(e, engine_compile(e, buf_bytes(&program), &error), &(struct script_input){ .name = "name" });
    engine_reply(e, &got.w);
    struct bytes a = writer_buf_bytes(&got), b = writer_buf_bytes(&want);
    size_t skip_a = (size_t)((char *)memchr(a.p, '\n', a.n) - a.p), skip_b = strcspn(b.p, "\n"); /* the lengths */
    cr_assert_eq(a.p[0], '$', "%.*s", (int)a.n, a.p);
    expect_same_lines(bytes_of(a.p + skip_a, a.n - skip_a), bytes_of(b.p + skip_b, b.n - skip_b));

    engine_free(e);
    lua_close(L);
    writer_buf_done(&want);
    writer_buf_done(&got);
    buf_done(&program);
}

Test(standard_libs, patterns_match_as_in_lua, .timeout = 120)
{
    compare("local items = {'a', 'a', 'b', '1', ' ', '.', '.', '%', '%a', '%D', '%s', '%w', '%z', '%Z', '%p', '%U', "
            "  '%x', '%c', '%l', '%.', '[', ']', '[ab]', '[^a]', '[a-c]', '[%d-]', '[]]', '[^]', '[a-%]]', '^', '$', "
            "  '*', '*', '+', '-', '?', '(', ')', '()', '(a)', '(.-)', '%1', '%2', '%0', '%b', '%bab', '%b()', '%baa', "
            "  '%f', '%f[%w]', '%f[%z]', '\\0', '\\200', '[\\128-\\255]'} "
            "local letters = {'a', 'a', 'a', 'b', 'b', 'A', '1', ' ', '(', ')', ']', '-', '^', '%', '\\0', '\\200'} "
            "local function all(s, p) for a, b in s:gmatch(p) do log(a, b) end end "
            "for i = 1, 20000 do "
            "  local s, p, at = word(letters, 8), word(items, 5), random(3) == 1 and random(21) - 11 or nil "
            "  log(s, p, pcall(string.find, s, p, at, random(8) == 1)) "
            "  log(pcall(string.match, s, p, at)) "
            "  log(pcall(all, s, p)) "
            "  local by = pick{word({'x', '%0', '%1', '%2', '%%', '%'}, 3), 7, {a = 'A', b = false, [1] = 2, A = {}}, "
            "                  function(...) log(...) return pick{'r', false, 1.5, true} end, true} "
            "  log(pcall(string.gsub, s, p, by, at)) "
            "  log(pcall(string.rep, s, at)) "
            "end "
            "log(pcall(string.find, 'a', string.rep('()', 32))) log(pcall(string.find, 'a', string.rep('()', 33))) "
            "log(pcall(string.find, 123, 2)) log(pcall(string.gmatch, 'a')) log(string.gfind('ab', 'b')()) "
            "log(pcall(function() ('a'):match({}) end)) log(#string.rep('abc', 10000))");
}

Test(standard_libs, tables_change_as_in_lua, .timeout = 120)
{
    compare("local function dump(t) local all = {} for i = -5, 35 do all[i + 6] = t[i] or '' end "
            "  log(table.concat(all, ',')) end "
            "local orders = {false, 1, function(a, b) log(a, b) return a % 5 < b % 5 end, "
            "  function(a, b) return a >= b end, function(a, b) log(a, b) return random(2) == 1 end} "
            "for i = 1, 2000 do "
            "  local t = {} for k = 2, random(30) do t[k - 1] = random(200) == 1 and 'text' or random(20) end "
            "  log(pcall(table.sort, t, pick(orders) or nil)) dump(t) "
            "  log(pcall(table.insert, t, unpack({random(38) - 5, 'new', 'more'}, 1, random(4) - 1))) dump(t) "
            "  log(pcall(table.remove, t, random(4) > 1 and random(38) - 5 or nil)) dump(t) "
            "end "
            "log(pcall(table.insert, 1, 2)) log(pcall(table.insert, {}, 'a', 2)) log(pcall(table.remove, {})) "
            "log(pcall(table.sort))");
}

Test(standard_libs, coroutines_and_error_handlers_behave_as_in_lua)
{
    compare("local co co = coroutine.create(function(...) log(...) log(coroutine.resume(co)) "
            "  log(coroutine.wrap(function() return coroutine.resume(co) end)()) "
            "  log(coroutine.yield(1, nil)) log(pcall(coroutine.yield)) return 2, 3 end) "
            "for i = 1, 3 do log(coroutine.resume(co, i, nil)) log(coroutine.status(co)) end "
            "co = coroutine.create(function() error('x') end) log(coroutine.resume(co)) log(coroutine.resume(co)) "
            "local f = coroutine.wrap(function(a) error(coroutine.yield(a)) end) "
            "log(f(1)) log(pcall(function() f('x') end)) log(pcall(function() f() end)) "
            "log(pcall(coroutine.wrap(function() error({}) end))) "
            "log(pcall(coroutine.resume, 1)) log(pcall(coroutine.wrap, type)) log(pcall(coroutine.wrap)) "
            "local function deep() return coroutine.wrap(deep)() end log((pcall(deep))) "
            "log(xpcall(function() return 1, nil end, error)) log(xpcall(error, error)) log(xpcall(error, 1)) "
            "log(xpcall(function() error('x') end, function(...) return select('#', ...) .. ..., 2 end)) "
            "log(xpcall(nil, function(e) return e end)) log(xpcall(error, function() end)) log(pcall(xpcall, 1))");
}
