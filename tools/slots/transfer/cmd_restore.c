/* ouro-slots restore: checks the files and the target, then writes the keys, and then verifies that they exist.
 *
 * Each step reads the files again, so memory does not grow with the number of keys. A key that already has the right
 * value is not a conflict, which lets an interrupted restore run again without any saved state. */
#include <inttypes.h>
#include <math.h>
#include <sys/param.h>

#include "archive.h"
#include "common/crc64.h"
#include "common/glob.h"
#include "common/keyslot.h"
#include "common/memory/alloc.h"
#include "common/text.h"
#include "function_libraries.h"
#include "key_reader.h"
#include "loader.h"
#include "restore.h"
#include "tools/slots/commands.h"
#include "tools/slots/settings/recovery.h"

enum {
    ATTEMPTS = 4,
    COMPARE_BYTES = 1 << 20, /* Replies take memory on the servers. */
    COMPARED_MAX = 16 << 20, /* For a mere report, a larger value is not worth the delay of a DUMP. */
    LISTED = 20,
};

struct restore {
    struct fleet *f;
    struct archive *archive;
    enum existing existing;
    const char *match; /* NULL selects all keys. */
    uint8_t slots[SLOTS];
    bool selective;
    uint64_t keys;
    uint64_t doomed, doomed_slots[SLOTS]; /* the target's keys that a selective --flush deletes */
    uint64_t doomed_memory[SLOTS];
    struct demand demand; /* It excludes the keys that already exist and are not overwritten. */
    char fingerprint[24]; /* of the files */
    struct buf note;      /* for the mark of an unfinished restore: the fingerprint and the command that undoes it */
    bool resumes;         /* The target has that mark from an earlier run. */
    bool has_other_mark;  /* It is from a restore of other data. */
    struct loader loader;
    uint64_t present, different, not_compared, problems, requested_bytes;
    char example[KEY_TEXT_SIZE]; /* the first key with a problem */
};

struct filter {
    struct restore *r;
    bool (*visit)(void *restore, const struct record *);
};

static bool filter_key(void *context, const struct record *k)
{
    const struct filter *filter = context;
    struct restore *r = filter->r;
    struct record mapped = *k;
    mapped.db = database_map_find(&r->f->o->transfer.databases, k->db);
    return mapped.db < 0 || !r->slots[k->slot] || (r->match && !glob_match(bytes_of_str(r->match), k->key)) ||
           filter->visit(r, &mapped);
}

/* Visits the selected keys of the source, with the database numbers of the target. */
static bool walk(struct restore *r, const char *activity, bool (*visit)(void *restore, const struct record *))
{
    return archive_walk(r->archive, activity, filter_key, &(struct filter){ r, visit });
}

static bool is_live(const struct record *k)
{
    return k->expire == NO_EXPIRE || k->expire > wall_ms();
}

/* Visits the target's keys that the options select, but of all slots. */
static bool scan_selection(struct restore *r, page_visitor *visit)
{
    const struct database_map *map = &r->f->o->transfer.databases;
    int databases = map->n ? map->n : masters_last_db(r->f) + 1;
    EACH_MASTER(r->f, m) {
        for (int i = 0; i < databases && m->slots; i++)
            if (!keys_scan(m, map->n ? map->to[i] : i, r->match, visit, r))
                return false;
    }
    return true;
}

static void note_problem(struct restore *r, int db, struct bytes key)
{
    if (r->problems++ == 0)
        (void)key_text(db, key, r->example);
}

static bool key_exists(const struct request *q, const struct resp_token *reply)
{
    const struct restore *r = q->context;
    if (reply->kind == '-')
        return fleet_fail(r->f, "%s: %.*s", r->f->owner[q->slot]->address, (int)reply->text.n, reply->text.p);
    return !reply->null && reply->n > 0;
}

/* ---- Before anything is changed ---- */

static bool survey_key(void *context, const struct record *k)
{
    struct restore *r = context;
    if (!is_live(k))
        return true;
    r->keys++;
    demand_add(&r->demand, r->f, k);
    return true;
}

static void note_different(struct restore *r, int db, struct bytes key)
{
    char text[KEY_TEXT_SIZE];
    if (r->existing == EXISTING_REFUSE)
        note_problem(r, db, key);
    else if ((++r->different <= LISTED || r->f->o->dry_run) && r->existing == EXISTING_KEEP)
        progress_step("Keep the key %s, whose value differs from the source's", key_text(db, key, text));
}

