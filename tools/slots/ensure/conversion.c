/* Gives all slots to a standalone server that has restarted in cluster mode on its own files (see ensure.h).
 *
 * Such a node claims only the slots of its keys. It gets the others in one command and before it meets another node,
 * so an interrupted run never leaves a state that looks like a cluster with a lost shard. Its former replicas
 * are then emptied, so that they can join like new nodes. */
#include <stdlib.h>

#include "common/memory/alloc.h"
#include "ensure.h"
#include "tools/slots/settings/directives.h"
#include "tools/slots/settings/omissions.h"

static bool claim_other_slots(struct member *m)
{
    struct {
        struct bytes words[SLOTS + 2];
        char numbers[SLOTS][8];
    } *command = mem_alloc(sizeof(*command));
    int n = 0;
    command->words[n++] = BYTES("CLUSTER");
    command->words[n++] = BYTES("ADDSLOTS");
    for (int s = 0; s < SLOTS; s++) {
        (void)snprintf(command->numbers[s], sizeof(command->numbers[s]), "%d", s);
        if (!m->fleet->owner[s])
            command->words[n++] = bytes_of_str(command->numbers[s]);
    }
    bool ok = member_try_words(m, n, command->words) || member_failed(m);
    mem_free(command);
    return ok;
}

/* An older gateway reports the run ID of its node as its own. */
static bool is_listed(const struct roster *r, const struct member *server)
{
    EACH_LISTED(r, l)
        if (strcmp(server->run_id, l->probe.run_id) == 0 ||
            info_is(server->info, "gateway_node_run_id", l->probe.run_id))
            return true;
    return false;
}

/* The master of a former replica may have later writes and still accept more, even if it does not answer here. That
 * includes the successor of a server that has handed over at its shutdown. */
static bool has_unlisted_master(const struct roster *r, struct member *m)
{
    struct reply *directive = member_ask(m, "CONFIG GET replicaof");
    char host[256], port[8];
    bool was_replica = directive && sscanf(reply_text(directive, "replicaof"), "%255s %7[0-9]", host, port) == 2;
    reply_free(directive);
    if (!was_replica)
        return false;
    struct fleet *probe = fleet_new(m->fleet->o);
    probe->group = true;
    const struct member *master = group_server(probe, host, (int)strtol(port, NULL, 10));
    const char *state = !master || !master->reachable ? "does not answer"
                        : member_is_converted(master) ? (is_listed(r, master) ? NULL : "is not listed")
                        : master->replica             ? "is still a standalone replica"
                                                      : "is still a standalone master";
    if (state)
        (void)fleet_fail(m->fleet, "%s was a replica of %s:%s, which %s. Convert that server too and list it, or "
                                   "remove 'replicaof' and restart this node to make a separate cluster of its copy",
                         m->address, host, port, state);
    fleet_free(probe);
    return state != NULL;
}

static bool is_monitored(const struct roster *r, struct fleet *f)
{
    struct omission o;
    EACH_LISTED(r, l)
        if (l->state != LISTED_SILENT && omission_of_sentinel(&l->probe, &o))
            return !fleet_fail(f, "%s: %s First %s", l->probe.address, o.text, o.fix);
    return false;
}

static bool give_all_slots(struct member *m)
{
    struct fleet *f = m->fleet;
    progress_step("Give all slots to %s, which has %.0f key%s but belongs to no cluster", m->address,
                  PLURAL(info_keys(m->info)));
    if (!f->o->dry_run)
        return claim_other_slots(m);
    for (int s = 0; s < SLOTS; s++)
        f->owner[s] = m;
    m->slots = SLOTS;
    return true;
}

static bool empty_former_replicas(const struct roster *r, const struct fleet *f)
{
    EACH_LISTED(r, l) {
        if (!l->original)
            continue;
        progress_step("Empty the former replica %s, because %s has all of its data", l->probe.address,
                      l->original->probe.address);
        if (!f->o->dry_run && !former_replica_empty(l))
            return false;
    }
    return true;
}

bool conversion_is_pending(const struct fleet *f)
{
    struct member *m = f->members[0];
    return f->n == 1 && m->reachable && info_keys(m->info) > 0 && member_has_never_joined(m);
}

/* The applications of a converted server expect its latency, so only the operator may change that. A node that has lost
 * nodes.conf looks the same, so the message must hold for both. */
void conversion_suggest_strong(struct fleet *f)
{
    const struct member *m = f->members[0];
    if (f->n < 3 || f->o->cache || !m->reachable || info_find(m->info, "strong_serving") ||
        !info_is(m->info, "maxmemory_policy", "noeviction"))
        return;
    struct buf options = BUF_INIT(BUF_UNLIMITED);
    connection_append_options(&options, &f->o->server);
    progress_step("Strong mode stays off, because the cluster was formed from existing data. To make sure that a "
                  "failover loses no acknowledged write, at the cost of a round trip for each, run: ouro-slots config "
                  "%s set %s" DIRECTIVES_BESIDE_STRONG "%s && ouro-slots config %s set strong yes%s",
                  m->address, info_is(m->info, "aof_enabled", "1") ? "" : "appendonly yes ", buf_cstr(&options),
                  m->address, buf_cstr(&options));
    buf_done(&options);
}

enum outcome conversion_ensure(const struct roster *r, struct fleet *f)
{
    struct member *m = f->members[0];
    bool is_converted = conversion_is_pending(f);
    bool lacks_slots = is_converted && m->slots < SLOTS, has_copies = false;
    EACH_LISTED(r, l)
        has_copies |= l->original != NULL;
    if (is_converted && is_monitored(r, f))
        return OUTCOME_REFUSED;
    if (!lacks_slots && !has_copies)
        return OUTCOME_DONE;
    EACH_LISTED(r, l) /* A silent node could have the rest of the data. */
        if (l->state == LISTED_SILENT) {
            (void)member_failed(&l->probe);
            return OUTCOME_WAIT;
        }
    if (lacks_slots && has_unlisted_master(r, m))
        return OUTCOME_REFUSED;
    if (!fleet_lock(f) || (lacks_slots && !give_all_slots(m)))
        return OUTCOME_WAIT;
    if (!empty_former_replicas(r, f))
        return OUTCOME_REFUSED;
    return f->o->dry_run ? OUTCOME_DONE : OUTCOME_PROGRESS;
}
