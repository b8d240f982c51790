/* What `ouro-slots status` has found out about a cluster. cmd_status.c collects it, and status_print.c prints it. */
#pragma once

#include "fleet.h"

enum health { HEALTH_OK, HEALTH_DEGRADED, HEALTH_DOWN };

struct status_row {
    struct member *node;
    double busy, lag_ms, lag_bytes; /* NAN if unknown */
    const char *state;              /* such as "ok", "syncing" or "unreachable" */
};

/* A problem, a running migration or a DOCTOR finding. */
struct status_note {
    char kind[16]; /* "outage", "problem", "migration", or a severity of DOCTOR */
    char id[40];   /* of a DOCTOR check; otherwise empty */
    char node[280], text[640], fix[320];
    int nodes; /* how many nodes report this finding; `node` is the first */
};

struct status {
    struct fleet *fleet;
    enum health health;
    struct status_row rows[FLEET_MAX]; /* each master, in slot order, followed by its replicas */
    int rows_n, shards, strong_shards, unavailable_slots;
    struct status_note *notes;
    int notes_n;
};

void status_print_text(const struct status *);
void status_print_json(const struct status *);
