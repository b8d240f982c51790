/* The manifest of a backup (see archive.h). docs/protocols/files.md describes the format. */
#include <inttypes.h>

#include "archive.h"
#include "common/crc64.h"
#include "common/text.h"
#include "entries.h"

enum { SHARD_WORDS = 14 };

/* Earlier releases refuse this version, and so cannot take a partial backup for a complete one. */
#define PARTIAL_VERSION "1-partial"

static void put_slots(struct buf *text, const struct archive_file *file, const char *name, enum claim claim)
{
    (void)buf_printf(text, " %s \"", name);
    slot_ranges_format(text, file->claims, (uint8_t)claim);
    (void)buf_append_char(text, '"');
}

static void put_items(struct buf *text, const char *kind, const struct keyset *set)
{
    for (size_t i = 0; i < set->n; i++)
        keyset_format_item(&set->items[i], kind, text);
}

void manifest_format(const struct archive *a, struct buf *ret_text)
{
    (void)buf_printf(ret_text, "ouro-backup %s\ntime %" PRId64 "\nkeys %" PRIu64 "\n",
                     a->is_partial ? PARTIAL_VERSION : "1", a->time, a->keys);
    for (size_t i = 0; i < a->identity.n; i++)
        keyset_format_item(&a->identity.items[i], "id", ret_text);
    for (int i = 0; i < a->n; i++) {
        const struct archive_file *file = a->files[i];
        (void)buf_printf(ret_text, "shard %s master %s bytes %" PRIu64 " crc64 %" PRIu64 " keys %" PRIu64,
                         strrchr(file->path, '/') + 1, file->origin, file->size, file->checksum, file->keys);
        put_slots(ret_text, file, "slots", CLAIM_OWNED);
        put_slots(ret_text, file, "importing", CLAIM_IMPORTING);
        (void)buf_append_char(ret_text, '\n');
    }
    put_items(ret_text, "user", &a->users);
    entries_format(&a->entries, ret_text);
    put_items(ret_text, "library", &a->libraries);
    (void)buf_printf(ret_text, "end %" PRIu64 "\n", crc64(0, buf_bytes(ret_text)));
}

static const char *string_of(struct archive *a, struct bytes word)
{
    return arena_printf(&a->arena, "%.*s", (int)word.n, word.p).p;
}

static bool read_shard(struct archive *a, const char *directory, const struct bytes *words)
{
    const char *name = string_of(a, words[1]);
    struct archive_file *file = strchr(name, '/') ? NULL : archive_add_file(a, archive_path(a, directory, name));
    if (!file)
        return false;
    file->measured = true;
    memset(file->claims, CLAIM_NONE, SLOTS);
    return num_parse_u64(words[5], &file->size) && num_parse_u64(words[7], &file->checksum) &&
           num_parse_u64(words[9], &file->keys) &&
           slot_ranges_parse(string_of(a, words[11]), file->claims, CLAIM_OWNED) &&
           slot_ranges_parse(string_of(a, words[13]), file->claims, CLAIM_IMPORTING);
}

/* Other lines are only informative. The libraries are restored from the RDB files. */
static bool read_line(struct archive *a, const char *directory, const struct bytes *words, size_t n)
{
    if (bytes_is(words[0], "shard"))
        return n >= SHARD_WORDS && read_shard(a, directory, words);
    if (bytes_is(words[0], "time"))
        return num_parse_i64(words[1], &a->time);
    if (bytes_is(words[0], "id"))
        (void)keyset_add(&a->identity, 0, words[1]);
    if (bytes_is(words[0], "user") && n >= 3)
        keyset_add(&a->users, 0, words[1])->text = arena_copy(&a->arena, words[2]);
    entries_parse_line(words, n, &a->entries);
    return true;
}

static bool read_lines(struct archive *a, const char *directory, char *text)
{
    uint64_t crc = 0, stated;
    char *rest;
    for (char *line = strtok_r(text, "\r\n", &rest); line; line = strtok_r(NULL, "\r\n", &rest)) {
        struct bytes *words;
        size_t n;
        if (!text_split(bytes_of_str(line), &a->arena, &words, &n) || n < 2)
            return false;
        a->is_partial |= bytes_is(words[0], "ouro-backup") && bytes_is(words[1], PARTIAL_VERSION);
        if (bytes_is(words[0], "ouro-backup") && !bytes_is(words[1], "1") && !a->is_partial)
            return fleet_fail(a->f, "the backup %s has format version %.20s, which needs a newer ouro-slots", directory,
                              string_of(a, words[1]));
        if (bytes_is(words[0], "end"))
            return a->n && num_parse_u64(words[1], &stated) && stated == crc;
        if (!read_line(a, directory, words, n))
            return false;
        crc = crc64(crc64(crc, bytes_of_str(line)), BYTES("\n"));
    }
    return false;
}

int manifest_missing_slots(const struct archive *a, uint8_t ret_missing[SLOTS])
{
    int n = 0;
    for (int s = 0; s < SLOTS; s++) {
        ret_missing[s] = a->is_partial;
        for (int i = 0; ret_missing[s] && i < a->n; i++)
            ret_missing[s] = a->files[i]->claims[s] != CLAIM_OWNED;
        n += ret_missing[s];
    }
    return n;
}

bool manifest_read(struct archive *a, const char *directory)
{
    const char *path = archive_path(a, directory, MANIFEST_NAME);
    struct buf text;
    a->is_backup = archive_read_text(a, path, &text) && buf_cstr(&text) && read_lines(a, directory, text.p);
    buf_done(&text);
    return a->is_backup || fleet_fail(a->f, "%s is truncated or damaged", path);
}
