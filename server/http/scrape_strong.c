/* The metrics of strong mode. A node with `strong no` has none of them. */
#include "server/http/scrape_inner.h"

#include "replication/strong.h"
#include "server/base/parts.h"
#include "server/drivers/replication/replication.h"

bool scrape_strong(struct scrape *s)
{
    static const struct family state = { "ouro_strong_state", GAUGE, "State in strong mode, in a label; always 1" };
    const struct replication *rep = node_replication(s->node);
    const struct repl *machine = replication_machine(rep);
    struct strong_view v;
    repl_strong_view(machine, replication_now(rep), &v);
    if (v.state == STRONG_OFF)
        return false;
    scrape_open(s, &state, 1, &(struct metrics_label){ "state", bytes_of_str(strong_state_name(v.state)) });
    metrics_count(&s->text, 1);
    s->headed = false;
    scrape_one(s, "ouro_strong_serving", GAUGE, "0 while strong mode rejects reads and writes on this node",
               !repl_strong_refusal(machine));
    scrape_one(s, "ouro_strong_members", GAUGE, "Full members of the shard, including the master", v.members);
    scrape_one(s, "ouro_strong_witnesses", GAUGE, "Witnesses in the membership", v.witnesses);
    scrape_one(s, "ouro_strong_witnesses_responding", GAUGE, "Witnesses in the membership that were heard recently",
               v.witnesses_heard);
    scrape_one(s, "ouro_strong_failover_possible", GAUGE, "1 if enough witnesses respond to replace the master",
               v.can_fail_over);
    scrape_one(s, "ouro_strong_lease_seconds", GAUGE, "Time until this node's lease expires",
               (double)v.lease_ms / 1000);
    scrape_one(s, "ouro_strong_drops_total", COUNTER, "Members that this node has removed from the shard",
               (double)v.drops);
    return false;
}
