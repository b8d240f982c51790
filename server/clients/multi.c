/* The queue of MULTI (see multi.h). */
#include "server/clients/multi.h"

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/num.h"
#include "server/clients/watch.h"

struct queued {
    struct kept *request;
    unsigned flags; /* as of the time of queuing, because a script's flags can change */
    int command_id;
};

static struct command_entry *command_of(const struct queued *q)
{
    return command_by_id(q->command_id);
}

struct transaction {
    struct queued *queue;
    int n, cap;
    struct db *db; /* multi_db */
    enum multi_state state;   /* open or rejected; watch.c knows about conflicts */
    struct multi_needs needs; /* of the first `surveyed` commands */
    int surveyed;
    size_t request_bytes; /* of the arguments, as client-query-buffer-limit counts them */
    size_t memory;  /* bytes */
    size_t kept_memory; /* of these, what becomes values without being copied */
};

void multi_begin(struct client *c)
{
    ASSERT(!c->multi);
    c->multi = mem_zalloc(sizeof(*c->multi));
    c->multi->db = c->db;
    c->multi->state = MULTI_OPEN;
    c->flags |= CLIENT_MULTI;
}

struct db *multi_select(struct db *db, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    int64_t id;
    if (cmd->row->keys.first || argc != 2 || !command_is(cmd, "select") || !num_parse_i64(argv[1], &id))
        return db;
    struct keyspace *ks = db_keyspace(db);
    return id >= 0 && id < ks_databases(ks) ? ks_db(ks, (int)id) : db;
}

struct db *multi_db(const struct client *c)
{
    return c->multi ? c->multi->db : c->db;
}

static size_t blob_memory(const struct kept *k)
{
    size_t n = 0;
    for (int i = 0; k->blobs && i < k->argc; i++)
        n += k->blobs[i] ? blob_allocated(k->blobs[i]) : 0;
    return n;
}

enum multi_state multi_state(const struct client *c)
{
    if (!c->multi)
        return MULTI_NONE;
    return c->multi->state == MULTI_OPEN && watch_has_fired(c) ? MULTI_CONFLICTED : c->multi->state;
}

void multi_reject(struct client *c)
{
    if (c->multi)
        c->multi->state = MULTI_REJECTED;
}

static void account(struct transaction *t, const struct queued *q)
{
    const struct kept *k = q->request;
    for (int i = 0; i < k->argc; i++)
        t->request_bytes += k->argv[i].n + sizeof("$0\r\n\r\n") - 1; /* empty arguments take memory, too */
    t->memory += k->memory + sizeof(*q);
    if (command_of(q)->row->flags & CMD_KEEPS_BLOBS)
        t->kept_memory += blob_memory(k);
}

static void append(struct transaction *t, struct queued q)
{
    if (t->n == t->cap) {
        t->cap = t->cap ? t->cap * 2 : 4;
        t->queue = mem_realloc(t->queue, (size_t)t->cap * sizeof(*t->queue));
    }
    t->queue[t->n++] = q;
    t->db = multi_select(t->db, command_of(&q), q.request->argc, q.request->argv);
    account(t, &q);
}

void multi_queue(struct client *c, struct command_entry *cmd, struct kept *k, unsigned flags)
{
    if (multi_state(c) == MULTI_OPEN)
        append(c->multi, (struct queued){ .request = k, .flags = flags, .command_id = cmd->id });
    else
        kept_free(k);
}

/* Several checks ask about the same EXEC, and only the first one reads the queue. */
struct multi_needs multi_needs(const struct client *c)
{
    struct transaction *t = c->multi;
    if (!t)
        return (struct multi_needs){ 0 };
    for (; t->surveyed < t->n; t->surveyed++) {
        unsigned flags = t->queue[t->surveyed].flags;
        t->needs.flags |= flags;
        t->needs.fresh_data |= !(flags & CMD_STALE);
        t->needs.loaded_data |= !(flags & CMD_LOADING);
    }
    return t->needs;
}

void multi_discard(struct client *c)
{
    struct transaction *t = c->multi;
    c->multi = NULL;
    c->flags &= ~(unsigned)CLIENT_MULTI;
    if (!t)
        return;
    for (int i = 0; i < t->n; i++)
        kept_free(t->queue[i].request);
    mem_free(t->queue);
    mem_free(t);
}

int multi_count(const struct client *c)
{
    return c->multi ? c->multi->n : -1;
}

struct kept *multi_at(const struct client *c, int i, struct command_entry **ret_cmd)
{
    if (!c->multi || i >= c->multi->n)
        return NULL;
    *ret_cmd = command_of(&c->multi->queue[i]);
    return c->multi->queue[i].request;
}

size_t multi_memory(const struct client *c)
{
    return c->multi ? c->multi->memory : 0;
}

size_t multi_request_bytes(const struct client *c)
{
    return c->multi ? c->multi->request_bytes : 0;
}

size_t multi_kept_memory(const struct client *c)
{
    return c->multi ? c->multi->kept_memory : 0;
}

bool multi_any(const struct client *c,
               bool (*test)(void *ctx, const struct command_entry *, int argc, const struct bytes *argv), void *ctx)
{
    const struct transaction *t = c->multi;
    for (int i = 0; t && i < t->n; i++)
        if (test(ctx, command_of(&t->queue[i]), t->queue[i].request->argc, t->queue[i].request->argv))
            return true;
    return false;
}
