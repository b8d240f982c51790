/* The history's rings: retention and per-minute summaries. */
#include <criterion/criterion.h>

#include "common/memory/alloc.h"
#include "server/observe/image.h"

static struct history_image *new_image(void)
{
    struct history_image *image = mem_zalloc(sizeof(*image));
    image_init(image, 1000);
    return image;
}

static void add(struct history_image *image, uint32_t at_s, float commands)
{
    float v[SERIES_N] = { [SERIES_COMMANDS] = commands };
    image_add(image, at_s, v);
}

Test(image, a_minute_has_the_mean_and_the_maximum_of_its_seconds)
{
    struct history_image *image = new_image();
    for (uint32_t s = 0; s < 61; s++)
        add(image, 6000 + s, (float)s);
    const struct history_minute *m = image_minute(image, 0);
    cr_assert(m);
    cr_assert_eq(m->at_s, 6059);
    cr_assert_float_eq(m->mean[SERIES_COMMANDS], 29.5f, 1e-4f);
    cr_assert_float_eq(m->max[SERIES_COMMANDS], 59.0f, 1e-4f);
    mem_free(image);
}

Test(image, a_minute_leaves_out_the_run_before)
{
    struct history_image *image = new_image();
    add(image, 6000, 100);
    image->head.run++;
    add(image, 6010, 4);
    add(image, 6011, 6);
    add(image, 6070, 0);
    const struct history_minute *m = image_minute(image, 1);
    cr_assert(m);
    cr_assert_float_eq(m->mean[SERIES_COMMANDS], 5.0f, 1e-4f);
    cr_assert_float_eq(image_minute(image, 0)->mean[SERIES_COMMANDS], 100.0f, 1e-4f);
    cr_assert_eq(image_minute(image, 0)->run + 1, m->run);
    mem_free(image);
}

Test(image, rows_that_were_overwritten_are_not_there)
{
    struct history_image *image = new_image();
    for (uint32_t s = 0; s < HISTORY_SECONDS + 5; s++)
        add(image, 6000 + s, 1);
    cr_assert_null(image_second(image, 4));
    cr_assert_eq(image_second(image, 5)->at_s, 6005);
    cr_assert_null(image_second(image, HISTORY_SECONDS + 5));
    mem_free(image);
}

Test(image, the_clock_may_be_set_back)
{
    struct history_image *image = new_image();
    add(image, 9000, 1);
    add(image, 5000, 2);
    add(image, 5001, 3);
    cr_assert_eq(image_second(image, 0)->at_s, 9000);
    cr_assert_eq(image_second(image, 2)->at_s, 5001);
    cr_assert_float_eq(image_minute(image, 0)->max[SERIES_COMMANDS], 1.0f, 1e-4f);
    mem_free(image);
}
