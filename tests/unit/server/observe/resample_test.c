/* Resampling a synthetic history: the boundary between minutes and seconds, restarts, and clock jumps. */
#include <criterion/criterion.h>
#include <stdio.h>
#include <stdlib.h>

#include "common/memory/alloc.h"
#include "server/observe/resample.h"
#include "server/observe/samples.h"

static const uint64_t commands = 1ull << SERIES_COMMANDS, turn_max = 1ull << SERIES_TURN_MAX;

static struct history_image *new_image(void)
{
    struct history_image *image = mem_zalloc(sizeof(*image));
    image_init(image, 0);
    return image;
}

/* Seconds first..last; the commands of each are the second's number. */
static void run(struct history_image *image, uint32_t first, uint32_t last)
{
    for (uint32_t s = first; s <= last; s++) {
        float v[SERIES_N] = { [SERIES_COMMANDS] = (float)s, [SERIES_TURN_MAX] = (float)(s % 10) };
        image_add(image, s, v);
    }
}

/* "1 2 - 4": the points of a series, - for none. */
static const char *points(const struct history_image *image, int64_t from, int64_t to, int n, uint64_t series,
                          enum resample_mode value)
{
    static char text[4096];
    size_t at = 0;
    struct resampled g;
    resample(&g, image, from, to, n, series, value);
    text[0] = '\0';
    for (int i = 0; i < g.points; i++)
        at += g.seconds[i] ? (size_t)snprintf(text + at, sizeof(text) - at, "%s%g", i ? " " : "",
                                              resampled_at(&g, i, 0))
                           : (size_t)snprintf(text + at, sizeof(text) - at, "%s-", i ? " " : "");
    resampled_done(&g);
    return text;
}

Test(resample, a_point_is_the_mean_of_its_seconds)
{
    struct history_image *image = new_image();
    run(image, 6000, 6100);
    cr_expect_str_eq(points(image, 6010, 6014, 4, commands, RESAMPLE_MEAN), "6011 6012 6013 6014");
    cr_expect_str_eq(points(image, 6010, 6014, 100, commands, RESAMPLE_MEAN), "6011 6012 6013 6014");
    cr_expect_str_eq(points(image, 6010, 6020, 2, commands, RESAMPLE_MEAN), "6013 6018");
    cr_expect_str_eq(points(image, 6010, 6020, 2, commands, RESAMPLE_MAX), "6015 6020");
    cr_expect_str_eq(points(image, 6010, 6020, 2, turn_max, RESAMPLE_MEAN), "5 9", "a maximum stays one");
    cr_expect_str_eq(points(image, 6010, 6015, 2, commands, RESAMPLE_MEAN), "6012 6014.5", "the last one is shorter");
    mem_free(image);
}

Test(resample, nothing_is_known_before_and_behind)
{
    struct history_image *image = new_image();
    cr_expect_str_eq(points(image, 100, 103, 3, commands, RESAMPLE_MEAN), "- - -");
    run(image, 6000, 6002);
    cr_expect_str_eq(points(image, 5997, 6004, 7, commands, RESAMPLE_MEAN), "- - 6000 6001 6002 - -");
    cr_expect_str_eq(points(image, 6002, 6002, 7, commands, RESAMPLE_MEAN), "");
    cr_expect_str_eq(points(image, 0, 4000000000, 1, commands, RESAMPLE_MEAN), "6001");
    mem_free(image);
}

Test(resample, seconds_without_the_server_are_empty)
{
    struct history_image *image = new_image();
    run(image, 6000, 6005);
    image->head.run++;
    run(image, 6009, 6010);
    cr_expect_str_eq(points(image, 6003, 6010, 7, commands, RESAMPLE_MEAN), "6004 6005 - - - 6009 6010");
    mem_free(image);
}

/* 6000 is a whole minute. After 2 hours the first 3600 seconds are known by minutes only. */
Test(resample, minutes_answer_for_what_is_older_than_the_seconds)
{
    struct history_image *image = new_image();
    run(image, 6000, 6000 + 7200 + 30);
    const int64_t oldest = 6000 + 7200 + 31 - HISTORY_SECONDS; /* 9631: in the middle of the minute from 9600 on */
    cr_expect_str_eq(points(image, 5999, 6179, 3, commands, RESAMPLE_MEAN), "6029.5 6089.5 6149.5");
    cr_expect_str_eq(points(image, 5999, 6179, 3, commands, RESAMPLE_MAX), "6059 6119 6179");
    cr_expect_str_eq(points(image, oldest - 3, oldest + 1, 4, commands, RESAMPLE_MEAN), "9629.5 9629.5 9631 9632");
    mem_free(image);
}

Test(resample, a_clock_that_was_set_back_hides_nothing)
{
    struct history_image *image = new_image();
    run(image, 20000, 20010);
    run(image, 9000, 9003);
    cr_expect_str_eq(points(image, 8999, 9003, 4, commands, RESAMPLE_MEAN), "9000 9001 9002 9003");
    cr_expect_str_eq(points(image, 20007, 20011, 4, commands, RESAMPLE_MEAN), "20008 20009 20010 -");
    run(image, 9001, 9001);
    cr_expect_str_eq(points(image, 8999, 9003, 4, commands, RESAMPLE_MEAN), "9000 9001 9002 9003");
    cr_expect_eq(samples_newest(image), 9001);
    mem_free(image);
}

/* Whatever happened to the server: a point is there when one of its seconds is, and lies between their least and their
 * greatest value. */
Test(resample, points_agree_with_the_rows_they_are_made_of)
{
    srand(20251219);
    for (int round = 0; round < 40; round++) {
        struct history_image *image = new_image();
        uint32_t at = 100000;
        for (int part = 0; part < 12; part++) {
            uint32_t n = 1 + (uint32_t)rand() % 900;
            run(image, at, at + n);
            at += n + 1 + (rand() % 3 ? (uint32_t)rand() % 200 : 0);
            image->head.run += rand() % 2;
        }
        int64_t from = 100000 + rand() % 3000, to = from + 1 + rand() % 5000;
        struct resampled g;
        resample(&g, image, from, to, 1 + rand() % 300, commands, RESAMPLE_MEAN);
        cr_assert_geq(g.points * g.step_s, to - from);
        for (int i = 0; i < g.points; i++) {
            int64_t first = from + i * g.step_s + 1;
            cr_assert_leq(g.seconds[i], g.step_s);
            if (g.seconds[i])
                cr_assert(resampled_at(&g, i, 0) >= (float)(first - 60) &&
                              resampled_at(&g, i, 0) <= (float)(first + g.step_s + 60),
                          "round %d, point %d at %lld: %g", round, i, (long long)first, resampled_at(&g, i, 0));
        }
        resampled_done(&g);
        mem_free(image);
    }
}
