/* What the stream commands share: IDs as arguments and replies, entries as replies, groups by name.
 */
#pragma once

#include "common/buf.h"
#include "common/option.h"
#include "server/base/call.h"
#include "server/commands/data/collection.h"
#include "server/types/stream.h"
#include "server/types/stream_id_text.h"

extern const char
    err_stream_id[]; /* "ERR Invalid stream ID specified as stream command argument" */

struct bytes effect_stream_id(struct call *, struct stream_id); /* in the arena */
bool arg_stream_id(struct call *, int i, uint64_t seq,
                   struct stream_id *ret_id); /* or the error was replied */
/* A bound of a range: also -, + and with a '(' in front for "not this one" */
enum stream_bound { STREAM_BOUND_START, STREAM_BOUND_END };
bool arg_stream_bound(struct call *, int i, enum stream_bound, struct stream_id *ret_id);

/* A group or a counter of the stream has changed: there is an event, but who watches or tracks the
 * key is not told, as its entries are the same. */
void stream_aside_changed(struct call *, struct bytes key, const char *event);

void reply_stream_id(struct writer *, struct stream_id);
void reply_stream_entry(struct writer *,
                        struct stream_walk *); /* [id, [field, value ..]] of what next has found */
void reply_stream_fields(struct writer *, struct stream_walk *); /* the two without their array */

static inline struct stream *stream_at(const struct entry *e)
{
    return e ? entry_object(e) : NULL;
}

/* What becomes of entries that groups still refer to: those that a group has not been given yet, or that are pending
 * there. */
enum stream_refs {
    REFS_KEEP, /* they go, and stay pending */
    REFS_DROP, /* they go, pending or not */
    REFS_ACKED /* they stay */
};

/* MAXLEN and MINID with what belongs to them, of XADD and XTRIM. */
struct trim_args {
    struct stream_trim trim;
    enum stream_refs refs;
    int64_t maxlen, limit; /* as given */
    struct option_span strategy_words, limit_words, refs_words;
    struct option_span producer_words; /* IDMP or IDMPAUTO, which only a master of Redis 8.6 may send */
    int id_at;              /* XADD: where the ID is */
    bool no_create;         /* NOMKSTREAM */
    bool auto_ms, auto_seq; /* XADD: *, ms-* */
    struct stream_id id;
};
bool trim_args_read(struct call *, bool xadd, struct trim_args *ret_args); /* false after an error reply */
/* Trims by DELREF or ACKED. `ret_ids`, made here, gets the struct stream_id of what went. */
uint64_t trim_with_refs(struct stream *, const struct trim_args *, struct buf *ret_ids);
/* The rest of that, when the effect of the request itself has been stated; frees the buffer. */
void trim_with_refs_end(struct call *, struct bytes key, struct stream *, const struct trim_args *, struct buf *ids);

/* ---- groups ---- */
void reply_no_group(struct call *, struct bytes key,
                    struct bytes group); /* as XPENDING, XCLAIM say it */
/* Returns the consumer of this name and notes that it was seen. A missing one is created, which is an effect only with
 * `propagate` or in strong mode. */
struct stream_consumer *take_consumer(struct call *, struct bytes key, struct stream_group *,
                                      struct bytes name, bool propagate);
/* The effect of giving an entry to a consumer: an XCLAIM that makes it so; counted as a change. */
void effect_claim(struct call *, struct bytes key, const struct stream_group *,
                  const struct stream_consumer *, struct stream_id, const struct stream_pending *);
void effect_group_id(struct call *, struct bytes key,
                     const struct stream_group *); /* XGROUP SETID; counted too */
