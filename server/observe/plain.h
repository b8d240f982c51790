/* Text that stays where it is put: names of clients in a table for a terminal, or in JSON. */
#pragma once

#include <stddef.h>

#include "common/buf.h"

/* Appends the text without what moves a cursor, hides or turns letters around: such characters and bytes that are no
 * UTF-8 become \xNN. Cut with "..." beyond `columns`. Returns the columns it takes. */
size_t plain_append(struct buf *, const char *text, size_t columns);
void plain_json(struct buf *, const char *text); /* in quotes */
