/* The table of excuses; see excuses.h. */
#include "tests/sim/excuses.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

#include "common/assert.h"
#include "tests/sim/sections.h"
#include "tests/sim/world.h"

enum { REASONS_MAX = 96, DEFAULT_CEILING = 4 };

struct excuse {
    const char *reason;
    uint64_t runs, last_run, ceiling;
};

struct excuse_table {
    struct excuse entries[REASONS_MAX];
    size_t n;
    uint64_t run;
};

static struct excuse_table *table; /* NULL in scenarios, which have no summary */

bool excuses_init(void)
{
    table = mmap(NULL, sizeof(*table), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    return table != MAP_FAILED;
}

void excuses_begin_run(void)
{
    table->run++;
}

static struct excuse *entry_for(const char *reason)
{
    for (size_t i = 0; i < table->n; i++)
        if (strcmp(table->entries[i].reason, reason) == 0)
            return &table->entries[i];
    ASSERT(table->n < REASONS_MAX);
    table->entries[table->n] = (struct excuse){ .reason = reason, .ceiling = DEFAULT_CEILING };
    return &table->entries[table->n++];
}

void excuse_run(struct world *w, const char *reason)
{
    struct excuse *e = table ? entry_for(reason) : NULL;
    if (!e || e->last_run == table->run)
        return;
    e->last_run = table->run;
    e->runs++;
    if (w)
        world_trace(w, -1, "EXCUSED: %s", reason);
}

bool excused(struct world *w, bool applies, const char *reason)
{
    if (applies)
        excuse_run(w, reason);
    return applies;
}

static void read_ceiling(const char *line)
{
    char *reason;
    uint64_t ceiling = strtoull(line, &reason, 10);
    for (size_t i = 0; reason != line && *reason && i < table->n; i++)
        if (strcmp(table->entries[i].reason, reason + 1) == 0)
            table->entries[i].ceiling = ceiling;
}

bool excuses_are_within_ceilings(const char *path, const char *options)
{
    bool ok = section_read(path, options, read_ceiling);
    for (const struct excuse *e = table->entries; e < table->entries + table->n; e++) {
        if (e->runs > e->ceiling)
            printf("FAILED: %" PRIu64 " exceeds the ceiling of %" PRIu64 ": %s\n", e->runs, e->ceiling, e->reason);
        ok &= e->runs <= e->ceiling;
    }
    return ok;
}

static int compare_reasons(const void *a, const void *b)
{
    return strcmp(((const struct excuse *)a)->reason, ((const struct excuse *)b)->reason);
}

void excuses_print(void)
{
    qsort(table->entries, table->n, sizeof(*table->entries), compare_reasons);
    for (const struct excuse *e = table->entries; e < table->entries + table->n; e++)
        printf("excused in %" PRIu64 " runs: %s\n", e->runs, e->reason);
}
