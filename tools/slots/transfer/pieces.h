/* Turns a large value into small commands that build it under a temporary name. This file does no I/O. */
#pragma once

#include "records.h"

enum {
    PIECES_FROM = 256 << 10, /* A value that needs at least this much memory is sent in pieces. */
    PIECES_NAME_SIZE = 48,
};

/* Receives one command, whose key is argv[key]. Returning false stops the sequence. */
typedef bool piece_sink(void *context, int argc, const struct bytes *argv, int key);

/* The temporary name for a slot. It is always the same, so a new attempt replaces what a killed one has left. */
const char *pieces_name(int slot, char name[static PIECES_NAME_SIZE]);
/* The temporary key is created with a TTL. If it has none afterward, it was deleted in between and is incomplete.
 * The record's own TTL is not set. */
bool pieces_build(const struct record *, struct bytes name, piece_sink *, void *context);

/* Appends the FREQ or IDLETIME option of RESTORE, if either is known. Returns the new number of arguments. */
int usage_append(struct key_usage, struct bytes *argv, int argc, char text[static NUM_I64_MAX]);
