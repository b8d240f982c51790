/* A node of a cluster for tests of server/: it owns all slots, and knows another master that has none and only
 * answers pings. */
#pragma once

#include <criterion/criterion.h>
#include <netinet/in.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>

#include "cluster/cluster.h"
#include "cluster/wire.h"
#include "tests/unit/server/node_harness.h"

#define ME    "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"
#define OTHER "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb"
#define FOO   "12182" /* the slot of foo */

static struct node_harness h;
static struct peer *p;
static char nodes_conf[64];
static int other_bus;
static uint16_t other_bus_port;
static pthread_t other_thread;

/* Once the other master has a slot, the node needs its answers for a majority, or else replies with CLUSTERDOWN. */
static void answer_pings(int fd)
{
    static const uint8_t none[WIRE_SLOTS];
    struct frame pong = { .type = WIRE_PONG, .sender = OTHER, .slots = none, .port = 1, .bus_port = other_bus_port,
                          .current_epoch = 2, .config_epoch = 2, .flags = CLUSTER_NODE_MASTER | CLUSTER_NODE_MYSELF };
    char out[WIRE_HEADER];
    struct {
        uint32_t signature, size;
        char rest[8 * WIRE_HEADER];
    } in;
    wire_encode(&pong, out);
    while (recv(fd, &in, 8, MSG_WAITALL) == 8 && ntohl(in.size) <= sizeof(in) &&
           recv(fd, in.rest, ntohl(in.size) - 8, MSG_WAITALL) > 0) {
        struct frame f;
        if (wire_decode(bytes_of((char *)&in, ntohl(in.size)), &f) && f.type == WIRE_PING)
            (void)send(fd, out, wire_size(&pong), MSG_NOSIGNAL);
    }
}

static void *run_other(void *unused)
{
    for (int fd; (fd = accept(other_bus, NULL, NULL)) >= 0; close(fd))
        answer_pings(fd);
    return unused;
}

static void start_other(void)
{
    struct sockaddr_in a = { .sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    socklen_t n = sizeof(a);
    other_bus = socket(AF_INET, SOCK_STREAM, 0);
    cr_assert(bind(other_bus, (struct sockaddr *)&a, n) == 0 && listen(other_bus, 16) == 0 &&
              getsockname(other_bus, (struct sockaddr *)&a, &n) == 0);
    other_bus_port = ntohs(a.sin_port);
    cr_assert_eq(pthread_create(&other_thread, NULL, run_other, NULL), 0);
}

static void start_in_cluster(void)
{
    static const char *words[] = { "--cluster-enabled", "yes", "--cluster-config-file", nodes_conf,
                                   "--cluster-node-timeout", "60000", NULL };
    start_other();
    snprintf(nodes_conf, sizeof(nodes_conf), "/tmp/ouro_nodes_%d.conf", (int)getpid());
    FILE *f = fopen(nodes_conf, "w");
    cr_assert_not_null(f);
    fprintf(f, ME " 127.0.0.1:7860@17860 myself,master - 0 0 1 connected 0-16383\n" OTHER
               " 127.0.0.1:1@%d master - 0 0 2 connected\nvars currentEpoch 2 lastVoteEpoch 0\n",
            other_bus_port);
    fclose(f);
    node_start(&h, words);
    p = node_dial(&h);
    while (!strstr(ask(p, "CLUSTER INFO"), "pong_received"))
        usleep(1000);
}

static void stop_in_cluster(void)
{
    peer_hang_up(p);
    node_stop(&h);
    shutdown(other_bus, SHUT_RDWR);
    pthread_join(other_thread, NULL);
    close(other_bus);
    unlink(nodes_conf);
}
