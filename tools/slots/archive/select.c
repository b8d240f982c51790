/* Turns an archive into the files of an ordinary backup (see continuous_add in transfer/archive.h). */
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>

#include "catalog.h"
#include "common/memory/alloc.h"
#include "tools/slots/transfer/entries.h"

enum { AHEAD_FILES = 3, AHEAD_BYTES = 64 << 20, SAME_ACCIDENT_MS = 600 * 1000 };

/* A flush, with the shard as the next point lists it, or a restart without data, with the shard before it. */
struct flush_mark {
    struct shard shard;
    int64_t time_ms;
    const struct history *successor; /* NULL for a flush */
};

struct selection {
    struct archive *a;
    struct catalog *c;
    int64_t until_ms; /* 0 selects the newest point. */
    struct choice choice;
    struct place wanted;
    bool has_damage; /* A file has turned out to be damaged, so the choice must be made again. */
    bool uses_older_base;
    struct buf flushes;
    struct keyset former_slots; /* by replication ID, as of the previous point */
    struct restarts restarts;
};

/* A base and the logs that follow it, as one file. */
struct chain {
    struct selection *s;
    struct piece {
        struct stored *file;
        uint64_t skip, end; /* in the file, and in the chain */
    } * pieces;
    size_t n, open;
    int fd;                          /* of the piece `open` */
    struct history *history;         /* at its end */
    int64_t shift;                   /* from a position in the chain to its replication offset */
    const struct flush_mark **marks; /* the oldest is last */
    size_t marks_n;
};

/* ---- Chains ---- */

static ssize_t chain_read(void *context, void *to, size_t size, uint64_t at)
{
    struct chain *chain = context;
    size_t i = at && chain->open && at >= chain->pieces[chain->open - 1].end ? chain->open : 0;
    while (i < chain->n && at >= chain->pieces[i].end)
        i++;
    if (chain->fd >= 0 && i != chain->open) {
        (void)close(chain->fd);
        chain->fd = -1;
    }
    if (i == chain->n)
        return 0;
    const struct piece *p = &chain->pieces[chain->open = i];
    if (chain->fd < 0 && (chain->fd = stored_open(chain->s->c, p->file)) < 0)
        return -errno;
    ssize_t n =
        pread(chain->fd, to, size < p->end - at ? size : p->end - at, (off_t)(at - (i ? p[-1].end : 0) + p->skip));
    return n > 0 ? n : n < 0 ? -errno : -EIO;
}

static void chain_close(void *context)
{
    struct chain *chain = context;
    if (chain->fd >= 0)
        (void)close(chain->fd);
    chain->fd = -1;
}

static bool has_renames(const struct chain *chain)
{
    for (const struct history *h = chain->history; !h->renames.n; h = h->parent)
        if (h == chain->pieces[0].file->history)
            return false;
    return true;
}

/* Each history comes from one process, and so has one set of names. */
static struct bytes chain_original_name(void *context, struct bytes name, uint64_t position)
{
    const struct chain *chain = context;
    int64_t end = 0;
    const struct history *h =
        history_at(chain->history, chain->pieces[0].file->history, (int64_t)position + chain->shift, &end);
    const struct keyset_item *item = keyset_find(&h->renames, 0, name);
    return item ? item->text : name;
}

static bool add_piece(struct chain *chain, struct stored *file, uint64_t skip, uint64_t size)
{
    struct selection *s = chain->s;
    char path[PATH_MAX];
    progress_waiting("checking the files of the archive");
    if (!fleet_continues(s->a->f))
        return false;
    if (!stored_verify(s->c, file)) {
        progress_warn("%s is damaged", stored_path(s->c, file, path));
        s->has_damage = true;
        return false;
    }
    if ((chain->n & (chain->n - 1)) == 0) {
        struct piece *more = arena_array(&s->a->arena, 2 * chain->n + 1, sizeof(*more));
        chain->pieces = chain->n ? memcpy(more, chain->pieces, chain->n * sizeof(*more)) : more;
    }
    chain->pieces[chain->n] = (struct piece){ file, skip, size + (chain->n ? chain->pieces[chain->n - 1].end : 0) };
    chain->n++;
    return true;
}

