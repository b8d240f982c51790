/* See geohash.h. */
#include "server/types/geohash.h"

#include <math.h>

enum { STEP_MAX = GEO_BITS / 2 }; /* bits of a coordinate */

static const double earth_radius = 6372797.560856; /* metres */

static double radians(double degrees)
{
    return degrees * (M_PI / 180.0);
}

static double degrees(double radians_)
{
    return radians_ / (M_PI / 180.0);
}

/* ---- interleaving ---- */

/* Spreads 32 bits to the even ones of 64. */
static uint64_t spread(uint64_t v)
{
    v &= 0xFFFFFFFFull;
    v = (v | v << 16) & 0x0000FFFF0000FFFFull;
    v = (v | v << 8) & 0x00FF00FF00FF00FFull;
    v = (v | v << 4) & 0x0F0F0F0F0F0F0F0Full;
    v = (v | v << 2) & 0x3333333333333333ull;
    return (v | v << 1) & 0x5555555555555555ull;
}

static uint32_t gather(uint64_t v)
{
    v &= 0x5555555555555555ull;
    v = (v | v >> 1) & 0x3333333333333333ull;
    v = (v | v >> 2) & 0x0F0F0F0F0F0F0F0Full;
    v = (v | v >> 4) & 0x00FF00FF00FF00FFull;
    v = (v | v >> 8) & 0x0000FFFF0000FFFFull;
    return (uint32_t)(v | v >> 16);
}

static uint64_t encode_in(struct geo_point p, double latitude_max)
{
    double latitude = (p.latitude + latitude_max) / (2 * latitude_max);
    double longitude = (p.longitude + GEO_LONGITUDE_MAX) / (2 * GEO_LONGITUDE_MAX);
    const double cells = (double)((uint64_t)1 << STEP_MAX);
    return spread((uint32_t)(latitude * cells)) | spread((uint32_t)(longitude * cells)) << 1;
}

uint64_t geo_encode(struct geo_point p)
{
    return encode_in(p, GEO_LATITUDE_MAX);
}

/* The middle of cell i of a coordinate. */
static double middle(uint32_t i, double max)
{
    const double cells = (double)((uint64_t)1 << STEP_MAX);
    double low = -max + (i * 1.0 / cells) * (2 * max),
           high = -max + ((i + 1) * 1.0 / cells) * (2 * max);
    double v = (low + high) / 2;
    return v > max ? max : v < -max ? -max : v;
}

struct geo_point geo_decode(uint64_t bits)
{
    return (struct geo_point){
        .longitude = middle(gather(bits >> 1), GEO_LONGITUDE_MAX),
        .latitude = middle(gather(bits), GEO_LATITUDE_MAX),
    };
}

/* As x86 converts a double to 64 bits without a sign, of which clients have seen what comes of it.
 */
struct geo_point geo_of_score(double score)
{
    const double two_63 = 9223372036854775808.0;
    uint64_t bits;
    if (isnan(score) || score < -two_63)
        bits = (uint64_t)1 << 63;
    else if (score < two_63)
        bits = (uint64_t)(int64_t)score;
    else
        bits =
            score - two_63 < two_63 ? (uint64_t)(int64_t)(score - two_63) ^ (uint64_t)1 << 63 : 0;
    return geo_decode(bits);
}

void geo_text(char text[GEO_TEXT], struct geo_point p)
{
    static const char alphabet[] = "0123456789bcdefghjkmnpqrstuvwxyz";
    uint64_t bits = encode_in(p, 90);
    for (int i = 0; i < GEO_TEXT - 1; i++)
        text[i] = alphabet[bits >> (GEO_BITS - 5 * (i + 1)) & 31];
    text[GEO_TEXT - 1] = '0'; /* 52 bits are ten letters and a rest */
}

/* ---- distances ---- */

static double latitude_distance(double a, double b)
{
    return earth_radius * fabs(radians(b) - radians(a));
}

double geo_distance(struct geo_point a, struct geo_point b)
{
    double v = sin((radians(b.longitude) - radians(a.longitude)) / 2);
    if (v == 0)
        return latitude_distance(a.latitude, b.latitude);
    double lat_a = radians(a.latitude), lat_b = radians(b.latitude), u = sin((lat_b - lat_a) / 2);
    return 2.0 * earth_radius * asin(sqrt(u * u + cos(lat_a) * cos(lat_b) * v * v));
}

struct geo_point geo_middle(const struct geo_point *points, size_t n)
{
    double x = 0, y = 0, z = 0; /* the sum of the points in space */
    for (size_t i = 0; i < n; i++) {
        double lat = radians(points[i].latitude), lon = radians(points[i].longitude);
        x += cos(lat) * cos(lon);
        y += cos(lat) * sin(lon);
        z += sin(lat);
    }
    return (struct geo_point){ degrees(atan2(y, x)), degrees(atan2(z, sqrt(x * x + y * y))) };
}

