/* Detects the progress of loads and full syncs, so that --wait limits silence and not the size of the data. */
#include "fleet.h"

void member_note_work(struct member *m)
{
    const char *info = m->info ? m->info : "";
    bool loads = info_is(info, "loading", "1") || info_is(info, "async_loading", "1");
    bool syncs = info_is(info, "master_sync_in_progress", "1");
    double loaded = loads ? info_number(info, "loading_loaded_bytes") : 0;
    double saved = info_number(info, "current_save_keys_processed");
    m->work[WORK_LOAD] = syncs ? 0 : loaded;
    /* The commands of an append-only file have no counter. */
    m->work[WORK_LOAD_MEMORY] = loads && !syncs ? info_number(info, "used_memory") : 0;
    m->work[WORK_SYNC_SAVE] = strstr(info, "state=wait_bgsave") ? saved : 0;
    m->work[WORK_SYNC_TRANSFER] = syncs ? info_number(info, "master_sync_read_bytes") : 0;
    m->work[WORK_SYNC_LOAD] = syncs ? loaded : 0;
    m->work[WORK_SAVE] = 0; /* Only a backup waits for ordinary snapshots, and sets this. */
}

bool fleet_work_advances(const struct fleet *f, struct work_watch *w)
{
    bool advances = false;
    for (int i = 0; i < f->n; i++) {
        for (int kind = 0; kind < WORK_KINDS; kind++) {
            if (f->members[i]->work[kind] <= w->highest[i][kind])
                continue;
            w->highest[i][kind] = f->members[i]->work[kind];
            advances = true;
        }
    }
    return advances;
}
