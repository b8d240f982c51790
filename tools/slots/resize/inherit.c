/* See inherit.h. */
#include "inherit.h"

#include <stdlib.h>

#include "durability.h"
#include "tools/slots/settings/drift.h"
#include "tools/slots/transfer/entries.h"
#include "tools/slots/settings/secrets.h"

#define KEEP_ADVICE "To add the node as it is, use --keep-settings"

struct inheritance {
    struct survey directives, users;
    struct keyset entries; /* of the shared table */
    int typical; /* the index of the master whose settings a new shard gets */
};

static bool is_new(const struct member *m)
{
    return m->named && m->reachable && !m->slots && !m->replica;
}

/* Adds to each member's count the settings in which it differs from each other member. */
static void count_differences(const struct survey *s, int counts[])
{
    for (size_t i = 0; i < s->names.n; i++) {
        struct bytes name = s->names.items[i].key;
        if ((s->kind == SETTING_DIRECTIVE && !directive_is(name, DIRECTIVE_SHARED)) || !survey_differs(s, name, true))
            continue;
        for (int a = 0; a < s->n; a++)
            for (int b = 0; b < s->n; b++)
                counts[a] += s->fleet->members[b]->slots && !survey_agrees(s, name, a, b);
    }
}

/* The master that differs least from the others, or the first node with data if no master is reachable. */
static int most_typical(const struct fleet *f, const struct inheritance *h)
{
    int counts[FLEET_MAX] = { 0 }, best = -1;
    count_differences(&h->directives, counts);
    count_differences(&h->users, counts);
    for (int i = 0; i < f->n; i++)
        if (f->members[i]->slots && f->members[i]->reachable && (best < 0 || counts[i] < counts[best]))
            best = i;
    for (int i = 0; best < 0 && i < f->n; i++)
        if (f->members[i]->reachable && f->members[i]->replica)
            best = i;
    return best < 0 ? 0 : best;
}

static int source_of(const struct fleet *f, const struct inheritance *h, const struct seat *seat)
{
    return seat->master >= 0 && f->members[seat->master]->slots ? seat->master : h->typical;
}

static long databases_of(const struct keyset *directives)
{
    char text[24];
    struct bytes value = settings_value(directives, "cluster-databases");
    (void)snprintf(text, sizeof(text), "%.*s", SHOW(value));
    return value.n ? strtol(text, NULL, 10) : 1;
}

static bool can_inherit(struct member *m, const struct inheritance *h, int source)
{
    struct fleet *f = m->fleet;
    const struct keyset *wanted = &h->directives.of[source];
    struct keyset own = { 0 };
    if (!h->directives.known[source] || !h->users.known[source])
        (void)fleet_fail(f, "cannot read the cluster's settings: %s. " KEEP_ADVICE, f->members[source]->error);
    else if (!settings_read(m, SETTING_DIRECTIVE, &own))
        (void)fleet_fail(f, "cannot read the settings of %s. " KEEP_ADVICE, m->error);
    else if (databases_of(&own) < databases_of(wanted))
        (void)fleet_fail(f, "%s has too few databases. Restart it with 'cluster-databases %ld'", m->address,
                         databases_of(wanted));
    else if (bytes_is(settings_value(wanted, "strong"), "yes") && !settings_value(&own, "strong").n &&
             !f->o->allow_weaker)
        (void)fleet_fail(f, "%s does not support strong mode. " KEEP_ADVICE, m->address);
    keyset_clear(&own);
    return !fleet_error(f);
}

static bool is_inherited(const struct member *m, const struct keyset_item *directive)
{
    struct bytes name = directive->key;
    if (bytes_is(name, "maxmemory")) /* It depends on the host, but a node without a limit would never evict. */
        return info_number(m->info, "maxmemory") == 0;
    if (directive_is(name, DIRECTIVE_SAFEGUARD) && (!directive->text.n || bytes_is(directive->text, "no")))
        return false;
    if (m->fleet->o->allow_weaker && (directive_is(name, DIRECTIVE_GUARANTEE) || bytes_is(name, "save")))
        return false;
    return directive_is(name, DIRECTIVE_SHARED) && !bytes_is(name, "cluster-databases");
}

