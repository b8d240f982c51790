/* See membership.h. */
#include "replication/membership.h"

#include <inttypes.h>

#include "common/assert.h"
#include "common/num.h"

/* ---- fields ---- */

struct bytes field_take(struct bytes *rest, char separator)
{
    const char *end = rest->n ? memchr(rest->p, separator, rest->n) : NULL;
    struct bytes field = bytes_of(rest->p, end ? (size_t)(end - rest->p) : rest->n);
    *rest = end ? bytes_of(end + 1, rest->n - field.n - 1) : BYTES("");
    return field;
}

static bool parse_id(struct bytes text, uint64_t *ret_id)
{
    uint64_t id = 0;
    if (text.n == 0 || text.n > 16)
        return false;
    for (size_t i = 0; i < text.n; i++) {
        char c = text.p[i];
        if ((c < '0' || c > '9') && (c < 'a' || c > 'f'))
            return false;
        id = id << 4 | (unsigned)(c <= '9' ? c - '0' : c - 'a' + 10);
    }
    *ret_id = id;
    return true;
}

bool field_take_id(struct bytes *rest, uint64_t *ret_id)
{
    return parse_id(field_take(rest, ':'), ret_id);
}

bool field_take_number(struct bytes *rest, int64_t min, int64_t max, int64_t *ret_number)
{
    int64_t number;
    if (!num_parse_i64(field_take(rest, ':'), &number) || number < min || number > max)
        return false;
    *ret_number = number;
    return true;
}

bool field_skip(struct bytes *rest, const char *prefix)
{
    size_t n = strlen(prefix);
    if (rest->n < n || memcmp(rest->p, prefix, n) != 0)
        return false;
    *rest = bytes_of(rest->p + n, rest->n - n);
    return true;
}

static int index_of(const uint64_t *ids, int n, uint64_t id)
{
    for (int i = 0; i < n; i++)
        if (ids[i] == id)
            return i;
    return -1;
}

/* Parses a comma-separated list of distinct, nonzero IDs. */
static bool parse_ids(struct bytes list, int max, uint64_t *ret_ids, int *ret_n)
{
    int n = 0;
    for (uint64_t id; list.n; n++) {
        if (n == max || !parse_id(field_take(&list, ','), &id) || id == 0 || index_of(ret_ids, n, id) >= 0)
            return false;
        ret_ids[n] = id;
    }
    *ret_n = n;
    return true;
}

static const char *format_ids(const uint64_t *ids, int n, struct arena *arena)
{
    const char *text = "";
    for (int i = 0; i < n; i++)
        text = arena_printf(arena, "%s%s%" PRIx64, text, i ? "," : "", ids[i]).p;
    return text;
}

/* ---- memberships ---- */

const struct member *membership_find(const struct membership *m, uint64_t id)
{
    for (int i = 0; i < m->n; i++)
        if (m->members[i].id == id)
            return &m->members[i];
    return NULL;
}

bool membership_is_full(const struct membership *m, uint64_t id)
{
    const struct member *member = membership_find(m, id);
    return member && member->full;
}

int membership_count_full(const struct membership *m)
{
    int count = 0;
    for (int i = 0; i < m->n; i++)
        count += m->members[i].full;
    return count;
}

int membership_witness_index(const struct membership *m, uint64_t witness)
{
    return index_of(m->witnesses, m->witnesses_n, witness);
}

void membership_remove(struct membership *m, uint64_t id)
{
    const struct member *member = membership_find(m, id);
    ASSERT(member);
    int i = (int)(member - m->members);
    m->n--;
    memmove(&m->members[i], &m->members[i + 1], (size_t)(m->n - i) * sizeof(*member));
}

struct bytes membership_format(const struct membership *m, struct arena *arena)
{
    const char *members = "";
    for (int i = 0; i < m->n; i++) {
        const struct member *x = &m->members[i];
        members = arena_printf(arena, "%s%s%s%" PRIx64, members, i ? "," : "", x->full ? "" : "+", x->id).p;
    }
    return arena_printf(arena, "%" PRIx64 ":%" PRIu64 ":%lld:%s:%s", m->shard, m->number, (long long)m->timeout_ms,
                        members, format_ids(m->witnesses, m->witnesses_n, arena));
}

static bool parse_members(struct bytes list, struct membership *m)
{
    while (list.n) {
        struct bytes word = field_take(&list, ',');
        struct member x = { .full = !field_skip(&word, "+") };
        if (m->n == STRONG_MEMBERS_MAX || !parse_id(word, &x.id) || x.id == 0 || membership_find(m, x.id))
            return false;
        m->members[m->n++] = x;
    }
    return true;
}

bool membership_parse(struct bytes text, struct membership *ret)
{
    struct membership m = { 0 };
    int64_t number;
    if (!field_take_id(&text, &m.shard) || m.shard == 0 ||
        !field_take_number(&text, 0, MEMBERSHIP_NUMBER_MAX, &number) ||
        !field_take_number(&text, STRONG_TIMEOUT_MIN_MS, STRONG_TIMEOUT_MAX_MS, &m.timeout_ms) ||
        !parse_members(field_take(&text, ':'), &m) ||
        !parse_ids(field_take(&text, ':'), STRONG_WITNESSES_MAX, m.witnesses, &m.witnesses_n))
        return false;
    if (m.n && (!m.members[0].full || m.witnesses_n == 0))
        return false;
    m.number = (uint64_t)number;
    *ret = m; /* later releases may add fields */
    return true;
}

/* ---- retired incarnations ---- */

struct retirement retirement_of(uint64_t id, const struct membership *m)
{
    struct retirement x = { .id = id };
    for (int i = 0; i < m->n; i++)
        if (m->members[i].id != id)
            x.audience[x.n++] = m->members[i].id;
    return x;
}

bool retirement_tells(const struct retirement *x, uint64_t listener)
{
    return x->id && index_of(x->audience, x->n, listener) >= 0;
}

struct bytes retirement_format(const struct retirement *x, struct arena *arena)
{
    return arena_printf(arena, "%" PRIx64 ":%s", x->id, format_ids(x->audience, x->n, arena));
}

bool retirement_parse(struct bytes text, struct retirement *ret)
{
    struct retirement x = { 0 };
    if (!field_take_id(&text, &x.id) || !parse_ids(field_take(&text, ':'), STRONG_MEMBERS_MAX, x.audience, &x.n))
        return false;
    *ret = x;
    return true;
}
