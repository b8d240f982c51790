/* Checks of DOCTOR: the cluster. */
#include "server/observe/doctor_facts.h"

#include <math.h>

#include "server/base/options.h"

static const char no_loads[] = "a master has not told its load: it is another server, or has just come";

static enum doctor_state cluster_down(const struct doctor_facts *f, struct doctor_words *w)
{
    enum { SLOTS = 16384 };
    if (!f->cluster || (!f->refuses && f->failed.slots == 0))
        return DOCTOR_FINE;
    const char *whose = f->refuses ? "Clients get CLUSTERDOWN" : "Commands on some keys fail";
    if (f->failed.slots) {
        doctor_cure(w, "start %s again, or on a replica of it: CLUSTER FAILOVER TAKEOVER", f->failed.name);
        return doctor_found(w, "%s: %u of %d slots belong to masters that failed, as %s.", whose, f->failed.slots,
                            SLOTS, f->failed.name);
    }
    if (f->owned < SLOTS) {
        if (f->owned)
            doctor_cure(w, "redis-cli --cluster fix %s", f->myself);
        else
            doctor_cure(w, "redis-cli --cluster create, with the addresses of all nodes");
        return doctor_found(w, "%s: %u of %d slots belong to no node.", whose, SLOTS - f->owned, SLOTS);
    }
    doctor_cure(w, "see in CLUSTER NODES which masters are away, and whether this machine reaches them");
    return doctor_found(w, "%s: this node does not reach most of the masters.", whose);
}

static enum doctor_state one_is_enough(const struct doctor_facts *f, struct doctor_words *w)
{
    enum { DAY_S = 24 * 3600 };
    if (!f->cluster || f->masters < 2)
        return DOCTOR_FINE;
    if (!f->load_known)
        return doctor_unknown(w, no_loads);
    if (f->calm_s < DAY_S)
        return DOCTOR_FINE;
    double times = fmin(1 / fmax(f->all_busy, 0.001), (double)f->memory_total / fmax(f->all_memory, 1));
    doctor_cure(w, "nothing urgent: CLUSTER LOAD shows the sum");
    return doctor_found(
        w,
        "One node with replicas would carry this load %.0f times. The cluster costs you %d processes, and "
        "commands on keys of several slots.",
        fmin(times, 1000), f->cluster_nodes);
}

static enum doctor_state heavy_slot(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->cluster || f->masters < 2)
        return DOCTOR_FINE;
    if (!f->load_known)
        return doctor_unknown(w, no_loads);
    if (f->heavy.slot < 0 || f->heavy.share * f->masters <= 1 || f->all_busy < 0.1)
        return DOCTOR_FINE;
    doctor_cure(w, "ouro-slots analyse %s --by cpu --slot %d", f->myself, f->heavy.slot);
    return doctor_found(w,
                        "Slot %d alone is %.0f %% of the load: more masters do not help. Split its hash tag; the tool "
                        "names it.",
                        f->heavy.slot, 100 * f->heavy.share);
}

static enum doctor_state uneven(const struct doctor_facts *f, struct doctor_words *w)
{
    const double most = 1.3, idle = 0.05, small = 100.0 * 1024 * 1024;
    if (!f->cluster || f->masters < 2 || f->replica)
        return DOCTOR_FINE;
    if (!f->load_known)
        return doctor_unknown(w, no_loads);
    double busy = f->all_busy / f->masters, memory = f->all_memory / f->masters;
    bool by_cpu = busy > idle && f->own_busy > most * busy, by_memory = memory > small && f->own_memory > most * memory;
    if (!by_cpu && !by_memory)
        return DOCTOR_FINE;
    doctor_cure(w, "ouro-slots plan %s --by %s", f->myself, by_cpu ? "cpu" : "memory");
    return doctor_found(w, "This node has %.1f times its share of the %s.",
                        by_cpu ? f->own_busy / busy : f->own_memory / memory, by_cpu ? "work" : "data");
}

static enum doctor_state no_replica(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->cluster || f->alone.slots == 0)
        return DOCTOR_FINE;
    if (f->alone.spare_port)
        doctor_cure(w, "redis-cli -h %s -p %d CLUSTER REPLICATE %s", f->alone.spare_host, f->alone.spare_port,
                    f->alone.id);
    else
        doctor_cure(w, "start a node, join it, and there: CLUSTER REPLICATE %s", f->alone.id);
    return doctor_found(w, "If %s dies, %u slots are gone: it has no replica, though others have.", f->alone.name,
                        f->alone.slots);
}

