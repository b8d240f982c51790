/* The bus: any bytes are refused or decoded, what is decoded encodes to a frame that is read the same; and a machine
 * to which they come, from a stranger and from a node that it knows, goes on. */
#include "cluster/wire.h"

#include <stdlib.h>

#include "common/assert.h"
#include "common/stat.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Whatever figures come, they are in their ranges and are sent on the same. */
static void check_figures(struct bytes ext)
{
    size_t at = 0;
    struct wire_ext x, again;
    while (wire_ext_next(ext, &at, &x)) {
        if (x.type != WIRE_EXT_FIGURES)
            continue;
        const struct cluster_figures *f = &x.figures, *g = &again.figures;
        ASSERT(f->busy >= 0 && f->busy <= 1 && f->heaviest_share >= 0 && f->heaviest_share <= 1);
        ASSERT(f->replica_lag_ms >= -1 && f->heaviest_slot >= -1 && f->heaviest_slot < CLUSTER_SLOTS);
        char p[128];
        size_t start = 0;
        ASSERT(wire_ext_next(bytes_of(p, wire_ext_put(p, &x)), &start, &again));
        ASSERT(f->busy == g->busy && f->heaviest_share == g->heaviest_share && f->memory == g->memory);
        ASSERT(f->replica_lag_ms == g->replica_lag_ms && f->heaviest_slot == g->heaviest_slot);
    }
}

static void check_codec(struct bytes b)
{
    struct frame f, again;
    if (!wire_decode(b, &f))
        return;
    ASSERT(wire_size(&f) == b.n);
    char *p = malloc(b.n);
    ASSERT(p != NULL);
    wire_encode(&f, p);
    ASSERT(wire_decode(bytes_of(p, b.n), &again));
    ASSERT(again.type == f.type && again.count == f.count && again.current_epoch == f.current_epoch);
    for (size_t i = 0; i * WIRE_GOSSIP < f.gossip.n; i++) {
        struct gossip_entry e;
        if (wire_gossip_get(f.gossip, i, &e))
            ASSERT(strlen(e.ip) < CLUSTER_IP && wire_name_ok(e.name) && wire_text_ok(bytes_of_str(e.ip)));
    }
    check_figures(f.ext);
    free(p);
}

#define NODES                                                                                   \
    "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa 127.0.0.1:1@2 myself,master - 0 0 1 connected 0-99\n" \
    "d77938c03b65198bf42e3aa4527c6056578107f0 127.0.0.1:3@4 master - 0 0 2 connected 100-16383\n"     \
    "4e926fa3d00c8f064b4a5de51ac8609dc43acb05 127.0.0.1:5@6 master - 0 0 3 connected\n"               \
    "vars currentEpoch 3 lastVoteEpoch 0\n"

#define MAP                                                                                            \
    "vars ownershipMap 7,1,0"                                                                          \
    ";1111111111111111111111111111111111111111,aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa,5,1,0,0,0-99" \
    ";2222222222222222222222222222222222222222,d77938c03b65198bf42e3aa4527c6056578107f0,6,2,0,0,100-16383\n"

/* A short header is dropped unless a full one has named the link's sender. */
static void name_sender(struct cluster *c, struct cluster_event ev, struct cluster_actions *acts)
{
    static const uint8_t slots[WIRE_SLOTS];
    struct frame f = { .type = WIRE_PONG, .sender = "4e926fa3d00c8f064b4a5de51ac8609dc43acb05", .slots = slots };
    char bytes[WIRE_HEADER];
    wire_encode(&f, bytes);
    ev.packet.frame = bytes_of(bytes, sizeof(bytes));
    cluster_actions_clear(acts);
    cluster_step(c, &ev, acts);
}

/* The same bytes on every link: the one that we opened to each node, and an accepted one. */
static void check_machine(struct bytes b, struct bytes nodes, bool wants_map)
{
    struct cluster_config config = { .port = 1, .bus_port = 2, .node_timeout_ms = 1000 };
    config.allow_replica_migration = true;
    config.ownership_map = wants_map;
    struct cluster *c = cluster_new(&config, 1);
    struct cluster_actions acts;
    cluster_actions_init(&acts);
    const char *error;
    ASSERT(cluster_load(c, nodes, 1000, 1000, &error));
    struct cluster_event ev = { .kind = CLUSTER_LOADED, .now = 1000, .wall = 1000 };
    cluster_step(c, &ev, &acts);
    for (cluster_link_id id = 1; id <= 2; id++) {
        ev = (struct cluster_event){ .kind = CLUSTER_LINK_UP, .now = 1001, .wall = 1001, .link.id = id };
        cluster_actions_clear(&acts);
        cluster_step(c, &ev, &acts);
    }
    ev = (struct cluster_event){ .kind = CLUSTER_LINK_UP, .now = 1001, .wall = 1001 };
    ev.link.id = CLUSTER_LINK_ACCEPTED | 1;
    ev.link.peer_ip = ev.link.local_ip = "10.0.0.9";
    cluster_actions_clear(&acts);
    cluster_step(c, &ev, &acts);
    for (int k = 0; k < 6; k++) {
        ev = (struct cluster_event){ .kind = CLUSTER_PACKET, .now = 1002 + k * 100, .wall = 2000 };
        ev.packet.id = k % 3 ? (cluster_link_id)(k % 3) : CLUSTER_LINK_ACCEPTED | 1;
        ev.packet.frame = b;
        if (k >= 3 && b.n >= WIRE_SHORT_HEADER && wire_is_short(b))
            name_sender(c, ev, &acts);
        cluster_actions_clear(&acts);
        cluster_step(c, &ev, &acts);
    }
    ASSERT(wants_map || !cluster_map_version(c));
    struct buf text = BUF_INIT(1 << 24);
    cluster_write_nodes(c, false, &text);
    cluster_info(c, &(struct stat_out){ STAT_TO_INFO, &text });
    buf_done(&text);
    cluster_actions_done(&acts);
    cluster_free(c);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    char *p = malloc(size ? size : 1);
    ASSERT(p != NULL);
    if (size)
        memcpy(p, data, size);
    /* Mutations seldom keep the length right: mend it, so that they get further. */
    if (size >= 8) {
        memcpy(p, "RCmb", 4);
        for (int i = 0; i < 4; i++)
            p[4 + i] = (char)(size >> (24 - 8 * i));
    }
    check_codec(bytes_of(p, size));
    check_machine(bytes_of(p, size), BYTES(NODES), false);
    struct frame f;
    if (wire_decode(bytes_of(p, size), &f) && f.ownership) {
        check_machine(bytes_of(p, size), BYTES(NODES), true);
        check_machine(bytes_of(p, size), BYTES(NODES MAP), true);
    }
    free(p);
    return 0;
}
