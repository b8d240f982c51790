/* XREAD and XREADGROUP: entries of several streams from given IDs on, waiting for some if there are
 * none.
 *
 * A request that waits is run again as a whole when one of its streams got an entry: "$" is
 * therefore replaced by the ID that it meant when the command came. */
#include "server/commands/data/stream.h"

#include "common/arena.h"
#include "common/assert.h"
#include "server/commands/data/option_args.h"

struct read_args {
    bool no_ack;
    struct bytes group, consumer;
    int64_t count; /* 0: all */
    msec_t min_idle; /* CLAIM; -1: not given */
    bool block;
    msec_t deadline;     /* 0: never */
    struct option_span streams_words;
    int keys_at, keys_n; /* in argv; as many IDs follow */
};

struct source {             /* one of the streams */
    struct stream_id after; /* what is wanted comes after this one */
    bool fresh;             /* >: what no consumer of the group has got */
    struct stream_group *group;
};

/* ---- arguments ---- */

enum {
    PLAIN = 1 << 0, /* The command is XREAD. */
    SCRIPTED = 1 << 1,
    GROUP = 1 << 2,
    BLOCK = 1 << 3,
    NO_ACK = 1 << 4,
    STREAMS = 1 << 5,
    UNBALANCED = 1 << 6,
};

static bool timeout_to_deadline(struct option_reader *r)
{
    const struct call *c = r->context;
    msec_t *ms = &((struct read_args *)r->target)->deadline;
    return *ms == 0 || !__builtin_add_overflow(*ms, c->now, ms) || option_fail(r, "ERR timeout is out of range");
}

#define ONLY_IN_GROUPS(name) \
    .rejected = { PLAIN, "ERR The " name " option is only supported by XREADGROUP. You called XREAD instead." }

static const struct option_row read_rows[] = {
    { "STREAMS", STREAMS, { OPTION_REST }, OPTION_SPAN(struct read_args, streams_words) },
    { "COUNT", 0, { OPTION_INTEGER(struct read_args, count) } },
    { "GROUP", GROUP, { OPTION_TEXT(struct read_args, group), OPTION_TEXT(struct read_args, consumer) },
      ONLY_IN_GROUPS("GROUP") },
    { "BLOCK", BLOCK,
      { OPTION_INTEGER(struct read_args, deadline, "ERR timeout is not an integer or out of range",
                       OPTION_AT_LEAST(0, "ERR timeout is negative")) },
      .rejected = { SCRIPTED, "ERR %s command is not allowed with BLOCK option from scripts" },
      .check = timeout_to_deadline },
    { "NOACK", NO_ACK, ONLY_IN_GROUPS("NOACK") },
    { "CLAIM", 0,
      { OPTION_INTEGER(struct read_args, min_idle, "ERR min-idle-time is not an integer or out of range",
                       OPTION_AT_LEAST(0, "ERR min-idle-time must be a positive integer")) },
      ONLY_IN_GROUPS("CLAIM") },
    { NULL },
};
static const struct option_syntax read_syntax = { read_rows, err_syntax };

static const struct option_conflict read_conflicts[] = {
    { 0, STREAMS, err_syntax },
    { UNBALANCED | PLAIN, 0,
      "ERR Unbalanced 'xread' list of streams: for each stream key an ID or '$' must be specified." },
    { UNBALANCED, 0,
      "ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be specified." },
    { 0, PLAIN | GROUP, "ERR Missing GROUP option for XREADGROUP" },
    { 0 },
};

static bool read_options(struct call *c, bool xreadgroup, struct read_args *a)
{
    *a = (struct read_args){ .min_idle = -1 };
    struct option_reader r = arg_reader(c, 1, (xreadgroup ? 0 : PLAIN) | (c->flags & CALL_SCRIPTED ? SCRIPTED : 0), a);
    if (!arg_options(&r, &read_syntax))
        return false;
    a->count = a->count < 0 ? 0 : a->count;
    a->block = r.seen & BLOCK;
    a->no_ack = r.seen & NO_ACK;
    a->keys_at = a->streams_words.at + 1;
    a->keys_n = a->streams_words.n / 2;
    r.seen |= (c->argc - a->keys_at) % 2 ? UNBALANCED : 0;
    return arg_compatible(&r, read_conflicts);
}

