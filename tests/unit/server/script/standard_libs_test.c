/* The engine replaces some standard functions and internals of Lua, so that they are faster or can be interrupted. Each
 * program here logs the results and errors of seeded random calls, and must log the same in the engine and in an
 * unmodified Lua 5.1. */
#include <criterion/criterion.h>
#include <lauxlib.h>
#include <lua5.1/lua-bitop.h>
#include <lua5.1/lua-cjson.h>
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
    cr_assert_eq(lua_cpcall(L, luaopen_bit, NULL), 0);
    lua_pushcfunction(L, luaopen_cjson);
    lua_call(L, 0, 1);
    lua_setglobal(L, "cjson");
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

Test(standard_libs, classes_and_sets_have_the_same_members_as_in_lua, .timeout = 120)
{
    compare("local all = '' for c = 0, 255 do all = all .. string.char(c) end "
            "local function members(item) log(item, pcall(string.gsub, all, item, '')) "
            "  log(pcall(string.gsub, all, '(' .. item .. '+)', '<%1>')) end "
            "local function char() return string.char(random(255)) end "
            "for c = 1, 255 do local escaped = '%' .. string.char(c) "
            "  members(escaped) members('[' .. escaped .. ']') members('[^' .. escaped .. '_]') end "
            "for i = 1, 2000 do "
            "  members('[' .. word({'^', '%d', '%S', '-', char(), char() .. '-' .. char()}, 4) .. ']') end "
            "for i = 1, 2000 do "
            "  local sets = word({'[ab]', '[^a]*', '[b-d]-', '[%d]?', '([a1]+)', '%f[c]'}, 7) "
            "  log(sets, word({'a', 'b', 'c', '1'}, 12):gsub(sets, '<%0>')) end "
            "local long = ('x'):rep(9000) .. ',' .. ('y'):rep(20000) .. ',,' "
            "log(long:gsub(',', '%0%0')) log(long:gsub('y+', '%0%0')) log(long:gsub('', '-', 3)) ");
}

Test(standard_libs, shortcuts_give_the_same_results_as_the_functions, .timeout = 120)
{
    compare("local functions = {assert, ipairs, pairs, select, tonumber, tostring, type, math.abs, math.ceil, "
            "  math.floor, math.fmod, math.max, math.min, math.pow, math.sqrt, string.byte, string.char, "
            "  string.format, string.len, string.lower, string.sub, string.upper, bit.band, bit.bor, bit.bxor, "
            "  bit.lshift, bit.rshift} "
            "local object = setmetatable({}, {__tostring = function() return 'object' end}) "
            "local values = {0, 1 / -math.huge, 1, 1, 2, 2, 3, -1, -2, -7, 0.5, -0.5, 2.9, 65, 255, 256, 2^31, -2^31, "
            "  2^52 + 1, math.huge, '', '2', '#', 'aZ@[`{\\0\\200z', 'Hello', 'Hello', ('aB'):rep(512), "
            "  ('aB'):rep(513), true, false, object, nil} "
            "local function note(...) local t = {...} for i = 1, select('#', ...) do "
            "  if t[i] ~= t[i] then t[i] = 'nan' elseif type(t[i]) == 'function' then t[i] = 'function' end end "
            "  log(unpack(t, 1, select('#', ...))) end "
            "local ways = {function(f, ...) return f(...) end, function(f, ...) return (f(...)) end, "
            "  function(f, ...) f(...) end, function(f, ...) local a, b, c, d = f(...) return a, b, c, d end, pcall} "
            "for i = 1, 60000 do "
            "  local args = {values[random(32)], values[random(32)], values[random(32)]} "
            "  note(i, pcall(pick(ways), pick(functions), unpack(args, 1, random(4) - 1))) "
            "end "
            "log(type(nil), type(type), type(cjson.null), type(coroutine.create(log))) "
            "log(pcall(setmetatable, setmetatable({}, {__metatable = 1}), {})) log(pcall(setmetatable, {}, 1)) "
            "log(getmetatable(setmetatable(setmetatable({}, {}), nil)), setmetatable({}, {__index = {x = 1}}).x) "
            "for i = 1, 500 do local t = pick{{}, {1, nil, 3}, {x = 1}, {[2] = 1}, {x = 1, y = 2}} "
            "  for k = 1, random(9) do log(table.insert(t, random(5) > 1 and k or nil)) end "
            "  for k = 2, random(6) do log(table.remove(t)) end "
            "  for k, v in pairs(t) do log(#t, k, v) end end ");
}

