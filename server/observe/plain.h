/* Text that stays where it is put: names of clients in a table for a terminal, or in JSON. */
#pragma once

#include <stddef.h>

#include "common/buf.h"
#include "common/json.h"

/* Appends the text without what moves a cursor, hides or turns letters around: such characters and bytes that are no
 * UTF-8 become \xNN. Cut with "..." beyond `columns`. Returns the columns it takes. */
size_t plain_append(struct buf *, const char *text, size_t columns);
/* Writes the text as a JSON string with the same replacements, except that newlines are kept. */
void plain_json(struct json *, const char *name, const char *text);
