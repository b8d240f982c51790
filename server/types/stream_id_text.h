/* Formats and parses the IDs of stream entries. */
#pragma once

#include "common/bytes.h"
#include "server/types/stream_id.h"

#define STREAM_ID_TEXT 48 /* bytes of "ms-seq", rounded up */
struct bytes stream_id_text(char text[STREAM_ID_TEXT], struct stream_id);
/* "ms-seq" or "ms" (then with `seq`). The names - and + are not taken. */
bool stream_id_parse(struct bytes, uint64_t seq, struct stream_id *ret_id);