Test(standard_libs, strings_that_are_built_in_place_are_as_in_lua, .timeout = 120)
{
    compare("local object = setmetatable({}, {__concat = function(a, b) return type(a) .. type(b) end}) "
            "local values = {'', 'a', 'a\\0b', ('xY'):rep(150), ('z'):rep(9000), 7, -0.25, 1e300, 2^53} "
            "local function value() return random(30) > 1 and pick(values) or pick{object, true} end "
            "local function note(ok, s) log(ok, #s, s:sub(1, 400), s:sub(-400), s == s:sub(1)) end "
            "for i = 1, 2000 do "
            "  local t = pick{{}, {}, {}, {[2] = 'b', [1] = 'a'}, {1, nil, 3}} "
            "  for k = 2, random(7) do t[#t + 1] = value() end "
            "  note(pcall(function() return (table.concat(t)) end)) "
            "  note(pcall(function() return (table.concat(t, value())) end)) "
            "  note(pcall(function() return value() .. value() .. value() end)) "
            "  note(pcall(string.rep, pick(values), pick{-1, 0, 1, 2, 3, 8, 29})) "
            "end ");
}

Test(standard_libs, lengths_and_traversals_of_tables_with_holes_are_as_in_lua, .timeout = 120)
{
    compare("for i = 1, 1500 do "
            "  local t = pick{{}, {1, 2, 3}, {1, 2, 3, 4, 5, 6, 7, nil, nil, 10, nil}, {x = 1, [-1] = 1, [90.5] = 1}} "
            "  for k = 1, random(80) do t[#t + 1] = k end for k = 2, random(9) do log(table.remove(t)) end "
            "  for k = 2, random(30) do t[random(80)] = random(4) == 1 and k or nil log(#t, table.maxn(t)) end "
            "  local stop = random(100) "
            "  local function visit(k, v) log(k, v) if v == stop then return false, 1 end "
            "    if v == stop + 1 then error('stop') end if random(4) == 1 then t[k] = nil end end "
            "  log(pcall(pick{table.foreach, table.foreachi}, t, visit, 'extra')) "
            "end "
            "for _, f in ipairs{table.foreach, table.foreachi, table.maxn} do "
            "  log(pcall(f)) log(pcall(f, {})) log(pcall(f, 1, log)) log(pcall(f, {1}, 1)) end ");
}

Test(standard_libs, inherited_fields_and_variable_arguments_are_as_in_lua, .timeout = 120)
{
    compare("local function grow(n) if n > 0 then return 1 + grow(n - 1) end return 0 end "
            "local ends = {false, 5, 'text', {a = 'last'}, string, rawget, function(t, k) return t.depth, k end, "
            "  function(t, k) collectgarbage() return grow(300) end, function() error('no', 2) end, coroutine.yield} "
            "local function read(t, k) local before, v = k, t[k] return before, type(v) == 'function' or v end "
            "for i = 1, 3000 do "
            "  local t = pick(ends) or nil "
            "  for depth = 1, pick{1, 2, 3, 8, 9, 101} do "
            "    t = setmetatable({depth = depth, b = random(9) == 1 and depth or nil}, {__index = t}) end "
            "  log(coroutine.resume(coroutine.create(read), pick{t, t, t, 'text', 1}, pick{'a', 'b', 'len', 1, 2.5})) "
            "end "
            "local function loop(n) return setmetatable({}, {__index = function() return loop(n + 1).x end}) end "
            "log(pcall(read, loop(1), 'x')) "
            "local meta = {} local t = setmetatable({}, meta) t.a = 1 t.b = 2 t[1] = 3 "
            "log(pcall(function() t[nil] = 1 end)) "
            "meta.__newindex = log t.a = 4 t.c = 5 t[2] = 6 meta.__newindex = nil t.d = 7 "
            "for k, v in pairs(t) do log(k, v) end "
            "local variadic = {function(...) return ... end, function(a, b, ...) local c return a, b, c, ... end, "
            "  function(a, ...) return a, arg.n, arg[1] end, function(a, ...) return arg, select('#', ...) end} "
            "for n = 0, 60 do for _, f in ipairs(variadic) do "
            "  log(coroutine.wrap(function() return f(('x'):rep(n):byte(1, -1)) end)()) end end ");
}

