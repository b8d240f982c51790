/* XGROUP, XACK and XPENDING: groups, their consumers, and what is pending. Claiming is
 * stream_claim.c. */
#include "server/commands/data/stream.h"

#include "common/memory/alloc.h"
#include "common/arena.h"
#include "server/commands/data/option_args.h"

/* ---- shared ---- */

void reply_no_group(struct call *c, struct bytes key, struct bytes group)
{
    resp_errorf(c->w, "NOGROUP No such key '%.*s' or consumer group '%.*s'", (int)key.n, key.p,
                (int)group.n, group.p);
}

struct stream_consumer *take_consumer(struct call *c, struct bytes key, struct stream_group *g,
                                      struct bytes name, bool propagate)
{
    struct stream_consumer *consumer = stream_consumer_find(g, name);
    if (!consumer) {
        consumer = stream_consumer_add(g, name, c->now);
        effect_untold(c);
        ks_notify(c->db, key, NOTIFY_STREAM, "xgroup-createconsumer");
        if (propagate || effects_must_be_complete(c)) {
            struct bytes argv[] = { BYTES("XGROUP"), BYTES("CREATECONSUMER"), key, stream_name_bytes(g->name), name };
            effect_replace(c, sizeof(argv) / sizeof(*argv), argv);
            effect_force(c);
        }
    }
    consumer->seen = c->now;
    return consumer;
}

void effect_claim(struct call *c, struct bytes key, const struct stream_group *g,
                  const struct stream_consumer *consumer, struct stream_id id,
                  const struct stream_pending *p)
{
    char id_text[STREAM_ID_TEXT], last_text[STREAM_ID_TEXT], time_text[24], count_text[24];
    struct bytes argv[] = {
        BYTES("XCLAIM"),
        key,
        stream_name_bytes(g->name),
        stream_name_bytes(consumer->name),
        BYTES("0"),
        stream_id_text(id_text, id),
        BYTES("TIME"),
        bytes_of(time_text, num_format_i64(time_text, p->delivered)),
        BYTES("RETRYCOUNT"),
        bytes_of(count_text, num_format_u64(count_text, p->deliveries)),
        BYTES("FORCE"),
        BYTES("JUSTID"),
        BYTES("LASTID"),
        stream_id_text(last_text, g->last),
    };
    effect_replace(c, sizeof(argv) / sizeof(*argv), argv);
    ks_stats(c->ks)->dirty++;
}

void effect_group_id(struct call *c, struct bytes key, const struct stream_group *g)
{
    char last_text[STREAM_ID_TEXT], read_text[24];
    struct bytes argv[] = {
        BYTES("XGROUP"),
        BYTES("SETID"),
        key,
        stream_name_bytes(g->name),
        stream_id_text(last_text, g->last),
        BYTES("ENTRIESREAD"),
        bytes_of(read_text, num_format_i64(read_text, g->entries_read)),
    };
    effect_replace(c, sizeof(argv) / sizeof(*argv), argv);
    ks_stats(c->ks)->dirty++;
}

/* ---- XGROUP ---- */

struct group_args {
    bool make_stream;
    int64_t entries_read;
};

static bool parse_group_options(struct call *c, bool create, struct group_args *a)
{
    const int argc_max = create ? 8 : 7;
    *a = (struct group_args){ .entries_read = STREAM_READ_UNKNOWN };
    for (int i = 5; i < c->argc; i++) {
        if (create && arg_is(c, i, "MKSTREAM")) {
            a->make_stream = true;
        } else if (arg_is(c, i, "ENTRIESREAD") && i + 1 < c->argc) {
            if (!arg_i64(c, ++i, &a->entries_read))
                return false;
            if (a->entries_read < 0 && a->entries_read != STREAM_READ_UNKNOWN) {
                reply_error(c, "ERR value for ENTRIESREAD must be positive or -1");
                return false;
            }
        } else {
            reply_subcommand_error(c);
            return false;
        }
    }
    if (c->argc > argc_max)
        reply_subcommand_error(c);
    return c->argc <= argc_max;
}

/* The stream of XGROUP's key argument; NULL after an error. */
static bool group_stream(struct call *c, bool may_miss, struct stream **ret_stream)
{
    struct entry *e;
    if (!write_typed(c, c->argv[2], TYPE_STREAM, &e))
        return false;
    if (!e && !may_miss) {
        reply_error(c, "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE "
                       "you may want to use the "
                       "MKSTREAM option to create an empty stream automatically.");
        return false;
    }
    *ret_stream = stream_at(e);
    return true;
}

/* The stream and the group of its arguments; false after an error. */
static bool group_of_args(struct call *c, struct stream **ret_stream,
                          struct stream_group **ret_group)
{
    struct bytes key = c->argv[2], name = c->argv[3];
    if (!group_stream(c, false, ret_stream))
        return false;
    *ret_group = stream_group_find(*ret_stream, name);
    if (*ret_group)
        return true;
    resp_errorf(c->w, "NOGROUP No such consumer group '%.*s' for key name '%.*s'", (int)name.n,
                name.p, (int)key.n, key.p);
    return false;
}

