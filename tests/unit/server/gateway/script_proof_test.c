/* Which scripts provably stay in the slots of their declared keys, and which of their calls are statements. */
#include <criterion/criterion.h>

#include "common/buf.h"
#include "server/base/command.h"
#include "server/gateway/program/script_proof.h"
#include "server/gateway/program/script_tokens.h"

TestSuite(script_proof, .init = command_table_init);

#define DEL(key)       " redis.call('DEL', " key ") "
#define FUNCTION(body) " redis.register_function('f', function(keys, args) " body " end) "
#define LIBRARY        "#!lua name=test\n"

static struct script_proof prove(const char *text)
{
    return script_prove(bytes_of_str(text), strstr(text, LIBRARY) == text);
}

Test(script_proof, ordinary_scripts_are_proved)
{
    static const char *const texts[] = {
        "",
        "#!lua flags=allow-oom\nreturn server.pcall(\"set\", KEYS[1], unpack(ARGV));",
        "if redis.call('get', KEYS[1]) == ARGV[1] then" DEL("KEYS[1]") "elseif 1e-3 >= .5 then return else end",
        "local call, key, n = redis.call, KEYS[1], tonumber(ARGV[1]) n = -n call('INCRBY', key, n)",
        "for _, key in ipairs(KEYS) do" DEL("key") "end for i = 1, table.getn(KEYS), 2 do" DEL("KEYS[i + 1]") "end",
        "local a, b = unpack(KEYS) redis.call('MSET', a, ('x'):rep(2), b, 1)" DEL("unpack(KEYS, 2, #KEYS)"),
        "local function drop(key)" DEL("key") "end drop(ARGV[1] == '1' and KEYS[1] or KEYS[2])",
        "local key = KEYS[1] do local key = 'x' end while not key do break end" DEL("key"),
        "redis.call('XGROUP', 'CREATE', KEYS[1], 'g', 0) redis.call('PUBLISH', 'c', cjson.encode{ a = 1, [2] = ARGV })",
        "--[=[ ]]\n" DEL("'x'") "]=] local s = [[" DEL("'x'") "]] .. '\\' _G' --" DEL("'x'"),
        LIBRARY "local n = 0" FUNCTION("n = n + 1" DEL("keys[1]")),
        LIBRARY "local function f(k)" DEL("k[1]") "end redis.register_function{ function_name = 'f', callback = f }",
    };
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++) {
        struct script_proof proof = prove(texts[i]);
        cr_expect(proof.holds && !proof.needs_tagged_keys && !proof.tagged_arguments, "%s", texts[i]);
    }
}

Test(script_proof, no_way_to_another_key_is_missed)
{
    static const char *const texts[] = {
        DEL("KEYS[1], 'x'"),
        DEL("KEYS[1], unpack(ARGV)"),
        DEL("KEYS[2] or 'x'"),
        DEL("'x' .. KEYS[1]"),
        DEL("KEYS[1] + 1"),
        DEL("#KEYS[1]"),
        DEL("KEYS[1]:sub(2)"),
        DEL("redis.call('GET', KEYS[1])"),
        "redis.call('MSET', KEYS[1], unpack(ARGV))",
        "redis.call('RENAME', KEYS[1], 'x')",
        "redis.call('SORT', KEYS[1], 'STORE', 'x')",
        "redis.call('SPUBLISH', 'x', 1)",
        "redis.call 'FLUSHALL'",
        "redis.call(ARGV[1], 'x')",
        "redis.call(ARGV[1] .. 'NX', KEYS[1], 'x')",
        "redis.call(ARGV[1] or 'DEL', KEYS[1], 'x')",
        "ARGV[1] = 'DEL' redis.call(ARGV[1], KEYS[1], 'x')",
        "local call = redis.call local s = 1e-3..call('FLUSHALL')",
        "redis.call('S' .. 'MOVE', KEYS[1], 'x', 1)",
        "redis.call('XGROUP', ARGV[1], 'x', 'g')",
        "redis['call']('DEL', 'x')",
        "pcall(redis.call, 'DEL', 'x')",
        "local t = { redis } t[1].call('DEL', 'x')",
        "for _, f in pairs(redis) do f('DEL', 'x') end",
        "for _ in redis.call, 'DEL', 'x' do end",
        "_G.redis.call('DEL', 'x')",
        "loadstring(ARGV[1])()",
        "-- comment\r" DEL("'x'"),
        "local n, t = 1, KEYS n, t[1] = 2, 'x'" DEL("KEYS[1]"),
        "table.insert(KEYS, 'x')" DEL("KEYS[2]"),
        "table.remove(ARGV, 1)" DEL("ARGV[1]"),
        "local _, t = ipairs(KEYS) t[1] = 'x'" DEL("KEYS[1]"),
        "local function f(...) (...)[1] = 'x' end f(KEYS)" DEL("KEYS[1]"),
        "local function f() return KEYS end f()[1] = 'x'" DEL("KEYS[1]"),
        "local KEYS = { 'x' }" DEL("KEYS[1]"),
        "local function unpack() return 'x' end" DEL("unpack(KEYS)"),
        "local arg = KEYS local function f(...)" DEL("arg[1]") "end f('x')",
        "local key = KEYS[1] for i = 1, 2 do" DEL("key") "key = 'x' end",
        "local key = 'x' if false then local key = KEYS[1] else" DEL("key") "end",
        "local key = KEYS[1] repeat local key = 'x' until" DEL("key"),
        "for i in ipairs(KEYS) do" DEL("i") "end",
        "for _, key in pairs(KEYS), { 'x' } do" DEL("key") "end",
        "local function f(key)" DEL("key") "end f(KEYS[1]) f('x')",
        "local function f(key)" DEL("key") "end string.gsub('x', '.', f)",
        "local function f(call) call('DEL', 'x') end f(redis.call)",
        LIBRARY "local old" FUNCTION("old = old or keys[1]" DEL("old")),
        LIBRARY "local old" FUNCTION("old = old or function()" DEL("keys[1]") "end old()"),
    };
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++) {
        struct script_proof proof = prove(texts[i]);
        cr_expect(!proof.holds && !proof.only_reads, "%s", texts[i]);
    }
}

