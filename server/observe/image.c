/* See image.h. */
#include "server/observe/image.h"

#include <stddef.h>
#include <string.h>

#include "common/xxh3.h"

_Static_assert(sizeof(struct history_second) == 256, "a size of the file's format");
_Static_assert(sizeof(struct history_minute) == 512, "a size of the file's format");
_Static_assert(sizeof(struct history_head) <= HISTORY_HEAD_BYTES, "a size of the file's format");
_Static_assert(offsetof(struct history_second, check) == offsetof(struct history_minute, check), "see image_check");

void image_init(struct history_image *image, msec_t now)
{
    struct history_head *h = &image->head;
    memcpy(h->magic, HISTORY_MAGIC, sizeof(HISTORY_MAGIC));
    h->version = HISTORY_VERSION;
    h->columns = SERIES_N;
    h->seconds = HISTORY_SECONDS;
    h->minutes = HISTORY_MINUTES;
    h->events = EVENTS_KEPT;
    h->run = 1;
    h->started_ms = (uint64_t)now;
    for (int i = 0; i < SERIES_N; i++) {
        struct history_column *c = &h->column[i];
        memset(c, 0, sizeof(*c));
        strncpy(c->name, series_info[i].name, sizeof(c->name) - 1);
        strncpy(c->unit, series_info[i].unit, sizeof(c->unit) - 1);
        c->kind = series_info[i].kind;
    }
}

uint16_t image_check(const void *row, size_t bytes)
{
    const char *p = row;
    size_t before = offsetof(struct history_second, check), behind = before + sizeof(uint16_t);
    uint64_t sum = xxh3(bytes_of(p, before)) * 31 + xxh3(bytes_of(p + behind, bytes - behind));
    return (uint16_t)(sum ^ sum >> 16 ^ sum >> 32 ^ sum >> 48);
}

uint32_t image_head_check(const char head[HISTORY_HEAD_BYTES])
{
    size_t before = offsetof(struct history_head, check), behind = before + sizeof(uint32_t);
    uint64_t sum = xxh3(bytes_of(head, before)) * 31 + xxh3(bytes_of(head + behind, HISTORY_HEAD_BYTES - behind));
    return (uint32_t)(sum ^ sum >> 32);
}

const struct history_second *image_second(const struct history_image *image, uint64_t number)
{
    const struct history_second *row = &image->second[number % HISTORY_SECONDS];
    bool kept = number < image->head.next_second && image->head.next_second - number <= HISTORY_SECONDS;
    return kept && row->at_s ? row : NULL;
}

const struct history_minute *image_minute(const struct history_image *image, uint64_t number)
{
    const struct history_minute *row = &image->minute[number % HISTORY_MINUTES];
    bool kept = number < image->head.next_minute && image->head.next_minute - number <= HISTORY_MINUTES;
    return kept && row->at_s ? row : NULL;
}

/* Appends the mean and maximum of the newest row's minute, within its run. */
static void close_minute(struct history_image *image)
{
    struct history_head *h = &image->head;
    const struct history_second *last = image_second(image, h->next_second - 1), *s = last;
    struct history_minute *m = &image->minute[h->next_minute++ % HISTORY_MINUTES];
    int n = 0;
    memset(m, 0, sizeof(*m));
    for (uint64_t back = 1; s && s->run == last->run && s->at_s / 60 == last->at_s / 60; n++) {
        for (int i = 0; i < SERIES_N; i++) {
            m->mean[i] += s->v[i];
            if (n == 0 || s->v[i] > m->max[i])
                m->max[i] = s->v[i];
        }
        s = ++back <= h->next_second ? image_second(image, h->next_second - back) : NULL;
    }
    for (int i = 0; i < SERIES_N && n; i++)
        m->mean[i] /= (float)n;
    m->at_s = last ? last->at_s : 0;
    m->run = last ? last->run : h->run;
    m->check = image_check(m, sizeof(*m));
}

bool image_add(struct history_image *image, uint32_t at_s, const float v[SERIES_N])
{
    struct history_head *h = &image->head;
    const struct history_second *before = h->next_second ? image_second(image, h->next_second - 1) : NULL;
    bool ended = before && (before->run != h->run || before->at_s / 60 != at_s / 60);
    if (ended)
        close_minute(image);
    struct history_second *row = &image->second[h->next_second++ % HISTORY_SECONDS];
    *row = (struct history_second){ .at_s = at_s, .run = h->run };
    memcpy(row->v, v, sizeof(row->v));
    row->check = image_check(row, sizeof(*row));
    return ended;
}