/* $ is the last ID of the stream; SETID, unlike CREATE, takes - and + too. */
static bool arg_group_id(struct call *c, int i, const struct stream *s, bool create,
                         struct stream_id *ret_id)
{
    struct bytes id = c->argv[i];
    if (!create && (bytes_eq(id, BYTES("-")) || bytes_eq(id, BYTES("+"))))
        *ret_id = *id.p == '-' ? STREAM_ID_MIN : STREAM_ID_MAX;
    else if (bytes_eq(id, BYTES("$")))
        *ret_id = s ? s->last : STREAM_ID_MIN;
    else
        return arg_stream_id(c, i, 0, ret_id);
    return true;
}

static void cmd_xgroup_create(struct call *c)
{
    struct group_args a;
    struct stream *s;
    struct stream_id id;
    if (!parse_group_options(c, true, &a) || !group_stream(c, a.make_stream, &s) ||
        !arg_group_id(c, 4, s, true, &id))
        return;
    if (!s) {
        s = stream_new();
        ks_add_object(c->db, c->argv[2], TYPE_STREAM, ENC_STREAM, s);
        ks_touched(c->db, c->argv[2]);
        key_ready(c, c->argv[2]); /* nothing to read yet, but who waits looks at all its keys again */
    }
    if (!stream_group_add(s, c->argv[3], id, a.entries_read)) {
        reply_error(c, "BUSYGROUP Consumer Group name already exists");
        return;
    }
    reply_ok(c);
    stream_aside_changed(c, c->argv[2], "xgroup-create");
}

static void cmd_xgroup_setid(struct call *c)
{
    struct group_args a;
    struct stream *s;
    struct stream_group *g;
    struct stream_id id;
    if (!parse_group_options(c, false, &a) || !group_of_args(c, &s, &g) ||
        !arg_group_id(c, 4, s, false, &id))
        return;
    g->last = id;
    g->entries_read = a.entries_read;
    stream_group_changed(g);
    reply_ok(c);
    stream_aside_changed(c, c->argv[2], "xgroup-setid");
}

static void cmd_xgroup_destroy(struct call *c)
{
    struct stream *s;
    if (!group_stream(c, false, &s))
        return;
    struct stream_group *g = stream_group_find(s, c->argv[3]);
    if (g) {
        discard_cut(c, TYPE_STREAM, stream_cut_group(s, g));
        stream_aside_changed(c, c->argv[2], "xgroup-destroy");
        key_ready(c, c->argv[2]); /* those who wait to read from the group hear that it is gone */
    }
    reply_int(c, g != NULL);
}

static void cmd_xgroup_createconsumer(struct call *c)
{
    struct stream *s;
    struct stream_group *g;
    if (!group_of_args(c, &s, &g))
        return;
    bool made = stream_consumer_add(g, c->argv[4], c->now);
    if (made)
        stream_aside_changed(c, c->argv[2], "xgroup-createconsumer");
    reply_int(c, made);
}

static void cmd_xgroup_delconsumer(struct call *c)
{
    struct stream *s;
    struct stream_group *g;
    uint64_t pending = 0;
    if (!group_of_args(c, &s, &g))
        return;
    struct stream_consumer *consumer = stream_consumer_find(g, c->argv[4]);
    if (consumer) {
        pending = consumer->pending.count;
        discard_cut(c, TYPE_STREAM, stream_cut_consumer(g, consumer));
        stream_aside_changed(c, c->argv[2], "xgroup-delconsumer");
    }
    reply_int(c, (int64_t)pending);
}

/* ---- XACK ---- */

static void cmd_xack(struct call *c)
{
    struct entry *e;
    if (!read_typed(c, c->argv[1], TYPE_STREAM, &e))
        return;
    struct stream_group *g = e ? stream_group_find(stream_at(e), c->argv[2]) : NULL;
    if (!g) {
        reply_int(c, 0);
        return;
    }
    struct stream_id *ids = arena_array(c->arena, (size_t)c->argc, sizeof(*ids));
    for (int i = 3; i < c->argc; i++) {
        if (!arg_stream_id(c, i, 0, &ids[i]))
            return;
    }
    uint64_t n = 0;
    for (int i = 3; i < c->argc; i++)
        n += stream_acknowledge(g, ids[i]);
    ks_stats(c->ks)->dirty += n;
    reply_int(c, (int64_t)n);
}

/* ---- XPENDING ---- */

struct pending_args {
    msec_t min_idle; /* 0: any */
    int64_t count;
    struct stream_id start, end;
    struct option_span consumer_words;
};

enum { PENDING_IDLE = 1 << 0, PENDING_RANGE = 1 << 1 };

static bool store_bounds(struct option_reader *r)
{
    struct pending_args *a = r->target;
    return arg_stream_bound(r->context, r->values_at, STREAM_BOUND_START, &a->start) &&
           arg_stream_bound(r->context, r->values_at + 1, STREAM_BOUND_END, &a->end);
}

