/* The node: its life and what its parts and administrative commands ask of the whole. The parts themselves are in
 * parts.h. Data commands include neither. */
#pragma once

#include <stdbool.h>

struct config;
struct node;
struct options;

/* Makes the parts and listens. Logs what fails; 0 or -errno. config and options must outlive the node. */
int node_new(struct config *, struct options *, int argc, char **argv, struct node **ret_node);
/* Loads what is on disk, answering already; calls `ready` (may be NULL) when it serves. Until shutdown; returns with
 * everything flushed: 0, or negative when the data could not be loaded. */
int node_run(struct node *, void (*ready)(void *ctx), void *ctx);
void node_free(struct node *);

/* 0: the process will end after this turn, nothing more is executed. 1: when replicas have everything, or no longer.
 * Negative: the data could not be saved. */
int node_shutdown(struct node *, unsigned flags /* enum shutdown_flags */);
bool node_shutdown_abort(struct node *); /* SHUTDOWN ABORT: false when none is under way */
void node_take_signals(struct node *);         /* this node is the one that node_request_shutdown_signal means */
void node_request_shutdown_signal(int signo); /* async-signal-safe */
void node_pause_cron(struct node *, bool);    /* DEBUG PAUSE-CRON */