/* Where to read on, from the ID argument at i. */
static bool parse_source(struct call *c, int i, const struct stream *s, bool xreadgroup,
                         struct source *src)
{
    struct bytes id = c->argv[i];
    if (bytes_eq(id, BYTES("$"))) {
        if (xreadgroup) {
            reply_error(c, "ERR The $ ID is meaningless in the context of XREADGROUP: you want to "
                           "read the history of this "
                           "consumer by specifying a proper ID, or use the > ID to get new "
                           "messages. The $ ID would just "
                           "return an empty result set.");
            return false;
        }
        src->after = s ? s->last : STREAM_ID_MIN;
        c->argv[i] = effect_stream_id(c, src->after);
        return true;
    }
    if (bytes_eq(id, BYTES("+"))) {
        if (xreadgroup) {
            reply_error(c, "ERR The + ID is meaningless in the context of XREADGROUP: you want to "
                           "read the history of this "
                           "consumer by specifying a proper ID, or use the > ID to get new "
                           "messages. The + ID would just "
                           "return an empty result set.");
            return false;
        }
        if (s && stream_last_valid(s, &src->after))
            stream_id_prev(&src->after);
        return true;
    }
    if (bytes_eq(id, BYTES(">"))) {
        if (!xreadgroup) {
            reply_error(c, "ERR The > ID can be specified only when calling XREADGROUP using the "
                           "GROUP <group> <consumer> "
                           "option.");
            return false;
        }
        src->fresh = true;
        return true;
    }
    if (!arg_stream_id(c, i, 0, &src->after))
        return false;
    src->fresh = xreadgroup && stream_id_cmp(src->after, STREAM_ID_MAX) == 0;
    return true;
}

static bool parse_sources(struct call *c, const struct read_args *a, bool xreadgroup,
                          struct source *sources)
{
    for (int i = 0; i < a->keys_n; i++) {
        struct bytes key = c->argv[a->keys_at + i];
        struct source *src = &sources[i];
        struct entry *e;
        *src = (struct source){ 0 };
        e = ks_read(c->db, key); /* the reading itself is a second one, as statistics of Redis tell */
        if (e && entry_type(e) != TYPE_STREAM) {
            reply_wrong_type(c);
            return false;
        }
        if (xreadgroup) {
            src->group = e ? stream_group_find(stream_at(e), a->group) : NULL;
            if (!src->group) {
                resp_errorf(c->w,
                            "NOGROUP No such key '%.*s' or consumer group '%.*s' in XREADGROUP "
                            "with GROUP option",
                            (int)key.n, key.p, (int)a->group.n, a->group.p);
                return false;
            }
        }
        if (!parse_source(c, a->keys_at + a->keys_n + i, stream_at(e), xreadgroup, src))
            return false;
    }
    return true;
}

/* ---- reading ---- */

/* Gives the entry to the consumer. */
static void deliver(struct call *c, struct bytes key, struct stream_group *g,
                    struct stream_consumer *consumer, const struct read_args *a,
                    const struct stream *s, struct stream_id id)
{
    stream_group_advance(s, g, id);
    if (a->no_ack)
        return;
    struct stream_pending *p = stream_pend(g, consumer, id);
    stream_delivered(g, id, p, c->now);
    p->deliveries = 1;
    effect_claim(c, key, g, consumer, id, p);
}

struct claimed { /* a pending entry that the reader takes over */
    struct stream_id id;
    msec_t delivered;
    uint64_t deliveries;
};

/* Entries that have been pending for min_idle or longer, the oldest first. All are taken out before the first is
 * delivered: with CLAIM 0 that one could be claimed again at once. */
static void take_idle(const struct call *c, const struct stream *s, struct stream_group *g, const struct read_args *a,
                      struct buf *ids)
{
    for (uint64_t n = 0; !a->count || n < (uint64_t)a->count; n++) {
        struct claimed one = { .delivered = stream_oldest_delivery(s, g) };
        if (one.delivered > c->now - a->min_idle)
            break;
        one.deliveries = stream_take_oldest(s, g, &one.id)->deliveries;
        buf_append(ids, bytes_of(&one, sizeof one));
    }
}

