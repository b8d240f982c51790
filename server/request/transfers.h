/* Transfers that a connection's buffers do not show, but that slow clients wait for too (dispatch_transfers.c). */
#pragma once

#include <stdbool.h>

struct dispatch;

/* A gateway link has sent or received one piece of a large request or reply. */
void dispatch_note_piece(struct dispatch *, bool is_last);
