/* See witness_file.h. */
#include "server/disk/witness_file.h"

#include <errno.h>

#include "common/log.h"
#include "common/memory/alloc.h"
#include "common/textfile.h"
#include "server/disk/marked_file.h"
#include "server/io.h"

#define LABEL "witness"

enum { FILE_MAX = 16 << 20 };

struct witness_file {
    struct witness *witness;
    struct buf path;   /* It is absolute, because CONFIG SET dir would leave a file behind that lacks later votes. */
    uint64_t saved_id; /* the witness ID that a restart may find */
};

/* Returns NULL, or why the witness cannot keep its ID. */
static const char *restore(struct witness_file *f, struct buf *text)
{
    const char *first_end = textfile_decode(text) || !text->n ? NULL : memchr(text->p, '\n', text->n);
    bool copied = !marked_file_is_original(buf_cstr(&f->path), LABEL, buf_bytes(text));
    if (first_end)
        buf_consume(text, (size_t)(first_end + 1 - text->p));
    if (!first_end || !witness_restore(f->witness, buf_bytes(text), copied))
        return "it is damaged";
    f->saved_id = copied ? 0 : f->witness->id;
    return copied ? "it is a copy or is out of date" : NULL;
}

struct witness_file *witness_file_open(const char *config_path, struct witness *witness)
{
    struct witness_file *f = mem_alloc(sizeof(*f));
    *f = (struct witness_file){ .witness = witness, .path = BUF_INIT(BUF_UNLIMITED) };
    if (config_path[0] != '/' && io_getcwd(&f->path) == 0)
        (void)buf_append_char(&f->path, '/');
    (void)buf_printf(&f->path, "%s.witness", config_path);
    struct buf text;
    int r = io_read_file(buf_cstr(&f->path), FILE_MAX, &text);
    const char *cause = r < 0 ? strerror(-r) : restore(f, &text);
    if (r >= 0)
        buf_done(&text);
    if (cause && r != -ENOENT)
        log_warning("Strong mode: can't use the votes in %s (%s). This node starts as a new witness.",
                    buf_cstr(&f->path), cause);
    return f;
}

void witness_file_free(struct witness_file *f)
{
    if (f)
        buf_done(&f->path);
    mem_free(f);
}

/* A witness with a full disk keeps voting, provided that a restart cannot bring its ID back. */
void witness_file_flush(struct witness_file *f)
{
    if (!f->witness->unsaved)
        return;
    const char *path = buf_cstr(&f->path);
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    witness_format(f->witness, &text);
    int r = marked_file_replace(path, LABEL, buf_bytes(&text));
    buf_done(&text);
    if (r == 0) {
        f->saved_id = f->witness->id;
        witness_saved(f->witness, WITNESS_SAVED);
        return;
    }
    log_warning("Strong mode: can't save %s (%s). This witness will lose its votes when it restarts.", path,
                strerror(-r));
    bool outdated = r == -EIO || (f->saved_id == f->witness->id && !marked_file_revoke(path));
    f->saved_id = 0;
    witness_saved(f->witness, outdated ? WITNESS_OUTDATED : WITNESS_NOT_SAVED);
}
