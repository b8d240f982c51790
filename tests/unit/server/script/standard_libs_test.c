/* The engine replaces or guards some standard functions, so that they can be interrupted. Each program here logs the
 * results and errors of seeded random calls, and must log the same in the engine and in an unmodified Lua 5.1. */
#include <criterion/criterion.h>
#include <lauxlib.h>
#include <lualib.h>

#include "server/script/engine.h"

int luaopen_cjson(lua_State *);
int luaopen_bit(lua_State *);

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
            "log(all:upper(), all:lower(), (''):upper(), string.upper(1e30), pcall(string.lower)) "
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

Test(standard_libs, long_tables_shift_as_in_lua)
{
    compare("local t = {} for i = 1, 100010 do t[i] = i end "
            "local function dump() log(#t, t[#t], t[#t - 1], t[50000], unpack(t, -3, 15)) end "
            "for at = -2, 14 do log(table.insert(t, at, 'new')) dump() log(table.remove(t, at + 1)) dump() end");
}

Test(standard_libs, tables_are_joined_as_in_lua)
{
    compare("local values = {'', 'a\\0b', ('xy'):rep(20000), ('z'):rep(70000), 7, -1e-300 / 3} "
            "local function value() return random(30) > 1 and pick(values) or {} end "
            "for i = 1, 300 do local t = {} for k = 2, random(6) do t[k - 1] = value() end "
            "  local ok, s = pcall(table.concat, t, unpack({value(), 2, 3}, 1, random(4) - 1)) "
            "  log(ok, #s, (s:gsub('[xyz]+', string.len))) end "
            "log(pcall(table.concat)) log(pcall(table.concat, 1, {}))");
}

Test(standard_libs, long_patterns_match_as_in_lua)
{
    compare("for n = 1, 40 do local p, s = '(' .. ('%a?'):rep(2) .. ('%d'):rep(n) .. ')()%1', ('1'):rep(9000) "
            "  log(s:find(p)) log(s:match(p, -100)) log(s:gsub(p, '%2%0')) log(s:gmatch(p)()) "
            "  log(s:gsub(p, function(a) collectgarbage() return a end, 3)) end");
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

/* Large keys and metatables take the engine's own path through the tables. The library's result for a large key is only
 * the reference on x86-64. */
Test(standard_libs, cjson_encodes_unusual_tables_as_the_library_does, .timeout = 120)
{
#ifdef __x86_64__
#define LARGE_KEYS "2^31, 1700000000000, 2^53, 1 / 0, "
#else
#define LARGE_KEYS ""
#endif
    compare(
        "local function value(depth) "
        "  if depth > 4 or random(3) == 1 then "
        "    return pick{'a\"/\\0', 1.5, -7, 1e30, true, false, cjson.null, random(20) > 1 or pick{type, 1 / 0}} end "
        "  local t = pick{{}, {}, {1, nil, 3}, {1, 2}} "
        "  for k = 2, random(5) do "
        "    t[random(4) > 1 and random(14) or pick{" LARGE_KEYS "0, 1.5, 'k\\n', random(9) > 1 and 'x' or true}] ="
        "      value(depth + 1) end "
        "  return random(3) == 1 and setmetatable(t, {__len = error, __index = error}) or t end "
        "for i = 1, 5000 do "
        "  if i % 20 == 0 then cjson.encode_sparse_array(random(4) > 1, pick{0, 1, 2, 2^31 - 1}, random(20) - 1) "
        "    cjson.encode_max_depth(random(8) + 1) cjson.encode_invalid_numbers(pick{true, false, 'null'}) "
        "    cjson.encode_number_precision(random(14)) end "
        "  local v = value(1) "
        "  log(pcall(function() local text = cjson.encode(v) return text end)) "
        "end "
        "local cycle = {} cycle[1] = cycle cjson.encode_max_depth(1000) log(pcall(cjson.encode, cycle)) "
        "cjson.encode_sparse_array(false, 0) cjson.encode_max_depth(9000) "
        "local deep = {} for i = 1, 5000 do deep = {deep} end log(cjson.encode(deep)) ");
}

Test(standard_libs, gsub_looks_up_replacements_as_in_lua)
{
    compare("local text = ('ab'):rep(6000) .. ('c'):rep(20000) .. 'd' "
            "for _, by in ipairs{{}, {a = 'A', d = 1}, setmetatable({a = false}, {__index = {a = 1, b = 'B'}})} do "
            "  for _, pattern in ipairs{'.', 'c+', '(a)b', '()', '%a+'} do log(text:gsub(pattern, by)) end end ");
}

Test(standard_libs, repetitions_give_the_same_text_as_in_lua)
{
    compare("for _, n in ipairs{1, 2, 3, 511, 512, 513, 1024} do for _, times in ipairs{1, 2, 3, 341, 342, 1025} do "
            "  local text = '' for i = 1, n do text = text .. string.char(96 + random(26)) end "
            "  log(text:rep(times)) end end ");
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