static void on_compared(const struct request *q, struct bytes key, const struct resp_token *reply)
{
    struct restore *r = q->context;
    if (r->existing != EXISTING_REFUSE && reply->kind == '-') { /* The user may not read it. */
        r->not_compared++;
        return;
    }
    if (!key_exists(q, reply))
        return;
    r->present++;
    r->not_compared += r->existing != EXISTING_REPLACE && reply->kind != '$';
    uint64_t *memory = &r->demand.memory[q->slot];
    *memory -= (uint64_t)q->number < *memory ? (uint64_t)q->number : *memory;
    r->demand.keys[q->slot] -= r->demand.keys[q->slot] > 0;
    if (reply->kind == '$' && !payload_has_digest(reply->text, q->digest))
        note_different(r, q->db, key);
}

/* An overwritten key frees only the memory that it has now. */
static void on_measured(const struct request *q, struct bytes key, const struct resp_token *reply)
{
    struct request smaller = *q;
    if (reply->kind == ':' && reply->n < q->number)
        smaller.number = reply->n;
    if (reply->kind != '-') /* The user may lack the permission. */
        on_compared(&smaller, key, reply);
}

static void on_expiry_compared(const struct request *q, struct bytes key, const struct resp_token *reply)
{
    if (key_exists(q, reply) ? reply->n != q->number : reply->n == -1 && q->number != NO_EXPIRE)
        note_problem(q->context, q->db, key);
}

static bool compare_key(void *context, const struct record *k)
{
    struct restore *r = context;
    struct sender *s = r->loader.sender;
    if (!is_live(k))
        return true;
    struct request value = { k->db, k->slot, on_compared, r, .number = (int64_t)k->memory };
    const struct request expiry = { k->db, k->slot, on_expiry_compared, r, .number = k->expire };
    if (r->existing == EXISTING_REPLACE) {
        value.done = on_measured;
        return sender_add(s, &value, 3, (struct bytes[]){ BYTES("MEMORY"), BYTES("USAGE"), k->key }, 2);
    }
    if (r->existing != EXISTING_REFUSE && k->memory > COMPARED_MAX)
        return sender_add(s, &value, 2, (struct bytes[]){ BYTES("EXISTS"), k->key }, 1);
    if (r->requested_bytes > COMPARE_BYTES && sender_drain(s))
        r->requested_bytes = 0;
    r->requested_bytes += k->encoded_size;
    record_digest(k, value.digest);
    return !r->problems && sender_add(s, &value, 2, (struct bytes[]){ BYTES("DUMP"), k->key }, 1) &&
           (r->existing != EXISTING_REFUSE ||
            sender_add(s, &expiry, 2, (struct bytes[]){ BYTES("PEXPIRETIME"), k->key }, 1));
}

static bool compare(struct restore *r)
{
    loader_init(&r->loader, r->f, false);
    bool ok = walk(r, "comparing", compare_key) && sender_drain(r->loader.sender);
    loader_done(&r->loader);
    if (r->problems)
        return fleet_fail(r->f, "the target already has keys with other values or TTLs, such as %s. Nothing was "
                                "changed. Use --keep-existing to skip them, or --replace to overwrite them",
                          r->example);
    if (r->existing == EXISTING_FLUSH)
        return ok;
    if (r->different > LISTED && !r->f->o->dry_run)
        progress_warn("kept keys whose values differ from the source's: %" PRIu64 "; --dry-run lists all of them",
                      r->different);
    if (r->not_compared)
        progress_warn("keys that are too large or not permitted to be compared: %" PRIu64, r->not_compared);
    return ok;
}

/* Keys that are added to live data need only their own slots. */
static bool is_complete(struct restore *r)
{
    const struct archive *a = r->archive;
    uint8_t missing[SLOTS];
    int n = 0;
    if (!a->is_partial)
        return true;
    (void)manifest_missing_slots(a, missing);
    for (int s = 0; s < SLOTS; s++)
        n += missing[s] && r->slots[s];
    if (!r->f->o->transfer.allow_partial && (n || !a->is_supplement))
        return fleet_fail(r->f,
                          "the backup is partial: it lacks %d of the slots, and other shards may be outdated. No key "
                          "was changed. To restore what it has, add --allow-partial",
                          n);
    progress_warn("the backup is partial: it lacks %d of the slots, and other shards may be outdated", n);
    return true;
}

