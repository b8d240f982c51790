/* Facts for DOCTOR: clients, slow commands, access control and Sentinels (see doctor_collect.h). */
#include "server/observe/doctor_collect.h"

#include <stdio.h>
#include <string.h>

#include "cluster/cluster.h"
#include "common/hash.h"
#include "server/base/command.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/clients/acl_log.h"
#include "server/clients/clients.h"
#include "server/clients/slowlog.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/sentinel/sentinel.h"
#include "server/clients/certificates.h"

/* ---- connected clients ---- */

static void put_host(char ret_name[static DOCTOR_NAME], const char *address)
{
    doctor_copy_name(ret_name, conn_name_host(address));
}

/* "redis-py at 10.0.0.7" */
static void put_program(char ret_name[static DOCTOR_NAME], struct client *c)
{
    char host[DOCTOR_NAME], text[2 * DOCTOR_NAME];
    const char *program = c->lib_name ? c->lib_name : c->name;
    put_host(host, client_peer_name(c));
    snprintf(text, sizeof(text), "%.30s%s%s", program ? program : "", program ? " at " : "at ", host);
    doctor_copy_name(ret_name, bytes_of_str(text));
}

enum { SAMPLE = 32 };

struct sample {
    int n, idle;
    char who[SAMPLE][DOCTOR_NAME];
    uint64_t hash[SAMPLE];
};

static void sample_client(struct sample *s, struct client *c, msec_t now)
{
    enum { IDLE_MS = 3600 * 1000 };
    if (!c || !client_has_peer(c) || s->n == SAMPLE)
        return;
    put_program(s->who[s->n], c);
    s->hash[s->n] = hash_bytes(bytes_of_str(s->who[s->n]));
    s->n++;
    s->idle += now - c->last_active > IDLE_MS;
}

/* Samples clients across the ID range. If most of those IDs are gone, samples the newest clients instead. */
static void take_sample(struct clients *all, msec_t now, struct sample *ret_sample)
{
    const struct list *list = clients_list(all);
    ret_sample->n = ret_sample->idle = 0;
    if (list_empty(list))
        return;
    uint64_t first = LIST_ITEM(list->head.next, struct client, all)->id;
    uint64_t range = LIST_ITEM(list->head.prev, struct client, all)->id - first + 1;
    for (uint64_t i = 0; i < SAMPLE; i++)
        sample_client(ret_sample, client_by_id(all, first + (uint64_t)((double)range * (double)i / SAMPLE)), now);
    if (ret_sample->n >= SAMPLE / 4)
        return;
    ret_sample->n = ret_sample->idle = 0;
    for (struct list_node *at = list->head.prev; at != &list->head && ret_sample->n < SAMPLE; at = at->prev)
        sample_client(ret_sample, LIST_ITEM(at, struct client, all), now);
}

/* Finds the client with the most unread replies among the oldest and the newest clients. */
static void collect_readers(struct doctor_collector *l, struct doctor_facts *f)
{
    enum { EACH_END = 200 };
    const struct list *list = clients_list(node_clients(l->node));
    f->reader.id = 0;
    f->reader.bytes = 0;
    for (int end = 0; end < 2; end++) {
        const struct list_node *at = end ? list->head.next : list->head.prev;
        for (int i = 0; i < EACH_END && at != &list->head; i++, at = end ? at->next : at->prev) {
            struct client *c = LIST_ITEM(at, struct client, all);
            double waits = !client_is_replica(c) ? (double)client_output_bytes(c) : 0;
            if (waits <= f->reader.bytes)
                continue;
            f->reader.bytes = waits;
            f->reader.id = c->id;
            doctor_copy_name(f->reader.who, bytes_of_str(c->name && c->name[0] ? c->name : client_peer_name(c)));
        }
    }
}

static void collect_programs(struct doctor_collector *l, struct doctor_facts *f)
{
    struct sample s;
    int most = 0;
    take_sample(node_clients(l->node), io_now_monotonic(node_io(l->node)) / 1000, &s);
    for (int i = 0; i < s.n; i++) {
        int same = 0;
        for (int k = 0; k < s.n; k++)
            same += s.hash[i] == s.hash[k];
        if (same <= most)
            continue;
        most = same;
        doctor_copy_name(f->most.who, bytes_of_str(s.who[i]));
    }
    f->most.share = s.n ? (double)most / s.n : 0;
    f->most.idle = s.n ? (double)s.idle / s.n : 0;
}

