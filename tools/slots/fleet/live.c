/* Asking servers (see live.h). */
#include "live.h"

#include <arpa/inet.h>
#include <errno.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/time.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "tools/slots/progress.h"
#include "tools/tls/wire.h"

enum { TIMEOUT_S = 30, ARGS_MAX = 16 };

struct live {
    const struct options *options;
    struct tls_side *side; /* with --tls, from the first connection on */
    redisContext *seed;
    redisContext *nodes[MASTERS_MAX];
    struct slot_map *map;
    struct replica {
        char id[41], master[41];
    } * replicas;
    int replicas_n;
    bool cluster, anonymous;
    int timeout_s;
    char error[512];
};

void live_fail(struct live *l, const char *format, ...)
{
    if (l->error[0])
        return;
    va_list args;
    va_start(args, format);
    (void)vsnprintf(l->error, sizeof(l->error), format, args);
    va_end(args);
}

void live_forget_error(struct live *l)
{
    l->error[0] = '\0';
}

const char *live_error(const struct live *l)
{
    return l->error[0] ? l->error : NULL;
}

bool live_is_cluster(const struct live *l)
{
    return l->cluster;
}

redisReply *live_reply(struct live *l, redisContext *c)
{
    void *got = NULL;
    if (redisGetReply(c, &got) != REDIS_OK) {
        live_fail(l, "%s:%d: lost the connection: %s", c->tcp.host ? c->tcp.host : "?", c->tcp.port, c->errstr);
        return NULL;
    }
    redisReply *r = got;
    if (r->type != REDIS_REPLY_ERROR)
        return r;
    live_fail(l, "%s:%d: %s", c->tcp.host ? c->tcp.host : "?", c->tcp.port, r->str);
    freeReplyObject(r);
    return NULL;
}

redisReply *live_command(struct live *l, redisContext *c, int argc, const char **argv, const size_t *lens)
{
    redisAppendCommandArgv(c, argc, argv, lens);
    return live_reply(l, c);
}

redisReply *live_words(struct live *l, redisContext *c, const char *words)
{
    char copy[512];
    const char *argv[ARGS_MAX];
    int argc = 0;
    char *rest = NULL;
    (void)snprintf(copy, sizeof(copy), "%s", words);
    for (char *w = strtok_r(copy, " ", &rest); w && argc < ARGS_MAX; w = strtok_r(NULL, " ", &rest))
        argv[argc++] = w;
    return live_command(l, c, argc, argv, NULL);
}

static bool log_in(struct live *l, redisContext *c)
{
    const struct options *o = l->options;
    if (!o->server.password)
        return true;
    const char *argv[3] = { "AUTH", o->server.user, o->server.password };
    if (!o->server.user)
        argv[1] = o->server.password;
    redisReply *r = live_command(l, c, o->server.user ? 3 : 2, argv, NULL);
    if (!r && l->anonymous && (r = live_words(l, c, "PING")))
        live_forget_error(l);
    if (r)
        freeReplyObject(r);
    return r;
}

void live_allow_anonymous(struct live *l)
{
    l->anonymous = true;
}

void live_ip(const redisContext *c, char *ret_ip, size_t max)
{
    struct sockaddr_storage a = { 0 };
    socklen_t n = sizeof(a);
    (void)getpeername(c->fd, (struct sockaddr *)&a, &n);
    const void *ip = a.ss_family == AF_INET ? (void *)&((struct sockaddr_in *)&a)->sin_addr
                                            : (void *)&((struct sockaddr_in6 *)&a)->sin6_addr;
    if (a.ss_family == AF_UNIX)
        (void)snprintf(ret_ip, max, "%s", c->tcp.host); /* see secure() */
    else
        (void)inet_ntop(a.ss_family, ip, ret_ip, (socklen_t)max);
}

