/* Promotes surviving replicas without an election (see replace.h). */
#include "replace.h"

/* A shard in strong mode gets this long to prove that it has every write, before it is forced. */
enum { PROOF_S = 5 };

static bool is_stopped(const struct member *m)
{
    char reason[STOP_REASON_SIZE];
    return member_is_stopped(m, reason);
}

static double offset_of(const struct member *m)
{
    return info_number(m->info, m->replica && !m->takeover_of[0] ? "slave_repl_offset" : "master_repl_offset");
}

static bool is_strong(const struct member *m)
{
    return info_find(m->info, "strong_serving") != NULL;
}

/* A replica outside strong mode would end the shard's guarantees, so it is the last resort. */
static bool is_better(const struct member *a, const struct member *b)
{
    if (a->takeover_of[0] || b->takeover_of[0]) /* That choice has been made. */
        return a->takeover_of[0];
    return is_strong(a) != is_strong(b) ? is_strong(a) : offset_of(a) > offset_of(b);
}

struct member *takeover_candidate(struct member *master)
{
    if (!master->slots || (master->reachable && !is_stopped(master)))
        return NULL;
    struct member *best = master->reachable ? master : NULL;
    EACH_MEMBER(master->fleet, m)
        if (m->reachable && m->master == master && (!best || is_better(m, best)))
            best = m;
    return best;
}

bool takeover_is_blocked(struct fleet *f)
{
    int shards = 0, lost = 0;
    bool pending = false;
    EACH_MEMBER(f, m) {
        shards += m->slots > 0;
        lost += shard_is_lost(m);
        pending |= m->reachable && m->takeover_of[0];
    }
    return pending && 2 * lost >= shards;
}

/* A blocked takeover counts, because waiting does not complete it. */
static bool shards_have_masters(struct fleet *f, void *context)
{
    (void)context;
    EACH_MEMBER(f, m) {
        const struct member *chosen = takeover_candidate(m);
        if (chosen && !(chosen->takeover_of[0] && f->o->takeover && takeover_is_blocked(f)))
            return fleet_pending(f, "the shard of %s has no working master", m->address);
    }
    return true;
}

/* Offsets of different histories cannot be compared, and a restart can reset them. */
static bool is_clear_choice(struct member *master, const struct member *chosen)
{
    EACH_MEMBER(master->fleet, m) {
        if (!m->reachable || member_shard(m) != master || m == chosen)
            continue;
        double committed = info_number(chosen->info, "strong_commit_offset");
        bool other_history =
            info_number(m->info, "strong_commit_offset") > committed && offset_of(m) < offset_of(chosen);
        if ((info_keys(m->info) > 0 && info_keys(chosen->info) == 0) ||
            (is_strong(chosen) && (committed < 0 || other_history)))
            return fleet_fail(m->fleet,
                              "cannot tell whether %s or %s has the newer data. Back up both, and then stop "
                              "the one that you do not want to use",
                              chosen->address, m->address);
    }
    return true;
}

static void describe(const struct member *master, const struct member *chosen)
{
    progress_step("Let %s take over the %d slot%s of %s with its %.0f key%s. %s", chosen->address,
                  PLURAL(master->slots), master == chosen ? "its stopped shard" : master->address,
                  PLURAL(info_keys(chosen->info)),
                  is_strong(chosen) ? "Writes are lost if it was not a member of the shard until the failure."
                                    : "Writes that it had not received are lost.");
    if (chosen->replica && info_number(chosen->info, "master_link_down_since_seconds") < 0)
        progress_warn("%s has not synced since it started, so its data may be old or missing", chosen->address);
}

/* Returns the only master if it has lost both other voters. Unless they are dead, they have replaced it. */
static struct member *deserted_master(struct fleet *f)
{
    struct member *master = NULL;
    EACH_MEMBER(f, m) {
        if (m->slots && !m->reachable)
            return NULL;
        master = m->slots ? m : master;
    }
    return fleet_has_majority(f) ? NULL : master;
}

static bool has_majority(struct fleet *f, void *context)
{
    (void)context;
    return fleet_has_majority(f) || fleet_pending(f, "the master still counts the dead nodes as voters");
}

/* In strong mode, such a master needs REPLICATION FORCE unless it is the only member, so it has to stop first. */
static bool can_be_forced(struct fleet *f, void *context)
{
    (void)context;
    const struct member *m = deserted_master(f);
    return !m || info_number(m->info, "strong_members") <= 1 || is_stopped(m) ||
           fleet_pending(f, "%s has not stopped its shard yet", m->address);
}

static bool may_have_other_writes(const struct member *m, const struct member *master)
{
    if (!m->reachable)
        return !m->outside && member_knows(master, m);
    return m != master && info_keys(m->info) > 0 &&
           !(m->master == master && info_is(m->info, "master_link_status", "up"));
}

