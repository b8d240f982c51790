/* Writes one large value as a series of commands, while clients keep changing it.
 *
 * Between two pieces the target holds a part of the value. value_copy_follow keeps that part correct for the common
 * writes of each type. After any other write, the caller must delete the target's part and begin again. */
#pragma once

#include "common/buf.h"
#include "common/resp/write.h"
#include "server/keyspace/keyspace.h"
#include "server/types/stream_id.h"

struct effect;

struct value_copy {
    struct writer *out;
    bool no_restore; /* the target would reject RESTORE */
    bool announces;  /* The target imports a slot, so it is told the size of a large table. */
    bool keeps_pending; /* The first piece of a stream has all pending entries of deleted messages, at any cost. */
    enum value_type type;
    uint64_t at;     /* the scan cursor, or the number of list elements or string bytes on the target */
    uint64_t length; /* of a list on this node */
    bool begun;      /* the target has the key (not used for lists) */
    struct {
        struct stream_id next;        /* the next entry, or the next pending entry of the first of `groups` */
        struct stream_id claims_from; /* the target may lack the pending entries from this ID on */
        bool in_groups;               /* all entries are sent; those pending entries remain */
        struct buf groups;            /* their names, each after its length as a size_t */
        size_t group_at;
    } stream;
    struct writer_buf args, after; /* the arguments of the next piece, and the commands that follow it */
    int args_n;
};

void value_copy_init(struct value_copy *, struct writer *out);
void value_copy_done(struct value_copy *);
void value_copy_begin(struct value_copy *, enum value_type);
/* Writes the next piece, of a few kilobytes. Returns true after the last one, which includes the TTL. */
bool value_copy_piece(struct value_copy *, const struct entry *);
/* Applies a write to the key in argv[key_at], after it ran on this node. Returns false if that is not possible. */
bool value_copy_follow(struct value_copy *, const struct effect *, int key_at);
