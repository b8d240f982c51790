/* The witness file of a simulated Sentinel or cluster node, modeled on server/disk/witness_file.c. */
#pragma once

#include "common/witness.h"
#include "tests/sim/world.h"

struct witness_disk {
    struct buf file; /* empty if there is none */
    bool revoked;    /* the last save has failed */
    uint64_t id;     /* that the witness had after its last step */
};

static inline void witness_disk_flush(struct witness_disk *d, struct world *w, struct witness *witness)
{
    if (!witness->unsaved)
        return;
    d->file.max = BUF_UNLIMITED;
    d->id = witness->id;
    d->revoked = witness->n && world_chance(w, 10);
    if (!d->revoked)
        witness_format(witness, &d->file);
    witness_saved(witness, d->revoked ? WITNESS_NOT_SAVED : WITNESS_SAVED);
}

static inline void witness_disk_load(const struct witness_disk *d, struct world *w, struct witness *witness)
{
    if (d->file.n && !witness_restore(witness, buf_bytes(&d->file), d->revoked))
        world_fail(w, "bad-config-file", "a witness cannot read its file");
    if (d->id && !d->revoked && witness->id != d->id)
        world_fail(w, "witness-forgets", "a witness has lost its ID in a restart");
}
