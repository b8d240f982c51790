/* See strong_checks.h. */
#include "tests/sim/strong_checks.h"

#include <inttypes.h>

#include "common/memory/alloc.h"
#include "common/buf.h"
#include "tests/sim/excuses.h"

struct key {
    write_id newest;
    int host; /* which first showed that value */
    msec_t at;
    bool suspended;
};

struct strong_checks {
    struct world *w;
    struct ledger *values;
    bool clocks_hold;
    uint64_t writes, replies;
    struct key keys[NODE_KEYS];
    unsigned resets[NODE_KEYS];
    uint64_t incarnations[HOSTS_MAX];
    struct buf retired; /* incarnation IDs */
    struct buf expiry;  /* an msec_t for each value: the world time at which it expires, or 0 */
};

struct strong_checks *strong_checks_new(struct world *w, bool clocks_hold)
{
    struct strong_checks *k = mem_alloc(sizeof(*k));
    *k = (struct strong_checks){ w, ledger_new(), clocks_hold, .retired = BUF_INIT(BUF_UNLIMITED) };
    k->expiry = BUF_INIT(BUF_UNLIMITED);
    return k;
}

void strong_checks_free(struct strong_checks *k)
{
    ledger_free(k->values);
    buf_done(&k->retired);
    buf_done(&k->expiry);
    mem_free(k);
}

static msec_t *expiry_of(struct strong_checks *k, write_id value)
{
    const msec_t none = 0;
    while (k->expiry.n <= value * sizeof(none))
        buf_append(&k->expiry, bytes_of(&none, sizeof(none)));
    return (msec_t *)(void *)k->expiry.p + value;
}

write_id strong_checks_append(struct strong_checks *k, write_id value)
{
    write_id next = ledger_apply(k->values, value, ++k->writes);
    if (world_chance(k->w, 30))
        *expiry_of(k, next) = world_now(k->w) + (msec_t)world_between(k->w, 100, 1000);
    return next;
}

write_id strong_checks_expired(struct strong_checks *k, write_id value)
{
    msec_t at = *expiry_of(k, value);
    return at && at < world_now(k->w) ? ledger_apply(k->values, value, 0) : 0;
}

write_id strong_checks_newest(const struct strong_checks *k, int key)
{
    return k->keys[key].newest;
}

uint64_t strong_checks_replies(const struct strong_checks *k)
{
    return k->replies;
}

void strong_checks_reply(struct strong_checks *k, int host, struct observation o)
{
    struct key *x = &k->keys[o.key];
    const char *verb = o.wrote ? "acknowledges" : "shows";
    if (x->suspended)
        return;
    k->replies++;
    bool old = ledger_contains(k->values, x->newest, o.value);
    if (!old && !ledger_contains(k->values, o.value, x->newest))
        world_fail(k->w, "two-histories", "%s %s value %u of key %d, which lacks value %u that %s showed at %lld ms",
                   world_name(k->w, host), verb, o.value, o.key, x->newest, world_name(k->w, x->host),
                   (long long)x->at);
    if (o.value != o.floor && ledger_contains(k->values, o.floor, o.value) &&
        !excused(k->w, o.resets != k->resets[o.key], "a blocked read outlasted REPLICATION FORCE") &&
        !excused(k->w, !k->clocks_hold, "a read was stale while the clocks were unreliable"))
        world_fail(k->w, "stale-read", "%s shows value %u of key %d, but a client had seen value %u before the read",
                   world_name(k->w, host), o.value, o.key, o.floor);
    if (old)
        return;
    world_trace(k->w, host, "%s value %u of key %d", verb, o.value, o.key);
    *x = (struct key){ o.value, host, world_now(k->w), false };
}

write_id strong_checks_lost_by_sync(const struct strong_checks *k, int key, write_id before, write_id copy,
                                    write_id source)
{
    write_id had = ledger_common(k->values, before, k->keys[key].newest);
    bool is_kept = ledger_contains(k->values, copy, had) || ledger_contains(k->values, source, had);
    return k->keys[key].suspended || is_kept ? 0 : had;
}

void strong_checks_incarnation(struct strong_checks *k, int host, uint64_t id)
{
    uint64_t *current = &k->incarnations[host];
    if (id == *current)
        return;
    if (*current)
        buf_append(&k->retired, bytes_of(current, sizeof(*current)));
    for (size_t at = 0; at < k->retired.n; at += sizeof(id))
        if (memcmp(k->retired.p + at, &id, sizeof(id)) == 0)
            world_fail(k->w, "incarnation-reused", "%s uses the void incarnation ID %016" PRIx64 " again",
                       world_name(k->w, host), id);
    *current = id;
}

void strong_checks_suspend(struct strong_checks *k, int key, const char *why)
{
    if (why && excused(k->w, !k->keys[key].suspended, why))
        world_trace(k->w, -1, "key %d is no longer checked: %s", key, why);
    k->keys[key].suspended = true;
}

void strong_checks_resume(struct strong_checks *k, int key)
{
    k->keys[key] = (struct key){ 0 };
    k->resets[key]++;
}

unsigned strong_checks_resets(const struct strong_checks *k, int key)
{
    return k->resets[key];
}

bool strong_checks_suspended(const struct strong_checks *k, int key)
{
    return k->keys[key].suspended;
}
