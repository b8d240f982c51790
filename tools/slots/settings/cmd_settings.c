/* ouro-slots config and acl: compare, change and save the directives or users of all nodes.
 *
 * A change is saved only after every node has accepted it. If one rejects it, or if nodes then refuse
 * connections or their replicas' logins, all get their old values back. harm.c refuses what can be foreseen. */
#include "common/glob.h"
#include "explain.h"
#include "harm.h"
#include "passwords.h"
#include "secrets.h"
#include "sharing.h"
#include "tools/slots/commands.h"

enum { EXIT_DIFFERENT = 3 };

/* ---- Showing ---- */

static bool is_selected(const struct survey *s, struct bytes name)
{
    const struct options *o = s->fleet->o;
    for (int i = 0; i < o->nodes_n; i++)
        if (glob_match_nocase(bytes_of_str(o->nodes[i]), name))
            return true;
    if (o->nodes_n || s->kind == SETTING_USER)
        return !o->nodes_n;
    /* requirepass only sets the default user's password, which `acl` compares. */
    bool may_differ = directive_is(name, DIRECTIVE_LOCAL) || bytes_is(name, "requirepass");
    return !directive_is(name, DIRECTIVE_ALIAS) && (o->action == ACTION_SHOW || !may_differ);
}

static void print_setting(const struct survey *s, struct bytes name)
{
    struct buf line = BUF_INIT(BUF_UNLIMITED);
    (void)buf_printf(&line, "%.*s: ", SHOW(name));
    survey_describe(s, name, FLEET_MAX, &line);
    (void)puts(printable(buf_cstr(&line)));
    buf_done(&line);
}

static int show(const struct survey *s, bool has_findings)
{
    const struct options *o = s->fleet->o;
    struct keyset shown = { 0 };
    bool matched = false;
    for (size_t i = 0; i < s->names.n; i++) {
        struct bytes name = s->names.items[i].key;
        if (!is_selected(s, name))
            continue;
        matched = true;
        if (o->action != ACTION_DIFF || survey_differs(s, name, false))
            (void)keyset_add(&shown, 0, name);
    }
    if (!matched)
        return progress_finish("no node has a setting of that name", "Failed.");
    if (o->action == ACTION_PASSWORDS) {
        int code = passwords_show(s, &shown);
        keyset_clear(&shown);
        return code;
    }
    bool different = o->action == ACTION_DIFF && shown.n;
    if (o->json) {
        struct json j = JSON_INIT;
        progress_result(&j, different ? "different" : "done");
        json_array(&j, "settings");
        for (size_t i = 0; i < shown.n; i++)
            survey_json(s, shown.items[i].key, &j);
        json_end_array(&j);
        if (has_findings) {
            json_array(&j, "findings");
            sharing_print_findings(s->fleet, s->kind, &j);
            json_end_array(&j);
        }
        json_end_object(&j);
        json_print(&j, stdout);
    } else if (!shown.n) {
        (void)puts("There are no differences.");
    }
    for (size_t i = 0; !o->json && i < shown.n; i++)
        print_setting(s, shown.items[i].key);
    if (has_findings && !o->json)
        sharing_print_findings(s->fleet, s->kind, NULL);
    keyset_clear(&shown);
    return different ? EXIT_DIFFERENT : 0;
}

/* ---- Checks before a change ---- */

static bool may_set_directive(const struct survey *s, const char *name)
{
    struct fleet *f = s->fleet;
    if (f->n > 1 && directive_is(bytes_of_str(name), DIRECTIVE_IDENTITY))
        return fleet_fail(f, "each node needs its own value of %s, so use CONFIG SET on one node at a time", name);
    EACH_MEMBER(f, m) {
        struct reply *r = m->reachable ? member_ask(m, "CONFIG GET %s", name) : NULL;
        if (r && !r->elements)
            (void)fleet_fail(f, "%s has no directive named %s", m->address, name);
        reply_free(r);
    }
    return !fleet_error(f);
}

