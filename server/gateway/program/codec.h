/* The encoding of programs, steps and their replies. A number is an unsigned LEB128 integer, a string is its length and
 * its bytes, and a list of strings is their count and the strings. */
#pragma once

#include "common/arena.h"
#include "common/buf.h"

enum { ENCODED_NUMBER_MAX = 10 }; /* bytes */

void encode_number(struct buf *, uint64_t);
void encode_string(struct buf *, struct bytes);
void encode_strings(struct buf *, int n, const struct bytes *);

/* After invalid input, `failed` is set and all further values are zero or empty. Strings point into the input. */
struct decoder {
    struct bytes rest;
    bool failed;
};
uint64_t decode_number(struct decoder *, uint64_t max);
struct bytes decode_string(struct decoder *);
struct bytes *decode_strings(struct decoder *, struct arena *, int *ret_n);
void decode_fail(struct decoder *);
