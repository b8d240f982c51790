/* Replays the writes to one or two keys on the target (see import.h).
 *
 * If replaying could give another result than on the source, the key becomes stale instead: its commands are skipped
 * until its value has been fetched from the source. That covers commands that the target rejects or redirects, and keys
 * that may have expired on the target while a command that extends their TTL was still on its way. Commands are
 * pipelined, so this is known only later. A key that receives data from another is therefore checked again when all
 * replies have arrived.
 *
 * A hash field that may have expired too early is fetched on its own. The other commands of that hash are still
 * replayed, also those that the fetch includes, because each of them overwrites its fields or makes them stale again.
 *
 * Databases have the numbers of the source here. A request keeps that number in its `number`. */
#include <math.h>

#include "common/keyslot.h"
#include "import.h"

enum { RELOCATION_BURST_S = 5 };

/* Data that has gone from one key to another in the current batch. */
struct key_move {
    struct source_shard *shard;
    struct key_move *next;
    int db;
    struct bytes from, to;
    const char *push;     /* if the keys are in different slots: the command that has yet to add the element */
    struct bytes element; /* `p` is NULL until the target has popped it. */
};

/* The context of a request or a read that concerns one key. */
struct subject {
    struct source_shard *shard;
    int db;
    struct bytes name; /* a field, or the key's new name */
    bool is_done;
};

void import_send(struct source_shard *s, int db, reply_handler *done, int argc, const struct bytes *argv, int key)
{
    const struct request r = { .db = import_target_db(s->import, db),
                               .slot = (int)key_slot(argv[key]),
                               .done = done,
                               .context = s,
                               .once = true,
                               .number = db };
    (void)sender_add(s->import->loader.sender, &r, argc, argv, key);
}

/* ---- Replies ---- */

static void doubt(const struct request *r, struct bytes key)
{
    (void)keyset_add(&((struct source_shard *)r->context)->stale, (int)r->number, key);
}

bool import_note_absence(struct source_shard *s, int db, struct bytes key, bool absent)
{
    struct keyset_item *item = keyset_find(&s->emptied, db, key);
    bool was_absent = item && item->number;
    if (item)
        item->number = absent;
    return was_absent;
}

static void on_written(const struct request *r, struct bytes key, const struct resp_token *reply)
{
    struct source_shard *s = r->context;
    (void)import_note_absence(s, (int)r->number, key, false);
    if (reply->kind != '-')
        return;
    s->import->loader.sent--;
    doubt(r, key);
}

/* A missing key may be new, or it may have expired here too early. */
static void on_ttl_before(const struct request *r, struct bytes key, const struct resp_token *reply)
{
    struct source_shard *s = r->context;
    bool may_be_missing = import_note_absence(s, (int)r->number, key, false);
    if (reply->kind != ':' || (reply->n < -1 && !may_be_missing) || reply->n == 0) {
        doubt(r, key);
    } else if (reply->n > 0) {
        struct keyset_item *item = keyset_add(&s->expiring, (int)r->number, key);
        item->number = item->number && item->number < reply->n ? item->number : reply->n;
    }
}

static void on_exists_after(const struct request *r, struct bytes key, const struct resp_token *reply)
{
    (void)import_note_absence(r->context, (int)r->number, key, reply->kind == ':' && reply->n == 0);
}

static void on_field_exists(const struct request *r, struct bytes key, const struct resp_token *reply)
{
    const struct subject *field = r->context;
    if (reply->kind != ':' || reply->n == 0)
        import_make_field_stale(field->shard, field->db, key, field->name);
}

static void on_popped(const struct request *r, struct bytes key, const struct resp_token *reply)
{
    struct key_move *move = r->context;
    struct source_shard *s = move->shard;
    s->import->loader.sent -= reply->kind == '-';
    if (reply->kind == '$' && !reply->null)
        move->element = reply->text.n ? arena_copy(&s->batch.arena, reply->text) : BYTES("");
    else
        (void)keyset_add(&s->stale, move->db, key);
}

/* ---- One key ---- */

static void check_ttl(struct source_shard *s, int db, struct bytes key)
{
    import_send(s, db, on_ttl_before, 2, (struct bytes[]){ BYTES("PTTL"), key }, 1);
}