/* ---- whether clients can reach the announced address ---- */

enum reach { NOWHERE, THIS_MACHINE, PRIVATE, ANYWHERE };

static enum reach reach_of(const char *ip)
{
    int a = 0, b = 0;
    if (strncmp(ip, "127.", 4) == 0 || strcmp(ip, "::1") == 0)
        return THIS_MACHINE;
    if (strchr(ip, ':'))
        return strncasecmp(ip, "fc", 2) == 0 || strncasecmp(ip, "fd", 2) == 0 || strncasecmp(ip, "fe8", 3) == 0
                   ? PRIVATE
                   : ANYWHERE;
    if (sscanf(ip, "%d.%d.", &a, &b) != 2)
        return NOWHERE; /* a name */
    bool private = a == 10 || (a == 172 && b >= 16 && b < 32) || (a == 192 && b == 168) || (a == 169 && b == 254) ||
                   (a == 100 && b >= 64 && b < 128);
    return private ? PRIVATE : ANYWHERE;
}

/* Returns true if the client is on another machine. A local client may connect through any local address. */
static bool is_from_afar(struct client *c, const char *host)
{
    char own[DOCTOR_NAME];
    if (reach_of(host) == THIS_MACHINE)
        return false;
    put_host(own, client_local_name(c));
    return strcmp(host, own) != 0;
}

/* A container runtime forwards a published port from the first address of its network. If the operator has chosen to
 * announce a loopback address, such a client runs on the container's host, where that address works. */
static bool is_on_container_host(const char *host, const struct options *o)
{
    const char *chosen = o->cluster.preferred_endpoint_type == CLUSTER_ENDPOINT_HOSTNAME ? o->cluster.announce_hostname
                                                                                         : o->cluster.announce_ip;
    const char *last = strrchr(host, '.');
    return chosen && reach_of(chosen) == THIS_MACHINE && reach_of(host) == PRIVATE && last && strcmp(last, ".1") == 0;
}

/* Finds a remote client that cannot reach the announced address. */
static void judge_told_address(const char *told, struct client *c, struct doctor_facts *f)
{
    char host[DOCTOR_NAME], used[DOCTOR_NAME];
    put_host(host, client_peer_name(c));
    enum reach needed = reach_of(host), given = reach_of(told);
    if (f->announce.told[0] || given == NOWHERE || needed <= given || !is_from_afar(c, host) ||
        is_on_container_host(host, f->options))
        return;
    put_host(used, client_local_name(c));
    snprintf(f->announce.told, sizeof(f->announce.told), "%s", told);
    snprintf(f->announce.client, sizeof(f->announce.client), "%s", host);
    snprintf(f->announce.used, sizeof(f->announce.used), "%s", reach_of(used) >= needed ? used : "");
}

static const char *told_address(struct node *n)
{
    const struct cluster *c = node_cluster(n) ? cluster_driver_machine(node_cluster(n)) : NULL;
    const char *told = c ? cluster_endpoint(c, cluster_myself(c)) : NULL;
    return told ? told : "";
}

/* Finds the most common source of the newest clients, and checks that they can reach the announced address. */
static void collect_newest(struct doctor_collector *l, struct doctor_facts *f)
{
    enum { NEWEST = 16 };
    char hosts[NEWEST][DOCTOR_NAME];
    const struct list *list = clients_list(node_clients(l->node));
    const char *told = told_address(l->node);
    int n = 0, best = 0;
    f->announce.told[0] = '\0';
    for (struct list_node *at = list->head.prev; at != &list->head && n < NEWEST; at = at->prev) {
        struct client *c = LIST_ITEM(at, struct client, all);
        if (!client_has_peer(c) || (c->flags & CLIENT_UNIX))
            continue;
        put_host(hosts[n], client_peer_name(c));
        f->clients_from_afar = f->clients_from_afar || is_from_afar(c, hosts[n]);
        n++;
        bool is_server = c->kind->replicates || c->kind->is_link;
        if (told[0] && !is_server && !client_is_gateway(c) && !client_is_session(c)) /* Those get no redirects. */
            judge_told_address(told, c, f);
    }
    for (int i = 0; i < n; i++) {
        int same = 0;
        for (int k = i; k < n; k++)
            same += strcmp(hosts[i], hosts[k]) == 0;
        if (same <= best)
            continue;
        best = same;
        doctor_copy_name(f->newest_host, bytes_of_str(hosts[i]));
    }
}

