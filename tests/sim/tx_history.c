/* See tx_history.h. Sets of programs are bitmaps. */
#include "tests/sim/tx_history.h"

#include "common/buf.h"
#include "common/memory/alloc.h"
#include "tests/sim/excuses.h"

struct operation {
    account_value parent, argument;
    int program, index;
    uint64_t has[OPERATIONS_MAX]; /* for each index, the programs whose operation is in this history */
};

struct tx_history {
    struct world *w;
    struct program programs[PROGRAMS_MAX];
    int programs_n;
    unsigned lent;                           /* a bit for each account */
    struct buf operations, reads, snapshots; /* arrays */
};

#define BIT(program) ((uint64_t)1 << (program))

struct tx_history *tx_history_new(struct world *w)
{
    struct tx_history *h = mem_zalloc(sizeof(*h));
    h->w = w;
    h->operations = h->reads = h->snapshots = BUF_INIT(BUF_UNLIMITED);
    buf_append(&h->operations, bytes_of(&(struct operation){ 0 }, sizeof(struct operation)));
    return h;
}

void tx_history_free(struct tx_history *h)
{
    buf_done(&h->operations);
    buf_done(&h->reads);
    buf_done(&h->snapshots);
    mem_free(h);
}

int tx_history_add(struct tx_history *h, struct program p)
{
    if (h->programs_n == PROGRAMS_MAX)
        return -1;
    p.submitted_at = world_now(h->w);
    h->programs[h->programs_n] = p;
    return h->programs_n++;
}

struct program *tx_history_program(struct tx_history *h, int number)
{
    return &h->programs[number];
}

static const struct operation *last_of(const struct tx_history *h, account_value value)
{
    return (const struct operation *)(const void *)h->operations.p + value;
}

account_value tx_history_append(struct tx_history *h, account_value value, int program, int operation,
                                account_value argument)
{
    struct operation o = { value, argument, program, operation };
    memcpy(o.has, last_of(h, value)->has, sizeof(o.has));
    if (o.has[operation] & BIT(program))
        world_fail(h->w, "tx-applied-twice", "operation %d of program %d is applied again", operation, program);
    o.has[operation] |= BIT(program);
    buf_append(&h->operations, bytes_of(&o, sizeof(o)));
    return (account_value)(h->operations.n / sizeof(o) - 1);
}

void tx_history_note_loan(struct tx_history *h, int account)
{
    h->lent |= 1U << account;
}

void tx_history_read(struct tx_history *h, struct account_read read)
{
    buf_append(&h->reads, bytes_of(&read, sizeof(read)));
}

void tx_history_snapshot(struct tx_history *h, const struct account_read reads[2])
{
    buf_append(&h->snapshots, bytes_of(reads, 2 * sizeof(*reads)));
}

/* ---- the checks at the end ---- */

/* The programs with an operation that is present in some values, and those with one that is missing. */
struct presence {
    uint64_t present, missing;
};

static void look_at(const struct tx_history *h, int account, account_value value, struct presence *ret)
{
    for (int p = 0; p < h->programs_n; p++)
        for (int i = 0; i < h->programs[p].n && !h->programs[p].stopped; i++)
            if (h->programs[p].accounts[i] == account)
                *(last_of(h, value)->has[i] & BIT(p) ? &ret->present : &ret->missing) |= BIT(p);
}

static void check_outcome(const struct tx_history *h, int number, struct presence final)
{
    const struct program *p = &h->programs[number];
    if (p->outcome == OUTCOME_BROKEN)
        world_fail(h->w, "tx-broken", "program %d is reported as broken", number);
    if (p->outcome == OUTCOME_YIELDED && p->kind != PROGRAM_LATE)
        world_fail(h->w, "tx-open-script-stopped", "program %d has lost a deadlock", number);
    if (final.missing & BIT(number) && (final.present & BIT(number) || p->outcome == OUTCOME_DONE))
        world_fail(h->w, "tx-not-atomic", "an operation of program %d is missing", number);
    if (final.present & BIT(number) && p->outcome == OUTCOME_REJECTED)
        world_fail(h->w, "tx-not-atomic", "program %d has failed, but took effect", number);
}

/* A borrower counts as earlier than its lender, although it sees what the lender wrote before it needed a lock. */
static bool may_be_borrowed(const struct tx_history *h, int account, const struct operation *o)
{
    const struct operation *earlier = last_of(h, o->parent);
    const struct program *lender = &h->programs[earlier->program];
    int local = 0, last = -1;
    for (; local < lender->n && account_key(lender->accounts[local]) == account_key(lender->accounts[0]); local++)
        last = lender->accounts[local] == account ? local : last;
    return (h->lent >> account & 1) && lender->kind == PROGRAM_LATE && local < lender->n && earlier->index == last &&
           h->programs[o->program].kind >= PROGRAM_LATE;
}

