/* A task: one request of a session, from its arrival until its reply. */
#pragma once

#include "common/list.h"
#include "server/base/call.h"
#include "server/gateway/program/instruction.h"

/* The first four flags are stored in programs. */
enum task_flags {
    TASK_EXEC = 1 << 0,
    TASK_ALL_SLOTS = 1 << 1,
    TASK_OPEN = 1 << 2, /* Its scripts may lock undeclared slots. */
    TASK_HAS_PENDING_ERROR =
        1 << 3, /* The text starts with the error of a shard, which scripts get for their first write. */
    TASK_STORED = (1 << 4) - 1,
    TASK_SCRIPT = 1 << 4,
    TASK_LOCKS = 1 << 5, /* It cannot run as a lock-free read. */
    TASK_ALONE = 1 << 6, /* It must not be merged with others. */
    TASK_WRITES = 1 << 7,
    TASK_GROWS = 1 << 8,        /* maxmemory refuses it */
    TASK_MAY_WRITE = 1 << 9,    /* It has a script that declares no flags. */
    TASK_BATCH = 1 << 10,       /* It is a part of a pipeline, which the gateway sends separately after any error. */
    TASK_DROPPED = 1 << 11,     /* Its session has closed, and it must not start again. */
    TASK_ADDS_SLOT_0 = 1 << 12, /* It locks slot 0 only because it is open. */
    TASK_LIBRARIES = 1 << 13,   /* It changes function libraries. */
    TASK_WHOLE_SLOTS = 1 << 14, /* It depends on keys that it does not name, or it names too many. */
    TASK_REMOVES = 1 << 15,     /* It must not overtake a blocked client that has been woken. */
};
enum { TASK_FLAG_BITS = 16 }; /* In a LOCK, the higher bits have the milliseconds since `yielded`. */

enum { BATCH_READ_BYTES_MAX = 1 << 20 }; /* Larger values are better read separately, with backpressure. */
#define REPLY_SEPARATELY BYTES("+SEPARATELY\r\n")

struct task {
    struct list_node in_queue;
    struct client *session; /* NULL once it has closed */
    struct programs *programs;
    struct run *run; /* NULL while it waits for one */
    unsigned flags;
    int last_db;            /* the highest database that it selects */
    uint64_t script;        /* the fingerprint of its last script, or 0 */
    size_t size;            /* of its text, which moves into the transaction */
    bool checks_full_slot;  /* see struct open_script */
    struct bytes first_key; /* Its bytes are valid only while the task is being built. */
    uint16_t first_slot;
    bool crosses_slots;
    unsigned spanning_parts; /* of a batch, those that span shards by themselves */
    bool has_spanning_write; /* among those */
    unsigned read_attempts;
    usec_t arrived;     /* monotonic */
    usec_t yielded;     /* when it first met a woken client, or 0 */
    struct buf text;    /* the context, lua-memory-limit, a late script's journal, and each command with its source */
    struct buf slots;   /* uint16_t, possibly repeated */
    struct buf keys;    /* uint64_t from tx_key, possibly repeated */
    struct buf check;   /* for LOCK: the stamp and slot of each watch, or a batch's read and removed keys */
    struct buf reply;   /* of a program that has succeeded */
};

/* Suspends the call. The task lives until one of the four functions below ends it. */
struct task *task_new(struct call *, struct bytes journal);
void task_reply(struct task *, struct bytes reply); /* REPLY_TOO_LARGE disconnects the client. */
void task_reroute(struct task *); /* Nothing has changed, and the gateway sends the request again. */
void task_redirect(struct task *, unsigned slot); /* the same, to the owner of this slot */
void task_abandon(struct task *); /* The outcome is unknown, so the client is disconnected. */

static inline struct task *task_pop(struct list *queue)
{
    if (list_empty(queue))
        return NULL;
    struct task *task = LIST_ITEM(list_pop_front(queue), struct task, in_queue);
    task->run = NULL;
    return task;
}

/* Returns the number of keys that it locks, or 0 if it locks whole slots. */
static inline size_t task_keys(const struct task *task, const uint64_t **ret_keys)
{
    *ret_keys = (const uint64_t *)(const void *)task->keys.p;
    return task->flags & (TASK_WHOLE_SLOTS | TASK_OPEN | TASK_ALL_SLOTS) ? 0 : task->keys.n / sizeof(uint64_t);
}

/* ---- a buffer as a list of slots ---- */

static inline size_t slot_list_size(const struct buf *list)
{
    return list->n / sizeof(uint16_t);
}

static inline uint16_t *slot_list_items(const struct buf *list)
{
    return (uint16_t *)(void *)list->p;
}

static inline void slot_list_add(struct buf *list, uint16_t slot)
{
    if (!list->n || slot_list_items(list)[slot_list_size(list) - 1] != slot)
        (void)buf_append(list, bytes_of(&slot, sizeof(slot)));
}
