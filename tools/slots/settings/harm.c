/* Predicts whether a change of directives or users would delete data, or stop writes, logins or replication (see
 * harm.h). It works on the settings that were read, because a trial could not undo an eviction or a lockout. */
#include "harm.h"

#include <limits.h>
#include <math.h>
#include <stdarg.h>
#include <stdlib.h>

#include "common/crc64.h"
#include "common/memory/alloc.h"
#include "common/num.h"
#include "common/sha.h"
#include "common/text.h"
#include "secrets.h"

enum { NODE_TIMEOUT_MIN_MS = 500, CLIENT_MEMORY_MIN = 1 << 20, OUTPUT_LIMIT_MIN = 1 << 16, PASSWORDS_MAX = 64 };

int change_source(const struct fleet *f)
{
    for (int i = 0; f->sentinels && i < f->n; i++)
        if (f->members[i]->slots)
            return i;
    return 0;
}

struct bytes change_value(const struct survey *s, const char *name)
{
    const struct options *o = s->fleet->o;
    if (s->kind == SETTING_DIRECTIVE && o->action == ACTION_SYNC && directive_is(bytes_of_str(name), DIRECTIVE_SHARED))
        return settings_value(&s->of[change_source(s->fleet)], name);
    for (int i = 0; s->kind == SETTING_DIRECTIVE && o->action != ACTION_RESET && i < o->nodes_n; i += 2)
        if (strcasecmp(o->nodes[i], name) == 0)
            return bytes_of_str(o->nodes[i + 1]);
    return bytes_of(NULL, 0);
}

/* The settings of the fleet before or after the change. */
struct outlook {
    const struct survey *change, *directives, *users;
    bool after;
    const struct keyset *returning; /* for each node, the values that a reset takes from its files */
};

/* Of the directives that the hazards read, these have a second name. */
static const char *const aliases[][2] = {
    { "masterauth", "primaryauth" },
    { "masteruser", "primaryuser" },
    { "min-replicas-to-write", "min-slaves-to-write" },
    { "min-replicas-max-lag", "min-slaves-max-lag" },
    { "repl-ping-replica-period", "repl-ping-slave-period" },
};

static struct bytes directive(const struct outlook *k, int node, const char *name)
{
    struct bytes value = k->after ? change_value(k->change, name) : bytes_of(NULL, 0);
    for (size_t i = 0; k->after && !value.p && i < sizeof(aliases) / sizeof(*aliases); i++)
        if (strcmp(aliases[i][0], name) == 0)
            value = change_value(k->change, aliases[i][1]);
    if (k->after && keyset_find(&k->returning[node], 0, bytes_of_str(name)))
        return settings_value(&k->returning[node], name);
    return value.p ? value : settings_value(&k->directives->of[node], name);
}

static bool is_operand(const struct options *o, const char *name)
{
    const char *alias = name;
    for (size_t i = 0; i < sizeof(aliases) / sizeof(*aliases); i++)
        if (strcmp(aliases[i][0], name) == 0)
            alias = aliases[i][1];
    for (int i = 0; i < o->nodes_n; i++)
        if (strcasecmp(o->nodes[i], name) == 0 || strcasecmp(o->nodes[i], alias) == 0)
            return true;
    return false;
}

/* Release 0.6.0 does not tell these values. */
static void ask_for_returning(struct member *m, struct keyset *ret)
{
    struct reply *entries = member_ask(m, "CLUSTER SHARED ENTRIES");
    for (size_t i = 0; entries && i < entries->elements; i++) {
        const struct reply *e = entries->element[i];
        if (strcmp(reply_text(e, "kind"), "directive") == 0 && reply_field(e, "files-value") &&
            is_operand(m->fleet->o, reply_text(e, "name")))
            settings_put(ret, bytes_of_str(reply_text(e, "name")), bytes_of_str(reply_text(e, "files-value")));
    }
    reply_free(entries);
}

