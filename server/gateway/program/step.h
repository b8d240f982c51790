/* A step: the operations that one shard runs for a program in one round.
 *
 * A step is a sequence of operations. Each is its kind, a command, and a string whose meaning depends on the kind. The
 * reply has one string per operation. OP_CONTEXT is different: it has the fields of a context, and no reply. */
#pragma once

#include "server/base/call.h"
#include "server/gateway/program/instruction.h"

/* These numbers are hashed into stored records, so they must not change. */
enum op_kind {
    OP_CONTEXT, /* applies to the operations after it */
    OP_CALL,    /* runs the command */
    OP_TRY,     /* the same, but replies nothing instead if one of its slots is being exported */
    OP_PEEK,    /* runs a read that neither events nor MONITOR show; replies nothing if its key does not exist */
    OP_CHECK,   /* runs the command on an empty database, to find errors in its arguments */
    OP_SOURCE,  /* replies '+' and the text of the script or library, or else the command's error */
    OP_SCAN,    /* see scan.c */
    OP_FETCH,   /* These three are explained in borrowed.h. */
    OP_COMPUTE,
    OP_APPLY,
    OP_ROOM,        /* replies with the error of maxmemory, or with nothing */
    OP_RECEIVERS,   /* see op_receivers */
    OP_DATABASE,    /* replies with an error if the database with this number does not exist, or with nothing */
    OP_KEEP_EVENTS, /* The step's keyspace events are not published, but follow its replies, as struct key_copy. */
    OP_KINDS,
};

/* On whose behalf operations run. */
struct step_context {
    struct bytes identity; /* server/gateway/identity.h */
    int db, resp;
    unsigned flags;   /* CALL_SCRIPTED and CALL_UNHEARD */
    size_t reply_max; /* for all of its commands in one step together; 0 means no limit */
};
#define REPLY_TOO_LARGE BYTES("-ERR The command has run, but its reply exceeds client-output-buffer-limit\r\n")
#define LACKS_DATABASE  "ERR A shard lacks the selected database. All nodes need the same cluster-databases"
void step_context_encode(struct buf *, const struct step_context *);
struct step_context step_context_decode(struct decoder *, struct node *);

struct step_runner {
    struct node *node;
    struct arena arena;    /* of the current operation */
    struct client *client; /* has the context's identity, or is NULL */
    struct client *inner;  /* runs the commands of scripts */
    struct buf identity;   /* of `client` */
    struct step_context context;
    struct db *db;
    size_t reply_room;      /* what is left of reply_max */
    bool is_too_large;      /* A reply in this step has exceeded that. */
    struct read_set *reads; /* NULL under locks */
    struct buf events;      /* see OP_KEEP_EVENTS */
};
void step_runner_init(struct step_runner *, struct node *);
void step_runner_done(struct step_runner *);

/* Appends the reply. It is incomplete if the step is invalid, or if a lock-free step finds a key unavailable or sets
 * `is_too_large`. */
void step_run(struct step_runner *, struct bytes step, struct read_set *or_null, struct buf *out);

/* ---- for operations; a reply is valid until the next call ---- */
struct bytes step_call(struct step_runner *, struct db *, struct command_entry *, int argc, struct bytes *argv);
/* Calls a handler directly, so that nothing is counted, monitored or propagated. */
struct bytes step_call_unseen(struct step_runner *, struct db *, const struct instruction *);
void scan_own_range(struct call *, struct bytes data);                /* OP_SCAN */
bool step_may_touch(struct step_runner *, unsigned slot); /* Its transaction has the lock, or it may read without. */
bool step_may_cross_slots(struct node *, const struct instruction *); /* No migration would have to split its effect. */
