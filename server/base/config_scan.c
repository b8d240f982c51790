/* See config_scan.h. */
#include "server/base/config_scan.h"

#include <ctype.h>
#include <errno.h>
#include <limits.h>

#include "common/memory/alloc.h"
#include "common/supervision.h"
#include "common/text.h"
#include "common/textfile.h"
#include "server/base/config_private.h"
#include "server/io.h"

enum {
    DEPTH_MAX = 32,
    INPUTS_MAX = 8192,
    WRITING_MS = 10000, /* A file that has not changed for this long is complete, however short it is. */
};

struct scanner {
    const struct config *config;
    struct config_scan *scan;
    const char *directory; /* A `dir` line changes what later relative paths mean. */
    const char *aclfile;
};

/* Where some lines come from. */
struct place {
    const char *file; /* NULL: the standard input or the command line */
    int depth;
    bool is_aclfile;
};

static void scan_file(struct scanner *, struct place);

/* The arrays have room up to the next power of two. */
static void *make_room(void *v, size_t n, size_t size)
{
    return (n & (n - 1)) == 0 ? mem_realloc(v, (n ? 2 * n : 1) * size) : v;
}

static void fail(struct scanner *s, const char *path, const char *why)
{
    if (!s->scan->error)
        s->scan->error = arena_printf(&s->scan->arena, "%s: %s", path ? path : "the command line", why).p;
}

/* ---- inputs ---- */

static int read_input(const char *path, bool is_pattern, struct buf *ret_text)
{
    *ret_text = BUF_INIT(BUF_UNLIMITED);
    if (is_pattern) {
        struct io_paths paths;
        io_glob(path, &paths);
        for (size_t i = 0; i < paths.n; i++)
            (void)buf_append(ret_text, bytes_of(paths.v[i], strlen(paths.v[i]) + 1));
        io_paths_done(&paths);
        return 0;
    }
    if (io_file_kind(path) == IO_FILE_PIPE)
        return -ESPIPE;
    int r = io_read_file(path, INT_MAX, ret_text);
    if (r < 0)
        *ret_text = BUF_INIT(BUF_UNLIMITED);
    else if (textfile_decode_commands(ret_text, NULL))
        r = -EILSEQ;
    return r;
}

static struct bytes add_input(struct scanner *s, const char *path, bool is_pattern)
{
    struct config_scan *scan = s->scan;
    struct buf read;
    int r = scan->inputs_n < INPUTS_MAX ? read_input(path, is_pattern, &read) : -EMFILE;
    struct bytes text = r == 0 && read.n ? arena_copy(&scan->arena, buf_bytes(&read)) : BYTES("");
    if (r != -EMFILE)
        buf_done(&read);
    if (r < 0) {
        fail(s, path, strerror(-r));
        return text;
    }
    scan->inputs = make_room(scan->inputs, scan->inputs_n, sizeof(*scan->inputs));
    scan->inputs[scan->inputs_n++] = (struct config_input){ path, is_pattern, text };
    return text;
}

bool config_scan_is_current(const struct config_scan *scan)
{
    bool is_current = !scan->error;
    for (const struct config_input *in = scan->inputs; is_current && in < scan->inputs + scan->inputs_n; in++) {
        struct buf text;
        is_current = read_input(in->path, in->is_pattern, &text) == 0 && bytes_eq(buf_bytes(&text), in->text);
        buf_done(&text);
    }
    return is_current;
}

static bool is_cut_short(struct bytes text, struct bytes earlier)
{
    if (text.n >= earlier.n)
        return false;
    if (!text.n)
        return true;
    bool is_prefix = memcmp(text.p, earlier.p, text.n) == 0;
    if (text.p[text.n - 1] != '\n') /* It ends within a line, unless it is always saved that way. */
        return is_prefix || earlier.p[earlier.n - 1] == '\n';
    /* A file that lacks only its last line has more likely been edited. */
    return is_prefix && memchr(earlier.p + text.n, '\n', earlier.n - text.n - 1);
}

