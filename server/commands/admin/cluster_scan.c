/* CLUSTERSCAN: iterates over the keys of a cluster, compatible with Valkey 9.1.
 *
 * A cursor is `<fingerprint>-{<tag>}-<position>`. The tag hashes to the next slot to read, so clients route the call by
 * its cursor as they would by a key, and a node that does not serve the slot replies MOVED. The position refers to the
 * slot's hash table, whose order differs between processes. If the fingerprint belongs to another process, the slot is
 * scanned again from its start, so keys may repeat but none is missed. */
#include <stdio.h>

#include "common/arena.h"
#include "common/crc16.h"
#include "common/keyslot.h"
#include "common/num.h"
#include "server/base/parts.h"
#include "server/commands/admin/cluster_cmd.h"
#include "server/commands/data/scan.h"

enum { TAG = 3, FINGERPRINT = 8 };

struct place {
    unsigned slot;
    uint64_t position; /* 0 is the start of the slot */
};

/* Finds three letters or digits that hash to the slot. The low byte of a CRC-16 depends only on the last table lookup,
 * so the first two characters determine the third. */
static void slot_tag(unsigned slot, char ret_tag[static TAG])
{
    static const char set[] = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    unsigned last = 0;
    while ((crc16(bytes_of(&(char){ (char)last }, 1)) ^ slot) & 0xff)
        last++;
    for (const char *a = set; *a; a++) {
        for (const char *b = set; *b; b++) {
            char tag[TAG] = { *a, *b };
            tag[2] = (char)(crc16(bytes_of(tag, 2)) >> 8 ^ last);
            if (!memchr(set, tag[2], sizeof(set) - 1) || key_slot(bytes_of(tag, TAG)) != slot)
                continue;
            memcpy(ret_tag, tag, TAG);
            return;
        }
    }
    ASSERT(!"each slot has such a tag");
}

/* ---- cursors ---- */

static struct bytes cursor_write(struct call *c, struct place p)
{
    enum { MAX = 64 };
    if (p.slot == KEY_SLOTS)
        return BYTES("0");
    char tag[TAG], *text = arena_array(c->arena, MAX, 1);
    slot_tag(p.slot, tag);
    int n = p.position ? snprintf(text, MAX, "%.*s-{%.*s}-%llu", FINGERPRINT, node_run_id(c->node), TAG, tag,
                                  (unsigned long long)p.position)
                       : snprintf(text, MAX, "0-{%.*s}-0", TAG, tag);
    return bytes_of(text, (size_t)n);
}

static bool cursor_read(const struct call *c, struct place *ret)
{
    struct bytes s = c->argv[1];
    const char *open = memchr(s.p, '{', s.n), *end = s.p + s.n;
    const char *close = open ? memchr(open, '}', (size_t)(end - open)) : NULL;
    if (!close || open - s.p < 2 || open[-1] != '-' || end - close < 3 || close[1] != '-')
        return false;
    struct place p = { .slot = key_slot(s) };
    if (!num_parse_u64(bytes_of(close + 2, (size_t)(end - close - 2)), &p.position))
        return false;
    struct bytes fingerprint = bytes_of(s.p, (size_t)(open - 1 - s.p));
    if (!bytes_eq(fingerprint, bytes_of(node_run_id(c->node), FINGERPRINT)))
        p.position = 0;
    *ret = p;
    return true;
}

/* ---- the command ---- */

struct scan_args {
    struct place from;
    bool begins;   /* cursor 0 */
    int only_slot; /* SLOT, or -1 */
    struct key_scan_options options;
};

static bool parse_option(struct call *c, int i, struct scan_args *a)
{
    if (arg_is(c, i, "SLOT") && i + 1 < c->argc) {
        if (a->only_slot < 0)
            return arg_slot(c, i + 1, &a->only_slot);
        reply_error(c, "ERR SLOT option can only be specified once");
        return false;
    }
    if (!key_scan_option(c, i, &a->options))
        return false;
    if (!a->options.filter.none)
        return true;
    struct bytes name = c->argv[i + 1];
    resp_errorf(c->w, "ERR unknown type name '%.*s'", (int)(name.n < 128 ? name.n : 128), name.p);
    return false;
}

static bool parse(struct call *c, struct scan_args *a)
{
    *a = (struct scan_args){ .only_slot = -1, .options.count = SCAN_COUNT_DEFAULT };
    a->begins = bytes_eq(c->argv[1], BYTES("0"));
    if (!a->begins && !cursor_read(c, &a->from)) {
        reply_error(c, "ERR Invalid cursor");
        return false;
    }
    for (int i = 2; i < c->argc; i += 2)
        if (!parse_option(c, i, a))
            return false;
    if (a->begins || a->only_slot < 0 || a->only_slot == (int)a->from.slot)
        return true;
    reply_error(c, "ERR Cursor slot mismatch with SLOT argument");
    return false;
}

/* Scans consecutive slots of this node. If the first slot is still being imported, stops after it. */
static struct place walk(struct call *c, const struct scan_args *a, struct key_scan_walk *s)
{
    const struct cluster *machine = cluster_of(c);
    struct place p = a->from;
    bool ours = slot_is_ours(machine, p.slot);
    const struct cluster_node *owner = cluster_owner(machine, p.slot);
    for (;;) {
        bool has_keys = db_slot_size(c->db, p.slot) > 0;
        p.position = has_keys ? db_scan_slot(c->db, p.slot, p.position, key_scan_visit, s) : 0;
        if (p.position == 0) {
            p.slot = a->only_slot < 0 ? p.slot + 1 : KEY_SLOTS;
            if (p.slot == KEY_SLOTS || !ours || cluster_owner(machine, p.slot) != owner)
                return p;
        }
        if (has_keys && !key_scan_may_continue(s))
            return p;
    }
}

/* Scans from the cursor if it is in the one slot of SLOT or MATCH, or if there is no such slot. Otherwise it only
 * returns the start of that slot, or the end. */
static struct place advance(struct call *c, struct scan_args *a, struct key_scan_walk *s)
{
    const struct place end = { .slot = KEY_SLOTS };
    int matching = key_scan_slot(&a->options.filter);
    if (matching >= 0 && a->only_slot >= 0 && matching != a->only_slot)
        return end;
    if (matching >= 0)
        a->only_slot = matching;
    if (a->begins || (int)a->from.slot < a->only_slot)
        return (struct place){ .slot = a->only_slot < 0 ? 0 : (unsigned)a->only_slot };
    return a->only_slot < 0 || (int)a->from.slot == a->only_slot ? walk(c, a, s) : end;
}

void cmd_clusterscan(struct call *c)
{
    struct scan_args a;
    if (!cluster_is_on(c) || !parse(c, &a))
        return;
    struct key_scan_walk s;
    key_scan_begin(&s, c, &a.options);
    struct place next = advance(c, &a, &s);
    key_scan_reply(c, &s, cursor_write(c, next));
}
