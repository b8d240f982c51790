/* Compares the selected keys of the source and the target, one SCAN page at a time (see import.h).
 *
 * Values are decoded, so their encodings do not matter. The two sides are read at slightly different times. A key that
 * differs is therefore read again, and whatever expires within HORIZON_MS counts as missing. */
#include <inttypes.h>
#include <stdlib.h>

#include "common/keyslot.h"
#include "common/memory/alloc.h"
#include "common/sha.h"
#include "common/text.h"
#include "function_libraries.h"
#include "import.h"
#include "server/types/hash.h"
#include "server/types/stream.h"
#include "tools/repair/repair.h"

enum { HORIZON_MS = 2000, ROUGH_TTL_MS = 2000, NAME_SHOWN = 160, ROUNDS = 2 };

#define RECHECK_S 0.02

struct summary {
    bool exists, unsupported;
    int type;
    msec_t expire;
    unsigned char value[DIGEST_SIZE], groups[DIGEST_SIZE];
};

struct comparison {
    struct import *im;
    struct member *readers[SLOTS]; /* of the source */
    bool has_exact_ttls;
    uint64_t keys, differences, omitted;
};

/* ---- One key ---- */

static struct bytes name_of(const struct stream_name *name)
{
    return bytes_of(name->s, name->n);
}

static void mix_id(unsigned char digest[DIGEST_SIZE], struct stream_id id)
{
    digest_mix(digest, bytes_of((const char *)(uint64_t[]){ id.ms, id.seq }, 2 * sizeof(uint64_t)));
}

/* The times of deliveries are omitted, because each server can have its own. */
static void digest_groups(const struct stream *s, unsigned char digest[DIGEST_SIZE])
{
    size_t n;
    struct stream_group **groups = stream_groups_sorted(s, &n);
    mix_id(digest, s->last);
    for (size_t i = 0; i < n; i++) {
        digest_mix(digest, name_of(groups[i]->name));
        mix_id(digest, groups[i]->last);
        for (struct id_at at = id_tree_first(&groups[i]->pending); at.leaf; id_at_next(&at)) {
            const struct stream_pending *pending = at.leaf->slot[at.i].p;
            mix_id(digest, at.leaf->slot[at.i].id);
            digest_mix(digest, name_of(pending->consumer->name));
        }
    }
    mem_free((void *)groups);
}

static void summarize_value(struct bytes dump, struct summary *s)
{
    static const unsigned char nothing[DIGEST_SIZE];
    struct bytes body;
    struct rdb_value v;
    s->unsupported =
        !rdb_dump_check(dump, false, &body) || !rdb_dump_load(body, rdb_dump_version(dump), &image_limits, &v, NULL);
    if (s->unsupported)
        return;
    s->type = (int)v.type;
    if (value_is_bytes(v.type))
        value_digest(&v, s->value);
    else
        value_ops(v.type)->digest(v.ref.object, v.ref.enc, s->value);
    if (v.type == TYPE_STREAM)
        digest_groups(v.ref.object, s->groups);
    if (v.type == TYPE_HASH && memcmp(s->value, nothing, DIGEST_SIZE) == 0) /* All of its fields expire. */
        s->exists = false;
    rdb_value_done(&v);
}

static bool summarize(void *context, const struct key_state *k)
{
    struct summary *s = (struct summary *)context + k->name->number;
    *s = (struct summary){ .exists = k->exists && (k->expire == NO_EXPIRE || k->expire >= hash_hidden_before),
                           .expire = k->expire };
    if (s->exists && k->dump.n)
        summarize_value(k->dump, s);
    return true;
}

/* Returns NULL if there is none. */
static const char *difference(const struct comparison *c, const struct summary *source, const struct summary *target)
{
    if (source->unsupported || target->unsupported)
        return "has a type that is not supported";
    if (!source->exists || !target->exists)
        return source->exists ? "is missing from the target" : target->exists ? "is only in the target" : NULL;
    if (source->type != target->type)
        return "has another type in the target";
    if (memcmp(source->value, target->value, DIGEST_SIZE) != 0)
        return "has another value in the target";
    if (memcmp(source->groups, target->groups, DIGEST_SIZE) != 0)
        return "has other consumer groups or another last ID in the target";
    bool both_expire = source->expire != NO_EXPIRE && target->expire != NO_EXPIRE;
    bool is_close = both_expire && !c->has_exact_ttls && llabs(source->expire - target->expire) <= ROUGH_TTL_MS;
    return source->expire == target->expire || is_close ? NULL : "has another TTL in the target";
}

static void report(struct comparison *c, const struct keyset_item *k, const char *what)
{
    struct buf name = BUF_INIT(BUF_UNLIMITED);
    (void)text_quote(&name, bytes_of(k->key.p, k->key.n < NAME_SHOWN ? k->key.n : NAME_SHOWN));
    progress_step("The key %s%s in database %d %s", buf_cstr(&name), k->key.n > NAME_SHOWN ? "..." : "", k->db, what);
    buf_done(&name);
    c->differences++;
}

/* ---- One page. Its keys have the database numbers of the source. ---- */

static bool read_side(struct comparison *c, bool of_target, const struct keyset *keys, unsigned flags,
                      struct summary *ret_summaries)
{
    struct keyset_item *part = mem_alloc((keys->n + 1) * sizeof(*part));
    struct member **owners = mem_alloc((keys->n + 1) * sizeof(*owners));
    for (size_t i = 0; i < keys->n; i++)
        owners[i] = (of_target ? c->im->target->owner : c->readers)[key_slot(keys->items[i].key)];
    bool ok = true;
    for (size_t first = 0; ok && first < keys->n; first++) {
        struct member *m = owners[first];
        size_t n = 0;
        for (size_t i = first; m && i < keys->n; i++) {
            const struct keyset_item *k = &keys->items[i];
            if (owners[i] != m)
                continue;
            owners[i] = NULL;
            part[n++] = (struct keyset_item){ of_target ? import_target_db(c->im, k->db) : k->db, k->key, (int64_t)i };
        }
        ok = !m || keys_read(m, part, n, flags, summarize, ret_summaries);
    }
    mem_free(part);
    mem_free((void *)owners);
    return ok;
}