/* hiredis gets one end of a pair of sockets; a thread has the other one and the TLS connection. Takes `plain`. */
static redisContext *secure(struct live *l, redisContext *plain, const char *host, int port)
{
    struct buf why = BUF_INIT(4096);
    struct wire w = { .fd = dup(plain->fd) };
    int near = -1;
    char ip[INET6_ADDRSTRLEN];
    live_ip(plain, ip, sizeof(ip));
    redisFree(plain);
    int r = w.fd < 0 ? -errno : l->side ? 0 : connection_load_tls(&l->options->server, &l->side, &why);
    if (r == 0)
        r = wire_secure(&w, l->side, l->options->server.sni, &why);
    if (r == 0)
        r = wire_bridge(&w, &near);
    redisContext *c = r == 0 ? redisConnectFd(near) : NULL;
    if (c) {
        c->tcp.host = strdup(ip); /* hiredis frees it */
        c->tcp.port = port;
    } else {
        live_fail(l, "%s:%d: %s", host, port, why.n ? buf_cstr(&why) : strerror(r < 0 ? -r : ENOMEM));
        wire_close(&w);
    }
    buf_done(&why);
    return c;
}

void live_set_timeout(struct live *l, int seconds)
{
    l->timeout_s = seconds;
}

redisContext *live_dial(struct live *l, const char *host, int port)
{
    struct timeval timeout = { .tv_sec = l->timeout_s };
    redisContext *c = redisConnectWithTimeout(host, port, timeout);
    if (!c || c->err) {
        live_fail(l, "%s:%d: %s", host, port, c ? c->errstr : "out of memory");
        redisFree(c);
        return NULL;
    }
    (void)redisSetTimeout(c, timeout);
    if (l->options->server.tls) {
        c = secure(l, c, host, port);
        if (!c)
            return NULL;
        (void)redisSetTimeout(c, timeout);
    }
    if (log_in(l, c))
        return c;
    redisFree(c);
    return NULL;
}

redisContext *live_master(struct live *l, int master)
{
    if (!l->cluster)
        return l->seed;
    if (!l->nodes[master])
        l->nodes[master] = live_dial(l, l->map->masters[master].host, l->map->masters[master].port);
    return l->nodes[master];
}

/* ---- who is there ---- */

/* "10.0.0.1:7000@17000,host" */
static bool parse_node_address(struct live *l, const char *text, char *ret_host, size_t host_max, int *ret_port)
{
    char copy[256];
    (void)snprintf(copy, sizeof(copy), "%s", text);
    copy[strcspn(copy, "@,")] = '\0';
    char *colon = strrchr(copy, ':');
    if (!colon)
        return false;
    *colon = '\0';
    *ret_port = atoi(colon + 1);
    (void)snprintf(ret_host, host_max, "%s", copy[0] ? copy : l->options->server.host);
    return *ret_port > 0;
}

static void parse_slots(struct slot_map *map, int master, char *rest)
{
    char *save = NULL;
    for (char *w = strtok_r(rest, " ", &save); w; w = strtok_r(NULL, " ", &save)) {
        int from, to;
        int n = *w == '[' ? 0 : sscanf(w, "%d-%d", &from, &to);
        if (n == 1)
            to = from;
        for (int s = n ? from : 0; n && s >= 0 && s <= to && s < SLOTS; s++)
            map->owner[s] = (int16_t)master;
    }
}

static void add_replica(struct live *l, const char *id, const char *master)
{
    struct replica r;
    (void)snprintf(r.id, sizeof(r.id), "%s", id);
    (void)snprintf(r.master, sizeof(r.master), "%s", master);
    l->replicas = mem_realloc(l->replicas, ((size_t)l->replicas_n + 1) * sizeof(*l->replicas));
    l->replicas[l->replicas_n++] = r;
}

const char *live_stands_for(const struct live *l, const char *id)
{
    for (int i = 0; i < l->replicas_n; i++)
        if (strcmp(l->replicas[i].id, id) == 0)
            return l->replicas[i].master;
    return id;
}

static void parse_node(struct live *l, char *line, struct slot_map *map)
{
    char id[41], address[256], flags[128], of[41], host[256];
    int port, used = 0;
    if (sscanf(line, "%40s %255s %127s %40s %*s %*s %*s %*s%n", id, address, flags, of, &used) < 4)
        return;
    if (strstr(flags, "slave"))
        add_replica(l, id, of);
    bool up = !strstr(flags, "fail") && !strstr(flags, "handshake") && !strstr(flags, "noaddr");
    if (!strstr(flags, "master") || !up || !parse_node_address(l, address, host, sizeof(host), &port))
        return;
    int master = slot_map_add_master(map, id, host, port);
    if (master >= 0 && used)
        parse_slots(map, master, line + used);
}

