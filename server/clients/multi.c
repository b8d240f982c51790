/* The queue of MULTI (see multi.h). */
#include "server/clients/multi.h"

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/num.h"

struct queued {
    struct command_entry *cmd;
    struct kept *request;
};

struct transaction {
    struct queued *queue;
    int n, cap;
    struct db *db; /* multi_db */
    unsigned flags, lacks; /* what some of the commands have, and have not */
    size_t request_bytes; /* of the arguments, as client-query-buffer-limit counts them */
    size_t memory;  /* bytes */
    size_t kept_memory; /* of these, what becomes values without being copied */
};

void multi_begin(struct client *c)
{
    ASSERT(!c->multi);
    c->multi = mem_zalloc(sizeof(*c->multi));
    c->multi->db = c->db;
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

void multi_queue(struct client *c, struct command_entry *cmd, struct kept *k, unsigned flags)
{
    struct transaction *t = c->multi;
    if (c->flags & (CLIENT_DIRTY_CAS | CLIENT_DIRTY_EXEC)) { /* it will not run: keep nothing */
        kept_free(k);
        return;
    }
    if (t->n == t->cap) {
        t->cap = t->cap ? t->cap * 2 : 4;
        t->queue = mem_realloc(t->queue, (size_t)t->cap * sizeof(*t->queue));
    }
    t->queue[t->n++] = (struct queued){ cmd, k };
    t->db = multi_select(t->db, cmd, k->argc, k->argv);
    for (int i = 0; i < k->argc; i++)
        t->request_bytes += k->argv[i].n + sizeof("$0\r\n\r\n") - 1; /* empty arguments take memory, too */
    t->memory += k->memory + sizeof(struct queued);
    if (cmd->row->flags & CMD_KEEPS_BLOBS)
        t->kept_memory += blob_memory(k);
    t->flags |= flags;
    t->lacks |= ~flags;
}

void multi_discard(struct client *c)
{
    struct transaction *t = c->multi;
    c->multi = NULL;
    c->flags &= ~(unsigned)(CLIENT_MULTI | CLIENT_DIRTY_EXEC);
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
    *ret_cmd = c->multi->queue[i].cmd;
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

bool multi_has_flags(const struct client *c, unsigned flags)
{
    return c->multi && (c->multi->flags & flags);
}

bool multi_any(const struct client *c,
               bool (*test)(void *ctx, const struct command_entry *, int argc, const struct bytes *argv), void *ctx)
{
    const struct transaction *t = c->multi;
    for (int i = 0; t && i < t->n; i++)
        if (test(ctx, t->queue[i].cmd, t->queue[i].request->argc, t->queue[i].request->argv))
            return true;
    return false;
}

bool multi_lacks_flags(const struct client *c, unsigned flags)
{
    return c->multi && (c->multi->lacks & flags);
}
