/* Hash field expiry: replies, notifications and propagation. Replies are those of Redis 8.6, which mostly agrees with
 * Valkey 9.1. */
#include <criterion/criterion.h>
#include <stdio.h>

#include "harness.h"
#include "server/types/hash.h"

extern const struct command string_commands[], generic_commands[], hash_commands[], hash_more_commands[],
    hash_expire_commands[], expire_commands[];

static const struct command *const families[] = {
    string_commands, generic_commands, hash_commands, hash_more_commands, hash_expire_commands, expire_commands, NULL,
};
static struct harness h;

static void setup(void)
{
    harness_init(&h, families);
}

static void teardown(void)
{
    harness_done(&h);
}

TestSuite(hash_expire, .init = setup, .fini = teardown, .timeout = 60);

#define WRONG "-WRONGTYPE Operation against a key holding the wrong kind of value"

Test(hash_expire, conditions)
{
    static const struct step steps[] = {
        { "HSET k a 1 b 2 c 3 d 4", ":4" },
        { "HEXPIRE k 100 FIELDS 3 a b zz", "[:1 :1 :-2]", "hexpire k", "HPEXPIREAT k 1700000100000 FIELDS 2 a b" },
        { "HEXPIRE k 100 NX FIELDS 2 a c", "[:0 :1]", "hexpire k", "HPEXPIREAT k 1700000100000 FIELDS 1 c" },
        { "HEXPIRE k 50 XX FIELDS 3 a b zz", "[:1 :1 :-2]" },
        { "HEXPIRE k 40 GT FIELDS 2 a b", "[:0 :0]", "", "" },
        { "HEXPIRE k 40 LT FIELDS 2 a b", "[:1 :1]" },
        { "HEXPIRE k 45 XX GT FIELDS 1 a", "[:1]" },
        { "HEXPIRE k 40 GT FIELDS 1 d", "[:0]", "", "" },
        { "HEXPIRE k 40 LT FIELDS 1 d", "[:1]" },
        { "HPEXPIRE k 40500 FIELDS 1 d NX", "[:0]" },
        { "HPEXPIRE k 100500 FIELDS 1 d", "[:1]" },
        { "HTTL k FIELDS 3 a d zz", "[:45 :101 :-2]" },
        { "HPTTL k FIELDS 3 a d zz", "[:45000 :100500 :-2]" },
        { "HEXPIRETIME k FIELDS 1 d", "[:1700000101]" },
        { "HPEXPIRETIME k FIELDS 1 d", "[:1700000100500]" },
        { "HEXPIREAT k 1800000000 FIELDS 2 a a", "[:1 :1]", "hexpire k", "HPEXPIREAT k 1800000000000 FIELDS 2 a a" },
        { "HPEXPIREAT k 1800000000001 FIELDS 1 a", "[:1]", "hexpire k", "HPEXPIREAT k 1800000000001 FIELDS 1 a" },
        { "HPERSIST k FIELDS 4 a a c zz", "[:1 :-1 :1 :-2]", "hpersist k", "HPERSIST k FIELDS 2 a c" },
        { "HPERSIST k FIELDS 1 a", "[:-1]", "", "" },
    };
    HARNESS_STEPS(&h, steps);
}

Test(hash_expire, a_time_in_the_past_deletes)
{
    static const struct step steps[] = {
        { "HSET k a 1 b 2 c 3 d 4", ":4" },
        { "HEXPIRE k 0 FIELDS 2 a a", "[:2 :-2]", "hdel k", "HDEL k a" },
        { "HPEXPIREAT k 5 FIELDS 1 b", "[:2]", "hdel k", "HDEL k b" },
        { "HGETEX k EX 0 FIELDS 2 c c", "['3' nil]", "hdel k", "HDEL k c" },
        { "HSETEX k EXAT 1 FIELDS 2 d 5 e 6", ":1", "hset k, hdel k, del k", "HDEL k d" },
        { "EXISTS k", ":0" },
        { "HSETEX k EXAT 1 FIELDS 1 d 5", ":1", "hset k, hdel k, del k", "" },
        { "EXISTS k", ":0" },
    };
    HARNESS_STEPS(&h, steps);
}

