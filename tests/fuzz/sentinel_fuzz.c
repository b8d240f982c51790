/* What masters, replicas and other Sentinels may say: answers to PING and INFO, hellos, in any pieces. A byte
 * of 0xff ends a piece: the next goes to the next connection. Asserts on the way: connections are closed
 * once, and nothing is left allocated. */
#include <stdint.h>

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "sentinel/sentinel.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { CONNS_MAX = 64 };

struct play {
    struct sentinel *s;
    struct sentinel_actions actions;
    msec_t now;
    sentinel_conn_id conns[CONNS_MAX];
    int n;
};

static void perform(struct play *p)
{
    for (size_t i = 0; i < p->actions.n; i++) {
        const struct sentinel_action *a = &p->actions.v[i];
        if (a->kind == SENTINEL_CONNECT && p->n < CONNS_MAX)
            p->conns[p->n++] = a->conn;
        for (int k = 0; a->kind == SENTINEL_CLOSE && k < p->n; k++)
            if (p->conns[k] == a->conn)
                p->conns[k] = p->conns[--p->n];
        ASSERT(a->kind != SENTINEL_EVENT || a->text.p[a->text.n] == '\0');
    }
}

static void step(struct play *p, struct sentinel_event e)
{
    p->now += 50;
    e.env = (struct sentinel_env){ p->now, p->now };
    sentinel_step(p->s, &e, &p->actions);
    perform(p);
}

static bool any_program(const char *path)
{
    return path != NULL;
}

static int level(void *ctx, int set_to)
{
    (void)ctx, (void)set_to;
    return 0;
}

static void begin(struct play *p)
{
    static const unsigned char seed[SENTINEL_SEED_BYTES] = { 1 };
    static const struct bytes monitor[] = { BYTES("monitor"), BYTES("m"), BYTES("127.0.0.1"), BYTES("1"), BYTES("1") };
    static const struct sentinel_line line = { 5, monitor };
    struct sentinel_config config = { 26379, NULL, any_program, level, NULL };
    const char *error;
    p->now = 1000000;
    p->s = sentinel_new(&config, seed);
    ASSERT(sentinel_load(p->s, 1, &line, &error) == -1);
    for (int i = 0; i < 3; i++)
        step(p, (struct sentinel_event){ .kind = SENTINEL_TICK });
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    size_t before = mem_used();
    struct play p = { 0 };
    begin(&p);
    unsigned conn = 0;
    for (size_t at = 0; at < size && p.n;) {
        size_t n = 0;
        while (at + n < size && data[at + n] != 0xff)
            n++;
        sentinel_conn_id id = p.conns[conn % (unsigned)p.n];
        step(&p, (struct sentinel_event){
                     .kind = SENTINEL_UP, .conn = id, .bytes = BYTES("127.0.0.1"), .local = BYTES("::1") });
        step(&p, (struct sentinel_event){ .kind = SENTINEL_INPUT, .conn = id, .bytes = bytes_of(data + at, n) });
        step(&p, (struct sentinel_event){ .kind = SENTINEL_TICK });
        at += n + 1;
        conn++;
    }
    sentinel_free(p.s);
    sentinel_actions_done(&p.actions);
    ASSERT(mem_used() == before);
    return 0;
}
