/* Sorted sets: ranges by rank, score and name. Every form is first a span of ranks, then LIMIT cuts
 * it, then it is replied, stored, counted or removed. */
#include <math.h>
#include <stdlib.h>

#include "common/memory/alloc.h"
#include "common/num.h"
#include "server/commands/data/option_args.h"
#include "server/commands/data/zset_cmd.h"

/* ---- bounds ---- */

/* Redis reads bounds with strtod: leading spaces, nothing at all (0), values that are too large
 * (infinite) or too small (0), and whatever comes behind a NUL byte. */
static bool parse_loosely(struct bytes s, double *ret_v)
{
    char *text = mem_text(s.p, s.n), *end;
    double v = strtod(text, &end);
    bool ok = *end == '\0' && !isnan(v);
    mem_free(text);
    if (ok)
        *ret_v = v;
    return ok;
}

bool parse_score_bound(struct bytes s, double *ret_score, bool *ret_open)
{
    *ret_open = s.n > 0 && s.p[0] == '(';
    if (*ret_open)
        s = bytes_of(s.p + 1, s.n - 1);
    return num_parse_double(s, ret_score) || parse_loosely(s, ret_score);
}

bool parse_lex_bound(struct bytes s, struct zset_lex_bound *b)
{
    *b = (struct zset_lex_bound){ 0 };
    if (s.n == 0)
        return false;
    switch (s.p[0]) {
    case '+':
    case '-':
        b->infinite = s.p[0] == '+' ? 1 : -1;
        return s.n == 1;
    case '(':
    case '[':
        b->open = s.p[0] == '(';
        b->name = bytes_of(s.p + 1, s.n - 1);
        return true;
    default:
        return false;
    }
}

bool arg_score_range(struct call *c, int min, int max, struct zset_score_range *r)
{
    if (parse_score_bound(c->argv[min], &r->min, &r->min_open) &&
        parse_score_bound(c->argv[max], &r->max, &r->max_open))
        return true;
    reply_error(c, "ERR min or max is not a float");
    return false;
}

bool arg_lex_range(struct call *c, int min, int max, struct zset_lex_range *r)
{
    if (parse_lex_bound(c->argv[min], &r->min) && parse_lex_bound(c->argv[max], &r->max))
        return true;
    reply_error(c, "ERR min or max not valid string range item");
    return false;
}

struct zset_span span_by_rank(uint64_t count, int64_t from, int64_t to)
{
    int64_t n = (int64_t)count;
    from = from < 0 ? from + n : from;
    to = to < 0 ? to + n : to;
    from = from < 0 ? 0 : from;
    to = to >= n ? n - 1 : to;
    if (from > to)
        return (struct zset_span){ 0, 0 };
    return (struct zset_span){ (uint64_t)from, (uint64_t)to + 1 };
}

/* ---- a range as the arguments say it ---- */

enum range_by { BY_RANK = 0, BY_SCORE = 1 << 0, BY_LEX = 1 << 1 };
enum {
    BACKWARDS = 1 << 2,
    WITH_SCORES = 1 << 3,
    LIMITED = 1 << 4,
    FIXED = 1 << 5,  /* The name of the command determines the order and the kind of bounds. */
    WRITES = 1 << 6, /* The reply has no members. */
};

struct range {
    enum range_by by;
    bool backwards, with_scores;
    int64_t offset, limit; /* limit < 0: none */
    int64_t from, to;      /* ranks */
    struct zset_score_range scores;
    struct zset_lex_range names;
};

static const struct option_row range_rows[] = {
    { "WITHSCORES", WITH_SCORES, .unless = WRITES },
    { "LIMIT", 0, { OPTION_INTEGER(struct range, offset), OPTION_INTEGER(struct range, limit) } },
    { "BYSCORE", BY_SCORE, .unless = FIXED | BY_SCORE | BY_LEX },
    { "BYLEX", BY_LEX, .unless = FIXED | BY_SCORE | BY_LEX },
    { "REV", BACKWARDS, .unless = FIXED | BACKWARDS },
    { NULL },
};
static const struct option_syntax range_syntax = { range_rows, err_syntax };

static const struct option_conflict range_conflicts[] = {
    { LIMITED, BY_SCORE | BY_LEX,
      "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX" },
    { WITH_SCORES | BY_LEX, 0, "ERR syntax error, WITHSCORES not supported in combination with BYLEX" },
    { 0 },
};

