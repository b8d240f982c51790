#include "server/commands/data/geo_options.h"

#include "common/arena.h"
#include "server/commands/data/option_args.h"

enum {
    NO_SOURCE = FORM_BY_MEMBER << 1,
    MEMBER = 1 << 5,
    POINT = 1 << 6,
    CIRCLE = 1 << 7,
    BOX = 1 << 8,
    POLYGON = 1 << 9,
    WITH_DISTANCE = 1 << 10,
    WITH_HASH = 1 << 11,
    WITH_POINT = 1 << 12,
    WITH_EXTRAS = 1 << 13, /* any of the three */
    NEAR_FIRST = 1 << 14,
    FAR_FIRST = 1 << 15,
    COUNT = 1 << 16,
    ANY = 1 << 17,
    STORE = 1 << 18,
    STORE_DISTANCE = 1 << 19,
};

struct geo_request {
    struct geo_args args;
    int64_t vertices_n;
};

static struct geo_args *args_of(const struct option_reader *r)
{
    return &((struct geo_request *)r->target)->args;
}

static bool center_on_member(struct option_reader *r)
{
    struct geo_args *a = args_of(r);
    double score;
    if (!a->source)
        return true;
    if (!zset_score(ref_of(a->source), r->argv[r->values_at], &score))
        return option_fail(r, "ERR could not decode requested zset member");
    a->shape.center = geo_of_score(score);
    return true;
}

static bool center_on_point(struct option_reader *r)
{
    return arg_geo_point(r->context, r->values_at, &args_of(r)->shape.center);
}

/* The unit is the last value of a circle or a box. */
static bool convert_lengths(struct option_reader *r)
{
    struct geo_args *a = args_of(r);
    if (a->shape.radius < 0)
        return option_fail(r, "ERR radius cannot be negative");
    if (a->shape.width < 0 || a->shape.height < 0)
        return option_fail(r, "ERR height or width cannot be negative");
    if (!arg_geo_unit(r->context, r->at - 1, &a->metres))
        return false;
    a->shape.radius *= a->metres;
    a->shape.width *= a->metres;
    a->shape.height *= a->metres;
    return true;
}

static bool take_vertices(struct option_reader *r)
{
    struct call *c = r->context;
    struct geo_request *q = r->target;
    if (q->vertices_n > (r->argc - r->at) / 2)
        return option_fail(r, "ERR the number of vertices must match the number of arguments");
    size_t n = (size_t)q->vertices_n;
    struct geo_point *vertices = arena_array(c->arena, n, sizeof(*vertices));
    for (size_t i = 0; i < n; i++, r->at += 2)
        if (!arg_geo_point(c, r->at, &vertices[i]))
            return false;
    q->args.shape = (struct geo_shape){ .center = geo_middle(vertices, n), .vertices = vertices, .vertices_n = n };
    return true;
}

#define LENGTH(name) OPTION_NUMBER(struct geo_request, args.shape.name, "ERR need numeric " #name)
#define DESTINATION OPTION_KEY(struct geo_request, args.destination)