/* Whether a line from the point to the east crosses an odd number of sides. */
static bool in_polygon(const struct geo_shape *s, struct geo_point p)
{
    bool in = false;
    for (size_t i = 0, k = s->vertices_n - 1; i < s->vertices_n; k = i++) {
        struct geo_point a = s->vertices[i], b = s->vertices[k];
        if ((a.latitude > p.latitude) != (b.latitude > p.latitude) &&
            p.longitude < (b.longitude - a.longitude) * (p.latitude - a.latitude) / (b.latitude - a.latitude) +
                              a.longitude)
            in = !in;
    }
    return in;
}

bool geo_within(const struct geo_shape *s, struct geo_point p, double *ret_distance)
{
    if (s->vertices) {
        if (!in_polygon(s, p))
            return false;
        *ret_distance = geo_distance(s->center, p);
        return true;
    }
    if (!s->box) {
        double d = geo_distance(s->center, p);
        *ret_distance = d;
        return d <= s->radius;
    }
    if (latitude_distance(p.latitude, s->center.latitude) > s->height / 2)
        return false;
    struct geo_point beside = { s->center.longitude, p.latitude };
    if (geo_distance(p, beside) > s->width / 2)
        return false;
    *ret_distance = geo_distance(s->center, p);
    return true;
}

struct geo_sieve geo_sieve_of(const struct geo_shape *s)
{
    const double margin = 1 + 1e-6, least = 1e-12; /* far more than any rounding error */
    double across = (s->box ? s->width / 2 : s->radius) / earth_radius * margin + least;
    double along = (s->box ? s->height / 2 : s->radius) / earth_radius * margin + least;
    return (struct geo_sieve){
        .latitude = radians(s->center.latitude),
        .longitude = radians(s->center.longitude),
        .cos_latitude = cos(radians(s->center.latitude)),
        .latitude_reach = s->vertices ? (double)INFINITY : along,
        .haversine_max = s->vertices ? (double)INFINITY : across * across / 4, /* sin x <= x */
        .box = s->box,
    };
}

static double not_negative(double x)
{
    return x > 0 ? x : 0;
}

/* A lower bound of sin x for 0 <= x <= pi. */
static double sine_at_least(double x)
{
    return not_negative(x - x * x * x * (1.0 / 6));
}

/* Evaluates the formula of geo_distance with a lower bound for each factor. */
bool geo_sieve_rejects(const struct geo_sieve *s, struct geo_point p)
{
    double north = fabs(radians(p.latitude) - s->latitude), east = fabs(radians(p.longitude) - s->longitude);
    double u = sine_at_least(north / 2), v = sine_at_least(east / 2), cos_p = not_negative(s->cos_latitude - north);
    double haversine = s->box ? cos_p * cos_p * v * v : u * u + s->cos_latitude * cos_p * v * v;
    return (north > s->latitude_reach) | (haversine > s->haversine_max);
}

/* ---- covering ---- */

/* The cell of the centre and its eight neighbours, at a step (bits of a coordinate) where they are
 * larger than the shape. A longitude of 180 and the latitude at the rim have a cell of their own,
 * one beyond the last, in Redis: so the cells are chosen as there, to find what is found there. */

struct bounds {
    double south, north, west, east; /* degrees; may go beyond the map */
};

struct cell {
    uint64_t x, y;
};

static void bounds_of(const struct geo_shape *s, struct bounds *b)
{
    struct geo_point c = s->center;
    double height = s->box ? s->height / 2 : s->radius, width = s->box ? s->width / 2 : s->radius;
    double dlat = degrees(height / earth_radius);
    double nearer_pole = c.latitude < 0 ? c.latitude - dlat : c.latitude + dlat;
    double dlon = degrees(width / earth_radius / cos(radians(nearer_pole)));
    *b = (struct bounds){ c.latitude - dlat, c.latitude + dlat, c.longitude - dlon,
                          c.longitude + dlon };
}

static int step_for(const struct geo_shape *s)
{
    const double mercator_max = 20037726.37; /* metres, half around */
    double range =
        s->box ? sqrt(s->width / 2 * (s->width / 2) + s->height / 2 * (s->height / 2)) : s->radius;
    double lat = fabs(s->center.latitude);
    if (range == 0)
        return STEP_MAX;
    int step = -1; /* so that the shape is within the neighbours in most cases */
    for (; range < mercator_max && step < STEP_MAX + 2; range *= 2)
        step++;
    step -= lat > 66; /* cells are narrow there */
    step -= lat > 80;
    return step < 1 ? 1 : step > STEP_MAX ? STEP_MAX : step;
}

