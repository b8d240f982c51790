/* Keys that go to another server in the middle of a transaction: what runs before and behind it may not be parted from
 * it, so nobody is served until the other side has answered, as in Redis. All is asked in one go, on a connection of
 * its own. Like everywhere in MIGRATE, a key that was not acknowledged is still here. */
#include <stdio.h>
#include <errno.h>

#include "common/arena.h"
#include "common/buf.h"
#include "common/clock.h"
#include "common/num.h"
#include "common/resp/read.h"
#include "common/reserve_request.h"
#include "server/request/dispatch.h"
#include "server/clients/guard.h"
#include "server/drivers/migration/migrate.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/base/stats.h"
#include "server/drivers/peer/peer_link.h"
#include "server/drivers/peer/secret.h"
#include "server/drivers/peer/secret_link.h"
#include "server/persist/aof_read.h"
#include "server/persist/rdb_format.h"
#include "server/persist/rdb_load.h"


struct moving {
    struct call *c;
    const struct migrate_request *q;
    struct io_dialogue *peer;
    struct writer_buf requests;
    struct bytes unsent; /* of the requests */
    struct buf in;
    size_t in_at;
    int version; /* of the payloads */
    struct guarded **names; /* each once; NULL: acknowledged */
    int *round, names_n, round_n; /* those that were sent */
    struct buf error; /* empty: none. The first counts */
};

bool migrate_write_key(struct node *node, struct writer *w, int db, struct bytes name, const struct migrate_form *form,
                       struct buf *payload)
{
    struct keyspace *ks = node_keyspace(node);
    struct entry *e = ks_find(ks_db(ks, db), name, KS_NO_TOUCH | KS_NO_STATS | KS_NO_NOTIFY);
    if (!e)
        return false;
    buf_clear(payload);
    if (rdb_dump_for(e, form->version, node_options(node)->persist.rdbcompression, payload) < 0)
        return false;
    msec_t ttl = 0;
    if (entry_expire(e) != NO_EXPIRE) {
        ttl = entry_expire(e) - form->now;
        ttl = ttl < 1 ? 1 : ttl;
    }
    char text[24];
    struct bytes argv[5] = { ks_by_slot(ks) ? BYTES("RESTORE-ASKING") : BYTES("RESTORE"), name,
                             bytes_of(text, num_format_i64(text, ttl)), buf_bytes(payload), BYTES("REPLACE") };
    resp_request(w, form->replace ? 5 : 4, argv);
    return true;
}

bool migrate_wants_older(int version, struct bytes text)
{
    static const struct bytes refusal = BYTES("ERR DUMP payload version or checksum are wrong");
    return version > RDB_VERSION_7_0 && bytes_eq(text, refusal);
}

static void fail_io(struct moving *m)
{
    if (m->error.n == 0)
        (void)buf_append_str(&m->error, m->unsent.n ? "IOERR error or timeout writing to target instance"
                                                    : "IOERR error or timeout reading to target instance");
}

/* ---- the other side ---- */

static bool dial(struct moving *m)
{
    const struct migrate_request *q = m->q;
    const struct options *o = node_options(m->c->node);
    int r = io_dialogue_open(node_io(m->c->node), q->host, q->port, o->net.bind_source_addr, o->tls.cluster,
                             q->timeout, &m->peer);
    if (r < 0)
        (void)buf_append_str(&m->error, r == -ETIMEDOUT || r == -EHOSTUNREACH
                                            ? "IOERR error or timeout connecting to the client"
                                            : "IOERR error or timeout writing to target instance");
    return r == 0;
}

/* The next answer: a line. False: there is none, or it is no answer to anything that we ask. It is waited for as long
 * as requests go out, and then for the time-out, however many bytes come. */
