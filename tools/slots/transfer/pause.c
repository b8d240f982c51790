/* See pause.h.
 *
 * Ouro keeps the pauses of different owners apart. On Redis, Valkey and earlier releases, CLIENT UNPAUSE ends all
 * pauses, so it is sent only if the server was not paused before, and its statistics show no other CLIENT PAUSE since.
 *
 * A pause would also stop a gateway's transaction between two of its shards. So the masters first hold new transactions
 * and finish the others. Once writes are paused, no transaction is partly applied unless its home still counts it. */
#include "pause.h"

#include <stdlib.h>

#include "common/clock.h"
#include "pieces.h"

enum { BRIEF_MS = 20000 }; /* A longer pause must be ended even if it is unknown whether another one exists. */

enum other_pause { OTHER_PAUSE_UNKNOWN, OTHER_PAUSE_NONE, OTHER_PAUSE_EXISTS };

struct pause {
    int ms; /* of our pause, or 0 */
    enum other_pause other;
    uint64_t pauses, unpauses; /* the calls that the server reports if no other client makes any */
};

/* A process pauses only one fleet at a time. */
static struct pause *pause_of(const struct member *m)
{
    static struct pause pauses[FLEET_MAX];
    return &pauses[member_index(m)];
}

/* ---- Transactions ---- */

static bool uses_transactions(const struct member *m)
{
    return info_number(m->info, "gateway_transactions") > 0 || info_number(m->info, "gateway_running_transactions") > 0;
}

static bool hold_transactions(struct fleet *f, int ms)
{
    bool ok = true;
    EACH_MASTER(f, m) {
        if (uses_transactions(m))
            remote_send(m->c, "CLUSTER TRANSACTIONS HOLD %d", ms);
        if (m->c)
            remote_flush(m->c);
    }
    EACH_MASTER(f, m) {
        struct reply *r = uses_transactions(m) ? member_reply(m) : NULL;
        if (!r && uses_transactions(m))
            ok = member_failed(m);
        reply_free(r);
    }
    return ok;
}

/* Reads the replies to INFO gateway. */
static bool no_transaction_runs(struct fleet *f)
{
    bool none = true;
    EACH_MASTER(f, m) {
        struct reply *info = member_reply(m);
        if (!info)
            none = member_failed(m);
        else if (info_number(info->str, "gateway_running_transactions") > 0)
            none = fleet_pending(f, "%s has unfinished transactions; see CLUSTER TRANSACTIONS there", m->address);
        reply_free(info);
    }
    return none;
}

bool masters_finish_transactions(struct fleet *f)
{
    enum { HOLD_S = 2 };
    double end = progress_now() + HOLD_S;
    if (!hold_transactions(f, HOLD_S * 1000))
        return false;
    for (; progress_now() < end && fleet_continues(f); progress_sleep(0.001)) {
        masters_send(f, "INFO gateway");
        if (no_transaction_runs(f))
            return true;
    }
    return false;
}

/* ---- Servers without owners ---- */

static bool has_owners(const struct member *m)
{
    return info_find(m->info, "paused_owners") != NULL;
}

static uint64_t count_calls(const char *info, const char *field)
{
    const char *line = info_find(info, field);
    return line && strncmp(line, "calls=", 6) == 0 ? strtoull(line + 6, NULL, 10) : 0;
}

/* A write pause delays PFCOUNT, which changes nothing if its key does not exist. Without a pause, its reply is sent
 * with that of the preceding command, and so before the end of another round trip. */
static enum other_pause probe(struct member *m)
{
    int slot = 0;
    while (slot < SLOTS - 1 && m->fleet->owner[slot] != m)
        slot++;
    char key[PIECES_NAME_SIZE];
    struct remote *c = member_connect(m);
    if (!c)
        return OTHER_PAUSE_UNKNOWN;
    remote_send(c, "PING");
    remote_send(c, "PFCOUNT %s", pieces_name(slot, key));
    reply_free(remote_reply(c, NULL));
    (void)member_try(m, "INFO gateway");
    struct bytes reply;
    remote_poll(&c, 1, 0);
    bool answered = remote_take(c, &reply);
    enum other_pause found = answered ? OTHER_PAUSE_NONE : OTHER_PAUSE_EXISTS;
    if (answered ? reply.p[0] == '-' : c->fault.kind != FAULT_NONE)
        found = OTHER_PAUSE_UNKNOWN;
    remote_close(c);
    return found;
}