static void learn(struct live *l, struct slot_map *map)
{
    redisReply *r = live_words(l, l->seed, "INFO cluster");
    l->cluster = r && r->str && strstr(r->str, "cluster_enabled:1");
    if (r)
        freeReplyObject(r);
    if (!l->cluster) {
        (void)slot_map_add_master(map, "server", l->options->server.host, l->options->server.port);
        for (int s = 0; s < SLOTS; s++)
            map->owner[s] = 0;
        return;
    }
    r = live_words(l, l->seed, "CLUSTER NODES");
    if (!r)
        return;
    char *save = NULL;
    for (char *line = strtok_r(r->str, "\n", &save); line; line = strtok_r(NULL, "\n", &save))
        parse_node(l, line, map);
    freeReplyObject(r);
    if (map->masters_n == 0)
        live_fail(l, "the cluster has no reachable masters");
}

struct live *live_bare(const struct options *o)
{
    struct live *l = mem_zalloc(sizeof(*l));
    l->options = o;
    l->timeout_s = TIMEOUT_S;
    return l;
}

struct live *live_open(const struct options *o, struct slot_map *map)
{
    struct live *l = live_bare(o);
    l->map = map;
    l->seed = live_dial(l, o->server.host, o->server.port);
    if (l->seed)
        learn(l, map);
    return l;
}

void live_close(struct live *l)
{
    if (!l)
        return;
    for (int i = 0; i < MASTERS_MAX; i++)
        if (l->nodes[i])
            redisFree(l->nodes[i]);
    if (l->seed)
        redisFree(l->seed);
    tls_side_free(l->side);
    mem_free(l->replicas);
    mem_free(l);
}

/* ---- loads by slot ---- */

static double number_of(const redisReply *r)
{
    return r->type == REDIS_REPLY_INTEGER ? (double)r->integer : r->str ? strtod(r->str, NULL) : 0;
}

/* [name, number, ...] of one slot. */
static void take_figures(const redisReply *figures, struct load *to, bool has[METRICS])
{
    for (size_t i = 0; i + 1 < figures->elements; i += 2) {
        const char *name = figures->element[i]->str;
        double v = number_of(figures->element[i + 1]);
        int m = !name                                                            ? -1
                : strcmp(name, "key-count") == 0                                 ? BY_KEYS
                : strcmp(name, "cpu-usec") == 0                                  ? BY_CPU
                : strcmp(name, "memory-bytes") == 0                              ? BY_MEMORY
                : strcmp(name, "reads") == 0 || strcmp(name, "writes") == 0      ? BY_OPS
                                                                                 : -1;
        if (m < 0)
            continue;
        to->of[m] += v;
        has[m] = true;
    }
}

/* False: this node does not have it (or an error). */
static bool take_slot_stats(struct live *l, redisContext *c, struct slot_map *map, int master, bool has[METRICS])
{
    redisReply *r = live_words(l, c, "CLUSTER SLOT-STATS SLOTSRANGE 0 16383");
    if (!r)
        return false;
    for (size_t i = 0; r->type == REDIS_REPLY_ARRAY && i < r->elements; i++) {
        const redisReply *one = r->element[i];
        if (one->elements < 2 || one->element[0]->integer < 0 || one->element[0]->integer >= SLOTS)
            continue;
        int slot = (int)one->element[0]->integer;
        if (map->owner[slot] == master)
            take_figures(one->element[1], &map->loads[slot], has);
    }
    freeReplyObject(r);
    return true;
}

/* ---- databases ---- */

int live_next_db(struct live *l, redisContext *c, int db)
{
    redisReply *r = live_words(l, c, "INFO keyspace");
    int next = -1;
    for (const char *at = r ? r->str : NULL; at && (at = strstr(at, "\ndb")); at++) {
        int there = atoi(at + sizeof("\ndb") - 1);
        if (there >= db && (next < 0 || there < next))
            next = there;
    }
    if (r)
        freeReplyObject(r);
    return next;
}

