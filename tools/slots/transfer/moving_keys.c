/* Finds keys that --until would lose because the clocks of a slot's old and new masters differed (see archive.h).
 *
 * Such a key leaves one append-only file in the requested second, and some of it arrives in another in the next. The
 * files do not mark the commands of a migration, and clients can leave the same pattern. The restore therefore fails
 * only if the commands have the form of a copy (server/snapshot/value_copy.c). Other cases get a warning. */
#include "archive.h"
#include "common/keyslot.h"

enum { PIECE_ARGS = 256, PIECE_BYTES = 16 * 1024 };
enum { RESTORED = -1 }; /* In place of a file. That item's `number` says whether the walk has found the key. */

/* The bits of `number` in `moving_keys`, where `db` is the file. "Late" means in the second after --until. */
enum {
    DELETED = 1,  /* The last command deleted the key in the requested second. */
    UNLINKED = 2, /* That command was UNLINK, as after an atomic migration. */
    WRITTEN = 4,
    AWAITS_PIECE = 8, /* The last piece was full. */
    LATE_WRITE = 16,
    LATE_PIECE = 32,
    LATE_STRING = 64, /* These two describe the first write. */
    LATE_DUMP = 128,
};

static bool is_full_piece(int argc, const struct bytes *argv)
{
    size_t size = 0;
    for (int i = 2; i < argc; i++)
        size += argv[i].n + (size_t)snprintf(NULL, 0, "$%zu\r\n\r\n", argv[i].n);
    return argc - 2 >= PIECE_ARGS || size >= PIECE_BYTES;
}

/* A string that has expired since then cannot be lost. */
static int kind_of_late_copy(int argc, const struct bytes *argv)
{
    int64_t expire;
    if (bytes_is(argv[0], "restore") || bytes_is(argv[0], "restore-asking"))
        return LATE_DUMP;
    bool lives = bytes_is(argv[0], "set") && argc == 5 && num_parse_i64(argv[4], &expire) && expire > wall_ms();
    return lives || bytes_is(argv[0], "mset") ? LATE_STRING : 0;
}

static int64_t after_write(int64_t state, bool is_late, int argc, const struct bytes *argv)
{
    struct bytes name = argv[0];
    bool is_piece = bytes_is(name, "xsetid"); /* It follows the last entry of a stream. */
    if (bytes_is(name, "rpush") || bytes_is(name, "hset") || bytes_is(name, "sadd") || bytes_is(name, "zadd") ||
        bytes_is(name, "setrange")) {
        bool is_full = is_full_piece(argc, argv);
        is_piece = is_full || (state & AWAITS_PIECE);
        state = is_full ? state | AWAITS_PIECE : state & ~AWAITS_PIECE;
    }
    if (is_late)
        state |= LATE_WRITE | (is_piece ? LATE_PIECE : 0) | (state & WRITTEN ? 0 : kind_of_late_copy(argc, argv));
    return state | WRITTEN;
}

void moving_keys_note_write(struct archive *a, int file, int64_t time, int argc, const struct bytes *argv)
{
    int64_t until = a->f->o->transfer.until;
    if (time < until - 1 || time > until + 1)
        return;
    bool unlinks = bytes_is(argv[0], "unlink"), deletes = unlinks || bytes_is(argv[0], "del");
    int step = deletes ? 1 : bytes_is(argv[0], "mset") ? 2 : argc;
    for (int i = 1; i < argc; i += step) {
        int64_t *state = &keyset_add(&a->moving_keys, file, argv[i])->number;
        *state &= ~(DELETED | UNLINKED);
        if (!deletes) {
            *state = after_write(*state, time > until, argc, argv);
        } else if (time == until) {
            *state = WRITTEN | DELETED | (unlinks ? UNLINKED : 0);
            (void)keyset_add(&a->moving_keys, RESTORED, argv[i]);
        }
    }
}

void moving_keys_note_restored(struct archive *a, struct bytes key)
{
    struct keyset_item *item = keyset_find(&a->moving_keys, RESTORED, key);
    if (item)
        item->number = true;
}

/* Returns true if another file has a late write to the deleted key. */
static bool check_deleted_key(struct archive *a, const struct keyset_item *from)
{
    int evidence = LATE_PIECE | LATE_STRING | LATE_DUMP;
    if (keyset_find(&a->moving_keys, RESTORED, from->key)->number)
        evidence &= LATE_PIECE;
    if (!(from->number & UNLINKED))
        evidence &= LATE_DUMP; /* MIGRATE deletes with DEL. */
    for (int file = 0; file < a->cuts_n; file++) {
        const struct keyset_item *to = keyset_find(&a->moving_keys, file, from->key);
        if (!to || file == from->db || !(to->number & LATE_WRITE))
            continue;
        a->has_moving_slot = to->number & evidence;
        if (a->has_moving_slot)
            (void)fleet_fail(a->f, "slot %u was moving at that time from %s to %s", key_slot(from->key),
                             a->cuts[from->db].name, a->cuts[file].name);
        return true;
    }
    return false;
}

bool moving_keys_check(struct archive *a)
{
    const struct keyset_item *doubtful = NULL;
    for (size_t i = 0; i < a->moving_keys.n && !fleet_error(a->f); i++) {
        const struct keyset_item *item = &a->moving_keys.items[i];
        if (item->db != RESTORED && (item->number & DELETED) && (!a->selected || a->selected[key_slot(item->key)]) &&
            check_deleted_key(a, item))
            doubtful = item;
    }
    if (doubtful && !fleet_error(a->f))
        progress_warn("slot %u moved within a second of that time. If its masters' clocks differed, some keys or TTLs "
                      "may be incomplete; an earlier time avoids that",
                      key_slot(doubtful->key));
    keyset_clear(&a->moving_keys);
    return !fleet_error(a->f);
}