Test(hash_expire, setting)
{
    static const struct step steps[] = {
        { "HSETEX k EX 100 FIELDS 2 a x b y", ":1", "new k, hset k, hexpire k",
          "HSETEX k PXAT 1700000100000 FIELDS 2 a x b y" },
        { "HSETEX k KEEPTTL FIELDS 2 a xx c z", ":1", "hset k", "HSETEX k KEEPTTL FIELDS 2 a xx c z" },
        { "HTTL k FIELDS 3 a b c", "[:100 :100 :-1]" },
        { "HSETEX k FIELDS 1 a x", ":1", "hset k", "HSET k a x" },
        { "HSET k b y", ":0" },
        { "HTTL k FIELDS 2 a b", "[:-1 :-1]" },
        { "HSETEX k FNX EX 5 FIELDS 2 a x n y", ":0", "", "" },
        { "HSETEX k FXX EX 5 FIELDS 2 a x n y", ":0", "", "" },
        { "HSETEX k FIELDS 1 a v PX 5000 FXX", ":1", "hset k, hexpire k", "HSETEX k PXAT 1700000005000 FIELDS 1 a v" },
        { "HSETEX k NX FIELDS 1 a w", ":0", "", "" },
        { "HSETEX new XX FIELDS 1 a w", ":0", "", "" },
        { "HSETEX new FXX FIELDS 1 a w", ":0", "", "" },
        { "HSETEX new NX FNX KEEPTTL FIELDS 1 a w", ":1", "new new, hset new", "HSET new a w" },
    };
    HARNESS_STEPS(&h, steps);
}

Test(hash_expire, getting)
{
    static const struct step steps[] = {
        { "HSET k a 1 b 2", ":2" },
        { "HGETEX k FIELDS 2 a zz", "['1' nil]", "", "" },
        { "HGETEX k PX 10000 FIELDS 2 a zz", "['1' nil]", "hexpire k", "HPEXPIREAT k 1700000010000 FIELDS 1 a" },
        { "HGETEX k FIELDS 2 a b PERSIST", "['1' '2']", "hpersist k", "HPERSIST k FIELDS 1 a" },
        { "HGETEX k PERSIST FIELDS 1 a", "['1']", "", "" },
        { "HGETDEL k FIELDS 3 a a zz", "['1' nil nil]", "hdel k", "HDEL k a" },
        { "HGETDEL k FIELDS 1 b", "['2']", "hdel k, del k", "HDEL k b" },
    };
    HARNESS_STEPS(&h, steps);
}

Test(hash_expire, no_key_and_other_types)
{
    static const struct step steps[] = {
        { "HEXPIRE k 10 FIELDS 2 a b", "[:-2 :-2]", "", "" },
        { "HPERSIST k FIELDS 1 a", "[:-2]", "", "" },
        { "HTTL k FIELDS 1 a", "[:-2]", "keymiss k", "" },
        { "HGETEX k EX 10 FIELDS 1 a", "[nil]", "", "" },
        { "HGETDEL k FIELDS 1 a", "[nil]", "", "" },
        { "EXISTS k", ":0" },
        { "SET s 1", "OK" },
        { "HEXPIRE s 10 FIELDS 1 a", WRONG },
        { "HPERSIST s FIELDS 1 a", WRONG },
        { "HTTL s FIELDS 1 a", WRONG },
        { "HGETEX s FIELDS 1 a", WRONG },
        { "HGETDEL s FIELDS 1 a", WRONG },
        { "HSETEX s FIELDS 1 a b", WRONG },
    };
    HARNESS_STEPS(&h, steps);
}

Test(hash_expire, what_is_refused)
{
    static const struct step steps[] = {
        { "HSET k a 1", ":1" },
        { "HEXPIRE k 10 FIELDS 0 a", "-ERR Parameter `numFields` should be greater than 0" },
        { "HTTL k FIELDS x a", "-ERR Parameter `numFields` should be greater than 0" },
        { "HEXPIRE k 10 FIELDS 2 a", "-ERR wrong number of arguments for 'hexpire' command" },
        { "HSETEX k FIELDS 2 a b c", "-ERR wrong number of arguments for 'hsetex' command" },
        { "HSETEX k FIELDS 4611686018427387905 a b", "-ERR wrong number of arguments for 'hsetex' command" },
        { "HEXPIRE k 10 FIELDS 1 a b", "-ERR unknown argument: b" },
        { "HGETEX k KEEPTTL FIELDS 1 a", "-ERR unknown argument: KEEPTTL" },
        { "HGETEX k FIELDS 1 a EX", "-ERR unknown argument: EX" },
        { "HGETEX k EX 5 PX 5", "-ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified" },
        { "HGETEX k EX 5 EX 6", "-ERR Mandatory argument FIELDS is missing or not at the right position" },
        { "HSETEX k EX 5 KEEPTTL FIELDS 1 a b",
          "-ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified" },
        { "HSETEX k FNX FXX FIELDS 1 a b", "-ERR Only one of FXX or FNX arguments can be specified" },
        { "HEXPIRE k 10 NX XX FIELDS 1 a", "-ERR Multiple condition flags specified" },
        { "HEXPIRE k 10 GT LT FIELDS 1 a", "-ERR Multiple condition flags specified" },
        { "HEXPIRE k 10 FIELDS 1 a FIELDS 1 a", "-ERR FIELDS keyword specified multiple times" },
        { "HEXPIRE k -1 FIELDS 1 a", "-ERR invalid expire time, must be >= 0" },
        { "HEXPIRE k x FIELDS 1 a", "-ERR value is not an integer or out of range" },
        { "HEXPIRE k 9223372036854775807 FIELDS 1 a", "-ERR invalid expire time in 'hexpire' command" },
        { "HPEXPIREAT k 140737488355328 FIELDS 1 a", "-ERR invalid expire time in 'hpexpireat' command" },
        { "HPEXPIREAT k 140737488355327 FIELDS 1 a", "[:1]" },
    };
    HARNESS_STEPS(&h, steps);
}

