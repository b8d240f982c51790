/* Collects DOCTOR's facts about shared users and settings (see doctor_collect.h). */
#include "server/observe/doctor_collect.h"

#include <stdio.h>

#include "server/drivers/shared/shared.h"

static void count_finding(void *facts, enum shared_finding kind, const char *text)
{
    struct doctor_facts *f = facts;
    struct doctor_findings *findings = kind == SHARED_FAILURE ? &f->shared.failures : &f->shared.overrides;
    size_t used = strlen(findings->text);
    if (findings->n++ == findings->named && (!used || used + strlen(text) + strlen(". ") < sizeof(findings->text))) {
        (void)snprintf(findings->text + used, sizeof(findings->text) - used, "%s%s", used ? ". " : "", text);
        findings->named++;
    }
}

void collect_shared(struct doctor_collector *l, struct doctor_facts *f, usec_t now)
{
    memset(&f->shared, 0, sizeof(f->shared));
    shared_driver_findings(l->node, count_finding, f);
}
