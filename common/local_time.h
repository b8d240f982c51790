/* Parses and formats the times of HISTORY and of `ouro-slots --until`, in this process's time zone. */
#pragma once

#include "common/bytes.h"
#include "common/clock.h"

/* Examples of valid times, for error messages. */
extern const char local_time_forms[];

/* Accepts Unix seconds or milliseconds; -90s, -10m, -3h, -2d, now; 03:10, 03:10:40; 2026-12-19, 2026-12-19T03:10:40. A
 * time of day means its latest occurrence up to `now_s`. If that is not after `after_s`, it means the first occurrence
 * after `after_s`, so that 23:50 to 00:10 works. */
bool local_time_parse(struct bytes, int64_t now_s, int64_t after_s, int64_t *ret_s);
bool local_time_parse_duration(struct bytes, int64_t *ret_s); /* 90s, 10m, 3h or 2d */
#define LOCAL_TIME_MAX 24
void local_time_date(char dst[static LOCAL_TIME_MAX], int64_t at_s);   /* 2026-12-19 */
void local_time_of_day(char dst[static LOCAL_TIME_MAX], int64_t at_s); /* 03:10:40 */