/* The programs must have a serial order, and each must have got the replies that belong to the final data. */
static void check_order(const struct tx_history *h, const account_value final[ACCOUNTS])
{
    uint64_t after[PROGRAMS_MAX] = { 0 };
    account_value results[PROGRAMS_MAX][OPERATIONS_MAX] = { 0 };
    for (int a = 0; a < ACCOUNTS; a++)
        for (account_value v = final[a]; v; v = last_of(h, v)->parent) {
            const struct operation *o = last_of(h, v);
            results[o->program][o->index] = v;
            if (o->parent && last_of(h, o->parent)->program != o->program &&
                !excused(h->w, may_be_borrowed(h, a, o), "a script may have seen early writes under a borrowed lock"))
                after[o->program] |= BIT(last_of(h, o->parent)->program);
        }
    for (int via = 0; via < h->programs_n; via++)
        for (int p = 0; p < h->programs_n; p++)
            after[p] |= after[p] & BIT(via) ? after[via] : 0;
    for (int p = 0; p < h->programs_n; p++) {
        if (after[p] & BIT(p))
            world_fail(h->w, "tx-not-isolated", "program %d runs both before and after another one", p);
        for (int i = 1; i < h->programs[p].n && h->programs[p].kind != PROGRAM_BATCH; i++)
            if (results[p][i] && last_of(h, results[p][i])->argument != results[p][i - 1])
                world_fail(h->w, "tx-not-isolated", "operation %d of program %d has used a wrong reply", i, p);
    }
}

/* Once any client has seen a part of a program, no later read may miss another part. Reads are in order of `ended`. */
static void check_reads(const struct tx_history *h)
{
    const struct account_read *reads = (const void *)h->reads.p;
    msec_t seen_at[PROGRAMS_MAX];
    for (int p = 0; p < h->programs_n; p++)
        seen_at[p] = h->programs[p].outcome == OUTCOME_DONE ? h->programs[p].answered_at : INT64_MAX;
    for (size_t i = 0; i < h->reads.n / sizeof(*reads); i++) {
        struct presence r = { 0 };
        look_at(h, reads[i].account, reads[i].value, &r);
        for (int p = 0; p < h->programs_n; p++) {
            if (r.missing & BIT(p) && (r.present & BIT(p) || seen_at[p] < reads[i].began))
                world_fail(h->w, "tx-not-isolated", "a read of account %d at %lld misses a part of program %d",
                           reads[i].account, (long long)reads[i].began, p);
            if (r.present & BIT(p) && reads[i].ended < seen_at[p])
                seen_at[p] = reads[i].ended;
        }
    }
}

static void check_snapshot_order(const struct tx_history *h, struct presence r)
{
    for (int p = 0; p < h->programs_n; p++)
        for (int q = 0; q < h->programs_n && (r.missing & BIT(p)) && h->programs[p].outcome == OUTCOME_DONE; q++)
            if ((r.present & BIT(q)) && h->programs[p].answered_at < h->programs[q].submitted_at)
                world_fail(h->w, "tx-torn-snapshot", "a read sees program %d, but not the earlier program %d", q, p);
}

static void check_snapshots(const struct tx_history *h)
{
    const struct account_read *reads = (const void *)h->snapshots.p;
    for (size_t i = 0; i < h->snapshots.n / sizeof(*reads); i += 2) {
        struct presence r = { 0 };
        look_at(h, reads[i].account, reads[i].value, &r);
        look_at(h, reads[i + 1].account, reads[i + 1].value, &r);
        if (r.present & r.missing)
            world_fail(h->w, "tx-torn-snapshot", "a read sees a part of program %d",
                       __builtin_ctzll(r.present & r.missing));
        check_snapshot_order(h, r);
    }
}

unsigned tx_history_check_outcomes(struct tx_history *h, const account_value final[ACCOUNTS])
{
    struct presence all = { 0 };
    for (int a = 0; a < ACCOUNTS; a++)
        look_at(h, a, final[a], &all);
    for (int p = 0; p < h->programs_n; p++)
        check_outcome(h, p, all);
    return (unsigned)__builtin_popcountll(all.present);
}

unsigned tx_history_check(struct tx_history *h, const account_value final[ACCOUNTS])
{
    unsigned applied = tx_history_check_outcomes(h, final);
    check_order(h, final);
    check_snapshots(h);
    check_reads(h);
    return applied;
}