void import_send_write(struct source_shard *s, int db, int argc, const struct bytes *argv, int key)
{
    s->import->loader.sent++;
    import_send(s, db, on_written, argc, argv, key);
}

/* Returns false if the key is not selected, or if a past or future fetch includes the current command. */
static bool lacks_command(struct source_shard *s, int db, struct bytes key)
{
    if (s->claims[key_slot(key)] != CLAIM_OWNED)
        return import_slots_moved(s->import);
    if (!import_selects(s->import, db, key) || keyset_find(&s->stale, db, key))
        return false;
    const struct keyset_item *fetched = keyset_find(&s->fetched, db, key);
    if (!fetched || s->link->offset > fetched->number)
        return true;
    const struct keyset_item *uncertain = keyset_find(&s->uncertain, db, key);
    if (uncertain && s->link->offset > uncertain->number)
        (void)keyset_add(&s->stale, db, key);
    return false;
}

void import_make_stale(struct source_shard *s, int db, struct bytes key)
{
    if (lacks_command(s, db, key))
        (void)keyset_add(&s->stale, db, key);
}

/* A command must not overtake an earlier push. Each wait costs a round trip, so a flood of them is cheaper to fetch. */
static bool is_ready_for_write(struct source_shard *s, struct bytes key)
{
    if (!lacks_command(s, s->db, key))
        return false;
    if (!keyset_find(&s->batch.awaiting, s->db, key))
        return true;
    bool is_flood = s->batch.waits++ >= WAITS_PER_BATCH;
    if (!is_flood || keyset_find(&s->large, s->db, key))
        import_settle(s);
    if (is_flood)
        import_freeze(s, s->db, key);
    return !keyset_find(&s->stale, s->db, key);
}

bool import_replay(struct source_shard *s, int argc, const struct bytes *argv, int key, bool blind)
{
    if (!is_ready_for_write(s, argv[key]) || import_defer(s, s->db, argc, argv, key))
        return false;
    if (!blind)
        check_ttl(s, s->db, argv[key]);
    import_send_write(s, s->db, argc, argv, key);
    return true;
}

static void make_all_stale(struct source_shard *s, const struct keyset *keys)
{
    for (size_t i = 0; i < keys->n; i++)
        (void)keyset_add(&s->stale, keys->items[i].db, keys->items[i].key);
}

static bool is_exact(struct source_shard *s, int db, struct bytes key)
{
    return !keyset_find(&s->stale, db, key) && !keyset_find(&s->patched, db, key) && !import_is_frozen(s, db, key);
}

void import_forgive_read(struct member *m)
{
    m->fleet->error[0] = '\0';
    member_probe(m);
}

/* ---- Hash fields ---- */

void import_expect_field(struct source_shard *s, struct bytes key, struct bytes field)
{
    struct subject *subject = arena_alloc(&s->batch.arena, sizeof(*subject));
    *subject = (struct subject){ s, s->db, field };
    const struct request r = { import_target_db(s->import, s->db), (int)key_slot(key), on_field_exists, subject, true };
    (void)sender_add(s->import->loader.sender, &r, 3, (struct bytes[]){ BYTES("HEXISTS"), key, field }, 1);
}

/* An item of `stale_fields` consists of the key, the field and the length of the key. */
void import_make_field_stale(struct source_shard *s, int db, struct bytes key, struct bytes field)
{
    if (!lacks_command(s, db, key))
        return;
    struct buf name = BUF_INIT(BUF_UNLIMITED);
    (void)buf_append(&name, key);
    (void)buf_append(&name, field);
    (void)buf_append(&name, bytes_of(&key.n, sizeof(key.n)));
    keyset_add(&s->stale_fields, db, buf_bytes(&name))->number = (int64_t)key.n;
    (void)keyset_add(&s->patched, db, key);
    buf_done(&name);
}

static bool update_field(void *context, const struct key_state *k)
{
    struct source_shard *s = context;
    struct bytes key = k->name->key, field = k->name->text;
    char when[NUM_I64_MAX];
    s->db = k->name->db;
    s->fetched_until = k->until;
    const struct bytes write[] = { k->exists ? BYTES("HSET") : BYTES("HDEL"), key, field, k->dump };
    const struct bytes expire[] = { BYTES("HPEXPIREAT"), key,        bytes_of(when, num_format_i64(when, k->expire)),
                                    BYTES("FIELDS"),     BYTES("1"), field };
    if (import_replay(s, 3 + k->exists, write, 1, !k->exists) && k->exists && k->expire != NO_EXPIRE)
        import_send_write(s, s->db, 6, expire, 1);
    return true;
}

