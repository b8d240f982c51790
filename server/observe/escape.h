/* Escapes untrusted text, such as client names, for terminal tables and JSON. */
#pragma once

#include <stddef.h>

#include "common/buf.h"
#include "common/json.h"

/* Appends the text with control, invisible and bidirectional characters and invalid UTF-8 written as \xNN. Text wider
 * than `columns` is truncated with "...". Returns the number of columns used. */
size_t escape_append(struct buf *, const char *text, size_t columns);
/* Writes the text as a JSON string with the same replacements, except that newlines are kept. */
void escape_json(struct json *, const char *name, const char *text);
