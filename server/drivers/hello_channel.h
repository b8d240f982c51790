/* The server's side of the witness messages that it exchanges with Sentinels on the hello channel in strong mode. */
#pragma once

#include "replication/repl.h"

struct call;
struct node;

/* Call for PUBLISH. Returns true if strong mode is on and the message was a witness message. It has been consumed
 * then, and must reach neither subscribers nor replicas. */
bool hello_channel_take(struct call *);
void hello_channel_ask(struct node *, const struct repl_action *); /* performs REPL_WITNESS_ASK */