void collect_clients(struct doctor_collector *l, struct doctor_facts *f, usec_t now)
{
    (void)now;
    f->clients = clients_connections(node_clients(l->node));
    if (f->clients * 10 > f->maxclients * 8)
        collect_programs(l, f);
    collect_newest(l, f);
    f->unread = f->rows ? (double)f->last[SERIES_OUTPUT_WAITING] : 0;
    if (f->unread > 10e6)
        collect_readers(l, f);
}

/* ---- slow commands ---- */

/* Copies a command name in upper case, replacing unprintable bytes because a client supplied it. */
static void put_command(char *to, size_t size, struct bytes name)
{
    size_t n = name.n < size - 1 ? name.n : size - 1;
    for (size_t i = 0; i < n; i++)
        to[i] = name.p[i] > ' ' && name.p[i] < 0x7f ? name.p[i] : '?';
    to[n] = '\0';
    for (char *p = to; *p; p++)
        *p = *p >= 'a' && *p <= 'z' ? (char)(*p - 'a' + 'A') : *p;
}

void doctor_key_prefix(char *ret_keys, size_t size, struct bytes key)
{
    char name[DOCTOR_NAME];
    doctor_copy_name(name, key);
    size_t n = strcspn(name, ":0123456789"), rest = strlen(name) - n;
    n += name[n] == ':';
    bool fits = n > 0 && n + 2 <= size;
    snprintf(ret_keys, size, "%.*s%s", fits ? (int)n : 0, name, fits && rest ? "*" : "");
}

static struct bytes first_key(const struct slowlog_entry *e)
{
    const struct command_entry *command = command_find(e->argv[0]);
    int first = command ? command->row->keys.first : 0;
    return first > 0 && first < e->argc ? e->argv[first] : bytes_of_str("");
}

bool doctor_parse_slow(const char *text, struct slow_command *ret_slow)
{
    /* "COMMAND from CLIENT took ...". History files of earlier releases have "of" in place of "from". */
    const char *of = strchr(text, ' '), *who = of ? strchr(of + 1, ' ') : NULL;
    const char *took = who ? strstr(++who, " took ") : NULL;
    double time = 0;
    char unit[3] = "";
    if (!took || sscanf(took, " took %lf %2[ms]", &time, unit) != 2)
        return false;
    double ms = strcmp(unit, "ms") == 0 ? time : time * 1000;
    bool keys = strncmp(text, "keys ", strlen("keys ")) == 0;
    if (!keys && (ms < 100 || strstr(took, "CPU contention") || strstr(took, "others had the processor")))
        return false;
    if (strncmp(text, "shutdown ", strlen("shutdown ")) == 0) /* it saves the data, and is meant to block */
        return false;
    ret_slow->ms = ms;
    put_command(ret_slow->command, sizeof(ret_slow->command), bytes_of(text, (size_t)(of - text)));
    doctor_copy_name(ret_slow->who, bytes_of(who, (size_t)(took - who)));
    return true;
}

/* Finds the slowest command of earlier runs. It runs once, because later commands are also in the slow log. */
static void collect_earlier_runs(struct doctor_collector *l, msec_t from)
{
    const struct events *events = node_events(l->node);
    const struct event *e;
    l->before.known = true;
    for (uint64_t i = events->next; i > 0 && (e = events_at(events, i - 1)); i--) {
        struct slow_command slow = { .known = true, .at = (msec_t)e->at_ms };
        bool counts = e->kind == EVENT_SLOW && e->run != events->run && slow.at >= from;
        if (counts && doctor_parse_slow(e->text, &slow) && slow.ms > l->before.ms)
            l->before = slow;
    }
}

