/* An operator edits the slots in nodes.conf (cluster/ownership/edits.c). */
#include "cluster/machine.h"
#include "tests/unit/cluster/world.h"

#define TIMEOUT ((msec_t)2000)
enum { PARTS = 6, NODES = 6, MASTERS = 3 };

/* At first, each master has two consecutive parts of the slots. */
struct plan {
    int owners[PARTS];
    unsigned deleted; /* a bit for each node whose line is removed */
    bool drops_shard_ids;
};

static const struct plan unchanged = { { 0, 0, 1, 1, 2, 2 } }, swapped = { { 1, 1, 0, 0, 2, 2 } };

static unsigned first_slot(int part)
{
    return (unsigned)(CLUSTER_SLOTS * part / PARTS);
}

static bool has_slots(const struct plan *p, int node)
{
    for (int part = 0; part < PARTS; part++)
        if (p->owners[part] == node)
            return true;
    return false;
}

/* A node without slots replicates the other node of its shard if that has some. */
static void write_line(const struct plan *p, int node, bool is_myself, struct buf *b)
{
    char name[CLUSTER_NAME + 1], shard[CLUSTER_NAME + 1], master[CLUSTER_NAME + 1];
    int partner = (node + MASTERS) % NODES;
    bool is_replica = !has_slots(p, node) && (has_slots(p, partner) || partner < node) && !(p->deleted >> partner & 1);
    cworld_name(node, name);
    cworld_name(node % MASTERS, shard);
    cworld_name(partner, master);
    (void)buf_printf(b, "%s 127.0.0.1:%d@%d", name, 7000 + node, 17000 + node);
    if (!p->drops_shard_ids)
        (void)buf_printf(b, ",,shard-id=%s", shard);
    (void)buf_printf(b, " %s%s %s 0 0 %d connected", is_myself ? "myself," : "", is_replica ? "slave" : "master",
                     is_replica ? master : "-", (node % MASTERS) + 1);
    for (int part = 0; part < PARTS; part++)
        if (p->owners[part] == node)
            (void)buf_printf(b, " %u-%u", first_slot(part), first_slot(part + 1) - 1);
    (void)buf_append_char(b, '\n');
}

static void edit(int node, const struct plan *p)
{
    struct buf *disk = &w.nodes[node].disk, text = BUF_INIT(BUF_UNLIMITED);
    for (int i = 0; i < NODES; i++)
        if (!(p->deleted >> i & 1))
            write_line(p, i, i == node, &text);
    (void)buf_append_str(&text, strstr(buf_cstr(disk), "vars "));
    buf_done(disk);
    *disk = text;
}

/* Returns the cluster ID of the map. */
static uint64_t found(uint64_t seed)
{
    make_world(NODES, MASTERS, seed, TIMEOUT);
    for (int i = 0; i < NODES; i++)
        cworld_set_support(&w, i, true);
    cr_assert(cworld_run_until(&w, cworld_has_map, 5 * TIMEOUT));
    cworld_run_for(&w, TIMEOUT);
    w.big = true; /* An edit gives a slot a second owner in the same epoch. */
    return w.nodes[0].m->ownership.map->id;
}

/* With an `id` of 0, the map may have ended. */
static void expect(const struct plan *p, uint64_t id, uint64_t seed)
{
    cworld_run_for(&w, 8 * TIMEOUT);
    cr_assert_null(w.broken, "seed %d: %s", (int)seed, w.broken);
    for (int i = 0; i < NODES; i++) {
        const struct cluster *c = w.nodes[i].m;
        for (int part = 0; c && part < PARTS; part++)
            cr_assert_eq(cworld_owner(&w, i, first_slot(part)), p->owners[part], "seed %d, node %d", (int)seed, i);
        cr_assert(!c || (c->confirmed && !c->ownership.edited), "seed %d, node %d", (int)seed, i);
        cr_assert(!c || !id || (c->ownership.live && c->ownership.map->id == id), "seed %d, node %d", (int)seed, i);
    }
    done();
}

Test(edits, the_same_edit_in_all_files_becomes_a_version_of_the_map)
{
    for (uint64_t seed = 1; seed <= 40; seed++) {
        uint64_t id = found(seed);
        unsigned dead = (unsigned)prng_below(&w.rng, (1 << NODES) - 1);
        struct plan p = { .deleted = seed % 2 ? dead : 0, .drops_shard_ids = seed % 3 == 0 };
        for (int part = 0; part < PARTS; part++)
            do
                p.owners[part] = (int)prng_below(&w.rng, NODES);
            while (dead >> p.owners[part] & 1);
        for (int i = 0; i < NODES; i++) {
            cworld_kill(&w, i);
            w.nodes[i].repl.heard = 0;
        }
        w.save_us = seed % 5 ? w.save_us : 200000;
        for (int i = 0, node = (int)prng_below(&w.rng, NODES); i < NODES; i++, node = (node + 1) % NODES) {
            if (dead >> node & 1)
                continue;
            edit(node, &p);
            cworld_start(&w, node);
            cworld_run_for(&w, (msec_t)prng_below(&w.rng, seed % 4 ? 20 : 2 * TIMEOUT));
        }
        expect(&p, seed % 4 ? id : 0, seed);
    }
}

static void stop_all(void)
{
    for (int i = 0; i < NODES; i++)
        cworld_kill(&w, i);
}

Test(edits, an_edit_about_other_masters_does_not_change_their_slots)
{
    (void)found(1);
    stop_all();
    edit(2, &swapped);
    for (int i = MASTERS; i-- > 0;) {
        cworld_start(&w, i);
        cworld_run_for(&w, TIMEOUT / 2);
    }
    cworld_run_for(&w, 5 * TIMEOUT);
    for (int part = 0; part < PARTS; part++)
        cr_assert_eq(cworld_owner(&w, unchanged.owners[part], first_slot(part)), unchanged.owners[part]);
    done();
}

Test(edits, each_replica_can_be_promoted_in_its_own_file)
{
    (void)found(1);
    stop_all();
    for (int node = MASTERS; node < NODES; node++) {
        struct plan p = unchanged;
        p.deleted = (1 << MASTERS) - 1;
        for (int part = 0; part < PARTS; part++)
            p.owners[part] = p.owners[part] == node - MASTERS ? node : p.owners[part];
        edit(node, &p);
        cworld_start(&w, node);
        cworld_run_for(&w, TIMEOUT / 2);
    }
    expect(&(struct plan){ { 3, 3, 4, 4, 5, 5 } }, 0, 1);
}

Test(edits, an_edit_does_not_undo_the_failover_of_another_shard)
{
    uint64_t id = found(1);
    cworld_kill(&w, 3);
    cworld_kill(&w, 2);
    cworld_run_for(&w, 3 * TIMEOUT);
    cworld_kill(&w, 0);
    edit(3, &(struct plan){ { 3, 3, 1, 1, 2, 2 } });
    cworld_start(&w, 3);
    expect(&(struct plan){ { 3, 3, 1, 1, 5, 5 } }, id, 1);
}
