/* Times as people write them, for FROM and TO of HISTORY. Local time is that of this process. */
#pragma once

#include "common/bytes.h"
#include "common/clock.h"

/* What a time may look like, for the error of one that does not. */
extern const char when_forms[];

/* Seconds or milliseconds since 1970; -90s, -10m, -3h, -2d, now; 03:10, 03:10:40; 2026-12-19, 2026-12-19T03:10:40.
 * A time of day is the last one up to `now_s`, but the next after `after_s` if that is later: 23:50 to 00:10. */
bool when_parse(struct bytes, int64_t now_s, int64_t after_s, int64_t *ret_s);
#define WHEN_MAX 24
void when_date(char dst[static WHEN_MAX], int64_t at_s); /* 2026-12-19 */
void when_time(char dst[static WHEN_MAX], int64_t at_s); /* 03:10:40 */