static void look_for_earlier_run(struct restore *r)
{
    uint64_t crc = 0;
    for (int i = 0; i < r->archive->n; i++) /* Replaying an append-only file gives another checksum each time. */
        crc = crc64(crc, bytes_of(r->archive->files[i]->name, strlen(r->archive->files[i]->name)));
    crc = crc64(crc, bytes_of(&r->archive->keys, sizeof(r->archive->keys)));
    if (r->selective)
        crc = crc64(crc64(crc, bytes_of(r->slots, SLOTS)), bytes_of(&r->keys, sizeof(r->keys)));
    (void)snprintf(r->fingerprint, sizeof(r->fingerprint), "%016" PRIx64 " ", crc ^ (uint64_t)r->archive->time);
    if ((r->selective && r->existing != EXISTING_FLUSH) || !flush_read_mark(r->f, &r->note))
        return;
    const char *note = printable((char *)buf_cstr(&r->note));
    const char *undo = strchr(note, ' ');
    r->resumes = strncmp(note, r->fingerprint, strlen(r->fingerprint)) == 0;
    r->has_other_mark = !r->resumes;
    if (undo && undo[1])
        progress_step("An earlier restore is unfinished. To return to the data from before it, run:%s", undo);
}

static uint64_t count_equal(void *context)
{
    struct restore *r = context;
    uint64_t unequal = compare(r) ? r->different + r->not_compared : r->present;
    uint64_t equal = r->present > unequal ? r->present - unequal : 0;
    r->present = r->different = r->not_compared = 0;
    return equal;
}

static void on_probed(const struct request *q, struct bytes key, const struct resp_token *reply)
{
    (void)key;
    (void)key_exists(q, reply);
}

static bool probe_key(void *context, const struct record *k)
{
    struct restore *r = context;
    const struct request q = { k->db, k->slot, on_probed, r };
    return !is_live(k) || sender_add(r->loader.sender, &q, 2, (struct bytes[]){ BYTES("EXISTS"), k->key }, 1);
}

/* Each key is tried only if the user is limited to some patterns. */
static bool may_use_all_keys(struct restore *r)
{
    bool limited = false;
    EACH_MASTER(r->f, m) {
        limited |= !member_try(m, "EXISTS ouro-slots-probe") && member_replied(m, "NOPERM") &&
                   m->cause != CAUSE_COMMAND_FORBIDDEN;
    }
    if (!limited)
        return true;
    loader_init(&r->loader, r->f, false);
    bool ok = walk(r, "checking permissions", probe_key) && sender_drain(r->loader.sender);
    loader_done(&r->loader);
    return ok;
}

/* The key may have expired, or the user may lack the permission. */
static void on_doomed_measured(const struct request *q, struct bytes key, const struct resp_token *reply)
{
    struct restore *r = q->context;
    (void)key;
    r->doomed_memory[q->slot] += reply->kind == ':' ? (uint64_t)reply->n : 0;
}

static bool count_page(void *context, const struct keyset *page)
{
    struct restore *r = context;
    for (const struct keyset_item *k = page->items; k < page->items + page->n; k++) {
        const struct request q = { k->db, (int)key_slot(k->key), on_doomed_measured, r };
        if (!r->slots[q.slot])
            continue;
        r->doomed_slots[q.slot]++;
        r->doomed++;
        if (info_number(r->f->owner[q.slot]->info, "maxmemory") > 0 &&
            !sender_add(r->loader.sender, &q, 3, (struct bytes[]){ BYTES("MEMORY"), BYTES("USAGE"), k->key }, 2))
            return false;
    }
    progress_waiting("counting the selected keys");
    return sender_drain(r->loader.sender);
}

/* The undo selects the same keys, but it has them in the target's databases. */
static void format_selection(const struct transfer_options *o, struct buf *text)
{
    const char *const options[][2] = { { " --match", o->match }, { " --slots", o->slots } };
    for (size_t i = 0; i < sizeof(options) / sizeof(*options); i++)
        if (options[i][1] && buf_append_str(text, options[i][0]) == 0)
            connection_append_word(text, options[i][1]);
    for (int i = 0; i < o->databases.n; i++)
        (void)buf_printf(text, "%s%d", i ? "," : " --db ", o->databases.to[i]);
}

