/* The link to our master: when it is tried, what its bytes mean, what we acknowledge, when it is given up.
 *
 *   NONE <---promoted--- (any)
 *    | follow
 *    v                   up              PSYNC: +FULLRESYNC           all is there
 *   CONNECTING ------> HANDSHAKE ---------------------> TRANSFER -----------------> LOADING
 *    ^    |               |  |  |                          |                         |   |
 *    |    |               |  |  +--+CONTINUE--> CONNECTED <-------- loaded ----------+   |
 *    |    |               |  |                     |       |                             |
 *    |    v               v  | guard               v       v                             v
 *    +-- WAITING <--------+--|---------------------+-------+---------- (failed) ---------+
 *    |                       v
 *    +--every 5 s-------- GUARDED (guard.c)
 *
 * A lost link is tried again at once; if it fails soon again, after 50, 100, ... 1000 ms (50 if it had come as far as
 * the stream). No step waits for a tick. */
#include "replication/inner.h"

#include <stdarg.h>
#include <stdio.h>

#include "common/num.h"

#define L(x) [REPL_LINK_##x]
static const unsigned char moves[REPL_LINK_GUARDED + 1][REPL_LINK_GUARDED + 1] = {
    L(NONE) = { L(CONNECTING) = 1 },
    L(WAITING) = { L(CONNECTING) = 1, L(WAITING) = 1, L(GUARDED) = 1 },
    L(CONNECTING) = { L(HANDSHAKE) = 1, L(WAITING) = 1 },
    L(HANDSHAKE) = { L(TRANSFER) = 1, L(CONNECTED) = 1, L(WAITING) = 1 },
    L(TRANSFER) = { L(LOADING) = 1, L(WAITING) = 1 },
    L(LOADING) = { L(CONNECTED) = 1, L(WAITING) = 1 },
    L(CONNECTED) = { L(WAITING) = 1 },
    L(GUARDED) = { L(CONNECTING) = 1, L(WAITING) = 1 },
};
#undef L

void link_move(struct repl *r, enum repl_link_state to)
{
    ASSERT(moves[r->link.state][to]);
    r->link.state = to;
}

/* ---- beginning ---- */

void link_start(struct repl *r)
{
    struct link *l = &r->link;
    ASSERT(r->replica);
    link_move(r, REPL_LINK_CONNECTING);
    l->peer = REPL_LINK | ++l->number;
    l->attempt_at = l->last_io = r->env.now;
    l->line_n = 0;
    l->newlines = 0;
    l->plain_sync = l->stopping = false;
    l->known = 0;
    l->unheard = false;
    l->master_is_ouro = l->master_is_replica = false;
    l->master_age = -1;
    l->agreed = false;
    l->report = (struct master_report){ 0 };
    l->master_has = -1;
    memset(&l->info, 0, sizeof(l->info));
    strong_end_candidacy(r);
    member_link_reset(r);
    if (l->node_id.hex[0] && !l->port) {
        l->peer = 0;
        l->retry_ms = RETRY_MAX_MS;
        link_fail(r, "the address of node %s is unknown", l->node_id.hex);
        return;
    }
    struct repl_action *a = act_peer(r, REPL_CONNECT, l->peer);
    a->text = arena_printf(&r->arena, "%s", l->host); /* a promotion later in this step clears the host */
    a->port = l->port;
}

void repl_link_is_up(struct repl *r, bool logged_in)
{
    if (r->link.state != REPL_LINK_CONNECTING)
        return;
    r->link.last_io = r->env.now;
    r->link.logged_in = logged_in;
    link_move(r, REPL_LINK_HANDSHAKE);
    handshake_begin(r);
}

/* ---- ending ---- */

/* What was under way is undone; the data set stays what it was. */
static void leave(struct repl *r)
{
    struct link *l = &r->link;
    if (l->state == REPL_LINK_CONNECTED) {
        l->down_since = r->env.now;
        backlog_take_back(&r->backlog);
        tail_end_catch_up(r);
        repl_act(r, REPL_APPLY_RESET);
    }
    if (l->load_begun)
        transfer_abort(r);
    buf_done(&l->pending);
    l->paused = false;
}

