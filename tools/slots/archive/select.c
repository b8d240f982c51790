/* Turns an archive into the files of an ordinary backup (see continuous_add in transfer/archive.h). */
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>

#include "catalog.h"
#include "common/memory/alloc.h"

enum { CANDIDATES = 31, RECENT_FILES = 3, AHEAD_FILES = 3, AHEAD_BYTES = 64 << 20, SAME_ACCIDENT_MS = 600 * 1000 };

struct place {
    size_t file, number;
    int64_t time_ms;
};

/* A flush, with the shard as the next point lists it. */
struct flush_mark {
    struct shard shard;
    int64_t time_ms;
};

struct selection {
    struct archive *a;
    struct catalog *c;
    int64_t until_ms;               /* 0 selects the newest point. */
    bool wants_dead_nodes;          /* The slots must be as they were before new nodes took them over. */
    struct place found[CANDIDATES]; /* the last restorable points, in a ring */
    size_t found_n;
    bool is_last_good, is_final; /* The last point was restorable; the point for --until is known. */
    bool lacks_files;            /* for the points after the last restorable one */
    struct place wanted;
    bool has_damage; /* A file has turned out to be damaged, so the choice must be made again. */
    struct buf flushes;
    struct keyset former_slots; /* by replication ID, as of the previous point */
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

/* Returns the history whose logs have the byte after `offset`, and lowers `*end` to where its part ends. */
static struct history *history_at(struct history *h, const struct stored *base, int64_t offset, int64_t *end)
{
    for (; h != base->history && offset < h->fork; h = h->parent)
        *end = h->fork < *end ? h->fork : *end;
    return h;
}

/* The chain goes on a little after `at`, because the transactions that are running there have to be completed. */
static struct chain *chain_new(struct selection *s, struct history *h, struct stored *base, int64_t at)
{
    struct chain *chain = arena_zalloc(&s->a->arena, sizeof(*chain));
    *chain = (struct chain){ s, .fd = -1, .shift = base->first - (int64_t)base->size };
    if (!add_piece(chain, base, 0, base->size))
        return NULL;
    int ahead = 0;
    for (int64_t offset = base->first, end; offset < at + AHEAD_BYTES && ahead < AHEAD_FILES; offset = end) {
        end = at + AHEAD_BYTES;
        struct stored *log = history_log(history_at(h, base, offset, &end), offset);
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

static const struct place *last_found(const struct selection *s, size_t back)
{
    return &s->found[(s->found_n - 1 - back) % CANDIDATES];
}

static bool has_live_node(const struct selection *s, const struct point *p)
{
    for (const struct shard *shard = p->shards; shard < p->shards + p->n; shard++) {
        const struct member *m = shard->needed ? fleet_by_id(s->a->f, shard->node) : NULL;
        if (m && m->reachable)
            return true;
    }
    return false;
}

static bool last_point_fits(const struct selection *s, const struct point *next)
{
    if (!s->is_last_good)
        return false;
    const struct place *last = last_found(s, 0);
    if (!next || (next->file != last->file && points_are_lost_after(s->c, last->file)))
        return s->until_ms == point_second(last->time_ms) * 1000;
    return s->until_ms - last->time_ms <= POINT_LASTS_MS;
}

/* If the clock has repeated a time, the first point that fits stays chosen. */
static void consider(void *context, const struct point *p)
{
    struct selection *s = context;
    bool is_before = !s->until_ms || p->time_ms < s->until_ms;
    if (s->until_ms && s->is_last_good && (!is_before || p->time_ms < last_found(s, 0)->time_ms))
        s->is_final |= last_point_fits(s, p);
    if (s->is_final || (s->wants_dead_nodes && has_live_node(s, p)))
        return;
    s->is_last_good = is_before && !p->flaw;
    s->lacks_files = !s->is_last_good && (s->lacks_files || p->lacks_files);
    if (s->is_last_good)
        s->found[s->found_n++ % CANDIDATES] = (struct place){ p->file, p->number, p->time_ms };
}

static bool may_have_time(const struct selection *s, size_t file)
{
    const struct stored *v = s->c->points.v;
    int64_t until = s->until_ms / 1000;
    if (!until)
        return file + RECENT_FILES >= s->c->points.n;
    return v[file].end <= until + 2 &&
           (file + 1 == s->c->points.n || v[file + 1].end >= until - 2 * CANDIDATES || v[file + 1].end < v[file].end);
}

/* The names of the files are only a hint, because the clock may have been set while one was written. The first
 * file is always read, because it tells which archive this is, but its points would hide those of skipped files. */
static bool search(struct selection *s, bool everywhere)
{
    s->found_n = 0;
    s->is_final = s->is_last_good = s->lacks_files = false;
    for (size_t i = 0; i < s->c->points.n && !s->is_final && fleet_continues(s->a->f); i++) {
        bool is_candidate = everywhere || may_have_time(s, i);
        if ((is_candidate || i == 0) && !points_read(s->c, i, is_candidate ? consider : NULL, s))
            return false;
        s->lacks_files |= s->c->points.v[i].damaged;
    }
    return s->found_n && (!s->until_ms || s->is_final || last_point_fits(s, NULL));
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
    const char *nearest = before ? time_text(before, text[0]) : after < INT64_MAX ? time_text(after, text[0]) : NULL;
    bool has_both = before && after < INT64_MAX;
    return catalog_fail(s->c, "%s cannot be restored to %s: %s. Nothing was changed. %s%s%s%s", s->c->path,
                        until ? time_text(until, text[2]) : "its end", why,
                        !nearest   ? "It has no restorable time"
                        : has_both ? "The nearest times for --until are "
                                   : "The nearest time for --until is ",
                        nearest ? nearest : "", has_both ? " and " : "", has_both ? time_text(after, text[1]) : "");
}

static bool choose_point(struct selection *s)
{
    bool found = search(s, false) || search(s, true);
    if (!found && s->wants_dead_nodes) {
        s->wants_dead_nodes = false;
        found = search(s, true);
    }
    if (s->c->error[0] || fleet_error(s->a->f))
        return false;
    return (found && (s->until_ms || !s->lacks_files)) || refuse(s);
}

static void add_point(void *context, const struct point *p)
{
    struct selection *s = context;
    struct archive *a = s->a;
    if (p->number != s->wanted.number)
        return;
    a->time = point_second(p->time_ms) * 1000;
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
    }
}

static bool load_point(struct selection *s, size_t back)
{
    aof_forget_all(s->a);
    s->wanted = *last_found(s, back);
    return points_read(s->c, s->wanted.file, add_point, s) && !s->has_damage && !fleet_error(s->a->f);
}

/* If a transaction across shards can be neither completed nor omitted at the point, an earlier one is used. */
static bool add_whole_point(struct selection *s)
{
    char text[2][TIME_TEXT_SIZE];
    if (!choose_point(s))
        return false;
    int64_t best_ms = last_found(s, 0)->time_ms;
    for (size_t back = 0; back < s->found_n && back < CANDIDATES; back++) {
        if (llabs(best_ms - last_found(s, back)->time_ms) > CANDIDATES * POINT_LASTS_MS)
            break;
        if (!load_point(s, back))
            return false;
        if (!ledgers_settle(s->a))
            continue;
        if (back)
            progress_warn("using %s, because a transaction across shards was unfinished at %s",
                          time_text(s->a->time / 1000, text[0]), time_text(point_second(best_ms), text[1]));
        if (!s->until_ms && !s->is_last_good)
            progress_warn("the archive has a gap after %s; see 'ouro-slots archive --list'",
                          time_text(point_second(best_ms), text[1]));
        return true;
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
    for (const struct shard *shard = p->shards; shard < p->shards + p->n; shard++) {
        const char *former = swap_slots(s, shard);
        if (shard->flush < 0 || (s->until_ms && p->time_ms >= s->until_ms + 1000) ||
            !(shard->needed || catalog_selects_any(s->c, former)))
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

/* Adds the shard of marks[last]. Its earlier marks are used up, so that they do not count as another shard's. */
static bool add_flushed_shard(struct selection *s, struct flush_mark *marks, size_t last, bool *used)
{
    struct archive *a = s->a;
    const struct flush_mark **own = arena_array(&a->arena, last + 1, sizeof(*own));
    size_t n = 0, wanted = (size_t)a->f->o->transfer.skip_flushes + 1;
    struct shard shard = marks[last].shard;
    struct stored *base = NULL;
    for (size_t i = last + 1; i-- > 0;) {
        if (!leads_to(&marks[i].shard, &shard))
            continue;
        used[i] = true;
        struct stored *earlier = n < wanted ? history_base(shard.history, marks[i].shard.flush, shard.at) : NULL;
        if (earlier) {
            base = earlier;
            shard.limit = marks[i].shard.flush;
        }
        own[n++] = &marks[i];
    }
    char text[TIME_TEXT_SIZE];
    if (!base)
        return catalog_fail(s->c,
                            "%s lacks the data of %s from before its flush at %s. Nothing was changed. See "
                            "'ouro-slots archive --list', or select other slots with --slots",
                            s->c->path, shard.address, time_text(marks[last].time_ms / 1000, text));
    struct chain *chain = chain_new(s, shard.history, base, shard.at);
    int before = a->n;
    if (!chain)
        return false;
    chain->marks = own;
    chain->marks_n = n;
    if (!add_chain(s, chain, &shard, &(struct stream_file){ .time_at = flush_time }))
        return false;
    if (a->n > before)
        describe_last_file(a, &mark_at(chain, a->cuts[a->cuts_n - 1].at)->shard);
    return true;
}

/* A flush of a whole cluster reaches its shards one after another. */
static bool add_flushes(struct selection *s)
{
    aof_forget_all(s->a);
    buf_clear(&s->flushes);
    keyset_clear(&s->former_slots);
    if (!points_read_from(s->c, 0, note_flushes, s))
        return false;
    struct flush_mark *marks = (struct flush_mark *)(void *)s->flushes.p;
    size_t n = s->flushes.n / sizeof(*marks);
    bool *used = arena_zalloc(&s->a->arena, n + 1);
    for (size_t i = n; i-- > 0 && marks[n - 1].time_ms - marks[i].time_ms <= SAME_ACCIDENT_MS;)
        if (!used[i] && !add_flushed_shard(s, marks, i, used))
            return false;
    char path[PATH_MAX];
    for (const struct stored *file = s->c->points.v; file < s->c->points.v + s->c->points.n; file++)
        if (file->damaged)
            progress_warn("%s is damaged, so a flush may be overlooked", stored_path(s->c, file, path));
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
    s.wants_dead_nodes = o->which == COMMAND_REPLACE && !s.until_ms;
    a->is_continuous = a->cut_at_time = true;
    bool ok = false;
    for (s.has_damage = true; s.has_damage && !s.c->error[0] && !fleet_error(a->f);) {
        s.has_damage = false;
        ok = o->transfer.before_flush ? add_flushes(&s) : add_whole_point(&s);
    }
    if (s.c->error[0])
        ok = fleet_fail(a->f, "%s", s.c->error);
    if (ok)
        ledgers_check(a);
    a->is_backup = !o->transfer.before_flush;
    ok = aof_convert_all(a) && ok;
    buf_done(&s.flushes);
    keyset_clear(&s.former_slots);
    catalog_free(s.c);
    return ok;
}
