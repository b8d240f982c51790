/* Records one point each second (see recorder.h).
 *
 * All masters are asked for their positions, and then asked again. A slot whose claims are the same in both rounds had
 * that owner in between, and some instant lies between the two offsets of every shard. No server's clock matters.
 *
 * The points of seconds that were missed, as in a restart, come from the offsets that the masters have sampled. */
#include "recorder.h"

#include <inttypes.h>
#include <stdlib.h>

#include "common/crc64.h"
#include "common/memory/alloc.h"
#include "common/text.h"
#include "tools/slots/transfer/records.h"

enum {
    TICK_AT_MS = 800,
    TRIES = 20,
    TRIES_FOR_CALM = 4,
    START_PATIENCE_S = 5,
    STOP_PATIENCE_S = 20,
    MISSED_MS_MAX = 300000,
    WARN_AGAIN_S = 600,
    WARNINGS_MAX = 1000
};
enum { RIVAL_S = 2 }; /* A promoted replica is a rival until the roster is refreshed. */
#define STALE_S 1.5
enum holding { HOLDS_NOTHING, HOLDS_ALL, HOLDS_MIGRATING, HOLDS_IMPORTING };

/* The owners of the slots, as one pair of rounds has shown them. */
struct census {
    struct source *owner[SLOTS];
    bool unsure[SLOTS], migrating[SLOTS], imported[SLOTS];
    bool is_complete, is_calm, is_disputed;
    bool is_stale;       /* This process has stalled, so the answers are much older than `time_ms`. */
    const char *silence; /* why a node that may be a master has not answered, or NULL */
    int64_t time_ms;
    double asked_at;  /* when the second round began */
    int64_t round_ms; /* The answers of the second round are at most this much older than `time_ms`. */
};

void recorder_warn(struct recorder *r, const char *format, ...)
{
    char text[PATH_MAX];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(text, sizeof(text), format, args);
    va_end(args);
    if (r->warnings.n > WARNINGS_MAX)
        keyset_clear(&r->warnings);
    struct keyset_item *item = keyset_add(&r->warnings, 0, bytes_of_str(text));
    if ((double)item->number > progress_now())
        return;
    item->number = (int64_t)progress_now() + WARN_AGAIN_S;
    progress_warn("%s", text);
}

void recorder_pump(struct recorder *r, int ms)
{
    static struct remote *all[4 * FLEET_MAX];
    size_t n = 0;
    for (const struct source *s = r->sources; s; s = s->next)
        if (s->c)
            all[n++] = s->c;
    for (const struct stream *s = r->streams; s && n + 2 <= sizeof(all) / sizeof(*all); s = s->next) {
        if (s->link.c)
            all[n++] = s->link.c;
        if (s->base_link.c)
            all[n++] = s->base_link.c;
    }
    remote_poll(all, n, ms);
    for (struct stream *s = r->streams; s; s = s->next) {
        if (s->link.c)
            stream_receive(r, s);
        if (s->base_link.c)
            base_receive(r, s);
    }
    sources_receive(r);
}

static void pump_until(struct recorder *r, double end)
{
    while (progress_now() < end && !progress_interrupted())
        recorder_pump(r, end - progress_now() < 0.05 ? 2 : 40);
}

/* ---- Who owns which slot ---- */

static void read_holdings(const struct reply *position, uint8_t ret_holdings[SLOTS])
{
    memset(ret_holdings, HOLDS_NOTHING, SLOTS);
    (void)slot_ranges_parse(reply_text(position, "slots"), ret_holdings, HOLDS_ALL);
    (void)slot_ranges_parse(reply_text(position, "migrating"), ret_holdings, HOLDS_MIGRATING);
    (void)slot_ranges_parse(reply_text(position, "importing"), ret_holdings, HOLDS_IMPORTING);
}

