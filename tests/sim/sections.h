/* Reads ceilings.txt and rules.txt, which have a section for each mode of the simulator. */
#pragma once

#include <stdbool.h>

enum { SECTION_LINE_MAX = 256 };

/* Calls `take` for each line under the heading "[options]", except for empty lines and comments. Prints the reason and
 * returns false if the file cannot be read or lacks that heading. */
bool section_read(const char *path, const char *options, void (*take)(const char *line));
