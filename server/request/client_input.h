/* How bytes become gathered requests, per client: between the loop's upcalls and dispatch. Used by client.c and
 * node.c. */
#pragma once

#include "server/clients/client.h"

void client_input(struct client *, struct bytes);          /* io_handler.input */
/* For a master's client: bytes of the stream, which stay where they are until the next run. */
void client_input_stream(struct client *, struct bytes);
void client_input_placed(struct client *, size_t n);       /* io_handler.input_placed */
/* Gives all further input to the handler. Requests that have already arrived do not run. */
struct conn *client_input_divert(struct client *, const struct conn_handler *);
/* Enforces client-query-buffer-limit on `waiting` bytes of unparsed input plus the requests that MULTI has queued.
 * Returns false after closing the client. Code that takes over a client's connection must call it, too. */
bool client_input_fits(struct client *, size_t waiting);
/* Runs everything that was gathered, then what was put off by it (held clients that were released, input behind a
 * request that had to run first), until nothing is left or the clients have yielded. io_handler.execute, and after
 * timers released clients. */
void clients_execute(struct clients *);
