/* What the command line asked for. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#include "tools/bench/keys.h"
#include "tools/cli/connection.h"

#define OPTIONS_COMMANDS_MAX 32
#define OPTIONS_CONNECTIONS_MAX 60000
#define OPTIONS_PIPELINE_MAX 10000
#define OPTIONS_VALUE_MAX (64u << 20) /* bytes */

enum engine_kind {
    ENGINE_AUTO,
    ENGINE_URING,
    ENGINE_EPOLL,
};

enum plot { PLOT_ON_TERMINAL, PLOT_ALWAYS, PLOT_NEVER };

struct options {
    /* the server */
    struct connection_options server;
    const char *socket; /* path of a unix socket, or NULL */
    bool resp3;
    struct tls_side *side; /* with --tls; main() loads it */
    int pid; /* 0 = ask the server when it is local */

    /* the load */
    uint32_t connections, pipeline;
    const char *mix;                            /* "get:90,set:10", or NULL */
    const char *commands[OPTIONS_COMMANDS_MAX]; /* from --command */
    uint32_t commands_n;
    bool load, idle;
    bool in_order; /* `pipeline` is then a multiple of `commands_n`. */
    enum distribution dist;
    double zipf_exponent;
    uint64_t keyspace, fields;
    uint32_t key_size;      /* bytes, prefix and digits */
    const char *key_prefix; /* of strings and of __key__ in --command */
    uint32_t value_min, value_max;
    uint64_t ttl_seconds; /* 0 = none */
    double rate;          /* requests a second, 0 = as fast as the replies come */
    bool poisson, spin;
    uint32_t wait_replicas; /* if not 0, the last request of each pipeline is a WAIT, which `pipeline` includes */

    /* how long */
    double duration, warmup; /* seconds */
    uint64_t requests;       /* 0 = until the duration is over */

    /* the rest */
    enum engine_kind engine;
    uint64_t seed;
    bool json;
    const char *svg; /* path, or NULL */
    int plot;        /* enum plot */
};

/* Reads the command line. Returns -1 to go on, else the exit status (help, or a mistake that has
 * been told). */
int options_parse(struct options *ret_options, int argc, char **argv);