/* The selected keys free their memory, but the other keys of the target stay. */
static bool selection_fits(struct restore *r)
{
    loader_init(&r->loader, r->f, false);
    bool ok = scan_selection(r, count_page);
    loader_done(&r->loader);
    r->demand.freed = r->doomed_memory;
    return ok && target_fits(r->f, &r->demand, false);
}

static bool prepare_flush(struct restore *r)
{
    const struct archive *a = r->archive;
    if (r->selective && r->f->marks_n) /* The scan would miss the keys that the importing master has. */
        return fleet_fail(r->f, "slot %d is being migrated; wait for that to finish, or run 'ouro-slots fix'",
                          r->f->marks[0].slot);
    if (!may_use_all_keys(r) || (r->selective && !selection_fits(r)))
        return false;
    struct buf selection = BUF_INIT(BUF_UNLIMITED);
    format_selection(&r->f->o->transfer, &selection);
    const struct replacement_data data = { .keys = r->keys,
                                           .time = a->is_backup ? a->time / 1000 : r->f->o->transfer.until,
                                           .selected_keys = r->doomed,
                                           .selected_slots = r->selective ? r->doomed_slots : NULL,
                                           .selection = r->selective ? buf_cstr(&selection) : NULL,
                                           .demand = &r->demand,
                                           .counts_slots = true,
                                           .is_partial = a->is_partial,
                                           .may_lack_shards = !a->is_backup,
                                           .identity = &a->identity,
                                           .count_equal = count_equal,
                                           .context = r,
                                           .distrusts_archive = a->has_damage,
                                           .was_accepted = r->resumes };
    bool ok = flush_prepare(r->f, &data);
    buf_done(&selection);
    if (!ok)
        return false;
    if (!r->resumes) {
        buf_clear(&r->note);
        (void)buf_printf(&r->note, "%s%s", r->fingerprint, flush_undo_command());
    }
    return true;
}

static bool check_target(struct restore *r)
{
    struct fleet *f = r->f;
    if (!is_complete(r) || !fleet_wait(f, f->o->wait_s, masters_serve, NULL) ||
        !target_has_database(f, r->demand.last_db))
        return false;
    if (r->selective)
        keyset_clear(&r->archive->libraries);
    look_for_earlier_run(r);
    if (r->existing == EXISTING_FLUSH)
        return prepare_flush(r);
    return (r->existing != EXISTING_REFUSE || libraries_match(f, &r->archive->libraries)) &&
           (!masters_keys(f) || compare(r)) && target_fits(f, &r->demand, false);
}

/* ---- Writing and verifying ---- */

static bool write_key(void *context, const struct record *k)
{
    struct restore *r = context;
    return loader_put(&r->loader, k);
}

static bool delete_page(void *context, const struct keyset *page)
{
    struct restore *r = context;
    for (const struct keyset_item *k = page->items; k < page->items + page->n; k++)
        if (r->slots[key_slot(k->key)] && !loader_delete(&r->loader, k->db, k->key))
            return false;
    progress_waiting("deleting the selected keys");
    return sender_drain(r->loader.sender);
}

/* A selection leaves the mark of another unfinished restore alone, because it does not finish that one. */
static bool owns_mark(const struct restore *r)
{
    return r->resumes || (r->existing == EXISTING_FLUSH && !(r->selective && r->has_other_mark));
}

/* Servers free large values in the background, and those count toward maxmemory until then. */
static bool await_freed_memory(struct fleet *f)
{
    for (double lowest = INFINITY, end = 0; masters_update_info(f) && fleet_continues(f);) {
        double used = 0; /* by the masters that are still freeing memory */
        EACH_MASTER(f, m) {
            if (info_number(m->info, "maxmemory") > 0 && info_number(m->info, "lazyfree_pending_objects") > 0)
                used += info_number(m->info, "used_memory");
        }
        if (used < lowest) {
            lowest = used;
            end = progress_now() + f->o->wait_s;
        }
        if (used <= 0 || progress_now() > end)
            return true;
        progress_waiting("freeing the memory of the deleted keys");
        progress_sleep(0.05);
    }
    return false;
}

static bool delete_selection(struct restore *r)
{
    EACH_MASTER(r->f, m) {
        if (owns_mark(r))
            flush_mark_member(m, buf_cstr(&r->note));
    }
    bool ok = masters_update_info(r->f) && scan_selection(r, delete_page);
    r->loader.written = 0; /* It has counted the deletions. */
    return ok && await_freed_memory(r->f);
}

