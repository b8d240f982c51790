/* Libraries of functions: what is taken, what takes whose place, and payloads. */
#include "server/request/functions.h"

#include <criterion/criterion.h>

TestSuite(functions, .timeout = 20);

static struct bytes no_call(void *ctx, int resp, size_t reply_max, int argc, struct bytes *argv, bool *ret_counted)
{
    (void)ctx, (void)resp, (void)argc, (void)argv;
    *ret_counted = false;
    return BYTES("+OK\r\n");
}

static struct functions *open_set(void)
{
    static const struct script_host host = { .call = no_call };
    return functions_new(&host);
}

/* NULL: it is taken. */
static void load(struct functions *f, bool replace, const char *source, const char *error)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    const struct library *l = functions_load(f, bytes_of_str(source), replace, &b);
    cr_expect_eq(l != NULL, error == NULL, "%s: %s", source, buf_cstr(&b));
    cr_expect_str_eq(buf_cstr(&b), error ? error : "", "%s", source);
    buf_done(&b);
}

static void holds(const struct functions *f, size_t n, const char *const *sources)
{
    cr_assert_eq(functions_libraries(f), n);
    for (size_t i = 0; i < n; i++) {
        cr_expect(bytes_eq(functions_sources(f)[i], bytes_of_str(sources[i])));
        cr_expect(bytes_eq(functions_at(f, i)->source, bytes_of_str(sources[i])));
    }
}

#define LIBRARY(name, function) "#!lua name=" name "\nredis.register_function('" function "', function() end)"

Test(functions, a_library_takes_the_place_of_the_one_of_its_name)
{
    struct functions *f = open_set();
    load(f, false, LIBRARY("a", "one"), NULL);
    load(f, false, LIBRARY("b", "two"), NULL);
    load(f, false, LIBRARY("a", "one"), "ERR Library 'a' already exists");
    load(f, false, LIBRARY("c", "one"), "ERR Function one already exists");
    load(f, true, LIBRARY("a", "two"), "ERR Function two already exists");
    load(f, true, LIBRARY("a", "three"), NULL);
    holds(f, 2, (const char *const[]){ LIBRARY("b", "two"), LIBRARY("a", "three") });
    cr_expect_null(functions_find(f, BYTES("one")));
    cr_expect_eq(functions_find(f, BYTES("three"))->library, functions_at(f, 1));
    cr_expect(functions_delete(f, BYTES("b")));
    cr_expect_not(functions_delete(f, BYTES("b")));
    functions_clear(f);
    cr_expect_eq(functions_libraries(f), 0);
    cr_expect_null(functions_find(f, BYTES("three")));
    functions_free(f);
}

Test(functions, what_is_no_library)
{
    static const struct {
        const char *source, *error;
    } cases[] = {
        { "", "ERR Missing library metadata" },
        { "#!lua name=a", "ERR Invalid library metadata" },
        { "#!lua\n", "ERR Library name was not given" },
        { "#!lua name=a name=b\n", "ERR Invalid metadata value, name argument was given multiple times" },
        { "#!lua name=a x=1\n", "ERR Invalid metadata value given: x=1" },
        { "#!lua name=a-b\n", "ERR Library names can only contain letters, numbers, or underscores(_) and must be at "
                              "least one character long" },
        { "#!js name=a\n", "ERR Engine 'js' not found" },
        { "#!lua name=a\nx x", "ERR Error compiling function: user_function:2: '=' expected near 'x'" },
        { "#!lua name=a\nlocal x = 1", "ERR No functions registered" },
        { "#!lua name=a\nredis.call('get', 'x')",
          "ERR Error registering functions: ERR user_function:2: Script attempted to access nonexistent global "
          "variable 'call'" },
        { "#!lua name=a\nredis.register_function('f', function() end) redis.register_function('f', function() end)",
          "ERR Error registering functions: ERR Function already exists in the library" },
        { "#!lua name=a\nredis.register_function{function_name = 'f', callback = function() end, flags = {'x'}}",
          "ERR Error registering functions: ERR unknown flag given" },
        { "#!lua name=a\nwhile true do end", "ERR Error registering functions: ERR FUNCTION LOAD timeout" },
    };
    struct functions *f = open_set();
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++)
        load(f, false, cases[i].source, cases[i].error);
    cr_expect_eq(functions_libraries(f), 0);
    functions_free(f);
}

static void restore(struct functions *f, struct bytes body, enum functions_policy policy, const char *error)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    cr_expect_eq(functions_restore(f, body, policy, &b), error == NULL);
    cr_expect_str_eq(buf_cstr(&b), error ? error : "");
    buf_done(&b);
}

/* A payload's text of up to 16383 bytes. */
static void put_library(struct buf *b, const char *source)
{
    size_t n = strlen(source);
    const char head[3] = { '\xf5', (char)(0x40 | n >> 8), (char)n };
    (void)buf_append(b, bytes_of(head, sizeof(head)));
    (void)buf_append_str(b, source);
}

Test(functions, a_payload_is_taken_whole_or_not_at_all)
{
    struct functions *f = open_set();
    struct buf body = BUF_INIT(BUF_UNLIMITED);
    load(f, false, LIBRARY("a", "one"), NULL);
    load(f, false, LIBRARY("z", "last"), NULL);
    put_library(&body, LIBRARY("b", "two"));
    put_library(&body, LIBRARY("a", "three"));
    static const char *const before[] = { LIBRARY("a", "one"), LIBRARY("z", "last") };
    restore(f, buf_bytes(&body), FUNCTIONS_APPEND, "ERR Library a already exists");
    holds(f, 2, before);
    restore(f, bytes_of(body.p, body.n - 1), FUNCTIONS_REPLACE, "ERR failed loading functions payload");
    restore(f, BYTES("x"), FUNCTIONS_FLUSH, "ERR failed loading functions payload");
    holds(f, 2, before);
    restore(f, buf_bytes(&body), FUNCTIONS_REPLACE, NULL);
    holds(f, 3, (const char *const[]){ LIBRARY("z", "last"), LIBRARY("b", "two"), LIBRARY("a", "three") });
    buf_clear(&body);
    put_library(&body, LIBRARY("new", "last"));
    restore(f, buf_bytes(&body), FUNCTIONS_APPEND, "ERR Function last already exists");
    restore(f, buf_bytes(&body), FUNCTIONS_FLUSH, NULL);
    holds(f, 1, (const char *const[]){ LIBRARY("new", "last") });
    buf_done(&body);
    functions_free(f);
}
