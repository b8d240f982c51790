/* The lines of a script that is being debugged, and their breakpoints. Line numbers start at 1, and the functions
 * accept any number. */
#pragma once

#include <stdint.h>

#include "common/bytes.h"

enum { BREAKPOINTS_MAX = 64 };

struct source_line;

struct debug_source {
    struct bytes text; /* borrowed */
    struct source_line *lines;
    int64_t lines_n;
    int breakpoints_n;
};

void debug_source_init(struct debug_source *, struct bytes text);
void debug_source_done(struct debug_source *);
/* Returns the line without its newline. The result's pointer is NULL if there is no such line. */
struct bytes debug_source_line(const struct debug_source *, int64_t line);

bool debug_source_is_marked(const struct debug_source *, int64_t line);
/* Sets or clears a breakpoint. Returns false if that changes nothing or would exceed BREAKPOINTS_MAX. */
bool debug_source_mark(struct debug_source *, int64_t line, bool on);
void debug_source_unmark_all(struct debug_source *);
/* Stores the `breakpoints_n` marked lines in the order in which they were marked. */
void debug_source_marked(const struct debug_source *, int ret_lines[static BREAKPOINTS_MAX]);
