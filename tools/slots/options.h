/* The command line of ouro-slots. */
#pragma once

#include "model.h"
#include "sheet.h"
#include "tools/cli/connection.h"

#define NODES_MAX 1000

struct options {
    const char *command; /* "analyse", "plan", "run", "create" */
    const char *nodes[NODES_MAX]; /* of create: HOST:PORT */
    int nodes_n, replicas, wait_s;
    const char *what;    /* a file, or HOST:PORT */
    bool live;           /* it is HOST:PORT */
    struct connection_options server;
    char address[280]; /* holds `what` when options named the server */
    struct sheet_options input; /* how to read `what` if it is a file */
    enum metric by;
    bool by_given, json, map, no_color, dry_run;
    int top, sample, batch, timeout_ms;
    int slot; /* of which alone the tags are wanted; -1: of all */
    int masters[16], masters_n;
    double within, over_s, keys_per_second;
    const char *svg, *out;
};

/* 0: go on; else print nothing more and exit with what is in ret_exit. */
int options_parse(int argc, char **argv, struct options *, int *ret_exit);
