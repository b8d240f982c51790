/* XADD, XTRIM and XSETID: what moves the ends of a stream. */
#include "server/commands/data/stream.h"

#include "common/arena.h"
#include "common/num.h"

/* ---- effects ---- */

/* What MINID leaves: of a stream that it has emptied, nothing. */
static struct stream_id first_left(const struct stream *s)
{
    return s->length ? s->first : STREAM_ID_MAX;
}

static bool is_in(struct option_span words, int i)
{
    return i >= words.at && i < words.at + words.n;
}

/* Whether argument i is left out for others: LIMIT with its number, words of Redis 8.2, and trimming that is told as
 * XDEL. */
static bool is_ours_alone(const struct trim_args *a, int i)
{
    return is_in(a->limit_words, i) || is_in(a->refs_words, i) || is_in(a->producer_words, i) ||
           (a->refs == REFS_ACKED && is_in(a->strategy_words, i));
}

/* What others must hear: the ID as it was given, the exact result of approximate trimming. */
static void effect_exact(struct call *c, const struct trim_args *a, const struct stream *s,
                         struct stream_id id)
{
    struct bytes *argv = arena_array(c->arena, (size_t)c->argc, sizeof(*argv));
    int n = 0;
    for (int i = 0; i < c->argc; i++) {
        if (is_ours_alone(a, i))
            continue;
        argv[n] = c->argv[i];
        if (a->auto_seq && i == a->id_at)
            argv[n] = effect_stream_id(c, id);
        else if (a->trim.approximate && i == a->strategy_words.at + 1)
            argv[n] = BYTES("=");
        else if (a->trim.approximate && i == a->strategy_words.at + 2)
            argv[n] = a->trim.by == STREAM_TRIM_MAXLEN ? effect_i64(c, (int64_t)s->length)
                                                       : effect_stream_id(c, first_left(s));
        n++;
    }
    effect_replace(c, n, argv);
}

/* ---- XADD ---- */

/* The ID that the new entry gets. False: an error was replied. */
static bool next_id(struct call *c, const struct stream *s, struct trim_args *a)
{
    struct stream_id last = s ? s->last : STREAM_ID_MIN;
    if (last.ms == UINT64_MAX && last.seq == UINT64_MAX) {
        reply_error(c,
                    "ERR The stream has exhausted the last possible ID, unable to add more items");
        return false;
    }
    if (a->auto_ms) {
        a->id = (struct stream_id){ (uint64_t)c->now, 0 };
        if (a->id.ms <= last.ms) {
            a->id = last;
            stream_id_next(&a->id);
        }
        return true;
    }
    if (a->auto_seq && a->id.ms == last.ms && last.seq < UINT64_MAX)
        a->id.seq = last.seq + 1;
    if (stream_id_cmp(a->id, last) > 0)
        return true;
    reply_error(c,
                "ERR The ID specified in XADD is equal or smaller than the target stream top item");
    return false;
}

/* Returns the number of entries that were removed. */
static uint64_t trim_oldest(struct call *c, struct stream *s, const struct stream_trim *t)
{
    if (t->by == STREAM_TRIM_NONE)
        return 0;
    uint64_t before = s->length;
    discard_cut(c, TYPE_STREAM, stream_cut_front(s, t));
    stream_trim(s, t);
    return before - s->length;
}

static void cmd_xadd(struct call *c)
{
    struct trim_args a;
    struct entry *e;
    struct bytes key = c->argv[1];
    if (!trim_args_read(c, true, &a))
        return;
    int first = a.id_at + 1, n = c->argc - first;
    if (!a.id_at || n < 2 || n % 2) {
        reply_arity_error(c);
        return;
    }
    if (!a.auto_seq && stream_id_is_zero(a.id)) {
        reply_error(c, "ERR The ID specified in XADD must be greater than 0-0");
        return;
    }
    if (a.producer_words.n && a.auto_ms) { /* The master already had this entry. One that it adds comes with an ID. */
        reply_null(c);
        return;
    }
    if (!write_typed(c, key, TYPE_STREAM, &e))
        return;
    if (!e && a.no_create) {
        reply_null(c);
        return;
    }
    struct stream *s = stream_at(e);
    if (!next_id(c, s, &a))
        return;
    if (!e)
        s = stream_new();
    if (stream_append(s, a.id, c->argv + first, n, c->limits) != STREAM_ADDED) {
        if (!e)
            stream_free(s);
        reply_error(c, "ERR Elements are too large to be stored");
        return;
    }
    if (!e)
        ks_add_object(c->db, key, TYPE_STREAM, ENC_STREAM, s);
    reply_stream_id(c->w, a.id);
    ks_changed(c->db, key, NOTIFY_STREAM, "xadd");
    struct buf ids;
    if (a.refs ? trim_with_refs(s, &a, &ids) : trim_oldest(c, s, &a.trim))
        ks_notify(c->db, key, NOTIFY_STREAM, "xtrim");
    if (a.auto_seq || a.trim.approximate || a.refs_words.n || a.producer_words.n)
        effect_exact(c, &a, s, a.id);
    if (a.refs)
        trim_with_refs_end(c, key, s, &a, &ids);
    key_ready(c, key);
}

