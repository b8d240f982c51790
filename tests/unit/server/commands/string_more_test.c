/* DIGEST, DELEX, DELIFEQ and MSETEX. Replies and notifications match Redis 8.6 and Valkey 9.1, and the propagated
 * commands are valid in Redis 7.0. */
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
