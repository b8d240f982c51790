/* The engine alone, lent a server that answers what the test says. */
#include "server/script/engine.h"

#include <criterion/criterion.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "common/memory/alloc.h"
#include "common/resp/read.h"

struct server {
    struct engine *engine;
    const char *answer;
    char asked[256];
    int pauses, pauses_max; /* after so many the script must end */
    int repl;
    size_t memory_limit;
};

static struct bytes on_call(void *ctx, int resp, size_t reply_max, int argc, struct bytes *argv, bool *ret_counted)
{
    struct server *s = ctx;
    size_t n = (size_t)snprintf(s->asked, sizeof(s->asked), "%d:", resp);
    for (int i = 0; i < argc; i++)
        n += (size_t)snprintf(s->asked + n, sizeof(s->asked) - n, " %.*s", (int)argv[i].n, argv[i].p);
    *ret_counted = false;
    return bytes_of_str(strlen(s->answer) <= reply_max ? s->answer : "");
}

static const char *on_pause(void *ctx)
{
    struct server *s = ctx;
    return ++s->pauses > s->pauses_max ? "enough" : NULL;
}

static void on_set_repl(void *ctx, int flags)
{
    ((struct server *)ctx)->repl = flags;
}

static bool on_may_call(void *ctx, int argc, const struct bytes *argv, bool *ret_known)
{
    (void)ctx, (void)argc;
    *ret_known = bytes_eq(argv[0], BYTES("get"));
    return true;
}

static struct server *open_server(void)
{
    static struct server s;
    s = (struct server){ .answer = "+OK\r\n", .pauses_max = 1000000 };
    struct script_host host = { &s, on_call, on_may_call, on_set_repl, on_pause };
    s.engine = engine_new(&host);
    return &s;
}

static void expect_reply(struct server *s, const char *source, const char *reply)
{
    struct buf error = BUF_INIT(BUF_UNLIMITED);
    struct writer_buf w;
    writer_buf_init(&w, 2);
    int script = engine_compile(s->engine, bytes_of_str(source), &error);
    cr_assert(script >= 0, "%s", buf_cstr(&error));
    struct bytes texts[2] = { BYTES("one"), BYTES("two") };
    struct script_input in = { .name = "name", .keys = texts, .keys_n = 1, .args = texts, .args_n = 2 };
    in.memory_limit = s->memory_limit;
    engine_run(s->engine, script, &in);
    engine_reply(s->engine, &w.w);
    engine_drop(s->engine, script);
    struct bytes got = writer_buf_bytes(&w);
    cr_expect(bytes_eq(got, bytes_of_str(reply)), "%s: %.*s", source, (int)got.n, got.p);
    writer_buf_done(&w);
    buf_done(&error);
}

Test(engine, what_is_called_and_answered)
{
    struct server *s = open_server();
    expect_reply(s, "return redis.call('SET', KEYS[1], 7, 0.1, ARGV[2])", "+OK\r\n");
    cr_expect_str_eq(s->asked, "2: SET one 7 0.1 two");
    s->answer = "*3\r\n:1\r\n$-1\r\n*1\r\n$2\r\nab\r\n";
    expect_reply(s, "local r = redis.call('x') return {r[1] + 1, r[2] == false, r[3][1]}",
                 "*3\r\n:2\r\n:1\r\n$2\r\nab\r\n");
    s->answer = "%1\r\n+a\r\n,1.5\r\n";
    expect_reply(s, "redis.setresp(3) return redis.call('x').map", "*0\r\n");
    cr_expect_str_eq(s->asked, "3: x");
    s->answer = "-CODE text\r\n";
    expect_reply(s, "return redis.pcall('x')", "-CODE text\r\n");
    expect_reply(s, "\nreturn redis.call('x')", "-CODE text script: name, on @user_script:2.\r\n");
    expect_reply(s, "return redis.acl_check_cmd('get', 'x')", ":1\r\n");
    expect_reply(s, "redis.set_repl(redis.REPL_NONE)", "$-1\r\n");
    cr_expect_eq(s->repl, SCRIPT_REPL_NONE);
    engine_free(s->engine);
}

Test(engine, a_reply_that_cannot_be_read_is_an_error)
{
    struct server *s = open_server();
    s->answer = "*2\r\n:1\r\n";
    expect_reply(s, "return redis.call('x')",
                 "-ERR user_script:1: malformed reply script: name, on @user_script:1.\r\n");
    engine_free(s->engine);
}

