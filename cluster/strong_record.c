/* The slot record: which slots a shard in strong mode owns, and which of them may be moving.
 *
 * The master derives the record from its slot table, and replication commits it as a part of the membership. It is
 * therefore as reliable as the shard's data, while the slot table only follows config epochs. A node that starts as a
 * master or is promoted makes its table and its jobs match the record. Items are separated by semicolons:
 *
 *   shard,<shard ID>
 *   slots,<ranges>                     including those of an import that the master has decided to complete
 *   job,<as in the migration file>
 *   migrating,<node ID>,<ranges>
 *   importing,<node ID>,<ranges>
 *   whole,<ranges>                     migrating slots that only a job may move
 *   receipt,<as in the migration file> */
#include "cluster/migration/migration_job.h"

#include "common/memory/alloc.h"
#include "common/text.h"

/* ---- writing ---- */

static void write_slots(const struct cluster *c, struct buf *b)
{
    uint8_t slots[WIRE_SLOTS];
    slots_bitmap(c, c->me, slots);
    EACH_JOB(c, j)
    for (size_t i = 0; j->state == MIGRATION_STATE_COMMITTING && i < WIRE_SLOTS; i++)
        slots[i] |= j->slots[i];
    (void)buf_printf(b, "shard,%s;slots", c->me->shard);
    EACH_BIT(slots, s)
    {
        unsigned first = s;
        while (s < CLUSTER_SLOTS && bit_get(slots, s))
            s += slots[s >> 3] == 0xff ? 8 - (s & 7) : 1;
        (void)buf_printf(b, ",%u-%u", first, s - 1);
    }
}

static void write_moves(const struct moves *m, const char *kind, struct buf *b)
{
    for (size_t i = 0; i < m->n; i++) {
        if (i == 0 || m->v[i].node != m->v[i - 1].node)
            (void)buf_printf(b, ";%s,%s", kind, m->v[i].node->name);
        unsigned first = m->v[i].slot;
        while (i + 1 < m->n && m->v[i + 1].node == m->v[i].node && m->v[i + 1].slot == m->v[i].slot + 1)
            i++;
        (void)buf_printf(b, ",%u-%u", first, m->v[i].slot);
    }
}

static void write_whole(const struct cluster *c, struct buf *b)
{
    const char *kind = ";whole";
    for (size_t i = 0; i < c->migrating.n; i++) {
        unsigned slot = c->migrating.v[i].slot;
        if (!bit_get(c->record.whole, slot))
            continue;
        (void)buf_printf(b, "%s,%u-%u", kind, slot, slot);
        kind = "";
    }
}

/* A receipt is committed together with its slots. Its removal waits for the next change of the record. */
static void write_receipts(const struct cluster *c, struct buf *b)
{
    for (size_t i = 0; i < c->receipts.n; i++) {
        (void)buf_append_str(b, ";receipt,");
        receipt_write(&c->receipts.v[i], b);
    }
    EACH_JOB(c, j)
    {
        if (j->state != MIGRATION_STATE_COMMITTING && j->state != MIGRATION_STATE_CLAIMING)
            continue;
        struct receipt r = receipt_of(j);
        (void)buf_append_str(b, ";receipt,");
        receipt_write(&r, b);
    }
}

static bool differs_only_in_receipts(struct bytes text, struct bytes published)
{
    static const char kind[] = ";receipt,";
    const char *end = published.n ? memmem(published.p, published.n, kind, strlen(kind)) : NULL;
    return bytes_eq(text, end ? bytes_of(published.p, (size_t)(end - published.p)) : published);
}

