/* The server's side of the messages that it exchanges with Ouro Sentinels on the hello channel. */
#pragma once

#include "replication/repl.h"

struct call;
struct node;

/* Call for PUBLISH. Returns true for a message of common/restart.h, and in strong mode for a witness message. It has
 * been consumed then, and must reach neither subscribers nor replicas. */
bool hello_channel_take(struct call *);
void hello_channel_ask(struct node *, const struct repl_action *); /* performs REPL_WITNESS_ASK */
/* Call this once, at startup. Returns true if an Ouro Sentinel monitored the previous process on this port. */
bool hello_channel_was_watched(struct node *);
