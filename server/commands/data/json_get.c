/* JSON.GET and JSON.MGET, which reply with JSON text. */
#include "common/arena.h"
#include "server/commands/data/json_cmd.h"

struct layout {
    struct bytes indent, newline, space;
};

static void put_break(const struct layout *l, size_t depth, struct doc_text *out)
{
    doc_put(out, l->newline);
    for (size_t i = 0; i < depth && l->indent.n; i++)
        doc_put(out, l->indent);
}

static void put_laid_out(struct bytes text, const struct layout *l, struct doc_text *out)
{
    size_t depth = 0;
    for (size_t at = 0, n; at < text.n && !out->failed; at += n) {
        char ch = text.p[at];
        bool is_empty = doc_is_container(ch) && text.p[at + 1] == ch + 2; /* [] or {} */
        n = ch == '"' ? doc_skip(bytes_of(text.p + at, text.n - at), 0) : 1u + is_empty;
        if (ch == ']' || ch == '}')
            put_break(l, --depth, out);
        doc_put(out, bytes_of(text.p + at, n));
        if (ch == ':')
            doc_put(out, l->space);
        else if (ch == ',' || (doc_is_container(ch) && !is_empty))
            put_break(l, ch == ',' ? depth : ++depth, out);
    }
}

/* The limit leaves room for a document that was loaded although it is above proto-max-bulk-len. */
static struct doc_text new_reply(const struct call *c, const struct entry *e)
{
    return DOC_TEXT(call_bulk_max(c) + entry_string_len(e));
}

static const char no_match[] = "Path does not exist";

/* Appends the array of matches, or only the first match. Returns an error or NULL. `ret_work` may be NULL. */
static const char *put_matches(struct call *c, const struct entry *e, const struct doc_path *path, bool as_array,
                               struct doc_text *out, int64_t *ret_work)
{
    struct doc_query q;
    json_begin_query(c, &q, json_text_of(e));
    if (doc_match(&q, path, NULL) && !as_array && q.matches.n == 0)
        (void)doc_fail(&q, no_match);
    if (!q.error && q.matches.n)
        (void)buf_reserve(&out->buf, doc_value(q.text, q.matches.v[0]).n + 2);
    doc_put(out, bytes_of("[", as_array));
    for (size_t i = 0; !q.error && i < (as_array ? q.matches.n : 1); i++) {
        doc_put(out, bytes_of(",", i > 0));
        doc_put(out, doc_value(q.text, q.matches.v[i]));
    }
    doc_put(out, bytes_of("]", as_array));
    if (ret_work)
        *ret_work = q.work_done;
    doc_query_done(&q);
    return q.error ? q.error : out->failed ? doc_too_large : NULL;
}

/* Appends an object with a member for each distinct path. The paths are valid. */
static const char *put_object(struct call *c, const struct entry *e, const struct bytes *paths, size_t n, bool as_array,
                              struct doc_text *out)
{
    struct doc_text quoted = DOC_TEXT(DOC_BYTES_MAX);
    struct doc_node *members = arena_array(c->arena, n, sizeof(*members));
    for (size_t i = 0; i < n; i++) {
        members[i].name = (uint32_t)quoted.buf.n;
        doc_put_string(&quoted, paths[i]);
        members[i].start = (uint32_t)quoted.buf.n + 1;
    }
    struct json_budget budget = { .input_bytes = entry_string_len(e) };
    struct doc_names names = { 0 };
    bool ok = !quoted.failed && doc_names_init(&names, buf_bytes(&quoted.buf), members, n);
    const char *error = ok ? NULL : doc_too_large;
    for (size_t i = 0; i < n && !error; i++) {
        if (doc_names_find(&names, doc_name(names.text, members[i])) < i)
            continue;
        doc_put_char(out, i ? ',' : '{');
        doc_put(out, doc_name(names.text, members[i]));
        doc_put_char(out, ':');
        struct arena_mark mark = arena_mark(c->arena);
        struct doc_path path;
        int64_t work = 0;
        error = doc_path_parse(paths[i], c->arena, &path);
        error = error ? error : put_matches(c, e, &path, as_array, out, &work);
        error = error ? error : json_charge(c, &budget, work);
        arena_release(c->arena, mark);
    }
    doc_put_char(out, '}');
    doc_names_done(&names);
    buf_done(&quoted.buf);
    return error;
}