/* The chain goes on a little after `at`, because the transactions that are running there have to be completed. */
static struct chain *chain_new(struct selection *s, struct history *h, struct stored *base, int64_t at)
{
    struct chain *chain = arena_zalloc(&s->a->arena, sizeof(*chain));
    *chain = (struct chain){ s, .fd = -1, .history = h, .shift = base->first - (int64_t)base->size };
    if (!add_piece(chain, base, 0, base->size))
        return NULL;
    int ahead = 0;
    for (int64_t offset = base->first, end; offset < at + AHEAD_BYTES && ahead < AHEAD_FILES; offset = end) {
        end = at + AHEAD_BYTES;
        struct stored *log = history_log(history_at(h, base->history, offset, &end), offset);
        if (!log)
            break;
        end = log->end < end ? log->end : end;
        ahead += end > at;
        if (!add_piece(chain, log, (uint64_t)(offset - log->first), (uint64_t)(end - offset)))
            return NULL;
    }
    return chain;
}

static bool add_chain(struct selection *s, struct chain *chain, const struct shard *shard, struct stream_file *file)
{
    file->name = arena_printf(&s->a->arena, "the archive of %s", shard->address).p;
    file->read = chain_read;
    file->close = chain_close;
    file->original_name = has_renames(chain) ? chain_original_name : NULL;
    file->context = chain;
    file->base_size = chain->pieces[0].end;
    file->size = chain->pieces[chain->n - 1].end;
    file->limit = (uint64_t)(shard->limit - chain->shift);
    file->at = (uint64_t)(shard->at - chain->shift);
    return aof_add_stream(s->a, file);
}

static void describe_last_file(struct archive *a, const struct shard *shard)
{
    struct archive_file *file = a->files[a->n - 1];
    file->origin = arena_printf(&a->arena, "%s", shard->address).p;
    (void)keyset_add(&a->identity, 0, bytes_of_str(shard->history->id));
    (void)keyset_add(&a->identity, 0, bytes_of_str(shard->node));
    (void)keyset_add(&a->identity, 0, bytes_of_str(shard->address));
    memset(file->claims, CLAIM_NONE, SLOTS);
    (void)slot_ranges_parse(shard->importing, file->claims, CLAIM_IMPORTING);
    (void)slot_ranges_parse(shard->slots, file->claims, CLAIM_OWNED);
}

/* ---- Choosing a point ---- */

static bool has_live_node(void *context, const struct point *p)
{
    const struct selection *s = context;
    for (const struct shard *shard = p->shards; shard < p->shards + p->n; shard++) {
        const struct member *m = shard->needed ? fleet_by_id(s->a->f, shard->node) : NULL;
        if (m && m->reachable)
            return true;
    }
    return false;
}

/* Returns a sentence about the lost files that these seconds need, or "". */
static const char *name_losses(struct selection *s, int64_t from, int64_t to, bool only_points)
{
    enum { NAMED_MAX = 4 };
    const struct loss *losses;
    const char *text = "";
    size_t n = losses_find(s->c, &losses), named = 0;
    for (const struct loss *l = losses; l < losses + n; l++) {
        if (l->to < from || l->from > to || (only_points && l->kind != STORED_POINTS))
            continue;
        const char *state = l->is_missing ? "missing" : "damaged";
        if (named++ < NAMED_MAX)
            progress_warn("%s is %s", l->path, state);
        if (named == 1)
            text = arena_printf(&s->c->arena, " %s is %s.", l->path, state).p;
    }
    return text;
}

/* Ouro 0.3.0 has not marked its first and last files, and a copy can lack the markers. */
static const char *name_neighbor(struct selection *s, bool is_later)
{
    const struct stored_list *points = &s->c->points;
    const struct stored *last = points->n ? &points->v[points->n - 1] : NULL;
    int64_t number = !last ? 1 : is_later ? last->first + 1 : points->v[0].first - 1;
    if (!number || (last && is_later && last->fd >= 0))
        return "";
    return arena_printf(&s->c->arena, " It would need the file points/%09" PRId64 "-* or %s one.", number,
                        is_later || !last ? "a later" : "an earlier")
        .p;
}

