/* What a full sync discards (see discards.h). The guard has allowed the sync by then, so this decides nothing. */
#include "replication/discards.h"

#include "replication/inner.h"

/* Returns the last offset that both histories have, or -1 if they share no segment. */
static int64_t fork_offset(const struct lineage *master, const struct lineage *ours)
{
    for (int i = master->n - 1; i >= 0; i--) {
        const struct lineage_segment *own = lineage_find(ours, bytes_of_str(master->v[i].id));
        if (own)
            return own->end < master->v[i].end ? own->end : master->v[i].end;
    }
    return -1;
}

struct repl_discards repl_discards(const struct repl *r)
{
    const struct repl_discards nothing = { REPL_DISCARDS_NOTHING, 0 };
    const struct repl_discards all = { REPL_DISCARDS_ALL, 0 };
    const struct master_report *report = &r->link.report;
    if (r->env.keys == 0)
        return nothing;
    if (r->strong.on && !r->strong.may_be_ahead) /* The master has every write that was acknowledged. */
        return nothing;
    if (!report->has_lineage && report->lineage.n == 0) { /* It is another server, and the guard has not asked it. */
        struct bytes id = bytes_of_str(r->link.full_id.hex);
        return bytes_is(id, r->id.hex) || history_knows(r, id, 0) ? nothing : all;
    }
    struct lineage ours;
    repl_history(r, &ours);
    if (lineage_judge(&report->lineage, &ours, NULL) == LINEAGE_KEPT)
        return nothing;
    int64_t shared = fork_offset(&report->lineage, &ours);
    if (shared < 0)
        return all;
    if (r->strong.unwritten_from && shared + 1 >= r->strong.unwritten_from)
        return nothing; /* A master in doubt appends lines of the protocol, but no write of a client. */
    int64_t bytes = history_offset(r) - shared;
    return (struct repl_discards){ REPL_DISCARDS_BRANCH, bytes > 0 ? bytes : 0 };
}