void repl_link_close(struct repl *r)
{
    struct link *l = &r->link;
    if (l->state == REPL_LINK_NONE)
        return;
    leave(r);
    if (l->peer) /* Without the retirement of a member that was reset, its master would wait for strong-timeout. */
        act_peer(r, r->strong.was_reset ? REPL_CLOSE_SENT : REPL_CLOSE, l->peer);
    l->peer = 0;
    link_move(r, REPL_LINK_WAITING);
    l->retry_at = REPL_NEVER;
}

/* `why` says what happened; what comes next is said here. */
static void give_up(struct repl *r, struct bytes why)
{
    struct link *l = &r->link;
    if (r->env.now - l->attempt_at >= SECOND_MS)
        l->retry_ms = 0;
    else if (l->state == REPL_LINK_CONNECTED && l->retry_ms > RETRY_MIN_MS)
        l->retry_ms = RETRY_MIN_MS; /* it worked: somebody cuts it again and again, and the stream goes on meanwhile */
    msec_t pause = l->retry_ms + (l->retry_ms ? (msec_t)prng_below(&r->prng, (uint64_t)l->retry_ms / 4 + 1) : 0);
    if (r->strong.id) /* a master that has restarted waits only one timeout for its members */
        pause = sooner(pause, strong_timeout(r) / 2);
    if (l->state == REPL_LINK_TRANSFER || l->state == REPL_LINK_LOADING)
        repl_note(r, REPL_ABOUT_FULL_SYNC, "from %s failed: %s", l->name, why.p);
    else if (!l->told_down)
        repl_note(r, REPL_ABOUT_LINK, "to %s is down: %s", l->name, why.p);
    l->told_down = true;
    (void)snprintf(l->failure, sizeof(l->failure), "%.*s", (int)sizeof(l->failure) - 1, why.p);
    omit_interrupted(r);
    repl_link_close(r);
    l->retry_at = r->env.now + pause;
    l->retry_ms = l->retry_ms ? l->retry_ms * 2 : RETRY_MIN_MS;
    if (l->retry_ms > RETRY_MAX_MS)
        l->retry_ms = RETRY_MAX_MS;
    repl_trace(r, REPL_WARNING, "MASTER %s: %s. Next attempt in %lld ms.", l->name, why.p, (long long)pause);
}

void link_fail(struct repl *r, const char *format, ...)
{
    char text[512];
    va_list ap;
    va_start(ap, format);
    vsnprintf(text, sizeof(text), format, ap);
    va_end(ap);
    give_up(r, bytes_of_str(text));
}

void repl_link_is_down(struct repl *r, struct bytes why)
{
    struct link *l = &r->link;
    l->peer = 0;
    if (l->state == REPL_LINK_LOADING) {
        repl_trace(r, REPL_NOTICE,
                   "Connection with master %s lost while loading its data; replication will resume from that point.",
                   l->name);
        return;
    }
    if (l->state == REPL_LINK_CONNECTED)
        repl_trace(r, REPL_NOTICE, "Connection with master lost.");
    link_fail(r, "%s", why.n ? shown(r, why).p : "the connection was closed");
}

/* ---- bytes ---- */

/* One line of the handshake or the payload's first; what it took of `in`. Empty lines are keep-alives. */
static size_t take_line(struct repl *r, struct bytes in)
{
    struct link *l = &r->link;
    const char *end = memchr(in.p, '\n', in.n);
    size_t n = end ? (size_t)(end - in.p) + 1 : in.n;
    if (l->line_n + n > LINE_MAX_BYTES) {
        link_fail(r, "it sent a line of more than %d bytes", LINE_MAX_BYTES);
        return in.n;
    }
    memcpy(l->line + l->line_n, in.p, n);
    l->line_n += n;
    if (!end)
        return n;
    struct bytes line = bytes_of(l->line, l->line_n - 1);
    size_t all = l->line_n;
    if (line.n && line.p[line.n - 1] == '\r')
        line.n--;
    l->line_n = 0;
    if (line.n == 0 && !(l->state == REPL_LINK_HANDSHAKE && handshake_wants_empty(r))) {
        if (++l->newlines > NEWLINES_MAX)
            link_fail(r, "it sent too many empty lines");
    } else if (l->state == REPL_LINK_HANDSHAKE) {
        l->newlines = 0;
        handshake_line(r, line, all);
    } else {
        l->newlines = 0;
        (void)transfer_header(r, line);
    }
    return n;
}