void record_publish(struct cluster *c)
{
    struct slot_record *r = &c->record;
    if (!record_is_adopted(c) || !record_is_outdated(c) || survey_is_running(c))
        return;
    r->slots_version = c->slots_version;
    r->jobs_changed = false;
    buf_clear(&c->text);
    write_slots(c, &c->text);
    EACH_JOB(c, j)
    {
        if (!job_survives_restart(j))
            continue;
        (void)buf_append_str(&c->text, ";job,");
        job_write(j, &c->text);
    }
    write_moves(&c->migrating, "migrating", &c->text);
    write_moves(&c->importing, "importing", &c->text);
    write_whole(c, &c->text);
    if (differs_only_in_receipts(buf_bytes(&c->text), buf_bytes(&r->published)))
        return;
    write_receipts(c, &c->text);
    buf_clear(&r->published);
    (void)buf_append(&r->published, buf_bytes(&c->text));
    act(c, CLUSTER_RECORD_SLOTS)->record = arena_copy(&c->out->arena, buf_bytes(&c->text));
}

/* ---- reading ---- */

/* Finds the next item of this kind, and returns what follows the kind. Later releases may add other kinds. */
static bool next_item(struct bytes *rest, const char *kind, struct bytes *ret)
{
    while (rest->n) {
        *ret = text_cut(rest, ';');
        if (bytes_is(text_cut(ret, ','), kind))
            return true;
    }
    return false;
}

static void read_slots(struct bytes ranges, uint8_t ret[WIRE_SLOTS])
{
    struct range_list list;
    (void)ranges_read(ranges, &list);
    memcpy(ret, list.slots, WIRE_SLOTS);
    mem_free(list.v);
}

static void mark_moving(struct slot_record *r, struct bytes rest, const char *kind, int fields_before_ranges)
{
    uint8_t slots[WIRE_SLOTS];
    for (struct bytes item; next_item(&rest, kind, &item);) {
        for (int i = 0; i < fields_before_ranges; i++)
            (void)text_cut(&item, ',');
        read_slots(item, slots);
        for (size_t i = 0; i < WIRE_SLOTS; i++)
            r->moving[i] |= slots[i];
    }
}

static void read_record(struct slot_record *r, struct bytes text)
{
    struct bytes rest = text, item;
    memset(r->owned, 0, WIRE_SLOTS);
    memset(r->moving, 0, WIRE_SLOTS);
    if (next_item(&rest, "slots", &item))
        read_slots(item, r->owned);
    mark_moving(r, text, "job", 4);
    mark_moving(r, text, "migrating", 1);
    rest = text;
    r->has_slots = next_item(&rest, "shard", &item) && name_copy(item, r->shard) && bits_overlap(r->owned, r->owned);
}

/* ---- becoming the master ---- */

static void adopt_slots(struct cluster *c)
{
    for (unsigned s = 0; s < CLUSTER_SLOTS; s++) {
        if (bit_get(c->record.owned, s)) {
            slot_assign(c, s, c->me);
            continue;
        }
        if (slot_owner(c, s) == c->me) {
            slot_assign(c, s, NULL);
            bit_set(c->unclaimed, s);
        }
        moves_note_departure(c, s); /* the last master may not have deleted its keys yet */
    }
}

static void adopt_moves(struct cluster *c, struct moves *m, const char *kind)
{
    char name[CLUSTER_NAME + 1];
    uint8_t slots[WIRE_SLOTS];
    m->n = 0;
    for (struct bytes rest = c->repl.record, item; next_item(&rest, kind, &item);) {
        struct cluster_node *n = name_copy(text_cut(&item, ','), name) ? node_find(c, name) : NULL;
        read_slots(item, slots);
        moves_set_all(m, slots, n);
    }
}

static bool lists_job(struct bytes rest, const struct job *j)
{
    for (struct bytes item; next_item(&rest, "job", &item);) {
        (void)text_cut(&item, ',');
        if (bytes_is(text_cut(&item, ','), j->name))
            return true;
    }
    return false;
}

