/* See events.h. */
#include "server/base/events.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#define EVENT_INFO(id, name, group, text) { name, group, text },
const struct event_info event_info[EVENT_KINDS] = { EVENT_ROWS(EVENT_INFO) };

_Static_assert(sizeof(struct event) == 128, "the file of the history has this size");

enum {
    SAME_WITHIN_MS = 60000,
    EACH_MS = 60000, /* interval between events once the burst is used up */
};

const struct event *events_at(const struct events *e, uint64_t number)
{
    bool there = number < e->next && e->next - number <= EVENTS_KEPT;
    return there ? &e->ring[number % EVENTS_KEPT] : NULL;
}

/* Returns the length of the character at p, or 1 for invalid UTF-8. */
static size_t char_bytes(const unsigned char *p)
{
    size_t n = *p >= 0xf0 ? 4 : *p >= 0xe0 ? 3 : *p >= 0xc0 ? 2 : 1;
    for (size_t i = 1; i < n; i++)
        if ((p[i] & 0xc0) != 0x80)
            return 1;
    return n;
}

/* Copies text as one line, with control characters as \xNN, and truncates at a character boundary. `to` must be
 * zeroed. */
static void write_text(char *to, size_t size, const char *from)
{
    size_t at = 0;
    for (const unsigned char *p = (const unsigned char *)from; *p;) {
        bool control = *p < 0x20 || *p == 0x7f;
        size_t n = char_bytes(p);
        if (at + (control ? 4 : n) >= size)
            break;
        if (control)
            snprintf(to + at, size - at, "\\x%02x", *p);
        else
            memcpy(to + at, p, n);
        at += control ? 4 : n;
        p += n;
    }
}

/* Returns the last event of this kind in the current run if it can still be updated, or NULL. */
static struct event *last_of(struct events *e, enum event_kind kind, uint64_t now)
{
    uint64_t last = e->of[kind].last;
    struct event *old = last && events_at(e, last - 1) ? &e->ring[(last - 1) % EVENTS_KEPT] : NULL;
    return old && old->run == e->run && old->kind == kind && old->at_ms <= now ? old : NULL;
}

static bool is_too_often(struct events *e, enum event_kind kind, uint64_t now)
{
    const uint64_t whole = (uint64_t)EVENTS_AT_ONCE * EACH_MS;
    uint64_t full_at = e->of[kind].full_at;
    if (full_at <= now || full_at > now + whole) /* the second case means that the clock went back */
        full_at = now;
    if (full_at + EACH_MS > now + whole)
        return true;
    e->of[kind].full_at = full_at + EACH_MS;
    return false;
}

void events_note(struct events *e, enum event_kind kind, const char *format, ...)
{
    if (!e)
        return;
    char whole[512], text[sizeof(e->ring->text)] = "";
    va_list args;
    va_start(args, format);
    vsnprintf(whole, sizeof(whole), format, args);
    va_end(args);
    write_text(text, sizeof(text), whole);
    uint64_t now = (uint64_t)(clock_wall_us() / 1000);
    e->times[kind]++;
    struct event *last = last_of(e, kind, now);
    bool same = last && strcmp(last->text, text) == 0 && now - last->at_ms <= SAME_WITHIN_MS;
    if (same || (is_too_often(e, kind, now) && last)) {
        last->times++;
        memcpy(last->text, text, sizeof(text)); /* keep the latest text */
        if (e->of[kind].last <= e->changed)
            e->changed = e->of[kind].last - 1;
        return;
    }
    struct event *new = &e->ring[e->next++ % EVENTS_KEPT];
    e->of[kind].last = e->next;
    *new = (struct event){ .at_ms = now, .kind = (uint16_t)kind, .run = e->run, .times = 1 };
    memcpy(new->text, text, sizeof(text));
}
