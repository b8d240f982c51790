/* ouro-slots restore: checks the files and the target, then writes the keys, and then verifies that they exist.
 *
 * Each step reads the files again, so memory does not grow with the number of keys. A key that already has the right
 * value is not a conflict, which lets an interrupted restore run again without any saved state. */
#include <inttypes.h>
#include <stdlib.h>

#include "archive.h"
#include "common/glob.h"
#include "common/memory/alloc.h"
#include "function_libraries.h"
#include "loader.h"
#include "restore.h"
#include "tools/slots/commands.h"
#include "users.h"

enum { ATTEMPTS = 4, COMPARE_BYTES = 4 << 20, CLOCK_SKEW_MS = 1000 };

struct restore {
    struct fleet *f;
    struct archive *archive;
    enum existing existing;
    const char *match; /* NULL selects all keys. */
    uint8_t slots[SLOTS];
    bool selective;
    uint64_t keys, largest, memory[SLOTS]; /* `memory` excludes the keys that already exist. */
    int last_db;
    struct loader loader;
    uint64_t present, problems, requested_bytes;
    char example[KEY_TEXT_SIZE]; /* the first key with a problem */
};

static bool is_selected(const struct restore *r, const struct record *k)
{
    return r->slots[k->slot] && (!r->match || glob_match(bytes_of_str(r->match), k->key));
}

static bool is_wanted(const struct restore *r, const struct record *k)
{
    return is_selected(r, k) && (k->expire == NO_EXPIRE || k->expire > wall_ms());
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
    if (!is_wanted(r, k))
        return true;
    uint64_t size = entry_type(k->entry) == TYPE_STRING ? entry_string_len(k->entry) : k->encoded_size;
    r->keys++;
    r->memory[k->slot] += record_memory(k);
    r->largest = size > r->largest ? size : r->largest;
    r->last_db = k->db > r->last_db ? k->db : r->last_db;
    return true;
}

static void on_compared(const struct request *q, struct bytes key, const struct resp_token *reply)
{
    struct restore *r = q->context;
    if (!key_exists(q, reply))
        return;
    r->present++;
    r->memory[q->slot] -= (uint64_t)q->number < r->memory[q->slot] ? (uint64_t)q->number : r->memory[q->slot];
    if (reply->kind == '$' && !payload_has_digest(reply->text, q->digest))
        note_problem(r, q->db, key);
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
    if (!is_wanted(r, k))
        return true;
    struct request value = { k->db, k->slot, on_compared, r, .number = (int64_t)record_memory(k) };
    const struct request expiry = { k->db, k->slot, on_expiry_compared, r, .number = k->expire };
    if (r->existing != EXISTING_REFUSE)
        return sender_add(s, &value, 2, (struct bytes[]){ BYTES("EXISTS"), k->key }, 1);
    if (r->requested_bytes > COMPARE_BYTES && sender_drain(s)) /* Replies take memory on the servers. */
        r->requested_bytes = 0;
    r->requested_bytes += k->encoded_size;
    record_digest(k, value.digest);
    return !r->problems && sender_add(s, &value, 2, (struct bytes[]){ BYTES("DUMP"), k->key }, 1) &&
           sender_add(s, &expiry, 2, (struct bytes[]){ BYTES("PEXPIRETIME"), k->key }, 1);
}

static bool compare(struct restore *r)
{
    loader_init(&r->loader, r->f, false);
    bool ok = archive_walk(r->archive, "comparing", compare_key, r) && sender_drain(r->loader.sender);
    loader_done(&r->loader);
    if (r->problems)
        return fleet_fail(r->f, "the target already has keys with other values or TTLs, such as %s. Nothing was "
                                "changed. Use --keep-existing to skip them, or --replace to overwrite them",
                          r->example);
    return ok;
}

static bool accepts_size(struct member *m, const char *directive, uint64_t size)
{
    struct reply *reply = member_ask(m, "CONFIG GET %s", directive);
    uint64_t limit = reply ? strtoull(reply_text(reply, directive), NULL, 10) : 0;
    reply_free(reply);
    return !limit || size <= limit ||
           fleet_fail(m->fleet, "the largest value has %" PRIu64 " bytes; raise %s on %s above that", size, directive,
                      m->address);
}

/* Without a manifest, only the keys can show that the file of a shard was forgotten. */
static bool may_flush(struct restore *r, const struct member *m)
{
    bool covered = r->archive->is_backup || info_keys(m->info) == 0 || !m->slots;
    for (int s = 0; s < SLOTS; s++)
        covered |= r->f->owner[s] == m && r->memory[s];
    return covered || fleet_fail(r->f, "--flush would empty %s, because the source has no keys for its slots. Nothing "
                                       "was changed. Check that no file is missing, or use --replace", m->address);
}

static bool check_target(struct restore *r)
{
    struct fleet *f = r->f;
    bool flush = r->existing == EXISTING_FLUSH;
    if (!fleet_wait(f, f->o->wait_s, masters_serve, NULL) || !target_has_database(f, r->last_db))
        return false;
    EACH_MASTER(f, m) {
        if (!accepts_size(m, "proto-max-bulk-len", r->largest) ||
            !accepts_size(m, "client-query-buffer-limit", r->largest) || (flush && !may_flush(r, m)))
            return false;
    }
    if (r->selective)
        keyset_clear(&r->archive->libraries);
    return (r->existing != EXISTING_REFUSE || libraries_match(f, &r->archive->libraries)) &&
           (flush || !masters_keys(f) || compare(r)) && target_has_room(f, r->memory, flush);
}

