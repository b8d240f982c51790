/* Gives all slots to a standalone server that has restarted in cluster mode on its own files (see ensure.h).
 *
 * Such a node claims only the slots of its keys. It gets the others in one command and before it meets another node,
 * so an interrupted run never leaves a state that looks like a cluster with a lost shard. */
#include "common/memory/alloc.h"
#include "ensure.h"

/* A node that has been in a cluster has seen an epoch, and its keys may be only a part of that cluster's data. */
static bool is_former_standalone(struct member *m)
{
    if (!m->reachable || m->slots == SLOTS || info_keys(m->info) == 0)
        return false;
    struct reply *state = member_ask(m, "CLUSTER INFO");
    bool is_new = state && info_is(state->str, "cluster_current_epoch", "0");
    reply_free(state);
    return is_new;
}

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

enum outcome conversion_ensure(const struct roster *r, struct fleet *f)
{
    struct member *m = f->members[0];
    if (f->n != 1 || !is_former_standalone(m))
        return OUTCOME_DONE;
    EACH_LISTED(r, l) /* A silent node could have the rest of the data. */
        if (l->state == LISTED_SILENT) {
            (void)member_failed(&l->probe);
            return OUTCOME_WAIT;
        }
    if (!fleet_lock(f))
        return OUTCOME_WAIT;
    progress_step("Give all slots to %s, which has the %.0f key%s of a standalone server", m->address,
                  PLURAL(info_keys(m->info)));
    if (!f->o->dry_run)
        return claim_other_slots(m) ? OUTCOME_PROGRESS : OUTCOME_WAIT;
    for (int s = 0; s < SLOTS; s++)
        f->owner[s] = m;
    m->slots = SLOTS;
    return OUTCOME_DONE;
}