static void claim(struct census *c, struct source *s, int slot, bool is_migrating)
{
    int64_t rival = c->owner[slot] ? position_number(c->owner[slot]->answers[1], "config_epoch") : -1;
    int64_t epoch = c->owner[slot] ? position_number(s->answers[1], "config_epoch") : 0;
    c->is_disputed |= c->owner[slot] != NULL;
    c->unsure[slot] |= epoch == rival;
    if (epoch > rival) {
        c->owner[slot] = s;
        c->migrating[slot] = is_migrating;
    }
}

/* MIGRATE stores a key on the target before it deletes it on the source. No key is therefore missing if the source's
 * offset is from the first round, and the target's from the second. */
static void count_master(struct census *c, struct source *s)
{
    const struct reply *first = s->answers[0], *second = s->answers[1];
    bool changed = position_number(first, "slot_changes") != position_number(second, "slot_changes");
    bool migrates = changed && reply_text(second, "migrating")[0], imports = reply_text(second, "importing")[0];
    s->offset = position_number(migrates && !imports ? first : second, "offset");
    s->limit = changed || imports ? s->offset : position_number(first, "offset");
    s->limit = s->limit < s->offset ? s->limit : s->offset;
    c->is_calm &= !changed;
    uint8_t before[SLOTS], after[SLOTS];
    read_holdings(first, before);
    read_holdings(second, after);
    for (int slot = 0; slot < SLOTS; slot++) {
        c->unsure[slot] |= before[slot] != after[slot] || (after[slot] == HOLDS_MIGRATING && migrates && imports);
        c->imported[slot] |= after[slot] == HOLDS_IMPORTING;
        if (after[slot] == HOLDS_ALL || after[slot] == HOLDS_MIGRATING)
            claim(c, s, slot, after[slot] == HOLDS_MIGRATING);
    }
}

/* Outside a cluster, a master that has restarted may have been replaced. The roster has to decide that first. */
static bool has_restarted(const struct source *s)
{
    return s->c && s->at.run_id[0] && s->run_id[0] && strcmp(s->at.run_id, s->run_id) != 0;
}

static bool has_answered_as_master(const struct source *s)
{
    return !has_restarted(s) && s->c && s->answers[0] && s->answers[1] && !s->is_replica &&
           strcmp(reply_text(s->answers[0], "role"), "master") == 0 &&
           strcmp(reply_text(s->answers[0], "replid"), reply_text(s->answers[1], "replid")) == 0 &&
           position_number(s->answers[0], "backlog_first") >= 0;
}

/* Returns how long there has been no point. Setting the clock forward does not make the archiver miss anything. */
static int64_t missed_ms(const struct recorder *r, int64_t now_ms)
{
    int64_t missed = r->last_ms && now_ms > r->last_ms ? now_ms - r->last_ms : 0;
    int64_t elapsed = r->last_at ? (int64_t)((progress_now() - r->last_at) * 1000) : missed;
    missed = elapsed < missed ? elapsed : missed;
    return missed < MISSED_MS_MAX ? missed : MISSED_MS_MAX;
}

