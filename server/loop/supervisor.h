/* The connection of a node to `ouro-slots serve`, if that has started it (see common/supervision.h). */
#pragma once

#include "common/bytes.h"
#include "common/supervision.h"

/* Call this once at startup. Returns 0, also without a supervisor, or -errno. */
int supervisor_attach(void);
/* Call this periodically. It sends SIGTERM to this node if the supervisor has died and no other one will adopt it. */
void supervisor_watch(void);
bool supervisor_is_gone(void); /* as of the last of those calls */
void supervisor_note_clean_exit(void);
struct supervised_node *supervisor_state(void); /* NULL without a supervisor */
int supervisor_nodes(void);    /* Returns the number of masters that share this host's memory, which is at least 1. */
int supervisor_gateways(void); /* the number of gateways in front of them */
bool supervisor_runs_gateway(void); /* This node is one of those. */
int supervisor_only_master(void);   /* Returns its port if there are gateways and exactly one master, or else 0. */
const char *supervisor_password(void); /* of SUPERVISION_USER, or "" */
bool supervisor_runs_node_at(const char *ip, int port);
int supervisor_gateway_number(const char *ip, int port); /* from 1, or 0 if no gateway of the supervisor is there */
struct supervised_node *supervisor_node(int index);      /* The gateways follow the masters. */
void supervisor_protect_bus(void);                       /* This node's bus would be open to other hosts. */
const char *supervisor_bus_secret(void);                 /* "" until some node has called that, or if it has none */
/* If this field of INFO counts channels or patterns behind gateways, returns the distinct ones of all nodes, or -1. */
int64_t supervisor_count_names(struct bytes field);
void supervisor_set_stopping(bool); /* If this master then exits cleanly, the whole cluster stops. */
void supervisor_wake(void);
bool supervisor_has_checkpoint(void);
int supervisor_withdraw_checkpoint(void); /* 0 or -errno */
