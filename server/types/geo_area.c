/* See geo_area.h. */
#include "server/types/geo_area.h"

#include <math.h>

#define EARTH_RADIUS 6372797.560856

/* Bounds are widened by this angle (6 mm), which exceeds any rounding error of the exact tests. */
#define SLACK 1e-9

static double radians(double angle)
{
    return angle * (M_PI / 180.0);
}

static double degrees(double angle)
{
    return angle / (M_PI / 180.0);
}

static struct geo_angles angles_of(struct geo_point p)
{
    return (struct geo_angles){ radians(p.longitude), radians(p.latitude), cos(radians(p.latitude)) };
}

/* Returns weight * hav(angle). STOREDIST exposes every bit of a distance, so the order of the products matters. */
static double weighted_haversine(double weight, double angle)
{
    double sine = sin(angle / 2);
    return weight * sine * sine;
}

/* The haversine formula for the great-circle distance. Along a meridian, the angle is known without it. */
static double arc_length(struct geo_angles a, struct geo_angles b)
{
    double angle = fabs(b.latitude - a.latitude);
    if (a.longitude != b.longitude) {
        double haversine = weighted_haversine(1, angle) +
                           weighted_haversine(a.cos_latitude * b.cos_latitude, b.longitude - a.longitude);
        angle = haversine < 1 ? 2 * asin(sqrt(haversine)) : M_PI;
    }
    return EARTH_RADIUS * angle;
}