static void take_census(struct recorder *r, struct census *c, double deadline)
{
    memset(c, 0, sizeof(*c));
    double started_at = progress_now();
    sources_ask(r, 0, 0, deadline);
    double asked_at = progress_now();
    sources_ask(r, 1, missed_ms(r, wall_ms()) + POINT_LASTS_MS, asked_at + 0.5);
    c->time_ms = wall_ms();
    c->asked_at = asked_at;
    c->round_ms = (int64_t)((progress_now() - asked_at) * 1000) + 2; /* The ages of samples are rounded too. */
    c->is_stale = progress_now() - started_at > STALE_S;
    c->is_calm = c->is_complete = true;
    int64_t tolerance_ms = 1000 + c->round_ms, known_nodes = 0;
    bool has_rival = false;
    for (struct source *s = r->sources; s; s = s->next) {
        s->stream = NULL;
        if (s->listed && s->at.may_lead && !s->is_replica && s->error[0] && !s->is_replaced && !c->silence)
            c->silence = s->error;
        s->rival_from = s->at.may_lead || !has_answered_as_master(s) || !s->rival_from ? progress_now() : s->rival_from;
        has_rival |= has_restarted(s);
        if (!has_answered_as_master(s))
            continue;
        known_nodes += position_number(s->answers[1], "known_nodes");
        has_rival |= !s->at.may_lead;
        if (!s->at.may_lead && progress_now() - s->rival_from > RIVAL_S)
            recorder_warn(r, "%s is a second master, and its writes are not archived. Make it a replica or stop it, or "
                             "restart the archiver with its address", s->at.name);
        if (!s->at.may_lead)
            continue;
        if (llabs(position_number(s->answers[1], "time_ms") - c->time_ms) > tolerance_ms)
            recorder_warn(r, "the clock of %s differs from this host's by over a second; --until uses this host's",
                          s->c->address);
        s->stream = stream_follow(r, s, s->answers[1]);
        count_master(c, s);
    }
    for (int slot = 0; slot < SLOTS; slot++) {
        c->unsure[slot] |= !c->owner[slot] || (c->migrating[slot] && !c->imported[slot] && c->silence);
        c->is_complete &= !c->unsure[slot];
    }
    for (struct source *s = r->sources; s; s = s->next)
        s->is_replaced = s->error[0] && (s->is_replaced || c->is_complete);
    if (known_nodes != r->known_nodes || has_rival)
        atomic_store(&r->roster.is_doubted, true);
    r->known_nodes = known_nodes;
}

/* ---- Writing the point ---- */

static bool has_slots(const struct source *s)
{
    return reply_text(s->answers[1], "slots")[0] || reply_text(s->answers[1], "migrating")[0] ||
           reply_text(s->answers[1], "importing")[0];
}

static void format_shard(const struct census *c, const struct source *s, struct buf *text)
{
    uint8_t holdings[SLOTS];
    for (const struct stream *child = s->stream; child; child = child->parent) {
        if (child->parent)
            (void)buf_printf(text, "fork %s %s %" PRId64 "\n", child->id, child->parent->id, child->fork);
        (void)buf_append(text, buf_bytes(&child->renames));
    }
    read_holdings(s->answers[1], holdings);
    for (int slot = 0; slot < SLOTS; slot++)
        if (c->unsure[slot] || holdings[slot] != HOLDS_IMPORTING)
            holdings[slot] = !c->unsure[slot] && c->owner[slot] == s ? HOLDS_ALL : HOLDS_NOTHING;
    (void)buf_printf(text, "shard %s %s %s slots \"", s->stream->id, s->at.id, s->at.name);
    slot_ranges_format(text, holdings, HOLDS_ALL);
    (void)buf_append_str(text, "\" importing \"");
    slot_ranges_format(text, holdings, HOLDS_IMPORTING);
    (void)buf_printf(text, "\" base %" PRId64 " origin %" PRId64 "\n", s->stream->base.offset, s->origin);
}

static const char *gap_cause(const struct census *c)
{
    return c->silence ? c->silence : "the slots were changing their owner, or no master was serving them";
}

static void format_layout(const struct recorder *r, const struct census *c, struct buf *text)
{
    for (const struct source *s = r->sources; s; s = s->next)
        if (s->stream)
            format_shard(c, s, text);
    if (c->is_complete)
        return;
    (void)buf_append_str(text, "gap ");
    (void)text_quote(text, bytes_of_str(gap_cause(c)));
    (void)buf_append_char(text, '\n');
}

/* A section is stated at the start of each file, and again when it has changed. */
static void state_section(struct buf *text, const char *name, struct buf *stated, struct bytes now, bool always)
{
    if (!always && bytes_eq(buf_bytes(stated), now))
        return;
    buf_clear(stated);
    (void)buf_append(stated, now);
    (void)buf_printf(text, "%s\n", name);
    (void)buf_append(text, now);
}

