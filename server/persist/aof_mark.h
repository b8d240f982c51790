/* The two PINGs that record the replication position in an incremental append-only file. Other servers run them as
 * ordinary PINGs. docs/protocols/files.md describes the format. */
#pragma once

#include "common/buf.h"

/* A mark that never passes its check, so that the position of the file is unknown. */
#define AOF_MARK_FAILING "*2\r\n$4\r\nPING\r\n$13\r\nouro-at:0:0:-\r\n"

struct aof_mark {
    int64_t offset;    /* in the replication stream, without trailing PINGs */
    int db;            /* that the stream has selected there */
    uint32_t check;    /* the low bits of the CRC-64 of everything before the mark */
    int64_t tail_from; /* see struct lineage; -1 if it has not changed */
};

enum aof_mark_kind { AOF_MARK_NONE, AOF_MARK_PAST, AOF_MARK_AT };

/* For a mark, `ret_text` is its argument without the prefix. */
enum aof_mark_kind aof_mark_kind(int argc, const struct bytes *argv, struct bytes *ret_text);
bool aof_mark_parse(struct bytes text, struct aof_mark *ret); /* of an AOF_MARK_AT; false if it is malformed */

void aof_mark_put(struct buf *, const struct aof_mark *);
void aof_mark_put_past(struct buf *, struct bytes history);
