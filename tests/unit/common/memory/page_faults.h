/* Counts the page faults of the calling thread, for tests that check whether memory is reused. */
#pragma once

#include <criterion/criterion.h>
#include <sys/resource.h>

static inline long page_faults(void)
{
    struct rusage usage;
    cr_assert_eq(getrusage(RUSAGE_THREAD, &usage), 0);
    return usage.ru_minflt;
}
