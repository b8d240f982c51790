/* Decides whether a failed import may start over (see import.h).
 *
 * Starting over deletes the target's keys, so it must be certain that the source can provide all of them again. That is
 * not so if other clients have written to the target, or if a master of the source has restarted. */
#include <stdlib.h>

#include "import.h"

/* ---- Other writers ---- */

static uint64_t count_writes(const struct reply *commands, const char *statistics, bool with_flushes)
{
    uint64_t calls = 0;
    for (size_t i = 0; i < commands->elements; i++) {
        const char *name = commands->element[i]->str;
        if (!name || (!with_flushes && strncmp(name, "flush", 5) == 0) || strncmp(name, "function", 8) == 0)
            continue;
        char field[80];
        (void)snprintf(field, sizeof(field), "\ncmdstat_%s:calls=", name);
        const char *at = strstr(statistics, field), *failed = at ? strstr(at, ",failed_calls=") : NULL;
        calls += failed ? strtoull(at + strlen(field), NULL, 10) - strtoull(strchr(failed, '=') + 1, NULL, 10) : 0;
    }
    return calls;
}

int64_t import_count_writes(struct import *im, struct member *m, bool with_flushes)
{
    struct target_watch *w = &im->watch;
    w->commands = w->commands ? w->commands : member_ask(m, "ACL CAT write");
    struct reply *info = w->commands ? member_ask(m, "INFO commandstats replication") : NULL;
    bool known = info && info_is(info->str, "role", "master");
    int64_t calls = known ? (int64_t)count_writes(w->commands, info->str, with_flushes) : -1;
    reply_free(info);
    return calls;
}

/* Flushes and function libraries do not go through the loader, so they are not counted. */
void import_watch_target(struct import *im)
{
    struct target_watch *w = &im->watch;
    EACH_MASTER(im->target, m) {
        int64_t calls = import_count_writes(im, m, false);
        if (calls < 0)
            continue;
        struct keyset_item *last = keyset_find(&w->calls, 0, bytes_of_str(m->run_id));
        w->writes += last && calls > last->number ? (uint64_t)(calls - last->number) : 0;
        keyset_add(&w->calls, 0, bytes_of_str(m->run_id))->number = calls;
    }
    w->has_other_writers |= w->writes > im->loader.sent;
}

/* ---- The source ---- */

static bool source_has_restarted(const struct import *im)
{
    for (int i = 0; i < im->n; i++) {
        const struct member *m = im->shards[i].master;
        if (m->slots && strcmp(m->run_id, im->shards[i].run_id) != 0)
            return true;
    }
    return false;
}

struct calm {
    struct import *import;
    double seconds, since;
    uint64_t view;
};

static bool source_has_settled(struct fleet *f, void *context)
{
    struct calm *c = context;
    bool steady = import_source_is_readable(c->import);
    if (!steady || !c->since || f->owner[0]->view != c->view)
        c->since = progress_now();
    c->view = steady ? f->owner[0]->view : 0;
    return steady && (progress_now() - c->since >= c->seconds || fleet_pending(f, "the source may still be changing"));
}

bool import_wait_for_source(struct import *im, bool after_failure)
{
    struct fleet *f = im->source;
    struct calm calm = { .import = im, .seconds = after_failure && !f->group ? f->o->settle_s : 0 };
    return fleet_wait(f, after_failure ? f->o->wait_s : fleet_patience(f), source_has_settled, &calm);
}

/* ---- The decision ---- */

/* The statistics also count the keys that a slot migration brings to a master. */
static bool may_delete_keys(struct import *im, const char *cause)
{
    import_watch_target(im);
    if (!im->watch.commands || im->watch.has_other_writers)
        return fleet_fail(im->target,
                          "%s. The import does not start over, because other clients or a slot migration may have "
                          "written to the target",
                          cause);
    return !source_has_restarted(im) ||
           fleet_fail(im->target,
                      "%s. The import does not start over, because the source has restarted and may have "
                      "lost keys that the target has",
                      cause);
}

bool import_prepare_retry(struct import *im)
{
    struct fleet *source = im->source, *target = im->target;
    if (progress_interrupted())
        return false;
    fleet_refresh(source);
    if (!(fleet_error(target) ? loader_lost_master(&im->loader) : im->outdated || import_source_is_resharded(im)))
        return false;
    char cause[sizeof(target->error)];
    memcpy(cause, fleet_error(target) ? target->error : source->error, sizeof(cause));
    source->error[0] = target->error[0] = '\0';
    progress_warn("%s; preparing to start over", cause);
    for (int i = 0; i < im->n; i++)
        sync_close(&im->links[i]);
    return fleet_wait(target, target->o->wait_s, masters_serve, NULL) && import_wait_for_source(im, true) &&
           (import_merges(im) || may_delete_keys(im, cause));
}