static void reply_text(struct call *c, const char *error, struct doc_text *take, const struct layout *l)
{
    if (!error && !take->failed && (l->indent.n || l->newline.n || l->space.n)) {
        struct doc_text laid_out = DOC_TEXT(take->buf.max);
        put_laid_out(buf_bytes(&take->buf), l, &laid_out);
        buf_done(&take->buf);
        *take = laid_out;
    }
    if (error || take->failed)
        resp_errorf(c->w, "ERR %s", error ? error : doc_too_large);
    else if (call_could_have(c, take->buf.n))
        reply_bulk(c, buf_bytes(&take->buf));
    buf_done(&take->buf);
}

/* Options and paths can come in any order. Returns the number of paths, or -1 after an error reply. */
static int read_arguments(struct call *c, struct layout *l, struct bytes *paths)
{
    int n = 0;
    for (int i = 2; i < c->argc; i++) {
        struct bytes *text = arg_is(c, i, "indent")    ? &l->indent
                             : arg_is(c, i, "newline") ? &l->newline
                             : arg_is(c, i, "space")   ? &l->space
                                                       : NULL;
        if (arg_is(c, i, "format")) {
            reply_error(c, "ERR the FORMAT option is not supported");
            return -1;
        }
        if (text && ++i == c->argc) {
            reply_arity_error(c);
            return -1;
        }
        if (text)
            *text = c->argv[i];
        else if (!arg_is(c, i, "noescape"))
            paths[n++] = c->argv[i];
    }
    return n;
}

static void cmd_json_get(struct call *c)
{
    struct layout layout = { 0 };
    struct bytes *paths = arena_array(c->arena, (size_t)c->argc, sizeof(*paths));
    struct doc_path path = { .is_legacy = true };
    struct entry *e;
    bool as_array = false;
    int n = read_arguments(c, &layout, paths);
    for (int i = 0; i < n; i++) {
        struct arena_mark mark = arena_mark(c->arena);
        if (!json_parse_path(c, paths[i], &path))
            return;
        as_array |= !path.is_legacy;
        if (n > 1)
            arena_release(c->arena, mark);
    }
    if (n < 0 || !json_find_key(c, c->argv[1], &e))
        return;
    if (!e) {
        reply_null(c);
    } else if (c->argc <= 3 && !path.steps && !as_array) {
        if (entry_blob(e))
            resp_bulk_blob(c->w, entry_blob(e));
        else
            reply_bulk(c, json_text_of(e));
    } else {
        struct doc_text out = new_reply(c, e);
        const char *error = n > 1 ? put_object(c, e, paths, (size_t)n, as_array, &out)
                                  : put_matches(c, e, &path, as_array, &out, NULL);
        reply_text(c, error, &out, &layout);
    }
}

/* As in Redis, an invalid path gives nulls instead of an error. */
static void cmd_json_mget(struct call *c)
{
    struct doc_path path;
    bool is_valid = !doc_path_parse(c->argv[c->argc - 1], c->arena, &path);
    reply_array(c, c->argc - 2);
    for (int i = 1; i < c->argc - 1; i++) {
        const struct entry *e = ks_read(c->db, c->argv[i]);
        if (!is_valid || !e || entry_type(e) != TYPE_JSON) {
            reply_null(c);
            continue;
        }
        struct doc_text out = new_reply(c, e);
        const char *error = put_matches(c, e, &path, !path.is_legacy, &out, NULL);
        if (error == no_match)
            reply_null(c);
        else
            reply_text(c, error, &out, &(struct layout){ 0 });
        buf_done(&out.buf);
    }
}

const struct command json_get_commands[] = {
    { "json.get", cmd_json_get, -2, JSON_READS, KEY_1, NULL },
    { "json.mget", cmd_json_mget, -3, JSON_READS, KEYS_AT(1, -2, 1), NULL, ROUTING_SPLIT, MERGE_BY_KEY },
    COMMANDS_END,
};