const char *config_scan_find_cut(const struct config_scan *scan, const struct config_scan *earlier, msec_t now_unix_ms)
{
    for (const struct config_input *in = scan->inputs; in < scan->inputs + scan->inputs_n; in++) {
        for (const struct config_input *old = earlier->inputs; old < earlier->inputs + earlier->inputs_n; old++) {
            if (in->is_pattern || old->is_pattern || strcmp(in->path, old->path) != 0)
                continue;
            msec_t at;
            if (is_cut_short(in->text, old->text) && io_file_modified(in->path, &at) == 0 && at <= now_unix_ms &&
                now_unix_ms - at < WRITING_MS)
                return in->path;
        }
    }
    return NULL;
}

/* ---- lines ---- */

static const char *anchor(struct scanner *s, struct bytes path)
{
    bool is_absolute = path.n && path.p[0] == '/';
    return arena_printf(&s->scan->arena, "%s%s%.*s", is_absolute ? "" : s->directory, is_absolute ? "" : "/",
                        (int)path.n, path.p)
        .p;
}

/* An aclfile has no quotes. */
static void split_at_blanks(struct bytes line, struct arena *arena, struct bytes **ret_words, size_t *ret_n)
{
    *ret_words = NULL;
    for (int pass = 0; pass < 2; pass++) {
        *ret_words = pass ? arena_array(arena, *ret_n, sizeof(**ret_words)) : NULL;
        *ret_n = 0;
        for (size_t i = 0, begin = 0; i <= line.n; i++) {
            if (i < line.n && !isspace((unsigned char)line.p[i]))
                continue;
            if (i > begin && pass)
                (*ret_words)[*ret_n] = bytes_of(line.p + begin, i - begin);
            *ret_n += i > begin;
            begin = i + 1;
        }
    }
}

/* NOLINTNEXTLINE(misc-no-recursion): DEPTH_MAX limits it. */
static void scan_include(struct scanner *s, struct place from, struct bytes pattern)
{
    if (from.depth >= DEPTH_MAX) {
        fail(s, from.file, "files include each other");
        return;
    }
    struct bytes paths = add_input(s, anchor(s, pattern), true);
    for (const char *path = paths.p; path < paths.p + paths.n && !s->scan->error; path += strlen(path) + 1)
        scan_file(s, (struct place){ .file = path, .depth = from.depth + 1 });
}

/* NOLINTNEXTLINE(misc-no-recursion) */
static void scan_line(struct scanner *s, struct place from, int number, struct bytes line)
{
    struct config_scan *scan = s->scan;
    struct bytes *argv = NULL;
    size_t argc = 0;
    if (from.is_aclfile)
        split_at_blanks(line, &scan->arena, &argv, &argc);
    else if (!text_split(line, &scan->arena, &argv, &argc))
        fail(s, from.file, "a line has unbalanced quotes");
    if (!argc || argc > INT_MAX || scan->error)
        return;
    if (from.is_aclfile && (argc < 2 || !bytes_is(argv[0], "user"))) {
        fail(s, from.file, "a line does not define a user");
        return;
    }
    if (argc == 2 && bytes_is(argv[0], "include")) {
        scan_include(s, from, argv[1]);
        return;
    }
    if (argc == 2 && bytes_is(argv[0], "dir"))
        s->directory = anchor(s, argv[1]);
    if (argc == 2 && bytes_is(argv[0], "aclfile"))
        s->aclfile = argv[1].n ? arena_printf(&scan->arena, "%.*s", (int)argv[1].n, argv[1].p).p : NULL;
    scan->lines = make_room(scan->lines, scan->lines_n, sizeof(*scan->lines));
    scan->lines[scan->lines_n++] =
        (struct config_line){ from.file, from.file ? number : 0, (int)argc,
                              argv,      from.depth > 0,         from.file && from.depth == 0 };
}

