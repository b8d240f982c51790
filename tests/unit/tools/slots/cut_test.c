/* Finding the transactions of which the given files have only a part. */
#include "tools/slots/transfer/cut.h"

#include <criterion/criterion.h>

#include "cluster/gateway/tx_message.h"
#include "cluster/gateway/tx_program.h"

enum { FILES = 2, TERM = 7 };

/* File i has slot i, and file 0 is the coordinator. Each letter is a block with one record of transaction 1:
 *   L lock    B begin    O begin, read-only    S begin of a script that has written    W last step, which writes
 *   R release    N lock of the next transaction    1, 2 a snapshot or migration with the IDs up to that one */
static const struct example {
    const char *files[FILES];
    size_t partial, absent;
    int slot;
} examples[] = {
    { { "LBWR", "LWR" }, 0, 0, -1 }, /* whole */
    { { "LBWR", "" }, 0, 1, 1 },     /* The participant is missing. */
    { { "", "LWR" }, 0, 1, 0 },      /* The coordinator is missing. */
    { { "LSWR", "" }, 0, 1, -1 },    /* The shard of an undeclared key is missing. */
    { { "LSWR", "LWR" }, 0, 0, -1 }, /* It is present. */
    { { "LSLWR", "" }, 0, 0, -1 },   /* The undeclared key was on the coordinator. */
    { { "LBWR", "L" }, 1, 0, -1 },   /* The participant's file ends early. */
    { { "LB", "" }, 0, 0, -1 },      /* Nothing was written. */
    { { "LOWR", "" }, 0, 0, -1 },    /* A read has deleted an expired key. */
    { { "LBWR", "1" }, 0, 0, -1 },   /* The participant's file was rewritten. */
    { { "1", "LWR" }, 0, 0, -1 },    /* The coordinator's file was rewritten. */
    { { "LBWR1", "" }, 0, 0, -1 },   /* The participant's slots have moved to the coordinator. */
    { { "1", "L" }, 1, 0, -1 },      /* One file was rewritten after the other ends. */
    { { "LBWR", "2" }, 1, 0, -1 },   /* The coordinator lacks a later transaction. */
    { { "2LBWR", "2" }, 0, 0, -1 },  /* That one had ended first. */
};

static void write_record(char letter, uint16_t slot, struct buf *out)
{
    struct buf shards = BUF_INIT(BUF_UNLIMITED);
    struct tx_range ended = { 0, letter == '2' ? 2 : 1 };
    struct tx_message m = { TX_RECORD_ENDED, { TERM, 1 }, .ended = { &ended, 1, 1 } };
    if (letter == 'L' || letter == 'N') {
        m.id.number += letter == 'N';
        m = (struct tx_message){ TX_RECORD_LOCK, m.id, .anchor = slot, .slots = { &slot, 1 } };
    } else if (letter == 'W') {
        m = (struct tx_message){ TX_RECORD_STEP, m.id, .last = 1 };
    } else if (letter == 'R') {
        m.kind = TX_RECORD_RELEASE;
    } else if (strchr("BOS", letter)) {
        tx_message_write(&(struct tx_message){ TX_RECORD_SHARD, .last = letter == 'S' }, &shards);
        tx_message_write(&(struct tx_message){ TX_RECORD_SHARD, .anchor = 1, .last = 1 }, &shards);
        m = (struct tx_message){ TX_RECORD_BEGIN, m.id, .data = buf_bytes(&shards) };
        m.flags = letter == 'O' ? TX_READ_ONLY : 0;
    }
    tx_message_write(&m, out);
    buf_done(&shards);
}

static struct cut_file add_file(struct cut *cut, int file, const char *letters)
{
    uint64_t at = 0;
    for (; letters[at]; at++) {
        struct buf record = BUF_INIT(BUF_UNLIMITED);
        write_record(letters[at], (uint16_t)file, &record);
        cr_assert_eq(cut_add_records(cut, file, buf_bytes(&record)), 1);
        cut_end_block(cut, &(struct cut_block){ at, at + 1, .writes = strchr("SW", letters[at]) != NULL });
        buf_done(&record);
    }
    return (struct cut_file){ .at = at, .limit = at };
}