static void on_verified(const struct request *q, struct bytes key, const struct resp_token *reply)
{
    if (!key_exists(q, reply) && (q->number == NO_EXPIRE || q->number > wall_ms() + CLOCK_SKEW_MS))
        note_problem(q->context, q->db, key);
}

static bool verify_key(void *context, const struct record *k)
{
    struct restore *r = context;
    msec_t field = record_field_expiry(k); /* A hash disappears with its last field. */
    const struct request q = { k->db, k->slot, on_verified, r,
                               .number = (uint64_t)field < (uint64_t)k->expire ? field : k->expire };
    return !is_live(k) || sender_add(r->loader.sender, &q, 2, (struct bytes[]){ BYTES("EXISTS"), k->key }, 1);
}

static bool verify(struct restore *r, uint64_t keys_before)
{
    if (keys_before == 0 && masters_keys(r->f) == r->loader.written)
        return true;
    r->problems = 0;
    if (!walk(r, "verifying", verify_key) || !sender_drain(r->loader.sender) ||
        !loader_check(&r->loader))
        return false;
    if (r->problems && !r->f->o->allow_evictions)
        return fleet_fail(r->f, "all keys were written, but %" PRIu64 " of them no longer exist, such as %s; check "
                                "whether clients have deleted them", r->problems, r->example);
    if (r->problems)
        progress_warn("restored keys that have been evicted or deleted: %" PRIu64, r->problems);
    return true;
}

static bool write_once(struct restore *r)
{
    if (r->existing == EXISTING_FLUSH &&
        !(r->selective ? delete_selection(r) : flush_and_mark(r->f, buf_cstr(&r->note))))
        return false;
    uint64_t keys_before = masters_keys(r->f);
    return libraries_load(r->f, &r->archive->libraries, r->loader.replace) &&
           walk(r, "restoring", write_key) && loader_finish(&r->loader) && verify(r, keys_before);
}

/* A failover can lose writes that were acknowledged, so everything is written again after one. */
static bool write_all(struct restore *r)
{
    struct fleet *f = r->f;
    bool was_empty = masters_keys(f) == 0;
    for (int attempt = 1; fleet_wait(f, f->o->wait_s, masters_serve, NULL); attempt++) {
        loader_init(&r->loader, f, r->existing == EXISTING_REPLACE || r->existing == EXISTING_FLUSH);
        bool ok = write_once(r), again = !ok && loader_lost_master(&r->loader);
        loader_done(&r->loader);
        if (ok && owns_mark(r))
            flush_clear_mark(f);
        if (ok && !r->selective && (was_empty || r->existing == EXISTING_FLUSH))
            flush_record_origin(f, &r->archive->identity);
        if (!again || attempt == ATTEMPTS)
            return ok;
        progress_warn("%s; starting over when all slots are served", f->error);
        f->error[0] = '\0';
    }
    return false;
}

/* ---- The command ---- */

static struct restore *restore_new(struct fleet *f)
{
    struct restore *r = mem_zalloc(sizeof(*r));
    r->f = f;
    r->archive = archive_new(f);
    r->archive->selected = r->slots;
    r->note = BUF_INIT(BUF_UNLIMITED);
    return r;
}

static void restore_free(struct restore *r)
{
    archive_free(r->archive);
    buf_done(&r->note);
    mem_free(r);
}

/* Files may end before a time that has passed if it only selects a flush, or if their shard was lost. */
static bool check_until(const struct archive *a, bool may_end_earlier)
{
    char text[TIME_TEXT_SIZE];
    int64_t until = a->f->o->transfer.until;
    return !until || a->cut_at_time || (may_end_earlier && until <= wall_ms() / 1000) ||
           fleet_fail(a->f, "the source has no timestamp after %s, so --until would undo nothing. Check the time "
                            "and its zone, or omit the option", time_text(until, text));
}

/* Restores the slots of one heir, or those of all if `only` is NULL. */
static bool restore_inherited(struct fleet *f, struct member *const heirs[SLOTS], const struct member *only,
                              uint64_t *keys)
{
    struct restore *r = restore_new(f);
    r->existing = EXISTING_KEEP;
    r->selective = r->archive->is_supplement = true;
    for (int s = 0; s < SLOTS; s++)
        r->slots[s] = only ? heirs[s] == only : heirs[s] != NULL;
    bool ok = archive_add(r->archive, f->o->from) && check_until(r->archive, true) &&
              walk(r, "checking", survey_key) &&
              (!keys ? is_complete(r) : f->o->dry_run || (check_target(r) && write_all(r)));
    char text[TIME_TEXT_SIZE];
    if (ok && keys && r->archive->is_backup)
        progress_step("The keys of %s are as of %s", only ? only->address : "these slots",
                      time_text(r->archive->time / 1000, text));
    if (ok && r->loader.kept)
        progress_warn("keys that already existed and were not overwritten: %" PRIu64, r->loader.kept);
    if (keys)
        *keys += r->keys;
    restore_free(r);
    return ok;
}

