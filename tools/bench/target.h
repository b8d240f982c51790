/* The server as the system sees it: who it is, how much CPU time it has used and how much memory it
 * holds. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#include "tools/bench/options.h"
#include "tools/client/remote.h"

struct target {
    int64_t pid;      /* 0 = not local, or it did not say */
    char version[64]; /* "redis 7.0.15", "ouro 0.1.0 (7.2.4)"; "?" unknown */
    char io[24];      /* multiplexing_api, "" unknown */
};

struct target_sample {
    bool ok;
    uint64_t cpu_ns;      /* of all threads, user and system */
    uint64_t main_cpu_ns; /* of the first thread; 0 if that is unknown */
    uint64_t rss_bytes;
};

/* Asks for INFO; o->pid overrides. It returns false only if the connection has failed. */
bool target_probe(struct target *, const struct options *, struct remote *);

void target_sample(const struct target *, struct target_sample *ret_sample);