void import_fetch_fields(struct source_shard *s)
{
    struct keyset *fields = &s->stale_fields;
    int db = s->db;
    keyset_clear(&s->patched);
    if (!fields->n)
        return;
    for (struct keyset_item *item = fields->items; item < fields->items + fields->n; item++) {
        item->text = bytes_of(item->key.p + item->number, item->key.n - (size_t)item->number - sizeof(item->key.n));
        item->key.n = (size_t)item->number;
        (void)keyset_add(&s->patched, item->db, item->key);
    }
    s->batch.started_at = progress_now();
    if (!keys_read(s->reader, fields->items, fields->n, KEYS_FIELDS | KEYS_VALUES | KEYS_OFFSETS, update_field, s)) {
        import_forgive_read(s->reader); /* A key may have another type by now. */
        make_all_stale(s, &s->patched);
    }
    keyset_clear(fields);
    import_end_batch(s);
    s->db = db;
}

/* ---- Two keys ---- */

static struct key_move *add_move(struct source_shard *s, struct bytes from, struct bytes to)
{
    struct write_batch *b = &s->batch;
    struct key_move *move = arena_alloc(&b->arena, sizeof(*move));
    *move = (struct key_move){ .shard = s, .db = s->db, .from = from, .to = to };
    *(b->last ? &b->last->next : &b->first) = move;
    return b->last = move;
}

static void note_whether_empty(struct source_shard *s, struct bytes key)
{
    import_send(s, s->db, on_exists_after, 2, (struct bytes[]){ BYTES("EXISTS"), key }, 1);
}

static struct key_move *push_later(struct source_shard *s, const struct move_command *c)
{
    struct key_move *move = add_move(s, c->argv[1], c->argv[2]);
    move->push = c->push;
    (void)keyset_add(&s->batch.awaiting, s->db, move->to);
    return move;
}

static void pop_for_later_push(struct source_shard *s, const struct move_command *c)
{
    struct key_move *move = push_later(s, c);
    const struct request r = { .db = import_target_db(s->import, s->db),
                               .slot = (int)key_slot(move->from),
                               .done = on_popped,
                               .context = move,
                               .once = true };
    s->import->loader.sent++;
    (void)sender_add(s->import->loader.sender, &r, 2, (struct bytes[]){ bytes_of_str(c->remove), move->from }, 1);
}

/* The target cannot move the data, so each key is updated on its own. */
static void replay_halves(struct source_shard *s, const struct move_command *c)
{
    struct bytes from = c->argv[1], to = c->argv[2];
    if (import_replay(s, 2, (struct bytes[]){ bytes_of_str(c->remove), from }, 1, false))
        note_whether_empty(s, from);
    if (!c->push)
        import_make_stale(s, s->db, to);
    else if (lacks_command(s, s->db, to) &&
             !import_defer(s, s->db, 3, (struct bytes[]){ bytes_of_str(c->push), to, BYTES("") }, 1))
        (void)push_later(s, c);
}

void import_replay_move(struct source_shard *s, const struct move_command *c)
{
    struct bytes from = c->argv[1], to = c->argv[2];
    bool together = s->import->target->group || key_slot(from) == key_slot(to);
    if (c->push && keyset_find(&s->large, s->db, to) && !keyset_find(&s->large, s->db, from))
        together = false; /* A small list may turn out to be stale, and must not spoil a large one. */
    if (import_selects(s->import, s->db, from))
        (void)keyset_add(&s->emptied, s->db, from);
    bool to_is_ready = together ? is_ready_for_write(s, to) : lacks_command(s, s->db, to);
    if (!is_ready_for_write(s, from) || import_is_frozen(s, s->db, from) || import_is_frozen(s, s->db, to)) {
        replay_halves(s, c);
        return;
    }
    check_ttl(s, s->db, from);
    if (to_is_ready && together) {
        if (c->push)
            check_ttl(s, s->db, to);
        import_send_write(s, s->db, c->argc, c->argv, 1);
        (void)add_move(s, from, to);
        if (keyset_find(&s->emptied, s->db, to))
            note_whether_empty(s, to);
    } else if (to_is_ready && c->push) {
        pop_for_later_push(s, c);
    } else if (c->push || !import_relocate(s, from, s->db, to)) {
        replay_halves(s, c);
        return;
    }
    note_whether_empty(s, from);
}

