/* Built twice: with the Lua that the server links, and with the unmodified shared library. */
#include <criterion/criterion.h>

#include "server/script/inner.h"

static struct engine *engine;

static const char *never_stop(void *ctx)
{
    return NULL;
}

static void start(void)
{
    engine = engine_new(&(struct script_host){ .pause = never_stop });
}

static void stop(void)
{
    engine_free(engine);
}

TestSuite(string_hash, .init = start, .fini = stop);

static void expect_true(const char *source)
{
    struct buf error = BUF_INIT(BUF_UNLIMITED);
    struct bytes argument = BYTES("order_2026_customer_12345_item_67890");
    struct script_input in = { .name = "name", .args = &argument, .args_n = 1, .memory_limit = 4 << 20 };
    struct writer_buf w;
    writer_buf_init(&w, 2);
    int script = engine_compile(engine, bytes_of_str(source), &error);
    cr_assert_geq(script, 0, "%s", buf_cstr(&error));
    engine_run(engine, script, &in);
    engine_reply(engine, &w.w);
    struct bytes got = writer_buf_bytes(&w);
    cr_expect(bytes_eq(got, BYTES(":1\r\n")), "%s: %.*s", source, (int)got.n, got.p);
    writer_buf_done(&w);
}

Test(string_hash, is_in_effect_only_with_the_static_library)
{
    cr_assert_eq(string_hash_start(), !SHARED_LUA);
}

Test(string_hash, long_strings_are_equal_however_they_were_created)
{
    expect_true("local a = ARGV[1] "
                "return a == 'order_2026_customer_12345_item_67890' and a == a:sub(1, 9) .. a:sub(10) and "
                "  a == ('%s'):format(a) and a == cjson.decode(cjson.encode(a)) and "
                "  'ERR ' .. a == redis.error_reply(a).err and ({order_2026_customer_12345_item_67890 = true})[a]");
}

Test(string_hash, strings_are_found_after_growth_collection_and_a_failed_allocation)
{
    expect_true("local t, large = {}, ('y'):rep(2.2e6) local function key(i) return ('x'):rep(i % 150) .. i end "
                "for i = 1, 3000 do t[key(i)] = i local garbage = key(-i % 7) end "
                "assert(not pcall(string.sub, large, 2)) "
                "for i = 1, 3000 do assert(t[key(i)] == i) t[key(i)] = nil "
                "  if i % 100 == 0 then collectgarbage() end end "
                "return next(t) == nil");
}

/* Keys with equal hashes take the same places in a table, whatever their text is. */
Test(string_hash, every_byte_affects_the_hash, .disabled = SHARED_LUA)
{
    expect_true("local function order(n, at, base) local t, list = {}, {} "
                "  for i = 1, 16 do t[('x'):rep(at - 1) .. string.char(base + i * 3) .. ('x'):rep(n - at)] = i end "
                "  for _, i in pairs(t) do list[#list + 1] = i end return table.concat(list, ' ') end "
                "for _, n in ipairs{32, 128, 129, 300} do "
                "  for at = 1, n do assert(order(n, at, 0) ~= order(n, at, 101), n .. ' ' .. at) end end "
                "return true");
}