Test(script_proof, a_suffix_needs_a_hash_tag)
{
    struct script_proof proof = prove("return redis.call('MGET', KEYS[1] .. ':n', ARGV[3] .. ARGV[1], ARGV[2])");
    cr_expect(proof.holds && proof.needs_tagged_keys && proof.only_reads);
    cr_expect_eq(proof.tagged_arguments, 6);
}

Test(script_proof, an_argument_can_name_a_command_with_one_key)
{
    struct script_proof proof = prove("redis.call(ARGV[2], KEYS[1], 'x')");
    cr_expect(proof.holds && !proof.only_reads);
    cr_expect_eq(proof.named_commands, 2);
    static const char *const names[] = { "publish", "SPUBLISH", "SET", "DEL", "RENAME", "SORT", "XGROUP", "KEYS", "" };
    for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++)
        cr_expect_eq(script_proof_allows_command(bytes_of_str(names[i])), i < 3, "%s", names[i]);
}

Test(script_proof, the_work_is_limited)
{
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    for (int n = 0; n < 11000; n++)
        (void)buf_append(&text, bytes_of_str(n < 1000 ? "do local a end " : "type(1) "));
    cr_expect_not(script_prove(buf_bytes(&text), false).holds);
    buf_done(&text);
}

Test(script_proof, exceeding_a_limit_proves_nothing)
{
    static const char *const parts[][3] = {
        { "", "do local a end ", "" },
        { "", "pcall(function() end) ", "" },
        { "redis.call('MSET', ", "KEYS[1], KEYS[1], ", "'x', KEYS[1])" },
    };
    for (size_t i = 0; i < sizeof(parts) / sizeof(*parts); i++) {
        struct buf text = BUF_INIT(BUF_UNLIMITED);
        for (int n = 0; n <= 2000; n++)
            (void)buf_append(&text, bytes_of_str(parts[i][(n > 0) + (n == 2000)]));
        cr_expect_not(script_prove(buf_bytes(&text), false).holds, "%s", parts[i][1]);
        buf_done(&text);
    }
}

Test(script_proof, only_calls_that_are_whole_statements_are_marked)
{
    static const struct {
        const char *text;
        bool marked;
    } cases[] = {
        { DEL("f(')')"), true },
        { "#!lua\nlocal a = 1" DEL("a") "return a", true },
        { "if a then b(); server.pcall [[x]] else server . pcall --[[(]] ([[DEL]], k) end", true },
        { "local t = { f = function()" DEL("k") "end }", true },
        { "return" DEL("k"), false },
        { "n = n +" DEL("k"), false },
        { "local a = b or" DEL("k"), false },
        { "repeat until" DEL("k"), false },
        { "local t = { 1;" DEL("k") "}", false },
        { DEL("k") ".x = 1", false },
        { DEL("k") "\n(f)()", false },
        { DEL("k") "'x'", false },
        { "t." DEL("k"), false },
        { "local function f(redis)" DEL("k") "end", false },
        { "redis.call(unpack(ARGV))", false },
        { "local s = [[" DEL("k") "]] --" DEL("k"), false },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        struct buf marked = BUF_INIT(BUF_UNLIMITED);
        script_mark_statements(bytes_of_str(cases[i].text), &marked);
        cr_expect_eq(!bytes_eq(buf_bytes(&marked), bytes_of_str(cases[i].text)), cases[i].marked, "%s", cases[i].text);
        buf_done(&marked);
    }
}
