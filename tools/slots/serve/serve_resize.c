/* Changes the number of shards of `ouro-slots serve` before it opens the shared port (see serve.h).
 *
 * The old and new nodes run with a temporary login, while the code of `add` and `remove` moves the slots. That code can
 * be repeated, so the layout only has to record which nodes may be partly added or removed. It does so after a dry run,
 * so a resize that is refused leaves the cluster as it was. */
#include <stdlib.h>

#include "common/clock.h"
#include "common/memory/alloc.h"
#include "common/text.h"
#include "serve.h"
#include "tools/slots/commands.h"
#include "tools/slots/resize/mover.h"

/* Other nodes lack the temporary login, and a replica would take over instead of letting its shard be drained. */
static bool has_only_served_nodes(struct fleet *f, const struct served *s)
{
    EACH_MEMBER(f, m)
        if (m->port < s->nodes[0].port || m->port > s->nodes[s->n - 1].port || m->bus_port != m->port + s->n)
            return fleet_fail(f, "%s was not started by this command; remove it first", m->address);
    return true;
}

/* Runs `add` or `remove` for the nodes from `first` to before `end`. Their advice on failover does not apply here. */
static bool run(struct served *s, struct options *o, bool (*command)(struct mover *), int first, int end)
{
    static char addresses[SERVE_SHARDS_MAX][32];
    if (first >= end)
        return true;
    o->nodes_n = 0;
    for (int i = first; i < end; i++) {
        (void)snprintf(addresses[i], sizeof(addresses[i]), "127.0.0.1:%d", s->nodes[i].port);
        o->nodes[o->nodes_n++] = addresses[i];
    }
    struct fleet *f = fleet_new(o);
    struct mover *v = mover_new(f);
    progress_mute(true);
    bool ok = (fleet_open(f) && has_only_served_nodes(f, s) && command(v)) ||
              SERVE_FAIL(s, "cannot change the number of shards: %s", f->error);
    progress_mute(false);
    mem_free(v);
    fleet_free(f);
    return ok;
}

static bool move_slots(struct served *s, const struct options *given, bool dry_run)
{
    struct options o = *given;
    o.server = (struct connection_options){ "127.0.0.1", s->nodes[0].port, .user = RESIZE_USER, .password = s->secret };
    o.dry_run = dry_run;
    o.replicas_given = o.keep_settings = o.allow_weaker = true; /* The nodes have the settings of their files. */
    o.replicas = 0;
    o.settle_s = 0;
    /* A partly removed node that rejoins would bring the others back by gossip, so all of them join first. */
    return (s->stable == s->shards || run(s, &o, add_listed, s->stable, s->n)) &&
           run(s, &o, remove_listed, s->shards, s->n);
}

/* They are kept, because they can hold files of the operator. One that stays in place is just an empty node. */
static void set_aside_directories(const struct served *s, int end, const char *parent)
{
    for (int i = s->n; i < end; i++) {
        char from[32], to[32];
        (void)snprintf(from, sizeof(from), "nodes/%d", s->nodes[i].port);
        (void)snprintf(to, sizeof(to), "removed-%d-XXXXXX", s->nodes[i].port);
        bool moved = mkdtemp(to) && serve_rename_directory(from, to) == 0;
        progress_step("You can delete %s/%s.", parent, moved ? to : from);
    }
}

bool serve_resize(struct served *s, const struct options *o)
{
    int before = s->n, all = s->shards > before ? s->shards : before, first_port = s->nodes[0].port;
    bool has_begun = s->stable < before;
    /* After a power failure, the files must return to their checkpoint, which describes only the old nodes. */
    if (!serve_checkpoints_start(s) || !serve_stop(s) || !serve_lay_out(s, all, first_port) ||
        !serve_check_ports(s) || !serve_prepare_new_nodes(s, before))
        return false;
    char random[sizeof(s->secret) / 2];
    clock_random(random, sizeof(random));
    text_hex(s->secret, random, sizeof(random));
    s->stable = s->shards < s->stable ? s->shards : s->stable;
    bool accepted = serve_start(s) && (has_begun || move_slots(s, o, true));
    bool moved = accepted && serve_save_layout(s, "nodes") && move_slots(s, o, false), stopped = serve_stop(s);
    s->secret[0] = '\0';
    if (!accepted && serve_lay_out(s, before, first_port))
        (void)serve_configure(s); /* This restores the bus ports, which an earlier release would not do. */
    if (!moved || !stopped)
        return false;
    s->stable = s->shards;
    if (!serve_lay_out(s, s->shards, first_port) || !serve_save_layout(s, "nodes"))
        return false;
    set_aside_directories(s, all, o->what);
    return true;
}