/* ---- One batch ---- */

/* Keys with a short TTL may have expired between PTTL and their command. */
static void await_replies(struct source_shard *s)
{
    struct write_batch *b = &s->batch;
    (void)sender_drain(s->import->loader.sender);
    double elapsed_ms = (progress_now() - b->started_at) * 1000;
    for (size_t i = 0; i < s->expiring.n; i++)
        if ((double)s->expiring.items[i].number <= elapsed_ms + 1)
            (void)keyset_add(&s->stale, s->expiring.items[i].db, s->expiring.items[i].key);
    keyset_clear(&s->expiring);
    b->started_at = progress_now();
}

void import_settle(struct source_shard *s)
{
    struct write_batch *b = &s->batch;
    await_replies(s);
    for (const struct key_move *move = b->first; move; move = move->next) {
        bool is_known = is_exact(s, move->db, move->from);
        if (!move->push) {
            if (!is_known)
                (void)keyset_add(&s->stale, move->db, move->to);
            continue;
        }
        if (!is_known || !move->element.p)
            import_freeze(s, move->db, move->to);
        const struct bytes push[] = { bytes_of_str(move->push), move->to, move->element };
        if (!keyset_find(&s->stale, move->db, move->to) && !import_defer(s, move->db, 3, push, 1)) {
            check_ttl(s, move->db, move->to);
            import_send_write(s, move->db, 3, push, 1);
        }
    }
    b->first = b->last = NULL;
    keyset_clear(&b->awaiting);
}

void import_end_batch(struct source_shard *s)
{
    import_settle(s);
    await_replies(s);
    arena_done(&s->batch.arena);
    s->batch = (struct write_batch){ 0 };
    if (s->emptied.n > REMEMBERED_MAX)
        keyset_clear(&s->emptied);
    if (s->large.n > REMEMBERED_MAX)
        keyset_clear(&s->large);
    if (s->resting.n > REMEMBERED_MAX)
        keyset_clear(&s->resting);
}

static bool on_relocated(void *context, const struct key_state *k)
{
    struct subject *to = context;
    struct source_shard *s = to->shard;
    struct loader *l = &s->import->loader;
    to->is_done = k->exists;
    if (!k->exists)
        return true;
    (void)import_note_absence(s, to->db, to->name, false);
    (void)keyset_add(&s->large, to->db, to->name);
    return loader_delete(l, k->name->db, k->name->key) && sender_drain(l->sender) &&
           loader_put_dump(l, import_target_db(s->import, to->db), to->name, k->dump, k->expire, k->usage) &&
           sender_drain(l->sender);
}

/* Under a flood of such moves, the target would fall behind. Fetching is slower, but it skips the steps in between. */
bool import_relocate(struct source_shard *s, struct bytes from, int to_db, struct bytes to)
{
    struct fleet *f = s->import->target;
    double start = progress_now();
    if (!keyset_find(&s->large, s->db, from) || s->relocated_until > start + RELOCATION_BURST_S)
        return false;
    import_settle(s);
    await_replies(s);
    if (!is_exact(s, s->db, from) || !lacks_command(s, s->db, from) || !lacks_command(s, to_db, to) ||
        import_is_frozen(s, to_db, to) || fleet_error(f))
        return false;
    struct subject subject = { s, to_db, to };
    struct member *m = f->owner[key_slot(from)];
    const struct keyset_item item = { import_target_db(s->import, s->db), from };
    if (!keys_read(m, &item, 1, KEYS_VALUES | KEYS_USAGE, on_relocated, &subject) && !subject.is_done)
        import_forgive_read(m); /* The slot may be moving. */
    s->relocated_until = fmax(s->relocated_until, start) + 2 * (progress_now() - start);
    return subject.is_done;
}

void import_forget_fetches(struct source_shard *s)
{
    import_abandon_lists(s, false);
    make_all_stale(s, &s->fetched);
    make_all_stale(s, &s->patched);
    keyset_clear(&s->fetched);
    keyset_clear(&s->uncertain);
    s->fetched_until = 0;
}
