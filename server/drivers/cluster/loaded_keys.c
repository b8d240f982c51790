/* See loaded_keys.h. */
#include "server/drivers/cluster/loaded_keys.h"

#include "cluster/migration/migration.h"
#include "server/base/parts.h"
#include "server/disk/stray_keys.h"
#include "server/keyspace/slots.h"

static void set_slot(uint8_t *slots, unsigned slot, bool on)
{
    uint8_t bit = (uint8_t)(1U << slot % 8);
    slots[slot / 8] = on ? slots[slot / 8] | bit : slots[slot / 8] & (uint8_t)~bit;
}

/* The source of an unfinished job still has those keys. */
void loaded_keys_init(struct loaded_keys *k, const struct cluster *machine, const uint8_t *slots_with_keys)
{
    for (unsigned slot = 0; slot < CLUSTER_SLOTS; slot++) {
        bool is_partial = migration_of_slot(machine, slot) && cluster_importing_from(machine, slot);
        set_slot(k->slots, slot, cluster_serves(slots_with_keys, slot) && !is_partial);
    }
    k->any = true;
}

void loaded_keys_update(struct loaded_keys *k, const struct cluster *machine)
{
    bool is_replica = k->any && cluster_is_replica(machine);
    if (!is_replica && (!k->any || !cluster_may_coordinate(machine) || cluster_holds_back(machine)))
        return;
    k->any = false;
    for (unsigned first = 0; first < CLUSTER_SLOTS; first += 8) {
        for (unsigned slot = first; k->slots[first / 8] && slot < first + 8; slot++)
            if (is_replica || cluster_owner(machine, slot) == cluster_myself(machine))
                set_slot(k->slots, slot, false);
        k->any |= k->slots[first / 8] != 0;
    }
}

bool loaded_keys_copy(struct loaded_keys *k, struct node *node, const uint8_t *slots, bool all)
{
    uint8_t chosen[CLUSTER_SLOTS / 8] = { 0 };
    bool found = false;
    for (unsigned slot = 0; (k->any || all) && slot < CLUSTER_SLOTS; slot++)
        if (cluster_serves(slots, slot) && (all || cluster_serves(k->slots, slot)) &&
            ks_slot_size(node_keyspace(node), slot)) {
            set_slot(chosen, slot, true);
            found = true;
        }
    if (found && !stray_keys_save_slots(node, chosen))
        return false;
    for (size_t i = 0; k->any && i < sizeof(chosen); i++)
        k->slots[i] &= (uint8_t)~slots[i];
    return true;
}

bool loaded_keys_copy_strays(struct loaded_keys *k, struct node *node, const struct cluster *machine)
{
    uint8_t stray[CLUSTER_SLOTS / 8] = { 0 };
    for (unsigned slot = 0; slot < CLUSTER_SLOTS; slot++) {
        const struct cluster_node *owner = cluster_owner(machine, slot);
        set_slot(stray, slot, owner && owner != cluster_myself(machine) && !cluster_importing_from(machine, slot));
    }
    return loaded_keys_copy(k, node, stray, false);
}