/* Appends the names of newly sealed files and the line of the last point, and writes all of `text`. */
static bool write_entry(struct recorder *r, struct buf *text)
{
    (void)buf_append(text, buf_bytes(&r->sealed));
    (void)buf_append(text, buf_bytes(&r->last_point));
    (void)buf_printf(text, "%016" PRIx64 "\n", crc64(r->points.file.checksum, buf_bytes(text)));
    r->lost_point = !growing_append(r, &r->points, NULL, buf_bytes(text)) || !growing_sync(r, &r->points, NULL);
    if (!r->lost_point)
        buf_clear(&r->sealed);
    buf_done(text);
    return !r->lost_point;
}

static void format_offsets(struct recorder *r, int64_t time_ms, struct buf *text)
{
    int index = 0;
    for (const struct source *s = r->sources; s; index += s->stream != NULL, s = s->next) {
        int64_t flush = s->stream && has_slots(s) ? position_number(s->answers[1], "flush_offset") : -1;
        if (flush >= 0 && flush >= s->stream->pointed && flush < s->offset)
            (void)buf_printf(text, "flush %d %" PRId64 "\n", index, flush);
    }
    struct buf *line = &r->last_point;
    buf_clear(line);
    (void)buf_printf(line, "point %" PRId64, time_ms);
    for (const struct source *s = r->sources; s; s = s->next)
        if (s->stream)
            (void)buf_printf(line, " %" PRId64 ":%" PRId64 ":%" PRId64 ":%" PRIx64, s->limit, s->offset, s->stream->end,
                             s->stream->log.synced_checksum);
    (void)buf_append_char(line, ' ');
}

static bool write_point(struct recorder *r, const struct census *c, int64_t time_ms)
{
    struct buf text = BUF_INIT(BUF_UNLIMITED), layout = BUF_INIT(BUF_UNLIMITED);
    bool is_first = r->points.file.size == 0;
    if (r->points.file.fd < 0)
        r->points.file.end = time_ms / 1000;
    if (is_first)
        (void)buf_printf(&text, "ouro-archive 1 %s\n", r->id);
    (void)pthread_mutex_lock(&r->roster.mutex);
    state_section(&text, "users", &r->users, buf_bytes(&r->roster.users), is_first || r->lost_point);
    (void)pthread_mutex_unlock(&r->roster.mutex);
    state_section(&text, "contacts", &r->contacts, buf_bytes(&r->new_contacts), is_first || r->lost_point);
    format_layout(r, c, &layout);
    state_section(&text, "layout", &r->layout, buf_bytes(&layout), is_first || r->lost_point);
    format_offsets(r, time_ms, &text);
    buf_done(&layout);
    if (!write_entry(r, &text))
        return false;
    for (const struct source *s = r->sources; s; s = s->next)
        if (s->stream && has_slots(s)) /* A flush is recorded with its slots. */
            s->stream->pointed = s->offset;
    r->recorded++;
    r->last_ms = time_ms;
    r->last_at = c->asked_at - (double)(c->time_ms - time_ms) / 1000;
    return true;
}

/* Sets the offsets of the masters to those of `age_ms` before the census. Every limit was sampled before any of the
 * offsets, so some instant lies between the two on all shards. */
static bool rewind_offsets(struct recorder *r, const struct census *c, int64_t age_ms)
{
    int64_t oldest_ms = 0;
    for (struct source *s = r->sources; s; s = s->next) {
        if (!s->stream)
            continue;
        struct sample sample = source_sample(s, age_ms);
        if (sample.offset < s->stream->pointed)
            return false;
        s->offset = sample.offset;
        oldest_ms = sample.age_ms > oldest_ms ? sample.age_ms : oldest_ms;
    }
    for (struct source *s = r->sources; s; s = s->next) {
        s->limit = s->stream ? source_sample(s, oldest_ms + c->round_ms).offset : 0;
        if (s->limit < 0)
            return false;
    }
    return oldest_ms && (double)(oldest_ms + c->round_ms - age_ms) <= STALE_S * 1000;
}

