/* Requests to one node of a fleet (see fleet.h). */
#include <stdarg.h>
#include <sys/time.h>

#include "common/memory/alloc.h"
#include "fleet.h"

enum { PROBE_TIMEOUT_S = 5, RETRY_SILENT_S = 10 };

static void disconnect(struct member *m)
{
    if (m->c)
        redisFree(m->c);
    m->c = NULL;
}

redisReply *member_reply(struct member *m)
{
    if (!m->c)
        return NULL; /* `error` still says why. */
    struct live *l = m->fleet->live;
    live_forget_error(l);
    redisReply *r = live_reply(l, m->c);
    if (!r)
        (void)snprintf(m->error, sizeof(m->error), "%s", live_error(l));
    if (m->c->err)
        disconnect(m);
    return r;
}

#define SEND_AND_READ(m, format, reply)                                                                                \
    do {                                                                                                               \
        va_list args;                                                                                                  \
        va_start(args, format);                                                                                        \
        if ((m)->c)                                                                                                    \
            (void)redisvAppendCommand((m)->c, format, args);                                                           \
        va_end(args);                                                                                                  \
        (reply) = member_reply(m);                                                                                     \
    } while (0)

static bool discard(redisReply *r)
{
    if (!r)
        return false;
    freeReplyObject(r);
    return true;
}

redisReply *member_ask(struct member *m, const char *format, ...)
{
    redisReply *r;
    SEND_AND_READ(m, format, r);
    return r;
}

bool member_try(struct member *m, const char *format, ...)
{
    redisReply *r;
    SEND_AND_READ(m, format, r);
    return discard(r);
}

bool member_do(struct member *m, const char *format, ...)
{
    redisReply *r;
    SEND_AND_READ(m, format, r);
    double end = progress_now() + FLEET_TIMEOUT_S;
    while (!r && m->c && m->replica && strstr(m->error, "LOADING") && progress_now() < end &&
           fleet_continues(m->fleet)) {
        progress_waiting(m->error);
        progress_sleep(0.05);
        SEND_AND_READ(m, format, r);
    }
    return discard(r) || member_failed(m);
}

bool member_try_words(struct member *m, int n, const struct bytes *words)
{
    const char **argv = mem_alloc((size_t)n * sizeof(*argv));
    size_t *lengths = mem_alloc((size_t)n * sizeof(*lengths));
    for (int i = 0; i < n; i++) {
        argv[i] = words[i].p;
        lengths[i] = words[i].n;
    }
    if (m->c)
        (void)redisAppendCommandArgv(m->c, n, argv, lengths);
    mem_free((void *)argv);
    mem_free(lengths);
    return discard(member_reply(m));
}

bool member_directive_is(struct member *m, const char *name, const char *value)
{
    redisReply *r = member_ask(m, "CONFIG GET %s", name);
    bool is = r && strcmp(reply_text(r, name), value) == 0;
    return discard(r) && is;
}

int member_index(const struct member *m)
{
    for (int i = 0; m && i < m->fleet->n; i++)
        if (m->fleet->members[i] == m)
            return i;
    return -1;
}

bool member_failed(struct member *m)
{
    return fleet_fail(m->fleet, "%s", m->error);
}

void member_set_timeout(struct member *m, int seconds)
{
    if (m->c)
        (void)redisSetTimeout(m->c, (struct timeval){ .tv_sec = seconds });
}

static bool read_text(struct member *m, const char *command, char **text)
{
    redisReply *r = member_ask(m, command);
    if (!r)
        return false;
    mem_free(*text);
    *text = mem_strdup(r->str ? r->str : "");
    return discard(r);
}

bool member_update_info(struct member *m)
{
    return read_text(m, "INFO", &m->info) || member_failed(m);
}

static bool dial(struct member *m, const char *host, int port)
{
    struct live *l = m->fleet->live;
    live_forget_error(l);
    live_set_timeout(l, PROBE_TIMEOUT_S);
    m->c = live_dial(l, host, port);
    if (!m->c) {
        (void)snprintf(m->error, sizeof(m->error), "%s", live_error(l));
        return false;
    }
    live_ip(m->c, m->ip, sizeof(m->ip));
    if (m->fleet->lock_name[0])
        (void)member_try(m, "CLIENT SETNAME %s", m->fleet->lock_name);
    return true;
}