/* ---- Writing and verifying ---- */

static bool write_key(void *context, const struct record *k)
{
    struct restore *r = context;
    return !is_selected(r, k) || loader_put(&r->loader, k);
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
    return !is_wanted(r, k) || sender_add(r->loader.sender, &q, 2, (struct bytes[]){ BYTES("EXISTS"), k->key }, 1);
}

static bool verify(struct restore *r, uint64_t keys_before)
{
    if (keys_before == 0 && masters_keys(r->f) == r->loader.written)
        return true;
    r->problems = 0;
    if (!archive_walk(r->archive, "verifying", verify_key, r) || !sender_drain(r->loader.sender) ||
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
    if (r->existing == EXISTING_FLUSH && !target_flush(r->f))
        return false;
    uint64_t keys_before = masters_keys(r->f);
    return libraries_load(r->f, &r->archive->libraries, r->loader.replace) &&
           archive_walk(r->archive, "restoring", write_key, r) && loader_finish(&r->loader) && verify(r, keys_before);
}

/* A failover can lose writes that were acknowledged, so everything is written again after one. */
static bool write_all(struct restore *r)
{
    struct fleet *f = r->f;
    for (int attempt = 1; fleet_wait(f, f->o->wait_s, masters_serve, NULL); attempt++) {
        loader_init(&r->loader, f, r->existing == EXISTING_REPLACE || r->existing == EXISTING_FLUSH);
        bool ok = write_once(r), again = !ok && loader_lost_master(&r->loader);
        loader_done(&r->loader);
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
    return r;
}

static void restore_free(struct restore *r)
{
    archive_free(r->archive);
    mem_free(r);
}

bool restore_check(struct fleet *f, const char *path)
{
    struct archive *a = archive_new(f);
    a->is_supplement = true;
    bool ok = archive_add(a, path) && archive_walk(a, "checking", NULL, NULL);
    archive_free(a);
    return ok;
}

bool restore_slots(struct fleet *f, const char *path, const bool slots[SLOTS], uint64_t *ret_keys)
{
    struct restore *r = restore_new(f);
    r->existing = EXISTING_KEEP;
    r->selective = r->archive->is_supplement = true;
    for (int s = 0; s < SLOTS; s++)
        r->slots[s] = slots[s];
    bool ok = archive_add(r->archive, path) && archive_walk(r->archive, "checking", survey_key, r) &&
              (f->o->dry_run || (check_target(r) && write_all(r)));
    if (ok && r->loader.kept)
        progress_warn("keys that already existed and were not overwritten: %" PRIu64, r->loader.kept);
    *ret_keys = r->keys;
    restore_free(r);
    return ok;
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
    char text[TIME_TEXT_SIZE];
    if (o->transfer.until && !o->transfer.before_flush && !r->archive->cut_at_time)
        return fleet_fail(r->f, "the source has no timestamp after %s, so --until would undo nothing. Check the time "
                                "and its zone, or omit the option", time_text(o->transfer.until, text));
    if (!archive_walk(r->archive, "checking", survey_key, r))
        return false;
    if (!r->keys && (r->selective || o->transfer.before_flush))
        return fleet_fail(r->f, "the source has no %skeys that have not expired", r->selective ? "matching " : "");
    return true;
}

static void show_plan(struct restore *r)
{
    char text[TIME_TEXT_SIZE];
    if (r->existing == EXISTING_FLUSH)
        progress_step("Delete all keys (%" PRIu64 ") and function libraries of the target", masters_keys(r->f));
    progress_step("Restore keys (%" PRIu64 ") and function libraries (%zu)%s%s", r->keys, r->archive->libraries.n,
                  r->archive->is_backup ? " as of " : "",
                  r->archive->is_backup ? time_text(r->archive->time / 1000, text) : "");
    if (r->present)
        progress_step("%s the keys that already exist (%" PRIu64 ")",
                      r->existing == EXISTING_REPLACE ? "Overwrite" : "Keep", r->present);
}

int cmd_restore(const struct options *o)
{
    progress_start(o, true);
    struct fleet *f = fleet_new(o);
    struct restore *r = restore_new(f);
    r->existing = o->transfer.existing;
    r->match = o->transfer.match && strcmp(o->transfer.match, "*") != 0 ? o->transfer.match : NULL;
    r->selective = o->transfer.match || o->transfer.slots;
    r->archive->is_supplement = r->selective || r->existing == EXISTING_KEEP;
    (void)slot_ranges_parse(o->transfer.slots ? o->transfer.slots : "0-16383", r->slots, 1);
    if (target_open(f) && read_sources(r) && check_target(r)) {
        show_plan(r);
        if (o->dry_run || write_all(r))
            (void)users_restore(f, &r->archive->users, o->transfer.users);
    }
    const struct loader *l = &r->loader;
    progress_count("written", (double)l->written);
    progress_count("kept", (double)l->kept);
    progress_count("expired", (double)l->expired);
    int code = progress_finish(fleet_error(f), "The restore is complete and verified. Keys: %" PRIu64 " written, %"
                               PRIu64 " already present, %" PRIu64 " expired.", l->written, l->kept, l->expired);
    restore_free(r);
    fleet_free(f);
    return code;
}
