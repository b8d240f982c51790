/* The event ring: merging, truncation, and escaping of client names. */
#include <criterion/criterion.h>

#include <string.h>

#include "server/base/events.h"

static struct event ring[EVENTS_KEPT];

Test(events, the_same_text_is_counted_not_repeated)
{
    struct events e = { .ring = ring };
    events_note(&e, EVENT_OOM, "writes are refused");
    events_note(&e, EVENT_FLUSH, "client %s", "a");
    events_note(&e, EVENT_OOM, "writes are refused");
    cr_assert_eq(e.next, 2);
    cr_assert_eq(events_at(&e, 0)->times, 2);
    cr_assert_eq(events_at(&e, 1)->times, 1);
}

Test(events, what_comes_back_is_not_told_before_it_went)
{
    struct events e = { .ring = ring };
    events_note(&e, EVENT_LINK, "up");
    events_note(&e, EVENT_LINK, "down");
    events_note(&e, EVENT_LINK, "up");
    cr_assert_eq(e.next, 3);
    cr_assert_str_eq(events_at(&e, 2)->text, "up");
}

Test(events, a_changed_event_is_told_to_who_writes_them)
{
    struct events e = { .ring = ring };
    events_note(&e, EVENT_OOM, "a");
    events_note(&e, EVENT_SAVE, "b");
    e.changed = e.next;
    events_note(&e, EVENT_OOM, "a");
    cr_assert_eq(e.changed, 0);
}

Test(events, a_text_is_one_line_and_ends_between_characters)
{
    struct events e = { .ring = ring };
    char name[300];
    memset(name, 'x', sizeof(name));
    memcpy(name + 109, "\xe2\x82\xac", 4);
    events_note(&e, EVENT_FLUSH, "%s", name);
    cr_assert_eq(strlen(events_at(&e, 0)->text), 109);
    events_note(&e, EVENT_FLUSH, "a\r\nb\x1b[31m\xff");
    cr_assert_str_eq(events_at(&e, 1)->text, "a\\x0d\\x0ab\\x1b[31m\xff");
}

Test(events, a_kind_that_comes_often_leaves_room_for_the_others)
{
    struct events e = { .ring = ring };
    events_note(&e, EVENT_SAVE, "begins");
    for (int i = 0; i < 10000; i++)
        events_note(&e, EVENT_FLUSH, "client %d", i);
    events_note(&e, EVENT_SAVE, "ends");
    cr_assert_eq(e.next, EVENTS_AT_ONCE + 2);
    cr_assert_str_eq(events_at(&e, 0)->text, "begins");
    cr_assert_str_eq(events_at(&e, EVENTS_AT_ONCE)->text, "client 9999");
    cr_assert_eq(events_at(&e, EVENTS_AT_ONCE)->times, 10000 - EVENTS_AT_ONCE + 1);
    cr_assert_str_eq(events_at(&e, EVENTS_AT_ONCE + 1)->text, "ends");
}

Test(events, old_events_make_room)
{
    struct events e = { .ring = ring };
    for (int i = 0; i < EVENTS_KEPT + 3; i++) {
        e.of[EVENT_CONFIG].full_at = 0;
        events_note(&e, EVENT_CONFIG, "%d", i);
    }
    cr_assert_null(events_at(&e, 2));
    cr_assert_str_eq(events_at(&e, 3)->text, "3");
    cr_assert_null(events_at(&e, EVENTS_KEPT + 3));
}
