/* Key lists and slot tables, in any of the forms that sheet.h reads. Both functions return false with the reason in the
 * report. */
#pragma once

#include "sheet.h"
#include "tags.h"
#include "tools/slots/model.h"

/* One key per row, optionally with bytes and operations; or the output of KEYS or SCAN as redis-cli prints it.
 * ret_has_memory, ret_has_ops: whether any row had that column. */
bool keyfile_read(FILE *, const struct sheet_options *, struct tags *, struct slot_map *, bool *ret_has_memory,
                  bool *ret_has_ops, struct sheet_report *);
/* One slot per row: slot, owner, keys, bytes, cpu, ops. An owner is any word, or "-" for none. "#" begins a comment. */
bool slotfile_read(FILE *, const struct sheet_options *, struct slot_map *, struct sheet_report *);
