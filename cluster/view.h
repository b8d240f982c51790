/* A node's view is its CLUSTER NODES text without what is particular to that node: the flag "myself", handshakes, ping
 * times, link states, the epochs of replicas and the marks of open slots. Nodes that agree have the same view.
 *
 * The server and ouro-slots both compute the digest from the text. If their versions ever disagree, the tool only reads
 * more. */
#pragma once

#include "common/buf.h"

/* Appends the view in the format of CLUSTER NODES, with all links disconnected. It omits the node `except_id`, which
 * may be NULL. */
void view_write(const char *nodes, const char *except_id, struct buf *to);
uint64_t view_digest(const char *nodes); /* It does not depend on the order of the lines. */
