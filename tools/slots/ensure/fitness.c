/* Decides whether the cluster could now lose another node, as it will in a rollout, and gives new nodes what
 * they need for that (see ensure.h). */
#include "common/num.h"
#include "ensure.h"
#include "tools/slots/resize/durability.h"
#include "tools/slots/resize/mover.h"
#include "tools/slots/settings/settings.h"
#include "tools/slots/transfer/entries.h"

bool fitness_has_databases(struct member *m, const struct member *master)
{
    int databases = (int)member_directive_number(m, "cluster-databases", 0);
    int missing = databases && master->reachable ? keys_next_database(master, databases) : -1;
    return missing < 0 ||
           fleet_fail(m->fleet, "%s has keys in database %d, which %s lacks. Give all nodes the same cluster-databases",
                      master->address, missing, m->address);
}

static bool evicts_any_key(const struct member *m)
{
    const char *policy = info_find(m->info, "maxmemory_policy");
    return policy && strncmp(policy, "allkeys-", strlen("allkeys-")) == 0 &&
           info_number(m->info, "cache_databases") == 0;
}

/* A replica ignores maxmemory until it is promoted. One that has its master's limit passes even if both are full. */
static bool has_room(const struct member *m)
{
    double limit = info_number(m->info, "maxmemory"), of_master = info_number(m->master->info, "maxmemory");
    double used = info_number(m->info, "used_memory") - info_number(m->info, "mem_not_counted_for_evict");
    if (limit <= 0 || used < limit || (of_master > 0 && limit >= of_master) || evicts_any_key(m))
        return true;
    char needed[METRIC_TEXT_MAX], allowed[METRIC_TEXT_MAX];
    return fleet_fail(m->fleet, "%s could not accept writes as a master: it uses %s, and its maxmemory is %s",
                      m->address, metric_format(needed, BY_MEMORY, used), metric_format(allowed, BY_MEMORY, limit));
}

bool fitness_could_take_over(struct member *m)
{
    if (!m->reachable || !m->master || !m->master->reachable ||
        member_directive_is(m, "cluster-replica-no-failover", "yes"))
        return true;
    if (!info_find(m->info, "strong_serving") != !info_find(m->master->info, "strong_serving"))
        return fleet_fail(m->fleet, "%s could not take over from %s, because only one of them has 'strong yes'",
                          m->address, m->master->address);
    return has_room(m);
}

/* ---- The directives that the data needs ---- */

enum need {
    NEED_FEATURE, /* It must be on if the master's is. */
    NEED_MODE,    /* The same, but a rollout must stop at a node that sets another value. */
    NEED_LIMIT,   /* It must be at least the master's. 0 is no limit. */
    NEED_LOGIN,   /* It is needed if the node has no password for masters. */
};

static const struct {
    const char *name;
    enum need need;
} needs[] = {
    { "json-enabled", NEED_FEATURE },     { "strong", NEED_MODE },
    { "proto-max-bulk-len", NEED_LIMIT }, { "client-query-buffer-limit", NEED_LIMIT },
    { "lua-memory-limit", NEED_LIMIT },   { "masteruser", NEED_LOGIN },
    { "masterauth", NEED_LOGIN },
};

static uint64_t limit_of(struct bytes text)
{
    uint64_t limit;
    return num_parse_u64(text, &limit) && limit > 0 ? limit : UINT64_MAX;
}

static bool lacks(struct member *m, const struct keyset *own, const struct keyset_item *wanted, enum need need)
{
    const struct keyset_item *has = keyset_find(own, 0, wanted->key);
    if (!has)
        return false;
    if (need == NEED_LIMIT)
        return limit_of(has->text) < limit_of(wanted->text);
    if (need == NEED_LOGIN)
        return wanted->text.n && !has->text.n && !settings_value(own, "masterauth").n;
    if (need == NEED_MODE && (m->fleet->o->allow_weaker || (m->fleet->o->node && !durability_has_no_mode(m))))
        return false;
    return bytes_is(wanted->text, "yes") && bytes_is(has->text, "no");
}

bool fitness_equip(struct member *m, struct member *master)
{
    /* The nodes of a cache are empty after every restart, so no rollout could ever lower these settings. */
    if (m->fleet->o->cache)
        return true;
    struct keyset own = { 0 };
    struct keyset of_master = { 0 };
    struct keyset shared = { 0 };
    struct keyset missing = { 0 };
    /* A user who may not read the settings can still manage nodes whose files agree. */
    bool is_known = settings_read(m, SETTING_DIRECTIVE, &own) && settings_read(master, SETTING_DIRECTIVE, &of_master);
    (void)entries_read(master, &shared); /* The node gets those as it joins. */
    for (size_t i = 0; is_known && i < sizeof(needs) / sizeof(*needs); i++) {
        const struct keyset_item *wanted = keyset_find(&of_master, 0, bytes_of_str(needs[i].name));
        if (wanted && !keyset_find(&shared, ENTRY_DIRECTIVE, wanted->key) && lacks(m, &own, wanted, needs[i].need) &&
            !durability_is_inherited(m, master, wanted->key))
            settings_put(&missing, wanted->key, wanted->text);
    }
    int changes = 0;
    bool ok = !missing.n || settings_set_directives(m, &missing, &changes);
    if (ok && !settings_save(m, SETTING_DIRECTIVE, &missing)) { /* That must not keep the node from joining. */
        progress_warn("%s", m->fleet->error);
        m->fleet->error[0] = '\0';
    }
    keyset_clear(&own);
    keyset_clear(&of_master);
    keyset_clear(&shared);
    keyset_clear(&missing);
    return ok;
}