static enum doctor_state same_host(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->cluster || f->same_host.slots == 0)
        return DOCTOR_FINE;
    if (!f->same_host.elsewhere)
        return doctor_unknown(w, "all nodes have one address");
    doctor_cure(w, "CLUSTER REPLICATE on a node of another host, so that masters and replicas lie crosswise");
    return doctor_found(w, "If %s dies, %u slots are gone: a master and all its replicas are there.", f->same_host.host,
                        f->same_host.slots);
}

static enum doctor_state slot_stuck(const struct doctor_facts *f, struct doctor_words *w)
{
    enum { LONG_S = 600 };
    if (!f->cluster || f->stuck.slot < 0 || f->stuck.still < LONG_S)
        return DOCTOR_FINE;
    /* Without a key here the move has not begun, or is over for this node: nothing gets lost. */
    if (f->stuck.importing && f->stuck.keys == 0)
        doctor_cure(w, "CLUSTER SETSLOT %d STABLE", f->stuck.slot);
    else
        doctor_cure(w, "redis-cli --cluster fix %s", f->myself);
    return doctor_found(
        w,
        "Slot %d hangs between two nodes for %s: it is %s %s, and no key moves. Commands on several of its "
        "keys get TRYAGAIN.",
        f->stuck.slot, doctor_time(f->stuck.still).s, f->stuck.importing ? "imported from" : "migrating to",
        f->stuck.peer);
}

static enum doctor_state bus_closed(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->cluster || !f->bus.name[0])
        return DOCTOR_FINE;
    doctor_cure(w, "open port %d between the nodes, or set cluster-announce-bus-port", f->bus.port);
    return doctor_found(w,
                        "Node %s can't be reached on port %d, the cluster's bus: it can't join, or counts as failed.",
                        f->bus.name, f->bus.port);
}

static enum doctor_state announce(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->cluster || !f->announce.told[0])
        return DOCTOR_FINE;
    if (f->announce.used[0])
        doctor_cure(w, "CONFIG SET cluster-announce-ip %s", f->announce.used);
    else
        doctor_cure(w, "CONFIG SET cluster-announce-ip, to the address that clients use");
    return doctor_found(w, "Clients are sent to %s, which %s can't reach.", f->announce.told, f->announce.client);
}

static enum doctor_state crossslot(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->cluster)
        return DOCTOR_FINE;
    if (f->ten.minutes < 10)
        return doctor_unknown(w, "the history has less than 10 minutes yet");
    double errors = (double)f->ten.mean[SERIES_CROSSSLOT], commands = (double)f->ten.mean[SERIES_COMMANDS];
    if (errors <= 0.001 * (commands + errors))
        return DOCTOR_FINE;
    doctor_cure(w, "CLUSTER EXPLAIN, with one of them behind it");
    return doctor_found(
        w,
        "%s requests an hour fail with CROSSSLOT, because their keys are in several slots. A common hash "
        "tag keeps keys together.",
        doctor_count(errors * 3600).s);
}

const struct doctor_check doctor_cluster_checks[CLUSTER_CHECKS] = {
    { "cluster-down", DOCTOR_ERROR, cluster_down,
      "cluster_state is fail, or a master failed and nobody has its slots" },
    { "one-is-enough", DOCTOR_NOTE, one_is_enough,
      "all masters together use less than half a core and half a machine's memory, for 24 h" },
    { "heavy-slot", DOCTOR_WARNING, heavy_slot,
      "one slot has more of the load than a master's share, from 10 % busy on" },
    { "uneven", DOCTOR_NOTE, uneven,
      "this master has more than 1.3 times the mean of time (from 5 %) or memory (from 100 MB)" },
    { "no-replica", DOCTOR_WARNING, no_replica, "a master with slots has no replica, while others have" },
    { "same-host", DOCTOR_WARNING, same_host, "a master and all its replicas have one address" },
    { "slot-stuck", DOCTOR_ERROR, slot_stuck, "a slot is migrating or importing for 10 min, and no key moves" },
    { "bus-closed", DOCTOR_ERROR, bus_closed,
      "a node does not answer on its bus port, though it lives or was just named" },
    { "announce", DOCTOR_ERROR, announce, "clients are told an address that they can't reach" },
    { "crossslot", DOCTOR_NOTE, crossslot, "more than 1 in 1,000 commands fails with CROSSSLOT" },
};
