/* Stream deletion that respects consumer group references: XDELEX, XACKDEL, and XADD and XTRIM with DELREF or ACKED
 * (all Redis 8.2). A group references an entry that it has not received yet or that is pending in it.
 *
 * Changes are propagated as XDEL, XACK and ordinary trimming, which Redis 7.0 understands. */
#include "server/commands/data/stream.h"

#include "common/memory/alloc.h"
#include "common/arena.h"
#include "server/commands/data/option_args.h"

/* ---- references ---- */

/* Propagates "command key [group] id ...", unless there are no IDs. */
static void effect_ids(struct call *c, const char *command, struct bytes key, const struct bytes *group,
                       const struct stream_id *ids, size_t n)
{
    struct bytes *argv = arena_array(c->arena, n + 3, sizeof(*argv));
    int argc = 0;
    if (n == 0)
        return;
    argv[argc++] = bytes_of_str(command);
    argv[argc++] = key;
    if (group)
        argv[argc++] = *group;
    for (size_t i = 0; i < n; i++)
        argv[argc++] = effect_stream_id(c, ids[i]);
    effect_replace(c, argc, argv);
}

struct ids {
    const struct stream_id *id;
    size_t n;
};

static bool any_is_pending(void *ctx, const void *group)
{
    const struct ids *ids = ctx;
    return stream_group_has_any_pending(group, ids->id, ids->n);
}

/* Removes the entries from the pending lists of all groups, by name so that propagation is deterministic. */
static void drop_references(struct call *c, struct bytes key, struct stream *s, struct ids ids)
{
    if (!stream_has_any_pending(s, ids.id, ids.n))
        return;
    struct stream_id *dropped = arena_array(c->arena, ids.n, sizeof(*dropped));
    size_t n;
    struct stream_group **groups = stream_busy_groups_sorted(s, any_is_pending, &ids, &n);
    for (size_t i = 0; i < n; i++) {
        struct bytes name = stream_name_bytes(groups[i]->name);
        size_t dropped_n = 0;
        for (size_t k = 0; k < ids.n && groups[i]->pending.count; k++)
            if (stream_acknowledge(groups[i], ids.id[k]))
                dropped[dropped_n++] = ids.id[k];
        ks_stats(c->ks)->dirty += dropped_n;
        effect_ids(c, "XACK", key, &name, dropped, dropped_n);
    }
    mem_free(groups);
}

/* ---- trimming ---- */

struct choice {
    struct stream *stream;
    enum stream_refs refs;
    struct stream_id last; /* Entries after this ID are referenced. */
    struct buf *ids;
};

static bool may_go(void *ctx, struct stream_id id)
{
    struct choice *choice = ctx;
    enum stream_reference found =
        choice->refs == REFS_ACKED ? stream_reference_to(choice->stream, id) : STREAM_UNREFERENCED;
    if (found == STREAM_UNREFERENCED) {
        buf_append(choice->ids, bytes_of(&id, sizeof id));
        return true;
    }
    if (found == STREAM_UNREAD)
        choice->last = id;
    return false;
}

uint64_t trim_with_refs(struct stream *s, const struct trim_args *a, struct buf *ret_ids)
{
    struct choice choice = { .stream = s, .refs = a->refs, .last = STREAM_ID_MAX, .ids = ret_ids };
    struct stream_trim trim = a->trim;
    *ret_ids = BUF_INIT(BUF_UNLIMITED);
    trim.may_go = may_go;
    trim.ctx = &choice;
    trim.last = &choice.last;
    return stream_trim(s, &trim);
}

void trim_with_refs_end(struct call *c, struct bytes key, struct stream *s, const struct trim_args *a, struct buf *ids)
{
    size_t n = ids->n / sizeof(struct stream_id);
    const struct stream_id *went = (const struct stream_id *)(const void *)ids->p;
    if (n && a->refs == REFS_ACKED && (!s->length || stream_id_cmp(went[n - 1], s->first) < 0)) {
        /* Only the oldest entries are gone, as after any other trim. */
        char *length = arena_array(c->arena, NUM_I64_MAX, 1);
        effect_replace(c, 4,
                       (struct bytes[]){ BYTES("XTRIM"), key, BYTES("MAXLEN"),
                                         bytes_of(length, num_format_u64(length, s->length)) });
    } else if (n && a->refs == REFS_ACKED) {
        /* This has left gaps, as XDEL does, and groups must know about them. */
        if (stream_id_cmp(went[n - 1], s->max_deleted) > 0)
            s->max_deleted = went[n - 1];
        effect_ids(c, "XDEL", key, NULL, went, n);
    } else if (n) {
        drop_references(c, key, s, (struct ids){ went, n });
    }
    buf_done(ids);
}

/* ---- XDELEX, XACKDEL ---- */

struct delete_args {
    enum stream_refs refs;
    int ids_at;
    int64_t ids_n;
};

static bool skip_ids(struct option_reader *r)
{
    struct delete_args *a = r->target;
    if (a->ids_n > r->argc - r->at)
        return option_fail(r, "ERR The `numids` parameter must match the number of arguments");
    a->ids_at = r->at;
    r->at += (int)a->ids_n;
    return true;
}

