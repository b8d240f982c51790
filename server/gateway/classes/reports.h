/* What this gateway knows about the nodes without slots. A *report* is such a node's last reply to an INFO request for
 * its clients. The same request shows whether the node answers at all.
 *
 * A node can have a second report, `with_users`, which adds the sections of merge_info_covers_users. Those are
 * expensive if there are many users, so only an INFO that shows them asks for it. */
#pragma once

#include "server/gateway/classes/inner.h"

/* Both send their requests on behalf of the client, unless one is in flight. They may outlive the client. */
void reports_ask(struct client *, bool with_users);     /* all nodes without slots */
void report_lagging(struct client *, const char *node); /* that has just been waited for in vain */

/* The node has left a request unanswered for REPLICA_PATIENCE_MS, and has not answered since. */
bool report_is_overdue(const struct gateway_classes *, const char *node);
/* Whether a report is on its way and worth waiting for. The waits in `awaiting_reports` are woken when that ends. */
bool reports_are_expected(const struct gateway_classes *);
/* Writes the recent reports, which are at most as many as the nodes, and returns their number. They are borrowed. */
size_t reports_collect(const struct gateway_classes *, bool with_users, struct bytes *ret_replies);

void reports_expire(struct gateway_classes *); /* after the nodes have reset their statistics */
void reports_tick(struct gateway_classes *);
void reports_free(struct gateway_classes *);
