/* What migrations keep in nodes.conf, as variables that Redis and Valkey skip:
 *
 *   migration <flags>,<name>,<peer>,<peer's shard or nothing>,<ranges>
 *   whole <a slot in cluster.whole>
 *   left <the strong mode incarnation that this node had in its previous shard, in decimal>
 *   masterMoved 1, if this member's master has joined another shard
 *
 * The flags are e (export) or i (import), c (classic) and d (the import may have succeeded). */
#include "cluster/migration/migration_file.h"

#include <inttypes.h>

#include "cluster/migration/migration_job.h"
#include "common/memory/alloc.h"
#include "common/num.h"

/* ---- writing ---- */

static void write_job(const struct job *j, struct buf *b)
{
    (void)buf_printf(b, "vars migration %c%s%s,%s,%s,%s", j->exports ? 'e' : 'i', j->classic ? "c" : "",
                     j->keeps_copy ? "d" : "", j->name, j->peer, j->peer_shard);
    for (size_t i = 0; i < j->n_ranges; i++)
        (void)buf_printf(b, ",%d-%d", j->ranges[i].first, j->ranges[i].last);
    (void)buf_append_char(b, '\n');
}

/* Most imports need no record, because a master deletes its keys of foreign slots when it starts. It keeps them in a
 * slot that SETSLOT IMPORTING has opened. */
void cluster_jobs_write(const struct cluster *c, struct buf *b)
{
    if (c->left_incarnation) /* a crash may come after the save of nodes.conf, but before that of strong.conf */
        (void)buf_printf(b, "vars left %" PRIu64 "\n", c->left_incarnation);
    if (c->master_changed_shard && c->me->master && c->strong_shard.id) /* The saved shard ID is already the new one. */
        (void)buf_append_str(b, "vars masterMoved 1\n");
    for (size_t i = 0; i < c->migrating.n; i++)
        if (bit_get(c->whole, c->migrating.v[i].slot))
            (void)buf_printf(b, "vars whole %u\n", c->migrating.v[i].slot);
    EACH_JOB(c, j)
    if (j->exports ? j->inherited : j->classic || j->keeps_copy)
        write_job(j, b);
}

/* ---- reading ---- */

bool ranges_read(struct bytes text, struct range_list *list)
{
    *list = (struct range_list){ .v = mem_alloc((text.n / 3 + 1) * sizeof *list->v) };
    while (text.n) {
        struct bytes last = text_cut(&text, ','), first = text_cut(&last, '-');
        uint64_t a, b;
        if (!num_parse_u64(first, &a) || !num_parse_u64(last, &b) || a > b || b >= CLUSTER_SLOTS ||
            !ranges_add(list, (struct cluster_range){ (int)a, (int)b }))
            return false;
    }
    return list->n > 0;
}

static bool has_flag(struct bytes flags, char flag)
{
    return flags.n && memchr(flags.p, flag, flags.n);
}

/* Of two jobs for a slot, the first counts. Only a master without a map has to find the outcome of an export. */
static bool read_job(struct cluster *c, struct bytes value)
{
    char name[CLUSTER_NAME + 1], peer[CLUSTER_NAME + 1];
    struct bytes flags = text_cut(&value, ',');
    if (has_flag(flags, 'e') == has_flag(flags, 'i') || !name_copy(text_cut(&value, ','), name) ||
        !name_copy(text_cut(&value, ','), peer))
        return false;
    struct bytes shard = text_cut(&value, ',');
    struct range_list list;
    bool ok = ranges_read(value, &list);
    bool is_master = c->me && !c->me->master, is_needed = has_flag(flags, 'i') || (is_master && !c->ownership.live);
    if (ok && is_needed && !bits_overlap(list.slots, c->migrations.busy)) {
        struct job *j = job_new(c, MIGRATION_STATE_ON_MASTER, has_flag(flags, 'e'), name, peer, &list);
        (void)name_copy(shard, j->peer_shard);
        j->classic = has_flag(flags, 'c');
        j->keeps_copy = is_master && !j->exports && has_flag(flags, 'd');
    }
    mem_free(list.v);
    return ok;
}

bool cluster_jobs_read(struct cluster *c, struct bytes name, struct bytes value)
{
    uint64_t slot;
    if (bytes_eq(name, BYTES("migration")))
        return read_job(c, value);
    if (bytes_eq(name, BYTES("left")))
        return num_parse_u64(value, &c->left_incarnation);
    c->master_changed_shard |= bytes_eq(name, BYTES("masterMoved"));
    if (!bytes_eq(name, BYTES("whole")))
        return true;
    if (!num_parse_u64(value, &slot) || slot >= CLUSTER_SLOTS)
        return false;
    bit_set(c->whole, (unsigned)slot);
    return true;
}

/* A line has the ID of the node that wrote it, one variable, and possibly words that are no longer needed. */
static bool read_line(struct cluster *c, struct bytes line)
{
    char id[CLUSTER_NAME + 1];
    if (!name_copy(text_cut(&line, ' '), id))
        return false;
    if (memcmp(id, c->me->name, CLUSTER_NAME) != 0)
        return true; /* nodes.conf has been deleted or replaced since */
    struct bytes kind = text_cut(&line, ' '), value = text_cut(&line, ' ');
    return kind.n && cluster_jobs_read(c, kind, value);
}

bool migration_file_load(struct cluster *c, struct bytes text, const char **ret_error)
{
    for (unsigned number = 1; text.n; number++) {
        bool complete = memchr(text.p, '\n', text.n);
        struct bytes line = text_cut(&text, '\n');
        if (line.n && line.p[line.n - 1] == '\r')
            line.n--;
        if (!line.n || (complete && read_line(c, line)))
            continue;
        buf_clear(&c->text);
        (void)buf_printf(&c->text, "line %u is %s: \"%.*s\"", number, complete ? "invalid" : "truncated",
                         (int)(line.n < 100 ? line.n : 100), line.p);
        *ret_error = buf_cstr(&c->text);
        return false;
    }
    return true;
}
