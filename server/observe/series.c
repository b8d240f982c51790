/* See series.h. */
#include "server/observe/series.h"

#include <string.h>

#define SERIES_INFO(id, name, unit, kind, text) { name, unit, text, SERIES_KIND_##kind },
const struct series_info series_info[SERIES_N] = { SERIES_ROWS(SERIES_INFO) };

int series_find(const char *name)
{
    for (int i = 0; i < SERIES_N; i++)
        if (strcmp(series_info[i].name, name) == 0)
            return i;
    return -1;
}
