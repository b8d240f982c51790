/* The table of shared users and settings as a value: its entries, and how two copies are merged.
 *
 * Every entry has a *stamp*: the run of the process that wrote it, and that run's count of writes. The table's *clock*
 * has the highest count that it has seen of each run. A stamp within the clock is therefore either in the table, or has
 * been replaced or dropped. That lets a node send exactly what another lacks, and tells an entry that was dropped from
 * one that has not arrived yet. docs/protocols/shared-table.md has the encoding. */
#pragma once

#include "common/buf.h"
#include "common/list.h"
#include "common/table/table.h"

#define SHARED_NUMBER_MAX (UINT64_C(1) << 62) /* of versions, revisions and counts; it leaves room to count on */

enum shared_kind {
    SHARED_VALUE,
    SHARED_DELETED, /* a deletion mark */
    SHARED_PINNED,  /* a deletion mark that stays, because some node has had the name in its files */
    SHARED_RESET,   /* The files apply again. The value is what the proposer's files have. */
    SHARED_KINDS,
};

struct shared_stamp {
    uint64_t run, count;
};

struct shared_entry {
    struct bytes key, value;
    enum shared_kind kind;
    bool was_pinned;   /* A value has replaced a pinned mark, so the next mark is pinned too. */
    uint64_t version;  /* the ballot of the change */
    uint64_t revision; /* counts the amendments of that change, which need no majority */
    struct shared_stamp stamp;
    /* These belong to this node. They are saved but not sent, and pass to the next entry of the key. Version 0.5.0
     * reads the note and skips the baseline. */
    struct buf note, baseline;
    bool is_overridden; /* This node's files apply instead. It is not saved, and passes only to a released mark. */
    struct list_node in_run, in_marks, in_overridden;
};

/* Every node had overridden the value that this mark replaces, so their files apply again even if they differ. */
static inline bool shared_entry_is_released(const struct shared_entry *e)
{
    return e->kind == SHARED_RESET && e->revision > 0;
}

struct shared_run {
    uint64_t id, count;
    uint64_t dropped;       /* the highest count of a mark that the table no longer has */
    uint64_t saving, saved; /* the count in the latest save, and in the latest that has succeeded */
    struct list entries;    /* in the order of their counts */
};

struct shared_table {
    struct table by_key;
    struct shared_run **runs; /* the clock, in the order of the IDs */
    size_t runs_n;
    struct list new_marks, marks, pinned; /* the owner moves new marks to the second list */
    size_t pinned_n;
    struct list overridden; /* values only */
    uint64_t version;       /* the highest that it has ever had */
    uint64_t horizon;       /* the highest version of a dropped mark */
    uint64_t clock_digest;  /* 0 if the clock is empty */
    uint64_t digest;        /* of the entries, except for the marks that each node drops in its own time */
    size_t bytes;           /* about the size of the encoded table */
    size_t local_bytes;     /* about what the baselines add to its file */
    bool has_lost;          /* A merge has removed entries or forgotten marks, which no later update would express. */
    /* The key has a new entry or none. It is not called for amendments that change no value, nor for dropped marks. */
    void (*changed)(void *ctx, struct bytes key);
    void *ctx;
};

/* Another table's clock, in the order of the runs. */
struct shared_clock {
    struct shared_stamp *v;
    size_t n;
};

void shared_table_init(struct shared_table *);
void shared_table_clear(struct shared_table *); /* also frees its memory */
struct shared_entry *shared_table_find(const struct shared_table *, struct bytes key);
struct shared_run *shared_table_run(const struct shared_table *, uint64_t id); /* NULL if it has seen none */
/* `visit` must not add or remove entries. */
void shared_table_each(const struct shared_table *, void (*visit)(void *ctx, const struct shared_entry *), void *ctx);

/* Stores a copy of the entry, with the next stamp of `run`. */
void shared_table_write(struct shared_table *, uint64_t run, const struct shared_entry *);
void shared_table_drop_marks(struct shared_table *); /* those in `marks` */

bool shared_table_covers(const struct shared_table *, const struct shared_clock *);
/* Whether a table with that clock may have an entry whose mark has been dropped here, and so needs a full update. */
bool shared_table_has_dropped_beyond(const struct shared_table *, const struct shared_clock *);
void shared_table_put_clock(const struct shared_table *, struct buf *);
bool shared_clock_parse(struct bytes, struct shared_clock *ret); /* replaces *ret, unless the bytes are invalid */

enum shared_encoding {
    SHARED_FOR_PEER,
    SHARED_WITH_NOTES,
    SHARED_BASELINES, /* It has only the entries with a baseline, which takes the place of the note, and no values. */
};
/* Appends an update for a table with the clock `base`. If that is NULL, it has all entries. */
void shared_table_encode(const struct shared_table *, const struct shared_clock *base, enum shared_encoding,
                         struct buf *);
void shared_table_set_baseline(struct shared_table *, struct shared_entry *, struct bytes);
bool shared_table_merge_baselines(struct shared_table *, struct bytes update); /* false: it is invalid */
bool shared_table_merge(struct shared_table *, struct bytes update); /* false: it is invalid, and has had no effect */