Test(standard_libs, loops_over_tables_run_as_in_lua, .timeout = 120)
{
    compare("local loops = {function(...) for k in ... do log(k) end end, "
            "  function(...) for k, v in ... do log(k, v) k = 1 end end, "
            "  function(...) for k, v, x, y in ... do log(k, v, x, y) x, y = 1, 2 end end} "
            "local starts = {0, 1, -1, 2, 0.5, 1 - 2^-53, 9, 2^31, '1', 'a', 'none', true, false} "
            "for i = 1, 3000 do "
            "  local t = pick{{}, {1, false, 3}, {1, nil, 3, a = 1}, {[0] = 0, [1] = 1, [0.5] = 3, [true] = 4}, 7} "
            "  log(pcall(pick(loops), pick{next, pairs({}), (ipairs({}))}, t, pick(starts) or nil)) "
            "end "
            "local t = {1, 2, 3} for i = 1, 40 do t['k' .. i] = i t[i * 7] = i end "
            "for k, v in pairs(t) do t[k] = nil collectgarbage() log(k, v) end ");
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

Test(standard_libs, random_programs_run_as_in_lua, .timeout = 120)
{
    compare(
        "local expression, block "
        "local atoms = {'a', 'b', 'c', 'u', 't', 'o', '1', '2', '3', '0', '-2.5', '\"7\"', '\"x\"', 'nil', 'true', "
        "  'false', 'select(2, ...)', '#t', '{}', '{...}', 't[1]', 'o.x', 'o.inherited', '(...)'} "
        "local forms = {'(E+E)', '(E- E)', '(E*E)', '(E/E)', '(E%E)', '(E^E)', '(- E)', '(not E)', '#(E)', "
        "  '(E .. E)', '(E .. E .. E)', '(E==E)', '(E~=E)', '(E<E)', '(E<=E)', '(E>E)', '(E and E)', '(E or E)', "
        "  'f(E)', 'f(E, E, E)', 'v(E, E)', 'o:m(E)', 'o(E)', '(E)[E]', '{E, k = E, [E] = E, v(E)}', '(E):len()', "
        "  '(function(p) u = p return a, p end)(E)'} "
        "local statements = {'a = E', 'b, c = E', 'u = E', 't[E] = E', 'o.x = E', 'o[E] = E', 'note(E, E)', "
        "  'local a, b = E note(a, b)', 'if E then B else B end', 'for i = E, 2 do note(i) B break end', "
        "  'for i = 3, \"1\", -1 do t.f = function() return i end B end', 'for k, x in ipairs{E, E} do B end', "
        "  'repeat local z = E t.f = function() return z end until true', 'do return E end', 'note(pcall(f, E))', "
        "  'do return f(E) end', 'note(coroutine.wrap(function(...) B coroutine.yield(E) end)(E))'} "
        "local function expand(form, depth) return (form:gsub('[EB]', function(kind) "
        "  return (kind == 'E' and expression or block)(depth - 1) end)) end "
        "expression = function(depth) "
        "  return depth > 0 and random(2) == 1 and expand(pick(forms), depth) or pick(atoms) end "
        "block = function(depth) "
        "  return depth > 0 and expand(pick(statements), depth) .. '; ' .. expand(pick(statements), depth) or '' end "
        "local function note(...) local t = {...} for i = 1, select('#', ...) do "
        "  if t[i] ~= t[i] then t[i] = 'nan' elseif type(t[i]) == 'string' then t[i] = t[i]:gsub('-nan', 'nan') "
        "  elseif type(t[i]) == 'function' then t[i] = 'function' end end log(unpack(t, 1, select('#', ...))) end "
        "local class = {inherited = 4, m = function(self, x) return x, self.x end} "
        "local meta = {__index = class, __call = function(_, x) return x end} "
        "for _, event in ipairs{'add', 'mul', 'unm', 'concat', 'lt', 'le', 'eq', 'newindex'} do "
        "  meta['__' .. event] = function(x, y) note(event, x, y) return 5 end end "
        "for i = 1, 6000 do "
        "  local source = 'local note, o = ... local u, t = 1, {5, 6} local function f(x, y) return y, x end ' .. "
        "    'local function v(...) return ... end return function(a, b, ...) local c = 2 ' .. block(3) .. ' end' "
        "  local run = assert(loadstring(source, '=program'))(note, setmetatable({x = 1}, meta)) "
        "  note(source, pcall(run, 3, '4', 5, 6)) "
        "end "
        "local function deep(n) if n == 0 then return 0 end return 1 + deep(n - 1) end "
        "local function tail(n) if n == 0 then error('end', 2) end return tail(n - 1) end "
        "log(pcall(deep, 15000)) log(pcall(deep, 1e6)) log(pcall(tail, 1e5)) "
        "log(#loadstring('return {' .. ('1,'):rep(30000) .. '}')()) ");
}

Test(standard_libs, tables_have_the_same_order_and_length_as_in_lua, .timeout = 120)
{
    compare(
        "local function dump(t) local all = {} for k, v in pairs(t) do all[#all + 1] = tostring(k) .. '=' .. v[1] end "
        "  log(#t, table.concat(all, ' ')) end "
        "collectgarbage('stop') "
        "for i = 1, 3000 do "
        "  local t, kinds = pick{{}, {}, {{1}, {2}, {3}}, {a = {1}, b = {2}, c = {3}}}, random(5) "
        "  for k = 1, random(80) do "
        "    local keys = {'k' .. random(60), #t + 1, random(40), random(9) / 2, true} "
        "    local key = keys[kinds == 2 and 2 or random(kinds)] "
        "    t[key] = (i % 2 == 0 or random(6) > 1) and {k .. 'v'} or nil "
        "  end "
        "  dump(t) "
        "  for k, v in ipairs(t) do log(k) end "
        "end "
        "log(pcall(next, {}, 'a')) log(pcall(next, {1}, 2)) log(pcall(ipairs)) log(pcall(ipairs({}), {1}, '0')) "
        "log(pcall(function() local t = {} t[nil] = 1 end)) log(pcall(function() local t = {} t[0 / 0] = 1 end)) "
        "for i = 1, 500 do local t = {} for k = 1, 20 do t[k] = word({'a', 'b', '\\0', '\\200'}, 4) end "
        "  table.sort(t) log(unpack(t)) end ");
}

Test(standard_libs, number_keys_have_the_same_order_as_in_lua, .timeout = 120)
{
    compare("collectgarbage('stop') "
            "for i = 1, 3000 do "
            "  local t = {} "
            "  local function key() return pick{random(30), -random(9), 0, 1 / -math.huge, random(50) / 4, "
            "    1.7e12 + random(40) * 1000, 2^31 + random(3) - 2, math.huge, 'k' .. random(9), i % 9 > 0 and 1} end "
            "  for k = 1, random(90) do t[key()] = random(5) > 1 and k or nil log(t[key()], t[0 / 0]) end "
            "  for k, v in pairs(t) do log(k, v) end "
            "  log(#t, pcall(function() t[0 / 0] = 1 end)) "
            "end ");
}

/* Lua 5.1 hashes every byte of these keys. Each is looked up both before and after it first becomes a key. */
Test(standard_libs, longer_keys_are_found_and_ordered_as_in_lua_however_they_are_added, .timeout = 120)
{
    compare("local ways = {function(t, k) t[k] = 1 return t end, function(t, k) return rawset(t, k, 2) end, "
            "  function(t, k) setmetatable({}, {__newindex = t})[k] = 3 return t end, "
            "  function(t, k) return {[k] = 4, a = 1, b = 2} end, "
            "  function(t, k) return cjson.decode('{\"a\":1,\"' .. k .. '\":5,\"b\":2}') end, "
            "  function(t, k) return loadstring('return {a = 1, b = 2, ' .. k .. ' = 6}')() end} "
            "local kept, long = {}, {} "
            "for i = 1, 1500 do local t = {} "
            "  for n = 1, random(20) do local k = ('k'):rep(random(21)) .. random(2^30) "
            "    log(t[k]) t = pick(ways)(t, k) log(t[k]) kept[#kept + 1] = k end "
            "  for k, v in pairs(t) do log(k, v) end "
            "  long[('x'):rep(i % 150) .. i] = i "
            "end "
            "for round = 1, 3 do "
            "  for _, k in ipairs(kept) do assert(k == k:sub(1, 1) .. k:sub(2)) end "
            "  for i = 1, 1500 do assert(long[('x'):rep(i % 150) .. i] == i) end "
            "  kept = {unpack(kept, 1, 100)} collectgarbage() collectgarbage() "
            "end ");
}

Test(standard_libs, tables_that_grow_by_number_keys_have_the_same_layout_as_in_lua, .timeout = 120)
{
    compare("collectgarbage('stop') "
            "for i = 1, 600 do "
            "  local t, n = pick{{}, {}, {1, 2, 3}, {a = 1}, {[true] = 1}}, random(600) "
            "  local keys = {function(k) return k / 8 end, function(k) return n - k end, function(k) return k end, "
            "    function() return random(n) end, function(k) return 2^26 - 3 + k end, function(k) return k * 2 end} "
            "  local key, other = pick(keys), pick(keys) "
            "  for k = 1, n do t[key(k)] = k "
            "    if random(9) == 1 then t[other(random(k))] = i % 2 == 0 and k or nil log(#t) end "
            "    if i % 5 == 0 then t[key(k - 20)] = nil end end "
            "  local all = {} for k, v in pairs(t) do all[#all + 1] = tostring(k) .. '=' .. v end "
            "  log(table.concat(all, ' ')) "
            "end ");
}

Test(standard_libs, numbers_with_exponents_or_many_digits_convert_as_in_lua, .timeout = 120)
{
    compare("local function exact(x) return x and (x ~= x and 'nan' or ('%.25e'):format(x)) end "
            "for i = 1, 60000 do "
            "  local x = pick{random(2^30) / random(2^30), random(999) + 0.5, 1, 1 - 10^-random(17) * 5, 0, "
            "    1 + (random(9) - 5) * 2^-52, random(2^30) * 2^23 + random(2^23), random(1e7) * 1e8 + 5} "
            "  x = x * pick{1, 10^(random(100) - 50), 2^(random(300) - 150), 10^(random(640) - 330)} * pick{1, -1} "
            "  local text = ('%.' .. random(21) .. 'g'):format(x) "
            "  log(x, text) "
            "  text = text .. pick{'', '', '', 'e', 'E5', 'e-', 'e+400', 'e-400', '12345678901', ' ', '.', 'x'} "
            "  local ok, t = pcall(cjson.decode, '[' .. text .. ']') "
            "  log(text, exact(tonumber(text)), ok and exact(t[1]) or t) "
            "  log(exact(math.fmod(x, pick{random(99) - 50, 2^random(70), 0.5, -1}))) "
            "end ");
}

Test(standard_libs, cjson_encodes_sparse_arrays_as_the_library_does, .timeout = 120)
{
    compare("for i = 1, 10000 do "
            "  if i > 500 and i % 20 == 0 then "
            "    log(cjson.encode_sparse_array(pick{true, false, 'on', 'off'}, random(5) - 1, random(25) - 1)) end "
            "  local t = pick{{}, {}, {1, nil, 3}, {nil, nil}, {1, 2, 3, 4, 5, 6, 7, 8}} "
            "  for k = 2, random(12) do "
            "    t[random(20) > 1 and random(i % 40 + 1) or pick{0, -1, 1.5, 'k', true}] = random(5) > 1 and k or nil "
            "  end "
            "  log(pcall(cjson.encode, pick{t, {t, t}})) "
            "end "
            "log(pcall(cjson.encode_sparse_array, true, -1)) log(cjson.encode_sparse_array()) "
            "log(pcall(cjson.encode, {[99] = 1})) ");
}

Test(standard_libs, gsub_looks_up_replacements_as_in_lua)
{
    compare("local text = ('ab'):rep(6000) .. ('c'):rep(20000) .. 'd' "
            "for _, by in ipairs{{}, {a = 'A', d = 1}, setmetatable({a = false}, {__index = {a = 1, b = 'B'}})} do "
            "  for _, pattern in ipairs{'.', 'c+', '(a)b', '()', '%a+'} do log(text:gsub(pattern, by)) end end ");
}

Test(standard_libs, formats_and_repetitions_give_the_same_text_as_in_lua, .timeout = 120)
{
    compare("for i = 1, 60000 do "
            "  local flags = pick{'', '', '', '+', '+', '-', '0', '-0', '0-', '#', '+-', '-+', '+0', '++'} "
            "  local x = pick{random(600) / 2 - 0.5, random(2^20) - 1, random(2^30) * random(2^30) * 8, "
            "    10^(random(22) - 5), 0, 0 / 0, "
            "    10^(random(22) - 5) * (1 - 10^-random(16) * 5), random(2^30) / random(2^30) * 10^(random(22) - 6)} "
            "  local format = '<%' .. flags .. pick{'', '', '3', '25'} .. "
            "    pick{'', '', '.', '.' .. random(20)} .. pick{'g', 'g', 'g', 'x', 'X', 'i', 's', 'f', 'e', 'q', 'c'} "
            "  log(pcall(string.format, format, "
            "    word({'a', 'text', '\"', '\\\\', '\\n', '\\r', '\\0', ('y'):rep(99)}, 5))) "
            "  log(format, pcall(string.format, format .. '>', random(4) > 1 and x or -x)) "
            "end "
            "for _, n in ipairs{1, 2, 3, 511, 512, 513, 1024} do for _, times in ipairs{1, 2, 3, 341, 342, 1025} do "
            "  local text = '' for i = 1, n do text = text .. string.char(96 + random(26)) end "
            "  log(text:rep(times)) end end ");
}

Test(standard_libs, numbers_and_text_convert_as_in_lua, .timeout = 120)
{
    compare(
        "local edges = {0, 1 / -math.huge, 0.5, 1.5, 2.5, 0.125, 0.001, 0.01, 0.1, 1e13, 1e14, 1e15, 2^52, 2^53, 2^63, "
        "  0.99999999999999995, 9.9999999999999995, 99999999999999.5, 0.00999999999999999, 1e-300, math.huge, 0 / 0} "
        "local formats = {'%', '%', '%', 'd', 'f', 's', '%d', '%s', '%f', '%.3f', '%05d', '%8s', '%%', '%.0f', "
        "'%.18f', "
        "  '0', '12', '.', '-', 'x', ' ', '\\0'} "
        "for i = 1, 30000 do "
        "  local x = pick{pick(edges), random(2^30) * random(2^22), random(1e6) / 2^random(30), random(1e6) / 1000, "
        "    random(2^30) / random(2^30) * 10^(random(24) - 8), pick(edges) * (1 + (random(9) - 5) * 2^-52)} "
        "  x = random(2) == 1 and x or -x "
        "  log(x, 'n' .. x, math.floor(x), math.ceil(x), math.min(x, pick(edges)), math.max(x, pick(edges))) "
        "  local y = x * 3 y = y - 1 y = y % 7 log(y ~= y or y) "
        "  log(bit[pick{'band', 'bor', 'bxor', 'lshift', 'rshift'}](x, pick{random(70) - 9, -x * 3, '5'})) "
        "  log(pcall(string.format, word(formats, 4), x, pick{x, 'text', 'a\\0b', '12', ('y'):rep(1010), {}})) "
        "  local text = word({'0', '1', '9', '37', '9007199254740', '.', '.', '-', 'e', ' ', 'x', '\\0'}, 6) "
        "  log(text, tonumber(text) and ('%.17g'):format(tonumber(text)), ('%.17g'):format(tonumber(tostring(x)) or "
        "0)) "
        "end ");
}

/* Keys of 32 bytes or more have another hash than in Lua 5.1, so their order is not compared. */
Test(standard_libs, cjson_gives_the_same_results_as_the_library, .timeout = 120)
{
    compare(
        "local function show(v) if type(v) ~= 'table' then "
        "    return type(v) == 'number' and ('%.17g'):format(v) or v == cjson.null and 'null' or tostring(v) end "
        "  local all, long = {}, false "
        "  for k, x in pairs(v) do all[#all + 1] = k .. '=' .. show(x) long = long or #(k .. '') >= 32 end "
        "  if long then table.sort(all) end "
        "  return #v .. '{' .. table.concat(all, ' ') .. '}' end "
        "local function text() return word({'a', 'key', '\"', '/', '\\\\', '0123456789', string.char(random(256) - "
        "1)}, 3) end "
        "local function value(depth) "
        "  if depth == 0 or random(3) == 1 then "
        "    return pick{text(), random(1000) - 9, random(1e6) / 7e3, true, false, cjson.null, random(30) > 1 or 1 / "
        "0} end "
        "  local t, kind = {}, random(8) "
        "  for i = 2, random(8) do "
        "    t[kind < 4 and i - 1 or kind < 7 and text() or pick{random(14), i - 1, 1.5, 'k'}] = value(depth - 1) end "
        "  return t end "
        "local pieces = {'\"', '\\\\', '\\\\u00e9', '\\\\u20AC', '\\\\ud83d', '\\\\ude00', '\\\\ud83d\\\\ude00', "
        "'\\\\u0000', '\\\\u12', ' ', "
        "  '\\n', '\\0', ',', ':', '[', ']', '{', '}', '0', '-', '.', 'e', 'E+2', 'x', 'nul', '12345678901234567890', "
        "''} "
        "local function try(v) local ok, json = pcall(cjson.encode, v) log(ok, json) "
        "  for i = 1, 4 do local ok, v = pcall(cjson.decode, json) log(json, ok, show(v)) local at = random(#json) "
        "    json = json:sub(1, at - 1) .. pick(pieces) .. json:sub(at + random(2) - 1) end end "
        "for i = 1, 8000 do try(value(random(4) - 1)) end "
        "for i = 1, 3000 do local ok, v = pcall(cjson.decode, '\"' .. word(pieces, 3) .. '\"') log(ok, v) end "
        "local nested = {} for i = 1, 70 do nested = {nested} try(nested) end "
        "try({[true] = 1}) try({type}) try(nil) "
        "cjson.encode_number_precision(3) try(1 / 3) cjson.encode_number_precision(14) try(1 / 3) "
        "cjson.decode_max_depth(2) try({{{1}}}) cjson.encode_max_depth(2) try({{{1}}}) "
        "log(pcall(cjson.encode_max_depth, 0)) log(cjson.encode_max_depth()) ");
}