Test(engine, nothing_holds_up_the_end)
{
    struct server *s = open_server();
    expect_reply(s, "for i = 1, 1e5 do end return 1", ":1\r\n");
    s->pauses = 0;
    s->pauses_max = 10;
    expect_reply(s, "while true do pcall(function() while true do end end) end",
                 "-ERR enough script: name, on @user_script:1.\r\n");
    cr_expect_eq(s->pauses > s->pauses_max, true);
    s->pauses = 0;
    expect_reply(s, "local f = coroutine.wrap(function() while true do end end) f()",
                 "-ERR user_script:1: enough script: name, on @user_script:1.\r\n");
    engine_free(s->engine);
}

Test(engine, raw_access_respects_the_sandbox)
{
    static const char refused[] = "$34\r\nAttempt to modify a readonly table\r\n";
    struct server *s = open_server();
    expect_reply(s, "return select(2, pcall(table.insert, redis, 1))", refused);
    expect_reply(s, "return select(2, pcall(setmetatable, _G, {}))", refused);
    expect_reply(s, "for k in pairs(os) do return k end", "$5\r\nclock\r\n");
    expect_reply(s, "for k in next, os do return k end", "$5\r\nclock\r\n");
    engine_free(s->engine);
}

Test(engine, random_numbers_are_those_of_lrand48)
{
    static const int seeds[] = { 0, 1, -1, 123456789, INT32_MAX };
    struct server *s = open_server();
    for (size_t i = 0; i < sizeof(seeds) / sizeof(*seeds); i++) {
        char script[200], reply[32];
        long sum = 0;
        srand48(seeds[i]);
        for (int k = 0; k < 1000; k++)
            sum += (long)((double)(lrand48() % INT32_MAX) / INT32_MAX * 1e9) + 1;
        snprintf(script, sizeof(script),
                 "math.randomseed(%d) local n = 0 for i = 1, 1000 do n = n + math.random(1e9) end return n", seeds[i]);
        snprintf(reply, sizeof(reply), ":%ld\r\n", sum);
        expect_reply(s, script, reply);
    }
    engine_free(s->engine);
}

Test(engine, math_random_takes_at_most_two_arguments)
{
    struct server *s = open_server();
    expect_reply(s, "return select(2, pcall(math.random, 1, 2, 3))", "$25\r\nwrong number of arguments\r\n");
    engine_free(s->engine);
}

Test(engine, struct_packs_numbers_of_every_size)
{
    struct server *s = open_server();
    expect_reply(s,
                 "for n = 0, 32 do "
                 "  local little = ('\\254' .. ('\\255'):rep(7) .. ('\\0'):rep(24)):sub(1, n) "
                 "  assert(struct.pack(('<i' .. n):rep(1000), unpack(cjson.decode('[' .. ('-2,'):rep(1000) .. '0]'))) "
                 "    == little:rep(1000)) "
                 "  assert(struct.pack('>i' .. n .. 'b', -2, 1) == little:reverse() .. '\\1') "
                 "end "
                 "assert(struct.pack('>fd<f', 1.5, -2, 1.5) == '\\63\\192\\0\\0\\192' .. ('\\0'):rep(9) .. '\\192?')",
                 "$-1\r\n");
    engine_free(s->engine);
}

Test(engine, long_library_calls_and_error_handlers_are_stopped, .timeout = 60)
{
    static const char *const scripts[] = {
        "xpcall(error, function() while true do end end)",
        "xpcall(function() while true do end end, function() while true do end end)",
        "string.find(string.rep('a', 300), '.-.-.-.-.-.-b')",
        "string.rep('a', 300):match('a*a*a*a*a*a*b')",
        "for w in string.rep('a', 60):gmatch(string.rep('a?', 60) .. 'b') do end",
        "string.rep('(', 1e5):gsub('%b()', '')",
        "string.rep('aaaaaaaaaa', 9e4):gsub('', ''):gsub('', '')",
        "table.insert({1}, -2^31 + 1, 1)",
        "local t = {} for i = 1, 2e4 do t[i] = i end for i = 1, 2e4 do table.remove(t, 1) end",
        "local t = {} for i = 1, 1e5 do t[i] = -i end table.sort(t, rawequal)",
        "local t = {} for i = 1, 1e5 do t[i] = -i end table.sort(t)",
        "local t = {} for i = 1, 1000 do t[i] = -i end for i = 1, 1000 do table.sort(t) end",
        ("local s = '' for i = 0, 28 do s = s .. '[2^' .. i .. '] = 0,' end "
         "table.foreachi(loadstring('return {' .. s .. '}')(), coroutine.running)"),
        "local t = {} for i = 1, 9 do t[i] = t end cmsgpack.pack(t)",
        "loadstring('return ' .. string.rep('a and ', 1e5) .. 'a')",
        "while true do pcall(string.find, string.rep('a', 300), '.-.-.-.-.-.-b') end",
    };
    struct server *s = open_server();
    s->pauses_max = 10;
    for (size_t i = 0; i < sizeof(scripts) / sizeof(*scripts); i++) {
        s->pauses = 0;
        expect_reply(s, scripts[i], "-ERR enough script: name, on @user_script:1.\r\n");
    }
    s->pauses = 0;
    expect_reply(s, "return string.rep('', 2^31 - 1)", "$0\r\n\r\n");
    expect_reply(s, "return string.rep('a', 4e5):find(string.rep('a', 2e5) .. 'b')", "$-1\r\n");
    engine_free(s->engine);
}

