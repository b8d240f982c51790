/* Lists: one listpack while it fits list-max-listpack-size, else chunks ("quicklist"). A list
 * changes to chunks and back as Redis 7.2's does: back when one chunk is left that is at most half
 * full.
 *
 * A chunk is a listpack filled up to the limit, or a blob that holds one large element. It may be
 * compressed (list_inner.h). The chunks' descriptors (pointer and number of elements, 16 bytes) lie in
 * a ring: both ends cost O(1), an index is found by adding up numbers that lie side by side, from
 * the nearer end.
 *
 * Verbs take the list as a value_ref (see value.h); those that only read, by value. `shared`,
 * unless NULL, is the blob that holds the element whole: a reference to it may be kept instead of a
 * copy. Element bytes may not lie in the list. */
#pragma once

#include "common/memory/blob.h"
#include "server/types/limits.h"
#include "server/types/listpack_form.h"
#include "server/types/value.h"

extern const struct value_ops list_value_ops;

enum list_end { LIST_HEAD, LIST_TAIL };

struct value_ref list_new(void); /* empty, a listpack */
void list_free(struct value_ref);
uint64_t list_count(struct value_ref);

/* ---- the encoding ---- */
/* Before elements are added, unless list_extend does it: becomes chunks if a listpack may not grow
 * so much. */
void list_expect(struct value_ref *, const struct bytes *elements, size_t n,
                 const struct types_limits *);
/* The same before one of many whose sum is not known: an element of `n` bytes as text. Becomes
 * chunks where a first chunk would be full, which is somewhat earlier. */
void list_expect_next(struct value_ref *, size_t n, const struct types_limits *);
/* After elements were taken away or replaced: goes back to a listpack if it may. */
void list_relax(struct value_ref *, const struct types_limits *);

/* ---- changing (list_expect comes first where elements are added) ---- */
void list_push(struct value_ref *, enum list_end, struct bytes, struct blob *shared,
               const struct types_limits *);
/* list_expect and one push after the other. `shared` has as many, or is NULL. */
void list_extend(struct value_ref *, enum list_end, const struct bytes *elements,
                 struct blob *const *shared, size_t n, const struct types_limits *);
/* Takes the element at an end off a list that is not empty: reading it first (list_get_end) is how
 * it is popped. */
void list_drop(struct value_ref *, enum list_end);
/* Replaces an element; false: no such index. Negative ones count from the tail, -1 is the last. */
bool list_set(struct value_ref *, int64_t index, struct bytes, struct blob *shared,
              const struct types_limits *);
/* Beside the first element that is equal to the pivot; false: none is. */
bool list_insert(struct value_ref *, struct bytes pivot, bool after, struct bytes,
                 struct blob *shared, const struct types_limits *);
void list_delete(struct value_ref *, uint64_t from, uint64_t n); /* from + n <= count */
/* The same, but many whole chunks are returned instead of being freed (see CUT_NOTHING). */
struct value_ref list_cut(struct value_ref *, uint64_t from, uint64_t n);
/* Deletes elements that are equal, at most `max` (0: all), beginning at an end; gives how many. */
uint64_t list_remove(struct value_ref *, struct bytes, enum list_end, uint64_t max);

/* ---- reading ---- */
/* As list_set counts. The element is good until another list is read. */
bool list_get(struct value_ref, int64_t index, struct element *ret);
/* The same at an end; the list is not empty. */
void list_get_end(struct value_ref, enum list_end, struct element *ret);

/* Elements in order from an index (0 <= index), or backwards from there; the list may not change
 * meanwhile. */
struct list_walk {
    struct value_ref list;
    bool backwards, plain, done;
    bool fleeting;        /* an element is good only until the next one is read, of any list */
    uint32_t chunk, left; /* elements of the chunk that are to come */
    const uint8_t *lp;    /* the listpack of the chunk, unless it is plain */
    const uint8_t *next;  /* the next element in it */
};
void list_walk_begin(struct list_walk *, struct value_ref, uint64_t index, bool backwards);
bool list_walk_other(struct list_walk *, struct element *ret); /* the less common ways */

static inline bool list_walk_next(struct list_walk *w, struct element *ret) /* false: done */
{
    if (__builtin_expect(!w->lp || w->left == 0 || w->backwards, 0))
        return list_walk_other(w, ret);
    w->left--;
    const uint8_t *p = w->next;
    if (*p >= LP_INT_13 && lp_entry_size[*p]) { /* lp_get and lp_skip would each make a call for this integer. */
        *ret = (struct element){ 0 };
        w->next = p + lp_read_int(p, &ret->i);
        return true;
    }
    lp_get(p, ret);
    w->next = lp_skip(p);
    return true;
}

/* What elements are compared with. */
struct list_needle {
    struct bytes s;
    int64_t i;
    bool integer;
};
struct list_needle list_needle_of(struct bytes);
static inline bool list_matches(const struct element *e, const struct list_needle *n)
{
    return e->s.p ? !n->integer && bytes_eq(e->s, n->s) : n->integer && e->i == n->i;
}

/* ---- chunks, for saving and loading ---- */
uint32_t list_chunks(struct value_ref); /* 1 for a listpack */
size_t list_chunk_bytes(struct value_ref, uint32_t i);
/* A chunk's listpack, or (plain) its one large element; borrowed until the next is asked for. */
struct bytes list_chunk(struct value_ref, uint32_t i, bool *ret_plain);
/* Returns the LZF data of a chunk that is compressed in memory, or false if the chunk has another form. */
bool list_chunk_lzf(struct value_ref, uint32_t i, struct bytes *ret_lzf, bool *ret_plain);
bool list_chunk_has_edge(struct value_ref, uint32_t i); /* lp_has_edge, without decompressing the chunk */
/* Appends a chunk of a saved list: a listpack from outside, checked whole (false: it is none, or
 * empty). */
bool list_load_listpack(struct value_ref *, struct bytes, const struct types_limits *);

/* What DEBUG OBJECT tells of a list that has chunks. */
struct list_facts {
    uint32_t chunks;
    int fill;
    uint32_t depth;
    uint64_t bytes; /* of listpacks and large elements, before compression */
};
struct list_facts list_facts(struct value_ref);
