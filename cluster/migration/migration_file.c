/* See migration_file.h. Each line begins with the ID of the node that wrote it:
 *
 *   <ID> migration <flags>,<name>,<peer>,<peer's shard or nothing>,<ranges> epoch <the shard's config epoch>
 *   <ID> unclaimed <ranges> owner <ID, or - for none>
 *   <ID> kept <a range of slots without an owner, whose current keys this node has>
 *   <ID> left <the strong mode incarnation that it had in its previous shard, in decimal>
 *   <ID> receipt <name>,<the source's shard>,<slot>
 *   <ID> incomplete yes
 *   <ID> barrier <ID of a master> offset <the replication offset that its replicas need for a vote>
 *
 * The flags are e (export) or i (import), o (the peer is an Ouro node), c (classic) and d (decided). */
#include "cluster/migration/migration_file.h"

#include <inttypes.h>

#include "cluster/migration/migration_job.h"
#include "common/memory/alloc.h"
#include "common/num.h"

/* ---- writing ---- */

/* The predecessor of a promoted node may have claimed the slots, and hands them over because of this job. */
static bool completes_import(const struct job *j)
{
    return !j->exports && j->inherited && j->decided && (j->resumed || j->state != MIGRATION_STATE_ON_MASTER);
}

/* Other imports need no record, because a master deletes its keys of foreign slots when it starts. It keeps them in a
 * slot that SETSLOT IMPORTING has opened. */
bool job_survives_restart(const struct job *j)
{
    return j->exports ? j->recorded : j->classic || completes_import(j);
}

/* Writes the slots of one owner, beginning at its first, and removes them from `left`. */
static void write_unclaimed_of(const struct cluster *c, unsigned from, uint8_t *left, struct buf *b)
{
    const struct cluster_node *owner = slot_owner(c, from);
    char separator = ' ';
    (void)buf_printf(b, "%s unclaimed", c->me->name);
    EACH_BIT(left, s)
    {
        unsigned first = s;
        for (; s < CLUSTER_SLOTS && bit_get(left, s) && c->owner[s] == c->owner[from]; s++)
            bit_clear(left, s);
        if (s > first) {
            (void)buf_printf(b, "%c%u-%u", separator, first, s - 1);
            separator = ',';
        }
    }
    (void)buf_printf(b, " owner %s\n", owner ? owner->name : "-");
}

static void write_unclaimed(const struct cluster *c, struct buf *b)
{
    uint8_t left[WIRE_SLOTS];
    memcpy(left, c->unclaimed, WIRE_SLOTS);
    EACH_BIT(left, s)
    write_unclaimed_of(c, s, left, b);
}

static void write_kept(const struct cluster *c, struct buf *b)
{
    for (unsigned s = next_orphan(c, 0); s < CLUSTER_SLOTS; s = next_orphan(c, s + 1)) {
        unsigned first = s;
        while (s < CLUSTER_SLOTS && next_orphan(c, s) == s && !bit_get(c->possession.doubtful, s))
            s++;
        if (s > first)
            (void)buf_printf(b, "%s kept %u-%u\n", c->me->name, first, s - 1);
    }
}

void job_write(const struct job *j, struct buf *b)
{
    (void)buf_printf(b, "%c%s%s%s,%s,%s,%s", j->exports ? 'e' : 'i', j->ouro ? "o" : "", j->classic ? "c" : "",
                     (j->exports && j->decided) || completes_import(j) ? "d" : "", j->name, j->peer, j->peer_shard);
    for (size_t i = 0; i < j->n_ranges; i++)
        (void)buf_printf(b, ",%d-%d", j->ranges[i].first, j->ranges[i].last);
}

void cluster_jobs_write(const struct cluster *c, struct buf *b)
{
    write_unclaimed(c, b);
    write_kept(c, b);
    for (size_t i = 0; i < c->n_nodes; i++)
        if (c->nodes[i] != c->me && c->nodes[i]->barrier.offset)
            (void)buf_printf(b, "%s barrier %s offset %" PRId64 "\n", c->me->name, c->nodes[i]->name,
                             c->nodes[i]->barrier.offset);
    if (c->possession.recorded)
        (void)buf_printf(b, "%s incomplete yes\n", c->me->name);
    for (size_t i = 0; i < c->receipts.n; i++) {
        if (!c->receipts.v[i].lasting)
            continue;
        (void)buf_printf(b, "%s receipt ", c->me->name);
        receipt_write(&c->receipts.v[i], b);
        (void)buf_append_char(b, '\n');
    }
    if (c->left_incarnation) /* a crash may come after the save of nodes.conf, but before that of strong.conf */
        (void)buf_printf(b, "%s left %" PRIu64 "\n", c->me->name, c->left_incarnation);
    EACH_JOB(c, j)
    {
        if (!job_survives_restart(j))
            continue;
        (void)buf_printf(b, "%s migration ", c->me->name);
        job_write(j, b);
        (void)buf_printf(b, " epoch %" PRIu64 "\n", j->owner_epoch);
    }
}

static bool has_line(struct bytes text, struct bytes line)
{
    while (text.n)
        if (bytes_eq(text_cut(&text, '\n'), line))
            return true;
    return false;
}

