/* Handles the keys that were moving between two append-only files at the time of --until (see archive.h).
 *
 * The source deletes keys only after the target has them, but if the clocks differ, the timestamps can show the
 * opposite order. Servers mark both events (docs/protocols/files.md), and only those marks make a restore fail. Without
 * them, a migration cannot be told from the writes of clients, so a slot that changes files only causes a warning. */
#include <stdlib.h>

#include "archive.h"
#include "common/crc64.h"
#include "common/keyslot.h"
#include "server/persist/aof_read.h"

enum event { DEPARTURE, COPY_START, ARRIVAL };

/* An event of one key, or of all keys of an atomic migration. */
struct move {
    uint64_t id; /* the hash of the name of the key or job */
    uint64_t start;
    const char *ranges; /* NULL for a key */
    uint16_t file, slot;
    enum event event;
};

/* The bits of `slot_uses`. */
enum {
    MARKED = 1,
    DELETED = 2,      /* in the requested second */
    WRITTEN_LATE = 4, /* in the next second */
};

static void use_slot(struct archive *a, int file, unsigned slot, uint8_t use)
{
    if (!a->slot_uses[file])
        a->slot_uses[file] = arena_zalloc(&a->arena, SLOTS);
    a->slot_uses[file][slot] |= use;
}

static bool is_selected(const struct archive *a, unsigned slot)
{
    return !a->selected || a->selected[slot];
}

static void add_move(struct archive *a, const struct logged_command *c, struct bytes name, struct move move)
{
    move.id = crc64(0, name);
    move.start = c->start;
    move.file = (uint16_t)c->file;
    use_slot(a, c->file, move.slot, MARKED);
    if (is_selected(a, move.slot))
        (void)buf_append(&a->moves, bytes_of(&move, sizeof(move)));
}

static void note_key(struct archive *a, const struct logged_command *c, struct bytes key, enum event event)
{
    add_move(a, c, key, (struct move){ .slot = (uint16_t)key_slot(key), .event = event });
}

/* All marks of a job have the same text after their prefixes: NAME:RANGES. */
static void note_job(struct archive *a, const struct logged_command *c, struct bytes text, const char *prefix,
                     enum event event)
{
    size_t n = strlen(prefix);
    if (text.n < n || memcmp(text.p, prefix, n) != 0)
        return;
    struct bytes job = arena_printf(&a->arena, "%.*s", (int)(text.n - n), text.p + n);
    const char *colon = strchr(job.p, ':');
    uint8_t slots[SLOTS] = { 0 };
    if (!colon || !slot_ranges_parse(colon + 1, slots, 1))
        return;
    bool is_added = false;
    for (unsigned slot = 0; slot < SLOTS; slot++) {
        if (!slots[slot] || !is_selected(a, slot))
            continue;
        use_slot(a, c->file, slot, MARKED);
        if (!is_added)
            add_move(a, c, job, (struct move){ .ranges = colon + 1, .slot = (uint16_t)slot, .event = event });
        is_added = true;
    }
}

static bool begins_with_key(struct bytes name)
{
    static const char *const others[] = { "select", "flushall", "flushdb", "swapdb", "function", "xgroup", "bitop" };
    for (size_t i = 0; i < sizeof(others) / sizeof(*others); i++)
        if (bytes_is(name, others[i]))
            return false;
    return true;
}

static void note_write(struct archive *a, const struct logged_command *c, int argc, const struct bytes *argv)
{
    bool deletes = bytes_is(argv[0], "del") || bytes_is(argv[0], "unlink");
    if (c->time != a->f->o->transfer.until + !deletes || !begins_with_key(argv[0]))
        return;
    int step = deletes ? 1 : bytes_is(argv[0], "mset") ? 2 : argc;
    for (int i = 1; i < argc; i += step)
        use_slot(a, c->file, key_slot(argv[i]), deletes ? DELETED : WRITTEN_LATE);
}

void moving_keys_note(struct archive *a, struct logged_command *c, int argc, const struct bytes *argv)
{
    bool departs = c->follows_migrate && bytes_is(argv[0], "del");
    c->follows_migrate = false;
    if (argc < 2)
        return;
    if (bytes_is(argv[0], "ping")) {
        c->follows_migrate = bytes_is(argv[1], AOF_MOVE_KEYS);
        note_job(a, c, argv[1], AOF_MOVE_BEGUN, COPY_START);
        note_job(a, c, argv[1], AOF_MOVE_RECEIVED, ARRIVAL);
        note_job(a, c, argv[1], AOF_MOVE_SENT, DEPARTURE);
        return;
    }
    for (int i = 1; departs && i < argc; i++)
        note_key(a, c, argv[i], DEPARTURE);
    if (bytes_is(argv[0], "restore-asking"))
        note_key(a, c, argv[1], ARRIVAL);
    note_write(a, c, argc, argv);
}

