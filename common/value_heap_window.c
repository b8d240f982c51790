/* Chooses the part of the value heap in which value_heap_clear_gap joins gaps. It changes nothing.
 *
 * The search predicts what clearing would do with each block: move it to another gap, which frees its bytes, or slide
 * it, which only carries the free bytes along. It examines a limited number of blocks, however small they are. */
#include "common/value_heap_inner.h"
#include "common/work.h"

enum {
    STARTS_PER_GAP = 6,
    VISITS_MAX = 2048,
    BLOCK_COST = 4096, /* Finding the owner of a block takes about as long as copying this many bytes. */
    COST_FACTOR = 3,   /* Copying more than this many times the wanted size is no faster than getting new pages. */
};

struct budget {
    size_t cost; /* of the best window so far */
    size_t visits;
};

static bool can_move(const struct block *b)
{
    return b->has_owner && (!owner_of(b)->is_counted || *(const uint32_t *)(b + 1) == 1);
}

/* Returns the resident bytes that a gap contributes to a window. */
static size_t usable_bytes(const struct targets *ts, const struct block *gap)
{
    for (const struct target *t = ts->all; t < ts->all + ts->n; t++) {
        if (t->gap == gap)
            return t->is_taken ? 0 : t->room;
    }
    return gap_resident_bytes(gap);
}

/* Reserves the closest fit for `b` outside of the window that reaches from `first` to the gap behind `b`. */
static bool try_reserve(struct targets *ts, const struct block *first, const struct block *b)
{
    size_t size = (size_t)b->size + LINE;
    struct target *best = NULL;
    for (struct target *t = ts->all; t < ts->all + ts->n; t++) {
        bool is_outside = (uintptr_t)t->gap < (uintptr_t)first || (uintptr_t)t->gap > (uintptr_t)b + b->size;
        if (is_outside && t->room >= size && (!best || t->room < best->room))
            best = t;
    }
    if (best) {
        best->room -= size;
        best->is_taken = true;
    }
    return best != NULL;
}

/* Returns the last block of the window that starts at `first`, and lowers the budget to its cost. Returns NULL
 * if there is no cheaper one. */
static struct block *try_window(size_t bytes, struct targets ts, struct block *first, struct budget *budget)
{
    size_t freed = 0, spent = 0;
    for (struct block *b = first; b && budget->visits; b = next_of(b)) {
        budget->visits--;
        work_count(1);
        bool is_wall = false;
        if (is_gap(b)) {
            size_t resident = usable_bytes(&ts, b);
            freed += resident;
            is_wall = resident < b->size;
        } else {
            spent += (size_t)b->size + BLOCK_COST;
            if (spent >= budget->cost || !can_move(b))
                return NULL;
            freed += try_reserve(&ts, first, b) ? b->size : 0;
        }
        if (freed >= bytes) {
            budget->cost = spent;
            return is_gap(next_of(b)) ? next_of(b) : b;
        }
        if (is_wall)
            return NULL;
    }
    return NULL;
}

bool window_find(size_t bytes, const struct targets *ts, struct window *ret)
{
    struct budget budget = { COST_FACTOR * bytes, VISITS_MAX };
    *ret = (struct window){ 0 };
    for (size_t i = 0; i < ts->n; i++) {
        struct block *first = ts->all[i].gap;
        for (int starts = 0; first && starts < STARTS_PER_GAP; starts++, first = previous_of(first)) {
            struct block *last = is_gap(previous_of(first)) ? NULL : try_window(bytes, *ts, first, &budget);
            if (last)
                *ret = (struct window){ first, last };
        }
    }
    return ret->first != NULL;
}