void link_bytes(struct repl *r, struct bytes in)
{
    struct link *l = &r->link;
    uint64_t peer = l->peer;
    l->prior_io = l->last_io;
    l->last_io = r->env.now;
    while (in.n && l->peer == peer) {
        size_t n = in.n;
        bool streams = l->state == REPL_LINK_CONNECTED; /* fresh_input counts these bytes */
        switch (l->state) {
        case REPL_LINK_HANDSHAKE: n = take_line(r, in); break;
        case REPL_LINK_TRANSFER: n = l->load_begun ? transfer_bytes(r, in) : take_line(r, in); break;
        case REPL_LINK_LOADING:
            if (buf_append(&l->pending, in) < 0) {
                repl_trace(r, REPL_WARNING,
                           "MASTER %s sent more than %u bytes while its data was loading; they will "
                           "be requested again.",
                           l->name, PENDING_MAX);
                act_peer(r, REPL_CLOSE, l->peer);
                buf_done(&l->pending);
                l->peer = 0;
            }
            break;
        case REPL_LINK_CONNECTED:
            catch_up_heard(r);
            n = fresh_input(r, in);
            break;
        case REPL_LINK_NONE:
        case REPL_LINK_WAITING:
        case REPL_LINK_CONNECTING:
        case REPL_LINK_GUARDED: break;
        }
        r->stats.input += streams ? 0 : n;
        in.p += n;
        in.n -= n;
    }
}

/* ---- in the stream ---- */

void link_connected(struct repl *r)
{
    struct link *l = &r->link;
    link_move(r, REPL_LINK_CONNECTED);
    l->received_to = history_offset(r);
    l->down_since = l->guard_since = -1;
    repl_note(r, REPL_ABOUT_LINK, "to %s is up", l->name);
    l->told_down = false;
    r->alone = false;
    l->synced = true;
    l->synced_at = l->attempt_at;
    l->stream_at = l->last_io = r->env.now; /* The link is not read during a load, so that time is not silence. */
    l->guard_off = l->agreed = false;
    l->trusted = !l->plain_sync;
    halt_end(r);
    fresh_connected(r);
    catch_up_connected(r);
    member_connected(r);
    l->acked = -1;
    if (l->getack_offset > l->received_to) /* It belongs to another history. */
        l->getack_offset = 0;
    if (l->paused)
        act_peer(r, REPL_LINK_RESUME, l->peer);
    l->paused = false;
    link_ack(r);
    failover_linked(r);
    if (l->pending.n == 0)
        return;
    l->played = l->pending;
    buf_init(&l->pending, PENDING_MAX);
    link_stream(r, buf_bytes(&l->played));
}

void link_stream(struct repl *r, struct bytes in)
{
    struct link *l = &r->link;
    size_t known = (int64_t)in.n < l->known ? in.n : (size_t)l->known;
    l->known -= (int64_t)known;
    in = bytes_of(in.p + known, in.n - known);
    if (in.n == 0)
        return;
    l->unheard = false;
    transfer_continued(r);
    backlog_append(&r->backlog, in);
    l->received_to += (int64_t)in.n;
    ASSERT(l->received_to == r->backlog.end);
    struct repl_action *a = act_peer(r, REPL_APPLY, l->peer);
    a->bytes = in;
}

/* One of us is told often, and at once when our data have become much younger: a link that was slow may pass seconds of
 * stream in a moment. */
static void tell_progress(struct repl *r)
{
    const struct link *l = &r->link;
    if (!l->master_is_ouro)
        return;
    msec_t pause = history_offset(r) - l->acked >= ACK_RUSH_BYTES ? ACK_RUSH_MS : ACK_QUICK_MS;
    msec_t younger = l->acked_age - repl_staleness(r, r->env.now);
    if (r->env.now - l->ack_at >= pause || younger > ACK_QUICK_MS)
        link_ack(r);
}