static bool refuse(struct selection *s)
{
    struct timeline t;
    const struct period *gap = NULL;
    int64_t until = s->until_ms / 1000, before = 0, after = INT64_MAX;
    if (!timeline_read(s->c, &t))
        return false;
    for (const struct period *p = t.periods; p < t.periods + t.n; p++) {
        if (p->cause && (!until || (p->from <= until && until <= p->to)))
            gap = p;
        before = !p->cause && (!until || p->to < until) && p->to > before ? p->to : before;
        after = !p->cause && until && p->from > until && p->from < after ? p->from : after;
    }
    char text[3][TIME_TEXT_SIZE];
    const char *why = gap ? arena_printf(&s->c->arena, "slots %.200s are missing, because %s", gap->slots, gap->cause).p
                      : until ? "that time is outside of the archive"
                              : "its last files are missing or damaged";
    int64_t last = t.n ? t.periods[t.n - 1].to : 0;
    const char *files = name_losses(s, (until ? until : last) - 2, until ? until + 1 : INT64_MAX, false);
    if (!files[0] && (!gap || !until || t.lacks_files)) /* A damaged file of points can have the times of another. */
        files = name_losses(s, 0, INT64_MAX, until != 0);
    if (!files[0] && !gap)
        files = name_neighbor(s, !until || until > last);
    const char *nearest = before ? time_text(before, text[0]) : after < INT64_MAX ? time_text(after, text[0]) : NULL;
    bool has_both = before && after < INT64_MAX;
    return catalog_fail(s->c, "%s cannot be restored to %s: %s.%s Nothing was changed. %s%s%s%s", s->c->path,
                        until ? time_text(until, text[2]) : "its end", why, files,
                        !nearest   ? "It has no restorable time"
                        : has_both ? "The nearest times for --until are "
                                   : "The nearest time for --until is ",
                        nearest ? nearest : "", has_both ? " and " : "", has_both ? time_text(after, text[1]) : "");
}

static bool choose_point(struct selection *s)
{
    bool found = choice_search(&s->choice);
    if (!found && s->choice.skips) {
        s->choice.skips = NULL;
        found = choice_search(&s->choice);
    }
    if (s->c->error[0] || fleet_error(s->a->f))
        return false;
    return (found && (s->until_ms || !s->choice.lacks_files)) || refuse(s);
}

static void add_point(void *context, const struct point *p)
{
    struct selection *s = context;
    struct archive *a = s->a;
    if (p->number != s->wanted.number)
        return;
    a->time = point_second(p->time_ms) * 1000;
    entries_copy(&p->entries, &a->entries);
    keyset_clear(&a->users);
    for (const struct keyset_item *user = p->users.items; user < p->users.items + p->users.n; user++)
        keyset_add(&a->users, 0, user->key)->text = arena_copy(&a->arena, user->text);
    for (const struct shard *shard = p->shards; shard < p->shards + p->n; shard++) {
        if (!shard->needed)
            continue;
        struct stored *base = history_base(shard->history, shard->limit, shard->at);
        struct chain *chain = base ? chain_new(s, shard->history, base, shard->at) : NULL;
        if (!chain || !add_chain(s, chain, shard, &(struct stream_file){ 0 }))
            return;
        describe_last_file(a, shard);
        s->uses_older_base |= base->first < shard->base;
    }
}

static bool load_point(struct selection *s, size_t back)
{
    aof_forget_all(s->a);
    s->wanted = *choice_found(&s->choice, back);
    return points_read(s->c, s->wanted.file, add_point, s) && !s->has_damage && !fleet_error(s->a->f);
}

static bool has_log_after_last_point(const struct catalog *c)
{
    for (size_t i = 0; i < c->n; i++) {
        const struct history *h = c->histories[i];
        const struct stored *log = h->logs.n ? &h->logs.v[h->logs.n - 1] : NULL;
        if (log && log->fd < 0 && log->first == h->synced && log->modified >= c->points.v[c->points.n - 1].modified)
            return true;
    }
    return false;
}