/* ---- XTRIM ---- */

static void cmd_xtrim(struct call *c)
{
    struct trim_args a;
    struct entry *e;
    if (!trim_args_read(c, false, &a) || !write_typed(c, c->argv[1], TYPE_STREAM, &e))
        return;
    if (!e) {
        reply_int(c, 0);
        return;
    }
    struct stream *s = stream_at(e);
    struct buf ids;
    uint64_t removed = a.refs ? trim_with_refs(s, &a, &ids) : trim_oldest(c, s, &a.trim);
    if (removed) {
        changed_elements(c, c->argv[1], NOTIFY_STREAM, "xtrim", removed);
        if (a.refs != REFS_ACKED && (a.trim.approximate || a.refs_words.n))
            effect_exact(c, &a, s, STREAM_ID_MIN);
    }
    if (a.refs)
        trim_with_refs_end(c, c->argv[1], s, &a, &ids);
    reply_int(c, (int64_t)removed);
}

/* ---- XSETID key last-id [ENTRIESADDED n] [MAXDELETEDID id] ---- */

static void cmd_xsetid(struct call *c)
{
    struct stream_id id, max_deleted = STREAM_ID_MIN, top;
    int64_t entries_added = -1;
    struct entry *e;
    if (!arg_stream_id(c, 2, 0, &id))
        return;
    for (int i = 3; i < c->argc; i += 2) {
        bool more = i + 1 < c->argc;
        if (more && arg_is(c, i, "ENTRIESADDED")) {
            if (!arg_i64(c, i + 1, &entries_added))
                return;
            if (entries_added < 0) {
                reply_error(c, "ERR entries_added must be positive");
                return;
            }
        } else if (more && arg_is(c, i, "MAXDELETEDID")) {
            if (!arg_stream_id(c, i + 1, 0, &max_deleted))
                return;
            if (stream_id_cmp(id, max_deleted) < 0) {
                reply_error(c, "ERR The ID specified in XSETID is smaller than the provided "
                               "max_deleted_entry_id");
                return;
            }
        } else {
            reply_syntax_error(c);
            return;
        }
    }
    if (!write_typed(c, c->argv[1], TYPE_STREAM, &e))
        return;
    if (!e) {
        reply_error(c, err_no_key);
        return;
    }
    struct stream *s = stream_at(e);
    if (stream_id_cmp(id, s->max_deleted) < 0) {
        reply_error(c,
                    "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id");
        return;
    }
    if (stream_last_valid(s, &top) && stream_id_cmp(id, top) < 0) {
        reply_error(c, "ERR The ID specified in XSETID is smaller than the target stream top item");
        return;
    }
    if (entries_added >= 0 && s->length > (uint64_t)entries_added) {
        reply_error(
            c,
            "ERR The entries_added specified in XSETID is smaller than the target stream length");
        return;
    }
    s->last = id;
    if (entries_added >= 0)
        s->entries_added = (uint64_t)entries_added;
    if (!stream_id_is_zero(max_deleted))
        s->max_deleted = max_deleted;
    reply_ok(c);
    stream_aside_changed(c, c->argv[1], "xsetid");
}

const struct command stream_add_commands[] = {
    { "xadd", cmd_xadd, -5, CMD_WRITE | CMD_DENY_OOM | CMD_FAST, KEY_1, NULL },
    { "xtrim", cmd_xtrim, -4, CMD_WRITE, KEY_1, NULL },
    { "xsetid", cmd_xsetid, -3, CMD_WRITE | CMD_DENY_OOM | CMD_FAST, KEY_1, NULL },
    COMMANDS_END,
};
