/* Checks of DOCTOR: shared users and settings. */
#include "server/observe/doctor_facts.h"

static enum doctor_state describe(const struct doctor_findings *findings, struct doctor_words *w)
{
    if (findings->n == findings->named)
        return doctor_found(w, "%s.", findings->text);
    return doctor_found(w, "%s. CLUSTER SHARED lists %u more.", findings->text, findings->n - findings->named);
}

static enum doctor_state failure(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->shared.failures.n)
        return DOCTOR_FINE;
    doctor_fix(w, "remove the cause; then repeat the change if it could not be applied");
    return describe(&f->shared.failures, w);
}

static enum doctor_state override(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->shared.overrides.n)
        return DOCTOR_FINE;
    doctor_fix(w, "run CONFIG REWRITE or ACL SAVE, or use the reset action of ouro-slots config or acl");
    return describe(&f->shared.overrides, w);
}

const struct doctor_check doctor_shared_checks[SHARED_CHECKS] = {
    { "shared-failure", DOCTOR_WARNING, failure, "this node cannot apply or save a shared user or setting" },
    { "shared-override", DOCTOR_NOTE, override, "a shared user or setting overrides a line of this node's files" },
};