/* The newest point may not be the one that the user wants. */
static bool warn_about_the_end(struct selection *s)
{
    struct timeline t;
    char text[2][TIME_TEXT_SIZE];
    if (!timeline_read(s->c, &t))
        return false;
    if (has_log_after_last_point(s->c) && name_neighbor(s, true)[0])
        progress_warn("the log continues after the last point, so a later time may be missing.%s",
                      name_neighbor(s, true));
    for (const struct flush_event *f = t.flushes + t.flushes_n; t.flushes_n && f-- > t.flushes;) {
        if (!f->is_restart || !f->before || !catalog_selects_any(s->c, f->slots))
            continue;
        progress_warn("%s restarted without its data at %s. For the keys from before that, add --until %s", f->address,
                      time_text(f->second, text[0]), time_text(f->before, text[1]));
        s->a->before_restart = f->before;
        break;
    }
    return true;
}

/* If a transaction across shards can be neither completed nor omitted at the point, an earlier one is used. */
static bool add_whole_point(struct selection *s)
{
    char text[2][TIME_TEXT_SIZE];
    if (!choose_point(s))
        return false;
    int64_t best_ms = choice_found(&s->choice, 0)->time_ms;
    for (size_t back = 0; back < s->choice.found_n && back < CANDIDATES; back++) {
        if (llabs(best_ms - choice_found(&s->choice, back)->time_ms) > CANDIDATES * POINT_LASTS_MS)
            break;
        if (!load_point(s, back))
            return false;
        if (!ledgers_settle(s->a))
            continue;
        if (back)
            progress_warn("using %s, because a transaction across shards was unfinished at %s",
                          time_text(s->a->time / 1000, text[0]), time_text(point_second(best_ms), text[1]));
        if (!s->until_ms && !s->choice.is_last_good)
            progress_warn("the archive has a gap after %s; see 'ouro-slots archive --list'",
                          time_text(point_second(best_ms), text[1]));
        if (s->uses_older_base && name_losses(s, s->a->time / 1000, s->a->time / 1000, false)[0])
            progress_warn("using an older base and more of the log instead");
        return s->until_ms || s->choice.skips || warn_about_the_end(s);
    }
    return load_point(s, 0); /* ledgers_check reports the transactions. */
}

/* ---- Choosing the flushes ---- */

/* Returns the slots that the shard had at the previous point, and remembers those that it has now. */
static const char *swap_slots(struct selection *s, const struct shard *shard)
{
    const struct keyset_item *former = NULL;
    const struct history *h = shard->history;
    struct bytes id = bytes_of_str(h->id);
    for (int forks = 0; h && !former && forks < SLOTS; forks++, h = h->parent)
        former = keyset_find(&s->former_slots, 0, bytes_of_str(h->id));
    const char *slots = former ? former->text.p : "";
    if (shard->slots[0] && strcmp(slots, shard->slots) != 0)
        keyset_add(&s->former_slots, 0, id)->text = arena_printf(&s->a->arena, "%s", shard->slots);
    return slots;
}

/* A slot can move away between a flush and the next point. Its keys are then only in the former owner's log, so that
 * shard also gets the weaker claim of an importer. */
static void note_flushes(void *context, const struct point *p)
{
    struct selection *s = context;
    struct arena *arena = &s->a->arena;
    bool is_too_late = s->until_ms && p->time_ms >= s->until_ms + 1000;
    restarts_note(&s->restarts, s->c, p);
    for (size_t i = 0; i < s->restarts.n && !is_too_late; i++) {
        struct flush_mark mark = { s->restarts.found[i].shard, p->time_ms, s->restarts.found[i].successor };
        mark.shard.flush = mark.shard.at;
        if (mark.shard.needed)
            (void)buf_append(&s->flushes, bytes_of(&mark, sizeof(mark)));
    }
    for (const struct shard *shard = p->shards; shard < p->shards + p->n; shard++) {
        const char *former = swap_slots(s, shard);
        if (shard->flush < 0 || is_too_late || !(shard->needed || catalog_selects_any(s->c, former)))
            continue;
        struct flush_mark mark = { *shard, p->time_ms };
        mark.shard.address = arena_printf(arena, "%s", shard->address).p;
        mark.shard.node = arena_printf(arena, "%s", shard->node).p;
        mark.shard.slots = arena_printf(arena, "%s", shard->slots).p;
        mark.shard.importing =
            arena_printf(arena, "%s%s%s", shard->importing, shard->importing[0] && former[0] ? "," : "", former).p;
        (void)buf_append(&s->flushes, bytes_of(&mark, sizeof(mark)));
    }
}

