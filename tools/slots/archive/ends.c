/* Markers for the first and the last sealed file of points (see catalog.h), whose loss leaves no gap in the numbers.
 *
 * A marker is an empty directory, so it has no contents that could be damaged. An archive is valid without it. */
#include <dirent.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "catalog.h"
#include "common/durable.h"

static const char *marker_name(enum points_end end, const struct stored *s, char ret_name[static NAME_MAX])
{
    (void)snprintf(ret_name, NAME_MAX, "%s-%" PRId64 "-%" PRId64 "-%" PRId64 "-%016" PRIx64,
                   end == POINTS_FIRST ? "first" : "last", s->hour, s->first, s->end, s->checksum);
    return ret_name;
}

static bool parse_marker(const char *name, enum points_end end, struct stored *ret)
{
    char expected[NAME_MAX], *rest = (char *)strchr(name, '-'); /* strtoll() needs a pointer that is not const. */
    *ret = (struct stored){ STORED_POINTS, .fd = -1 };
    int64_t *const numbers[] = { &ret->hour, &ret->first, &ret->end };
    if (!rest)
        return false;
    for (size_t i = 0; i < sizeof(numbers) / sizeof(*numbers); i++)
        *numbers[i] = strtoll(rest + (*rest == '-'), &rest, 10);
    ret->checksum = strtoull(rest + (*rest == '-'), NULL, 16);
    return ret->first < VERSION_FILE_NUMBER && strcmp(name, marker_name(end, ret, expected)) == 0;
}

/* A copy that is updated without deletions also has the earlier markers. */
void ends_read(struct catalog *c)
{
    DIR *d = opendir(c->path);
    if (!d)
        return;
    for (const struct dirent *e; (e = readdir(d));) {
        struct stored s;
        for (int end = 0; end < POINTS_ENDS; end++)
            if (parse_marker(e->d_name, (enum points_end)end, &s) && s.first > c->ends[end].first)
                c->ends[end] = s;
    }
    (void)closedir(d);
}

/* The old marker goes even if a full disk prevents the new one, because it may name a file that is about to expire. */
void ends_mark(const char *archive, enum points_end end, const struct stored *points)
{
    char name[NAME_MAX];
    DIR *d = opendir(archive);
    if (!d)
        return;
    bool has_changed = mkdirat(dirfd(d), marker_name(end, points, name), 0700) == 0;
    for (const struct dirent *e; (e = readdir(d));) {
        struct stored old;
        if (parse_marker(e->d_name, end, &old) && strcmp(e->d_name, name) != 0)
            has_changed |= unlinkat(dirfd(d), e->d_name, AT_REMOVEDIR) == 0;
    }
    if (has_changed && end == POINTS_FIRST) /* An outdated marker of the last file does no harm. */
        (void)durable_sync(dirfd(d));
    (void)closedir(d);
}
