/* The metrics of the gateway. A node that takes no part in it has none of them. */
#include "server/http/scrape_inner.h"

#include <stdio.h>

#include "server/observe/gateway_report.h"

bool scrape_gateway(struct scrape *s)
{
    struct gateway_report r;
    if (!gateway_report_read(s->node, &r))
        return false;
    for (const struct gateway_field *field = gateway_fields; field->name; field++) {
        char name[64];
        (void)snprintf(name, sizeof(name), "ouro_gateway_%s%s", field->name, field->is_counter ? "_total" : "");
        scrape_one(s, name, field->is_counter ? COUNTER : GAUGE, field->help, (double)gateway_field_value(field, &r));
    }
    scrape_one(s, "ouro_gateway_oldest_lock_seconds", GAUGE, "Age of the oldest lock", (double)r.oldest_lock_ms / 1000);
    return false;
}