Test(cut, the_records_reveal_a_missing_or_short_file)
{
    for (const struct example *e = examples; e < examples + sizeof(examples) / sizeof(*examples); e++) {
        struct cut cut = { 0 };
        struct cut_file files[FILES];
        for (int i = 0; i < FILES; i++)
            files[i] = add_file(&cut, i, e->files[i]);
        struct cut_result r = cut_choose(&cut, files, true);
        cr_expect(r.partial == e->partial && r.absent == e->absent && r.slot == e->slot, "%s, %s: %zu %zu %d",
                  e->files[0], e->files[1], r.partial, r.absent, r.slot);
        cut_done(&cut);
    }
}

/* Adds a block with one record. Only steps write. */
static void add_block(struct cut *cut, int file, uint64_t at, struct tx_message m)
{
    struct buf record = BUF_INIT(BUF_UNLIMITED);
    tx_message_write(&m, &record);
    cr_assert_eq(cut_add_records(cut, file, buf_bytes(&record)), 1);
    cut_end_block(cut, &(struct cut_block){ at, at + 1, .writes = m.kind == TX_RECORD_STEP });
    buf_done(&record);
}

Test(cut, the_steps_of_a_loan_are_completed_in_the_order_of_the_file)
{
    for (uint64_t lender = 1; lender <= 2; lender++) {
        struct tx_id lends = { lender, 1 }, borrows = { 3 - lender, 1 };
        struct tx_slots slot = { &(uint16_t){ 0 }, 1 };
        const struct tx_message records[] = {
            { TX_RECORD_LOCK, lends, .slots = slot },
            { TX_RECORD_STEP, lends },
            { TX_RECORD_LOCK, borrows, .slots = slot, .flags = TX_SHARED },
            { TX_RECORD_STEP, borrows },
            { TX_RECORD_STEP, borrows, .last = 1 }, /* The cut is before this one. */
            { TX_RECORD_STEP, lends, .last = 1 },
        };
        struct cut cut = { 0 };
        struct cut_file file = { .at = 4, .limit = 4, .steps = BUF_INIT(BUF_UNLIMITED) };
        for (uint64_t at = 0; at < 6; at++)
            add_block(&cut, 0, at, records[at]);
        cr_assert_eq(cut_choose(&cut, &file, true).completed, 2);
        const struct cut_block *steps = (void *)file.steps.p;
        cr_expect(file.steps.n == 2 * sizeof(*steps) && steps[0].start == 4 && steps[1].start == 5);
        buf_done(&file.steps);
        cut_done(&cut);
    }
}

Test(cut, a_forgotten_transaction_must_still_be_complete_on_the_other_shard)
{
    static const struct example forgetful[] = { { { "LBWRN", "LWR" }, 0 }, { { "LBWRN", "L" }, 1 } };
    for (const struct example *e = forgetful; e < forgetful + 2; e++) {
        struct cut cut = { 0 };
        struct cut_file files[FILES] = { add_file(&cut, 0, e->files[0]) };
        cut_forget_ended(&cut, 0, 1);
        cr_expect_eq(cut.n, 1);
        files[1] = add_file(&cut, 1, e->files[1]);
        struct cut_result r = cut_choose(&cut, files, true);
        cr_expect(r.partial == e->partial && r.absent == 0, "%s: %zu %zu", e->files[1], r.partial, r.absent);
        cut_done(&cut);
    }
}

Test(cut, a_part_that_the_cluster_had_lost_before_a_point_is_not_missing)
{
    static const struct example lost[] = { { { "LBWR", "" } }, { { "", "LWR" } }, { { "LBWR", "2" } } };
    for (const struct example *e = lost; e < lost + 3; e++) {
        for (int is_old = 0; is_old < 2; is_old++) {
            struct cut cut = { 0 };
            struct cut_file files[FILES];
            for (int i = 0; i < FILES; i++) {
                files[i] = add_file(&cut, i, e->files[i]);
                files[i].is_point = true;
                files[i].limit = is_old ? files[i].at : 0;
            }
            struct cut_result r = cut_choose(&cut, files, true);
            cr_expect_eq(r.partial + r.absent, is_old ? 0 : 1, "%s, %s: %d", e->files[0], e->files[1], is_old);
            cut_done(&cut);
        }
    }
}
