/* Removes random members from a set, and rebuilds a set that has shrunk (see set.h). */
#include "common/memory/alloc.h"
#include "server/types/intset.h"
#include "server/types/set.h"

/* One pass decides about each entry and copies the runs between the chosen ones. */
static void pop_from_listpack(struct value_ref *set, uint64_t k, struct prng *r, const struct set_receiver *to)
{
    uint8_t *rest = lp_new();
    const uint8_t *run = lp_begin(set->object), *p = run;
    struct choice choice = { k, set_count(*set) };
    uint32_t run_n = 0;
    for (; choice.wanted; p = lp_skip(p)) {
        if (!choice_next(&choice, r)) {
            run_n++;
            continue;
        }
        struct element member;
        lp_get(p, &member);
        to->member(to->ctx, &member);
        if (run_n)
            lp_append_entries(&rest, run, (size_t)(p - run), run_n);
        run = lp_skip(p);
        run_n = 0;
    }
    if (choice.left)
        lp_append_entries(&rest, run, (size_t)(lp_end(set->object) - run), (uint32_t)choice.left);
    to->done(to->ctx);
    set_free(*set);
    set->object = rest;
}

struct picked {
    const struct set_receiver *to;
    struct intset *integers; /* from an intset */
    struct bytes *names;     /* from a table, whose items stay in place while others are removed */
    size_t n;
};

static void note_pick(void *ctx, const struct element *member)
{
    struct picked *p = ctx;
    p->to->member(p->to->ctx, member);
    if (p->integers)
        intset_add(&p->integers, member->i);
    else
        p->names[p->n++] = member->s;
}

void set_pop(struct value_ref *set, uint64_t k, struct prng *r, const struct set_receiver *to)
{
    if (set->enc == ENC_LISTPACK) {
        pop_from_listpack(set, k, r, to);
        return;
    }
    struct picked picked = { .to = to };
    if (set->enc == ENC_INTSET)
        picked.integers = intset_new();
    else
        picked.names = mem_alloc(k * sizeof(*picked.names));
    set_pick(*set, k, r, note_pick, &picked);
    to->done(to->ctx);
    if (picked.integers)
        set_remove_all(set, (struct value_ref){ picked.integers, ENC_INTSET });
    for (size_t i = 0; i < picked.n; i++)
        set_remove(set, picked.names[i]);
    intset_free(picked.integers);
    mem_free(picked.names);
}

void set_repack(struct value_ref *set, const struct types_limits *limits)
{
    struct set_gather members = { 0 };
    struct set_walk walk;
    struct set_batch batch;
    set_walk_begin(&walk, *set);
    while (set_walk_batch(&walk, &batch))
        set_gather_batch(&members, &batch, SET_BATCH_ALL(&batch));
    struct value_ref old = *set;
    *set = set_gather_done(&members, set_new_in(old.enc == ENC_INTSET ? ENC_INTSET : ENC_LISTPACK), limits);
    set_free(old);
}