/* The copy of an import that has failed is deleted only after this master has committed (replica_step). */
static void adopt_jobs(struct cluster *c)
{
    EACH_JOB(c, j)
    {
        bool owned = bits_overlap(j->slots, c->record.owned);
        j->decided = false;
        if (j->exports ? lists_job(c->repl.record, j) : !owned)
            continue;
        bool success = owned != j->exports;
        job_end(c, j, success ? MIGRATION_STATE_SUCCESS : MIGRATION_STATE_FAILED,
                success ? "" : "The shard has not granted the slots");
    }
    for (struct bytes rest = c->repl.record, item; next_item(&rest, "job", &item);)
        (void)cluster_jobs_read(c, item);
    EACH_JOB(c, j)
    if (j->exports && j->state == MIGRATION_STATE_ON_MASTER)
        resolve_begin(c, j);
}

bool record_adopt(struct cluster *c)
{
    struct slot_record *r = &c->record;
    if (!c->repl.incarnation)
        return false;
    r->adopted_by = c->repl.incarnation;
    r->gained_at = c->now;
    r->jobs_changed = true;
    buf_clear(&r->published);
    /* REPLICATION FORCE or an ownership map has discarded the record. */
    if (!c->repl.record.n && (c->repl.strong_shard.number >> 32 || r->has_old_table))
        survey_begin(c);
    if (!c->repl.record.n)
        return false;
    (void)buf_append(&r->published, c->repl.record);
    adopt_slots(c);
    adopt_moves(c, &c->migrating, "migrating");
    adopt_moves(c, &c->importing, "importing");
    adopt_jobs(c);
    struct bytes rest = c->repl.record, item;
    read_slots(next_item(&rest, "whole", &item) ? item : BYTES(""), r->whole);
    c->receipts.n = 0;
    for (rest = c->repl.record; next_item(&rest, "receipt", &item);)
        (void)receipts_read(c, item);
    return true;
}

void record_step(struct cluster *c, const struct cluster_repl *before)
{
    if (c->repl.record_version != before->record_version) {
        read_record(&c->record, c->repl.record);
        c->record.read_at = c->now;
    }
    if (c->rivals.n && c->repl.strong.on && !before->strong.on)
        c->slots_version++; /* claims that open slots held back during loading are examined again */
    /* REPLICATION FORCE discards the record, but must not move this node to a shard that its master has joined. */
    bool promoted = c->repl.strong.on && before->strong.replica && !c->repl.strong.replica;
    if (c->me->master && !promoted && (c->repl.strong.on || before->strong.on))
        node_set_shard(c, c->me, record_names_shard(c) ? c->record.shard : c->me->master->shard);
    if (!c->me->master && !c->repl.follows && !record_is_adopted(c))
        (void)record_adopt(c);
}

/* A member that was dropped may never learn of it, because its shard can give all slots away and dissolve. */
void record_check_superseded(struct cluster *c)
{
    struct slot_record *r = &c->record;
    EACH_BIT(r->owned, s)
    {
        const struct cluster_node *n = slot_owner(c, s);
        if (!n || n->standing != STANDING_SETTLED || n->proved_at <= r->read_at || same_shard(n, c->me) ||
            bit_get(c->unclaimed, s))
            return;
    }
    r->has_slots = false;
}

/* ---- queries ---- */

bool record_names_shard(const struct cluster *c)
{
    return c->me->master && !c->foreign_data && record_has_slots(c);
}

bool record_is_adopted(const struct cluster *c)
{
    return c->repl.incarnation && c->record.adopted_by == c->repl.incarnation;
}

bool record_is_outdated(const struct cluster *c)
{
    return c->record.jobs_changed || c->record.slots_version != c->slots_version;
}

bool record_is_pending(const struct cluster *c)
{
    return record_is_adopted(c) &&
           (record_is_outdated(c) || !bytes_eq(buf_bytes(&c->record.published), c->repl.record));
}

bool record_has_slots(const struct cluster *c)
{
    return c->repl.incarnation && c->record.has_slots;
}