/* A master keeps its samples only while its slots stay the same, so the owners in the census apply to them too. */
static bool write_missed_points(struct recorder *r, const struct census *c)
{
    int64_t missed = missed_ms(r, c->time_ms);
    if (missed <= POINT_LASTS_MS || c->is_disputed)
        return true;
    for (struct source *s = r->sources; s; s = s->next) {
        s->current = (struct source_part){ s->stream, s->limit, s->offset };
        s->stream = s->stream && has_slots(s) ? s->stream : NULL; /* A new, empty master has no samples. */
    }
    bool ok = true;
    for (int64_t second = point_second(c->time_ms - missed); ok && second < c->time_ms / 1000; second++) {
        int64_t time_ms = second * 1000 + TICK_AT_MS;
        ok = !rewind_offsets(r, c, c->time_ms - time_ms) || write_point(r, c, time_ms);
    }
    for (struct source *s = r->sources; s; s = s->next) {
        s->stream = s->current.stream;
        s->limit = s->current.limit;
        s->offset = s->current.offset;
    }
    return ok;
}

static bool awaits_log(const struct recorder *r)
{
    for (const struct source *s = r->sources; s; s = s->next)
        if (s->stream && s->stream->link.c && (s->stream->end < s->offset || s->stream->link.state != LINK_RECEIVING))
            return true;
    return false;
}

static void report_gap(struct recorder *r)
{
    char text[TIME_TEXT_SIZE];
    if (r->gap.second && !r->gap.is_reported)
        recorder_warn(r, "a gap begins at %s: %s", time_text(r->gap.second, text), r->gap.cause);
    r->gap.is_reported = true;
}

/* Only the last point of a second counts, so an incomplete one is not a gap until its second has ended. */
static void track_gap(struct recorder *r, const struct census *c)
{
    if (point_second(c->time_ms) != r->gap.second)
        report_gap(r);
    if (c->is_complete) {
        r->gap.second = 0;
    } else if (!r->gap.second) {
        r->gap.second = point_second(c->time_ms);
        r->gap.is_reported = false;
        (void)snprintf(r->gap.cause, sizeof(r->gap.cause), "%s", gap_cause(c));
    } else if (r->gap.is_reported && strcmp(r->gap.cause, gap_cause(c)) != 0) {
        char text[TIME_TEXT_SIZE];
        (void)snprintf(r->gap.cause, sizeof(r->gap.cause), "%s", gap_cause(c));
        recorder_warn(r, "the gap since %s continues: %s", time_text(r->gap.second, text), r->gap.cause);
    }
}

/* A point need not wait for its logs or bases. It becomes restorable when they arrive. Returns whether it is now. */
static bool record(struct recorder *r, const struct census *c)
{
    for (double end = progress_now() + 0.4; awaits_log(r) && progress_now() < end;)
        recorder_pump(r, 2);
    for (struct source *s = r->sources; s; s = s->next)
        if (s->stream)
            stream_sync(r, s->stream);
    /* Points are written in order, so a master that is slow to connect would lose all the seconds of a restart. */
    bool is_early = !c->is_complete && r->last_ms && !r->recorded && progress_now() < r->started_at + START_PATIENCE_S;
    if (c->is_stale || is_early || !write_missed_points(r, c) || !write_point(r, c, c->time_ms))
        return false;
    bool is_restorable = c->is_complete;
    track_gap(r, c);
    for (struct source *s = r->sources; s; s = s->next) {
        struct stream *stream = s->stream;
        if (!stream)
            continue;
        if (stream->link.c && stream->link.state == LINK_RECEIVING)
            remote_send(stream->link.c, "REPLCONF ACK %lld", (long long)stream->end);
        is_restorable &=
            !has_slots(s) || (stream->base.offset >= 0 && stream->base.offset <= s->limit && stream->end >= s->offset);
    }
    for (struct source *s = r->sources; s && is_restorable; s = s->next)
        if (s->stream)
            s->stream->covered[STAGE_RECORDED] = (struct coverage){ c->time_ms / 1000, s->offset };
    audit_start_due(r);
    return is_restorable;
}