static bool may_change(const struct survey *s)
{
    struct fleet *f = s->fleet;
    if (f->o->action == ACTION_SET && bytes_is(change_value(s, "cluster-voter"), "only"))
        return fleet_fail(f, "a node with cluster-voter only holds no data, so use CONFIG SET on that node alone");
    for (int i = 0; i < f->o->nodes_n && !fleet_error(f); i++) {
        const char *name = f->o->nodes[i];
        if (s->kind == SETTING_DIRECTIVE && i % 2 == 0)
            (void)may_set_directive(s, name);
        else if (f->o->action == ACTION_DELETE && !keyset_find(&s->names, 0, bytes_of_str(name)))
            progress_warn("no node has the user %s", name);
        else if (f->o->action == ACTION_DELETE && f->o->server.user && strcmp(f->o->server.user, name) == 0)
            (void)fleet_fail(f, "you are logged in as %s; log in as another user to delete it", name);
    }
    return fleet_continues(f) && (f->o->force || harm_rule_out(s));
}

/* ---- Changing ---- */

/* Gives a node the users, or the directives that the command affects, that member `from` had at the start. */
static bool copy_from(const struct survey *s, int from, struct member *m)
{
    int changes = 0;
    if (s->kind == SETTING_USER)
        return settings_set_users(m, &s->of[from], true, &changes);
    struct keyset wanted = { 0 };
    for (size_t i = 0; i < s->of[from].n; i++) {
        const struct keyset_item *item = &s->of[from].items[i];
        char name[128];
        (void)snprintf(name, sizeof(name), "%.*s", SHOW(item->key));
        if (change_value(s, name).p)
            settings_put(&wanted, item->key,
                         s->fleet->members[from] == m ? item->text : settings_adapt(m, item->key, item->text));
    }
    bool ok = settings_set_directives(m, &wanted, &changes);
    keyset_clear(&wanted);
    return ok;
}

/* Describes what happens to the directive or user that operand `i` names. */
static void describe_change(const struct survey *s, struct member *m, int i)
{
    const struct options *o = s->fleet->o;
    struct bytes name = bytes_of_str(o->nodes[i]);
    const struct keyset_item *old = keyset_find(&s->of[member_index(m)], 0, name);
    if (s->kind == SETTING_DIRECTIVE) {
        struct bytes value = settings_adapt(m, name, bytes_of_str(o->nodes[i + 1]));
        settings_describe_set(m, old, &(struct keyset_item){ .key = name, .text = value });
        return;
    }
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    for (int k = 1; o->action == ACTION_SET && k < o->nodes_n; k++)
        (void)buf_printf(&text, "%s %s", k == 1 ? ":" : "",
                         o->nodes[k][0] && strchr("><#!", o->nodes[k][0]) ? "(password)" : o->nodes[k]);
    if (old) {
        (void)buf_append_str(&text, " (was: ");
        settings_format(SETTING_USER, old, &text);
        (void)buf_append_char(&text, ')');
    }
    progress_step("%s the user %s on %s%s", o->action == ACTION_SET ? "Set" : "Delete", o->nodes[i], m->address,
                  printable(buf_cstr(&text)));
    buf_done(&text);
}

/* A node rejects the removal of a password that it lacks. That must not fail a repeated command, which finds the
 * password on no node, or only missing on those whose change an interrupted run has left unsaved. */
static bool is_removed_already(const struct survey *s, struct member *m, const char *rule)
{
    if ((rule[0] != '<' && rule[0] != '!') || change_finds_password(s, member_index(m), rule))
        return false;
    const char *unsaved = info_find(m->info, "config_unsaved");
    for (int i = 0; i < s->n; i++)
        if (change_finds_password(s, i, rule))
            return unsaved && strncmp(unsaved, "user", strlen("user")) == 0;
    progress_warn("%s does not have the password to remove; check it if this is not a repeated command", m->address);
    return true;
}

/* With `sharing`, the member makes the change for all nodes. */
static bool send_change(const struct survey *s, struct member *m, const struct sharing *sharing)
{
    const struct options *o = s->fleet->o;
    bool user = s->kind == SETTING_USER, deletes = o->action == ACTION_DELETE;
    struct bytes words[2 + NODES_MAX] = { bytes_of_str(user ? "ACL" : "CONFIG"), bytes_of_str(deletes ? "DELUSER"
                                                                                              : user  ? "SETUSER"
                                                                                                      : "SET") };
    int n = 2;
    for (int i = 0; i < o->nodes_n; i++) {
        if (!user || deletes || i == 0 || !is_removed_already(s, m, o->nodes[i]))
            words[n++] = bytes_of_str(o->nodes[i]);
        if (!user && i % 2)
            words[n - 1] = settings_adapt(m, words[n - 2], words[n - 1]);
        if (deletes || (user ? i == 0 : i % 2 == 0))
            describe_change(s, m, i);
    }
    if (sharing)
        return sharing_send(sharing, n, words);
    return o->dry_run || member_try_words(m, n, words) || member_failed(m);
}