/* Returns NAN for a value that is missing or invalid, so that no comparison holds. The node will reject the latter. */
static double amount(struct bytes text, double whole)
{
    uint64_t n;
    bool percent = text.n && text.p[text.n - 1] == '%';
    if (!text.n || !text_parse_memory(bytes_of(text.p, text.n - percent), &n))
        return NAN;
    return percent ? (double)n * whole / 100 : (double)n;
}

static double number(const struct outlook *k, int node, const char *name)
{
    return amount(directive(k, node, name), NAN);
}

PRINTF_LIKE(2) static bool because(struct buf *why, const char *format, ...)
{
    char text[400];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(text, sizeof(text), format, args);
    va_end(args);
    (void)buf_append_str(why, text);
    return true;
}

/* ---- A model of ACL rules, as far as logins and administrative commands depend on them ---- */

struct access {
    bool on, nopass;
    uint64_t passwords[PASSWORDS_MAX]; /* digests */
    int passwords_n;
    bool any_command, may_run;
    bool in_selector;
};

struct question {
    struct bytes user;
    const char *command; /* It belongs to @admin, @dangerous and @slow. */
};

static bool covers(struct bytes name, const char *command)
{
    return bytes_is(name, "@all") || bytes_is(name, "@admin") || bytes_is(name, "@dangerous") ||
           bytes_is(name, "@slow") || bytes_is(name, command) ||
           (name.n == strcspn(command, "|") && strncasecmp(name.p, command, name.n) == 0);
}

/* `kind` is the first character of the rule. */
static uint64_t digest_of(char kind, struct bytes text)
{
    char hash[2 * SHA256_BYTES];
    sha256_hex(hash, text);
    return crc64(0, kind == '>' || kind == '<' ? bytes_of(hash, sizeof(hash)) : text);
}

static int find_password(const struct access *a, uint64_t digest)
{
    for (int i = 0; i < a->passwords_n; i++)
        if (a->passwords[i] == digest)
            return i;
    return -1;
}

static void apply_password(struct access *a, char kind, struct bytes text)
{
    bool adds = kind == '>' || kind == '#';
    int at = find_password(a, digest_of(kind, text));
    if (adds) /* With more passwords than the model has room for, any login is assumed to work. */
        a->nopass = a->passwords_n == PASSWORDS_MAX;
    if (adds && at < 0 && !a->nopass)
        a->passwords[a->passwords_n++] = digest_of(kind, text);
    else if (!adds && at >= 0)
        a->passwords[at] = a->passwords[--a->passwords_n];
}

static void apply_rule(struct access *a, struct bytes rule, const struct question *q)
{
    if (!rule.n)
        return;
    struct bytes rest = bytes_of(rule.p + 1, rule.n - 1);
    if (a->in_selector || rule.p[0] == '(') {
        a->in_selector = rule.p[rule.n - 1] != ')';
        a->any_command = true;
    } else if (bytes_is(rule, "reset")) {
        *a = (struct access){ 0 };
    } else if (bytes_is(rule, "on") || bytes_is(rule, "off")) {
        a->on = bytes_is(rule, "on");
    } else if (bytes_is(rule, "nopass") || bytes_is(rule, "resetpass")) {
        a->nopass = bytes_is(rule, "nopass");
        a->passwords_n = 0;
    } else if (bytes_is(rule, "allcommands") || bytes_is(rule, "nocommands") || bytes_is(rule, "-@all")) {
        a->any_command = a->may_run = bytes_is(rule, "allcommands");
    } else if (rule.p[0] == '+' || rule.p[0] == '-') {
        a->any_command |= rule.p[0] == '+';
        a->may_run = covers(rest, q->command) ? rule.p[0] == '+' : a->may_run;
    } else if (strchr("><#!", rule.p[0])) {
        apply_password(a, rule.p[0], rest);
    }
}