/* ---- The loop ---- */

/* The last point is repeated, so that a file of points names the logs that were sealed with it. */
static void seal(struct recorder *r)
{
    bool ok = true;
    for (struct stream *s = r->streams; s; s = s->next)
        ok &= stream_seal(r, s);
    if (r->sealed.n && r->points.file.size && !r->lost_point)
        (void)write_entry(r, &BUF_INIT(BUF_UNLIMITED));
    if (ok && growing_seal(r, &r->points, NULL))
        streams_advance(r, STAGE_SEALED);
    r->seal_at = progress_now() + seal_period(r) - 0.5;
    r->upkeep.is_due = true;
}

/* Nothing is claimed while files of an earlier run are still unchecked. */
static void announce(struct recorder *r)
{
    char text[TIME_TEXT_SIZE];
    if (!audit_has_passed(r))
        return;
    if (r->news)
        progress_step("Every second from %s on can be restored", time_text(r->news, text));
    r->news = 0;
    sources_report(r);
}

static void tick(struct recorder *r, struct census *c)
{
    audit_collect(r);
    double deadline = progress_now() + 0.7;
    sources_update(r);
    for (int try = 1;; try++) {
        take_census(r, c, deadline);
        bool is_settled = c->is_complete && !c->is_disputed && (c->is_calm || try >= TRIES_FOR_CALM);
        if (is_settled || try >= (c->silence ? TRIES_FOR_CALM : TRIES) || progress_now() > deadline - 0.2)
            break;
        pump_until(r, progress_now() + 0.002 * try);
    }
    if (!c->is_complete || c->is_disputed)
        atomic_store(&r->roster.is_doubted, true);
    bool is_restorable = record(r, c), is_first = is_restorable && !r->newest;
    if (is_first || r->has_gap || !is_restorable)
        r->news = is_restorable ? point_second(c->time_ms) : 0;
    r->has_gap = !is_restorable;
    r->newest = is_restorable ? c->time_ms / 1000 : r->newest;
    r->oldest = r->oldest || !is_restorable ? r->oldest : point_second(c->time_ms);
    bases_start_due(r);
    upkeep_collect(r);
    r->seal_at = is_first ? 0 : r->seal_at;
    if (progress_now() >= r->seal_at && !upkeep_is_copying(r)) /* The command must see one fixed set of files. */
        seal(r);
    upkeep_start_due(r);
    announce(r);
}

void recorder_run(struct recorder *r)
{
    struct census *c = mem_alloc(sizeof(*c));
    r->layout = r->users = r->contacts = r->new_contacts = r->last_point = BUF_INIT(BUF_UNLIMITED);
    seal(r);
    upkeep_start_due(r);
    /* The previous archiver may have made this second restorable already. */
    while (wall_ms() / 1000 == r->last_ms / 1000 && !progress_interrupted())
        recorder_pump(r, 10);
    r->started_at = progress_now();
    while (!progress_interrupted()) {
        tick(r, c);
        /* A point late in a second leaves few writes between it and the time that --until names. A second that is
         * restorable gets no other point, because that could change or withdraw what --list has shown. */
        int64_t now = wall_ms(), second = (now + 1000 - TICK_AT_MS + 49) / 1000;
        pump_until(r, progress_now() + (double)((second + (second == r->newest)) * 1000 + TICK_AT_MS - now) / 1000);
    }
    report_gap(r);
    for (struct stream *s = r->streams; s; s = s->next)
        base_cancel(r, s);
    double end = progress_now() + STOP_PATIENCE_S;
    upkeep_await(r, end - STOP_PATIENCE_S / 4.0);
    seal(r);
    upkeep_start_due(r);
    upkeep_await(r, end);
    mem_free(c);
}
