/* Finds the nodes of the deployment, and asks them for their positions (see recorder.h). */
#include <unistd.h>

#include "common/memory/alloc.h"
#include "recorder.h"
#include "tools/slots/transfer/users.h"

enum { REFRESH_S = 10, SILENCE_S = 10 };

/* ---- The discovering thread ---- */

/* A removed node can join another cluster and get slots there. A node therefore belongs to the deployment only while
 * one of its masters with slots knows it. Members that do not belong are `outside`. */
static void mark_outsiders(struct fleet *f, int known_before)
{
    struct member *witnesses[FLEET_MAX];
    int n = 0;
    for (int i = 0; i < known_before; i++)
        if (!f->members[i]->outside && f->members[i]->reachable && f->members[i]->claimed)
            witnesses[n++] = f->members[i];
    for (int i = n ? 0 : known_before; i < f->n; i++) {
        f->members[i]->outside = true;
        for (int k = 0; k < n && f->members[i]->outside; k++)
            f->members[i]->outside = !member_knows(witnesses[k], f->members[i]);
    }
}

static void publish(struct roster *roster)
{
    struct fleet *f = roster->fleet;
    struct buf addresses = BUF_INIT(BUF_UNLIMITED);
    struct keyset users = { 0 };
    bool has_users = false;
    EACH_MEMBER(f, m) {
        struct address at = { .port = m->c ? m->c->port : m->port, .may_lead = !f->group || m == f->owner[0] };
        memcpy(at.id, m->id, sizeof(at.id));
        (void)snprintf(at.name, sizeof(at.name), "%s", m->address);
        (void)snprintf(at.host, sizeof(at.host), "%s", m->ip);
        if (!m->outside && at.host[0])
            (void)buf_append(&addresses, bytes_of(&at, sizeof(at)));
        if (!has_users && !m->outside && m->reachable && m->slots)
            has_users = users_read(m, &users);
    }
    (void)pthread_mutex_lock(&roster->mutex);
    buf_done(&roster->addresses);
    roster->addresses = addresses;
    if (has_users)
        buf_clear(&roster->users);
    for (size_t i = 0; has_users && i < users.n; i++)
        keyset_format_item(&users.items[i], "user", &roster->users);
    (void)pthread_mutex_unlock(&roster->mutex);
    keyset_clear(&users);
}

static void *discover(void *context)
{
    struct roster *roster = context;
    for (;;) {
        for (int i = 0; i < REFRESH_S * 10 && !atomic_exchange(&roster->is_doubted, false); i++)
            (void)usleep(100000);
        int known_before = roster->fleet->n;
        fleet_refresh(roster->fleet);
        if (!roster->fleet->group)
            mark_outsiders(roster->fleet, known_before);
        publish(roster);
    }
    return NULL;
}

void roster_start(struct roster *roster, struct fleet *f)
{
    roster->fleet = f;
    roster->addresses = roster->users = BUF_INIT(BUF_UNLIMITED);
    (void)pthread_mutex_init(&roster->mutex, NULL);
    publish(roster);
    if (!roster->users.n)
        progress_warn("the ACL users are not archived, because ACL LIST has failed");
    if (pthread_create(&roster->thread, NULL, discover, roster) != 0)
        progress_warn("cannot start a thread, so nodes that are added will not be archived");
}

/* ---- The loop's side ---- */

static void disconnect(struct recorder *r, struct source *s)
{
    for (struct stream *stream = r->streams; stream; stream = stream->next)
        if (stream->source == s)
            stream_stop(r, stream);
    remote_close(s->c);
    s->c = NULL;
    s->pending = 0;
    s->awaited = NULL;
}

static void list_source(struct recorder *r, const struct address *at)
{
    struct source **s = &r->sources;
    while (*s && strcmp((*s)->at.id, at->id) != 0)
        s = &(*s)->next;
    if (!*s)
        *s = mem_zalloc(sizeof(**s));
    if ((*s)->c && (*s)->c->state != REMOTE_READY &&
        ((*s)->at.port != at->port || strcmp((*s)->at.host, at->host) != 0))
        disconnect(r, *s);
    (*s)->at = *at;
    (*s)->listed = true;
}

