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
