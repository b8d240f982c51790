/* See aof_position.h. */
#include "server/disk/aof_position.h"

#include <stdio.h>

#include "common/lineage.h"
#include "server/disk/aof_inner.h"
#include "server/persist/rdb_load.h"

uint64_t aof_position_seed(const char *path)
{
    struct io_birth birth = { 0 };
    (void)io_file_birth(path, &birth);
    return birth.inode ^ birth.at_ns;
}

/* A history counts only with the mark that follows it, and that one's check covers it. Both are in the same write, but
 * a power failure can still separate them. */
void aof_scan_mark(struct aof_scan *s, enum aof_mark_kind kind, struct bytes text)
{
    if (kind == AOF_MARK_PAST) {
        s->next_n = text.n <= sizeof(s->next) ? text.n : 0;
        memcpy(s->next, text.p, s->next_n);
        s->has_next = true;
        return;
    }
    s->is_valid = aof_mark_parse(text, &s->mark) && s->mark.check == (uint32_t)s->crc;
    if (s->has_next) {
        s->past_n = s->next_n;
        memcpy(s->past, s->next, s->next_n);
        s->written = s->tail_from = -1;
    } else if (s->has_more) { /* Otherwise, only messages have advanced the stream. */
        s->written = s->mark.offset;
    }
    if (s->mark.tail_from >= 0)
        s->tail_from = s->mark.tail_from;
    s->has_more = s->has_next = false;
}

/* Returns the words that replication has put after the lineage, with their leading space. */
static struct bytes words_after_lineage(struct bytes past)
{
    const char *end = past.p + past.n, *last = memmem(past.p, past.n, "tail:", strlen("tail:"));
    last = last ? last : memmem(past.p, past.n, "history:", strlen("history:"));
    const char *space = last ? memchr(last, ' ', (size_t)(end - last)) : NULL;
    return space ? bytes_of(space, (size_t)(end - space)) : BYTES("");
}

/* If commands follow the mark, the report has a history but no ID, because a partial sync would apply them twice. */
static void report_marks(const struct aof_scan *s, struct rdb_load_report *ret)
{
    struct lineage history;
    struct bytes past = bytes_of(s->past, s->past_n), words = words_after_lineage(past);
    lineage_parse(past, &history);
    struct lineage_segment *last = history.n ? &history.v[history.n - 1] : NULL;
    bool is_open = last && last->how == LINEAGE_OPEN, has_backlog = history.changed != INT64_MAX;
    if (is_open)
        last->end = s->mark.offset;
    if (has_backlog)
        history.changed = s->mark.offset;
    history.complete &= !s->has_more; /* Another server may have written those commands, under IDs of its own. */
    history.written = s->written < 0 ? history.written : s->written;
    history.tail_from = s->tail_from < 0 ? history.tail_from : s->tail_from;
    char text[LINEAGE_TEXT];
    STATIC_ASSERT(REPL_PAST_TEXT < sizeof(ret->repl_past), "the history must fit");
    int n = (int)lineage_format(&history, text);
    (void)snprintf(ret->repl_past, sizeof(ret->repl_past), "%.*s%.*s", n, text, (int)words.n, words.p);
    if (!is_open || !has_backlog || s->has_more)
        return;
    ret->has_replication = true;
    ret->repl_stream_db = s->mark.db;
    ret->repl_offset = s->mark.offset;
    memcpy(ret->repl_id, last->id, sizeof(ret->repl_id));
}

/* A master takes a new ID for its first replica. */
static bool has_had_replicas(const char *past)
{
    struct lineage history;
    lineage_parse(bytes_of_str(past), &history);
    for (int i = 0; i < history.n; i++)
        if (history.v[i].how == LINEAGE_RENAMED)
            return true;
    return false;
}

bool aof_position_read(struct aof *a, const struct aof_scan *s, struct rdb_load_report *ret)
{
    bool has_mark = s->is_valid && s->past_n;
    a->marks.crc = s->crc;
    if (aof_record_read(a, !has_mark || s->has_more, ret)) {
        a->marks.on = has_had_replicas(ret->repl_past);
        return true;
    }
    a->marks.on = has_mark; /* After an edit, a new mark must replace the old position before the record is deleted. */
    if (!has_mark || aof_record_shows_edit(a))
        return false;
    report_marks(s, ret);
    return true;
}