void sources_update(struct recorder *r)
{
    for (struct source *s = r->sources; s; s = s->next)
        s->listed = false;
    (void)pthread_mutex_lock(&r->roster.mutex);
    for (size_t i = 0; i < r->roster.addresses.n / sizeof(struct address); i++)
        list_source(r, (const struct address *)(void *)r->roster.addresses.p + i);
    (void)pthread_mutex_unlock(&r->roster.mutex);
    for (struct source *s = r->sources; s; s = s->next) {
        if (s->c && !s->listed)
            disconnect(r, s);
        if (s->c || !s->listed)
            continue;
        s->c = remote_open(&r->dialer, s->at.host, s->at.port, SILENCE_S);
        remote_send(s->c, "REPLCONF observer 1"); /* Offsets mean nothing until this has created the backlog. */
        s->pending = 1;
    }
}

int64_t position_number(const struct reply *position, const char *name)
{
    const struct reply *value = reply_field(position, name);
    return value ? value->integer : -1;
}

static void take_position(struct recorder *r, struct source *s, struct reply *position)
{
    const char *node = reply_text(position, "node_id"), *id = reply_text(position, "replid");
    s->is_replica = strcmp(reply_text(position, "role"), "master") != 0;
    s->error[0] = '\0';
    if ((node[0] && strcmp(node, s->at.id) != 0) || strspn(id, "0123456789abcdef") != REPLID_SIZE - 1 ||
        id[REPLID_SIZE - 1]) {
        (void)snprintf(s->error, sizeof(s->error), "%.200s: another node has this address now", s->c->address);
        reply_free(position);
        return;
    }
    if (!s->is_replica && position_number(position, "backlog_first") < 0) {
        remote_send(s->c, "REPLCONF observer 1");
        s->pending++;
    }
    for (struct stream *stream = r->streams; stream; stream = stream->next)
        if (stream->source == s && (s->is_replica || !s->at.may_lead || strcmp(stream->id, id) != 0))
            stream_stop(r, stream);
    *s->awaited = position;
}

void sources_receive(struct recorder *r)
{
    for (struct source *s = r->sources; s; s = s->next) {
        for (struct bytes whole; s->c && s->pending && remote_take(s->c, &whole);) {
            struct reply *reply = reply_parse(whole);
            bool is_awaited = --s->pending == 0 && s->awaited;
            if (reply->type == REPLY_ERROR) {
                struct fault fault = fault_of_error(s->c->address, bytes_of(reply->str, reply->len));
                memcpy(s->error, fault.text, sizeof(s->error));
                if (fault.kind == FAULT_DENIED)
                    recorder_warn(r, "%s", fault.text);
            }
            if (is_awaited && reply->type == REPLY_ARRAY)
                take_position(r, s, reply);
            else
                reply_free(reply);
            s->awaited = is_awaited ? NULL : s->awaited;
        }
        if (s->c && s->c->fault.kind) {
            memcpy(s->error, s->c->fault.text, sizeof(s->error));
            disconnect(r, s);
        }
    }
}

static bool is_awaiting_master(const struct recorder *r)
{
    for (const struct source *s = r->sources; s; s = s->next)
        if (s->awaited && !s->is_replica && !s->error[0])
            return true;
    return false;
}

/* Nothing waits for a replica, or for a node that has failed to answer the last time. */
void sources_ask(struct recorder *r, int round, double deadline)
{
    for (struct source *s = r->sources; s; s = s->next) {
        bool is_asked = s->c && !s->awaited && (round == 0 || (s->answers[0] && !s->is_replica));
        if (is_asked || !s->is_replica) {
            reply_free(s->answers[round]);
            s->answers[round] = NULL;
        }
        if (!is_asked)
            continue;
        remote_send(s->c, "REPLICATION POSITION");
        s->pending++;
        s->awaited = &s->answers[round];
    }
    do
        recorder_pump(r, 2);
    while (is_awaiting_master(r) && progress_now() < deadline);
    for (struct source *s = r->sources; s; s = s->next)
        if (s->awaited && !s->is_replica && !s->error[0])
            (void)snprintf(s->error, sizeof(s->error), "%.200s did not answer in time", s->c->address);
}

/* Replicas get it too, so that they have it when they are promoted. */
void sources_report(struct recorder *r, int64_t newest)
{
    for (struct source *s = r->sources; s; s = s->next) {
        if (!s->c || s->pending || s->error[0])
            continue;
        remote_send(s->c, "REPLICATION BACKED-UP %lld %lld %lld", (long long)(r->oldest < newest ? r->oldest : newest),
                    (long long)newest, (long long)r->gap_seconds);
        s->pending++;
    }
}