double geo_distance(struct geo_point a, struct geo_point b)
{
    return arc_length(angles_of(a), angles_of(b));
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

/* ---- areas ---- */

/* Whether a side that spans the point's latitude passes east of it. The sign of the cross product tells, unless the
 * point is on the side, such as a member whose position is a vertex. Rounding decides then, and the result must be the
 * same as in Valkey: it follows the side's interpolated longitude. */
static bool passes_east(struct geo_point from, struct geo_point to, struct geo_point p)
{
    const double on_side_degrees = 1e-9;
    double east = to.longitude - from.longitude, north = to.latitude - from.latitude;
    double swept = east * (p.latitude - from.latitude);
    double cross = swept - (north * (p.longitude - from.longitude));
    if (fabs(cross) > on_side_degrees * fabs(north))
        return (cross > 0) == (north > 0);
    return from.longitude + (swept / north) > p.longitude;
}

/* A point is inside if an odd number of sides pass east of it. A vertex at its latitude counts as south of it. */
static bool in_polygon(const struct geo_shape *s, struct geo_point p)
{
    unsigned crossings = 0;
    const struct geo_point *previous = &s->vertices[s->vertices_n - 1];
    for (const struct geo_point *v = s->vertices; v < s->vertices + s->vertices_n; previous = v++) {
        int north_of_point = (v->latitude > p.latitude) + (previous->latitude > p.latitude);
        crossings += north_of_point == 1 && passes_east(*v, *previous, p);
    }
    return crossings % 2;
}

static void bound_polygon(struct geo_area *a)
{
    a->west = a->south = INFINITY;
    a->east = a->north = -INFINITY;
    for (size_t i = 0; i < a->shape.vertices_n; i++) {
        struct geo_point p = a->shape.vertices[i];
        a->west = fmin(a->west, p.longitude);
        a->east = fmax(a->east, p.longitude);
        a->south = fmin(a->south, p.latitude);
        a->north = fmax(a->north, p.latitude);
    }
}

/* Returns the angle at the globe's center that spans the distance, rounded up and limited to half a circle. */
static double angle_of(double meters)
{
    return fmin(meters / EARTH_RADIUS + SLACK, M_PI);
}

/* Returns the arcsine, or half a circle if the sine is so close to 1 that the arcsine would magnify its error. */
static double arcsine_or_all(double sine)
{
    return sine < 0.999 ? asin(sine) : M_PI;
}

static void bound_circle_or_box(struct geo_area *a)
{
    const struct geo_shape *s = &a->shape;
    double vertical = angle_of(s->box ? s->height / 2 : s->radius), horizontal = M_PI;
    a->south = fmax(s->center.latitude - degrees(vertical), -GEO_LATITUDE_MAX);
    a->north = fmin(s->center.latitude + degrees(vertical), GEO_LATITUDE_MAX);
    if (s->box) {
        /* A box spans the most longitudes on its parallel that is closest to a pole. */
        double cos_min = cos(radians(fmax(-a->south, a->north)));
        horizontal = fmin(2 * arcsine_or_all(sin(angle_of(s->width / 2) / 2) / cos_min), M_PI);
    } else {
        /* A circle around a pole spans all longitudes. Any other lies between the two meridians that touch it. */
        if (fabs(a->center.latitude) + vertical < M_PI / 2)
            horizontal = arcsine_or_all(sin(vertical) / a->center.cos_latitude);
        a->haversine_max = vertical * vertical / 4; /* sin x <= x */
    }
    a->west = s->center.longitude - degrees(horizontal);
    a->east = s->center.longitude + degrees(horizontal);
}

void geo_area_init(struct geo_area *a, const struct geo_shape *s)
{
    *a = (struct geo_area){ .shape = *s, .center = angles_of(s->center), .haversine_max = INFINITY };
    if (s->vertices)
        bound_polygon(a);
    else
        bound_circle_or_box(a);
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

/* Rejects most outside points without trigonometry: by the bounding box, and by the haversine formula with a lower
 * bound for each factor. */
static bool is_clearly_outside(const struct geo_area *a, struct geo_point p)
{
    bool in_longitudes = (p.longitude >= a->west && p.longitude <= a->east) || p.longitude - 360 >= a->west ||
                         p.longitude + 360 <= a->east;
    if (p.latitude < a->south || p.latitude > a->north || !in_longitudes)
        return true;
    double north = fabs(radians(p.latitude) - a->center.latitude);
    double u = sine_at_least(north / 2), v = sine_at_least(fabs(radians(p.longitude) - a->center.longitude) / 2);
    return u * u + a->center.cos_latitude * not_negative(a->center.cos_latitude - north) * v * v > a->haversine_max;
}

/* A box is measured from the center along its meridian to the point's latitude, and from there to the point. */
static bool in_box(const struct geo_area *a, struct geo_angles p)
{
    struct geo_angles turn = { a->center.longitude, p.latitude, p.cos_latitude };
    return 2 * arc_length(a->center, turn) <= a->shape.height && 2 * arc_length(turn, p) <= a->shape.width;
}

bool geo_area_contains(const struct geo_area *a, struct geo_point point, double *ret_distance)
{
    const struct geo_shape *s = &a->shape;
    if (is_clearly_outside(a, point) || (s->vertices && !in_polygon(s, point)))
        return false;
    struct geo_angles p = angles_of(point);
    if (s->box && !in_box(a, p))
        return false;
    *ret_distance = arc_length(a->center, p);
    return s->vertices || s->box || *ret_distance <= s->radius;
}

/* ---- score ranges ----
 *
 * An aligned square of 2^level by 2^level cells, called a tile, is one range of scores. The bounding box is covered
 * with the smallest tiles of which GEO_RANGES_MAX are enough. */

/* The columns or rows of the bounding box. Indexes outside the grid wrap around. */
struct span {
    int64_t first, last;
    bool with_edge; /* It also includes the index GEO_CELLS. */
};

static int64_t span_grid_tiles(struct span s, int level)
{
    int64_t touched = (s.last >> level) - (s.first >> level) + 1, all = GEO_CELLS >> level;
    return touched < all ? touched : all;
}

static int64_t span_tiles(struct span s, int level)
{
    return span_grid_tiles(s, level) + s.with_edge;
}

/* Returns the first column or row of tile i. */
static uint32_t span_tile_start(struct span s, int level, int64_t i)
{
    if (i == span_grid_tiles(s, level))
        return GEO_CELLS;
    return (uint32_t)(((uint64_t)((s.first >> level) + i) << level) % GEO_CELLS);
}

static int64_t on_grid(int64_t index)
{
    return index < GEO_CELLS ? index : GEO_CELLS - 1;
}

/* Longitude 180 and the highest latitude lie outside the grid, and searches treat them as Redis does, because replicas
 * repeat the searches that store their result. A member on such an edge is visible only from a center on the same edge,
 * and that center sees only its own half of the map. */
static struct span span_of(int64_t first, int64_t center, int64_t last)
{
    if (center != GEO_CELLS)
        return (struct span){ first, last, false };
    return (struct span){ first < GEO_CELLS / 2 ? GEO_CELLS / 2 : on_grid(first), GEO_CELLS - 1, true };
}

unsigned geo_area_ranges(const struct geo_area *a, struct geo_range ret_ranges[static GEO_RANGES_MAX])
{
    /* A polygon's center is only a reference for distances, and it may lie outside the bounding box. */
    struct geo_point c = a->shape.vertices ? (struct geo_point){ 0, 0 } : a->shape.center;
    struct span x = span_of(geo_column(a->west), geo_column(c.longitude), geo_column(a->east));
    struct span y = span_of(geo_row(a->south), geo_row(c.latitude), on_grid(geo_row(a->north)));
    int level = 1; /* At level 0, the bounds of a range above 2^53 would not be exact as doubles. */
    while (span_tiles(x, level) * span_tiles(y, level) > GEO_RANGES_MAX)
        level++;

    uint64_t center = geo_encode(c);
    unsigned n = 0;
    for (int64_t row = 0; row < span_tiles(y, level); row++) {
        for (int64_t column = 0; column < span_tiles(x, level); column++, n++) {
            uint64_t from = geo_interleave(span_tile_start(x, level, column), span_tile_start(y, level, row));
            struct geo_range tile = { from, from + ((uint64_t)1 << 2 * level) };
            ret_ranges[n] = tile;
            if (center >= tile.from && center < tile.to) {
                ret_ranges[n] = ret_ranges[0];
                ret_ranges[0] = tile;
            }
        }
    }
    return n;
}