/* Reads the bounds at argument `at` and the options after them. `form` has the bits that the command implies. */
static bool parse_range(struct call *c, int at, uint32_t form, struct range *r)
{
    struct option_reader options = arg_reader(c, at + 2, form, r);
    r->limit = -1;
    if (!arg_options(&options, &range_syntax))
        return false;
    options.seen |= r->limit != -1 ? LIMITED : 0;
    if (!arg_compatible(&options, range_conflicts))
        return false;
    r->by = options.seen & (BY_SCORE | BY_LEX);
    r->backwards = options.seen & BACKWARDS;
    r->with_scores = options.seen & WITH_SCORES;
    /* Backwards the first bound is the greater one, but ranks are always counted from where the
     * walk begins. */
    int min = r->backwards && r->by != BY_RANK ? at + 1 : at, max = min == at ? at + 1 : at;
    if (r->by == BY_RANK)
        return arg_i64(c, at, &r->from) && arg_i64(c, at + 1, &r->to);
    return r->by == BY_SCORE ? arg_score_range(c, min, max, &r->scores)
                             : arg_lex_range(c, min, max, &r->names);
}

/* What part of the set is meant, in ascending ranks. */
static struct zset_span find_range(struct value_ref zset, const struct range *r)
{
    uint64_t count = zset_count(zset);
    struct zset_span s = r->by == BY_RANK    ? span_by_rank(count, r->from, r->to)
                         : r->by == BY_SCORE ? zset_span_by_score(zset, &r->scores)
                                             : zset_span_by_lex(zset, &r->names);
    if (r->by == BY_RANK) {
        if (r->backwards && s.from < s.to)
            s = (struct zset_span){ count - s.to, count - s.from };
        return s;
    }
    uint64_t n = s.to - s.from;
    uint64_t skip = r->offset < 0 || (uint64_t)r->offset > n ? n : (uint64_t)r->offset;
    n -= skip;
    if (r->limit >= 0 && (uint64_t)r->limit < n)
        n = (uint64_t)r->limit;
    if (r->backwards)
        return (struct zset_span){ s.to - skip - n, s.to - skip };
    return (struct zset_span){ s.from + skip, s.from + skip + n };
}

static double score_at(struct value_ref zset, uint64_t rank)
{
    struct zset_walk w;
    struct element member;
    double score = 0;
    zset_walk_begin(&w, zset, rank, false);
    (void)zset_walk_next(&w, &member, &score);
    return score;
}

/* A range by name is only defined if all scores are equal. Otherwise the result depends on the encoding and the shape
 * of the tree, which differ on replicas, so a write must be propagated with the ranks that it found. */
static bool is_ambiguous(struct value_ref zset, const struct range *r)
{
    return r->by == BY_LEX && score_at(zset, 0) != score_at(zset, zset_count(zset) - 1);
}

/* Replaces the effect by `command`, the first keys_n arguments, and the span as inclusive ranks. */
static void effect_by_rank(struct call *c, struct bytes command, int keys_n, struct zset_span s)
{
    struct bytes argv[5] = { command, c->argv[1], c->argv[2] };
    bool empty = s.from >= s.to;
    argv[keys_n + 1] = effect_i64(c, empty ? 1 : (int64_t)s.from);
    argv[keys_n + 2] = effect_i64(c, empty ? 0 : (int64_t)s.to - 1);
    effect_replace(c, keys_n + 3, argv);
}

static void range(struct call *c, uint32_t form)
{
    struct range r = { 0 };
    struct entry *e;
    if (!parse_range(c, 2, form, &r) || !read_typed(c, c->argv[1], TYPE_ZSET, &e))
        return;
    if (!e) {
        reply_array(c, 0);
        return;
    }
    struct zset_span s = find_range(ref_of(e), &r);
    reply_members_head(c, (int64_t)(s.to - s.from), r.with_scores);
    reply_members(c, ref_of(e), r.backwards ? s.to - 1 : s.from, s.to - s.from, r.backwards,
                  r.with_scores);
}

static void cmd_zrange(struct call *c)
{
    range(c, 0);
}

static void cmd_zrevrange(struct call *c)
{
    range(c, FIXED | BY_RANK | BACKWARDS);
}

static void cmd_zrangebyscore(struct call *c)
{
    range(c, FIXED | BY_SCORE);
}

static void cmd_zrevrangebyscore(struct call *c)
{
    range(c, FIXED | BY_SCORE | BACKWARDS);
}

static void cmd_zrangebylex(struct call *c)
{
    range(c, FIXED | BY_LEX);
}

static void cmd_zrevrangebylex(struct call *c)
{
    range(c, FIXED | BY_LEX | BACKWARDS);
}

/* ---- ZRANGESTORE ---- */

/* Redis begins the result as a compact set, which has no -0, unless it knows that it will be too large (it does not by
 * score or name). Members that come before a limit is passed lose that sign. */
struct signless {
    bool compact, long_name;
};

static double score_stored(const struct call *c, const struct range *r, struct signless *s, uint64_t place,
                           struct bytes name, double score)
{
    s->long_name |= !r->backwards && name.n > (size_t)c->limits->zset_max_listpack_value;
    bool lost = s->compact && !s->long_name && place < (uint64_t)c->limits->zset_max_listpack_entries;
    return lost && score == 0 ? 0 : score;
}

