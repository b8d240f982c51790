/* See unsaved.h. */
#include "unsaved.h"

static bool is_listed(const char *list, struct bytes name)
{
    for (size_t n; (n = strcspn(list, ",\r\n")); list += n + (list[n] == ','))
        if (bytes_eq(bytes_of(list, n), name))
            return true;
    return false;
}

static bool has_run(const struct reply *statistics, const char *command)
{
    return statistics && info_has_run(statistics->str, command);
}

bool unsaved_was_reconfigured(struct member *m)
{
    struct reply *stats = member_ask(m, "INFO commandstats");
    bool changed = !stats || has_run(stats, "config|set") || has_run(stats, "acl|setuser") ||
                   has_run(stats, "acl|deluser") || has_run(stats, "acl|load");
    reply_free(stats);
    return changed;
}

bool unsaved_has_changed_master(struct member *m)
{
    struct reply *stats = member_ask(m, "INFO commandstats");
    bool changed = !stats || has_run(stats, "cmdstat_replicaof") || has_run(stats, "cmdstat_slaveof");
    reply_free(stats);
    return changed;
}

/* A server without config_unsaved reveals only whether it has ever changed and saved something. */
static void mark_unsaved(struct unsaved *u, struct member *m)
{
    const char *list = info_find(m->info, "config_unsaved");
    struct reply *stats = list ? NULL : member_ask(m, "INFO commandstats");
    bool directives = has_run(stats, "config|set") && !has_run(stats, "config|rewrite");
    bool users = (has_run(stats, "acl|setuser") || has_run(stats, "acl|deluser")) &&
                 !has_run(stats, settings_value(&u->directives, "aclfile").n ? "acl|save" : "config|rewrite");
    reply_free(stats);
    for (size_t i = 0; i < u->directives.n; i++) {
        struct bytes name = u->directives.items[i].key;
        bool guessed = directives && (directive_is(name, DIRECTIVE_SHARED) || bytes_is(name, "maxmemory")) &&
                       !bytes_is(name, "cluster-databases");
        u->directives.items[i].number = list ? is_listed(list, name) : guessed;
    }
    for (size_t i = 0; i < u->users.n; i++)
        u->users.items[i].number = list ? is_listed(list, BYTES("user")) : users;
}

bool unsaved_record(struct unsaved *u, struct member *m, bool restarts_as_master)
{
    *u = (struct unsaved){ 0 };
    if (m->fleet->o->discard_unsaved)
        return true;
    if (!settings_read(m, SETTING_DIRECTIVE, &u->directives) || !settings_read(m, SETTING_USER, &u->users))
        progress_warn("the restart may discard unsaved settings, because they cannot be read: %s", m->error);
    mark_unsaved(u, m);
    for (size_t i = 0; info_find(m->info, "config_unsaved") && i < u->directives.n; i++) {
        struct bytes name = u->directives.items[i].key;
        if (u->directives.items[i].number &&
            (directive_is(name, DIRECTIVE_STARTUP) || (restarts_as_master && bytes_is(name, "appendonly"))))
            return fleet_fail(m->fleet,
                              "%s has an unsaved change of %.*s, which it needs at startup. Run 'ouro-slots "
                              "config %s save', or use --discard-unsaved if the node will start with the "
                              "right value",
                              m->address, SHOW(name), m->address);
    }
    return true;
}

static void report_changes(struct member *m, enum setting_kind kind, const struct keyset *before)
{
    struct keyset now = { 0 };
    bool known = before->n && settings_read(m, kind, &now), user = kind == SETTING_USER;
    for (size_t i = 0; known && i < before->n; i++) {
        const struct keyset_item *old = &before->items[i], *has = keyset_find(&now, 0, old->key);
        if (has && settings_equal(kind, old->text, has->text))
            continue;
        if (!user && (!has || directive_is(old->key, DIRECTIVE_ALIAS) || directive_is(old->key, DIRECTIVE_LOCAL)))
            continue;
        struct buf value = BUF_INIT(BUF_UNLIMITED);
        settings_format(kind, old, &value);
        progress_warn("the restart of %s has %s %s%.*s, which was '%s'", m->address, has ? "changed" : "removed",
                      user ? "the user " : "", SHOW(old->key), buf_cstr(&value));
        buf_done(&value);
    }
    keyset_clear(&now);
}

bool unsaved_restore(const struct unsaved *u, struct member *m)
{
    struct keyset wanted = { 0 };
    for (size_t i = 0; i < u->directives.n; i++)
        if (u->directives.items[i].number)
            settings_put(&wanted, u->directives.items[i].key, u->directives.items[i].text);
    int changes = 0;
    bool ok = (!u->users.n || !u->users.items[0].number || settings_set_users(m, &u->users, true, &changes)) &&
              (!wanted.n || settings_set_directives(m, &wanted, &changes));
    keyset_clear(&wanted);
    if (ok && changes)
        progress_warn("%s has its unsaved settings again. Save them with 'ouro-slots config %s save'", m->address,
                      m->address);
    report_changes(m, SETTING_DIRECTIVE, &u->directives);
    report_changes(m, SETTING_USER, &u->users);
    return ok;
}

void unsaved_warn(const struct unsaved *u, const struct member *m)
{
    struct buf names = BUF_INIT(BUF_UNLIMITED);
    if (u->users.n && u->users.items[0].number)
        (void)buf_append_str(&names, "ACL users");
    for (size_t i = 0; i < u->directives.n; i++) {
        if (!u->directives.items[i].number)
            continue;
        (void)buf_printf(&names, "%s%.*s ", names.n ? ", " : "", SHOW(u->directives.items[i].key));
        settings_format(SETTING_DIRECTIVE, &u->directives.items[i], &names);
    }
    if (names.n)
        progress_warn("if %s has restarted, it may lack these unsaved settings: %s", m->address, buf_cstr(&names));
    buf_done(&names);
}

void unsaved_done(struct unsaved *u)
{
    keyset_clear(&u->directives);
    keyset_clear(&u->users);
}
