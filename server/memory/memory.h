/* What the node's memory is used for: one account for INFO memory, MEMORY STATS and eviction. All in bytes. */
#pragma once

#include "common/memory/alloc.h"

struct node;

/* Buffers of replication and the append-only file. */
struct memory_buffers {
    size_t backlog;  /* of the replication stream, up to repl-backlog-size */
    size_t replicas; /* of the stream beyond that, for slow replicas */
    size_t aof;      /* not written to the file yet */
};
struct memory_buffers memory_buffers(struct node *);
/* mem_not_counted_for_evict: buffers that evicting keys would only let grow, and what is about to be freed. */
size_t memory_not_counted(struct node *);
size_t memory_counted(struct node *); /* the rest of used_memory, which maxmemory limits */

/* What is not data. */
struct memory_overheads {
    struct memory_buffers buffers;
    size_t startup;          /* what an empty server uses */
    size_t clients;          /* mem_clients_normal */
    size_t replicas;         /* mem_clients_slaves: their clients and buffers.replicas */
    size_t cluster_links;
    size_t scripts, functions; /* with what their engines took since the start */
    size_t tables;           /* hash tables of all databases */
    size_t idle_output;      /* blocks kept for the next replies */
    size_t total;
};

struct memory_figures {
    size_t used, rss, peak;
    struct memory_overheads overheads;
    size_t dataset;
    uint64_t keys;
    double dataset_perc, peak_perc;
    struct mem_stats allocator; /* of the general allocator and the slabs together */
};
struct memory_figures memory_figures(struct node *);
double memory_ratio(size_t a, size_t b); /* a / b, 0 when b is 0 */
