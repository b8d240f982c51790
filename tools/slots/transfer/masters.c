/* See masters.h. */
#include "masters.h"

#include <stdlib.h>

bool masters_serve(struct fleet *f, void *context)
{
    (void)context;
    char reason[STOP_REASON_SIZE];
    for (int s = 0; s < SLOTS; s++)
        if (!f->owner[s])
            return fleet_pending(f, "slot %d has no owner in the cluster of %s", s, f->members[0]->address);
    EACH_MEMBER(f, m) {
        if (!m->slots)
            continue;
        if (!m->reachable)
            return fleet_pending(f, "a master is unreachable: %s", m->error);
        if (member_is_stopped(m, reason))
            return fleet_pending(f, "%s has stopped: %s", m->address, reason);
        if (m->replica || !m->state_ok || info_is(m->info, "loading", "1"))
            return fleet_pending(f, "%s is not serving requests as a master", m->address);
    }
    return true;
}

void masters_send(struct fleet *f, const char *command)
{
    EACH_MASTER(f, m) {
        remote_send(m->c, command);
        remote_flush(m->c);
    }
}

bool masters_succeed(struct fleet *f)
{
    bool ok = true;
    EACH_MASTER(f, m) {
        struct reply *r = member_reply(m);
        if (!r)
            ok = member_failed(m);
        reply_free(r);
    }
    return ok;
}

bool masters_do(struct fleet *f, const char *command)
{
    masters_send(f, command);
    return masters_succeed(f);
}

/* ---- Pausing writes ----
 *
 * A pause would also stop a gateway's transaction between two of its shards. So the masters first hold new transactions
 * and finish the others. Once writes are paused, no transaction is partly applied unless its home still counts it. */

static bool uses_transactions(const struct member *m)
{
    return info_number(m->info, "gateway_transactions") > 0 || info_number(m->info, "gateway_running_transactions") > 0;
}

static bool hold_transactions(struct fleet *f, int ms)
{
    bool ok = true;
    EACH_MASTER(f, m) {
        ok &= !uses_transactions(m) || member_do(m, "CLUSTER TRANSACTIONS HOLD %d", ms);
    }
    return ok;
}

static bool no_transaction_runs(struct fleet *f)
{
    bool none = true;
    masters_send(f, "INFO gateway");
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
    while (!no_transaction_runs(f)) {
        if (progress_now() > end || !fleet_continues(f))
            return false;
        progress_sleep(0.001);
    }
    return true;
}

bool masters_pause(struct fleet *f, int ms)
{
    char command[64];
    (void)snprintf(command, sizeof(command), "CLIENT PAUSE %d WRITE", ms);
    return masters_do(f, command) && no_transaction_runs(f);
}

void masters_unpause(struct fleet *f)
{
    masters_send(f, "CLIENT UNPAUSE");
    masters_finish_unpause(f);
}

void masters_finish_unpause(struct fleet *f)
{
    EACH_MASTER(f, m) {
        struct reply *r = member_reply(m);
        if (!r)
            progress_warn("cannot end the write pause before its timeout: %s", m->error);
        reply_free(r);
    }
    (void)hold_transactions(f, 0);
}

bool masters_update_info(struct fleet *f)
{
    EACH_MASTER(f, m) {
        if (!member_update_info(m))
            return false;
    }
    return true;
}

uint64_t masters_keys(struct fleet *f)
{
    uint64_t keys = 0;
    EACH_MASTER(f, m) {
        keys += (uint64_t)info_keys(m->info);
    }
    return keys;
}

int masters_last_db(struct fleet *f)
{
    long last = 0;
    EACH_MASTER(f, m) {
        for (const char *at = m->info; (at = strstr(at, "\ndb")); at++) {
            long db = strtol(at + 3, NULL, 10);
            last = db > last ? db : last;
        }
    }
    return (int)last;
}

uint64_t masters_persistent_keys(struct fleet *f, int db)
{
    uint64_t keys = 0;
    char name[16];
    (void)snprintf(name, sizeof(name), "db%d", db);
    EACH_MASTER(f, m) {
        const char *line = info_find(m->info, name), *expires = line ? strstr(line, ",expires=") : NULL;
        if (expires)
            keys += strtoull(line + strlen("keys="), NULL, 10) - strtoull(expires + strlen(",expires="), NULL, 10);
    }
    return keys;
}

void claims_parse(const char *nodes, uint8_t ret_claims[SLOTS])
{
    struct node_line line;
    struct slot_word w;
    memset(ret_claims, CLAIM_NONE, SLOTS);
    while (node_line_next(&nodes, &line)) {
        for (const char *at = line.slots; line.myself && !line.replica && node_line_slots(&at, &w);) {
            if (!w.direction)
                memset(ret_claims + w.first, CLAIM_OWNED, (size_t)w.last - (size_t)w.first + 1);
            else if (w.direction == '<' && !ret_claims[w.first])
                ret_claims[w.first] = CLAIM_IMPORTING;
        }
    }
}
