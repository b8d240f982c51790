/* Finds the steps that were missed when a standalone server became a cluster (see omissions.h). */
#include "omissions.h"

#include <stdlib.h>

#include "common/memory/alloc.h"
#include "logins.h"
#include "secrets.h"

enum { SENTINEL_NAME_DIGITS = 8 };

#define SAY(field, ...) ((void)snprintf(field, sizeof(field), __VA_ARGS__), (void)printable(field))

/* ---- Users ---- */

bool user_has_rule(struct bytes line, const char *rule)
{
    (void)settings_next_rule(&line); /* "user" */
    (void)settings_next_rule(&line); /* the name */
    while (line.n)
        if (bytes_is(settings_next_rule(&line), rule))
            return true;
    return false;
}

bool user_has_all_permissions(struct bytes line)
{
    bool is_full = user_has_rule(line, "on") && user_has_rule(line, "~*") && user_has_rule(line, "&*") &&
                   user_has_rule(line, "+@all") && !user_has_rule(line, "resetdbs");
    (void)settings_next_rule(&line);
    (void)settings_next_rule(&line);
    while (is_full && line.n) {
        struct bytes rule = settings_next_rule(&line);
        if (rule.n && rule.p[0] == '(') /* Selectors come last, and they only add permissions. */
            break;
        is_full = !(rule.n && rule.p[0] == '-') && !(rule.n > 3 && memcmp(rule.p, "db=", 3) == 0);
    }
    return is_full;
}

static bool is_set(const struct keyset *directives, const char *name)
{
    struct bytes value = settings_value(directives, name);
    return value.n && !bytes_is(value, "0") && !bytes_is(value, "off");
}

/* ---- Listeners ---- */

/* With several shards, these listeners more likely serve cluster clients or the tools. */
static void check_listeners(const struct member *m, const struct keyset *directives, omission_report *report,
                            void *context)
{
    struct omission o = { m };
    struct bytes port = settings_value(directives, "tls-port"), path = settings_value(directives, "unixsocket");
    if (is_set(directives, "tls-port") && !is_set(directives, "gateway-tls-port")) {
        SAY(o.text, "The TLS port %.*s is not a gateway port, so its clients get CROSSSLOT and MOVED.", SHOW(port));
        SAY(o.fix, "unless they are cluster clients, set 'gateway-tls-port %.*s' and choose another tls-port",
            SHOW(port));
        report(context, &o);
    }
    if (path.n && !is_set(directives, "gateway-unixsocket")) {
        SAY(o.text, "The Unix socket %.*s is not a gateway, so its clients get CROSSSLOT and MOVED.", SHOW(path));
        SAY(o.fix, "if applications use it, add 'gateway-unixsocket %.*s' and restart the node", SHOW(path));
        report(context, &o);
    }
}

/* ---- Sentinels and replicas ---- */

/* A Sentinel names its connection with the first eight digits of its ID. */
static const char *find_sentinel_name(const char *clients)
{
    static const char prefix[] = " name=sentinel-";
    for (const char *at = clients; (at = strstr(at, prefix)); at++) {
        const char *id = at + strlen(prefix);
        if (strspn(id, "0123456789abcdef") == SENTINEL_NAME_DIGITS &&
            strncmp(id + SENTINEL_NAME_DIGITS, "-cmd ", strlen("-cmd ")) == 0)
            return at;
    }
    return NULL;
}

bool omission_of_sentinel(struct member *m, struct omission *ret)
{
    struct reply *clients = member_ask(m, "CLIENT LIST TYPE normal");
    const char *line = clients && clients->str ? find_sentinel_name(clients->str) : NULL;
    while (line && line > clients->str && line[-1] != '\n')
        line--;
    const char *address = line ? strstr(line, " addr=") : NULL;
    if (address) {
        address += strlen(" addr=");
        const char *colon = memrchr(address, ':', strcspn(address, " "));
        *ret = (struct omission){ m, .is_problem = true };
        SAY(ret->text, "A Sentinel on %.*s still monitors this node, and can promote a second master.",
            colon ? (int)(colon - address) : 0, address);
        SAY(ret->fix, "check that the Sentinels still name this server as the master, and then run SENTINEL REMOVE on "
                      "each of them");
    }
    reply_free(clients);
    return address != NULL;
}

/* A Sentinel that lacks the password can neither name its connection nor demote this server. It leaves a connection
 * open on which SUBSCRIBE was rejected. An application can do the same, so this is only a warning. */