static void cmd_zrangestore(struct call *c)
{
    struct range r = { 0 };
    struct entry *e;
    struct zset_build b;
    if (!parse_range(c, 3, WRITES, &r) || !read_typed(c, c->argv[2], TYPE_ZSET, &e))
        return;
    struct zset_span s = { 0, 0 };
    if (e)
        s = find_range(ref_of(e), &r);
    if (e && is_ambiguous(ref_of(e), &r))
        effect_by_rank(c, BYTES("ZRANGESTORE"), 2, s);
    zset_build_begin(&b, s.to - s.from);
    if (s.from < s.to) {
        struct zset_walk w;
        struct element member;
        double score;
        char scratch[ELEMENT_SCRATCH];
        struct signless signless = { .compact = r.by != BY_RANK ||
                                                s.to - s.from <= (uint64_t)c->limits->zset_max_listpack_entries };
        zset_walk_begin(&w, ref_of(e), s.from, false);
        for (uint64_t i = s.from; i < s.to && zset_walk_next(&w, &member, &score); i++) {
            struct bytes name = element_text(&member, scratch);
            uint64_t place = r.backwards ? s.to - 1 - i : i - s.from;
            zset_build_add(&b, hash_bytes(name), name, score_stored(c, &r, &signless, place, name, score));
        }
    }
    store_zset(c, c->argv[1], zset_build_end(&b, c->limits), "zrangestore");
}

/* ---- counting and removing ---- */

static void cmd_zcount(struct call *c)
{
    struct zset_score_range r;
    struct entry *e;
    if (!arg_score_range(c, 2, 3, &r) || !read_typed(c, c->argv[1], TYPE_ZSET, &e))
        return;
    struct zset_span s = { 0, 0 };
    if (e)
        s = zset_span_by_score(ref_of(e), &r);
    reply_int(c, (int64_t)(s.to - s.from));
}

static void cmd_zlexcount(struct call *c)
{
    struct zset_lex_range r;
    struct entry *e;
    if (!arg_lex_range(c, 2, 3, &r) || !read_typed(c, c->argv[1], TYPE_ZSET, &e))
        return;
    struct zset_span s = { 0, 0 };
    if (e)
        s = zset_span_by_lex(ref_of(e), &r);
    reply_int(c, (int64_t)(s.to - s.from));
}

static void remove_range(struct call *c, enum range_by by, const char *event)
{
    struct bytes key = c->argv[1];
    struct range r = { 0 };
    struct entry *e;
    if (!parse_range(c, 2, WRITES | FIXED | by, &r) || !write_typed(c, key, TYPE_ZSET, &e))
        return;
    struct zset_span s = { 0, 0 };
    if (e)
        s = find_range(ref_of(e), &r);
    if (s.from < s.to) {
        struct value_ref zset = ref_of(e);
        if (is_ambiguous(zset, &r))
            effect_by_rank(c, BYTES("ZREMRANGEBYRANK"), 1, s);
        discard_cut(c, TYPE_ZSET, zset_cut_span(&zset, s));
        zset_removed(c, key, e, zset, event, s.to - s.from);
    }
    reply_int(c, (int64_t)(s.to - s.from));
}

static void cmd_zremrangebyrank(struct call *c)
{
    remove_range(c, BY_RANK, "zremrangebyrank");
}

static void cmd_zremrangebyscore(struct call *c)
{
    remove_range(c, BY_SCORE, "zremrangebyscore");
}

static void cmd_zremrangebylex(struct call *c)
{
    remove_range(c, BY_LEX, "zremrangebylex");
}

const struct command zset_range_commands[] = {
    { "zrange", cmd_zrange, -4, CMD_READ, KEY_1, NULL },
    { "zrevrange", cmd_zrevrange, -4, CMD_READ, KEY_1, NULL },
    { "zrangebyscore", cmd_zrangebyscore, -4, CMD_READ, KEY_1, NULL },
    { "zrevrangebyscore", cmd_zrevrangebyscore, -4, CMD_READ, KEY_1, NULL },
    { "zrangebylex", cmd_zrangebylex, -4, CMD_READ, KEY_1, NULL },
    { "zrevrangebylex", cmd_zrevrangebylex, -4, CMD_READ, KEY_1, NULL },
    { "zrangestore", cmd_zrangestore, -5, CMD_WRITE | CMD_DENY_OOM, KEYS_AT(1, 2, 1), NULL, ROUTING_BORROWED },
    { "zcount", cmd_zcount, 4, CMD_READ | CMD_FAST, KEY_1, NULL },
    { "zlexcount", cmd_zlexcount, 4, CMD_READ | CMD_FAST, KEY_1, NULL },
    { "zremrangebyrank", cmd_zremrangebyrank, 4, CMD_WRITE, KEY_1, NULL },
    { "zremrangebyscore", cmd_zremrangebyscore, 4, CMD_WRITE, KEY_1, NULL },
    { "zremrangebylex", cmd_zremrangebylex, 4, CMD_WRITE, KEY_1, NULL },
    COMMANDS_END,
};
