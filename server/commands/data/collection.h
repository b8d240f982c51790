/* What the families of collections share: the way from an entry to a value_ref and back, replies of
 * elements, the options of HSCAN, SSCAN and ZSCAN, and chance. */
#pragma once

#include "common/glob.h"
#include "common/prng.h"
#include "server/base/call.h"
#include "server/types/value.h"

static inline struct value_ref ref_of(const struct entry *e)
{
    return entry_collection(e);
}

/* After a verb: what the entry has now. Nothing is freed: verbs did that. */
static inline void ref_store(struct entry *e, struct value_ref r)
{
    entry_set_collection(e, r);
}

/* Bytes that it takes, by a few of its elements. */
static inline size_t ref_memory(enum value_type type, struct value_ref r)
{
    enum { SAMPLES = 5 };
    return r.object ? value_ops(type)->memory(r.object, r.enc, SAMPLES) : 0;
}

static inline void reply_element(struct writer *w, const struct element *e)
{
    if (e->blob)
        resp_bulk_blob(w, e->blob);
    else if (e->s.p)
        resp_bulk(w, e->s);
    else
        resp_bulk_i64(w, e->i);
}

/* Reports a change of n elements. ks_changed counts one of them. */
static inline void changed_elements(struct call *c, struct bytes key, enum notify_class class,
                                    const char *event, uint64_t n)
{
    ks_changed(c->db, key, class, event);
    if (n != 1) /* With 0, this takes back the change just counted, so the command is not replicated. */
        ks_count_changes(c->ks, key, n - 1);
}

/* The collection has lost its last element: the key goes, its "del" event comes after the one of
 * the removal. */
void delete_empty(struct call *c, struct bytes key);
/* How values go that a command replaces or empties. */
/* A STORE command has no result: removes what its key held. */
void store_nothing(struct call *c, struct bytes key);
enum ks_del deleted_by_server(const struct call *);
/* Frees what a *_cut function has returned (value.h), in the background if it is large. */
static inline void discard_cut(struct call *c, enum value_type type, struct value_ref take)
{
    if (take.object)
        ks_discard(c->ks, type, take, deleted_by_server(c));
}

/* For HRANDFIELD, SPOP, ...: seeded from the system at first use. */
struct prng *command_prng(void);

/* ---- SRANDMEMBER, HRANDFIELD and ZRANDMEMBER with a negative count ---- */
enum draw_with { DRAW_NAME_ONLY, DRAW_WITH_VALUE, DRAW_WITH_SCORE };
struct drawn {
    struct element name, value;
    double score;
};
/* Picks one element. The choice must depend only on `from` and on the generator. */
typedef void draw_one(const void *from, struct prng *, struct drawn *ret);
/* The elements that can be drawn, as an array. Start with draw_list_new, fill it, and pass it with draw_listed. */
struct draw_list {
    struct drawn *all;
    uint64_t n;
};
struct draw_list draw_list_new(struct call *, uint64_t capacity);
draw_one draw_listed;
/* Each draw from a listpack walks half of it, so a list is cheaper for more than a few draws. */
static inline bool draw_list_pays(struct value_ref from, uint64_t draws)
{
    return draws >= 8 && (from.enc == ENC_LISTPACK || from.enc == ENC_LISTPACK_TIMES);
}
/* Replies with n independent draws. The size of the collection does not bound such a reply, so one that would exceed
 * 512 MiB (or proto-max-bulk-len, if that is larger) is replaced by an error. */
void reply_draws(struct call *, uint64_t n, enum draw_with, draw_one *, const void *from);

/* ---- HSCAN, SSCAN, ZSCAN ---- */
struct scan_state {
    uint64_t cursor_tag;
    struct call *c;
    uint64_t count; /* elements to look at */
    bool by_pattern, names_only; /* NOVALUES, NOSCORES */
    struct glob_matcher matcher;
    uint64_t seen;   /* elements looked at */
    int64_t replied; /* bulks written */
    struct writer_mark cursor_mark, array_mark;
};
/* Parses `key cursor [MATCH p] [COUNT n] [NOVALUES | NOSCORES]`, looks the key up. False when the reply is done: an
 * error, or no such key. Else the reply has been begun: write elements, then scan_end. */
bool scan_begin(struct call *, enum value_type, struct scan_state *ret_state, uint64_t *ret_cursor,
                struct entry **ret_entry);
/* Whether this element is wanted (its name matches); counts it as seen. */
bool scan_wants(struct scan_state *, const struct element *name);
/* Whether one more step is due: the walk is not over, not enough was seen. `steps` counts them,
 * from 0. */
bool scan_goes_on(const struct scan_state *, uint64_t cursor, uint64_t *steps);
void scan_end(struct scan_state *, uint64_t cursor);