static bool replicas_have_left(struct fleet *f, void *context)
{
    (void)context;
    EACH_MEMBER(f, m)
        if (!m->replica && info_number(m->info, "strong_members") > 1)
            return fleet_pending(f, "the shard of %s still has replicas in strong mode", m->address);
    return true;
}

/* Strong mode starts on the masters and ends on the replicas, so nodes are changed in two rounds. */
static bool change_nodes(const struct survey *s, bool undo, bool changed[])
{
    struct fleet *f = s->fleet;
    bool replicas_first = bytes_is(change_value(s, "strong"), undo ? "yes" : "no"), second[FLEET_MAX] = { false };
    for (int i = 0; i < s->n; i++)
        second[i] = f->members[i]->replica != replicas_first;
    for (int round = 0; round < 2; round++) {
        if (round && replicas_first && !f->o->dry_run && !fleet_wait(f, fleet_patience(f), replicas_have_left, NULL))
            return false;
        for (int i = 0; i < s->n; i++) {
            if (!s->known[i] || second[i] != round || changed[i] != undo)
                continue;
            changed[i] = !undo;
            if (undo)
                (void)copy_from(s, i, f->members[i]);
            else if (!(f->o->action == ACTION_SYNC ? copy_from(s, change_source(f), f->members[i])
                                                   : send_change(s, f->members[i], NULL)))
                return false;
        }
    }
    return !fleet_error(f);
}

/* Open connections survive most changes, so this opens new ones. It describes a failure in the fleet's `pending`. */
static bool admits_connections(struct member *m)
{
    struct fleet *f = m->fleet;
    if (!settings_accepts_connection(m))
        return fleet_pending(f, "%s refuses new connections", m->address);
    return !m->master || !settings_login_fails(m, m->master) ||
           fleet_pending(f, SETTINGS_LOGIN_FAILS, m->address, m->master->address);
}

static bool passes_check(const struct survey *s, const bool admitted[])
{
    struct fleet *f = s->fleet;
    for (int i = 0; i < s->n; i++) {
        if (!s->known[i] || admits_connections(f->members[i]))
            continue;
        if (admitted[i] && !f->o->force)
            return fleet_fail(f, "after the change, %s. " HARM_FORCE, f->pending);
        progress_warn("%s", f->pending);
    }
    return true;
}

static bool change(const struct survey *s)
{
    struct fleet *f = s->fleet;
    bool changed[FLEET_MAX] = { false }, admitted[FLEET_MAX] = { false };
    for (int i = 0; i < s->n; i++)
        admitted[i] = s->known[i] && admits_connections(f->members[i]);
    if (change_nodes(s, false, changed) && passes_check(s, admitted))
        return true;
    char cause[sizeof(f->error)];
    memcpy(cause, f->error, sizeof(cause));
    f->error[0] = '\0';
    bool undone = change_nodes(s, true, changed);
    f->error[0] = '\0';
    return fleet_fail(f, "%s. %s", cause,
                      undone ? "All nodes have their previous settings" : "Some nodes may have the change, unsaved");
}

static void save_everything(const struct survey *s, struct member *m)
{
    progress_step("Save the settings of %s", m->address);
    if (settings_save_all(m, s->kind) && s->kind == SETTING_DIRECTIVE && !member_directive_is(m, "aclfile", ""))
        (void)settings_save_all(m, SETTING_USER);
}

static void save(const struct survey *s, struct member *m)
{
    const struct options *o = s->fleet->o;
    if (o->action == ACTION_SAVE) {
        save_everything(s, m);
        return;
    }
    struct keyset names = { 0 };
    for (int i = 0; i < o->nodes_n; i++) {
        bool is_name = o->action == ACTION_DELETE || (s->kind == SETTING_USER ? i == 0 : i % 2 == 0);
        if (is_name)
            (void)keyset_add(&names, 0, bytes_of_str(o->nodes[i]));
    }
    (void)settings_save(m, s->kind, o->action == ACTION_SYNC ? NULL : &names);
    keyset_clear(&names);
}