/* NOLINTNEXTLINE(misc-no-recursion) */
static void scan_text(struct scanner *s, struct place from, struct bytes text)
{
    for (int number = 1; text.n && !s->scan->error; number++) {
        const char *end = memchr(text.p, '\n', text.n);
        struct bytes line = bytes_of(text.p, end ? (size_t)(end - text.p) : text.n);
        text = bytes_of(text.p + line.n + (end != NULL), text.n - line.n - (end != NULL));
        while (line.n && isspace((unsigned char)line.p[0]))
            line = bytes_of(line.p + 1, line.n - 1);
        if (line.n && line.p[0] != '#')
            scan_line(s, from, number, line);
    }
}

/* NOLINTNEXTLINE(misc-no-recursion) */
static void scan_file(struct scanner *s, struct place from)
{
    for (const struct config_pipe *pipe = s->config->pipes; pipe; pipe = pipe->next) {
        if (strcmp(pipe->path, from.file) == 0) {
            scan_text(s, from, pipe->text);
            return;
        }
    }
    scan_text(s, from, add_input(s, from.file, false));
}

/* The main file of a node of `ouro-slots serve` has every change at run time, until the whole cluster starts again. */
static void scan_saved_file(struct scanner *s)
{
    const char *path = anchor(s, bytes_of_str(s->config->saved_file));
    (void)add_input(s, arena_printf(&s->scan->arena, "%s*", path).p, true); /* It may appear later. */
    if (io_file_kind(path) == IO_FILE_REGULAR)
        scan_file(s, (struct place){ .file = path });
    else
        scan_include(s, (struct place){ .file = path }, BYTES(GENERATED));
}

struct config_scan *config_scan_new(const struct config *c)
{
    struct config_scan *scan = mem_zalloc(sizeof(*scan));
    struct scanner s = { .config = c, .scan = scan, .directory = c->start_directory ? c->start_directory : "." };
    if (c->saved_file)
        scan_saved_file(&s);
    else if (c->file)
        scan_file(&s, (struct place){ .file = c->file });
    scan_text(&s, (struct place){ 0 }, c->arguments);
    if (s.aclfile) /* A relative path is in the working directory, where ACL LOAD looks too. */
        scan_file(&s, (struct place){ .file = s.aclfile, .is_aclfile = true });
    return scan;
}

void config_scan_free(struct config_scan *scan)
{
    if (!scan)
        return;
    mem_free(scan->lines);
    mem_free(scan->inputs);
    arena_done(&scan->arena);
    mem_free(scan);
}

/* ---- values ---- */

/* Only the directive's own parser knows its canonical form, so the lines are stored in its place for a moment. */
bool config_scan_value(const struct config_scan *scan, struct config *c, const struct config_row *row,
                       struct buf *ret_value, const struct config_line **ret_last)
{
    struct config_entry *live = config_entry_find(c, bytes_of_str(row->name), NULL);
    struct config_entry e = *live;
    struct buf before = BUF_INIT(BUF_UNLIMITED);
    bool is_valid = true;
    config_entry_text(live, &before);
    config_entry_restore(live, bytes_of_str(live->default_text ? live->default_text : ""));
    e.seen = e.in_include = false;
    *ret_last = NULL;
    for (const struct config_line *l = scan->lines; is_valid && l < scan->lines + scan->lines_n; l++) {
        if (!bytes_is(l->argv[0], row->name) && !(row->alias && bytes_is(l->argv[0], row->alias)))
            continue;
        const char *error = NULL;
        is_valid = config_entry_take_line(&e, l->in_include, (size_t)l->argc, l->argv, &error) == 0;
        *ret_last = l;
    }
    config_entry_text(live, ret_value);
    config_entry_restore(live, buf_bytes(&before));
    buf_done(&before);
    return is_valid;
}
