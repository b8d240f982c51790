/* See map_text.h. */
#include "cluster/ownership/map_text.h"

#include <inttypes.h>

#include "cluster/migration/migration_job.h"
#include "common/memory/alloc.h"
#include "common/num.h"

void map_free(struct ownership_map *m)
{
    if (m)
        mem_free(m->lines);
    mem_free(m);
}

const struct map_line *map_shard(const struct ownership_map *m, const char *shard)
{
    for (size_t i = 0; i < m->n; i++)
        if (memcmp(m->lines[i].shard, shard, CLUSTER_NAME) == 0)
            return &m->lines[i];
    return NULL;
}

const struct map_line *map_naming(const struct ownership_map *m, const char *master)
{
    for (size_t i = 0; i < m->n; i++)
        if (memcmp(m->lines[i].master, master, CLUSTER_NAME) == 0)
            return &m->lines[i];
    return NULL;
}

/* ---- voters ---- */

const char *map_voter(const struct ownership_map *m, size_t place)
{
    return place >= m->n ? m->seats[place - m->n] : m->lines[place].n_slots ? m->lines[place].master : NULL;
}

bool map_has_seat(const struct ownership_map *m, const char *node)
{
    for (unsigned i = 0; i < m->n_seats; i++)
        if (memcmp(m->seats[i], node, CLUSTER_NAME) == 0)
            return true;
    return false;
}

static bool has_voter(const struct ownership_map *m, const char *node)
{
    const struct map_line *line = map_naming(m, node);
    return (line && line->n_slots) || map_has_seat(m, node);
}

/* Most voters keep their place, which saves the search. */
bool map_has_same_voters(const struct ownership_map *a, const struct ownership_map *b)
{
    for (size_t i = 0; i < map_places(a); i++) {
        const char *voter = map_voter(a, i), *other = i < map_places(b) ? map_voter(b, i) : NULL;
        if (voter && !(other && strcmp(voter, other) == 0) && !has_voter(b, voter))
            return false;
    }
    return a->voters == b->voters;
}

static bool add_seat(struct ownership_map *m, const char *node)
{
    if (!node || m->n_seats == map_seats_for(m->masters) || has_voter(m, node))
        return false;
    memcpy(m->seats[m->n_seats++], node, CLUSTER_NAME);
    m->voters++;
    return true;
}

/* The old seats come first, and then the masters that have lost their slots. */
static void carry_seats(struct ownership_map *m, const struct ownership_map *base)
{
    for (size_t i = 0; base->n_seats && i < map_places(base); i++)
        (void)add_seat(m, map_voter(base, (base->n + i) % map_places(base)));
}

/* ---- reading ---- */

static bool take_number(struct bytes *rest, uint64_t max, uint64_t *ret)
{
    return num_parse_u64(text_cut(rest, ','), ret) && *ret <= max;
}

static bool assign_ranges(struct ownership_map *m, struct bytes ranges, uint16_t to)
{
    while (ranges.n) {
        struct bytes range = text_cut(&ranges, ',');
        uint64_t first, last;
        if (!num_parse_u64(text_cut(&range, '-'), &first) || !num_parse_u64(range, &last) || first > last ||
            last >= CLUSTER_SLOTS)
            return false;
        for (uint64_t s = first; s <= last; s++)
            m->owner[s] = to;
    }
    return true;
}

/* The last line fills the gap. */
static void remove_line(struct ownership_map *m, uint16_t gap)
{
    m->lines[gap] = m->lines[--m->n];
    for (unsigned s = 0; s < CLUSTER_SLOTS; s++)
        if (m->owner[s] == gap || m->owner[s] == m->n)
            m->owner[s] = m->owner[s] == gap ? MAP_NO_LINE : gap;
}

static bool apply_line(struct ownership_map *m, struct bytes rest)
{
    struct map_line line = { 0 };
    struct bytes shard = text_cut(&rest, ',');
    if (bytes_eq(shard, BYTES("-")))
        return assign_ranges(m, rest, MAP_NO_LINE);
    if (!name_copy(shard, line.shard))
        return false;
    const struct map_line *old = map_shard(m, line.shard);
    uint16_t index = (uint16_t)(old ? (size_t)(old - m->lines) : m->n);
    if (bytes_eq(rest, BYTES("-"))) {
        if (old)
            remove_line(m, index);
        return true;
    }
    uint64_t offset;
    if (index >= MAP_LINES_MAX || !name_copy(text_cut(&rest, ','), line.master) ||
        !take_number(&rest, UINT64_MAX, &line.term) || !take_number(&rest, EPOCH_MAX, &line.epoch) ||
        !take_number(&rest, UINT64_MAX, &line.floor.history) || !take_number(&rest, INT64_MAX, &offset))
        return false;
    const struct map_line *named = old && strcmp(old->master, line.master) == 0 ? old : map_naming(m, line.master);
    if (named && named != old)
        return false; /* A node is the master of one shard at most. */
    line.floor.offset = (int64_t)offset;
    if (!old)
        m->lines = mem_realloc(m->lines, ++m->n * sizeof *m->lines);
    m->lines[index] = line;
    return assign_ranges(m, rest, index);
}