static struct access access_of(const struct outlook *k, int node, const struct question *q)
{
    const struct options *o = k->change->fleet->o;
    bool changes_users = k->after && k->change->kind == SETTING_USER;
    int from = changes_users && o->action == ACTION_SYNC ? change_source(k->change->fleet) : node;
    const struct keyset_item *user = keyset_find(&k->users->of[from], 0, q->user);
    struct access a = { 0 };
    struct bytes line = user ? user->text : BYTES("");
    for (int i = 0; line.n; i++) {
        struct bytes rule = settings_next_rule(&line);
        if (i >= 2) /* The line starts with "user NAME". */
            apply_rule(&a, rule, q);
    }
    for (int i = 0; changes_users && i < o->nodes_n; i++) {
        if (o->action == ACTION_DELETE && bytes_eq(bytes_of_str(o->nodes[i]), q->user))
            a = (struct access){ 0 };
        else if (o->action == ACTION_SET && i > 0 && bytes_eq(bytes_of_str(o->nodes[0]), q->user))
            apply_rule(&a, bytes_of_str(o->nodes[i]), q);
    }
    struct bytes requirepass = change_value(k->change, "requirepass");
    if (k->after && requirepass.p && bytes_eq(q->user, BYTES("default"))) {
        apply_rule(&a, requirepass.n ? BYTES("resetpass") : BYTES("nopass"), q);
        if (requirepass.n)
            apply_password(&a, '>', requirepass);
    }
    return a;
}

bool change_finds_password(const struct survey *users, int node, const char *rule)
{
    const struct outlook before = { .change = users, .users = users };
    struct access a = access_of(&before, node, &(struct question){ bytes_of_str(users->fleet->o->nodes[0]), "" });
    return find_password(&a, digest_of(rule[0], bytes_of_str(rule + 1))) >= 0;
}

static bool is_usable(struct access a)
{
    return a.on && (a.nopass || a.passwords_n) && a.any_command;
}

/* ---- The hazards. Each returns true and explains itself if it applies to the node. ---- */

static bool exceeds_memory(const struct outlook *k, int i, struct buf *why)
{
    const struct member *m = k->change->fleet->members[i];
    double used = info_number(m->info, "used_memory") - info_number(m->info, "mem_not_counted_for_evict");
    double limit = amount(directive(k, i, "maxmemory"), info_number(m->info, "total_system_memory"));
    double before = info_number(m->info, "maxmemory");
    bool evicts = !bytes_is(directive(k, i, "maxmemory-policy"), "noeviction") ||
                  directive(k, i, "cache-databases").n > 0;
    bool lowered = k->after && (before <= 0 || limit < before);
    bool stops_evicting = !evicts && info_evicts(m->info);
    char texts[2][METRIC_TEXT_MAX];
    return limit > 0 && ((lowered && limit < used) || (stops_evicting && used > 0.95 * limit)) &&
           because(why, "%s uses %s, so with a maxmemory of %s it would %s", m->address,
                   metric_format(texts[0], BY_MEMORY, used), metric_format(texts[1], BY_MEMORY, limit),
                   evicts ? "evict keys" : "reject writes");
}

static bool is_nearly_full(const struct member *m)
{
    double used = info_number(m->info, "used_memory") - info_number(m->info, "mem_not_counted_for_evict");
    return info_number(m->info, "maxmemory") > 0 && used > 0.95 * info_number(m->info, "maxmemory");
}

/* Also returns true for an invalid list, which the node will reject. */
static bool lists_keys(struct bytes databases, const char *info)
{
    for (size_t from = 0, to = 0; from < databases.n; from = ++to) {
        while (to < databases.n && !strchr(" ,", databases.p[to]))
            to++;
        int64_t db;
        if (to > from && (!num_parse_i64(bytes_of(databases.p + from, to - from), &db) || db < 0 || db > INT_MAX ||
                          info_next_database(info, (int)db) == db))
            return true;
    }
    return false;
}

static bool misses_the_cache(const struct outlook *k, int i, struct buf *why)
{
    const struct member *m = k->change->fleet->members[i];
    struct bytes databases = directive(k, i, "cache-databases");
    if (bytes_eq(databases, settings_value(&k->directives->of[i], "cache-databases")) || !is_nearly_full(m) ||
        !info_evicts(m->info))
        return false;
    if (databases.n)
        return !lists_keys(databases, m->info) &&
               because(why, "%s is full and has no keys in those databases, so it would reject writes", m->address);
    return info_number(m->info, "cache_databases") > 0 &&
           !bytes_is(directive(k, i, "maxmemory-policy"), "noeviction") &&
           because(why, "%s is full, so without cache-databases it would evict keys of all databases", m->address);
}