static bool next_answer(struct moving *m, struct resp_token *ret_t)
{
    if (m->in_at) {
        buf_consume(&m->in, m->in_at);
        m->in_at = 0;
    }
    usec_t end = clock_monotonic_us() + m->q->timeout * 1000;
    for (;;) {
        enum resp_read_status st = resp_read(buf_bytes(&m->in), 0, ret_t);
        if (st == RESP_READ_TOKEN && (ret_t->kind == '+' || ret_t->kind == '-')) {
            m->in_at = ret_t->used;
            return true;
        }
        size_t unsent = m->unsent.n;
        usec_t now = clock_monotonic_us();
        if (st != RESP_READ_MORE || now >= end ||
            io_dialogue_exchange(m->peer, &m->unsent, &m->in, (end - now + 999) / 1000) < 0) {
            fail_io(m);
            return false;
        }
        if (m->unsent.n < unsent)
            end = clock_monotonic_us() + m->q->timeout * 1000;
    }
}

/* ---- what it is asked ---- */

static bool prove(struct moving *m)
{
    const struct migrate_request *q = m->q;
    if (!q->proof.target[0])
        return true;
    struct proof_dialer dialer;
    char address[PROOF_FIELD_MAX];
    (void)snprintf(address, sizeof(address), strchr(q->host, ':') ? "[%s]:%d" : "%s:%d", q->host, q->port);
    secret_prepare_dialer(m->c->node, q->proof.kind, q->proof.target, address, &dialer);
    struct buf out = BUF_INIT(BUF_UNLIMITED);
    proof_dialer_begin(&out);
    enum proof_status status = PROOF_MORE;
    for (struct resp_token t; status == PROOF_MORE;) {
        m->unsent = buf_bytes(&out);
        if (!next_answer(m, &t))
            break;
        struct bytes line = bytes_of(m->in.p, t.used);
        buf_clear(&out);
        status = proof_dialer_read(&dialer, &line, &out);
    }
    m->unsent = BYTES("");
    buf_done(&out);
    if (status == PROOF_REFUSED && reserve_is_refusal(bytes_of_str(dialer.refusal))) {
        (void)buf_append_str(&m->error, MIGRATE_FULL_ERROR);
        return false;
    }
    bool is_admitted = status == PROOF_PROVEN || (status == PROOF_REFUSED && !secret_is_required(m->c->node));
    if (!is_admitted && m->error.n == 0)
        (void)buf_append_str(&m->error, MIGRATE_SECRET_ERROR);
    return is_admitted;
}

static int ask_greeting(struct moving *m)
{
    const struct migrate_request *q = m->q;
    int n = 0;
    if (q->password.p) {
        struct bytes argv[3] = { BYTES("AUTH"), q->user.n ? q->user : q->password, q->password };
        resp_request(&m->requests.w, q->user.n ? 3 : 2, argv);
        n++;
    }
    if (q->db) {
        char text[24];
        struct bytes argv[2] = { BYTES("SELECT"), bytes_of(text, num_format_i64(text, q->db)) };
        resp_request(&m->requests.w, 2, argv);
        n++;
    }
    m->unsent = writer_buf_bytes(&m->requests);
    return n;
}

/* Login and database; a refusal leaves nothing on the other side. */
static bool greet(struct moving *m)
{
    for (int n = ask_greeting(m); n > 0; n--) {
        struct resp_token t;
        if (!next_answer(m, &t))
            return false;
        if (t.kind == '-') {
            migrate_note_refusal(&m->error, t.text);
            return false;
        }
    }
    return true;
}

static void ask_keys(struct moving *m)
{
    struct migrate_form form = { .version = m->version, .replace = m->q->replace,
                                 .now = clock_wall_us() / 1000 }; /* the greeting may have taken its time */
    struct buf payload = BUF_INIT(BUF_UNLIMITED);
    int sent = 0;
    writer_buf_reset(&m->requests);
    for (int i = 0; i < m->round_n; i++)
        if (migrate_write_key(m->c->node, &m->requests.w, db_id(m->c->db), guarded_key(m->names[m->round[i]]), &form,
                              &payload))
            m->round[sent++] = m->round[i];
    m->round_n = sent;
    m->unsent = writer_buf_bytes(&m->requests);
    buf_done(&payload);
}