Test(engine, the_memory_limit_applies_to_live_data_and_not_to_garbage, .timeout = 60)
{
    static const char exceeded[] = "-ERR not enough memory: lua-memory-limit exceeded. script: name\r\n";
    struct server *s = open_server();
    s->memory_limit = 2 << 20;
    expect_reply(s, "local t = {} for i = 1, 1e9 do t[i] = {} end", exceeded);
    expect_reply(s, "return string.rep('x', 2^30)", exceeded);
    expect_reply(s, "local s = 'x' while true do s = s .. s end", exceeded);
    expect_reply(s, "local t = {} for i = 1, 9 do t[i] = t end return #cmsgpack.pack(t)", exceeded);
    cr_expect_lt(engine_memory(s->engine), 200000);
    expect_reply(s, "return {pcall(string.rep, 'x', 2^30)}", "*2\r\n$-1\r\n$17\r\nnot enough memory\r\n");
    /* 70% of the limit stays in use; Lua alone would collect at 140% */
    expect_reply(s, "local t = {} for i = 1, 170 do t[i] = string.rep('x', 8000) .. i end "
                    "for i = 1, 1e5 do local garbage = {i} end return #t", ":170\r\n");
    engine_free(s->engine);
}

Test(engine, memory_is_counted_and_given_back)
{
    struct server *s = open_server();
    size_t before = engine_memory(s->engine);
    cr_expect(before > 10000 && before < 200000, "%zu", before);
    expect_reply(s, "local t = {} for i = 1, 100000 do t[i] = {i} end return #t", ":100000\r\n");
    cr_expect(engine_memory(s->engine) > before + 1000000);
    for (int i = 0; i < 50000; i++)
        expect_reply(s, "return 1", ":1\r\n");
    cr_expect(engine_memory(s->engine) < before + 400000, "%zu", engine_memory(s->engine));
    engine_free(s->engine);
}

Test(engine, a_stopped_repetition_frees_its_string)
{
    struct server *s = open_server();
    s->pauses_max = 10;
    expect_reply(s, "return #('x'):rep(2^26)", "-ERR enough script: name, on @user_script:1.\r\n");
    cr_expect_lt(engine_memory(s->engine), 200000);
    engine_free(s->engine);
}

Test(engine, the_collector_keeps_up_with_large_strings)
{
    struct server *s = open_server();
    expect_reply(s,
                 "local text, most = ('x'):rep(1e6), 0 "
                 "for i = 2, 100 do local part = text:sub(i) most = math.max(most, collectgarbage('count')) end "
                 "return most < 5000 or most",
                 ":1\r\n");
    cr_expect_lt(engine_memory(s->engine), 200000);
    engine_free(s->engine);
}

Test(engine, unpack_reaches_the_largest_index)
{
    struct server *s = open_server();
    expect_reply(s, "local last = 2^31 - 1 return {unpack({[last] = 7}, last, last)}", "*1\r\n:7\r\n");
    expect_reply(s, "return select('#', unpack({}, 2^31 - 3, 2^31 - 1))", ":3\r\n");
    engine_free(s->engine);
}

/* A large string interrupts the coroutine that the engine takes for the running one. */
Test(engine, interrupts_reach_a_script_that_has_caught_the_error_of_a_coroutine)
{
    static const char *const ways[] = { "pcall(f) work()", "xpcall(f, work)", "xpcall(f, 0) work()", "load(f) work()" };
    struct server *s = open_server();
    for (size_t i = 0; i < sizeof(ways) / sizeof(*ways); i++) {
        char script[300];
        snprintf(script, sizeof(script),
                 "local text, f = ('x'):rep(3e5), coroutine.wrap(function() error('x') end) "
                 "local function work() for i = 2, 50 do text:sub(i) end end %s",
                 ways[i]);
        s->pauses = 0;
        expect_reply(s, script, "$-1\r\n");
        cr_expect_geq(s->pauses, 40, "%s", ways[i]);
    }
    engine_free(s->engine);
}