static bool lacks_replicas(const struct outlook *k, int i, struct buf *why)
{
    const struct member *m = k->change->fleet->members[i];
    double have = info_number(m->info, "connected_slaves"), need = number(k, i, "min-replicas-to-write");
    bool in_effect = number(k, i, "min-replicas-max-lag") > 0 || number(k, i, "min-replicas-max-staleness-ms") > 0;
    return m->slots && in_effect && need > have &&
           because(why, "%s has %.0f replica%s, so with min-replicas-to-write %.0f it would reject writes", m->address,
                   PLURAL(have), need);
}

static bool drops_clients(const struct outlook *k, int i, struct buf *why)
{
    const struct member *m = k->change->fleet->members[i];
    double open = info_number(m->info, "connected_clients") + info_number(m->info, "connected_slaves") +
                  info_number(m->info, "cluster_connections");
    return number(k, i, "maxclients") <= open &&
           because(why, "%s has %.0f connection%s, so with that maxclients it would refuse new ones", m->address,
                   PLURAL(open));
}

/* The value is a list of a class, a hard limit, a soft limit and its seconds. */
static bool has_tiny_output_limit(struct bytes value)
{
    for (int i = 0; value.n; i++) {
        double limit = amount(settings_next_rule(&value), NAN);
        if ((i % 4 == 1 || i % 4 == 2) && limit > 0 && limit < OUTPUT_LIMIT_MIN)
            return true;
    }
    return false;
}

static bool starves_clients(const struct outlook *k, int i, struct buf *why)
{
    double total = number(k, i, "maxmemory-clients");
    return ((total > 0 && total < CLIENT_MEMORY_MIN) ||
            has_tiny_output_limit(directive(k, i, "client-output-buffer-limit"))) &&
           because(why, "such a small limit on buffers would disconnect clients or replicas; is a unit missing?");
}

static bool times_out(const struct outlook *k, int i, struct buf *why)
{
    if (!k->change->fleet->group && number(k, i, "cluster-node-timeout") < NODE_TIMEOUT_MIN_MS)
        return because(why, "cluster-node-timeout is in milliseconds, so healthy nodes would be flagged as failed");
    return k->change->fleet->n > 1 && number(k, i, "repl-timeout") < number(k, i, "repl-ping-replica-period") &&
           because(why, "repl-timeout would be shorter than repl-ping-replica-period, so idle replicas would "
                        "disconnect");
}

static bool can_replicate(const struct outlook *k, int replica, int master)
{
    struct bytes user = directive(k, replica, "masteruser"), password = directive(k, replica, "masterauth");
    struct question q = { user.n && password.n ? user : BYTES("default"), "psync" };
    struct access a = access_of(k, master, &q);
    q.command = "replconf";
    bool knows_password = a.nopass || find_password(&a, digest_of('>', password)) >= 0;
    return a.on && knows_password && a.may_run && access_of(k, master, &q).may_run;
}

/* Replicas keep their connections, so a wrong password would show only when they reconnect. */
static bool stops_replication(const struct outlook *k, int i, struct buf *why)
{
    const struct member *m = k->change->fleet->members[i];
    int peer = member_index(m->master);
    if (peer < 0 && !m->fleet->group && directive(k, i, "masterauth").n)
        peer = i; /* A master logs in to its peers to migrate slots. It stands in for them, since users are shared. */
    struct bytes by_certificate = directive(k, i, "tls-auth-clients-user");
    return peer >= 0 && peer < k->users->n && k->users->known[peer] &&
           !secrets_replace_login(m, m->fleet->members[peer]) &&
           (!by_certificate.n || bytes_is(by_certificate, "off")) && !can_replicate(k, i, peer) &&
           because(why,
                   "that would stop replication, because %s could not log in and sync. Set masterauth together "
                   "with the password of its user, or add the new password to that user first",
                   m->address);
}

