/* See logins.h. */
#include "logins.h"

#include <limits.h>

#include "common/memory/alloc.h"
#include "common/gateway_id.h"
#include "common/supervision.h"
#include "secrets.h"

struct login {
    struct bytes user, password; /* Either may be empty. */
};

/* The last login that was tried on a node. A failure is NULL if the login works or the test was inconclusive. */
struct attempt {
    struct buf login;
    const char *replica_failure, *gateway_failure;
};

struct logins {
    bool ignores_secrets;
    int n;
    struct attempt at[]; /* by the member's index */
};

struct logins *logins_new(struct fleet *f, bool ignores_secrets)
{
    struct logins *l = mem_zalloc(sizeof(*l) + (size_t)f->n * sizeof(*l->at));
    l->ignores_secrets = ignores_secrets;
    for (; l->n < f->n; l->n++)
        l->at[l->n].login = BUF_INIT(BUF_UNLIMITED);
    return l;
}

void logins_free(struct logins *l)
{
    for (int i = 0; i < l->n; i++)
        buf_done(&l->at[i].login);
    mem_free(l);
}

static struct bytes user_of(struct login login)
{
    return login.user.n && login.password.n ? login.user : BYTES("default");
}

static bool may_not_run(struct member *peer, struct bytes user, const char *command)
{
    struct reply *r = member_ask(peer, "ACL DRYRUN %b %s ? -1", user.p, user.n, command);
    bool is_denied = r && r->str && strstr(r->str, "no permissions");
    reply_free(r);
    return is_denied;
}

static bool lacks_some_permission(struct member *peer, struct bytes name)
{
    struct keyset users = { 0 };
    const struct keyset_item *user = settings_read(peer, SETTING_USER, &users) ? keyset_find(&users, 0, name) : NULL;
    bool lacks = user && !user_has_all_permissions(user->text);
    keyset_clear(&users);
    return lacks;
}

static void try_login(struct attempt *a, struct member *peer, struct login login)
{
    struct fault fault = settings_try_login(peer, login.user, login.password);
    a->replica_failure = a->gateway_failure = NULL;
    if (strcmp(fault.code, "NOAUTH") == 0)
        a->replica_failure = a->gateway_failure =
            "that user is disabled, or needs a password and masterauth is not set";
    else if (strcmp(fault.code, "WRONGPASS") == 0)
        a->replica_failure = a->gateway_failure = "that user is missing or disabled, or masterauth is not its password";
    else if (strstr(fault.text, "without any password"))
        a->replica_failure = "masterauth is set, although that user has no password";
    else if (may_not_run(peer, user_of(login), "PSYNC") || may_not_run(peer, user_of(login), "REPLCONF"))
        a->replica_failure = "that user may not run PSYNC and REPLCONF";
    if (!a->gateway_failure && lacks_some_permission(peer, user_of(login)))
        a->gateway_failure = "that user does not have all permissions";
}

static const struct attempt *attempt_at(struct logins *l, struct member *peer, struct login login)
{
    struct attempt *a = &l->at[member_index(peer)];
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    (void)buf_printf(&text, "%.*s ", SHOW(login.user));
    (void)buf_append(&text, login.password);
    if (!bytes_eq(buf_bytes(&text), buf_bytes(&a->login)))
        try_login(a, peer, login);
    buf_done(&a->login);
    a->login = text;
    return a;
}

static bool uses_certificate(const struct keyset *directives)
{
    struct bytes field = settings_value(directives, "tls-auth-clients-user");
    return field.n && !bytes_is(field, "off") && !settings_value(directives, "masterauth").n;
}

static bool is_served(const struct member *m)
{
    char path[PATH_MAX];
    info_copy(m->info, "config_file", path, sizeof(path));
    const char *name = strrchr(path, '/');
    return name && strcmp(name + 1, RUNNING_CONFIG) == 0;
}

/* The nodes of `ouro-slots serve` fall back to requirepass, as in the server's peer_login_of. */
static struct login login_of(const struct member *m, const struct keyset *directives)
{
    struct login login = { settings_value(directives, "masteruser"), settings_value(directives, "masterauth") };
    if (login.user.n || login.password.n || !is_served(m))
        return login;
    return (struct login){ BYTES("default"), settings_value(directives, "requirepass") };
}

void logins_check(struct logins *l, struct member *m, const struct keyset *directives, bool has_gateway,
                  omission_report *report, void *context)
{
    struct login login = login_of(m, directives);
    if (uses_certificate(directives))
        return;
    EACH_MEMBER(m->fleet, peer) {
        bool may_follow = member_shard(peer) == member_shard(m) || l->ignores_secrets;
        if (peer == m || !peer->reachable || !peer->c || peer->only_votes || (!may_follow && !has_gateway) ||
            (secrets_are_set(m) && secrets_are_set(peer) && !l->ignores_secrets))
            continue;
        if (id_is_gateway(m->id) && is_served(peer)) /* It logs in as SUPERVISION_USER. */
            continue;
        const struct attempt *a = attempt_at(l, peer, login);
        bool stops_replica = may_follow && a->replica_failure, stops_gateway = has_gateway && a->gateway_failure;
        if (!stops_replica && !stops_gateway)
            continue;
        struct omission o = { m, .is_problem = true };
        (void)snprintf(o.text, sizeof(o.text),
                       "%s over a new link to %.100s, as after a failover. It logs in as the "
                       "user %.*s, but %s.",
                       stops_gateway ? "Its gateway cannot forward requests" : "It cannot replicate", peer->address,
                       SHOW(user_of(login)), stops_gateway ? a->gateway_failure : a->replica_failure);
        (void)snprintf(o.fix, sizeof(o.fix),
                       "on all nodes, set cluster-secret, or set masteruser and masterauth to a "
                       "user with the rules: on ~* &* +@all");
        printable(o.text);
        report(context, &o);
        return;
    }
}