static void acknowledged(struct moving *m, struct bytes **effect, int *effect_n, int i)
{
    struct call *c = m->c;
    struct guarded *name = m->names[i];
    if (!m->q->copy) {
        char *copy = arena_array(c->arena, name->n + 1, 1);
        memcpy(copy, name->text, name->n);
        (*effect)[(*effect_n)++] = bytes_of(copy, name->n);
    }
    guard_remove(dispatch_guard(node_dispatch(c->node)), name);
    m->names[i] = NULL;
}

/* Who wants an older form stays in the round. */
static bool hear_keys(struct moving *m, struct bytes **effect, int *effect_n)
{
    int again = 0;
    for (int i = 0; i < m->round_n; i++) {
        struct resp_token t;
        if (!next_answer(m, &t))
            return false;
        if (t.kind == '+')
            acknowledged(m, effect, effect_n, m->round[i]);
        else if (migrate_wants_older(m->version, t.text))
            m->round[again++] = m->round[i];
        else
            migrate_note_refusal(&m->error, t.text);
    }
    m->round_n = again;
    m->version = RDB_VERSION_7_0;
    return again > 0;
}

/* What has arrived goes from here; others hear of a DEL. */
static void delete_moved(struct call *c, int n, struct bytes *effect)
{
    int gone = 1;
    for (int i = 1; i < n; i++) {
        if (!ks_delete(c->db, effect[i], KS_DEL_LAZY))
            continue;
        ks_changed(c->db, effect[i], NOTIFY_GENERIC, "del");
        effect[gone++] = effect[i];
    }
    node_stats(c->node)->backup.slot_changes += gone > 1;
    if (gone > 1 && ks_by_slot(c->ks))
        effect_replace(c, 2, (struct bytes[]){ BYTES("PING"), BYTES(AOF_MOVE_KEYS) });
    if (gone > 1)
        effect_replace(c, gone, effect);
    else
        effect_none(c);
}

static void take_names(struct moving *m)
{
    struct guard *g = dispatch_guard(node_dispatch(m->c->node));
    for (int i = 0; i < m->q->keys_n; i++) {
        struct guarded *name = guard_add(g, m->q->keys[i]);
        if (!name)
            continue; /* given twice */
        m->round[m->names_n] = m->names_n;
        m->names[m->names_n++] = name;
    }
    m->round_n = m->names_n;
}

static void done(struct moving *m)
{
    for (int i = 0; i < m->names_n; i++)
        if (m->names[i])
            guard_remove(dispatch_guard(node_dispatch(m->c->node)), m->names[i]);
    io_dialogue_close(m->peer);
    writer_buf_done(&m->requests);
    buf_done(&m->in);
    buf_done(&m->error);
}

void migrate_now(struct call *c, const struct migrate_request *q)
{
    struct moving m = { .c = c, .q = q, .version = RDB_VERSION, .in = BUF_INIT(BUF_UNLIMITED),
                        .error = BUF_INIT(BUF_UNLIMITED) };
    m.names = arena_array(c->arena, (size_t)q->keys_n, sizeof(struct guarded *));
    m.round = arena_array(c->arena, (size_t)q->keys_n, sizeof(*m.round));
    struct bytes *effect = arena_array(c->arena, (size_t)q->keys_n + 1, sizeof(*effect));
    int effect_n = 1;
    effect[0] = BYTES("DEL");
    writer_buf_init(&m.requests, 2);
    take_names(&m);
    if (dial(&m) && prove(&m) && greet(&m)) {
        do {
            ask_keys(&m);
        } while (hear_keys(&m, &effect, &effect_n));
    }
    delete_moved(c, effect_n, effect);
    if (m.error.n)
        resp_error(c->w, buf_bytes(&m.error));
    else
        resp_ok(c->w);
    done(&m);
    io_refresh_now(node_io(c->node));
}
