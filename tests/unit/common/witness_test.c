/* The witness's table and the text form of its messages. */
#include <criterion/criterion.h>

#include "common/witness.h"

static struct witness_line ask(struct witness *w, uint64_t id, uint64_t own, uint64_t other)
{
    struct witness_line answer;
    cr_assert(witness_answer(w, &(struct witness_line){ WITNESS_ASK, id, own, other }, &answer));
    cr_assert_eq(answer.witness, w->id);
    return answer;
}

Test(witness, the_first_to_ask_about_a_pair_always_wins)
{
    struct witness w;
    witness_init(&w, 1);
    for (uint64_t i = 1; i <= 1000; i++)
        cr_assert_eq(ask(&w, w.id, i, i + 1).first, i);
    for (uint64_t i = 1; i <= 1000; i++) {
        struct witness_line answer = ask(&w, w.id, i + 1, i);
        cr_assert(answer.kind == WITNESS_SAYS && answer.first == i && answer.second == i + 1);
    }
    witness_done(&w);
}

Test(witness, a_question_for_another_id_decides_nothing)
{
    struct witness w;
    witness_init(&w, 1);
    cr_assert_eq(ask(&w, w.id + 1, 7, 8).kind, WITNESS_HERE);
    cr_assert_eq(ask(&w, w.id, 8, 7).first, 8);
    struct witness_line here = witness_here(&w), answer;
    cr_assert_not(witness_answer(&w, &here, &answer));
    witness_done(&w);
}

Test(witness, a_full_table_is_forgotten_only_together_with_the_id)
{
    struct witness w;
    witness_init(&w, 1);
    uint64_t old = w.id;
    for (uint64_t i = 2; i < 2 + WITNESS_PAIRS_MAX; i++)
        ask(&w, old, 1, i);
    cr_assert_eq(ask(&w, old, 2, 1).first, 1);
    cr_assert_eq(w.id, old);
    cr_assert_eq(ask(&w, old, 2, 3).kind, WITNESS_HERE);
    cr_assert_neq(w.id, old);
    cr_assert_eq(ask(&w, old, 2, 1).kind, WITNESS_HERE);
    cr_assert_eq(ask(&w, w.id, 2, 1).first, 2);
    witness_done(&w);
}

Test(witness, valid_lines_are_read_and_written_unchanged)
{
    static const char *const lines[] = {
        "strong:here:00000000000000ff",
        "strong:ask:0123456789abcdef:0000000000000001:ffffffffffffffff",
        "strong:says:0123456789abcdef:ffffffffffffffff:0000000000000001",
    };
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++) {
        struct witness_line line;
        char text[WITNESS_LINE_MAX];
        cr_assert(witness_line_parse(bytes_of_str(lines[i]), &line));
        cr_assert_eq(witness_line_format(&line, text), strlen(lines[i]));
        cr_assert_str_eq(text, lines[i]);
        for (size_t n = 0; n < strlen(lines[i]); n++)
            cr_assert_not(witness_line_parse(bytes_of(lines[i], n), &line));
    }
}

Test(witness, invalid_lines_are_refused)
{
    static const char *const lines[] = {
        "strong:here:0000000000000000",
        "strong:here:00000000000000fg",
        "strong:here:00000000000000ff:",
        "strong:here,00000000000000ff",
        "strong:ask:0123456789abcdef:0000000000000001:0000000000000001",
        "strong:says:0123456789abcdef:0000000000000001:0000000000000000",
    };
    struct witness_line line;
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++)
        cr_assert_not(witness_line_parse(bytes_of_str(lines[i]), &line), "%s", lines[i]);
}

Test(witness, a_restart_keeps_every_vote_that_was_told)
{
    struct witness w, again, copy;
    struct witness_line answer;
    struct buf file = BUF_INIT(BUF_UNLIMITED);
    witness_init(&w, 1);
    witness_init(&again, 2);
    witness_init(&copy, 3);
    witness_remember(&w, (struct witness_shard){ 7, 8, 0 });
    witness_saved(&w, WITNESS_SAVED);
    cr_assert_not(witness_answer(&w, &(struct witness_line){ WITNESS_ASK, w.id, 1, 2 }, &answer));
    witness_format(&w, &file);
    for (size_t n = 0; n < file.n; n++) {
        cr_assert_not(witness_restore(&again, bytes_of(file.p, n), false));
        file.p[n] ^= 1;
        cr_assert(n + 1 == file.n || !witness_restore(&again, buf_bytes(&file), false));
        file.p[n] ^= 1;
    }
    cr_assert(witness_restore(&again, buf_bytes(&file), false));
    cr_assert(witness_answer(&again, &(struct witness_line){ WITNESS_ASK, w.id, 2, 1 }, &answer));
    cr_assert(answer.kind == WITNESS_SAYS && answer.first == 1);
    cr_assert(witness_restore(&copy, buf_bytes(&file), true));
    cr_assert_neq(copy.id, w.id);
    cr_assert_eq(witness_recall(&copy, 7).id, 8);
    buf_done(&file);
    witness_done(&w);
    witness_done(&again);
    witness_done(&copy);
}

Test(witness, after_a_failed_save_it_votes_only_under_an_id_that_cannot_return)
{
    for (enum witness_save result = WITNESS_NOT_SAVED; result <= WITNESS_OUTDATED; result++) {
        struct witness w;
        witness_init(&w, 1);
        witness_use(&w);
        witness_saved(&w, WITNESS_SAVED);
        struct witness_line ask = { WITNESS_ASK, w.id, 1, 2 }, answer;
        cr_assert_not(witness_answer(&w, &ask, &answer));
        witness_saved(&w, result);
        cr_assert(witness_answer(&w, &ask, &answer));
        cr_assert_eq(answer.kind, result == WITNESS_NOT_SAVED ? WITNESS_SAYS : WITNESS_HERE);
        witness_done(&w);
    }
}
