/* The options that XADD and XTRIM share. */
#include "server/commands/data/stream.h"

#include "server/commands/data/option_args.h"

enum {
    ADDS = 1 << 0, /* The command is XADD. */
    FROM_MASTER = 1 << 1,
    BY_LENGTH = 1 << 2,
    BY_ID = 1 << 3,
    APPROXIMATE = 1 << 4,
    LIMIT = 1 << 5,
    LIMIT_NONZERO = 1 << 6,
    KEEPREF = 1 << 7,
    DELREF = 1 << 8,
    ACKED = 1 << 9,
    NO_CREATE = 1 << 10,
};

static bool store_minid(struct option_reader *r)
{
    return arg_stream_id(r->context, r->values_at, 0, &((struct trim_args *)r->target)->trim.minid);
}

#define COUNTED(field, name) \
    { OPTION_INTEGER(struct trim_args, field, OPTION_AT_LEAST(0, "ERR The " name " argument must be >= 0.")) }
#define STRATEGY \
    OPTION_SPAN(struct trim_args, strategy_words), \
    .rejected = { BY_LENGTH | BY_ID, "ERR syntax error, MAXLEN and MINID options at the same time are not compatible" }
#define REFS OPTION_SPAN(struct trim_args, refs_words), .unless = KEEPREF | DELREF | ACKED
#define PRODUCER OPTION_SPAN(struct trim_args, producer_words), .needs = ADDS | FROM_MASTER

static const struct option_row rows[] = {
    { "MAXLEN ~", BY_LENGTH | APPROXIMATE, COUNTED(maxlen, "MAXLEN"), STRATEGY },
    { "MAXLEN =", BY_LENGTH, COUNTED(maxlen, "MAXLEN"), STRATEGY },
    { "MAXLEN", BY_LENGTH, COUNTED(maxlen, "MAXLEN"), STRATEGY },
    { "MINID ~", BY_ID | APPROXIMATE, { OPTION_RAW }, STRATEGY, .check = store_minid },
    { "MINID =", BY_ID, { OPTION_RAW }, STRATEGY, .check = store_minid },
    { "MINID", BY_ID, { OPTION_RAW }, STRATEGY, .check = store_minid },
    { "LIMIT", LIMIT, COUNTED(limit, "LIMIT"), OPTION_SPAN(struct trim_args, limit_words) },
    { "NOMKSTREAM", NO_CREATE, .needs = ADDS },
    { "KEEPREF", KEEPREF, REFS },
    { "DELREF", DELREF, REFS },
    { "ACKED", ACKED, REFS },
    { "IDMP", 0, { OPTION_RAW, OPTION_RAW }, PRODUCER },
    { "IDMPAUTO", 0, { OPTION_RAW }, PRODUCER },
    { NULL },
};
static const struct option_syntax xadd_syntax = { rows }, xtrim_syntax = { rows, err_syntax };

static const struct option_conflict conflicts[] = {
    { LIMIT_NONZERO, BY_LENGTH | BY_ID,
      "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy" },
    { 0, ADDS | BY_LENGTH | BY_ID, "ERR syntax error, XTRIM must be called with a trimming strategy" },
    { LIMIT, APPROXIMATE | FROM_MASTER, "ERR syntax error, LIMIT cannot be used without the special ~ option" },
    { 0 },
};

/* Entries that `~` removes at most when no LIMIT says so: that many nodes' worth. */
static uint64_t default_limit(const struct types_limits *limits)
{
    enum { NODES = 100, WITHOUT_NODE_LIMIT = 10000, MOST = 1000000 };
    int64_t per_node = limits->stream_node_max_entries;
    if (per_node <= 0)
        return WITHOUT_NODE_LIMIT;
    return per_node > MOST / NODES ? MOST : (uint64_t)per_node * NODES;
}

/* The ID of XADD: *, ms-*, ms-seq, ms. */
static bool parse_new_id(struct call *c, int i, struct trim_args *a)
{
    struct bytes s = c->argv[i];
    a->id_at = i;
    if (s.n == 1 && *s.p == '*') {
        a->auto_ms = a->auto_seq = true;
        return true;
    }
    if (s.n > 2 && memcmp(s.p + s.n - 2, "-*", 2) == 0) {
        a->auto_seq = true;
        if (stream_id_parse(bytes_of(s.p, s.n - 2), 0, &a->id) && !memchr(s.p, '-', s.n - 2))
            return true;
        reply_error(c, err_stream_id);
        return false;
    }
    return arg_stream_id(c, i, 0, &a->id);
}

bool trim_args_read(struct call *c, bool xadd, struct trim_args *a)
{
    *a = (struct trim_args){ 0 };
    struct option_reader r = arg_reader(c, 2, (xadd ? ADDS : 0) | (c->flags & CALL_FROM_MASTER ? FROM_MASTER : 0), a);
    if (!arg_options(&r, xadd ? &xadd_syntax : &xtrim_syntax) || (r.at < c->argc && !parse_new_id(c, r.at, a)))
        return false;
    if (a->id_at == 2)
        return true; /* XADD without options */
    r.seen |= a->limit ? LIMIT_NONZERO : 0;
    if (!arg_compatible(&r, conflicts))
        return false;
    a->no_create = r.seen & NO_CREATE;
    a->refs = r.seen & DELREF ? REFS_DROP : r.seen & ACKED ? REFS_ACKED : REFS_KEEP;
    a->trim.by = r.seen & BY_LENGTH ? STREAM_TRIM_MAXLEN : r.seen & BY_ID ? STREAM_TRIM_MINID : STREAM_TRIM_NONE;
    a->trim.maxlen = (uint64_t)a->maxlen;
    a->trim.approximate = r.seen & APPROXIMATE;
    /* A master sends the result of its trimming as the threshold, so no limit applies to it. */
    if ((r.seen & (APPROXIMATE | FROM_MASTER)) == APPROXIMATE)
        a->trim.limit = r.seen & LIMIT ? (uint64_t)a->limit : default_limit(c->limits);
    return true;
}
