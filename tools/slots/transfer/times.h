/* The times of --until, as logs and people write them. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

enum { TIME_TEXT_SIZE = 40, TIME_ERROR_SIZE = 240 };

/* Reads a Unix time, a time before `now` such as -10m, or a date and a time of day with an optional zone. A missing
 * date or year means the latest occurrence. A fraction of a second is dropped, because the rest of that second can
 * contain the accident. It fails if the text could mean two times. */
bool time_parse(const char *text, int64_t now, int64_t *ret_seconds, char ret_why[static TIME_ERROR_SIZE]);
const char *time_text(int64_t seconds, char text[static TIME_TEXT_SIZE]); /* in UTC, as time_parse reads it */