/* ---- The decision ---- */

enum side { BEFORE_CUT, AFTER_CUT };

/* The events of one key or job. */
struct span {
    const struct move *first, *end;
};

static int by_id(const void *a, const void *b)
{
    const struct move *x = a, *y = b;
    return (x->id > y->id) - (x->id < y->id);
}

static bool is_event(const struct archive *a, const struct move *m, enum event event, enum side side)
{
    return m->event == event && (m->start < a->cuts[m->file].at ? BEFORE_CUT : AFTER_CUT) == side;
}

static int count(const struct archive *a, struct span moves, enum event event, enum side side)
{
    int n = 0;
    for (const struct move *m = moves.first; m < moves.end; m++)
        n += is_event(a, m, event, side);
    return n;
}

/* A key can move many times. A rewrite removes early marks, and a file that ends early lacks late ones, so a move is
 * split only if the marks are unbalanced on both sides of the cuts. */
static void refuse_split_move(struct archive *a, struct span moves)
{
    if (count(a, moves, DEPARTURE, BEFORE_CUT) <= count(a, moves, ARRIVAL, BEFORE_CUT) ||
        count(a, moves, ARRIVAL, AFTER_CUT) <= count(a, moves, DEPARTURE, AFTER_CUT))
        return;
    for (const struct move *from = moves.first; from < moves.end; from++) {
        for (const struct move *to = moves.first; to < moves.end; to++) {
            if (!is_event(a, from, DEPARTURE, BEFORE_CUT) || !is_event(a, to, ARRIVAL, AFTER_CUT) ||
                from->file == to->file)
                continue;
            a->has_moving_slot = true;
            (void)fleet_fail(a->f, "slot %u was moving at that time from %s to %s", from->slot,
                             a->cuts[from->file].name, a->cuts[to->file].name);
            return;
        }
    }
}

/* During a copy, the target's values may be partial, and the source still has all keys. With --until, no file is
 * skipped, so `files` and `cuts` have the same indexes. */
static void ignore_unfinished_copy(struct archive *a, struct span moves)
{
    if (!count(a, moves, DEPARTURE, AFTER_CUT) || !count(a, moves, ARRIVAL, AFTER_CUT))
        return;
    for (const struct move *m = moves.first; m < moves.end; m++)
        if (is_event(a, m, COPY_START, BEFORE_CUT))
            (void)slot_ranges_parse(m->ranges, a->files[m->file]->claims, CLAIM_NONE);
}

static bool has_unmarked_move(const struct archive *a, unsigned slot)
{
    for (int from = 0; from < a->cuts_n; from++) {
        uint8_t source = a->slot_uses[from] ? a->slot_uses[from][slot] : 0;
        for (int to = 0; (source & DELETED) && to < a->cuts_n; to++) {
            uint8_t target = a->slot_uses[to] && to != from ? a->slot_uses[to][slot] : 0;
            if ((target & WRITTEN_LATE) && !(source & target & MARKED))
                return true;
        }
    }
    return false;
}

bool moving_keys_check(struct archive *a)
{
    struct move *moves = (struct move *)(void *)a->moves.p;
    size_t n = a->moves.n / sizeof(*moves);
    if (n)
        qsort(moves, n, sizeof(*moves), by_id);
    for (size_t first = 0, end = 0; first < n && !fleet_error(a->f); first = end) {
        while (end < n && moves[end].id == moves[first].id)
            end++;
        struct span span = { moves + first, moves + end };
        refuse_split_move(a, span);
        ignore_unfinished_copy(a, span);
    }
    buf_done(&a->moves);
    unsigned slot = 0;
    while (slot < SLOTS && !(is_selected(a, slot) && has_unmarked_move(a, slot)))
        slot++;
    if (slot < SLOTS && !fleet_error(a->f))
        progress_warn("slot %u moved within a second of that time, and the files do not mark its migration. If its "
                      "masters' clocks differed, some keys may be missing or incomplete; an earlier time avoids that",
                      slot);
    return !a->has_moving_slot;
}
