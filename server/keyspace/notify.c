/* Keyspace events: the letters of notify-keyspace-events, and the filter before the node hears of
 * one. */
#include <errno.h>

#include "common/memory/alloc.h"
#include "server/keyspace/huge.h"
#include "server/keyspace/inner.h"

static const struct {
    char letter;
    unsigned flag;
} letters[] = {
    /* in the order in which CONFIG GET prints them */
    { 'g', NOTIFY_GENERIC },  { '$', NOTIFY_STRING },   { 'l', NOTIFY_LIST },
    { 's', NOTIFY_SET },      { 'h', NOTIFY_HASH },     { 'z', NOTIFY_ZSET },
    { 'x', NOTIFY_EXPIRED },  { 'e', NOTIFY_EVICTED },  { 't', NOTIFY_STREAM },
    { 'd', NOTIFY_MODULE },   { 'n', NOTIFY_NEW },      { 'K', NOTIFY_KEYSPACE },
    { 'E', NOTIFY_KEYEVENT }, { 'm', NOTIFY_KEY_MISS },
};
#define LETTERS_N (sizeof letters / sizeof letters[0])

int notify_parse(struct bytes text, unsigned *ret_flags)
{
    unsigned flags = 0;
    for (size_t i = 0; i < text.n; i++) {
        unsigned flag = text.p[i] == 'A' ? NOTIFY_ALL : 0;
        for (size_t j = 0; j < LETTERS_N; j++) {
            if (letters[j].letter == text.p[i])
                flag = letters[j].flag;
        }
        if (!flag)
            return -EINVAL;
        flags |= flag;
    }
    *ret_flags = flags;
    return 0;
}

void notify_format(unsigned flags, char text[static 32])
{
    char *p = text;
    bool all = (flags & NOTIFY_ALL) == NOTIFY_ALL;
    if (all)
        *p++ = 'A';
    for (size_t j = 0; j < LETTERS_N; j++) {
        unsigned flag = letters[j].flag;
        bool in_all = flag & (NOTIFY_ALL | NOTIFY_NEW); /* Redis prints no 'n' after 'A' */
        if (flags & flag && !(all && in_all))
            *p++ = letters[j].letter;
    }
    *p = '\0';
}

/* Not inlined, so that a write without notifications only tests a flag. */
static __attribute__((noinline)) void publish(struct db *db, struct bytes key, enum notify_class class,
                                              const char *event)
{
    struct keyspace *ks = db->ks;
    if (ks->diverted_events)
        ks->diverted_events(ks->diverted_ctx, db->id, class, event, key);
    else if (ks->hooks.notify && !ks_key_is_hidden(ks, key))
        ks->hooks.notify(ks->hooks.ctx, db->id, class, event, key);
}

void ks_divert_events(struct keyspace *ks, ks_event_fn *receive, void *ctx)
{
    ks->diverted_events = receive;
    ks->diverted_ctx = ctx;
}

void ks_notify(struct db *db, struct bytes key, enum notify_class class, const char *event)
{
    if (db->ks->config->notify_flags & class)
        publish(db, key, class, event);
}

void ks_touched(struct db *db, struct bytes key)
{
    struct keyspace *ks = db->ks;
    if (ks->hooks.touched)
        ks->hooks.touched(ks->hooks.ctx, db, key);
}

/* Samples a write whenever the used memory has changed by a step. This finds a value that grows large in a few
 * requests, which the sampling of hot keys would miss. */
static void huge_sample(struct db *db, struct bytes key)
{
    const size_t step = (size_t)64 * 1024, used = mem_used();
    if (used - db->ks->huge_sampled_at + step < 2 * step)
        return;
    db->ks->huge_sampled_at = used;
    ks_huge_note_key(db, key);
}

void ks_count_changes(struct keyspace *ks, struct bytes key, uint64_t n)
{
    ks->stats.dirty += n;
    if (__builtin_expect(ks->hidden != NULL, 0) && ks_key_is_hidden(ks, key))
        ks->stats.dirty_hidden += n;
}

void ks_changed(struct db *db, struct bytes key, enum notify_class class, const char *event)
{
    ASSERT(!WITH_CHECKS || !walk_find_unsaved(db, key));
    ks_touched(db, key);
    ks_notify(db, key, class, event);
    ks_count_changes(db->ks, key, 1);
    huge_sample(db, key);
}
