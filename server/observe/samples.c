/* See samples.h. */
#include "server/observe/samples.h"

static uint64_t oldest(uint64_t next, uint64_t ring)
{
    return next > ring ? next - ring : 0;
}

static const struct history_second *oldest_second(const struct history_image *image)
{
    const struct history_second *row = NULL;
    for (uint64_t n = oldest(image->head.next_second, HISTORY_SECONDS); !row && n < image->head.next_second; n++)
        row = image_second(image, n);
    return row;
}

/* Returns true if the minute contains or precedes the second. Runs are compared by number, because the clock may
 * jump. */
static bool is_before(const struct history_minute *m, const struct history_second *s)
{
    return m->run == s->run ? m->at_s / 60 <= s->at_s / 60 : (int16_t)(m->run - s->run) < 0;
}

/* Returns the end of the minutes to read. The last one needed contains the oldest second. */
static uint64_t end_of_minutes(const struct history_image *image, const struct history_second *first)
{
    uint64_t end = image->head.next_minute, begin = oldest(end, HISTORY_MINUTES);
    if (image->head.next_second <= HISTORY_SECONDS)
        return 0;
    while (first && end > begin && !is_before(&image->minute[(end - 1) % HISTORY_MINUTES], first))
        end--;
    return end;
}

void samples_begin(struct samples *s, const struct history_image *image, int64_t from_s, int64_t to_s)
{
    const struct history_second *first = oldest_second(image);
    *s = (struct samples){ .image = image, .from_s = from_s, .to_s = to_s };
    s->minute = oldest(image->head.next_minute, HISTORY_MINUTES);
    s->minutes_end = end_of_minutes(image, first);
    s->second = oldest(image->head.next_second, HISTORY_SECONDS);
    s->seconds_from_s = first ? first->at_s : INT64_MAX;
}

/* Skips rows far from the range. A minute row starts up to 60 s before its time. */
static bool is_near(const struct samples *s, int64_t at_s)
{
    return at_s > s->from_s && at_s < s->to_s + 60;
}

/* Trims the sample to the requested seconds not yet returned. Returns false if none remain. */
static bool cut(struct samples *s, struct sample *sample)
{
    if (s->last_s >= sample->first_s && s->last_s < sample->last_s)
        sample->first_s = s->last_s + 1;
    s->last_s = sample->last_s;
    if (sample->first_s <= s->from_s)
        sample->first_s = s->from_s + 1;
    if (sample->last_s > s->to_s)
        sample->last_s = s->to_s;
    return sample->first_s <= sample->last_s;
}

static bool next_minute(struct samples *s, struct sample *sample)
{
    while (s->minute < s->minutes_end) {
        uint64_t n = s->minute++;
        if (!is_near(s, s->image->minute[n % HISTORY_MINUTES].at_s))
            continue;
        const struct history_minute *row = image_minute(s->image, n);
        if (!row)
            continue;
        *sample = (struct sample){ .mean = row->mean, .max = row->max };
        sample->first_s = row->at_s - row->at_s % 60;
        sample->last_s = row->at_s;
        if (s->minute == s->minutes_end && sample->last_s / 60 == s->seconds_from_s / 60)
            sample->last_s = s->seconds_from_s - 1;
        if (sample->first_s <= sample->last_s && cut(s, sample))
            return true;
    }
    return false;
}

static bool next_second(struct samples *s, struct sample *sample)
{
    while (s->second < s->image->head.next_second) {
        uint64_t n = s->second++;
        if (!is_near(s, s->image->second[n % HISTORY_SECONDS].at_s))
            continue;
        const struct history_second *row = image_second(s->image, n);
        if (!row)
            continue;
        *sample = (struct sample){ .first_s = row->at_s, .last_s = row->at_s, .mean = row->v, .max = row->v };
        if (cut(s, sample))
            return true;
    }
    return false;
}

bool samples_next(struct samples *s, struct sample *sample)
{
    return next_minute(s, sample) || next_second(s, sample);
}

int64_t samples_newest(const struct history_image *image)
{
    for (uint64_t n = image->head.next_second; n > oldest(image->head.next_second, HISTORY_SECONDS); n--) {
        const struct history_second *row = image_second(image, n - 1);
        if (row)
            return row->at_s;
    }
    return 0;
}

int64_t samples_oldest_second(const struct history_image *image)
{
    const struct history_second *row = oldest_second(image);
    return row ? row->at_s : 0;
}