static void count(struct ownership_map *m)
{
    for (size_t i = 0; i < m->n; i++) {
        m->lines[i].n_slots = 0;
        m->epoch = m->lines[i].epoch > m->epoch ? m->lines[i].epoch : m->epoch;
    }
    for (unsigned first = 0, last; first < CLUSTER_SLOTS; first = last + 1) {
        last = owners_run_end(m->owner, first);
        if (m->owner[first] == MAP_NO_LINE)
            continue;
        m->masters += !m->lines[m->owner[first]].n_slots;
        m->lines[m->owner[first]].n_slots += last - first + 1;
        m->assigned += last - first + 1;
    }
    m->voters = m->masters;
    m->ended |= !m->voters;
}

static bool read_seats(struct ownership_map *m, struct bytes rest)
{
    char node[CLUSTER_NAME + 1];
    if (!bytes_eq(text_cut(&rest, ','), BYTES("+")))
        return false;
    while (rest.n)
        if (!name_copy(text_cut(&rest, ','), node) || !add_seat(m, node))
            return false;
    return !m->n_seats || m->n_seats == map_seats_for(m->masters);
}

/* `base` is NULL for a whole map. A map that is forced or has ended has no seats, whatever its text says. */
static bool apply_lines(struct ownership_map *m, const struct ownership_map *base, struct bytes text)
{
    struct bytes seats = BYTES("");
    while (text.n) {
        struct bytes line = text_cut(&text, ';');
        if (line.n && line.p[0] == '+')
            seats = line;
        else if (!apply_line(m, line))
            return false;
    }
    count(m);
    if (m->ended || (base && m->version - base->version >= MAP_FORCED_STEP))
        return true;
    if (base && !seats.n)
        carry_seats(m, base);
    return !seats.n || read_seats(m, seats);
}

struct ownership_map *map_apply(const struct ownership_map *base, struct bytes text)
{
    struct bytes header = text_cut(&text, ';');
    uint64_t id, version, from;
    if (!take_number(&header, UINT64_MAX, &id) || !take_number(&header, INT64_MAX, &version) ||
        !take_number(&header, INT64_MAX, &from) || !id || version <= from ||
        (header.n && !bytes_eq(header, BYTES("ended"))) || (from && (!base || base->id != id || base->version != from)))
        return NULL;
    struct ownership_map *m = mem_zalloc(sizeof *m);
    m->id = id;
    m->version = version;
    m->ended = header.n > 0;
    if (from && base->n) {
        m->n = base->n;
        m->lines = mem_dup(base->lines, base->n * sizeof *base->lines);
        memcpy(m->owner, base->owner, sizeof m->owner);
    } else {
        memset(m->owner, 0xff, sizeof m->owner);
    }
    if (apply_lines(m, from ? base : NULL, text))
        return m;
    map_free(m);
    return NULL;
}

bool map_is_change(const struct ownership_map *base, struct bytes text)
{
    struct ownership_map *next = base ? map_apply(base, text) : NULL;
    bool valid = next && next->id == base->id && next->version > base->version;
    map_free(next);
    return valid;
}

/* ---- writing ---- */

void map_write_header(uint64_t id, uint64_t version, uint64_t base, bool ended, struct buf *b)
{
    (void)buf_printf(b, "%" PRIu64 ",%" PRIu64 ",%" PRIu64 "%s", id, version, base, ended ? ",ended" : "");
}

void map_write_line(const struct map_line *l, struct buf *b)
{
    (void)buf_printf(b, ";%s,%s,%" PRIu64 ",%" PRIu64 ",%" PRIu64 ",%" PRId64, l->shard, l->master, l->term, l->epoch,
                     l->floor.history, l->floor.offset);
}

void map_write_slots(const uint8_t *slots, struct buf *b)
{
    EACH_BIT(slots, s)
    {
        unsigned first = s;
        while (s + 1 < CLUSTER_SLOTS && bit_get(slots, s + 1))
            s = bits_word(slots, (s + 1) / 64) == UINT64_MAX ? (s + 1) | 63 : s + 1;
        (void)buf_printf(b, ",%u-%u", first, s);
    }
}

void map_write(const struct ownership_map *m, struct buf *b)
{
    uint16_t starts[CLUSTER_SLOTS + 1];
    size_t runs = 0;
    for (unsigned first = 0; first < CLUSTER_SLOTS; first = owners_run_end(m->owner, first) + 1)
        starts[runs++] = (uint16_t)first;
    starts[runs] = CLUSTER_SLOTS;
    map_write_header(m->id, m->version, 0, m->ended, b);
    for (size_t i = 0; i < m->n; i++) {
        map_write_line(&m->lines[i], b);
        for (size_t r = 0; r < runs; r++)
            if (m->owner[starts[r]] == i)
                (void)buf_printf(b, ",%u-%u", starts[r], starts[r + 1] - 1U);
    }
    for (unsigned i = 0; i < m->n_seats; i++)
        (void)buf_printf(b, "%s,%s", i ? "" : ";+", m->seats[i]);
}

struct bytes map_text_lines(struct bytes text)
{
    struct bytes rest = text;
    size_t header = text_cut(&rest, ';').n;
    return header < text.n ? bytes_of(text.p + header, text.n - header) : BYTES("");
}
