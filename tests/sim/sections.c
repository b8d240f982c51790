/* See sections.h. */
#include "tests/sim/sections.h"

#include <stdio.h>
#include <string.h>

bool section_read(const char *path, const char *options, void (*take)(const char *line))
{
    FILE *file = fopen(path, "re");
    if (!file) {
        perror(path);
        return false;
    }
    char line[SECTION_LINE_MAX], heading[sizeof(line)];
    (void)snprintf(heading, sizeof(heading), "[%s]", options);
    bool is_inside = false, found = false;
    while (fgets(line, sizeof(line), file)) {
        line[strcspn(line, "\r\n")] = '\0';
        if (line[0] == '[')
            is_inside = strcmp(line, heading) == 0;
        else if (is_inside && line[0] && line[0] != '#')
            take(line);
        found |= is_inside;
    }
    (void)fclose(file);
    if (!found)
        printf("FAILED: %s has no section [%s]\n", path, options);
    return found;
}