Test(engine, errors_of_compiling)
{
    struct server *s = open_server();
    struct buf error = BUF_INIT(BUF_UNLIMITED);
    cr_expect_eq(engine_compile(s->engine, BYTES("x x"), &error), -EINVAL);
    cr_expect_str_eq(buf_cstr(&error), "user_script:1: '=' expected near 'x'");
    buf_done(&error);
    cr_expect_eq(engine_compile(s->engine, BYTES("\x1bLua"), &error), -EINVAL, "not a text");
    buf_done(&error);
    engine_free(s->engine);
}

/* ---- memory is refused ---- */

static void expect_one_reply(struct bytes in, unsigned n)
{
    for (int64_t left = 1; left > 0; left--) {
        struct resp_token t = { 0 };
        cr_assert_eq(resp_read_own(in, &t), RESP_READ_TOKEN, "allocation %u", n);
        in = bytes_of(in.p + t.used, in.n - t.used);
        left += strchr("*%~", t.kind) ? t.n : 0;
    }
    cr_assert_eq(in.n, 0, "allocation %u", n);
}

static const char greedy[] =
    "local t = {} for i = 1, 100 do t[i] = {i .. 'text'} end "
    "local deep = {redis.call('x').ok} for i = 1, 60 do deep = {map = {[KEYS[1] .. i] = deep}} end "
    "local ok, e = pcall(error, {err = 'X'}) "
    "if ARGV[1] == 'fail' then error(setmetatable({err = 'MY ' .. #t}, {__index = function() return 1 end})) end "
    "local trap = setmetatable({err = 'x'}, {__index = function() error('y') end}) "
    "return {deep, {double = 1.5}, trap, loadstring('return 1')()}";

static const char *keep(void *ctx, const struct script_function *f)
{
    *(int *)ctx = f->compiled;
    return NULL;
}

static void compile_and_run(struct engine *e, unsigned n, const char *argument)
{
    struct buf error = BUF_INIT(BUF_UNLIMITED);
    struct writer_buf w;
    struct bytes key = BYTES("key"), arg = bytes_of_str(argument);
    struct script_input in = { .name = "name", .keys = &key, .keys_n = 1, .args = &arg, .args_n = 1 };
    int script = engine_compile(e, bytes_of_str(greedy), &error);
    writer_buf_init(&w, 2);
    if (script >= 0) {
        engine_run(e, script, &in);
        engine_reply(e, &w.w);
        engine_drop(e, script);
        expect_one_reply(writer_buf_bytes(&w), n);
    } else {
        cr_assert_str_eq(buf_cstr(&error), "not enough memory");
    }
    writer_buf_done(&w);
    buf_done(&error);
}

static void load_a_library(struct engine *e)
{
    struct buf error = BUF_INIT(BUF_UNLIMITED);
    int compiled = -1;
    (void)engine_load_library(e, BYTES("redis.register_function{function_name = 'f', callback = function() end}"), keep,
                              &compiled, &error);
    if (compiled >= 0)
        engine_drop(e, compiled);
    buf_done(&error);
}

/* The n-th allocation is refused, and with `all` those behind it. */
static void refuse(struct server *s, unsigned n, bool all)
{
    void (*fail)(uint64_t n) = all ? mem_fail_from : mem_fail_after;
    fail(n);
    compile_and_run(s->engine, n, n % 2 ? "fail" : "go on");
    fail(n);
    load_a_library(s->engine);
    mem_fail_after(0);
}

Test(engine, memory_that_is_refused_is_an_error_of_the_script, .timeout = 60)
{
    struct server *s = open_server();
    struct script_host host = { s, on_call, on_may_call, on_set_repl, on_pause };
    enum { ALLOCATIONS = 1200 };
    for (unsigned n = 1; n < ALLOCATIONS; n++) {
        refuse(s, n, n % 4 > 1);
        if (n % 100 == 0)
            expect_reply(s, "return {#KEYS, type(string), type(redis.call)}",
                         "*3\r\n:1\r\n$5\r\ntable\r\n$8\r\nfunction\r\n");
        mem_fail_after(n);
        engine_free(engine_new_for_functions(&host));
        mem_fail_after(0);
    }
    engine_free(s->engine);
}