void link_applied(struct repl *r, const struct repl_event *e)
{
    struct link *l = &r->link;
    int64_t offset = e->offset;
    uint64_t quiet = e->n, unwritten = e->unwritten > quiet ? e->unwritten : quiet;
    if (l->state != REPL_LINK_CONNECTED)
        return;
    ASSERT(offset >= r->backlog.shown);
    ASSERT(offset <= l->received_to);
    if (offset - r->backlog.shown > (int64_t)quiet) {
        r->quiet_from = offset - (int64_t)quiet;
        strong_note_progress(r);
    }
    if (offset - r->backlog.shown > (int64_t)unwritten)
        r->tail.written = offset - (int64_t)unwritten;
    if (history_offset(r) == l->acked)
        l->unacked_at = r->env.now;
    if (offset > r->backlog.shown && offset < l->received_to) { /* The link is not read while we are catching up. */
        l->last_io = r->env.now;
        catch_up_heard(r);
    }
    r->backlog.shown = offset;
    if (quiet)
        history_note_quiet(r);
    if (e->text.n)
        member_applied(r, e->text);
    fresh_applied(r);
    catch_up_applied(r);
    tell_progress(r);
}

void link_apply_failed(struct repl *r, struct bytes why)
{
    if (r->link.state != REPL_LINK_CONNECTED)
        return;
    r->link.trusted = false;
    link_fail(r, "its stream is corrupt at offset %lld: %s; a full sync is required", (long long)history_offset(r) + 1,
              shown(r, why).p);
}

void link_command(struct repl *r, const struct repl_command *c)
{
    if (r->link.state != REPL_LINK_CONNECTED)
        return;
    if (bytes_is(c->argv[0], "replconf") && c->argc >= 2 && bytes_is(c->argv[1], "getack")) {
        r->link.getack_offset = history_offset(r);
        link_ack(r);
    }
}

/* The reply to a GETACK precedes the fsync, so a WAITAOF on the master needs another acknowledgment. */
void link_fsynced(struct repl *r, int64_t offset)
{
    bool is_awaited = r->link.fsynced < r->link.getack_offset;
    r->link.fsynced = offset;
    if (is_awaited)
        link_ack(r);
}

void link_ack(struct repl *r)
{
    struct link *l = &r->link;
    if (l->plain_sync || l->state != REPL_LINK_CONNECTED)
        return;
    int64_t offset = history_offset(r);
    struct bytes argv[17] = { BYTES("REPLCONF"), BYTES("ACK"), arena_printf(&r->arena, "%lld", (long long)offset) };
    int n = 3;
    if (r->config.append_fsync_known) {
        argv[n++] = BYTES("FACK");
        argv[n++] = arena_printf(&r->arena, "%lld", (long long)(l->fsynced < offset ? l->fsynced : offset));
    }
    struct bytes probe = fresh_probe(r);
    if (probe.n) {
        argv[n++] = BYTES("PROBE");
        argv[n++] = probe;
    }
    if (l->stopping) {
        argv[n++] = BYTES("STOPPING");
        argv[n++] = BYTES("1");
    }
    n += member_ack(r, argv + n);
    send_bytes(r, l->peer, encode(r, n, argv));
    l->ack_at = r->env.now;
    l->acked = offset;
    l->acked_age = repl_staleness(r, r->env.now);
}

/* The final snapshot blocks the process. With an open link, the master would wait for this replica all that time. */
void link_stopping(struct repl *r, bool stops)
{
    struct link *l = &r->link;
    if (!stops)
        r->strong.join_after = 0; /* member_stopping has postponed that. */
    if (!stops && l->stopping && l->state == REPL_LINK_WAITING)
        l->retry_at = r->env.now;
    if (!stops || l->state != REPL_LINK_CONNECTED)
        return;
    l->stopping = true;
    if (l->master_is_ouro)
        link_ack(r); /* see absences.c */
    act_peer(r, REPL_CLOSE_SENT, l->peer);
    l->peer = 0;
    repl_link_close(r);
}

