/* One transaction machine with a fake host, for unit tests and the fuzzer. The node owns the slots below REMOTE_SLOT,
 * and `fake_peer` owns the rest. A step returns its request, and programs do nothing. */
#pragma once

#include "cluster/gateway/tx.h"
#include "cluster/gateway/tx_message.h"

enum { REMOTE_SLOT = 8000, POP_DESTINATION = 77 /* The woken client also needs this slot. */ };

static const struct tx_peer fake_peer = { "peer" };

struct fake {
    struct tx_machine *machine;
    msec_t now;
    enum tx_location remote;
    unsigned handing_off;    /* The slots below this one are owned, but not served. */
    bool moves_keys, has_waiting_request, has_turn;
    bool syncs;
    int64_t synced;          /* bytes of the stream */
    struct buf sent, stream; /* the last message, and all records */
    struct tx *running;      /* the last program that got control */
    unsigned steps, runs, failures[TX_REPLACED + 1];
};

static msec_t fake_wall(void *ctx)
{
    return ((struct fake *)ctx)->now;
}

static enum tx_location fake_locate(void *ctx, unsigned slot, struct tx_peer *ret_remote)
{
    if (slot < REMOTE_SLOT)
        return TX_HERE;
    *ret_remote = fake_peer;
    return ((struct fake *)ctx)->remote;
}

static enum tx_service fake_service(void *ctx, unsigned slot)
{
    if (((struct fake *)ctx)->moves_keys)
        return TX_MOVING_KEYS;
    return slot >= ((struct fake *)ctx)->handing_off && slot < REMOTE_SLOT ? TX_SERVED : TX_NOT_SERVED;
}

static const char *fake_obstacle(void *ctx, bool started)
{
    return NULL;
}

static void fake_send(void *ctx, const struct tx_peer *to, struct bytes message)
{
    struct fake *f = ctx;
    buf_clear(&f->sent);
    (void)buf_append(&f->sent, message);
}

static void fake_record(void *ctx, struct bytes record)
{
    (void)buf_append(&((struct fake *)ctx)->stream, record);
}

static void fake_step_begins(void *ctx, msec_t wall)
{
}

static void fake_step_ends(void *ctx)
{
    ((struct fake *)ctx)->steps++;
}

static bool fake_set_locked(void *ctx, const uint16_t *slots, size_t n, bool locked)
{
    return false;
}

static bool fake_is_awaited(void *ctx, unsigned slot)
{
    return ((struct fake *)ctx)->has_waiting_request;
}

static bool fake_syncs(void *ctx)
{
    return ((struct fake *)ctx)->syncs;
}

static int64_t fake_position(void *ctx)
{
    return (int64_t)((struct fake *)ctx)->stream.n;
}

static bool fake_has_synced(void *ctx, int64_t position)
{
    return ((struct fake *)ctx)->synced >= position;
}

static bool fake_has_turn(void *ctx, struct tx_slots wanted, struct tx_slots held, msec_t since)
{
    return ((struct fake *)ctx)->has_turn && !tx_slots_has(held, POP_DESTINATION);
}

static bool fake_admit(void *ctx, struct bytes check, const uint16_t *slots, size_t slots_n, struct buf *ret_refusal)
{
    return true;
}

static void fake_step(void *ctx, struct bytes request, struct buf *ret_reply)
{
    (void)buf_append(ret_reply, request);
}

static void fake_resume(void *ctx, struct tx *tx)
{
    ((struct fake *)ctx)->running = tx;
}

static void fake_run(void *ctx, struct tx *tx, struct bytes program)
{
    ((struct fake *)ctx)->runs++;
    fake_resume(ctx, tx);
}

static void fake_restart(void *ctx, struct tx *tx)
{
    ((struct fake *)ctx)->running = NULL;
}

static void fake_failed(void *ctx, struct tx *tx, enum tx_failure failure, struct bytes text)
{
    struct fake *f = ctx;
    f->failures[failure]++;
    f->running = NULL;
}

static void fake_pass(struct fake *f, msec_t ms)
{
    msec_t until = f->now + ms;
    for (msec_t next = f->now; next <= until; next = tx_deadline(f->machine)) {
        f->now = next > f->now ? next : f->now;
        tx_run(f->machine, TX_SERVING, f->now);
    }
    f->now = until;
}

static void fake_init(struct fake *f)
{
    struct tx_host host = { f,           fake_wall,        fake_locate,    fake_service,    fake_obstacle, fake_send,
                            fake_record, fake_step_begins, fake_step_ends, fake_set_locked };
    host.is_awaited = fake_is_awaited;
    host.syncs = fake_syncs;
    host.position = fake_position;
    host.has_synced = fake_has_synced;
    struct tx_hooks hooks = { f, fake_admit, fake_step, fake_run, fake_resume, fake_restart, fake_failed };
    hooks.has_turn = fake_has_turn;
    *f = (struct fake){ tx_machine_new(&host, &hooks, 1), .now = 1000, .remote = TX_REMOTE };
    f->sent = f->stream = BUF_INIT(BUF_UNLIMITED);
}

static void fake_done(struct fake *f)
{
    tx_machine_free(f->machine);
    buf_done(&f->sent);
    buf_done(&f->stream);
}