int64_t live_slot_keys(struct live *l, redisContext *c, int slot)
{
    char words[64];
    (void)snprintf(words, sizeof(words), "CLUSTER SLOT-STATS SLOTSRANGE %d %d", slot, slot);
    redisReply *r = live_words(l, c, words);
    struct load load = { 0 };
    bool has[METRICS] = { false };
    if (r && r->elements == 1 && r->element[0]->elements == 2)
        take_figures(r->element[0]->element[1], &load, has);
    if (r)
        freeReplyObject(r);
    if (has[BY_KEYS])
        return (int64_t)load.of[BY_KEYS];
    if (c->err)
        return -1;
    live_forget_error(l); /* not known there, or not allowed */
    if (live_next_db(l, c, 1) >= 0)
        live_fail(l, "%s:%d has multiple databases, which requires CLUSTER SLOT-STATS", c->tcp.host, c->tcp.port);
    return live_error(l) ? -1 : 0;
}

/* ---- without SLOT-STATS ---- */

/* COUNTKEYSINSLOT of all slots of the master, in one trip. */
static bool count_keys(struct live *l, redisContext *c, struct slot_map *map, int master)
{
    for (int s = 0; s < SLOTS; s++)
        if (map->owner[s] == master)
            redisAppendCommand(c, "CLUSTER COUNTKEYSINSLOT %d", s);
    for (int s = 0; s < SLOTS; s++) {
        if (map->owner[s] != master)
            continue;
        redisReply *r = live_reply(l, c);
        if (!r)
            return false;
        map->loads[s].of[BY_KEYS] = (double)r->integer;
        freeReplyObject(r);
    }
    return true;
}

/* The answer to MEMORY USAGE of a key that was just seen. Negative: none, since it expired, or its
 * slot is on its way to another master; that is no error of the server. */
static double memory_reply(struct live *l, redisContext *c)
{
    bool well = !live_error(l);
    redisReply *r = live_reply(l, c);
    double memory = r && r->type == REDIS_REPLY_INTEGER ? (double)r->integer : -1;
    if (r)
        freeReplyObject(r);
    else if (well && (strstr(l->error, ": MOVED ") || strstr(l->error, ": ASK ")))
        live_forget_error(l);
    return memory;
}

/* The mean of some keys of the slot, times their number. */
static bool sample_slot(struct live *l, redisContext *c, int slot, int sample, struct load *to)
{
    redisAppendCommand(c, "CLUSTER GETKEYSINSLOT %d %d", slot, sample);
    redisReply *keys = live_reply(l, c);
    if (!keys)
        return false;
    double sum = 0;
    size_t measured = 0;
    for (size_t i = 0; i < keys->elements; i++)
        redisAppendCommand(c, "MEMORY USAGE %b", keys->element[i]->str, (size_t)keys->element[i]->len);
    for (size_t i = 0; i < keys->elements; i++) {
        double memory = memory_reply(l, c);
        sum += memory > 0 ? memory : 0;
        measured += memory >= 0;
    }
    freeReplyObject(keys);
    if (measured)
        to->of[BY_MEMORY] = sum / (double)measured * to->of[BY_KEYS];
    return !live_error(l);
}

static bool measure_master(struct live *l, struct slot_map *map, int master, int sample, bool has[METRICS])
{
    redisContext *c = live_master(l, master);
    if (!c)
        return false;
    bool here[METRICS] = { false };
    if (!take_slot_stats(l, c, map, master, here)) {
        live_forget_error(l); /* not known there: counted by hand */
        if (!count_keys(l, c, map, master))
            return false;
        here[BY_KEYS] = true;
    }
    if (!here[BY_MEMORY]) {
        for (int s = 0; s < SLOTS; s++)
            if (map->owner[s] == master && map->loads[s].of[BY_KEYS] > 0 &&
                !sample_slot(l, c, s, sample, &map->loads[s]))
                return false;
        here[BY_MEMORY] = true;
    }
    for (int m = 0; m < METRICS; m++)
        has[m] = has[m] && here[m];
    return true;
}

static bool owns_slots(const struct slot_map *map, int master)
{
    for (int s = 0; s < SLOTS; s++)
        if (map->owner[s] == master)
            return true;
    return false;
}

