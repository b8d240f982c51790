/* The record of defaults (see defaults.h), and how it spreads.
 *
 * Only nodes of shards with slots speak for a cluster. A node that hears one of them for the first time replaces its
 * record, so that it brings nothing along from elsewhere. After that it only adds to it, because a member may have lost
 * its record to an older release. A default ends when every node has declined it with an explicit directive. */
#include "cluster/defaults.h"

#include "cluster/machine.h"
#include "cluster/slot_bits.h"
#include "common/num.h"

#define VARIABLE "ouroDefaults"

unsigned cluster_defaults(const struct cluster *c)
{
    return c->defaults.record;
}

bool cluster_was_strong(const struct cluster *c)
{
    return c->strong_shard.id != 0;
}

static void set_record(struct cluster *c, unsigned record)
{
    record &= DEFAULTS_KNOWN & ~c->defaults.declined;
    if (record == c->defaults.record)
        return;
    c->defaults.record = record;
    save_durable(c);
}

void cluster_restore_defaults(struct cluster *c, unsigned record)
{
    set_record(c, record);
    c->defaults.has_joined = true;
}

void defaults_command(struct cluster *c, const struct cluster_command *cmd)
{
    unsigned before = c->defaults.record;
    c->defaults.declined = cmd->declined;
    set_record(c, cmd->defaults);
    reply_ok(c);
    if (c->defaults.record & ~before)
        broadcast_pong(c, NULL);
}

void defaults_take(struct cluster *c, const struct frame *f)
{
    bool is_member = c->defaults.has_joined || c->me->n_slots;
    if ((is_member && !(f->defaults & ~c->defaults.record)) || bits_next(f->slots, 0) == CLUSTER_SLOTS)
        return;
    set_record(c, f->defaults | (is_member ? c->defaults.record : 0));
    c->defaults.has_joined = true;
}

/* An empty master may have forgotten its old cluster without CLUSTER RESET, and may now be joining another one. */
void defaults_note_new_node(struct cluster *c)
{
    if (!c->me->master && !c->me->n_slots)
        c->defaults.has_joined = false;
}

void defaults_reset(struct cluster *c)
{
    set_record(c, 0);
    c->defaults.has_joined = false;
}

void defaults_write(const struct cluster *c, struct buf *b)
{
    if (c->defaults.record)
        (void)buf_printf(b, "vars " VARIABLE " %u\n", c->defaults.record);
}

bool defaults_read(struct cluster *c, struct bytes name, struct bytes value)
{
    uint64_t record;
    if (!bytes_eq(name, BYTES(VARIABLE)))
        return true;
    if (!num_parse_u64(value, &record))
        return false;
    c->defaults.record = record & DEFAULTS_KNOWN;
    c->defaults.has_joined = c->slots_assigned > 0;
    return true;
}
