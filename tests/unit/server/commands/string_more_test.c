/* DIGEST, DELEX, DELIFEQ and MSETEX. Replies and notifications match Redis 8.6 and Valkey 9.1, and the propagated
 * commands are valid in Redis 7.0. Neither server has INCREX, so its cases follow the public command reference. */
#include <criterion/criterion.h>

#include "harness.h"

extern const struct command string_commands[], string_more_commands[], generic_commands[], expire_commands[];

static const struct command *const families[] = { string_commands, string_more_commands, generic_commands,
                                                  expire_commands, NULL };
static struct harness h;

#define WRONG_TYPE "-WRONGTYPE Operation against a key holding the wrong kind of value"

static void setup(void)
{
    harness_init(&h, families);
    harness_add_zset(&h, "z");
}

static void teardown(void)
{
    harness_done(&h);
}

TestSuite(string_more, .init = setup, .fini = teardown, .timeout = 30);

Test(string_more, digest)
{
    static const struct step steps[] = {
        { "SET a 12345", "OK", NULL, NULL }, /* an integer inside */
        { "DIGEST a", "'f34099ede96b5581'", "", "" },
        { "SET a \"\"", "OK", NULL, NULL },
        { "DIGEST a", "'2d06800538d394c2'", "", "" },
        { "DIGEST none", "nil", "keymiss none", "" },
        { "DIGEST z", WRONG_TYPE, "", "" },
    };
    HARNESS_STEPS(&h, steps);
}

Test(string_more, delete_if)
{
    static const struct step steps[] = {
        { "SET a 1", "OK", NULL, NULL },
        { "DELIFEQ a 2", ":0", "", "" },
        { "DELIFEQ a 1", ":1", "del a", "DEL a" },
        { "DELIFEQ a 1", ":0", "", "" },
        { "DELIFEQ z 1", WRONG_TYPE, "", "" },
        { "SET a 12345", "OK", NULL, NULL },
        { "DELEX a IFEQ 1", ":0", "", "" },
        { "DELEX a IFNE 12345", ":0", "", "" },
        { "DELEX a IFDEQ 0000000000000000", ":0", "", "" },
        { "DELEX a IFDNE f34099ede96b5581", ":0", "", "" },
        { "DELEX a NX 1", "-ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE", "", "" },
        { "DELEX a IFDNE 1", "-ERR must be exactly 16 hexadecimal characters", "", "" },
        { "DELEX a IFEQ", "-ERR wrong number of arguments for 'delex' command", "", "" },
        { "DELEX a IFEQ 1 2", "-ERR wrong number of arguments for 'delex' command", "", "" },
        { "DELEX a IFDEQ f34099ede96b5581", ":1", "del a", "DEL a" },
        { "DELEX a IFNE 1", ":0", "", "" }, /* nothing to delete, though it differs */
        { "DELEX z IFEQ 1", "-ERR Key should be of string type if conditions are specified", "", "" },
        { "DELEX z", ":1", "del z", "DEL z" },
        { "DELEX z", ":0", "", "" },
    };
    HARNESS_STEPS(&h, steps);
}

Test(string_more, several_keys_with_one_expiry)
{
    static const struct step steps[] = {
        { "MSETEX 2 a 1 b 2 EX 100", ":1", "new a, set a, expire a, new b, set b, expire b",
          "MULTI; SET a 1 PXAT 1700000100000; SET b 2 PXAT 1700000100000; EXEC" },
        { "MSETEX 2 a 3 c 4 NX", ":0", "", "" },
        { "MSETEX 2 a 3 c 4 XX", ":0", "", "" },
        { "MSETEX 2 a 3 z 4 KEEPTTL XX", ":1", "set a, set z", "MULTI; SET a 3 KEEPTTL; SET z 4 KEEPTTL; EXEC" },
        { "PTTL a", ":100000", "", "" },
        { "PTTL z", ":-1", "", "" },
        { "MSETEX 1 a 5", ":1", "set a", "MSET a 5" },
        { "PTTL a", ":-1", "", "" },
        { "MSETEX 2 c 1 c 2 NX", ":1", "new c, set c, set c", "MSET c 1 c 2" },
        { "GET c", "'2'", "", "" },
        { "MSETEX 2 c 1 none 2 PXAT 1", ":1", "set c, expire c, new none, set none, expire none",
          "MULTI; SET c 1 PXAT 1; SET none 2 PXAT 1; EXEC" }, /* as SET with a past time */
        { "GET c", "nil", NULL, NULL },
    };
    HARNESS_STEPS(&h, steps);
}

Test(string_more, errors_of_msetex_change_nothing)
{
    static const struct step steps[] = {
        { "MSETEX 0 a 1", "-ERR invalid numkeys value", "", "" },
        { "MSETEX x a 1", "-ERR invalid numkeys value", "", "" },
        { "MSETEX 4294967297 a 1", "-ERR invalid numkeys value", "", "" },
        { "MSETEX 2147483647 a 1", "-ERR wrong number of key-value pairs", "", "" },
        { "MSETEX 2 a 1 b", "-ERR wrong number of key-value pairs", "", "" },
        { "MSETEX 1 a 1 b 2", "-ERR syntax error", "", "" },
        { "MSETEX 1 a 1 NX XX", "-ERR syntax error", "", "" },
        { "MSETEX 1 a 1 IFEQ 1", "-ERR syntax error", "", "" },
        { "MSETEX 1 a 1 EX 1 KEEPTTL", "-ERR syntax error", "", "" },
        { "MSETEX 1 a 1 EX", "-ERR syntax error", "", "" },
        { "MSETEX 1 a 1 EX 0", "-ERR invalid expire time in 'msetex' command", "", "" },
        { "MSETEX 1 a 1 EX x", "-ERR value is not an integer or out of range", "", "" },
    };
    HARNESS_STEPS(&h, steps);
}

