/* Reads and writes the history file, history-<port>.ouro (docs/protocols/history-file.md). Its layout is that of struct
 * history_image. */
#pragma once

#include "common/bytes.h"
#include "common/clock.h"
#include "server/observe/image.h"

#define HISTORY_FILE_MAX (256 << 20) /* the largest file that is read */

/* Reads the history file of a running, stopped or killed server. Returns 0, or -errno with a description in *ret_why.
 * Columns are matched by name, and damaged rows are skipped. */
int history_file_read(const char *path, struct history_image *ret_image, const char **ret_why);

enum history_file_kind {
    HISTORY_FILE_FINE,
    HISTORY_FILE_OTHER,   /* readable, but its layout differs, so it must be rewritten completely */
    HISTORY_FILE_LATER,   /* written by a newer version */
    HISTORY_FILE_DAMAGED, /* the header is damaged */
    HISTORY_FILE_FOREIGN, /* not a history file */
};
/* Parses a history file in memory. *ret_image is filled in for the first two kinds and empty otherwise. */
enum history_file_kind history_file_parse(struct bytes file, struct history_image *ret_image);

/* ---- the file that a running server writes ---- */
struct history_file;
struct io;
struct options;

struct history_file *history_file_new(const struct options *borrowed, struct io *, usec_t now);
void history_file_free(struct history_file *); /* NULL is fine */
/* At startup, replaces *image with the previous run's history and continues its file. Returns false if there is
 * none. */
bool history_file_take(struct history_file *, struct history_image *image);
/* Writes the new rows; call once per second. `changed_event` is the first event that changed since the last call. */
void history_file_turn(struct history_file *, struct history_image *, uint64_t changed_event, usec_t now);
/* Lets the file be created without waiting for the minimum uptime. */
void history_file_create_early(struct history_file *);
/* Writes the remaining rows synchronously and closes the file. The next history_file_turn opens the configured one. */
void history_file_end(struct history_file *, struct history_image *, uint64_t changed_event);
