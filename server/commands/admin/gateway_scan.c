/* The part of the gateway's SCAN that parses options and walks the keys (see gateway/classes/upcalls.h). */
#include "server/gateway/classes/upcalls.h"

#include "common/keyslot.h"
#include "common/num.h"
#include "common/sizes.h"
#include "server/commands/data/cursor.h"
#include "server/commands/data/scan.h"
#include "server/keyspace/bulk.h"

enum {
    TABLE_POSITION_BITS = 48, /* see table_scan */
    POSITIONS = 1 << GATEWAY_CURSOR_POSITION_BITS,
    FINGERPRINTS = 1 << (GATEWAY_CURSOR_SLOT_SHIFT - GATEWAY_CURSOR_POSITION_BITS),
    POSITION_UNIT = 1 << (TABLE_POSITION_BITS - GATEWAY_CURSOR_POSITION_BITS),
};

static bool parse_options(struct call *c, struct key_scan_options *o)
{
    *o = (struct key_scan_options){ .count = SCAN_COUNT_DEFAULT };
    for (int i = 2; i < c->argc; i += 2)
        if (!key_scan_option(c, i, o))
            return false;
    return true;
}

bool gateway_scan_parse(struct call *c, struct gateway_scan *ret)
{
    struct key_scan_options o;
    uint64_t cursor;
    if (!cursor_parse(c->argv[1], &cursor)) {
        reply_error(c, "ERR invalid cursor");
        return false;
    }
    if (!parse_options(c, &o))
        return false;
    cursor = gateway_cursor_from_client(cursor);
    int only = key_scan_slot(&o.filter);
    uint64_t start = only < 0 ? 0 : (uint64_t)only << GATEWAY_CURSOR_SLOT_SHIFT;
    *ret = (struct gateway_scan){ cursor > start ? cursor : start, o.count, only < 0 ? KEY_SLOTS : (unsigned)only + 1 };
    return true;
}

void gateway_scan_run(struct call *c, const struct gateway_scan *range)
{
    struct key_scan_options o;
    if (!parse_options(c, &o))
        return;
    o.count = range->count > range->grown_count ? range->count : range->grown_count;
    uint64_t fingerprint = hash_bytes(BYTES("cursor")) % FINGERPRINTS, position = 0;
    unsigned slot = (unsigned)(range->cursor >> GATEWAY_CURSOR_SLOT_SHIFT);
    if (range->cursor / POSITIONS % FINGERPRINTS == fingerprint)
        position = range->cursor % POSITIONS * POSITION_UNIT;
    struct key_scan_walk walk;
    key_scan_begin(&walk, c, &o);
    bool more = true;
    while (slot < range->end_slot && (more || !cursor_can_hold(position))) {
        bool has_keys = db_slot_size(c->db, slot) > 0;
        position = has_keys ? db_scan_slot(c->db, slot, position, key_scan_visit, &walk) : 0;
        if (position == 0)
            slot = has_keys ? slot + 1 : (unsigned)least(db_next_slot(c->db, slot), range->end_slot);
        more = !has_keys || (key_scan_may_continue(&walk) && (walk.seen < range->count || walk.n < range->matches));
    }
    uint64_t cursor = ((uint64_t)slot * FINGERPRINTS + fingerprint) * POSITIONS + position / POSITION_UNIT;
    if (range->for_client)
        cursor = gateway_cursor_to_client(cursor, range->end_slot);
    else
        reply_int(c, more ? (int64_t)(o.count - walk.seen) : 0);
    char text[NUM_I64_MAX];
    key_scan_reply(c, &walk, bytes_of(text, num_format_u64(text, cursor)));
}
