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
        m->voters += !m->lines[m->owner[first]].n_slots;
        m->lines[m->owner[first]].n_slots += last - first + 1;
        m->assigned += last - first + 1;
    }
    m->ended |= !m->voters;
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
    while (text.n)
        if (!apply_line(m, text_cut(&text, ';'))) {
            map_free(m);
            return NULL;
        }
    count(m);
    return m;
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
}

struct bytes map_text_lines(struct bytes text)
{
    struct bytes rest = text;
    size_t header = text_cut(&rest, ';').n;
    return header < text.n ? bytes_of(text.p + header, text.n - header) : BYTES("");
}