void collect_slow_log(struct doctor_collector *l, struct doctor_facts *f, usec_t now)
{
    enum { ENTRIES = 128, HOUR_S = 3600, SLOW_US = 100000 };
    const struct monitor_config *m = &f->options->monitor;
    const struct slowlog *log = node_commandlog(l->node, COMMANDLOG_SLOW);
    (void)now;
    f->slow_log = m->slowlog_log_slower_than >= 0 && m->slowlog_log_slower_than <= SLOW_US && m->slowlog_max_len > 0;
    f->slowest.ms = f->slowest.own_ms = 0;
    f->slowest.restarted = false;
    int n = 0;
    for (const struct slowlog_entry *e = slowlog_first(log); e && n < ENTRIES; e = slowlog_next(log, e), n++) {
        if (e->at_s < f->now / 1000 - HOUR_S)
            break;
        bool keys = e->argc && bytes_is(e->argv[0], "keys");
        bool measured = !keys && e->own_us >= 0;
        double own_ms = (double)(measured ? e->own_us : e->value) / 1000;
        if ((own_ms * 1000 < SLOW_US && !keys) || own_ms <= f->slowest.own_ms || !e->argc)
            continue;
        f->slowest.ms = (double)e->value / 1000;
        f->slowest.own_ms = own_ms;
        f->slowest.measured = measured;
        put_command(f->slowest.command, sizeof(f->slowest.command), e->argv[0]);
        doctor_key_prefix(f->slowest.keys, sizeof(f->slowest.keys), first_key(e));
        doctor_copy_name(f->slowest.who, bytes_of_str(e->name && e->name[0] ? e->name : e->peer));
    }
    if (!l->before.known)
        collect_earlier_runs(l, f->now - HOUR_S * (msec_t)1000);
    if (f->slowest.ms > 0 || l->before.at < f->now - HOUR_S * (msec_t)1000)
        return;
    f->slowest.restarted = true;
    f->slowest.measured = false;
    f->slowest.ms = f->slowest.own_ms = l->before.ms;
    f->slowest.keys[0] = '\0';
    snprintf(f->slowest.command, sizeof(f->slowest.command), "%s", l->before.command);
    snprintf(f->slowest.who, sizeof(f->slowest.who), "%s", l->before.who);
}

/* ---- access control ---- */

static void collect_refused_logins(struct doctor_collector *l, struct doctor_facts *f)
{
    const char *user, *client;
    f->refused.times = acl_log_refused_logins(node_acl_log(l->node), &user, &client);
    if (!f->refused.times)
        return;
    const char *address = strstr(client, " addr=");
    address = address ? address + strlen(" addr=") : "";
    doctor_copy_name(f->refused.user, bytes_of_str(user));
    char name[DOCTOR_NAME];
    snprintf(name, sizeof(name), "%.*s", (int)strcspn(address, " "), address);
    doctor_copy_name(f->refused.client, conn_name_host(name));
}

void collect_security(struct doctor_collector *l, struct doctor_facts *f, usec_t now)
{
    int64_t loaded_at = 0;
    (void)now;
    collect_refused_logins(l, f);
    f->open = acl_default_is_open(node_acl(l->node));
    f->certificate_s = certificates_left(node_certificates(l->node), &loaded_at);
    f->certificate_early_s = certificates_early(node_certificates(l->node));
    f->certificate_newer = f->certificate_s != INT64_MAX && f->options->tls.auto_reload_interval == 0 &&
                           l->system.certificate_at > loaded_at;
}

void collect_sentinels(struct doctor_collector *l, struct doctor_facts *f, usec_t now)
{
    (void)now;
    f->watched.name[0] = '\0';
    f->masters_watched = 0;
    if (!f->sentinel)
        return;
    struct sentinel_watch w;
    for (int i = 0; sentinel_watch_at(sentinel_driver_machine(node_sentinel(l->node)), i, &w); i++) {
        f->masters_watched++;
        if (f->watched.name[0] || (w.sentinels >= 3 && w.usable * 2 > w.sentinels))
            continue;
        doctor_copy_name(f->watched.name, bytes_of_str(w.name));
        snprintf(f->watched.host, sizeof(f->watched.host), "%s", w.host);
        f->watched.sentinels = w.sentinels;
        f->watched.alive = w.usable;
    }
}
