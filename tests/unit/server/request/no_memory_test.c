/* Memory of a size that a client chose is refused: its first, second, ... piece, or all from there on. The client hears
 * of it or is closed, the data are what they were, and everybody else is served. */
#include <criterion/criterion.h>
#include <stdio.h>
#include <string.h>

#include "common/memory/alloc.h"
#include "tests/unit/server/node_harness.h"
#include "server/request/propagate.h"

enum { PIECES = 6 };

static struct node_harness h;
static struct peer *other;

static void setup(void)
{
    node_start(&h, NULL);
    other = node_dial(&h);
}

static void teardown(void)
{
    mem_fail_after(0);
    peer_hang_up(other);
    node_stop(&h);
}

TestSuite(no_memory, .init = setup, .fini = teardown, .timeout = 120);

static char text[1600000];

/* What all begin with: a short and a long string, a list, a hash. */
static void fill(void)
{
    static const struct asked asked[] = {
        { "FLUSHALL", "OK" },
        { "SET short x", "OK" },
        { "SETRANGE long 60000 y", ":60001" },
        { "RPUSH list a b", ":2" },
        { "HSET hash f 1", ":1" },
    };
    ASK_ALL(other, asked);
}

static const char *digest(void)
{
    static char hex[64];
    (void)snprintf(hex, sizeof(hex), "%s", ask(other, "DEBUG DIGEST"));
    return hex;
}

struct request {
    const char *line; /* %L: a bulk of LONG bytes */
    bool reads;       /* and changes nothing when it succeeds */
};
enum { LONG = 50000 };

static struct buf request_of(const char *line, size_t long_n)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    int words = 1;
    for (const char *s = line; *s; s++)
        words += *s == ' ';
    buf_printf(&b, "*%d\r\n", words);
    while (*line) {
        size_t n = strcspn(line, " ");
        bool big = n == 2 && memcmp(line, "%L", 2) == 0;
        struct bytes word = big ? bytes_of(text, long_n) : bytes_of(line, n);
        buf_printf(&b, "$%zu\r\n", word.n);
        buf_append(&b, word);
        buf_append_str(&b, "\r\n");
        line += n + (line[n] == ' ');
    }
    return b;
}

static void send_line(struct peer *p, const char *line)
{
    struct buf b = request_of(line, LONG);
    peer_send_raw(p, buf_bytes(&b));
    buf_done(&b);
}

static bool refused(const char *reply)
{
    static const char *const texts[] = {
        "-ERR insufficient memory for this value",
        "-ERR Protocol error: insufficient memory for a bulk of this length",
        "-ERR Protocol error: insufficient memory for this many arguments",
        "-ERR Insufficient memory, failed allocating transient memory for LCS",
    };
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++)
        if (strcmp(reply, texts[i]) == 0)
            return true;
    return false;
}

/* One request whose n-th piece of memory is not to be had, or none from there on. True: it was refused. */
static bool refuse_piece(const struct request *r, unsigned n, void (*refuse)(uint64_t n))
{
    char before[64];
    (void)snprintf(before, sizeof(before), "%s", digest());
    struct peer *p = node_dial(&h);
    cr_assert_str_eq(ask(p, "PING"), "PONG");
    refuse(n);
    send_line(p, r->line);
    const char *reply = peer_hear(p);
    bool was_refused = refused(reply);
    mem_fail_after(0);
    cr_expect(was_refused || reply[0] != '-', "%s, piece %u: %.80s", r->line, n, reply);
    if (was_refused || r->reads)
        cr_expect_str_eq(digest(), before, "%s, piece %u: the data changed", r->line, n);
    peer_hang_up(p);
    cr_expect_str_eq(ask(other, "PING"), "PONG");
    return was_refused;
}

Test(no_memory, is_told_and_changes_nothing)
{
    static const struct request requests[] = {
        { "SET new %L", false },           { "SET short %L", false },          { "GETSET short %L", false },
        { "SETRANGE short 70000 z", false }, { "SETRANGE new 70000 z", false }, { "SETRANGE long 170000 z", false },
        { "APPEND short %L", false },      { "APPEND long %L", false },        { "SETBIT short 800000 1", false },
        { "SETBIT new 800000 1", false },  { "BITFIELD short SET u8 800000 1", false },
        { "BITFIELD new INCRBY u8 800000 1", false }, { "BITOP NOT new long", false },
        { "BITOP XOR short long short", false }, { "LCS short long LEN", true }, { "LCS short long", true },
        { "ECHO %L", true },               { "LPUSH list %L", false },         { "HSET hash g %L", false },
        { "PUBLISH channel %L", true },    { "MSET new %L short %L", false },
    };
    memset(text, 'v', sizeof(text));
    for (size_t i = 0; i < sizeof(requests) / sizeof(*requests); i++) {
        int times = 0;
        for (unsigned n = 1; n <= PIECES; n++) {
            fill();
            (void)refuse_piece(&requests[i], n, mem_fail_after);
            fill();
            times += refuse_piece(&requests[i], n, mem_fail_from);
        }
        cr_expect_gt(times, 0, "%s asks for nothing that may be refused", requests[i].line);
        cr_expect_lt(times, PIECES, "%s never succeeds", requests[i].line);
    }
}