bool live_slot_loads(struct live *l, struct slot_map *map, int sample, bool ret_has[METRICS])
{
    for (int m = 0; m < METRICS; m++)
        ret_has[m] = true;
    memset(map->loads, 0, sizeof(map->loads));
    for (int i = 0; i < map->masters_n; i++)
        if (owns_slots(map, i) && !measure_master(l, map, i, sample, ret_has))
            return false;
    return true;
}

/* ---- all keys ---- */

struct walk {
    struct live *l;
    redisContext *c;
    const double *shares; /* by slot: the fraction of the keys whose memory is measured */
    double due;
    double sum, measured; /* bytes, keys */
    void (*key)(void *ctx, struct bytes, double memory);
    void *ctx;
};

static double share_of(const struct walk *w, const redisReply *key)
{
    return w->shares[key_slot(bytes_of(key->str, (size_t)key->len))];
}

static bool take_page(struct walk *w, const redisReply *keys)
{
    bool *measured = mem_zalloc(keys->elements + 1);
    for (size_t i = 0; i < keys->elements; i++) {
        w->due += share_of(w, keys->element[i]);
        measured[i] = w->due >= 1;
        if (!measured[i])
            continue;
        w->due -= 1;
        redisAppendCommand(w->c, "MEMORY USAGE %b", keys->element[i]->str, (size_t)keys->element[i]->len);
    }
    for (size_t i = 0; i < keys->elements; i++) {
        double memory = measured[i] ? memory_reply(w->l, w->c) : 0;
        if (measured[i] && memory >= 0) {
            w->sum += memory;
            w->measured++;
        } else if (measured[i]) {
            memory = w->measured > 0 ? w->sum / w->measured : 0;
        }
        memory /= share_of(w, keys->element[i]);
        w->key(w->ctx, bytes_of(keys->element[i]->str, (size_t)keys->element[i]->len), memory);
    }
    mem_free(measured);
    return !live_error(w->l);
}

static bool walk_node(struct walk *w)
{
    char cursor[32] = "0";
    do {
        char words[64];
        (void)snprintf(words, sizeof(words), "SCAN %s COUNT 1000", cursor);
        redisReply *r = live_words(w->l, w->c, words);
        if (!r)
            return false;
        bool ok = r->elements == 2 && take_page(w, r->element[1]);
        if (ok)
            (void)snprintf(cursor, sizeof(cursor), "%s", r->element[0]->str);
        freeReplyObject(r);
        if (!ok)
            return false;
    } while (strcmp(cursor, "0") != 0);
    return true;
}

bool live_keys(struct live *l, const struct slot_map *map, int sample,
               void (*key)(void *ctx, struct bytes, double memory), void *ctx, double shares[SLOTS])
{
    double all = 0;
    for (int i = 0; i < map->masters_n; i++) {
        redisContext *c = live_master(l, i);
        redisReply *r = c ? live_words(l, c, "DBSIZE") : NULL;
        if (!r)
            return false;
        all += (double)r->integer;
        freeReplyObject(r);
    }
    struct walk w = { .l = l, .shares = shares, .key = key, .ctx = ctx };
    double share = all > sample ? sample / all : 1;
    for (int s = 0; s < SLOTS; s++)
        shares[s] = shares[s] > share ? shares[s] : share;
    for (int i = 0; i < map->masters_n; i++) {
        w.c = live_master(l, i);
        if (!w.c || !walk_node(&w))
            return false;
    }
    return true;
}

bool live_slot_rates(struct live *l, struct slot_map *map, int sample, bool ret_has[METRICS])
{
    struct load *before = mem_alloc(sizeof(map->loads));
    memcpy(before, map->loads, sizeof(map->loads));
    progress_sleep(l->options->over_s);
    bool ok = live_slot_loads(l, map, sample, ret_has);
    for (int s = 0; ok && s < SLOTS; s++) {
        for (int m = BY_CPU; m <= BY_OPS; m++) {
            double added = map->loads[s].of[m] - before[s].of[m];
            map->loads[s].of[m] = added > 0 ? added : 0;
        }
    }
    mem_free(before);
    return ok;
}