static bool all_have_answered(const struct survey *s)
{
    struct fleet *f = s->fleet;
    for (int i = 0; i < s->n; i++) {
        struct member *m = f->members[i];
        if (!s->known[i] && (m->reachable || (f->o->action == ACTION_SYNC && i == change_source(f))))
            return member_failed(m);
        if (!s->known[i] && !f->o->skip_unreachable)
            return fleet_fail(f, "a node is unreachable: %s. To continue without it, use --skip-unreachable", m->error);
        if (!s->known[i])
            progress_warn("skipping %s", m->error);
    }
    return true;
}

/* ---- Changing a cluster that shares its users and settings ---- */

/* Whether the command is a change that the cluster makes itself. It fails if that holds only for a part. */
static bool is_shared_change(const struct survey *s, const struct sharing *sharing)
{
    const struct options *o = s->fleet->o;
    if (o->action == ACTION_RESET)
        return sharing->through || fleet_fail(s->fleet, "there is nothing to reset, because users and settings are "
                                                        "shared only while all nodes require a cluster-secret");
    const char *own = NULL;
    bool any = false;
    for (int i = 0; i < o->nodes_n && (o->action == ACTION_SET || o->action == ACTION_DELETE); i += 2) {
        bool is_shared = sharing_has(sharing, s->kind, bytes_of_str(o->nodes[i]));
        own = is_shared ? own : o->nodes[i];
        any |= is_shared;
    }
    if (any && own)
        return fleet_fail(s->fleet, "%s belongs to each node, so set it separately from the shared directives", own);
    return any;
}

/* Shares what `sync` copies, or, to undo a change, the directives that it has set. */
static bool share_from(const struct survey *s, const struct sharing *sharing, int from)
{
    for (size_t i = 0; i < s->names.n; i++) {
        struct bytes name = s->names.items[i].key;
        char text[128];
        (void)snprintf(text, sizeof(text), "%.*s", SHOW(name));
        bool is_affected = s->kind == SETTING_USER || change_value(s, text).p;
        if (s->fleet->o->action == ACTION_SYNC && is_affected && survey_differs(s, name, false))
            progress_step("Copy %s from %s to all nodes", printable(text), s->fleet->members[from]->address);
        else if (s->fleet->o->action == ACTION_SYNC || !is_affected)
            continue;
        if (sharing_has(sharing, s->kind, name) && !sharing_copy(sharing, s, from, name))
            return false;
    }
    return true;
}

/* The nodes' links need no login, so only a directive can make them refuse connections. */
static bool change_shared(const struct survey *s, const struct sharing *sharing)
{
    struct fleet *f = s->fleet;
    if (f->o->action == ACTION_RESET)
        return (s->kind == SETTING_USER || f->o->force || harm_rule_out(s)) && sharing_reset(sharing, s->kind);
    bool checks = s->kind == SETTING_DIRECTIVE && !f->o->force && settings_accepts_connection(sharing->through);
    if (!may_change(s) || !send_change(s, sharing->through, sharing))
        return false;
    if (!checks || settings_accepts_connection(sharing->through))
        return true;
    return share_from(s, sharing, member_index(sharing->through)) &&
           fleet_fail(f, "after the change, %s refuses new connections. " HARM_FORCE ". All nodes have their previous "
                         "settings", sharing->through->address);
}

/* ---- The command ---- */

/* The next step may be a failover or a rollback, which need the change of the voters to be committed. */
static void await_voters(struct fleet *f)
{
    fleet_refresh(f);
    if (!f->group && fleet_serves(f, NULL))
        (void)fleet_await_witnesses(f);
}