static const struct option_row rows[] = {
    /* The positional arguments of GEORADIUS and GEORADIUSBYMEMBER. The latter ignores its radius without a source. */
    { "", MEMBER, { OPTION_RAW }, .needs = FORM_BY_MEMBER, .unless = MEMBER, .check = center_on_member },
    { "", POINT, { OPTION_RAW, OPTION_RAW }, .unless = FORM_SEARCH | MEMBER | POINT, .check = center_on_point },
    { "", CIRCLE, { OPTION_RAW, OPTION_RAW }, .needs = FORM_BY_MEMBER | NO_SOURCE, .unless = CIRCLE },
    { "", CIRCLE, { LENGTH(radius), OPTION_RAW }, .unless = FORM_SEARCH | CIRCLE, .check = convert_lengths },

    { "FROMMEMBER", MEMBER, { OPTION_RAW }, .needs = FORM_SEARCH, .unless = POINT | POLYGON,
      .check = center_on_member },
    { "FROMLONLAT", POINT, { OPTION_RAW, OPTION_RAW }, .needs = FORM_SEARCH, .unless = MEMBER | POLYGON,
      .check = center_on_point },
    { "BYRADIUS", CIRCLE, { LENGTH(radius), OPTION_RAW }, .needs = FORM_SEARCH, .unless = BOX | POLYGON,
      .check = convert_lengths },
    { "BYBOX", BOX, { LENGTH(width), LENGTH(height), OPTION_RAW }, .needs = FORM_SEARCH, .unless = CIRCLE | POLYGON,
      .check = convert_lengths },
    { "BYPOLYGON", POLYGON,
      { OPTION_INTEGER(struct geo_request, vertices_n, "ERR invalid number of vertices",
                       OPTION_AT_LEAST(3, "ERR GEOSEARCH BYPOLYGON must have at least 3 vertices")) },
      .needs = FORM_SEARCH, .unless = MEMBER | POINT | CIRCLE | BOX, .check = take_vertices },

    { "ASC", NEAR_FIRST, .clears = FAR_FIRST },
    { "DESC", FAR_FIRST, .clears = NEAR_FIRST },
    { "COUNT", COUNT, { OPTION_INTEGER(struct geo_request, args.count, OPTION_AT_LEAST(1, "ERR COUNT must be > 0")) } },
    { "ANY", ANY },

    { "WITHCOORD", WITH_POINT | WITH_EXTRAS },
    { "WITHDIST", WITH_DISTANCE | WITH_EXTRAS },
    { "WITHHASH", WITH_HASH | WITH_EXTRAS },
    { "STORE", STORE, { DESTINATION }, .clears = STORE_DISTANCE, .needs = FORM_MAY_STORE, .writes = true },
    { "STOREDIST", STORE | STORE_DISTANCE, { DESTINATION }, .needs = FORM_MAY_STORE, .writes = true },
    { "STOREDIST", STORE_DISTANCE, .needs = FORM_STORES },
    { NULL },
};
static const struct option_syntax syntax = { rows, err_syntax };

static const struct option_conflict conflicts[] = {
    { FORM_STORES | WITH_EXTRAS, 0,
      "ERR GEOSEARCHSTORE is not compatible with WITHDIST, WITHHASH and WITHCOORD options" },
    { STORE | WITH_EXTRAS, 0,
      "ERR STORE option in GEORADIUS is not compatible with WITHDIST, WITHHASH and WITHCOORD options" },
    { 0, MEMBER | POINT | POLYGON, "ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for %s" },
    { 0, CIRCLE | BOX | POLYGON, "ERR exactly one of BYRADIUS and BYBOX can be specified for %s" },
    { ANY, COUNT, "ERR the ANY argument requires COUNT argument" },
    { 0 },
};

bool geo_args_read(struct call *c, unsigned form, const struct entry *source, struct geo_args *a)
{
    struct geo_request q = { .args = { .source = source, .metres = 1, .destination = c->argv[1] } };
    struct option_reader r = arg_reader(c, form & FORM_STORES ? 3 : 2, form | (source ? 0 : NO_SOURCE), &q);
    if (!arg_options(&r, &syntax) || !arg_compatible(&r, conflicts))
        return false;
    *a = q.args;
    a->shape.box = r.seen & BOX;
    a->with_distance = r.seen & WITH_DISTANCE;
    a->with_hash = r.seen & WITH_HASH;
    a->with_point = r.seen & WITH_POINT;
    a->any = r.seen & ANY;
    a->stores = r.seen & (FORM_STORES | STORE);
    a->store_distance = r.seen & STORE_DISTANCE;
    bool wants_nearest = (r.seen & NEAR_FIRST) || (r.seen & (COUNT | ANY)) == COUNT;
    a->order = r.seen & FAR_FIRST ? DESCENDING : wants_nearest ? ASCENDING : UNSORTED;
    return true;
}
