/* Slots, masters, loads (see model.h). */
#include "model.h"

#include <stdio.h>

#include "common/memory/alloc.h"

const char *const metric_names[METRICS] = { "keys", "memory", "cpu", "ops" };

const char *metric_format(char text[static METRIC_TEXT_MAX], enum metric metric, double amount)
{
    static const char *const units[METRICS][5] = {
        [BY_KEYS] = { "keys" },
        [BY_MEMORY] = { "B", "KB", "MB", "GB", "TB" },
        [BY_CPU] = { "us", "ms", "s" },
        [BY_OPS] = { "ops" },
    };
    int u = 0;
    for (; amount >= 1000 && u < 4 && units[metric][u + 1]; u++)
        amount /= 1000;
    (void)snprintf(text, METRIC_TEXT_MAX, "%.*f %s", u > 0, amount, units[metric][u]);
    return text;
}

bool metric_parse(const char *text, enum metric *ret_metric)
{
    for (int i = 0; i < METRICS; i++) {
        if (strcmp(text, metric_names[i]) != 0)
            continue;
        *ret_metric = (enum metric)i;
        return true;
    }
    return false;
}

void slot_map_init(struct slot_map *m)
{
    memset(m, 0, sizeof(*m));
    for (int s = 0; s < SLOTS; s++)
        m->owner[s] = -1;
}

void slot_map_done(struct slot_map *m)
{
    mem_free(m->masters);
    m->masters = NULL;
    m->masters_n = 0;
}

int slot_map_add_master(struct slot_map *m, const char *id, const char *host, int port)
{
    if (m->masters_n == MASTERS_MAX)
        return -1;
    m->masters = mem_realloc(m->masters, (size_t)(m->masters_n + 1) * sizeof(*m->masters));
    struct master *one = &m->masters[m->masters_n];
    *one = (struct master){ .weight = 1 };
    (void)snprintf(one->id, sizeof(one->id), "%s", id);
    (void)snprintf(one->host, sizeof(one->host), "%s", host);
    one->port = port;
    return m->masters_n++;
}

int slot_even_owner(int slot, int masters)
{
    /* A range ends before the slot that is nearest to a multiple of the share. */
    return (((2 * slot) + 1) * masters - 1) / (2 * SLOTS);
}

void slot_map_even(struct slot_map *m, int masters)
{
    slot_map_done(m);
    for (int i = 0; i < masters; i++) {
        char id[16];
        (void)snprintf(id, sizeof(id), "node%d", i + 1);
        (void)slot_map_add_master(m, id, "", 0);
    }
    for (int s = 0; s < SLOTS; s++)
        m->owner[s] = (int16_t)slot_even_owner(s, masters);
}

struct bytes hash_tag(struct bytes key, bool *ret_tagged)
{
    *ret_tagged = false;
    const char *open = memchr(key.p, '{', key.n);
    if (!open)
        return key;
    open++;
    const char *end = memchr(open, '}', key.n - (size_t)(open - key.p));
    if (!end || end == open)
        return key;
    *ret_tagged = true;
    return bytes_of(open, (size_t)(end - open));
}

double loads_by_master(const struct slot_map *m, const int16_t owner[SLOTS], enum metric by, double *ret_loads)
{
    double sum = 0;
    for (int i = 0; i < m->masters_n; i++)
        ret_loads[i] = 0;
    for (int s = 0; s < SLOTS; s++) {
        if (owner[s] < 0)
            continue;
        ret_loads[owner[s]] += m->loads[s].of[by];
        sum += m->loads[s].of[by];
    }
    return sum;
}

double max_over_mean(const double *loads, int n)
{
    double sum = 0, max = 0;
    for (int i = 0; i < n; i++) {
        sum += loads[i];
        max = loads[i] > max ? loads[i] : max;
    }
    return sum > 0 ? max * n / sum : 1;
}
