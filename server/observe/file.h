/* The file of the history, history-<port>.ouro (docs/protocols/history-file.md): the image as it lies in memory. */
#pragma once

#include "common/bytes.h"
#include "common/clock.h"
#include "server/observe/image.h"

#define HISTORY_FILE_MAX (256 << 20) /* bytes that are read */

/* Reads the history of a server that runs, has ended or was killed. 0; or -errno and in *ret_why a text that says what
 * is wrong. Columns are found by their names; rows that are damaged are left out. Needs no server. */
int history_file_read(const char *path, struct history_image *ret_image, const char **ret_why);

enum history_file_kind {
    HISTORY_FILE_FINE,
    HISTORY_FILE_OTHER,   /* read, but this version writes it in another way: all of it has to be written anew */
    HISTORY_FILE_LATER,   /* of a later version */
    HISTORY_FILE_DAMAGED, /* its head is */
    HISTORY_FILE_FOREIGN, /* it is no history at all */
};
/* The same for bytes. *ret_image is complete with the first two kinds, else it is empty. */
enum history_file_kind history_file_parse(struct bytes file, struct history_image *ret_image);

/* ---- the file that a running server writes ---- */
struct history_file;
struct io;
struct options;

struct history_file *history_file_new(const struct options *borrowed, struct io *, usec_t now);
void history_file_free(struct history_file *); /* NULL is fine */
/* At the start: goes on with the file of the run before, whose history takes the place of *image. False: there is
 * none. */
bool history_file_take(struct history_file *, struct history_image *image);
/* Each second: what is new in the image. changed_event: the first event that has changed since the last call. */
void history_file_turn(struct history_file *, struct history_image *, uint64_t changed_event, usec_t now);
void history_file_grow_up(struct history_file *);           /* the server counts as old enough to make one */
/* Writes the rest at once and closes the file. The next turn opens the one that is configured then. */
void history_file_end(struct history_file *, struct history_image *, uint64_t changed_event);