static int set_secret(const struct options *o)
{
    struct fleet *f = fleet_new(o);
    struct survey s = { 0 };
    if (fleet_open_any(f) && fleet_lock(f)) {
        survey_take(&s, f, SETTING_DIRECTIVE);
        (void)(all_have_answered(&s) && secrets_change(f, o->nodes[1]));
    }
    int nodes = 0;
    for (int i = 0; i < s.n; i++)
        nodes += s.known[i];
    int code = progress_finish(fleet_error(f), "Done on %d node%s.", PLURAL(nodes));
    survey_done(&s);
    fleet_free(f);
    return code;
}

/* `strong yes` alone lacks the other defaults of a new cluster, also if the cluster had them before a `strong no`. */
static void suggest_resuming(const struct survey *s)
{
    struct fleet *f = s->fleet;
    for (int i = 0; i < s->n; i++)
        if (s->known[i] && !bytes_is(settings_value(&s->of[i], "strong-resume-after"), "never"))
            return;
    struct buf options = BUF_INIT(BUF_UNLIMITED);
    connection_append_options(&options, &f->o->server);
    progress_step("With only 'strong yes', a shard stays stopped after a power failure of all its hosts. To make it "
                  "resume, and to keep transactions across shards atomic as in a new cluster, run: ouro-slots config "
                  "%s set " DIRECTIVES_BESIDE_STRONG "%s", f->members[0]->address, buf_cstr(&options));
    buf_done(&options);
}

static int change_each_node(const struct survey *s, const struct sharing *sharing)
{
    struct fleet *f = s->fleet;
    bool ok = all_have_answered(s) && (f->o->action == ACTION_SAVE || may_change(s));
    bool is_synced = ok && sharing->through && f->o->action == ACTION_SYNC;
    if (is_synced) /* A copy that only the nodes' files had would be overridden at their next start. */
        ok = share_from(s, sharing, change_source(f));
    bool is_done = is_synced && s->kind == SETTING_USER;
    ok = ok && (is_done || f->o->action == ACTION_SAVE || change(s));
    int nodes = 0;
    for (int i = 0; ok && i < s->n; i++) {
        nodes += s->known[i];
        if (s->known[i] && !is_done)
            save(s, f->members[i]);
    }
    if (ok && f->sentinels && change_value(s, "requirepass").p)
        progress_warn("if the Sentinels use this password, also change their auth-pass with SENTINEL SET");
    if (ok && change_value(s, "cluster-voter").p)
        await_voters(f);
    if (ok && !f->group && f->o->action == ACTION_SET && bytes_is(change_value(s, "strong"), "yes"))
        suggest_resuming(s);
    return progress_finish(fleet_error(f), "Done on %d node%s.", PLURAL(nodes));
}

static int run(const struct survey *s, const struct sharing *sharing, bool reads)
{
    struct fleet *f = s->fleet;
    if (reads && all_have_answered(s))
        return show(s, sharing->through && f->o->action == ACTION_DIFF);
    if (!reads && is_shared_change(s, sharing))
        (void)change_shared(s, sharing);
    else if (!fleet_error(f))
        return change_each_node(s, sharing);
    return progress_finish(fleet_error(f), "Done. The cluster shares this change with all its nodes.");
}

static int explain(const struct options *o)
{
    struct fleet *f = fleet_new(o);
    int code = fleet_open_any(f) ? explain_entries(f) : progress_finish(fleet_error(f), "Failed.");
    fleet_free(f);
    return code;
}

int cmd_settings(const struct options *o)
{
    progress_start(o, true);
    if (o->which == COMMAND_CONFIG && o->action == ACTION_SET && bytes_is(bytes_of_str(o->nodes[0]), "cluster-secret"))
        return set_secret(o);
    if (o->action == ACTION_EXPLAIN)
        return explain(o);
    struct fleet *f = fleet_new(o);
    struct survey s = { 0 };
    struct sharing sharing = { 0 };
    bool reads = o->action == ACTION_DIFF || o->action == ACTION_SHOW || o->action == ACTION_PASSWORDS;
    bool ok = fleet_open_any(f) && (reads || fleet_lock(f));
    if (ok) {
        sharing_find(&sharing, f);
        survey_take(&s, f, o->which == COMMAND_ACL ? SETTING_USER : SETTING_DIRECTIVE);
    }
    int code = ok ? run(&s, &sharing, reads) : progress_finish(fleet_error(f), "Failed.");
    sharing_done(&sharing);
    survey_done(&s);
    fleet_free(f);
    return code;
}
