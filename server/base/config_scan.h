/* Reads the configuration files again without applying them, to learn what the next start would load.
 *
 * The command line, the standard input and pipes cannot be read twice, so they keep the text of the start. */
#pragma once

#include "common/arena.h"
#include "common/clock.h"
#include "server/base/config.h"

struct config_input {
    const char *path;
    bool is_pattern; /* The text then lists the matching paths. */
    struct bytes text;
};

struct config_scan {
    struct config_line *lines; /* in the order of a start, followed by those of the aclfile */
    size_t lines_n;
    struct config_input *inputs;
    size_t inputs_n;
    const char *error; /* NULL, or why the lines are incomplete */
    struct arena arena;
};

struct config_scan *config_scan_new(const struct config *);
void config_scan_free(struct config_scan *);
bool config_scan_is_current(const struct config_scan *); /* It reads the files, but does not parse them. */
/* Returns a file that seems to be half written, because it was just cut short since the earlier scan, or NULL. */
const char *config_scan_find_cut(const struct config_scan *, const struct config_scan *earlier, msec_t now_unix_ms);

/* Appends the value that the lines give a directive, as config_value would. *ret_last is the last of those lines, or
 * NULL for the default. Returns false if a line is invalid. */
bool config_scan_value(const struct config_scan *, struct config *, const struct config_row *, struct buf *ret_value,
                       const struct config_line **ret_last);