static bool compare_keys(struct comparison *c, const struct keyset *keys, bool is_final, struct keyset *ret_suspects)
{
    struct summary *source = mem_zalloc((2 * keys->n + 1) * sizeof(*source)), *target = source + keys->n;
    hash_hidden_before = wall_ms() + HORIZON_MS;
    bool ok = read_side(c, false, keys, KEYS_VALUES, source) && read_side(c, true, keys, KEYS_VALUES, target);
    for (size_t i = 0; ok && i < keys->n; i++) {
        const char *what = difference(c, &source[i], &target[i]);
        if (source[i].unsupported && !target[i].exists && c->im->o->skip_unsupported)
            c->omitted++;
        else if (what && is_final)
            report(c, &keys->items[i], what);
        else if (what)
            (void)keyset_add(ret_suspects, keys->items[i].db, keys->items[i].key);
    }
    mem_free(source);
    return ok;
}

static bool compare_page(struct comparison *c, const struct keyset *page)
{
    struct keyset suspects[ROUNDS + 1] = { 0 };
    bool ok = true;
    for (int round = 0; ok && page->n; round++) {
        if (round)
            progress_sleep(RECHECK_S);
        ok = compare_keys(c, page, round == ROUNDS, &suspects[round]);
        page = &suspects[round];
    }
    for (int round = 0; round < ROUNDS; round++)
        keyset_clear(&suspects[round]);
    import_tick(c->im);
    progress_bar((double)c->keys, (double)(c->im->total > c->keys ? c->im->total : c->keys),
                 "comparing: %" PRIu64 " keys", c->keys);
    return ok && import_continues(c->im);
}

static bool visit_source_page(void *context, const struct keyset *page)
{
    struct comparison *c = context;
    c->keys += page->n;
    return compare_page(c, page);
}

/* The keys that the source has too are already compared. */
static bool visit_target_page(void *context, const struct keyset *page)
{
    struct comparison *c = context;
    struct keyset keys = { 0 }, extra = { 0 };
    for (size_t i = 0; i < page->n; i++)
        (void)keyset_add(&keys, import_source_db(c->im, page->items[i].db), page->items[i].key);
    struct summary *source = mem_zalloc((keys.n + 1) * sizeof(*source));
    hash_hidden_before = 0;
    bool ok = read_side(c, false, &keys, 0, source);
    for (size_t i = 0; ok && i < keys.n; i++)
        if (!source[i].exists)
            (void)keyset_add(&extra, keys.items[i].db, keys.items[i].key);
    mem_free(source);
    ok = ok && compare_page(c, &extra);
    keyset_clear(&keys);
    keyset_clear(&extra);
    return ok;
}

/* ---- Everything ---- */

static bool compare_libraries(struct comparison *c)
{
    struct keyset source = { 0 }, target = { 0 };
    bool ok = libraries_collect(c->im->source, &source) && libraries_collect(c->im->target, &target);
    for (size_t i = 0; ok && i < source.n && !c->im->o->keep; i++) {
        const struct keyset_item *wanted = &source.items[i], *found = keyset_find(&target, 0, wanted->key);
        if (found && bytes_eq(found->text, wanted->text))
            continue;
        progress_step("The function library %.*s %s the target", (int)wanted->key.n, wanted->key.p,
                      found ? "has other code in" : "is missing from");
        c->differences++;
    }
    keyset_clear(&source);
    keyset_clear(&target);
    return ok;
}

static bool compare_all(struct comparison *c)
{
    struct import *im = c->im;
    for (int i = 0; i < im->n; i++) {
        for (int db = 0, last = masters_last_db(im->source); db <= last; db++)
            if (import_target_db(im, db) >= 0 &&
                !keys_scan(im->shards[i].reader, db, im->o->match, visit_source_page, c))
                return false;
    }
    return masters_update_info(im->target) && (import_merges(im) || import_scan_target(im, visit_target_page, c)) &&
           compare_libraries(c) && import_check_slots(im) && import_watch_source(im);
}

bool import_verify(struct import *im)
{
    struct comparison *c = mem_zalloc(sizeof(*c));
    c->im = im;
    c->has_exact_ttls = keys_have_exact_ttls(im->target->owner[0]);
    for (int i = 0; i < im->n; i++) {
        const struct source_shard *s = &im->shards[i];
        c->has_exact_ttls &= keys_have_exact_ttls(s->master);
        for (int slot = 0; slot < SLOTS; slot++)
            c->readers[slot] = s->claims[slot] == CLAIM_OWNED ? s->reader : c->readers[slot];
    }
    msec_t hidden_before = hash_hidden_before;
    bool ok = compare_all(c);
    hash_hidden_before = hidden_before;
    if (c->omitted)
        progress_warn("keys of unsupported types that were not compared: %" PRIu64, c->omitted);
    progress_count("compared", (double)c->keys);
    progress_count("differences", (double)c->differences);
    if (ok && c->differences)
        ok = fleet_fail(im->target, "the target differs from the source (differences: %" PRIu64 ")", c->differences);
    else if (ok)
        progress_step("Compared the keys (%" PRIu64 ") and function libraries, and found no difference", c->keys);
    mem_free(c);
    return ok;
}