/* Shards can fail at different times, so each gets its own last second of an archive. A common time would lose more
 * writes and gain no consistency, because the surviving shards are newer than both. */
bool restore_lost_slots(struct fleet *f, struct member *const heirs[SLOTS], uint64_t *keys)
{
    if (keys)
        target_adopt_encodings(f);
    bool by_shard = !f->o->transfer.until && continuous_is_archive(f->o->from);
    EACH_MEMBER(f, m) {
        int s = 0;
        while (s < SLOTS && heirs[s] != m)
            s++;
        if (s < SLOTS && !by_shard)
            return restore_inherited(f, heirs, NULL, keys);
        if (s < SLOTS && !restore_inherited(f, heirs, m, keys))
            return false;
    }
    return true;
}

/* Replays the sources up to another time. It leaves the fleet without an error. */
static bool is_restorable(struct restore *r, int64_t time)
{
    struct fleet *f = r->f;
    const struct options *given = f->o;
    struct options o = *given;
    o.transfer.until = time;
    o.transfer.before_flush = false;
    f->o = &o;
    struct archive *a = archive_new(f);
    a->selected = r->slots;
    a->is_supplement = r->archive->is_supplement;
    bool ok = true;
    for (int i = 0; ok && i < o.nodes_n; i++)
        ok = archive_add(a, o.nodes[i]);
    ok = ok && archive_walk(a, "checking", NULL, NULL) && a->keys; /* Two copies of one shard also begin empty. */
    archive_free(a);
    f->o = given;
    f->error[0] = '\0';
    return ok;
}

/* Append-only files do not record who owned a slot, so only a replay shows whether a time is usable. Each one is slow,
 * so the steps double and then halve. A later time could include the accident. Returns 0 if it finds none. */
static int64_t find_earlier_time(struct restore *r, int64_t unusable)
{
    int64_t first = MAX(r->archive->first_time, 1), usable = 0;
    for (int64_t step = 1; unusable > (usable ? usable + 1 : first) && fleet_continues(r->f); step *= usable ? 1 : 2) {
        int64_t time = usable ? (usable + unusable) / 2 : MAX(unusable - step, first);
        *(is_restorable(r, time) ? &usable : &unusable) = time;
    }
    return usable;
}

static bool suggest_earlier_time(struct restore *r)
{
    struct fleet *f = r->f;
    const struct transfer_options *o = &f->o->transfer;
    char text[TIME_TEXT_SIZE];
    progress_warn("%s; looking for an earlier time", f->error);
    f->error[0] = '\0';
    int64_t time = find_earlier_time(r, o->before_flush ? r->archive->first_flush_time : o->until);
    if (time)
        return fleet_fail(f, "a slot was moving at that time. Nothing was changed. Use --until %s instead%s",
                          time_text(time, text),
                          o->before_flush ? " of --before-flush, with the files of every master" : "");
    return fleet_fail(
        f, "two files share a slot, and no earlier time was found at which they do not. Nothing was changed. "
           "If they are copies of one shard, omit one. Otherwise, restore them one at a time with "
           "--keep-existing, starting with the master that owned the slot at that time");
}

static bool read_sources(struct restore *r)
{
    const struct options *o = r->f->o;
    for (int i = 0; i < o->nodes_n; i++)
        if (!archive_add(r->archive, o->nodes[i]))
            return false;
    if (!r->archive->n)
        return fleet_fail(r->f, "found no flush to undo. A rewrite removes it from an append-only file, so try the "
                                "file of another node of the shard");
    if (!check_until(r->archive, o->transfer.before_flush) || !walk(r, "checking", survey_key))
        return r->archive->has_moving_slot && suggest_earlier_time(r);
    char text[TIME_TEXT_SIZE];
    if (!r->archive->keys && r->archive->before_restart)
        return fleet_fail(r->f, "the newest second of the archive has no keys. Nothing was changed. Use --until %s",
                          time_text(r->archive->before_restart, text));
    if (!r->keys && ((r->selective && r->existing != EXISTING_FLUSH) || o->transfer.before_flush))
        return fleet_fail(r->f, "the source has no %skeys that have not expired", r->selective ? "matching " : "");
    return true;
}