bool migration_file_covers(struct bytes old, struct bytes current)
{
    while (current.n)
        if (!has_line(old, text_cut(&current, '\n')))
            return false;
    return true;
}

void migration_file_merge(struct bytes old, struct bytes current, struct buf *ret)
{
    (void)buf_append(ret, old);
    while (current.n) {
        struct bytes line = text_cut(&current, '\n');
        if (has_line(old, line))
            continue;
        (void)buf_append(ret, line);
        (void)buf_append_char(ret, '\n');
    }
}

/* Redis and Valkey skip variables that they do not know. */
void migration_file_embed(struct bytes text, struct buf *nodes_conf)
{
    while (text.n) {
        struct bytes line = text_cut(&text, '\n');
        (void)text_cut(&line, ' ');
        (void)buf_printf(nodes_conf, "vars %.*s\n", (int)line.n, line.p);
    }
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

/* `owner` is NULL for a line of nodes.conf, which is as old as the owners in that file. */
static bool read_unclaimed(struct cluster *c, struct bytes value, const struct bytes *owner)
{
    struct range_list list;
    bool ok = ranges_read(value, &list);
    for (unsigned s = 0; ok && s < CLUSTER_SLOTS; s++) {
        const struct cluster_node *n = slot_owner(c, s);
        if (bit_get(list.slots, s) && n != c->me &&
            (!owner || bytes_eq(*owner, n ? bytes_of(n->name, CLUSTER_NAME) : BYTES("-"))))
            bit_set(c->unclaimed, s);
    }
    mem_free(list.v);
    return ok;
}

static bool read_kept(struct cluster *c, struct bytes value)
{
    struct range_list list;
    bool ok = ranges_read(value, &list);
    EACH_BIT(list.slots, s)
    bit_set(c->possession.kept, s);
    mem_free(list.v);
    return ok;
}

static bool has_flag(struct bytes flags, char flag)
{
    return flags.n && memchr(flags.p, flag, flags.n);
}

/* Of two jobs for a slot, the first counts: the save that added the second one did not complete. If the shard's epoch
 * has risen above `epoch`, the slots of a successful export may have returned, so its outcome has to be found again. */
static bool read_job(struct cluster *c, struct bytes value, uint64_t epoch)
{
    char name[CLUSTER_NAME + 1], peer[CLUSTER_NAME + 1];
    struct bytes flags = text_cut(&value, ',');
    if (has_flag(flags, 'e') == has_flag(flags, 'i') || !name_copy(text_cut(&value, ','), name) ||
        !name_copy(text_cut(&value, ','), peer))
        return false;
    struct bytes shard = text_cut(&value, ',');
    struct range_list list;
    bool ok = ranges_read(value, &list);
    if (ok && !bits_overlap(list.slots, c->migrations.busy)) {
        struct job *j = job_new(c, MIGRATION_STATE_ON_MASTER, has_flag(flags, 'e'), name, peer, &list);
        (void)name_copy(shard, j->peer_shard);
        j->ouro = has_flag(flags, 'o');
        j->classic = has_flag(flags, 'c');
        j->resumed = !j->exports && has_flag(flags, 'd') && c->me && !c->me->master;
        j->decided = j->resumed ||
                     (j->exports && has_flag(flags, 'd') && (epoch == EPOCH_MAX || j->owner_epoch <= epoch));
    }
    mem_free(list.v);
    return ok;
}

bool cluster_jobs_read(struct cluster *c, struct bytes value)
{
    return read_job(c, value, EPOCH_MAX);
}

bool cluster_unclaimed_read(struct cluster *c, struct bytes value)
{
    return read_unclaimed(c, value, NULL);
}

/* A later release may add kinds of lines, and words at the end of a line. */
static bool read_line(struct cluster *c, struct bytes line)
{
    char id[CLUSTER_NAME + 1];
    uint64_t epoch;
    if (!name_copy(text_cut(&line, ' '), id))
        return false;
    if (memcmp(id, c->me->name, CLUSTER_NAME) != 0)
        return true; /* nodes.conf has been deleted or replaced since */
    struct bytes kind = text_cut(&line, ' '), value = text_cut(&line, ' ');
    struct bytes label = text_cut(&line, ' '), detail = text_cut(&line, ' ');
    if (bytes_eq(kind, BYTES("migration")))
        return bytes_eq(label, BYTES("epoch")) && num_parse_u64(detail, &epoch) && read_job(c, value, epoch);
    if (bytes_eq(kind, BYTES("unclaimed")))
        return bytes_eq(label, BYTES("owner")) && detail.n && read_unclaimed(c, value, &detail);
    if (bytes_eq(kind, BYTES("kept")))
        return read_kept(c, value);
    if (bytes_eq(kind, BYTES("left")))
        return num_parse_u64(value, &c->left_incarnation);
    if (bytes_eq(kind, BYTES("barrier")))
        return !command_node(c, value) || num_parse_i64(detail, &command_node(c, value)->barrier.offset);
    if (bytes_eq(kind, BYTES("receipt")))
        return receipts_read(c, value);
    c->possession.recorded |= bytes_eq(kind, BYTES("incomplete"));
    return kind.n > 0;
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
