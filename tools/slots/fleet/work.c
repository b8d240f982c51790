/* Detects the progress of loads, syncs and migrations, so that --wait limits silence and not the size of the data. */
#include "fleet.h"

/* Returns true if it has changed a value. */
static bool raise_to(double highest[WORK_KINDS], const double work[WORK_KINDS])
{
    bool raised = false;
    for (int kind = 0; kind < WORK_KINDS; kind++) {
        raised |= work[kind] > highest[kind];
        highest[kind] = work[kind] > highest[kind] ? work[kind] : highest[kind];
    }
    return raised;
}

/* A replica's offset counts only until it knows its lag. After that the lag must shrink, because the offset of a
 * replica that never catches up also keeps growing. */
static void note_catching_up(struct member *m, const char *info)
{
    bool is_behind = info_is(info, "master_caught_up", "0") && info_is(info, "master_link_status", "up");
    double lag_ms = info_number(info, "slave_lag_ms");
    m->work[WORK_CATCH_UP_OFFSET] = is_behind && lag_ms < 0 ? info_number(info, "slave_repl_offset") : 0;
    m->work[WORK_CATCH_UP_LAG] = is_behind && lag_ms > 0 ? 1 / lag_ms : 0;
}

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
    note_catching_up(m, info);
    /* The target of a migration saves the copy. A backup also waits for snapshots, and sets this itself. */
    m->work[WORK_SAVE] = m->migrated > 0 ? saved : 0;
    m->work[WORK_MIGRATION] = m->migrated;
    m->migrated = 0;
    (void)raise_to(m->fleet->work, m->work);
}

bool fleet_work_advances(const struct fleet *f, struct work_watch *w)
{
    bool advances = raise_to(w->of_fleet, f->work);
    for (int i = 0; i < f->n; i++)
        advances |= raise_to(w->of_members[i], f->members[i]->work);
    return advances;
}

double member_silence(const struct member *m, struct member_watch *w)
{
    double now = progress_now();
    if (raise_to(w->highest, m->work) || w->advanced_at == 0)
        w->advanced_at = now;
    return now - w->advanced_at;
}
