/* What a slot handoff needs from transactions across shards. gateway/tx/ implements these functions, and
 * cluster/gateway/tx.h describes them. */
#pragma once

#include "common/buf.h"

struct node;

bool tx_driver_vacate(struct node *, const uint8_t *slots);
void tx_driver_export_ended(struct node *, struct buf *ret_records);
bool tx_driver_import_ended(struct node *, struct bytes records);
