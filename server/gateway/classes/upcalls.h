/* What SCAN on the gateway needs from the command handlers (commands/admin/gateway_scan.c). */
#pragma once

#include "server/base/call.h"

/* A cursor has 53 bits: the slot, a fingerprint of the owner's process, and a position in the slot's table. */
enum { GATEWAY_CURSOR_POSITION_BITS = 27, GATEWAY_CURSOR_SLOT_SHIFT = GATEWAY_CURSOR_POSITION_BITS + 12 };

struct gateway_scan {
    uint64_t cursor;
    uint64_t count;    /* keys to visit */
    unsigned end_slot; /* the first slot that must not be visited */
};

/* Parses a SCAN request. A pattern with a hash tag narrows the slots. Returns false after an error reply. */
bool gateway_scan_parse(struct call *, struct gateway_scan *ret);
/* Scans the local keys with the request's filters. It replies with what is left of `count`, and then as SCAN does,
 * except that the last cursor is the start of `end_slot`. */
void gateway_scan_run(struct call *, const struct gateway_scan *);