static void look_for_other_pause(struct member *m)
{
    if (pause_of(m)->ms || has_owners(m))
        return;
    struct reply *stats = member_ask(m, "INFO commandstats");
    pause_of(m)->pauses = stats ? count_calls(stats->str, "cmdstat_client|pause") : 0;
    pause_of(m)->unpauses = stats ? count_calls(stats->str, "cmdstat_client|unpause") : 0;
    reply_free(stats);
    struct reply *clients = member_ask(m, "INFO clients");
    if (clients && info_find(clients->str, "paused_actions"))
        pause_of(m)->other = info_is(clients->str, "paused_actions", "none") ? OTHER_PAUSE_NONE : OTHER_PAUSE_EXISTS;
    else
        pause_of(m)->other = probe(m);
    reply_free(clients);
}

/* Reads the reply to INFO commandstats, and returns false if another client has sent CLIENT UNPAUSE. */
static bool read_other_calls(struct member *m)
{
    struct reply *stats = member_reply(m);
    bool held = !stats || count_calls(stats->str, "cmdstat_client|unpause") == pause_of(m)->unpauses;
    if (stats && count_calls(stats->str, "cmdstat_client|pause") > pause_of(m)->pauses)
        pause_of(m)->other = OTHER_PAUSE_EXISTS;
    reply_free(stats);
    return held;
}

static bool may_unpause(const struct member *m)
{
    return has_owners(m) || pause_of(m)->other == OTHER_PAUSE_NONE ||
           (pause_of(m)->other == OTHER_PAUSE_UNKNOWN && pause_of(m)->ms > BRIEF_MS);
}

/* ---- Pausing ---- */

static const char *owner_name(const struct fleet *f)
{
    static char name[48];
    if (!name[0]) {
        uint32_t token;
        clock_random(&token, sizeof(token));
        (void)snprintf(name, sizeof(name), "ouro-slots-%s-%08x", f->o->command, token);
    }
    return name;
}

static void send_pause(struct member *m, int ms)
{
    remote_send(m->c, has_owners(m) ? "CLIENT PAUSE %d WRITE OWNER %s" : "CLIENT PAUSE %d WRITE", ms,
                owner_name(m->fleet));
    pause_of(m)->ms = ms;
    pause_of(m)->pauses++;
}

bool replica_pause(struct member *m, int ms)
{
    look_for_other_pause(m);
    if (!m->c)
        return false;
    send_pause(m, ms);
    struct reply *r = member_reply(m);
    bool paused = r != NULL;
    reply_free(r);
    return paused;
}

bool masters_pause(struct fleet *f, int ms)
{
    EACH_MASTER(f, m)
        look_for_other_pause(m);
    EACH_MASTER(f, m)
        send_pause(m, ms);
    masters_send(f, "INFO gateway");
    bool paused = masters_succeed(f);
    return no_transaction_runs(f) && paused;
}

/* Sends a command, whose only argument can be the owner, to the paused nodes of one kind. */
static void send_to_paused(struct fleet *f, bool with_owners, const char *command)
{
    EACH_MEMBER(f, m) {
        if (!pause_of(m)->ms || !m->c || has_owners(m) != with_owners)
            continue;
        remote_send(m->c, command, owner_name(f));
        remote_flush(m->c);
    }
}

bool masters_unpause(struct fleet *f)
{
    bool held = true;
    send_to_paused(f, true, "CLIENT UNPAUSE OWNER %s");
    send_to_paused(f, false, "INFO commandstats");
    EACH_MEMBER(f, m) {
        if (!pause_of(m)->ms || has_owners(m))
            continue;
        held &= read_other_calls(m);
        if (!may_unpause(m) && pause_of(m)->ms > BRIEF_MS)
            progress_warn("%s stays paused, because another client has paused it too", m->address);
        pause_of(m)->ms = may_unpause(m) ? pause_of(m)->ms : 0;
    }
    send_to_paused(f, false, "CLIENT UNPAUSE");
    EACH_MEMBER(f, m) {
        struct reply *r = pause_of(m)->ms ? member_reply(m) : NULL;
        if (!r && pause_of(m)->ms)
            progress_warn("cannot end the write pause before its timeout: %s", m->error);
        held &= !r || r->type != REPLY_INTEGER || r->integer == 1;
        reply_free(r);
        pause_of(m)->ms = 0;
    }
    (void)hold_transactions(f, 0);
    return held;
}