static const struct flush_mark *mark_at(const struct chain *chain, uint64_t position)
{
    size_t i = chain->marks_n - 1;
    while (i && chain->marks[i]->shard.at <= (int64_t)position + chain->shift)
        i--;
    return chain->marks[i];
}

static int64_t flush_time(void *context, uint64_t position)
{
    return mark_at(context, position)->time_ms / 1000;
}

static bool leads_to(const struct shard *earlier, const struct shard *later)
{
    int64_t at = later->at;
    const struct history *h = later->history;
    for (int forks = 0; h && h != earlier->history && forks < SLOTS; forks++, h = h->parent)
        at = h->fork < at ? h->fork : at;
    return h == earlier->history && earlier->flush < at;
}

static bool lacks_data(struct selection *s, const struct flush_mark *mark)
{
    char text[TIME_TEXT_SIZE];
    int64_t second = mark->time_ms / 1000;
    const char *files = name_losses(s, second - 2, second + 1, false);
    files = files[0] ? files : name_losses(s, 0, second, false);
    return catalog_fail(s->c,
                        "%s lacks the data of %s from before its %s at %s.%s Nothing was changed. See "
                        "'ouro-slots archive --list', or select other slots with --slots",
                        s->c->path, mark->shard.address, mark->successor ? "restart" : "flush", time_text(second, text),
                        files);
}

static bool add_restarted_shard(struct selection *s, const struct flush_mark *mark)
{
    const struct shard *shard = &mark->shard;
    struct stored *base = history_base(shard->history, shard->at, shard->at);
    char text[TIME_TEXT_SIZE];
    if (!base)
        return lacks_data(s, mark);
    struct chain *chain = chain_new(s, shard->history, base, shard->at);
    if (!chain || !add_chain(s, chain, shard, &(struct stream_file){ .is_whole = true }))
        return false;
    describe_last_file(s->a, shard);
    progress_step("Replay the archive of %s up to its restart without data at %s", shard->address,
                  time_text(mark->time_ms / 1000, text));
    return true;
}

/* `own` has the marks of one history and its ancestors, with the newest first. */
static bool add_flushed_shard(struct selection *s, const struct flush_mark **own, size_t n, size_t skipped)
{
    struct archive *a = s->a;
    struct shard shard = own[0]->shard;
    struct stored *base = NULL;
    for (size_t i = 0; i < n && i <= skipped; i++) {
        struct stored *earlier = history_base(shard.history, own[i]->shard.flush, shard.at);
        if (earlier) {
            base = earlier;
            shard.limit = own[i]->shard.flush;
        }
    }
    if (!base)
        return lacks_data(s, own[0]);
    struct chain *chain = chain_new(s, shard.history, base, shard.at);
    int before = a->n;
    if (!chain)
        return false;
    chain->marks = own;
    chain->marks_n = n;
    if (!add_chain(s, chain, &shard, &(struct stream_file){ .time_at = flush_time, .skip_flushes = (int)skipped }))
        return false;
    if (a->n > before)
        describe_last_file(a, &mark_at(chain, a->cuts[a->cuts_n - 1].at)->shard);
    return true;
}

/* Lists the marks of the shard of marks[last], with the newest first. They are used up, so that they do not count as
 * another shard's. A restart leads to the marks of the history before it. */
static size_t list_own_marks(const struct flush_mark *marks, size_t last, bool *used, const struct flush_mark **ret_own)
{
    const struct shard *shard = &marks[last].shard;
    size_t n = 0;
    for (size_t i = last + 1; i-- > 0;) {
        const struct flush_mark *mark = &marks[i];
        if (i < last &&
            !(mark->successor ? history_descends(shard->history, mark->successor) : leads_to(&mark->shard, shard)))
            continue;
        shard = mark->successor ? &mark->shard : shard;
        used[i] = true;
        ret_own[n++] = mark;
    }
    return n;
}

