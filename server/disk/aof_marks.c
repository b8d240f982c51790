/* Writes the marks of aof_position.h, and keeps the checksum for them.
 *
 * Marks begin when the node first has a master or a backlog, so a server that never replicates has a plain file. */
#include "server/disk/aof_inner.h"

#include "common/crc64.h"
#include "server/base/parts.h"
#include "server/disk/upcalls.h"
#include "server/persist/rdb_save.h"
#include "server/request/propagate.h"
#include "server/request/published.h"

#define MESSAGE_PAUSE_US ((usec_t)100000)  /* between marks while only messages advance the stream */
#define ALONE_PAUSE_US   ((usec_t)1000000) /* between marks while no replica could continue from them */

void aof_marks_new_file(struct aof *a, const char *name)
{
    uint64_t seed = aof_position_seed(aof_files_path(&a->files, name));
    a->marks = (struct aof_marks){ .on = a->marks.on, .crc = seed };
}

void aof_marks_sum(struct aof *a, size_t at, struct bytes more)
{
    struct aof_marks *m = &a->marks;
    const char *p = a->pending.n ? a->pending.p : "";
    m->unmarked |= more.n || a->pending.n > m->marked;
    m->crc = crc64(m->crc, bytes_of(p + m->summed, at - m->summed));
    if (more.n)
        m->crc = crc64(crc64(m->crc, more), bytes_of(p + at, a->pending.n - at));
}

/* Returns the position without its history, or false if the data is between two positions. */
static bool find_position(struct aof *a, struct rdb_replication *ret)
{
    const struct repl *repl = node_published(a->node)->repl;
    a->marks.on = a->marks.on || repl_streams(repl) || repl_is_replica(repl);
    if (!a->marks.on || !propagate_is_settled(node_propagate(a->node)))
        return false;
    replication_position(node_replication(a->node), false, ret);
    return true;
}

static void put_history(struct aof *a, const struct repl_past_key *key)
{
    struct rdb_replication position;
    replication_position(node_replication(a->node), true, &position);
    aof_mark_put_past(&a->pending, position.past);
    a->marks.key = *key;
    a->marks.served = repl_served(node_published(a->node)->repl);
    a->marks.tail_from = repl_tail_from(node_published(a->node)->repl);
}

/* Repeating the history after each quarter of growth keeps the count close and the file small. */
static bool has_served_more(const struct aof *a)
{
    return repl_served(node_published(a->node)->repl) - a->marks.served > a->marks.served / 4;
}

static void put_mark(struct aof *a, const struct rdb_replication *position)
{
    struct aof_marks *m = &a->marks;
    int64_t tail_from = repl_tail_from(node_published(a->node)->repl);
    aof_marks_sum(a, a->pending.n, BYTES(""));
    m->summed = a->pending.n;
    aof_mark_put(&a->pending, &(struct aof_mark){ .offset = position->offset,
                                                  .db = position->stream_db,
                                                  .check = (uint32_t)m->crc,
                                                  .tail_from = tail_from == m->tail_from ? -1 : tail_from });
    m->marked = a->pending.n;
    m->unmarked = false;
    m->offset = position->offset;
    m->tail_from = tail_from;
}

enum aof_marked aof_marks_put(struct aof *a, usec_t now, bool may_wait)
{
    struct aof_marks *m = &a->marks;
    struct rdb_replication position;
    struct repl_past_key key;
    if (!find_position(a, &position))
        return AOF_MARKED_NOTHING;
    repl_past_key(node_published(a->node)->repl, &key);
    bool has_history = memcmp(&key, &m->key, sizeof(key)) != 0, has_data = m->unmarked || a->pending.n > m->marked;
    bool is_compared = position.id.n || repl_passes_bytes(node_published(a->node)->repl);
    bool is_urgent = has_history || (has_data && is_compared);
    bool waits = may_wait && now - m->lazy_at < (position.id.n ? MESSAGE_PAUSE_US : ALONE_PAUSE_US);
    if (!is_urgent && (waits || (!has_data && position.offset == m->offset)))
        return AOF_MARKED_NOTHING;
    if (has_history || has_served_more(a))
        put_history(a, &key);
    put_mark(a, &position);
    if (has_history)
        aof_hurry(a);
    if (!m->first_end)
        m->first_end = io_tail_size(a->tail) + a->pending.n;
    if (!is_urgent)
        m->lazy_at = now;
    return is_urgent ? AOF_MARKED : AOF_MARKED_LAZILY;
}