/* Between its time and its removal a field is as good as gone. */
static void run_expired(int64_t listpack_entries)
{
    static const struct step before[] = {
        { "HSET k stays 5 i 6 f 7 nx 8 d 9", ":5" },
        { "HPEXPIRE k 10 FIELDS 4 i f nx d", "[:1 :1 :1 :1]" },
        { "HPEXPIRE k 20 FIELDS 1 stays", "[:1]" },
    };
    static const struct step after[] = {
        { "HGET k i", "nil", "", "" },
        { "HMGET k i stays", "[nil '5']" },
        { "HGETALL k", "['stays' '5']" },
        { "HKEYS k", "['stays']" },
        { "HVALS k", "['5']" },
        { "HEXISTS k i", ":0" },
        { "HSTRLEN k i", ":0" },
        { "HRANDFIELD k", "'stays'" },
        { "HRANDFIELD k 5", "['stays']" },
        { "HRANDFIELD k -2", "['stays' 'stays']" },
        { "HSCAN k 0", "['0' ['stays' '5']]" },
        { "HTTL k FIELDS 1 i", "[:-2]" },
        { "HLEN k", ":5" },
        { "HINCRBY k i 1", ":1", "hexpired k, hincrby k", "MULTI; HDEL k i; HINCRBY k i 1; EXEC" },
        { "HINCRBYFLOAT k f 1.5", "'1.5'", "hexpired k, hincrbyfloat k",
          "MULTI; HDEL k f; HSETEX k KEEPTTL FIELDS 1 f 1.5; EXEC" },
        { "HSETNX k nx 1", ":1", "hexpired k, hset k", "MULTI; HDEL k nx; HSETNX k nx 1; EXEC" },
        { "HDEL k d", ":0", "hexpired k", "HDEL k d" },
        { "HTTL k FIELDS 4 i f nx d", "[:-1 :-1 :-1 :-2]" },
        { "HINCRBY k stays 1", ":6", "hincrby k", "HINCRBY k stays 1" },
        { "HPTTL k FIELDS 1 stays", "[:9]" },
        { "DEL k", ":1" },
        { "HSETEX k PX 5 FIELDS 2 a 1 b 2", ":1" },
    };
    static const struct step gone[] = {
        { "HRANDFIELD k", "nil" }, { "HGETALL k", "[]" },
        { "EXISTS k", ":1" },      { "COPY k l", ":0", "hexpired k, del k", "HDEL k a b" },
        { "EXISTS k", ":0" },
    };
    h.limits.hash_max_listpack_entries = listpack_entries;
    HARNESS_STEPS(&h, before);
    h.now += 11;
    HARNESS_STEPS(&h, after);
    h.now += 6;
    HARNESS_STEPS(&h, gone);
}

Test(hash_expire, small_hashes_hide_what_has_expired)
{
    run_expired(128);
}

Test(hash_expire, large_hashes_hide_what_has_expired)
{
    run_expired(0);
}

Test(hash_expire, the_key_and_its_fields_have_times_of_their_own)
{
    static const struct step steps[] = {
        { "HSETEX k EX 100 FIELDS 1 a 1", ":1" },
        { "TTL k", ":-1" },
        { "EXPIRE k 50", ":1" },
        { "HTTL k FIELDS 1 a", "[:100]" },
        { "TTL k", ":50" },
        { "COPY k l", ":1" },
        { "HTTL l FIELDS 1 a", "[:100]" },
        { "RENAME l m", "OK" },
        { "HTTL m FIELDS 1 a", "[:100]" },
        { "TTL m", ":50" },
        { "PERSIST k", ":1" },
        { "TTL k", ":-1" },
        { "HTTL k FIELDS 1 a", "[:100]" },
        { "SET k v KEEPTTL", "OK" },
        { "TTL k", ":-1" },
        { "TYPE k", "string" },
    };
    HARNESS_STEPS(&h, steps);
}