/* [IDLE ms] start end count [consumer]. Arguments after the consumer are ignored. */
static const struct option_row pending_rows[] = {
    { "IDLE", PENDING_IDLE, { OPTION_INTEGER(struct pending_args, min_idle) }, .unless = PENDING_IDLE | PENDING_RANGE },
    { "", PENDING_RANGE, { OPTION_RAW, OPTION_RAW, OPTION_INTEGER(struct pending_args, count) },
      .unless = PENDING_RANGE, .check = store_bounds },
    { "", 0, { OPTION_REST }, .needs = PENDING_RANGE, OPTION_SPAN(struct pending_args, consumer_words) },
    { NULL },
};
static const struct option_syntax pending_syntax = { pending_rows, err_syntax };

static void reply_pending_summary(struct call *c, const struct stream_group *g)
{
    reply_array(c, 4);
    reply_int(c, (int64_t)g->pending.count);
    if (g->pending.count == 0) {
        reply_null(c);
        reply_null(c);
        resp_null_array(c->w);
        return;
    }
    reply_stream_id(c->w, id_at_id(id_tree_first(&g->pending)));
    reply_stream_id(c->w, id_at_id(id_tree_last(&g->pending)));
    size_t n;
    struct stream_consumer **consumers = stream_busy_consumers_sorted(g, &n);
    reply_array(c, (int64_t)n);
    for (size_t i = 0; i < n; i++) {
        reply_array(c, 2);
        reply_bulk(c, stream_name_bytes(consumers[i]->name));
        resp_bulk_i64(c->w, (int64_t)consumers[i]->pending.count);
    }
    mem_free(consumers);
}

static void reply_pending_range(struct call *c, const struct stream_group *g,
                                const struct pending_args *a)
{
    const struct id_tree *t = &g->pending;
    if (a->consumer_words.n) {
        const struct stream_consumer *consumer = stream_consumer_find(g, c->argv[a->consumer_words.at]);
        if (!consumer) {
            reply_array(c, 0);
            return;
        }
        t = &consumer->pending;
    }
    struct writer_mark mark = resp_later(c->w);
    int64_t n = 0;
    struct id_at at = id_tree_ge(t, a->start);
    for (; at.leaf && n < a->count && stream_id_cmp(id_at_id(at), a->end) <= 0; id_at_next(&at)) {
        const struct stream_pending *p = id_at_value(at);
        msec_t idle = c->now - p->delivered;
        if (a->min_idle && idle < a->min_idle)
            continue;
        reply_array(c, 4);
        reply_stream_id(c->w, id_at_id(at));
        reply_bulk(c, stream_name_bytes(p->consumer->name));
        reply_int(c, idle < 0 ? 0 : idle);
        reply_int(c, (int64_t)p->deliveries);
        n++;
    }
    resp_later_array(c->w, mark, n);
}

static void cmd_xpending(struct call *c)
{
    enum { RANGE_WORDS_MIN = 3, RANGE_WORDS_MAX = 6 };
    struct pending_args a = { 0 };
    struct option_reader r = arg_reader(c, 3, 0, &a);
    struct entry *e;
    int words = c->argc - r.at;
    if (words && (words < RANGE_WORDS_MIN || words > RANGE_WORDS_MAX)) {
        reply_syntax_error(c);
        return;
    }
    if (!arg_options(&r, &pending_syntax) || !read_typed(c, c->argv[1], TYPE_STREAM, &e))
        return;
    struct stream_group *g = e ? stream_group_find(stream_at(e), c->argv[2]) : NULL;
    if (!g)
        reply_no_group(c, c->argv[1], c->argv[2]);
    else if (r.seen & PENDING_RANGE)
        reply_pending_range(c, g, &a);
    else
        reply_pending_summary(c, g);
}

static const struct command xgroup_subs[] = {
    { "create", cmd_xgroup_create, -5, CMD_WRITE | CMD_DENY_OOM, KEYS_AT(2, 2, 1), NULL },
    { "setid", cmd_xgroup_setid, -5, CMD_WRITE, KEYS_AT(2, 2, 1), NULL },
    { "destroy", cmd_xgroup_destroy, 4, CMD_WRITE, KEYS_AT(2, 2, 1), NULL },
    { "createconsumer", cmd_xgroup_createconsumer, 5, CMD_WRITE | CMD_DENY_OOM, KEYS_AT(2, 2, 1),
      NULL },
    { "delconsumer", cmd_xgroup_delconsumer, 5, CMD_WRITE, KEYS_AT(2, 2, 1), NULL },
    { "help", reply_help, 2, CMD_LOADING | CMD_STALE, NO_KEYS, NULL },
    COMMANDS_END,
};

const struct command stream_group_commands[] = {
    { "xgroup", NULL, -2, CMD_CONTAINER, NO_KEYS, xgroup_subs, ROUTING_LOCAL },
    { "xack", cmd_xack, -4, CMD_WRITE | CMD_FAST, KEY_1, NULL },
    { "xpending", cmd_xpending, -3, CMD_READ, KEY_1, NULL },
    COMMANDS_END,
};