/* A read-only configuration file, as in many containers, must not keep a node from joining. */
static void save_or_warn(struct member *m, enum setting_kind kind)
{
    if (settings_save(m, kind, NULL))
        return;
    progress_warn("%s", m->fleet->error);
    m->fleet->error[0] = '\0';
}

/* Copies either the settings that are in the shared table or the others, and counts the changes of each kind. */
static bool copy_settings(struct member *m, const struct inheritance *h, int source, bool shared, int changes[])
{
    const struct keyset *directives = &h->directives.of[source];
    const struct keyset *users = &h->users.of[source];
    struct keyset wanted = { 0 };
    for (const struct keyset_item *d = directives->items; d < directives->items + directives->n; d++)
        if (is_inherited(m, d) && shared == (keyset_find(&h->entries, ENTRY_DIRECTIVE, d->key) != NULL) &&
            !durability_is_inherited(m, m->fleet->members[source], d->key))
            settings_put(&wanted, d->key, settings_adapt(m, d->key, d->text));
    m->may_vote |= m->knows_seats && settings_value(&wanted, "cluster-voter").n;
    bool ok = settings_set_directives(m, &wanted, &changes[SETTING_DIRECTIVE]);
    keyset_clear(&wanted);
    for (const struct keyset_item *u = users->items; u < users->items + users->n; u++) {
        const struct keyset_item *entry = keyset_find(&h->entries, ENTRY_USER, u->key);
        if (shared == (entry && entry->number == ENTRY_SET))
            settings_put(&wanted, u->key, u->text);
    }
    ok = ok && settings_set_users(m, &wanted, false, &changes[SETTING_USER]);
    keyset_clear(&wanted);
    return ok;
}

/* The shared values are not saved, so that the node's files keep saying what the operator wrote. Nor may a save keep
 * the values of an earlier cluster. A node without those rejects the first command. */
static bool inherit(struct member *m, const struct inheritance *h, int source)
{
    if (secrets_are_set(m) && !m->peers && !m->fleet->o->dry_run && member_try(m, "CLUSTER SHARED DISCARD"))
        (void)member_update_info(m);
    /* An interrupted run may have copied settings without saving them. */
    char unsaved[sizeof("user")];
    info_copy(m->info, "config_unsaved", unsaved, sizeof(unsaved));
    int changes[SETTING_KINDS] = {
        [SETTING_DIRECTIVE] = unsaved[0] != '\0', [SETTING_USER] = strcmp(unsaved, "user") == 0
    };
    if (!copy_settings(m, h, source, false, changes))
        return false;
    if (changes[SETTING_DIRECTIVE])
        save_or_warn(m, SETTING_DIRECTIVE);
    if (changes[SETTING_USER])
        save_or_warn(m, SETTING_USER);
    return (!h->entries.n || copy_settings(m, h, source, true, changes)) && member_update_info(m);
}

bool inherit_settings(struct fleet *f, const struct seat *seats)
{
    if (f->o->keep_settings)
        return inherit_check_logins(f, seats);
    if (!secrets_allow_joining(f))
        return false;
    struct inheritance h = { 0 };
    survey_take(&h.directives, f, SETTING_DIRECTIVE);
    survey_take(&h.users, f, SETTING_USER);
    h.typical = most_typical(f, &h);
    (void)entries_read(f->members[h.typical], &h.entries);
    bool ok = true;
    for (int i = 0; ok && i < f->n; i++)
        ok = !is_new(f->members[i]) || can_inherit(f->members[i], &h, source_of(f, &h, &seats[i]));
    for (int i = 0; ok && i < f->n; i++)
        ok = !is_new(f->members[i]) || inherit(f->members[i], &h, source_of(f, &h, &seats[i]));
    survey_done(&h.directives);
    survey_done(&h.users);
    keyset_clear(&h.entries);
    return ok && (f->o->dry_run || inherit_check_logins(f, seats));
}

bool inherit_check_logins(struct fleet *f, const struct seat *seats)
{
    if (!secrets_allow_joining(f))
        return false;
    for (int i = 0; i < f->n; i++) {
        struct member *m = f->members[i], *master = seats[i].master < 0 ? NULL : f->members[seats[i].master];
        if (is_new(m) && master && settings_login_fails(m, master))
            return fleet_fail(f, SETTINGS_LOGIN_FAILS, m->address, master->address);
    }
    return true;
}