static bool reconnect(struct member *m)
{
    if (m->given_port && dial(m, m->given_host, m->given_port))
        return true;
    if (m->given_port && (!m->host[0] || (m->port == m->given_port && strcmp(m->host, m->given_host) == 0)))
        return false;
    if (m->host[0] && m->port)
        return dial(m, m->host, m->port);
    (void)snprintf(m->error, sizeof(m->error), "%s: the cluster has no address for this node", m->id);
    return false;
}

static bool check_identity(struct member *m)
{
    struct node_line line;
    for (const char *at = m->nodes; node_line_next(&at, &line);) {
        if (!line.myself)
            continue;
        if (!m->id[0])
            memcpy(m->id, line.id, sizeof(m->id));
        if (strcmp(m->id, line.id) == 0)
            return true;
    }
    (void)snprintf(m->error, sizeof(m->error), "%.200s: the node at this address is not %s", m->address, m->id);
    m->replaced = true;
    disconnect(m);
    return false;
}

/* A node that loads its own files cannot tell what data it has, so no decision may rest on its report. A replica that
 * loads a full sync reports truthfully that it is not in sync. */
static bool knows_its_data(struct member *m)
{
    if (!info_is(m->info, "loading", "1") || info_is(m->info, "master_sync_in_progress", "1"))
        return true;
    (void)snprintf(m->error, sizeof(m->error), "%.200s: LOADING the node is loading its dataset", m->address);
    return false;
}

static bool read_state(struct member *m)
{
    char *state = NULL;
    member_set_timeout(m, PROBE_TIMEOUT_S);
    bool ok = m->fleet->group ? read_text(m, "INFO", &m->info)
                              : read_text(m, "CLUSTER NODES", &m->nodes) && check_identity(m) &&
                                    read_text(m, "INFO", &m->info) && knows_its_data(m) &&
                                    read_text(m, "CLUSTER INFO", &state);
    member_set_timeout(m, FLEET_TIMEOUT_S);
    m->state_ok = info_is(state, "cluster_state", "ok");
    mem_free(state);
    return ok;
}

void member_probe(struct member *m)
{
    double start = progress_now();
    if (start < m->retry_at)
        return;
    m->replaced = m->state_ok = false;
    m->reachable = m->c && read_state(m);
    if (!m->c && progress_now() - start < PROBE_TIMEOUT_S)
        m->reachable = reconnect(m) && read_state(m);
    m->refuses = !m->reachable && (strstr(m->error, "NOAUTH") || strstr(m->error, "WRONGPASS") ||
                                   strstr(m->error, "NOPERM") || strstr(m->error, "ERR "));
    if (m->reachable) {
        info_copy(m->info, "run_id", m->run_id, sizeof(m->run_id));
        info_copy(m->info, "availability_zone", m->zone, sizeof(m->zone));
        printable(m->zone);
        return;
    }
    mem_free(m->info);
    mem_free(m->nodes);
    m->info = m->nodes = NULL;
    if (progress_now() - start >= PROBE_TIMEOUT_S) /* A silent node must not delay every refresh. */
        m->retry_at = progress_now() + RETRY_SILENT_S;
}

bool member_knows(const struct member *m, const struct member *other)
{
    for (const char *at = m->nodes; at && (at = strstr(at, other->id)); at++)
        if (at == m->nodes || at[-1] == '\n')
            return true;
    return false;
}

struct member *member_shard(struct member *m)
{
    return m->master ? m->master : m;
}

int member_replicas(const struct member *master)
{
    int n = 0;
    EACH_MEMBER(master->fleet, m)
        n += m->master == master;
    return n;
}

bool member_is_stopped(const struct member *m, char ret_reason[static STOP_REASON_SIZE])
{
    if (!m->reachable || !info_is(m->info, "strong_serving", "0"))
        return false;
    info_copy(m->info, "strong_reason", ret_reason, STOP_REASON_SIZE);
    printable(ret_reason);
    return true;
}

const redisReply *reply_field(const redisReply *r, const char *name)
{
    for (size_t i = 0; i + 1 < r->elements; i += 2)
        if (r->element[i]->str && strcmp(r->element[i]->str, name) == 0)
            return r->element[i + 1];
    return NULL;
}

const char *reply_text(const redisReply *r, const char *name)
{
    const redisReply *value = reply_field(r, name);
    return value && value->str ? value->str : "";
}