static bool resumes_by_itself(struct member *m)
{
    struct reply *r = member_ask(m, "CONFIG GET strong-resume-after");
    bool resumes = r && r->elements && strcmp(reply_text(r, "strong-resume-after"), "never") != 0;
    reply_free(r);
    return resumes;
}

bool takeover_resume_survivor(struct fleet *f)
{
    struct member *master = deserted_master(f);
    if (!master || !is_strong(master))
        return true;
    EACH_MEMBER(f, m)
        if (may_have_other_writes(m, master))
            return true;
    if (!resumes_by_itself(master))
        return true;
    progress_step("Let %s continue with the only remaining copy. Writes that only the replaced nodes had are lost",
                  master->address);
    if (f->o->dry_run)
        return true;
    return fleet_wait(f, fleet_patience(f), can_be_forced, NULL) &&
           (!is_stopped(master) || member_do(master, "REPLICATION FORCE"));
}

static const char *obstacle(struct fleet *f)
{
    if (fleet_has_majority(f))
        return "a shard has not recovered automatically";
    EACH_MEMBER(f, m)
        if (m->has_seat)
            return "no master can serve and no replica can be elected without a majority of the voters";
    return "no replica can be elected without a majority of the masters";
}

bool takeover_offer(struct fleet *f)
{
    bool majority = fleet_has_majority(f);
    if (majority && !fleet_wait_at_most(f, casualties_patience(f), shards_have_masters, NULL))
        return false;
    EACH_MEMBER(f, m) {
        const struct member *chosen = takeover_candidate(m);
        if (chosen && !is_clear_choice(m, chosen))
            return false;
        if (chosen)
            describe(m, chosen);
    }
    const struct member *deserted = deserted_master(f);
    EACH_MEMBER(f, m)
        m->outside |= deserted && m->has_seat;
    if (deserted)
        progress_step("Let %s forget the other voters and continue alone. If they have elected another master, its "
                      "writes are lost.", deserted->address);
    return f->o->takeover || (!deserted && shards_have_masters(f, NULL)) ||
           fleet_fail(f,
                      "%s. Nothing was changed. Restart the dead nodes if you can. Otherwise, make sure that they "
                      "are down and not just cut off, and add --takeover. Writes that only they have will be lost",
                      obstacle(f));
}

static bool has_taken_over(struct fleet *f, void *context)
{
    const struct member *former = context;
    EACH_MEMBER(f, m) /* With an ownership map, it may need the takeovers of other shards. */
        if (strcmp(m->takeover_of, former->id) == 0)
            return true;
    EACH_MEMBER(f, m) {
        struct node_line line;
        struct slot_word w;
        for (const char *at = m->nodes; node_line_next(&at, &line);)
            if (strcmp(line.id, former->id) == 0 && node_line_slots(&line.slots, &w))
                return fleet_pending(f, "%s has not learned of the takeover yet", m->address);
    }
    return true;
}

/* The first takeover can restore the majority, so another replica may be elected at any moment. */
static bool promote(struct member *master, struct member *chosen)
{
    struct fleet *f = master->fleet;
    bool accepted = member_try(chosen, "CLUSTER FAILOVER TAKEOVER");
    if (is_strong(chosen))
        return true;
    if (!accepted && chosen->cause != CAUSE_NEEDS_REPLICA)
        return member_failed(chosen);
    return fleet_wait(f, casualties_patience(f), has_taken_over, master);
}

/* Seats are also the witnesses, so without their majority, no shard can ask for a proof. */
static int proof_s(struct fleet *f)
{
    EACH_MEMBER(f, m)
        if (m->has_seat && !fleet_has_majority(f))
            return 1;
    return PROOF_S;
}

bool takeover_run(struct fleet *f)
{
    if (!f->o->takeover)
        return true;
    bool deserted = deserted_master(f) != NULL;
    if (deserted && !fleet_wait(f, f->o->wait_s, can_be_forced, NULL))
        return false;
    EACH_MEMBER(f, m) {
        struct member *chosen = takeover_candidate(m);
        if (chosen && !chosen->takeover_of[0] && !m->reachable && !promote(m, chosen))
            return false;
    }
    if (!deserted && !fleet_wait_at_most(f, proof_s(f), shards_have_masters, NULL))
        return false;
    EACH_MEMBER(f, m) {
        struct member *chosen = takeover_candidate(m);
        if (!chosen || !is_stopped(chosen))
            continue;
        if (!is_clear_choice(m, chosen))
            return false;
        progress_step("Force %s to serve, although it cannot prove that it has every write", chosen->address);
        if (!member_try(chosen, "REPLICATION FORCE")) /* The shard may have resumed just now. */
            progress_warn("%s", chosen->error);
    }
    /* A master that forgets all seats forces a map without them. In strong mode, only FORCE does. */
    if (deserted && !(casualties_dismiss(f) && fleet_wait(f, casualties_patience(f), has_majority, NULL)))
        return false;
    return fleet_wait(f, casualties_patience(f), shards_have_masters, NULL);
}