Test(string_more, increx_bounds)
{
    static const struct step steps[] = {
        { "INCREX a UBOUND 0", "[:0 :0]", "", "" },
        { "EXISTS a", ":0", NULL, NULL },
        { "INCREX a", "[:1 :1]", "new a, incrby a", "SET a 1 KEEPTTL" },
        { "INCREX a BYINT 4 UBOUND 5", "[:5 :4]", "incrby a", "SET a 5 KEEPTTL" },
        { "INCREX a BYINT -9 LBOUND 0 EX 5", "[:5 :0]", "", "" },
        { "INCREX a saturate byint -9 lbound 0", "[:0 :-5]", "incrby a", "SET a 0 KEEPTTL" },
        { "INCREX a BYINT 9223372036854775807", "[:9223372036854775807 :9223372036854775807]", "incrby a",
          "SET a 9223372036854775807 KEEPTTL" },
        { "INCREX a", "[:9223372036854775807 :0]", "", "" },
        { "INCREX a SATURATE", "[:9223372036854775807 :0]", "incrby a", "SET a 9223372036854775807 KEEPTTL" },
        { "INCREX a SATURATE UBOUND -5", "-ERR increment or decrement would overflow", "", "" },
        { "INCREX a BYINT -9223372036854775808", "[:-1 :-9223372036854775808]", "incrby a", "SET a -1 KEEPTTL" },
        { "INCREX a SATURATE BYINT -9223372036854775808", "[:-9223372036854775808 :-9223372036854775807]", "incrby a",
          "SET a -9223372036854775808 KEEPTTL" },
    };
    HARNESS_STEPS(&h, steps);
}

Test(string_more, increx_floats)
{
    static const struct step steps[] = {
        { "INCREX a BYFLOAT 1.5", "['1.5' '1.5']", "new a, incrbyfloat a", "SET a 1.5 KEEPTTL" },
        { "INCREX a BYFLOAT 1 UBOUND 2", "['1.5' '0']", "", "" },
        { "INCREX a BYFLOAT 1 UBOUND 2.25 SATURATE", "['2.25' '0.75']", "incrbyfloat a", "SET a 2.25 KEEPTTL" },
        { "INCREX a BYFLOAT -9 LBOUND -0.5 SATURATE", "['-0.5' '-2.75']", "incrbyfloat a", "SET a -0.5 KEEPTTL" },
        { "INCREX a", "-ERR value is not an integer or out of range", "", "" },
        { "INCREX a BYFLOAT inf", "-ERR increment would produce NaN or Infinity", "", "" },
        { "INCREX a BYFLOAT 1 LBOUND inf UBOUND inf SATURATE", "-ERR increment would produce NaN or Infinity", "", "" },
        { "INCREX a BYFLOAT nan", "-ERR value is not a valid float", "", "" },
        { "INCREX a BYFLOAT 1 LBOUND 2 UBOUND 1", "-ERR LBOUND must not be greater than UBOUND", "", "" },
        { "INCREX z BYFLOAT 1", WRONG_TYPE, "", "" },
    };
    HARNESS_STEPS(&h, steps);
}

Test(string_more, increx_expiration)
{
    static const struct step steps[] = {
        { "INCREX a EX 100 ENX", "[:1 :1]", "new a, incrby a, expire a", "SET a 1 PXAT 1700000100000" },
        { "INCREX a EX 5 ENX", "[:2 :1]", "incrby a", "SET a 2 KEEPTTL" },
        { "INCREX a", "[:3 :1]", "incrby a", "SET a 3 KEEPTTL" },
        { "INCREX a UBOUND 3 PERSIST", "[:3 :0]", "", "" },
        { "PTTL a", ":100000", "", "" },
        { "INCREX a UBOUND 3 SATURATE PX 7", "[:3 :0]", "incrby a, expire a", "SET a 3 PXAT 1700000000007" },
        { "PTTL a", ":7", "", "" },
        { "INCREX a PERSIST", "[:4 :1]", "incrby a, persist a", "SET a 4" },
        { "PTTL a", ":-1", "", "" },
        { "INCREX a EXAT 1", "[:5 :1]", "incrby a, expire a", "SET a 5 PXAT 1000" },
        { "GET a", "nil", NULL, NULL },
    };
    HARNESS_STEPS(&h, steps);
}

Test(string_more, errors_of_increx_change_nothing)
{
    static const struct step steps[] = {
        { "INCREX z", WRONG_TYPE, "", "" },
        { "INCREX a BYINT", "-ERR syntax error", "", "" },
        { "INCREX a BYINT 1 BYFLOAT 1", "-ERR syntax error", "", "" },
        { "INCREX a EX 1 PERSIST", "-ERR syntax error", "", "" },
        { "INCREX a KEEPTTL", "-ERR syntax error", "", "" },
        { "INCREX a other 1", "-ERR syntax error", "", "" },
        { "INCREX a UBOUND 1.5", "-ERR value is not an integer or out of range", "", "" },
        { "INCREX a LBOUND 2 UBOUND 1", "-ERR LBOUND must not be greater than UBOUND", "", "" },
        { "INCREX a PERSIST ENX", "-ERR ENX requires EX, PX, EXAT or PXAT", "", "" },
        { "INCREX a EX 0", "-ERR invalid expire time in 'increx' command", "", "" },
    };
    HARNESS_STEPS(&h, steps);
}