/* With CLAIM entries have four parts. */
static void reply_with_age(struct call *c, struct stream_walk *w, msec_t idle, uint64_t deliveries)
{
    reply_array(c, 4);
    reply_stream_fields(c->w, w);
    reply_int(c, idle);
    reply_int(c, (int64_t)deliveries);
}

static void reply_claimed(struct call *c, struct bytes key, const struct stream *s, struct stream_group *g,
                          struct stream_consumer *consumer, const struct claimed *one)
{
    struct stream_walk w;
    stream_walk_begin(&w, s, one->id, one->id, false);
    bool there = stream_walk_next(&w);
    ASSERT(there);
    reply_with_age(c, &w, c->now - one->delivered, one->deliveries);
    struct stream_pending *p = stream_pend(g, consumer, one->id);
    stream_delivered(g, one->id, p, c->now);
    p->deliveries++;
    effect_claim(c, key, g, consumer, one->id, p);
}

/* The claimed entries, then new ones. */
static void reply_fresh(struct call *c, struct bytes key, const struct stream *s,
                        struct source *src, struct stream_consumer *consumer,
                        const struct read_args *a, const struct buf *claimed)
{
    struct stream_walk w;
    struct writer_mark mark = resp_later(c->w);
    struct stream_id start = src->after;
    uint64_t n = 0, claimed_n = claimed->n / sizeof(struct claimed);
    for (; n < claimed_n; n++)
        reply_claimed(c, key, s, src->group, consumer, (const struct claimed *)(const void *)claimed->p + n);
    if (stream_id_next(&start)) {
        stream_walk_begin(&w, s, start, STREAM_ID_MAX, false);
        for (; (!a->count || n < (uint64_t)a->count) && stream_walk_next(&w); n++) {
            if (a->min_idle >= 0)
                reply_with_age(c, &w, 0, 0);
            else
                reply_stream_entry(c->w, &w);
            if (consumer)
                deliver(c, key, src->group, consumer, a, s, w.id);
        }
    }
    resp_later_array(c->w, mark, (int64_t)n);
    if (!consumer || n == 0)
        return;
    consumer->active = c->now;
    if (a->no_ack && n > claimed_n)
        effect_group_id(c, key, src->group);
}

/* What the consumer has been given and did not acknowledge; once more. */
static void reply_history(struct call *c, struct bytes key, const struct stream *s, const struct source *src,
                          struct stream_consumer *consumer, uint64_t count)
{
    struct writer_mark mark = resp_later(c->w);
    struct stream_id start = src->after;
    uint64_t n = 0;
    struct id_at at =
        stream_id_next(&start) ? id_tree_ge(&consumer->pending, start) : (struct id_at){ 0 };
    for (; at.leaf && (!count || n < count); id_at_next(&at), n++) {
        struct stream_id id = id_at_id(at);
        struct stream_walk w;
        stream_walk_begin(&w, s, id, id, false);
        if (stream_walk_next(&w)) {
            struct stream_pending *p = id_at_value(at);
            reply_stream_entry(c->w, &w);
            stream_delivered(src->group, id, p, c->now);
            p->deliveries++;
            if (effects_must_be_complete(c))
                effect_claim(c, key, src->group, consumer, id, p);
        } else { /* deleted meanwhile */
            reply_array(c, 2);
            reply_stream_id(c->w, id);
            resp_null_array(c->w);
        }
    }
    resp_later_array(c->w, mark, (int64_t)n);
}

struct answer {
    struct writer_mark mark;
    int64_t streams;
};

static void begin_stream(struct call *c, struct answer *answer, struct bytes key)
{
    if (answer->streams++ == 0)
        answer->mark = resp_later(c->w);
    if (c->w->resp == 2)
        reply_array(c, 2);
    reply_bulk(c, key);
}

static bool has_after(const struct stream *s, struct stream_id after)
{
    struct stream_id last;
    return s->length && stream_id_cmp(s->last, after) > 0 && stream_last_valid(s, &last) &&
           stream_id_cmp(last, after) > 0;
}