static bool loses_masteruser(const struct outlook *k, int i, struct buf *why)
{
    struct question q = { directive(k, i, "masteruser"), "" };
    return q.user.n && k->users->known[i] && !secrets_are_set(k->change->fleet->members[i]) &&
           !is_usable(access_of(k, i, &q)) &&
           because(why, "that would stop replication, because the masteruser %.*s could not log in to %s", SHOW(q.user),
                   k->change->fleet->members[i]->address);
}

static bool locks_out_operator(const struct outlook *k, int i, struct buf *why)
{
    const char *name = k->change->fleet->o->server.user;
    struct question q = { bytes_of_str(name ? name : "default"), "acl|setuser" };
    struct access a = access_of(k, i, &q);
    return k->users->known[i] && !k->change->fleet->o->server.secrets && !(is_usable(a) && a.may_run) &&
           because(why, "you are logged in as %.*s, and could not undo this. Log in as another user", SHOW(q.user));
}

static bool (*const hazards[])(const struct outlook *, int node, struct buf *why) = {
    exceeds_memory, misses_the_cache, lacks_replicas,    drops_clients,      starves_clients,
    times_out,      loses_masteruser, stops_replication, locks_out_operator,
};

/* ---- Users that are in use ---- */

static int clients_of(struct member *m, struct bytes user)
{
    struct buf field = BUF_INIT(BUF_UNLIMITED);
    struct reply *r = member_ask(m, "CLIENT LIST");
    int n = 0;
    (void)buf_printf(&field, " user=%.*s ", SHOW(user));
    for (const char *at = r ? r->str : NULL; at && (at = strstr(at, buf_cstr(&field))); at++)
        n++;
    reply_free(r);
    buf_done(&field);
    return n;
}

static bool locks_out_clients(const struct outlook *before, const struct outlook *after, int i, struct buf *why)
{
    struct member *m = before->change->fleet->members[i];
    const struct keyset *users = &before->users->of[i];
    for (size_t u = 0; u < users->n; u++) {
        struct question q = { users->items[u].key, "" };
        int n = is_usable(access_of(before, i, &q)) && !is_usable(access_of(after, i, &q)) ? clients_of(m, q.user) : 0;
        if (n)
            return because(why, "that would lock out the user %.*s, which has %d connection%s to %s", SHOW(q.user),
                           PLURAL(n), m->address);
    }
    return false;
}

/* A hazard that exists already must not block other changes, or its repair in several steps. */
static bool harms(const struct outlook *before, const struct outlook *after, int i, struct buf *why)
{
    for (size_t h = 0; h < sizeof(hazards) / sizeof(*hazards); h++) {
        struct buf known = BUF_INIT(BUF_UNLIMITED);
        bool is_new = !hazards[h](before, i, &known) && hazards[h](after, i, why);
        buf_done(&known);
        if (is_new)
            return true;
    }
    return locks_out_clients(before, after, i, why);
}

bool harm_rule_out(const struct survey *change)
{
    struct fleet *f = change->fleet;
    bool of_users = change->kind == SETTING_USER;
    struct survey other = { 0 };
    survey_take(&other, f, of_users ? SETTING_DIRECTIVE : SETTING_USER);
    struct keyset *returning = mem_zalloc(((size_t)change->n + 1) * sizeof(*returning));
    for (int i = 0; f->o->action == ACTION_RESET && i < change->n; i++)
        if (change->known[i])
            ask_for_returning(f->members[i], &returning[i]);
    struct outlook before = { change, of_users ? &other : change, of_users ? change : &other, false, returning };
    struct outlook after = before;
    after.after = true;
    struct buf why = BUF_INIT(BUF_UNLIMITED);
    for (int i = 0; i < change->n && !why.n; i++)
        if (change->known[i] && harms(&before, &after, i, &why))
            (void)fleet_fail(f, "%s. Nothing was changed. " HARM_FORCE, buf_cstr(&why));
    for (int i = 0; i < change->n; i++)
        keyset_clear(&returning[i]);
    mem_free(returning);
    buf_done(&why);
    survey_done(&other);
    return !fleet_error(f);
}
