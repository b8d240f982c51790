/* Collects DOCTOR's facts about the gateway (see doctor_collect.h). */
#include "server/observe/doctor_collect.h"

#include <stdio.h>

#include "server/observe/gateway_report.h"

enum { MINUTE_US = 60 * 1000000 };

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
    f->gateway.lock_home = r.oldest_lock_home;
    f->gateway.broken = r.transactions.broken;
    f->gateway.stopped = r.programs.stopped_scripts;
    if (now - t->since < MINUTE_US)
        return;
    f->gateway.spanning = r.forwarding.spanning - t->spanning;
    f->gateway.open_runs = r.programs.open_runs - t->open_runs;
    *t = (struct gateway_tracking){ now, r.forwarding.spanning, r.programs.open_runs };
    doctor_copy_name(f->gateway.open_script, bytes_of_str(r.programs.last_open_script));
    f->gateway.crossing.command = NULL;
    struct crossing c;
    for (int rank = 0; !f->gateway.crossing.command && crossings_get(r.programs.crossings, rank, &c); rank++)
        if (c.remedy != CROSSING_UNRELATED)
            f->gateway.crossing = c;
}
