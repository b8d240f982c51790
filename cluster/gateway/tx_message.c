/* A message is a sequence of unsigned LEB128 numbers, followed by its data:
 *
 *     kind, a bitmap of the nonzero fields, those fields,
 *     the number of slots, the gap before each slot,
 *     the number of ranges, the gap before each range and its length minus one,
 *     the length of the data */
#include "cluster/gateway/tx_message.h"

#include "cluster/keyslot.h"
#include "common/memory/alloc.h"

#define FIELD(name) offsetof(struct tx_message, name)
#define VALUE_MAX   ((uint64_t)1 << 62) /* of times and transaction numbers, so that sums cannot overflow */

static const struct {
    size_t offset;
    uint64_t max;
} fields[] = {
    { FIELD(id.term), UINT64_MAX },
    { FIELD(id.number), VALUE_MAX },
    { FIELD(tag), UINT64_MAX },
    { FIELD(slot), CLUSTER_SLOTS - 1 },
    { FIELD(anchor), CLUSTER_SLOTS - 1 },
    { FIELD(count), UINT32_MAX },
    { FIELD(last), 1 },
    { FIELD(time), VALUE_MAX },
    { FIELD(flags), UINT8_MAX },
    { FIELD(locks), CLUSTER_SLOTS },
    { FIELD(rank.level), TX_LEVEL_OPEN },
    { FIELD(rank.born), VALUE_MAX },
    { FIELD(rank.tie), UINT64_MAX },
};
enum { FIELDS = sizeof(fields) / sizeof(*fields), NUMBER_BYTES_MAX = 10 };

static char *put(char *p, uint64_t v)
{
    for (; v >= 0x80; v >>= 7)
        *p++ = (char)(v | 0x80);
    *p++ = (char)v;
    return p;
}

void tx_message_write(const struct tx_message *m, struct buf *out)
{
    const size_t data_n = m->data.n + m->data_rest.n;
    uint64_t values[FIELDS], present = 0;
    for (unsigned i = 0; i < FIELDS; i++) {
        memcpy(&values[i], (const char *)m + fields[i].offset, sizeof(*values));
        present |= (uint64_t)(values[i] != 0) << i;
    }
    (void)buf_reserve(out, (FIELDS + 5 + 2 * m->ended.n) * NUMBER_BYTES_MAX + 2 * m->slots.n + data_n);
    char *p = put(put(out->p + out->n, m->kind), present);
    for (unsigned i = 0; i < FIELDS; i++)
        p = values[i] ? put(p, values[i]) : p;
    p = put(p, m->slots.n);
    for (size_t i = 0, next = 0; i < m->slots.n; next = m->slots.v[i++] + 1U)
        p = put(p, m->slots.v[i] - next);
    p = put(p, m->ended.n);
    for (uint64_t i = 0, next = 0; i < m->ended.n; next = m->ended.v[i++].last + 1)
        p = put(put(p, m->ended.v[i].first - next), m->ended.v[i].last - m->ended.v[i].first);
    out->n = (size_t)(put(p, data_n) - out->p);
    (void)buf_append(out, m->data);
    (void)buf_append(out, m->data_rest);
}

static bool take(struct bytes *in, uint64_t max, uint64_t *ret)
{
    uint64_t v = 0;
    for (size_t i = 0; i < in->n && i < NUMBER_BYTES_MAX; i++) {
        v |= (uint64_t)(in->p[i] & 0x7f) << 7 * i;
        if (in->p[i] & 0x80)
            continue;
        *in = bytes_of(in->p + i + 1, in->n - i - 1);
        *ret = v;
        return v <= max;
    }
    return false;
}

static bool take_fields(struct bytes *in, struct tx_message *m)
{
    uint64_t value, present;
    if (!take(in, TX_OFFER, &value) || !take(in, (1U << FIELDS) - 1, &present))
        return false;
    m->kind = (enum tx_kind)value;
    for (; present; present &= present - 1) {
        int i = __builtin_ctzll(present);
        if (!take(in, fields[i].max, &value))
            return false;
        memcpy((char *)m + fields[i].offset, &value, sizeof(value));
    }
    return true;
}

static bool take_slots(struct bytes *in, struct tx_slots *slots)
{
    uint64_t n, gap;
    if (!take(in, CLUSTER_SLOTS, &n))
        return false;
    slots->v = n ? mem_alloc(n * sizeof(*slots->v)) : NULL;
    for (uint64_t next = 0; slots->n < n; next += gap + 1) {
        if (!take(in, CLUSTER_SLOTS, &gap) || next + gap >= CLUSTER_SLOTS)
            return false;
        slots->v[slots->n++] = (uint16_t)(next + gap);
    }
    return true;
}

static bool take_ranges(struct bytes *in, struct tx_ranges *ranges)
{
    uint64_t n, gap, more;
    if (!take(in, in->n, &n))
        return false;
    for (uint64_t next = 0; n; n--, next += gap + more + 1) {
        if (!take(in, VALUE_MAX, &gap) || !take(in, VALUE_MAX, &more) || next + gap + more > VALUE_MAX)
            return false;
        tx_ranges_append(ranges, (struct tx_range){ next + gap, next + gap + more });
    }
    return true;
}

bool tx_message_read(struct bytes *in, struct tx_message *ret)
{
    struct bytes rest = *in;
    uint64_t n;
    *ret = (struct tx_message){ 0 };
    if (!take_fields(&rest, ret) || !take_slots(&rest, &ret->slots) || !take_ranges(&rest, &ret->ended) ||
        !take(&rest, SIZE_MAX, &n) || n > rest.n) {
        tx_message_done(ret);
        return false;
    }
    ret->data = bytes_of(rest.p, n);
    *in = bytes_of(rest.p + n, rest.n - n);
    return true;
}

void tx_message_done(struct tx_message *m)
{
    tx_slots_done(&m->slots);
    tx_ranges_done(&m->ended);
}