enum { REFS_GIVEN = 1 << 2 }; /* The bits below it hold an enum stream_refs. */
static const char err_ids_n[] = "ERR Number of IDs must be a positive integer";

static const struct option_row delete_rows[] = {
    { "KEEPREF", REFS_GIVEN | REFS_KEEP, .unless = REFS_GIVEN },
    { "DELREF", REFS_GIVEN | REFS_DROP, .unless = REFS_GIVEN },
    { "ACKED", REFS_GIVEN | REFS_ACKED, .unless = REFS_GIVEN },
    { "IDS", 0, { OPTION_INTEGER(struct delete_args, ids_n, err_ids_n, OPTION_AT_LEAST(1, err_ids_n)) },
      .check = skip_ids },
    { NULL },
};
static const struct option_syntax delete_syntax = { delete_rows, err_syntax };

static bool parse_delete(struct call *c, int i, struct delete_args *a)
{
    *a = (struct delete_args){ 0 };
    struct option_reader r = arg_reader(c, i, 0, a);
    if (!arg_options(&r, &delete_syntax))
        return false;
    a->refs = r.seen & ~REFS_GIVEN;
    if (a->ids_n == 0)
        reply_syntax_error(c);
    return a->ids_n > 0;
}

static struct stream_id *parse_ids(struct call *c, const struct delete_args *a)
{
    struct stream_id *ids = arena_array(c->arena, (size_t)a->ids_n, sizeof(*ids));
    for (int i = 0; i < a->ids_n; i++)
        if (!arg_stream_id(c, a->ids_at + i, 0, &ids[i]))
            return NULL;
    return ids;
}

static void reply_none(struct call *c, int n)
{
    reply_array(c, n);
    while (n-- > 0)
        reply_int(c, -1);
}

enum deleted { NOT_THERE = -1, DELETED = 1, STILL_REFERENCED = 2 };

/* Implements XDELEX, or XACKDEL if `g` is set. XACKDEL skips entries that are not pending in the group, and reports a
 * pending entry that no longer exists as deleted. */
static void delete_entries(struct call *c, struct stream *s, struct stream_group *g, const struct delete_args *a,
                           const struct stream_id *ids)
{
    struct bytes key = c->argv[1], name = g ? stream_name_bytes(g->name) : BYTES("");
    size_t n = (size_t)a->ids_n, acked_n = 0, deleted_n = 0;
    struct stream_id *acked = arena_array(c->arena, n, sizeof(*acked));
    struct stream_id *deleted = arena_array(c->arena, n, sizeof(*deleted));
    reply_array(c, a->ids_n);
    for (size_t i = 0; i < n; i++) {
        enum deleted outcome = g ? DELETED : NOT_THERE;
        if (g && !stream_acknowledge(g, ids[i])) {
            reply_int(c, NOT_THERE);
            continue;
        }
        acked[acked_n++] = ids[i]; /* without a group, collects the IDs for drop_references */
        if (a->refs == REFS_ACKED && stream_reference_to(s, ids[i]) != STREAM_UNREFERENCED) {
            outcome = STILL_REFERENCED; /* even if the entry is gone, as in Redis */
        } else if (stream_delete(s, ids[i])) {
            outcome = DELETED;
            deleted[deleted_n++] = ids[i];
        }
        reply_int(c, outcome);
    }
    if (g) {
        ks_stats(c->ks)->dirty += acked_n;
        effect_ids(c, "XACK", key, &name, acked, acked_n);
    }
    if (deleted_n)
        changed_elements(c, key, NOTIFY_STREAM, "xdel", deleted_n);
    effect_ids(c, "XDEL", key, NULL, deleted, deleted_n);
    if (a->refs == REFS_DROP)
        drop_references(c, key, s, (struct ids){ acked, acked_n });
}

static void cmd_xdelex(struct call *c)
{
    struct delete_args a;
    struct entry *e;
    if (!write_typed(c, c->argv[1], TYPE_STREAM, &e) || !parse_delete(c, 2, &a))
        return;
    struct stream_id *ids = e ? parse_ids(c, &a) : NULL;
    if (ids)
        delete_entries(c, stream_at(e), NULL, &a, ids);
    else if (!e)
        reply_none(c, (int)a.ids_n);
}

static void cmd_xackdel(struct call *c)
{
    struct delete_args a;
    struct entry *e;
    if (!write_typed(c, c->argv[1], TYPE_STREAM, &e) || !parse_delete(c, 3, &a))
        return;
    struct stream_group *g = e ? stream_group_find(stream_at(e), c->argv[2]) : NULL;
    struct stream_id *ids = g ? parse_ids(c, &a) : NULL;
    if (ids)
        delete_entries(c, stream_at(e), g, &a, ids);
    else if (!g)
        reply_none(c, (int)a.ids_n);
}

const struct command stream_refs_commands[] = {
    { "xdelex", cmd_xdelex, -5, CMD_WRITE | CMD_FAST, KEY_1, NULL },
    { "xackdel", cmd_xackdel, -6, CMD_WRITE | CMD_FAST, KEY_1, NULL },
    COMMANDS_END,
};
