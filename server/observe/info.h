/* INFO: sections of `name:value` lines, each written beside what it tells of, put together here.
 *
 * Names and order are Redis 7.2's (docs/protocols/clients.md); clients and tools parse them. Ours are added at the end
 * of their section (ouro_version, io_backend, io_backend_reason). */
#pragma once

#include "common/buf.h"
#include "common/bytes.h"
#include "server/base/info_line.h"

struct node;

/* Appends the sections named (default, all, everything; none = default). Unknown names give nothing. */
void info_build(struct node *, int n, const struct bytes *names, struct buf *);
void info_write_fd(struct node *, int fd); /* everything, and more, for the crash report */

void stats_reset_all(struct node *); /* CONFIG RESETSTAT: all counters of all parts */

/* Sections of info_node.c and info_stats.c. */
typedef void info_section_fn(struct node *, struct buf *);
info_section_fn info_server, info_clients, info_memory, info_persistence, info_replication, info_cpu, info_cluster,
    info_keyspace, info_stats, info_commandstats, info_errorstats, info_latencystats, info_debug;
