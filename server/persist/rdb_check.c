/* See rdb_check.h. */
#include "server/persist/rdb_check.h"

#include <stdio.h>

#include "common/crc64.h"
#include "server/persist/rdb_format.h"
#include "server/persist/rdb_load.h"

void rdb_check_init(struct rdb_check *c)
{
    *c = (struct rdb_check){ .head_n = 0 };
}

/* Of the tail and `b` behind it the last bytes stay, the others are summed up. */
static void shift(struct rdb_check *c, struct bytes b)
{
    size_t total = c->tail_n + b.n;
    size_t out = total > sizeof(c->tail) ? total - sizeof(c->tail) : 0;
    size_t of_tail = out < c->tail_n ? out : c->tail_n;
    c->crc = crc64(c->crc, bytes_of(c->tail, of_tail));
    c->crc = crc64(c->crc, bytes_of(b.p, out - of_tail));
    memmove(c->tail, c->tail + of_tail, c->tail_n - of_tail);
    c->tail_n -= of_tail;
    memcpy(c->tail + c->tail_n, b.p + (out - of_tail), b.n - (out - of_tail));
    c->tail_n += b.n - (out - of_tail);
}

void rdb_check_add(struct rdb_check *c, struct bytes b)
{
    if (b.n == 0)
        return;
    size_t n = RDB_CHECK_HEAD - c->head_n < b.n ? RDB_CHECK_HEAD - c->head_n : b.n;
    memcpy(c->head + c->head_n, b.p, n);
    c->head_n += n;
    shift(c, b);
}

const char *rdb_check_end(struct rdb_check *c, bool checksum)
{
    int version = c->head_n < RDB_CHECK_HEAD ? RDB_HEADER_NONE : rdb_header_version(c->head);
    int known = version >= RDB_VERSION_VALKEY ? RDB_VERSION_VALKEY_MAX : RDB_VERSION_MAX;
    uint64_t said = 0;
    for (size_t i = 0; i < c->tail_n; i++)
        said |= (uint64_t)(unsigned char)c->tail[i] << 8 * i;
    c->unreadable = version < RDB_VERSION_MIN || version > RDB_VERSION_MAX;
    c->newer = version > known && said && said == c->crc;
    if (version < 0)
        return version == RDB_HEADER_COMPRESSED ? RDB_COMPRESSED_REASON : "not an RDB file";
    if (!rdb_header_is_possible(c->head, version) || version > known) {
        (void)snprintf(c->reason, sizeof(c->reason), "Can't handle RDB format version %d", version);
        return c->reason;
    }
    if (checksum && version >= RDB_VERSION_CHECKSUM && said && said != c->crc)
        return "wrong checksum: the file is corrupt or truncated";
    return NULL;
}
