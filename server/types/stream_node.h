/* A node of a stream: some hundred entries in one block. The last node, which grows, is a listpack
 * (see stream.h); when the next one begins it is sealed, which takes a sixth less memory and finds
 * an entry by bisection:
 *
 *   0    u32   NODE_SEALED | bytes of the listpack it was made from
 *   4    u32   bytes of the block
 *   8    u32   entries that are there
 *   12   u32   entries that are deleted
 *   16   u32   fields of the master
 *   20   u16[] where each entry begins, from the first one on
 *        the master's fields; entries; 0xFF
 *
 * Elements are as in a listpack, without back lengths; entries are without the number of elements
 * before it. A listpack begins with its size, which has no such mark. Sealed nodes do not grow, but
 * their entries may be marked as deleted and then removed. */
#pragma once

#include "server/types/listpack.h"
#include "server/types/stream_id.h"

enum { STREAM_ENTRY_DELETED = 1, STREAM_ENTRY_SAME_FIELDS = 2 }; /* flags */

void stream_node_free(uint8_t *node);
uint8_t *stream_node_copy(const uint8_t *node);
uint8_t *stream_node_relocate(uint8_t *node); /* see common/memory/relocate.h */
size_t stream_node_memory(const uint8_t *node);
size_t stream_node_lp_bytes(const uint8_t *node); /* of its listpack, whatever the form */

uint8_t *stream_node_seal(uint8_t *node); /* takes the node, gives it sealed, if that gains */
uint8_t *stream_node_open(uint8_t *node); /* takes the node, gives a listpack */
/* Its listpack, to be read until the next one of a sealed node is asked for. */
const uint8_t *stream_node_lp(const uint8_t *node);

/* ---- reading ---- */
struct stream_master {
    bool sealed;
    int64_t count, deleted, fields;
    const uint8_t *field;   /* the first, or what comes instead */
    const uint8_t *entries; /* behind the master */
    const uint8_t *end;     /* the end mark */
    const uint8_t *offsets; /* sealed: of the entries */
};
void stream_node_read(const uint8_t *node, struct stream_master *);
/* Writes the counters of entries; gives the node, which may have moved. */
uint8_t *stream_node_set_counts(uint8_t *node, int64_t count, int64_t deleted);
/* Removes the entries that are marked as deleted, and returns the node, which may have moved. A deleted entry at the
 * end only loses its fields and values, because approximate trimming by MINID depends on its ID. */
uint8_t *stream_node_purge(uint8_t *node);

int64_t stream_node_number(const uint8_t *p);

static inline const uint8_t *stream_node_skip(const struct stream_master *m, const uint8_t *p)
{
    return m->sealed ? p + lp_size(p) : lp_skip(p);
}

static inline const uint8_t *stream_node_take(const struct stream_master *m, const uint8_t *p,
                                              int64_t *ret_v)
{
    *ret_v = stream_node_number(p);
    return stream_node_skip(m, p);
}

static inline uint32_t stream_node_entries(const struct stream_master *m)
{
    return (uint32_t)(m->count + m->deleted);
}

static inline const uint8_t *stream_node_entry(const struct stream_master *m,
                                               uint32_t i) /* sealed */
{
    uint16_t at;
    memcpy(&at, m->offsets + sizeof at * i, sizeof at);
    return m->entries + at;
}
