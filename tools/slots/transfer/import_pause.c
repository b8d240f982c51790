/* Stops the source's writes for a cutover (see import.h).
 *
 * Redis 6.0 has no CLIENT PAUSE WRITE, and its CLIENT PAUSE would also stop our reads and could not be undone. Such a
 * source is fenced instead: min-replicas-to-write is set so high that it rejects writes. */
#include "import.h"
#include "pause.h"

enum { FENCE = 999999, FENCE_LAG_S = 10, PROBE_S = 2 };

static long read_directive(struct member *m, const char *name)
{
    return (long)member_directive_number(m, name, -1);
}

static bool may_fence(struct member *m)
{
    long replicas = read_directive(m, "min-replicas-to-write");
    return replicas >= 0 && member_try(m, "CONFIG SET min-replicas-to-write %d", (int)replicas);
}

bool import_can_pause(struct import *im)
{
    struct member *m = im->shards[0].master;
    bool has_role = member_try(im->shards[0].reader, "ROLE");
    im->fences = has_role && !member_try(m, "CLIENT PAUSE 0 WRITE");
    if (!has_role || (im->fences && !(member_replied(m, "ERR") && may_fence(m))))
        return fleet_fail(im->source,
                          "--follow needs ROLE, and CLIENT PAUSE WRITE or CONFIG SET (%s). Stop the application's "
                          "writes and import without --follow, or with --scan if PSYNC is not allowed either",
                          has_role ? m->error : im->shards[0].reader->error);
    if (im->fences)
        progress_warn("the source has no CLIENT PAUSE WRITE, so the cutover makes it reject writes with "
                      "min-replicas-to-write. That may not stop scripts, so stop their clients before the cutover");
    return true;
}

static bool fence(struct source_shard *s)
{
    struct member *m = s->master;
    if (s->fenced == m)
        return true;
    long replicas = read_directive(m, "min-replicas-to-write"), lag = read_directive(m, "min-replicas-max-lag");
    if (replicas < 0 || lag < 0)
        return member_failed(m);
    s->min_replicas = replicas == FENCE || lag == 0 ? 0 : (int)replicas;
    s->fenced = m;
    progress_step("Reject writes on %s. To undo this, run: CONFIG SET min-replicas-to-write %d", m->address,
                  s->min_replicas);
    return (lag || member_do(m, "CONFIG SET min-replicas-max-lag %d", FENCE_LAG_S)) &&
           member_do(m, "CONFIG SET min-replicas-to-write %d", FENCE);
}

bool import_pause(struct import *im, int ms)
{
    if (!im->fences)
        return masters_pause(im->source, ms);
    for (int i = 0; i < im->n; i++)
        if (!fence(&im->shards[i]))
            return false;
    return true;
}

void import_unpause(struct import *im)
{
    if (!im->fences)
        (void)masters_unpause(im->source);
    im->has_paused_replicas = false;
    for (int i = 0; i < im->n; i++) {
        struct source_shard *s = &im->shards[i];
        if (s->fenced && !s->fenced->c)
            member_probe(s->fenced);
        if (s->fenced && !member_try(s->fenced, "CONFIG SET min-replicas-to-write %d", s->min_replicas))
            progress_warn("cannot make the source accept writes again: %s", s->fenced->error);
        s->fenced = NULL;
    }
}

/* A pause blocks the Sentinels' hello messages and the PINGs behind them, so they take a paused server for down. With
 * the replicas paused too, they find none to promote, and no server accepts writes even if they do. */
void import_pause_replicas(struct import *im, int ms)
{
    struct fleet *f = im->source;
    if (im->fences || !f->group || !(f->sentinels || group_has_unknown_sentinels(f)))
        return;
    EACH_MEMBER(f, m) {
        if (!m->replica)
            continue;
        if (replica_pause(m, ms))
            im->has_paused_replicas = true;
        else
            progress_warn("stop the source's Sentinels, or they may promote a replica that is not paused: %s",
                          m->error);
    }
}

/* If INFO does not tell, a write does: it waits or fails even when it is only queued. The transaction is never
 * executed. */
bool import_source_is_paused(struct import *im)
{
    struct member *m = im->shards[0].master;
    if (read_directive(m, "min-replicas-to-write") == FENCE)
        return true;
    char owners[256];
    info_copy(m->info, "paused_owners", owners, sizeof(owners));
    if (strstr(owners, "ouro-slots-import-"))
        return true;
    struct remote *c = member_connect(m);
    struct reply *begun = c ? remote_ask(c, NULL, "MULTI") : NULL;
    struct fault fault = { 0 };
    if (begun) {
        c->timeout = PROBE_S;
        reply_free(remote_ask(c, &fault, "SWAPDB 0 0"));
    }
    reply_free(begun);
    remote_close(c);
    return fault.kind == FAULT_TIMEOUT;
}
