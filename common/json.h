/* Writes one JSON value as a single line of text. The caller opens and closes objects and arrays in order.
 *
 * `name` is the key of an object's member. It is NULL for an array element and for the outermost value. */
#pragma once

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>

#include "common/buf.h"

struct json {
    struct buf text;
    bool comma;
};

#define JSON_INIT ((struct json){ .text = BUF_INIT(BUF_UNLIMITED) })

void json_object(struct json *, const char *name);
void json_array(struct json *, const char *name);
void json_end_object(struct json *);
void json_end_array(struct json *);
void json_text(struct json *, const char *name, struct bytes); /* Bytes that are not valid UTF-8 become U+FFFD. */
void json_str(struct json *, const char *name, const char *);
void json_int(struct json *, const char *name, int64_t);
void json_uint(struct json *, const char *name, uint64_t);
void json_bool(struct json *, const char *name, bool);
void json_null(struct json *, const char *name);

/* Both write null for NaN and infinity. json_number writes integers exactly, and fractions with 7 digits. */
void json_number(struct json *, const char *name, double);
void json_fixed(struct json *, const char *name, double, int decimals);

/* Both output the text with a newline and free it. */
void json_print(struct json *, FILE *);
void json_append_to(struct json *, struct buf *);