/* Adds the shard of marks[last] as of before one of its flushes or restarts. */
static bool add_emptied_shard(struct selection *s, const struct flush_mark *marks, size_t last, bool *used)
{
    const struct flush_mark **own = arena_array(&s->a->arena, last + 1, sizeof(*own));
    size_t n = list_own_marks(marks, last, used, own), skipped = (size_t)s->a->f->o->transfer.skip_flushes;
    for (;;) {
        size_t flushes = 0;
        while (flushes < n && !own[flushes]->successor)
            flushes++;
        if (flushes && (skipped < flushes || flushes == n))
            return add_flushed_shard(s, own, flushes, skipped);
        if (flushes == n)
            return true;
        if (skipped == flushes)
            return add_restarted_shard(s, own[flushes]);
        own += flushes + 1;
        n -= flushes + 1;
        skipped -= flushes + 1;
    }
}

/* A flush of a whole cluster reaches its shards one after another. */
static bool add_flushes(struct selection *s)
{
    enum { SAME_COMMAND_S = 5 };
    aof_forget_all(s->a);
    buf_clear(&s->flushes);
    keyset_clear(&s->former_slots);
    restarts_done(&s->restarts);
    if (!points_read_from(s->c, 0, note_flushes, s))
        return false;
    struct flush_mark *marks = (struct flush_mark *)(void *)s->flushes.p;
    size_t n = s->flushes.n / sizeof(*marks);
    int64_t from = n && !s->a->f->o->transfer.skip_flushes ? marks[n - 1].time_ms / 1000 - SAME_COMMAND_S : 0;
    const char *files = name_losses(s, from, s->until_ms ? s->until_ms / 1000 : INT64_MAX, true);
    if (files[0] && !s->a->f->o->transfer.allow_partial)
        return catalog_fail(s->c, "a flush may be overlooked.%s Nothing was changed. To undo the last flush that is "
                                  "known, add --allow-partial", files);
    bool *used = arena_zalloc(&s->a->arena, n + 1);
    for (size_t i = n; i-- > 0 && marks[n - 1].time_ms - marks[i].time_ms <= SAME_ACCIDENT_MS;)
        if (!used[i] && !add_emptied_shard(s, marks, i, used))
            return false;
    return s->a->n || catalog_fail(s->c,
                                   "%s has no flush to undo; 'ouro-slots archive --list' shows them. Use --until "
                                   "to restore a time instead",
                                   s->c->path);
}

/* ---- Both ---- */

bool continuous_add(struct archive *a, const char *path)
{
    const struct options *o = a->f->o;
    struct selection s = { a, catalog_open(path), o->transfer.until * 1000, .flushes = BUF_INIT(BUF_UNLIMITED) };
    s.c->selected = a->selected;
    s.c->bypasses_cache = o->transfer.is_rehearsal;
    s.choice = (struct choice){ s.c, s.until_ms, .context = &s };
    if (o->which == COMMAND_REPLACE &&
        !s.until_ms) /* The slots must be as they were before new nodes took them over. */
        s.choice.skips = has_live_node;
    a->is_continuous = a->cut_at_time = true;
    bool ok = false;
    for (s.has_damage = true; s.has_damage && !s.c->error[0] && !fleet_error(a->f);) {
        s.has_damage = false;
        ok = o->transfer.before_flush ? add_flushes(&s) : add_whole_point(&s);
        a->has_damage |= s.has_damage || s.uses_older_base;
    }
    if (s.c->error[0])
        ok = fleet_fail(a->f, "%s", s.c->error);
    if (ok)
        ledgers_check(a);
    a->is_backup = !o->transfer.before_flush;
    ok = aof_convert_all(a) && ok;
    buf_done(&s.flushes);
    keyset_clear(&s.former_slots);
    restarts_done(&s.restarts);
    catalog_free(s.c);
    return ok;
}
