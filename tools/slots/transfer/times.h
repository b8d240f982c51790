/* The times of --until, as logs and people write them. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

enum { TIME_TEXT_SIZE = 40, TIME_ERROR_SIZE = 240 };

struct parsed_time {
    int64_t seconds;
    bool has_fraction; /* The time is after the start of that second. */
};

/* Reads a Unix time, a time before `now` such as -10m, or a date and a time of day with an optional zone. A missing
 * date or year means the latest occurrence. It fails if the text could mean two times. */
bool time_parse(const char *text, int64_t now, struct parsed_time *ret_time, char ret_why[static TIME_ERROR_SIZE]);
const char *time_text(int64_t seconds, char text[static TIME_TEXT_SIZE]); /* in UTC, as time_parse reads it */
