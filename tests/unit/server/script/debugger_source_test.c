#include "server/script/debugger_source.h"

#include <criterion/criterion.h>

Test(debug_source, a_final_newline_begins_no_line)
{
    static const struct {
        const char *text, *last;
        int lines;
    } cases[] = { { "", "", 1 }, { "a", "a", 1 }, { "a\n", "a", 1 }, { "a\n\n", "", 2 }, { "a\r\n\nbc", "bc", 3 } };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct debug_source s;
        debug_source_init(&s, bytes_of_str(cases[i].text));
        struct bytes last = debug_source_line(&s, cases[i].lines);
        cr_expect(last.p && bytes_eq(last, bytes_of_str(cases[i].last)), "case %zu", i);
        cr_expect_null(debug_source_line(&s, cases[i].lines + 1).p);
        cr_expect_null(debug_source_line(&s, 0).p);
        debug_source_done(&s);
    }
}

Test(debug_source, breakpoints_keep_their_order_and_their_limit)
{
    enum { LINES = 100 };
    char text[LINES];
    int marked[BREAKPOINTS_MAX];
    struct debug_source s;
    memset(text, '\n', sizeof text);
    debug_source_init(&s, bytes_of(text, sizeof text));
    cr_expect_not(debug_source_mark(&s, LINES + 1, true));
    cr_expect_not(debug_source_mark(&s, 1, false));
    for (int i = 0; i < BREAKPOINTS_MAX; i++)
        cr_assert(debug_source_mark(&s, LINES - i, true));
    cr_expect_not(debug_source_mark(&s, 1, true));
    cr_assert(debug_source_mark(&s, LINES - 1, false));
    cr_expect_not(debug_source_mark(&s, LINES, true));
    cr_assert(debug_source_mark(&s, 1, true));
    debug_source_marked(&s, marked);
    cr_expect_eq(marked[0], LINES);
    for (int i = 1; i < BREAKPOINTS_MAX - 1; i++)
        cr_expect_eq(marked[i], LINES - 1 - i);
    cr_expect_eq(marked[BREAKPOINTS_MAX - 1], 1);
    debug_source_unmark_all(&s);
    cr_expect_not(debug_source_is_marked(&s, LINES));
    cr_expect_eq(s.breakpoints_n, 0);
    debug_source_done(&s);
}