static void check_locked_out_sentinel(struct member *m, void (*report)(void *, const struct omission *), void *context)
{
    struct reply *errors = member_ask(m, "INFO errorstats");
    bool has_rejected = errors && errors->str && strstr(errors->str, "errorstat_NOAUTH:");
    reply_free(errors);
    struct reply *clients = has_rejected ? member_ask(m, "CLIENT LIST TYPE normal") : NULL;
    const char *line = clients && clients->str ? strstr(clients->str, " cmd=subscribe ") : NULL;
    while (line && line > clients->str && line[-1] != '\n')
        line--;
    char address[64];
    if (line && sscanf(line, "%*s addr=%63s", address) == 1) {
        struct omission o = { m, .is_problem = false };
        SAY(o.text, "The client %s may be a Sentinel without the password, which can promote a second master.",
            address);
        SAY(o.fix, "if it is, check which server the Sentinels name as the master, and then run SENTINEL REMOVE on "
                   "each of them");
        report(context, &o);
    }
    reply_free(clients);
}

struct follower {
    char host[256];
    int port;
    bool is_member;
};

/* A replica can announce another address than the cluster knows, so each member takes the entry that fits it best. */
static void mark_members(struct member *master, struct follower *list, int n)
{
    bool is_found[FLEET_MAX] = { false };
    for (int needed = 3; needed >= 0; needed--) {
        EACH_MEMBER(master->fleet, m) {
            bool *found = &is_found[member_index(m)];
            bool follows = m->master == master && (needed == 3 || info_is(m->info, "master_link_status", "up"));
            for (struct follower *at = list; follows && !*found && at < list + n; at++) {
                bool is_host = !strcmp(at->host, m->host) || !strcmp(at->host, m->ip) || !strcmp(at->host, m->hostname);
                if (!at->is_member && 2 * is_host + (at->port == m->port) >= needed)
                    *found = at->is_member = true;
            }
        }
    }
}

static void warn_of_followers(struct member *m)
{
    int n = (int)info_number(m->info, "connected_slaves");
    n = n < FLEET_MAX ? n : FLEET_MAX;
    struct follower *list = mem_zalloc(((size_t)(n > 0 ? n : 0) + 1) * sizeof(*list));
    for (int i = 0; i < n; i++) {
        char field[32], port[8] = "";
        (void)snprintf(field, sizeof(field), "slave%d", i);
        const char *line = info_find(m->info, field);
        list[i].is_member = !line || sscanf(line, "ip=%255[^,],port=%7[0-9]", list[i].host, port) != 2;
        list[i].port = (int)strtol(port, NULL, 10);
    }
    mark_members(m, list, n);
    for (int i = 0; i < n; i++)
        if (!list[i].is_member)
            progress_warn("%s:%d replicates %s from outside the cluster, and will no longer get all data once there is "
                          "a second shard. Use 'ouro-slots backup' or 'ouro-slots import --follow' instead",
                          list[i].host, list[i].port, m->address);
    mem_free(list);
}

static bool has_one_shard(struct fleet *f)
{
    int shards = 0;
    EACH_MEMBER(f, m)
        shards += m->slots > 0;
    return shards <= 1;
}

void omissions_warn_of_outside_replicas(struct fleet *f)
{
    bool is_first = has_one_shard(f);
    EACH_MEMBER(f, m)
        if (is_first && m->reachable && member_shard(m)->slots)
            warn_of_followers(m);
}

/* ---- All of them ---- */

bool omissions_has_gateway(const struct member *m, const struct keyset *directives)
{
    return info_find(m->info, "gateway_clients") &&
           (is_set(directives, "gateway-port") || is_set(directives, "gateway-tls-port") ||
            is_set(directives, "gateway-unixsocket"));
}

void omissions_find(struct fleet *f, omission_report *report, void *context)
{
    bool is_one_shard = has_one_shard(f);
    struct logins *logins = logins_new(f, false);
    secrets_find_problems(f, report, context);
    EACH_MEMBER(f, m) {
        struct keyset directives = { 0 };
        struct omission o;
        bool is_known = m->reachable && settings_read(m, SETTING_DIRECTIVE, &directives);
        bool has_gateway = is_known && omissions_has_gateway(m, &directives);
        if (is_known)
            logins_check(logins, m, &directives, has_gateway, report, context);
        if (has_gateway && is_one_shard)
            check_listeners(m, &directives, report, context);
        if (has_gateway && is_one_shard && member_sentinels(m) > 0 && omission_of_sentinel(m, &o))
            report(context, &o);
        else if (has_gateway && is_one_shard)
            check_locked_out_sentinel(m, report, context);
        keyset_clear(&directives);
    }
    logins_free(logins);
}
