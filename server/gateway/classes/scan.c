/* SCAN of the whole cluster, in the order of the slots.
 *
 * A request visits one range of slots after another until it has used up COUNT, so a small database takes one call, as
 * on a single server. A slot that is being migrated key by key ends a range. Its target is scanned after its source,
 * so a key that moves in between is not missed. */
#include "server/gateway/classes/inner.h"

#include <stdio.h>

#include "common/keyslot.h"
#include "common/num.h"
#include "server/gateway/classes/upcalls.h"
#include "server/gateway/direct.h"

enum { RANGES_PER_CALL = 64 };

struct scan {
    struct wait wait;
    struct gateway_scan left;
    unsigned ranges;
    bool at_target;
    struct buf keys;
    int64_t keys_n;
};

static unsigned slot_of(uint64_t cursor)
{
    return (unsigned)(cursor >> GATEWAY_CURSOR_SLOT_SHIFT);
}

/* A range has the cursor's slot and the following ones of this node, but not many more than `count` can reach. */
static unsigned end_of_range(const struct call *c, const struct gateway_scan *s, unsigned limit)
{
    if (limit && direct_is_whole(node_gateway(c->node)))
        return limit;
    unsigned end = slot_of(s->cursor) + 1;
    for (uint64_t keys = 0; keys <= s->count && end < limit && classes_owns(c->node, end) &&
                            !cluster_migrating_to(classes_cluster(c->node), end - 1);)
        keys += db_slot_size(c->db, end++);
    return end;
}

/* The reply starts with the end of the range, and with the ID of the target if the range's last slot has one. */
void cursor_serve(struct call *c)
{
    const struct cluster *cluster = classes_cluster(c->node);
    struct bytes note = note_values(c);
    struct gateway_scan s = { .cursor = (uint64_t)token_take(&note).n };
    s.count = (uint64_t)token_take(&note).n;
    s.end_slot = slot_of(s.cursor) + 1;
    uint64_t limit = (uint64_t)token_take(&note).n; /* 0 on the target */
    if (s.end_slot > KEY_SLOTS || limit > KEY_SLOTS || (limit && !classes_owns(c->node, s.end_slot - 1))) {
        gateway_session_refuse(c->client);
        return;
    }
    s.end_slot = end_of_range(c, &s, (unsigned)limit);
    struct cluster_node_view target = { .name = "" };
    if (limit && cluster_migrating_to(cluster, s.end_slot - 1))
        cluster_view(cluster, cluster_migrating_to(cluster, s.end_slot - 1), &target);
    reply_int(c, s.end_slot);
    resp_bulk_str(c->w, target.name);
    gateway_scan_run(c, &s);
}

static void on_answer(void *ctx, const struct gateway_answer *);

static void ask(struct scan *s, const char *target, struct gateway_scan range)
{
    struct buf note = note_begin(NOTE_SCAN);
    token_put(&note, ':', (int64_t)range.cursor);
    token_put(&note, ':', (int64_t)range.count);
    token_put(&note, ':', range.end_slot);
    s->at_target = target != NULL;
    struct gateway_ask a = { .node = target,
                             .slot = (int)slot_of(range.cursor),
                             .argc = s->wait.request->argc,
                             .argv = s->wait.request->argv,
                             .note = buf_bytes(&note),
                             .done = on_answer,
                             .ctx = s };
    gateway_ask(gateway_channel_of(s->wait.client), &a);
    buf_done(&note);
}

static void finish(struct scan *s)
{
    char text[NUM_I64_MAX];
    uint64_t cursor = gateway_cursor_to_client(s->left.cursor, s->left.end_slot);
    struct buf reply = BUF_INIT(BUF_UNLIMITED);
    token_put(&reply, '*', 2);
    token_put_bulk(&reply, bytes_of(text, num_format_u64(text, cursor)));
    token_put(&reply, '*', s->keys_n);
    (void)buf_append(&reply, buf_bytes(&s->keys));
    classes_reply(&s->wait, buf_bytes(&reply));
    buf_done(&reply);
}

static void on_answer(void *ctx, const struct gateway_answer *a)
{
    struct scan *s = ctx;
    struct bytes in = a->reply;
    if (a->outcome == GATEWAY_UNKNOWN) { /* The reply has exceeded client-output-buffer-limit. */
        wait_disconnect(&s->wait, NULL);
        return;
    }
    if (token_is_error(in)) {
        classes_reply(&s->wait, in);
        return;
    }
    uint64_t range_end = (uint64_t)token_take(&in).n;
    struct bytes target = token_take(&in).text;
    uint64_t count = (uint64_t)token_take(&in).n;
    (void)token_take(&in);
    struct bytes cursor = token_take(&in).text;
    s->keys_n += token_take(&in).n;
    (void)buf_append(&s->keys, in);
    if (!s->at_target && num_parse_u64(cursor, &s->left.cursor))
        s->left.count = count;
    if (target.n && slot_of(s->left.cursor) == range_end) {
        char id[NODE_ID_SIZE];
        snprintf(id, sizeof(id), "%.*s", (int)target.n, target.p);
        ask(s, id, (struct gateway_scan){ (range_end - 1) << GATEWAY_CURSOR_SLOT_SHIFT, INT64_MAX, 0 });
    } else if (s->left.count && slot_of(s->left.cursor) < s->left.end_slot && ++s->ranges < RANGES_PER_CALL) {
        ask(s, NULL, s->left);
    } else {
        finish(s);
    }
}

static void on_release(struct wait *w)
{
    struct scan *s = (struct scan *)w;
    front_cancel_asks(w);
    buf_done(&s->keys);
}

void cursor_begin(struct call *c)
{
    static const struct wait_kind for_keys = {
        .size = sizeof(struct scan), .retries = true, .survives_eof = true, .release = on_release
    };
    struct gateway_scan all;
    if (!gateway_scan_parse(c, &all))
        return;
    if (slot_of(all.cursor) >= all.end_slot) {
        reply_array(c, 2);
        reply_bulk(c, BYTES("0"));
        reply_array(c, 0);
        return;
    }
    struct scan *s = wait_in_call(c, &for_keys);
    s->keys = BUF_INIT(BUF_UNLIMITED);
    s->left = all;
    ask(s, NULL, all);
}