static struct cell cell_of(struct geo_point p, int step)
{
    const double cells = (double)((uint64_t)1 << step);
    return (struct cell){
        (uint64_t)((p.longitude + GEO_LONGITUDE_MAX) / (2 * GEO_LONGITUDE_MAX) * cells),
        (uint64_t)((p.latitude + GEO_LATITUDE_MAX) / (2 * GEO_LATITUDE_MAX) * cells),
    };
}

/* A neighbour: around the globe, and (of no harm) over the poles. */
static uint64_t moved(uint64_t i, int d, int step)
{
    return d ? (i + (uint64_t)(int64_t)d) & (((uint64_t)1 << step) - 1) : i;
}

/* Where cell i of a coordinate begins. */
static double begin_of(uint64_t i, double max, int step)
{
    return -max + (double)i / (double)((uint64_t)1 << step) * (2 * max);
}

static bool holds(struct cell c, int step, const struct bounds *b)
{
    return begin_of(moved(c.y, 1, step) + 1, GEO_LATITUDE_MAX, step) >= b->north &&
           begin_of(moved(c.y, -1, step), GEO_LATITUDE_MAX, step) <= b->south &&
           begin_of(moved(c.x, 1, step) + 1, GEO_LONGITUDE_MAX, step) >= b->east &&
           begin_of(moved(c.x, -1, step), GEO_LONGITUDE_MAX, step) <= b->west;
}

/* Adds the range of a cell, unless it is there: around the globe two neighbours may be the same. */
static unsigned add_range(struct geo_range *r, unsigned n, struct geo_range x)
{
    for (unsigned i = 0; i < n; i++) {
        if (r[i].from == x.from)
            return n;
    }
    r[n] = x;
    return n + 1;
}

/* The cells that a polygon's bounds touch, as small ones as the number of ranges allows. */
static unsigned cover_polygon(const struct geo_shape *s, struct geo_range ranges[GEO_RANGES_MAX])
{
    struct geo_point low = s->vertices[0], high = low;
    for (size_t i = 1; i < s->vertices_n; i++) {
        low.longitude = fmin(low.longitude, s->vertices[i].longitude);
        low.latitude = fmin(low.latitude, s->vertices[i].latitude);
        high.longitude = fmax(high.longitude, s->vertices[i].longitude);
        high.latitude = fmax(high.latitude, s->vertices[i].latitude);
    }
    int step = STEP_MAX;
    struct cell a = cell_of(low, step), b = cell_of(high, step);
    while ((b.x - a.x + 1) * (b.y - a.y + 1) > GEO_RANGES_MAX) {
        step--; /* with a step of 1 there are 3 x 3 cells at most */
        a = cell_of(low, step);
        b = cell_of(high, step);
    }
    unsigned n = 0;
    for (uint64_t y = a.y; y <= b.y; y++) {
        for (uint64_t x = a.x; x <= b.x; x++) {
            uint64_t bits = spread(y) | spread(x) << 1;
            ranges[n++] = (struct geo_range){ bits << (GEO_BITS - 2 * step), (bits + 1) << (GEO_BITS - 2 * step) };
        }
    }
    return n;
}

unsigned geo_cover(const struct geo_shape *s, struct geo_range ranges[GEO_RANGES_MAX])
{
    if (s->vertices)
        return cover_polygon(s, ranges);

    static const struct {
        int dx, dy;
    } order[GEO_RANGES_MAX] = { { 0, 0 }, { 0, 1 },  { 0, -1 }, { 1, 0 },  { -1, 0 },
                                { 1, 1 }, { -1, 1 }, { 1, -1 }, { -1, -1 } };
    struct bounds b;
    int step = step_for(s);
    struct cell c = cell_of(s->center, step);
    bounds_of(s, &b);
    if (step > 1 && !holds(c, step, &b)) {
        step--;
        c = cell_of(s->center, step);
    }
    /* Neighbours on a side that the shape does not reach. */
    bool all = step < 2;
    int south = all || begin_of(c.y, GEO_LATITUDE_MAX, step) >= b.south ? -1 : 0;
    int north = all || begin_of(c.y + 1, GEO_LATITUDE_MAX, step) <= b.north ? 1 : 0;
    int west = all || begin_of(c.x, GEO_LONGITUDE_MAX, step) >= b.west ? -1 : 0;
    int east = all || begin_of(c.x + 1, GEO_LONGITUDE_MAX, step) <= b.east ? 1 : 0;
    unsigned n = 0, low = (unsigned)(GEO_BITS - 2 * step);
    for (unsigned i = 0; i < GEO_RANGES_MAX; i++) {
        int dx = order[i].dx, dy = order[i].dy;
        if (dx < west || dx > east || dy < south || dy > north)
            continue;
        uint64_t bits = spread(moved(c.y, dy, step)) | spread(moved(c.x, dx, step)) << 1;
        n = add_range(ranges, n, (struct geo_range){ bits << low, (bits + 1) << low });
    }
    return n;
}
