/* See defaults.h. */
#include "server/drivers/cluster/defaults.h"

#include <string.h>

#include "common/log.h"
#include "common/memory/alloc.h"
#include "server/base/config.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/drivers/replication/replication.h"
#include "server/drivers/replication/strong.h"
#include "server/io.h"

enum { CHECK_MS = 100, RETRY_MS = 1000 };

/* Each directive is changed alone, in this order, so strong mode starts with its other settings in place. */
static const struct implication {
    const char *directive, *value;
    unsigned by; /* any of these bits */
} implications[] = {
    { "appendonly", "yes", DEFAULTS_APPENDONLY },
    { "gateway-sync-transactions", "yes", DEFAULTS_STRONG | DEFAULTS_SYNC_TRANSACTIONS },
    { "strong-resume-after", "30", DEFAULTS_STRONG },
    { "strong", "yes", DEFAULTS_STRONG },
};
enum { IMPLICATIONS = sizeof(implications) / sizeof(*implications) };

static const struct config_row *row_named(struct node *n, const char *name)
{
    return config_find(node_config(n), bytes_of_str(name));
}

static bool is_explicit(struct node *n, const char *name)
{
    return config_is_explicit(node_config(n), row_named(n, name));
}

static bool is_kept(const struct node_defaults *d, const struct implication *i)
{
    return d->stays_strong && strcmp(i->directive, "strong") == 0;
}

/* Without `error`, the values are stored without their effects. */
static bool imply_all(const struct node_defaults *d, struct node *n, unsigned record, struct buf *error)
{
    for (const struct implication *i = implications; i < implications + IMPLICATIONS; i++) {
        const struct config_row *row = row_named(n, i->directive);
        if (config_imply(node_config(n), row, record & i->by || is_kept(d, i) ? i->value : row->def, error) < 0)
            return false;
    }
    return true;
}

/* ---- the marker file ----
 *
 * Release 0.6.0 drops the record from nodes.conf, and stays strong only with a line `strong yes`. After the next
 * upgrade, that line alone would mean that the shard never resumes. This file has the node's ID while the record has
 * `strong`. */

static struct bytes own_id(const struct cluster *machine)
{
    struct cluster_node_view me;
    cluster_view(machine, cluster_myself(machine), &me);
    return bytes_of(me.name, CLUSTER_NAME);
}

static char *marker_path(struct node *n)
{
    return mem_concat(node_options(n)->cluster.config_file, ".strong");
}

static bool has_marker(struct node *n, const struct cluster *machine)
{
    char *path = marker_path(n);
    struct buf text;
    int r = io_read_file(path, CLUSTER_NAME + 1, &text);
    mem_free(path);
    if (r < 0)
        return false;
    bool is_own = bytes_eq(buf_bytes(&text), own_id(machine));
    buf_done(&text);
    return is_own;
}

static void update_marker(struct node_defaults *d, struct node *n, const struct cluster *machine)
{
    bool is_wanted = cluster_defaults(machine) & DEFAULTS_STRONG;
    if (is_wanted == d->is_marked)
        return;
    d->is_marked = is_wanted;
    char *path = marker_path(n);
    int r = is_wanted ? io_replace_file(path, own_id(machine), 0640) : io_unlink(path);
    if (r < 0)
        log_warning("Can't %s %s: %s", is_wanted ? "write" : "remove", path, strerror(-r));
    mem_free(path);
}

/* ---- following the record ---- */

int defaults_start(struct node_defaults *d, struct node *n, struct cluster *machine)
{
    d->is_marked = has_marker(n, machine);
    if (d->is_marked && cluster_was_strong(machine) && node_options(n)->replication.strong)
        cluster_restore_defaults(machine, cluster_defaults(machine) | DEFAULTS_STRONG);
    d->applied = cluster_defaults(machine);
    d->stays_strong = !(d->applied & DEFAULTS_STRONG) && cluster_was_strong(machine) && !is_explicit(n, "strong");
    (void)imply_all(d, n, d->applied, NULL);
    if (d->stays_strong)
        log_notice("This node stays in strong mode, although its configuration has no 'strong' line. To leave that "
                   "mode, set 'strong no'.");
    if (!d->applied && !d->stays_strong)
        return 0;
    replication_configured(node_replication(n));
    return strong_driver_start(node_strong(n));
}

bool defaults_apply(struct node_defaults *d, struct node *n, unsigned record, struct buf *ret_error)
{
    if (imply_all(d, n, record, ret_error)) {
        d->applied = record;
        return true;
    }
    struct buf ignored = BUF_INIT(BUF_UNLIMITED);
    (void)imply_all(d, n, d->applied, &ignored);
    buf_done(&ignored);
    return false;
}

static void follow(struct node_defaults *d, struct node *n, unsigned record)
{
    struct buf error = BUF_INIT(BUF_UNLIMITED);
    bool ok = imply_all(d, n, record, &error);
    if (!ok && !d->has_failed)
        log_warning("Can't apply the defaults of the cluster, and will keep trying: %s", buf_cstr(&error));
    d->applied = record;
    d->is_due = d->has_failed = !ok;
    buf_done(&error);
}

static unsigned find_declined(struct node *n)
{
    const struct options *o = node_options(n);
    return (!o->replication.strong && is_explicit(n, "strong") ? DEFAULTS_STRONG : 0) |
           (!o->persist.appendonly && is_explicit(n, "appendonly") ? DEFAULTS_APPENDONLY : 0);
}

/* CONFIG SET has no effect to hook into if it only makes a value explicit, so the directives are polled. */
bool defaults_turn(struct node_defaults *d, struct node *n, const struct cluster *machine, msec_t now)
{
    unsigned record = cluster_defaults(machine), declined = d->declined;
    if (record == d->applied && now - d->checked_at < (d->has_failed ? RETRY_MS : CHECK_MS))
        return false;
    d->checked_at = now;
    if ((d->is_due || record != d->applied) && !(node_gates(n) & (GATE_LOADING | GATE_LOADING_BESIDE | GATE_BUSY)))
        follow(d, n, record);
    update_marker(d, n, machine);
    d->declined = find_declined(n);
    return d->declined != declined;
}

void defaults_note_reset(struct node_defaults *d)
{
    d->is_due |= d->stays_strong;
    d->stays_strong = false;
}

void defaults_each_source(const struct node_defaults *d, struct node *n,
                          void (*emit)(void *ctx, const char *directive, const char *source), void *ctx)
{
    for (const struct implication *i = implications + IMPLICATIONS; i-- > implications;)
        emit(ctx, i->directive,
             is_explicit(n, i->directive) ? "explicit"
             : d->applied & i->by         ? "record"
             : is_kept(d, i)              ? "directory"
                                          : "builtin");
}
