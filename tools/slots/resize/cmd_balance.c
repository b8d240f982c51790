/* ouro-slots balance: plans a rebalance from the current load, shows it and runs it. */
#include "common/memory/alloc.h"
#include "mover.h"
#include "tools/slots/commands.h"

static void show_shares(const struct mover *v, const struct transfer *list, int n)
{
    struct fleet *f = v->fleet;
    enum metric by = f->o->by;
    double total = 0;
    for (int s = 0; s < SLOTS; s++)
        total += v->loads[s].of[by];
    EACH_MEMBER(f, m) {
        double before = 0, change = 0;
        for (int s = 0; s < SLOTS; s++)
            before += f->owner[s] == m ? v->loads[s].of[by] : 0;
        for (int i = 0; i < n; i++)
            change += v->loads[list[i].slot].of[by] * ((list[i].to == m) - (list[i].from == m));
        if (m->slots && total > 0)
            progress_step("%s has %.1f%% of the load by %s and will have %.1f%%", m->address, 100 * before / total,
                          metric_names[by], 100 * (before + change) / total);
        else if (m->reachable && !m->replica && !m->slots && !m->only_votes)
            progress_warn("%s has no slots and gets none; use 'ouro-slots add' to move some to it", m->address);
    }
    if (total <= 0)
        progress_warn("the cluster has no load by %s", metric_names[by]);
}

int cmd_balance(const struct options *o)
{
    progress_start(o, true);
    struct fleet *f = fleet_new(o);
    struct mover *v = mover_new(f);
    int n = 0;
    struct transfer *list = fleet_open(f) && rebalance_prepare(v) ? rebalance_plan(v, NULL, NULL, &n) : NULL;
    if (list) {
        show_shares(v, list, n);
        rebalance_describe(v, list, n);
        if (!o->dry_run)
            (void)mover_run(v, list, n);
    }
    progress_count("slots", v->done);
    progress_count("keys", v->keys);
    int code =
        progress_finish(fleet_error(f), "Done. Moved %d slot%s with %.0f key%s.", PLURAL(v->done), PLURAL(v->keys));
    mem_free(list);
    mem_free(v);
    fleet_free(f);
    return code;
}