static void show_plan(struct restore *r)
{
    char text[TIME_TEXT_SIZE];
    if (r->existing == EXISTING_FLUSH && r->selective)
        progress_step("Delete the selected keys (%" PRIu64 ") of the target", r->doomed);
    else if (r->existing == EXISTING_FLUSH)
        progress_step("Delete all keys (%" PRIu64 ") and function libraries of the target", masters_keys(r->f));
    progress_step("Restore keys (%" PRIu64 ") and function libraries (%zu)%s%s", r->keys, r->archive->libraries.n,
                  r->archive->is_backup ? " as of " : "",
                  r->archive->is_backup ? time_text(r->archive->time / 1000, text) : "");
    if (r->present)
        progress_step("%s the keys that already exist (%" PRIu64 ")",
                      r->existing == EXISTING_REPLACE ? "Overwrite" : "Keep", r->present);
    if (r->existing == EXISTING_REPLACE && r->f->o->transfer.until && !r->f->o->transfer.before_flush)
        progress_warn("--replace keeps the keys that were created after that time, or whose TTL from that time has "
                      "passed. To return exactly to it, use --flush instead");
}

/* Does all of a restore that needs no target. */
static void rehearse(struct restore *r)
{
    const struct archive *a = r->archive;
    double started_at = progress_now();
    if (!read_sources(r) || !is_complete(r))
        return;
    uint64_t memory = 0;
    for (int s = 0; s < SLOTS; s++)
        memory += r->demand.memory[s];
    char time[TIME_TEXT_SIZE], size[TEXT_MEMORY_MAX], replay_size[TEXT_MEMORY_MAX];
    text_format_memory(size, memory);
    text_format_memory(replay_size, a->replay_memory);
    progress_step("The data%s%s can be restored. Keys: %" PRIu64 ", memory: %s, time to load: %.1f s",
                  a->is_backup ? " as of " : "", a->is_backup ? time_text(a->time / 1000, time) : "", r->keys, size,
                  progress_now() - started_at);
    if (a->replay_memory)
        progress_step("The largest temporary server needed %s", replay_size);
    int64_t second = a->time / 1000;
    progress_count("keys", (double)r->keys);
    progress_count("memory", (double)memory);
    progress_count("replay_memory", (double)a->replay_memory);
    progress_count("seconds", progress_now() - started_at);
    progress_count("time", (double)second);
}

int cmd_restore(const struct options *o)
{
    progress_start(o, true);
    struct fleet *f = fleet_new(o);
    struct restore *r = restore_new(f);
    r->existing = o->transfer.existing;
    r->match = o->transfer.match && strcmp(o->transfer.match, "*") != 0 ? o->transfer.match : NULL;
    r->selective = o->transfer.match || o->transfer.slots || o->transfer.databases.n;
    r->archive->is_supplement = r->existing == EXISTING_FLUSH ? o->transfer.slots != NULL
                                                              : r->selective || r->existing == EXISTING_KEEP;
    (void)slot_ranges_parse(o->transfer.slots ? o->transfer.slots : "0-16383", r->slots, 1);
    if (o->transfer.is_rehearsal) {
        rehearse(r);
    } else if (target_open(f) && read_sources(r) && check_target(r)) {
        show_plan(r);
        if (o->dry_run || write_all(r))
            (void)recovery_restore(f, &r->archive->users, &r->archive->entries);
        else if (r->existing == EXISTING_FLUSH)
            progress_warn("the restore is unfinished. Run it again%s%s",
                          flush_undo_command()[0] ? ", or undo it with: " : "", flush_undo_command());
    }
    const struct loader *l = &r->loader;
    progress_count("written", (double)l->written);
    progress_count("kept", (double)l->kept);
    progress_count("different", (double)r->different);
    progress_count("expired", (double)l->expired);
    int code = progress_finish(fleet_error(f), "The restore is complete and verified. Keys: %" PRIu64 " written, %"
                               PRIu64 " already present, %" PRIu64 " expired.", l->written, l->kept, l->expired);
    restore_free(r);
    fleet_free(f);
    return code;
}
