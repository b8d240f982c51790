/* Collects DOCTOR's facts about the gateway (see doctor_collect.h). */
#include "server/observe/doctor_collect.h"

#include <stdio.h>

#include "server/base/parts.h"
#include "server/gateway/tx/driver.h"
#include "server/observe/gateway_report.h"

enum { MINUTE_US = 60 * 1000000 };

static void keep_oldest_script(void *context, const struct tx_view *view)
{
    struct tx_view *oldest = context;
    if (view->script.n && view->since < oldest->since)
        *oldest = *view;
}

static void collect_oldest_script(struct node *node, struct doctor_facts *f)
{
    msec_t now = io_now_wall(node_io(node)) / 1000;
    struct tx_view oldest = { .since = now };
    char name[SCRIPT_NAME_SIZE] = "";
    tx_each(tx_driver_machine(node), keep_oldest_script, &oldest);
    if (oldest.script.n)
        program_script_name(node, oldest.script, name);
    doctor_copy_name(f->gateway.script, bytes_of_str(name));
    (void)snprintf(f->gateway.script_id, sizeof(f->gateway.script_id), TX_ID_FORMAT, oldest.term, oldest.number);
    f->gateway.script_s = (double)(now - oldest.since) / 1000;
}

/* Finds the most frequent kind that a hash tag would avoid. Its `command` is NULL if there is none. */
static void find_taggable(const struct cross_shard_stats *cross_shard_stats, struct cross_shard_kind *ret)
{
    struct cross_shard_kind c;
    ret->command = NULL;
    for (int rank = 0; !ret->command && cross_shard_stats_get(cross_shard_stats, rank, &c); rank++)
        if (c.remedy != CROSS_SHARD_UNRELATED)
            *ret = c;
}

void collect_gateway(struct doctor_collector *l, struct doctor_facts *f, usec_t now)
{
    struct gateway_tracking *t = &l->gateway;
    struct gateway_report r;
    if (!gateway_report_read(l->node, &r)) {
        memset(&f->gateway, 0, sizeof(f->gateway));
        return;
    }
    (void)snprintf(f->gateway.link_error, sizeof(f->gateway.link_error), "%s",
                   r.forwarding.link_error ? r.forwarding.link_error : "");
    f->gateway.lock_s = (double)r.oldest_lock_ms / 1000;
    f->gateway.lock_coordinator = r.oldest_lock_coordinator;
    collect_oldest_script(l->node, f);
    f->gateway.broken = r.transactions.broken;
    f->gateway.stopped = r.programs.stopped_scripts;
    if (now - t->since < MINUTE_US)
        return;
    f->gateway.spanning = r.forwarding.spanning - t->spanning;
    f->gateway.open_runs = r.programs.open_runs - t->open_runs;
    f->gateway.contained_runs = r.programs.contained_runs - t->contained_runs;
    *t = (struct gateway_tracking){ now, r.forwarding.spanning, r.programs.open_runs, r.programs.contained_runs };
    doctor_copy_name(f->gateway.escaped_script, bytes_of_str(r.programs.last_escaped_script));
    find_taggable(r.programs.escapes, &f->gateway.escape);
    doctor_copy_name(f->gateway.open_script, bytes_of_str(r.programs.last_open_script));
    find_taggable(r.programs.cross_shard_stats, &f->gateway.cross_shard);
}