Test(no_memory, a_transaction_goes_on_behind_a_refusal)
{
    struct peer *p = node_dial(&h);
    fill();
    static const struct asked queued[] = {
        { "MULTI", "OK" }, { "SET a 1", "QUEUED" }, { "SETRANGE short 70000 z", "QUEUED" }, { "SET b 2", "QUEUED" },
    };
    ASK_ALL(p, queued);
    mem_fail_after(1);
    cr_expect_str_eq(ask(p, "EXEC"), "[OK -ERR insufficient memory for this value OK]");
    mem_fail_after(0);
    static const struct asked after[] = {
        { "GET short", "'x'" }, { "MGET a b", "['1' '2']" },
    };
    ASK_ALL(p, after);
    peer_hang_up(p);
}

/* ---- nothing larger than so much is to be had, by whoever asks: who has no way back must not have begun ---- */

/* True: refused or closed, and the data are what they were. */
static bool refuse_over(size_t limit, struct bytes request, const char *name)
{
    char before[64];
    (void)snprintf(before, sizeof(before), "%s", digest());
    struct peer *p = node_dial(&h);
    cr_assert_str_eq(ask(p, "PING"), "PONG");
    mem_fail_over(limit);
    peer_send_raw(p, request);
    const char *reply = peer_hear(p);
    bool gone = strcmp(reply, GONE) == 0, was_refused = gone || refused(reply);
    mem_fail_over(0);
    cr_expect(was_refused || reply[0] != '-', "%s with pieces of %zu: %.80s", name, limit, reply);
    if (was_refused)
        cr_expect_str_eq(digest(), before, "%s with pieces of %zu: the data changed", name, limit);
    peer_hang_up(p);
    cr_expect_str_eq(ask(other, "PING"), "PONG");
    return was_refused;
}

Test(no_memory, that_a_large_argument_would_need_once_more)
{
    static const char *const lines[] = {
        "SET %L v",       "SADD set %L",         "ZADD zset 1 %L",    "XADD stream * f %L",  "HSET hash %L v",
        "ECHO %L",        "PING %L",             "PUBLISH %L x",      "SUBSCRIBE %L",        "PSUBSCRIBE %L",
        "SSUBSCRIBE %L",  "WATCH %L",            "BLPOP %L 0",        "CLIENT SETNAME %L",
        "CONFIG SET requirepass %L",
        "PFADD hll %L",   "GEOADD geo 1 1 %L",   "RENAME short %L",   "XGROUP CREATE s %L 0", "LPUSH list %L",
        "CONFIG GET %L",  "APPEND short %L",
    };
    enum { ENOUGH_FOR_IT = 3 << 19, BULK = ENOUGH_FOR_IT }; /* a size that allocators have */
    memset(text, 'v', sizeof(text));
    fill();
    for (size_t i = 0; i < sizeof(lines) / sizeof(*lines); i++) {
        struct buf b = request_of(lines[i], BULK);
        cr_expect(refuse_over(ENOUGH_FOR_IT, buf_bytes(&b), lines[i]), "%s", lines[i]);
        buf_done(&b);
    }
}

Test(no_memory, is_not_asked_for_values_that_are_there)
{
    static const char *const lines[] = { "SET short %L", "GETSET short %L", "MSET short %L other 1" };
    enum { BULK = 1 << 20, ENOUGH_FOR_IT = BULK + 64 }; /* for its blob, but not for the whole request */
    memset(text, 'v', sizeof(text));
    propagate_detach(node_propagate(h.node), 0); /* who listens gets a copy */
    for (size_t i = 0; i < sizeof(lines) / sizeof(*lines); i++) {
        fill();
        struct buf b = BUF_INIT(BUF_UNLIMITED), request = request_of(lines[i], BULK);
        cr_expect_not(refuse_over(ENOUGH_FOR_IT, buf_bytes(&request), lines[i]), "%s", lines[i]);
        cr_expect_str_eq(ask(other, "STRLEN short"), ":1048576", "%s", lines[i]);
        buf_append_str(&b, "MULTI\r\n");
        buf_append(&b, buf_bytes(&request));
        buf_append_str(&b, "EXEC\r\n");
        fill();
        struct peer *p = node_dial(&h);
        mem_fail_over(ENOUGH_FOR_IT);
        peer_send_raw(p, buf_bytes(&b));
        cr_expect_str_eq(peer_hear(p), "OK");
        cr_expect_str_eq(peer_hear(p), "QUEUED");
        cr_expect_neq(peer_hear(p)[0], '-', "%s", lines[i]);
        mem_fail_over(0);
        cr_expect_str_eq(ask(other, "STRLEN short"), ":1048576", "%s in a transaction", lines[i]);
        peer_hang_up(p);
        buf_done(&request);
        buf_done(&b);
    }
}