/* False: an error was replied. */
static bool read_stream(struct call *c, struct read_args *a, int i, struct source *src,
                        struct answer *answer)
{
    struct bytes key = c->argv[a->keys_at + i];
    struct entry *e;
    if (!read_typed(c, key, TYPE_STREAM, &e))
        return false;
    if (!e)
        return true;
    struct stream *s = stream_at(e);
    struct stream_consumer *consumer = NULL;
    if (src->group) {
        consumer = take_consumer(c, key, src->group, a->consumer, a->no_ack);
        if (!src->fresh) {
            begin_stream(c, answer, key);
            reply_history(c, key, s, src, consumer, a->count);
            effect_untold(c); /* entries were delivered once more */
            a->min_idle = -1; /* as in Redis 8.6, CLAIM ends with the first stream whose history is read */
            return true;
        }
        src->after = src->group->last;
    }
    struct buf claimed = BUF_INIT(BUF_UNLIMITED);
    if (src->group && a->min_idle >= 0)
        take_idle(c, s, src->group, a, &claimed);
    if (claimed.n || has_after(s, src->after)) {
        begin_stream(c, answer, key);
        reply_fresh(c, key, s, src, consumer, a, &claimed);
    }
    buf_done(&claimed);
    return true;
}

/* When the next pending entry is old enough for CLAIM; INT64_MAX: there is none. */
static msec_t next_claim(struct call *c, const struct read_args *a, struct source *sources)
{
    msec_t next = INT64_MAX;
    for (int i = 0; i < a->keys_n && a->min_idle >= 0; i++) {
        struct entry *e = ks_find(c->db, c->argv[a->keys_at + i], KS_NO_TOUCH | KS_NO_STATS | KS_NO_NOTIFY);
        msec_t at = e ? stream_oldest_delivery(stream_at(e), sources[i].group) : INT64_MAX;
        if (!__builtin_add_overflow(at, a->min_idle, &at) && at < next)
            next = at;
    }
    return next;
}

static void wait_for_entries(struct call *c, const struct read_args *a, bool xreadgroup, struct source *sources)
{
    block_on_keys(c, c->argv + a->keys_at, a->keys_n, TYPE_STREAM, a->deadline,
                  xreadgroup ? BLOCK_WAKE_WHEN_GONE : 0);
    /* A reader with CLAIM must run again after each delivery, which changes when it can claim an entry. */
    if (xreadgroup && a->min_idle < 0)
        block_in_group(c, a->group);
    msec_t next = next_claim(c, a, sources);
    if (next != INT64_MAX)
        block_until(c, next);
}

static void read_streams(struct call *c, bool xreadgroup)
{
    struct read_args a;
    struct answer answer = { 0 };
    if (!read_options(c, xreadgroup, &a))
        return;
    struct source *sources = arena_array(c->arena, (size_t)a.keys_n, sizeof(*sources));
    if (!parse_sources(c, &a, xreadgroup, sources))
        return;
    for (int i = 0; i < a.keys_n; i++) {
        if (!read_stream(c, &a, i, &sources[i], &answer))
            return;
    }
    if (answer.streams && c->w->resp == 2)
        resp_later_array(c->w, answer.mark, answer.streams);
    else if (answer.streams)
        resp_later_map(c->w, answer.mark, answer.streams);
    else if (a.block && call_may_block(c))
        wait_for_entries(c, &a, xreadgroup, sources);
    else
        resp_null_array(c->w);
}

static void cmd_xread(struct call *c)
{
    struct bytes *typed = c->argv; /* MONITOR and SLOWLOG show "$" */
    c->argv = arena_array(c->arena, (size_t)c->argc, sizeof(*c->argv));
    memcpy(c->argv, typed, (size_t)c->argc * sizeof(*typed));
    read_streams(c, false);
    bool changed = memcmp(c->argv, typed, (size_t)c->argc * sizeof(*typed)) != 0;
    c->argv = typed;
    if (changed)
        block_show_request(c);
}

static void cmd_xreadgroup(struct call *c)
{
    read_streams(c, true);
}

const struct command stream_read_commands[] = {
    { "xread", cmd_xread, -4, CMD_READ | CMD_BLOCKING | CMD_MOVABLE_KEYS, NO_KEYS, NULL, ROUTING_SPLIT, MERGE_BY_KEY },
    { "xreadgroup", cmd_xreadgroup, -7, CMD_WRITE | CMD_BLOCKING | CMD_MOVABLE_KEYS, NO_KEYS, NULL, ROUTING_COMPOSED },
    COMMANDS_END,
};
