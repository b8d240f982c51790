/* ouro-slots import: copies a running server or cluster. The source is never changed, except that a cutover pauses it.
 *
 * After a change that the streams cannot express, such as resharding or a failover of the target, it starts over. */
#include <inttypes.h>

#include "common/memory/alloc.h"
#include "function_libraries.h"
#include "import.h"
#include "tools/slots/commands.h"
#include "users.h"

enum { ATTEMPTS = 10, FEW_KEYS = 100 };

static bool list_shards(struct import *im)
{
    struct fleet *f = im->source;
    im->shards = mem_zalloc((size_t)f->n * sizeof(*im->shards));
    im->links = mem_zalloc((size_t)f->n * sizeof(*im->links));
    EACH_MASTER(f, m) {
        if (!m->slots)
            continue;
        struct source_shard *s = &im->shards[im->n];
        s->import = im;
        s->master = m;
        memcpy(s->run_id, m->run_id, sizeof(s->run_id));
        s->link = &im->links[im->n++];
        for (int slot = 0; slot < SLOTS; slot++)
            s->claims[slot] = f->owner[slot] == m ? CLAIM_OWNED : CLAIM_NONE;
    }
    im->total = masters_keys(f);
    return libraries_collect(f, &im->libraries);
}

/* After an interrupted import both sides have keys, so swapped arguments with --flush would delete the original. */
static bool may_flush(struct import *im, uint64_t keys)
{
    struct fleet *f = im->target;
    bool leaves_ouro =
        info_find(im->source->owner[0]->info, "ouro_version") && !info_find(f->owner[0]->info, "ouro_version");
    if (!keys || (!leaves_ouro && keys <= 2 * im->total + FEW_KEYS))
        return true;
    return fleet_fail(f,
                      "the arguments may be swapped, because the target %s %s. Nothing was changed. The source is "
                      "the first argument. If the order is right, empty the target yourself",
                      f->members[0]->address, leaves_ouro ? "does not run Ouro" : "has far more keys than the source");
}

static bool check_target(struct import *im)
{
    struct fleet *f = im->target;
    const struct transfer_options *o = &f->o->transfer;
    EACH_MEMBER(f, m)
        EACH_MEMBER(im->source, other)
            if (m->run_id[0] && strcmp(m->run_id, other->run_id) == 0)
                return fleet_fail(f, "%s is part of both the source and the target", m->address);
    uint64_t keys = masters_keys(f);
    const char *source = im->source->members[0]->address, *target = f->members[0]->address;
    if (keys && !im->total)
        return fleet_fail(f, "the source %s is empty, but the target %s is not; the source is the first argument",
                          source, target);
    if (keys && o->existing == EXISTING_REFUSE)
        return fleet_fail(f,
                          "the target %s is not empty (keys: %" PRIu64 ", source: %" PRIu64 "). Check that the "
                          "source is the first argument. If the keys are from an interrupted import, --flush "
                          "deletes them%s",
                          target, keys, im->total,
                          o->follow ? ""
                                    : ". To merge the data without deleting any key, use --keep-existing or --replace");
    return (!o->flush || may_flush(im, keys)) && target_has_database(f, masters_last_db(im->source)) &&
           (o->existing != EXISTING_REFUSE || libraries_match(f, &im->libraries));
}

/* A missing permission should not show up only at the cutover. */
static bool can_follow(struct import *im)
{
    struct member *m = im->shards[0].master;
    if (!member_try(m, "ROLE") || !member_try(m, "CLIENT PAUSE 0 WRITE"))
        return fleet_fail(im->source, "--follow needs ROLE and CLIENT PAUSE WRITE (%s). Stop the application's writes "
                                      "and import without --follow, or with --scan if PSYNC is not allowed either",
                          m->error);
    if (im->source->sentinels)
        progress_warn("stop the source's Sentinels before the cutover, or they will replace the paused master");
    return import_read_commands(im);
}

static void show_plan(struct import *im)
{
    const struct transfer_options *o = &im->target->o->transfer;
    if (o->existing == EXISTING_FLUSH)
        progress_step("Delete all keys (%" PRIu64 ") and function libraries of the target", masters_keys(im->target));
    for (int i = 0; i < im->n; i++)
        progress_step("Copy %s %s (keys: %.0f)", im->shards[i].master->address,
                      o->scan ? "with SCAN" : "from a snapshot", info_keys(im->shards[i].master->info));
}

static bool copy_users(struct import *im)
{
    struct keyset users = { 0 };
    users_collect(im->source, &users);
    bool ok = users_restore(im->target, &users, im->target->o->transfer.users);
    keyset_clear(&users);
    return ok;
}

/* Without --follow, the source's counts keep changing, so the target is compared with what was written. */
static bool verify_copy(struct import *im)
{
    uint64_t keys = masters_keys(im->target), wanted = im->loader.persistent;
    bool may_count_twice = im->target->o->transfer.scan && im->loader.replace; /* SCAN can repeat a key. */
    if (keys >= wanted || may_count_twice || im->target->o->allow_evictions)
        return true;
    return fleet_fail(im->target, "%" PRIu64 " keys without a TTL were written, but the target has only %" PRIu64
                                  " keys", wanted, keys);
}