Test(no_memory, for_very_many_arguments)
{
    enum { ARGS = 30000 };
    static const char *const names[] = { "SADD", "RPUSH", "DEL", "MSET", "PFADD", "WATCH" };
    for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++) {
        struct buf b = BUF_INIT(BUF_UNLIMITED);
        buf_printf(&b, "*%d\r\n$%zu\r\n%s\r\n", ARGS + 1, strlen(names[i]), names[i]);
        for (int k = 0; k < ARGS; k++)
            buf_printf(&b, "$8\r\n%08d\r\n", k);
        int times = 0;
        for (size_t limit = 100000; limit < 4000000; limit *= 2) {
            fill();
            times += refuse_over(limit, buf_bytes(&b), names[i]);
        }
        cr_expect_geq(times, 2, "%s is refused when there is little", names[i]);
        cr_expect_leq(times, 5, "%s is obeyed when there is enough", names[i]);
        buf_done(&b);
    }
}

Test(no_memory, that_the_results_of_algebra_would_need)
{
    static const char *const lines[] = {
        "SUNIONSTORE d set one", "SINTERSTORE d set set", "SDIFFSTORE d set one",       "ZUNIONSTORE d 2 set one",
        "ZINTERSTORE d 1 set",   "ZDIFFSTORE d 2 set one", "ZUNION 2 set one WITHSCORES",
    };
    enum { LOTS = 100, EACH = 300 };
    fill();
    for (int i = 0; i < LOTS; i++) {
        struct buf b = BUF_INIT(BUF_UNLIMITED);
        buf_printf(&b, "*%d\r\n$4\r\nSADD\r\n$3\r\nset\r\n", EACH + 2);
        for (int k = 0; k < EACH; k++)
            buf_printf(&b, "$30\r\nmember%024d\r\n", i * EACH + k);
        peer_send_raw(other, buf_bytes(&b));
        cr_assert_str_eq(peer_hear(other), ":300");
        buf_done(&b);
    }
    cr_assert_str_eq(ask(other, "SADD one x"), ":1");
    for (size_t i = 0; i < sizeof(lines) / sizeof(*lines); i++) {
        struct buf b = request_of(lines[i], 0);
        cr_expect(refuse_over(1000000, buf_bytes(&b), lines[i]), "%s", lines[i]);
        buf_done(&b);
    }
    cr_expect_str_eq(ask(other, "SINTERSTORE d set one"), ":0");
    struct buf small = request_of("SINTERSTORE d set one", 0);
    cr_expect_not(refuse_over(1000000, buf_bytes(&small), "a result that is sure to be small"));
    buf_done(&small);
}

Test(no_memory, that_large_values_would_need)
{
    static const char *const lines[] = { "DUMP long", "COPY many copy", "SORT many LIMIT 0 1", "SORT many STORE d",
                                         "MIGRATE 127.0.0.1 1 many 0 100", "GETRANGE long 0 -2" };
    fill();
    cr_assert_str_eq(ask(other, "SETRANGE long 1500000 x"), ":1500001");
    cr_assert_str_eq(ask(other, "CONFIG SET list-max-listpack-size 8"), "OK");
    for (int i = 0; i < 200; i++) {
        struct buf b = BUF_INIT(BUF_UNLIMITED);
        buf_printf(&b, "*102\r\n$5\r\nRPUSH\r\n$4\r\nmany\r\n");
        for (int k = 0; k < 100; k++)
            buf_printf(&b, "$80\r\n%080d\r\n", k);
        peer_send_raw(other, buf_bytes(&b));
        cr_assert_eq(peer_hear(other)[0], ':');
        buf_done(&b);
    }
    for (size_t i = 0; i < sizeof(lines) / sizeof(*lines); i++) {
        struct buf b = request_of(lines[i], 0);
        cr_expect(refuse_over(1000000, buf_bytes(&b), lines[i]), "%s", lines[i]);
        buf_done(&b);
    }
}