/* ---- time ---- */

/* A machine that is gone does not refuse. Its name may lead to another address by now, which a new attempt asks for. */
static msec_t link_patience(const struct repl *r)
{
    enum { CONNECT_MS = 15 * SECOND_MS }; /* a slow name server included */
    msec_t most = r->config.timeout_ms;
    return r->link.state == REPL_LINK_CONNECTING && most > CONNECT_MS ? CONNECT_MS : most;
}

static msec_t ack_due(const struct repl *r)
{
    const struct link *l = &r->link;
    if (!l->plain_sync && member_ack_due(r))
        return r->env.now; /* at the end of this turn */
    msec_t due = l->ack_at + (l->unheard ? ACK_AGAIN_MS : SECOND_MS);
    /* While writes flow, tell_progress usually acknowledges before this time, which saves a wakeup. */
    if (l->master_is_ouro && l->acked != history_offset(r))
        due = sooner(due, l->unacked_at + ACK_QUICK_MS);
    return l->plain_sync ? REPL_NEVER : sooner(due, fresh_deadline(r));
}

/* While loading, a newline tells the master that we are alive. Before that, it tests a silent link: if the master has
 * closed it during a partition, only a write makes the kernel find out. */
static msec_t newline_due(const struct repl *r)
{
    enum { SILENCE_MS = 3 * SECOND_MS };
    const struct link *l = &r->link;
    msec_t test_at = l->last_io + SILENCE_MS;
    if (!l->peer)
        return REPL_NEVER;
    return l->state == REPL_LINK_LOADING || l->newline_at > test_at ? l->newline_at : test_at;
}

static void send_newline_if_due(struct repl *r)
{
    if (r->env.now < newline_due(r))
        return;
    send_bytes(r, r->link.peer, BYTES("\n"));
    r->link.newline_at = r->env.now + SECOND_MS;
}

void link_tick(struct repl *r)
{
    struct link *l = &r->link;
    msec_t now = r->env.now;
    switch (l->state) {
    case REPL_LINK_GUARDED:
    case REPL_LINK_WAITING:
        if (now >= l->retry_at)
            link_start(r);
        break;
    case REPL_LINK_CONNECTING:
        if (now >= l->last_io + link_patience(r))
            link_fail(r, "Timeout connecting to the MASTER (no data for %lld s)",
                      (long long)(link_patience(r) / SECOND_MS));
        break;
    case REPL_LINK_HANDSHAKE:
    case REPL_LINK_TRANSFER:
        if (now >= l->last_io + r->config.timeout_ms)
            link_fail(r, "Timeout %s (no data for %lld s; if this repeats, raise repl-timeout)",
                      l->state == REPL_LINK_HANDSHAKE ? "in the handshake with the MASTER"
                                                      : "receiving bulk data from MASTER",
                      (long long)(r->config.timeout_ms / SECOND_MS));
        else
            send_newline_if_due(r);
        break;
    case REPL_LINK_LOADING: send_newline_if_due(r); break;
    case REPL_LINK_CONNECTED:
        if (now >= l->last_io + r->config.timeout_ms)
            link_fail(r, "MASTER timeout: no data nor PING received");
        else if (now >= ack_due(r))
            link_ack(r);
        else if (now >= omit_deadline(r))
            omit_tick(r);
        break;
    case REPL_LINK_NONE: break;
    }
}

msec_t link_deadline(const struct repl *r)
{
    const struct link *l = &r->link;
    msec_t silent = l->last_io + link_patience(r);
    switch (l->state) {
    case REPL_LINK_GUARDED:
    case REPL_LINK_WAITING: return l->retry_at;
    case REPL_LINK_CONNECTING: return silent;
    case REPL_LINK_HANDSHAKE:
    case REPL_LINK_TRANSFER: return sooner(silent, newline_due(r));
    case REPL_LINK_LOADING: return newline_due(r);
    case REPL_LINK_CONNECTED: return sooner(omit_deadline(r), sooner(silent, ack_due(r)));
    case REPL_LINK_NONE: break;
    }
    return REPL_NEVER;
}
