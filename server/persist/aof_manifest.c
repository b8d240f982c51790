/* See aof_manifest.h. */
#include "server/persist/aof_manifest.h"

#include <errno.h>
#include <inttypes.h>

#include "common/memory/alloc.h"
#include "common/arena.h"
#include "common/num.h"
#include "common/text.h"

enum { LINE_MAX_BYTES = 1024 };

void aof_manifest_done(struct aof_manifest *m)
{
    for (size_t i = 0; i < m->n; i++)
        mem_free(m->files[i].name);
    mem_free(m->files);
    *m = (struct aof_manifest){ 0 };
}

static void add(struct aof_manifest *m, size_t at, const char *name, int64_t seq, enum aof_type type)
{
    m->files = mem_realloc(m->files, (m->n + 1) * sizeof(*m->files));
    memmove(&m->files[at + 1], &m->files[at], (m->n - at) * sizeof(*m->files));
    m->files[at] = (struct aof_file){ mem_strdup(name), seq, type };
    m->n++;
}

/* ---- text ---- */

/* "file" name "seq" number "type" letter, in any order. NULL, or what is wrong. */
static const char *read_words(const struct bytes *words, size_t n, struct aof_file *ret_file)
{
    static const char invalid[] = "Invalid AOF manifest file format";
    struct bytes name = BYTES(""), type = BYTES("");
    ret_file->seq = 0;
    if (n < 6 || n % 2)
        return invalid;
    for (size_t i = 0; i < n; i += 2) {
        if (bytes_is(words[i], "file"))
            name = words[i + 1];
        else if (bytes_is(words[i], "type"))
            type = words[i + 1];
        else if (bytes_is(words[i], "seq") && !num_parse_i64(words[i + 1], &ret_file->seq))
            return invalid;
    }
    if (!name.n || !type.n || ret_file->seq < 1)
        return invalid;
    if (memchr(name.p, '/', name.n) || memchr(name.p, '\0', name.n))
        return "File can't be a path, just a filename";
    if (!memchr("bih", type.p[0], 3))
        return "Unknown AOF file type";
    ret_file->type = (enum aof_type)type.p[0];
    ret_file->name = mem_text(name.p, name.n);
    return NULL;
}

static const char *read_line(struct aof_manifest *m, struct bytes line, struct arena *a)
{
    struct bytes *words;
    size_t n;
    if (line.n > LINE_MAX_BYTES)
        return "The AOF manifest file contains too long line";
    if (line.n && line.p[0] == '#')
        return NULL;
    if (!text_split(line, a, &words, &n) || n == 0)
        return "Invalid AOF manifest file format";
    struct aof_file f;
    const char *why = read_words(words, n, &f);
    if (why)
        return why;
    const struct aof_file *last = f.type == AOF_INCR ? aof_manifest_last(m) : NULL;
    if (f.type == AOF_BASE && aof_manifest_base(m))
        why = "Found duplicate base file information";
    else if (last && f.seq <= last->seq)
        why = "Found a non-monotonic sequence number";
    else
        add(m, f.type == AOF_BASE ? 0 : m->n, f.name, f.seq, f.type);
    mem_free(f.name);
    return why;
}

int aof_manifest_read(struct bytes text, struct aof_manifest *ret_manifest, struct buf *ret_error)
{
    struct aof_manifest m = { 0 };
    struct arena a;
    const char *why = text.n ? NULL : "Found an empty AOF manifest";
    int at = 0;
    struct bytes line = BYTES("");
    arena_init(&a);
    while (text.n && !why) {
        const char *end = memchr(text.p, '\n', text.n);
        line = bytes_of(text.p, end ? (size_t)(end - text.p) : text.n);
        text = bytes_of(line.p + line.n + (end != NULL), text.n - line.n - (end != NULL));
        at++;
        why = end ? read_line(&m, line, &a) : "The AOF manifest file contains too long line";
    }
    arena_done(&a);
    if (!why) {
        *ret_manifest = m;
        return 0;
    }
    (void)buf_printf(ret_error, "%s, at line %d: '%.*s'", why, at, line.n < 128 ? (int)line.n : 128, line.p);
    aof_manifest_done(&m);
    return -EINVAL;
}

void aof_manifest_write(const struct aof_manifest *m, struct buf *b)
{
    for (size_t i = 0; i < m->n; i++) {
        const struct aof_file *f = &m->files[i];
        (void)buf_append_str(b, "file ");
        if (strpbrk(f->name, " '\"\\\t"))
            (void)text_quote(b, bytes_of_str(f->name));
        else
            (void)buf_append_str(b, f->name);
        (void)buf_printf(b, " seq %" PRId64 " type %c\n", f->seq, f->type);
    }
}

/* ---- files ---- */

static const struct aof_file *last_of(const struct aof_manifest *m, enum aof_type type)
{
    for (size_t i = m->n; i-- > 0;)
        if (m->files[i].type == type)
            return &m->files[i];
    return NULL;
}

const struct aof_file *aof_manifest_base(const struct aof_manifest *m)
{
    return last_of(m, AOF_BASE);
}

const struct aof_file *aof_manifest_last(const struct aof_manifest *m)
{
    return last_of(m, AOF_INCR);
}

int64_t aof_manifest_next(const struct aof_manifest *m, enum aof_type type)
{
    const struct aof_file *f = last_of(m, type);
    return f ? f->seq + 1 : 1;
}

void aof_manifest_add_incr(struct aof_manifest *m, const char *name, int64_t seq)
{
    add(m, m->n, name, seq, AOF_INCR);
}

/* The files of a type whose numbers are in the range: copies go behind what `to` has. */
static void copy(struct aof_manifest *to, const struct aof_manifest *from, enum aof_type type, int64_t seq_min,
                 int64_t seq_max, enum aof_type becomes)
{
    for (size_t i = 0; i < from->n; i++) {
        const struct aof_file *f = &from->files[i];
        if (f->type == type && f->seq >= seq_min && f->seq < seq_max)
            add(to, to->n, f->name, f->seq, becomes);
    }
}

void aof_manifest_replace_base(struct aof_manifest *m, const char *name, int64_t seq, int64_t first_incr)
{
    struct aof_manifest new = { 0 };
    add(&new, 0, name, seq, AOF_BASE);
    copy(&new, m, AOF_INCR, 0, first_incr, AOF_HISTORY);
    copy(&new, m, AOF_BASE, 0, INT64_MAX, AOF_HISTORY);
    copy(&new, m, AOF_HISTORY, 0, INT64_MAX, AOF_HISTORY);
    copy(&new, m, AOF_INCR, first_incr, INT64_MAX, AOF_INCR);
    aof_manifest_done(m);
    *m = new;
}

void aof_manifest_forget_history(struct aof_manifest *m)
{
    struct aof_manifest new = { 0 };
    copy(&new, m, AOF_BASE, 0, INT64_MAX, AOF_BASE);
    copy(&new, m, AOF_INCR, 0, INT64_MAX, AOF_INCR);
    aof_manifest_done(m);
    *m = new;
}