static bool copy_keys(struct import *im, bool flush)
{
    const struct transfer_options *o = &im->target->o->transfer;
    if (flush && !target_flush(im->target))
        return false;
    for (int i = 0; i < im->n; i++)
        if (!(o->scan ? import_scan(&im->shards[i]) : import_snapshot(&im->shards[i])))
            return false;
    if (!import_libraries(im, false))
        return false;
    return o->follow ? import_follow(im)
                     : import_check_slots(im) && loader_finish(&im->loader) && verify_copy(im);
}

/* Frees the state of one attempt. */
static void reset(struct import *im)
{
    for (int i = 0; i < im->n; i++) {
        sync_close(&im->links[i]);
        keyset_clear(&im->shards[i].stale);
        keyset_clear(&im->shards[i].fetched);
        keyset_clear(&im->shards[i].expiring);
    }
    mem_free(im->shards);
    mem_free(im->links);
    reply_free(im->command_table);
    reply_free(im->watch.commands);
    keyset_clear(&im->watch.calls);
    keyset_clear(&im->commands);
    keyset_clear(&im->module_commands);
    keyset_clear(&im->libraries);
    *im = (struct import){ .source = im->source, .target = im->target };
}

/* The target's own function libraries must survive when the import deletes its earlier copy. */
static bool delete_earlier_copy(struct import *im)
{
    struct keyset all = { 0 }, own = { 0 };
    bool ok = libraries_collect(im->target, &all);
    for (size_t i = 0; i < all.n; i++)
        if (!keyset_find(&im->libraries, 0, all.items[i].key))
            (void)libraries_add(&own, all.items[i].text);
    progress_step("Delete the earlier copy and start over");
    ok = ok && target_flush(im->target) && libraries_load(im->target, &own, false);
    keyset_clear(&all);
    keyset_clear(&own);
    return ok;
}

static void copy_with_retries(struct import *im)
{
    const struct transfer_options *o = &im->target->o->transfer;
    for (int attempt = 1;; attempt++) {
        loader_init(&im->loader, im->target, o->follow || o->existing == EXISTING_REPLACE);
        import_watch_target(im);
        bool again = !copy_keys(im, o->flush && attempt == 1) && attempt < ATTEMPTS && import_prepare_retry(im);
        loader_done(&im->loader);
        if (!again || (!import_merges(im) && !delete_earlier_copy(im)))
            return;
        reset(im);
        if (!list_shards(im) || !target_has_database(im->target, masters_last_db(im->source)) ||
            (o->follow && !can_follow(im)))
            return;
    }
}

/* Returns true if the target may have been changed. */
static bool run_import(struct import *im)
{
    const struct transfer_options *o = &im->target->o->transfer;
    if (!fleet_open_any(im->source) || !import_wait_for_source(im, false) || !list_shards(im) ||
        !target_open(im->target) || !check_target(im) || (o->follow && !can_follow(im)))
        return false;
    show_plan(im);
    if (!copy_users(im) || im->target->o->dry_run || (!o->scan && !import_start_snapshot(&im->shards[0])))
        return false;
    copy_with_retries(im);
    return true;
}

static int finish(struct import *im, bool changed)
{
    const struct transfer_options *o = &im->target->o->transfer;
    const char *error = fleet_error(im->target) ? fleet_error(im->target) : fleet_error(im->source);
    if (error) {
        char text[sizeof(im->target->error) + 120];
        bool login = !fleet_error(im->target) && (strstr(error, "NOAUTH") || strstr(error, "WRONGPASS"));
        (void)snprintf(text, sizeof(text), "%s%s", progress_interrupted() ? "interrupted" : error,
                       changed ? ". The target is incomplete, so keep using the source and import again"
                       : login ? " Give the source's password with --source-pass or OURO_SOURCE_AUTH"
                               : "");
        return progress_finish(text, "%s", "");
    }
    progress_count("keys", (double)masters_keys(im->target));
    return progress_finish(NULL, "The import is complete (keys in the target: %" PRIu64 "). %s",
                           masters_keys(im->target),
                           o->follow ? "Switch the clients to the target now, and then stop the source. Its writes "
                                       "stay paused for 24 hours, or until you run CLIENT UNPAUSE on its masters."
                           : o->scan ? "Writes that the source made during or after the scan may be missing."
                                     : "Writes that the source made after its snapshot are missing.");
}

int cmd_import(const struct options *o)
{
    progress_start(o, true);
    import_listen_for_cutover();
    struct options of_source = *o;
    of_source.server = o->transfer.source;
    of_source.master_name = o->transfer.source_master_name;
    of_source.sentinel_password = NULL;
    struct import im = { .source = fleet_new(&of_source), .target = fleet_new(o) };
    int code = finish(&im, run_import(&im));
    reset(&im);
    fleet_free(im.source);
    fleet_free(im.target);
    return code;
}
