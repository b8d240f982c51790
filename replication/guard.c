/* The guard: a replica keeps its data when its master restarts with less than it had given away.
 *
 * Offsets of two processes cannot be compared by themselves. A master that restarts from an append-only file may have
 * all data and offset 0. So the guard acts on a proof only:
 *
 *     the master's process began after we lost it, and
 *     - an Ouro master says "lost": its files end before our position, or there were none;
 *     - of any other master, INFO shows that its second id is ours with a smaller offset, or that it has no keys.
 *
 *     handshake --proof--> GUARDED --LOOK_MS--> handshake --still--> GUARDED ... --guard_ms--> full sync
 *                                                   \--no proof any more--> PSYNC
 *
 * Everything is judged before PSYNC is sent: the master never forks for a payload that nobody takes. */
#include <stdio.h>

#include "common/num.h"
#include "replication/inner.h"

#define LOOK_MS 5000 /* between two looks at a master that is refused */

/* ---- as master ---- */

/* What became of the data that a replica has up to `offset` of the history `id`? "kept <n>": the stream can go on from
 * n, if the replica has nothing but PINGs behind it. */
struct bytes guard_verdict(struct repl *r, struct bytes id, int64_t offset)
{
    int64_t ours = bytes_is(id, r->id.hex) ? history_offset(r) : bytes_is(id, r->id2.hex) ? r->second_offset - 1 : -1;
    if (ours >= offset)
        return arena_printf(&r->arena, "kept %lld", (long long)ours);
    if (history_knows(r, id, offset))
        return BYTES("kept");
    return r->files_known ? BYTES("lost") : BYTES("unknown");
}

/* A replica of the first release (it names no position in REPLCONF) takes a master that counts anew for one that lost
 * its data. A start from files of unknown position has lost none: the answer to PSYNC must say so in its terms. */
bool guard_is_misled(const struct repl *r, const struct replica *p)
{
    return r->files_unknown && p->capa & CAPA_OURO && !p->had_id.hex[0];
}

/* Where the first backlog begins. `had`: how far p has come; 0: not known. */
int64_t guard_first_position(const struct repl *r, const struct replica *p, int64_t had)
{
    enum { SPARE = 1 << 20 }; /* its siblings may have a little more */
    int64_t ours = history_offset(r);
    return guard_is_misled(r, p) && had > ours && had < OFFSET_MAX / 2 ? had + SPARE : ours;
}

/* "at:<id>:<offset>" behind REPLCONF capa: a replica of ours wants a verdict. */
void guard_note_position(struct replica *p, struct bytes word)
{
    int64_t offset;
    struct repl_id id;
    if (word.n <= 3 + REPL_ID_LEN + 1 || memcmp(word.p, "at:", 3) != 0 || word.p[3 + REPL_ID_LEN] != ':' ||
        !ids_parse(bytes_of(word.p + 3, REPL_ID_LEN), &id) ||
        !num_parse_i64(bytes_of(word.p + 4 + REPL_ID_LEN, word.n - 4 - REPL_ID_LEN), &offset))
        return;
    p->had_id = id;
    p->had_offset = offset;
}

const char *repl_past_id(const struct repl *r, int i)
{
    return i < r->past_n ? r->past[i].id.hex : NULL;
}

const char *repl_lineage(const struct repl *r)
{
    if (r->replica)
        return r->id.hex;
    if (!r->started || !r->files_known)
        return NULL;
    return r->past_n ? r->past[r->past_n - 1].id.hex : "";
}

/* ---- as replica ---- */

/* Is there something to guard against this master? */
bool guard_watches(const struct repl *r)
{
    const struct link *l = &r->link;
    return r->config.empty_master_guard && !l->guard_off && l->trusted && l->synced && l->heard_at >= 0 &&
           r->env.keys > 0;
}

/* What a master of ours is told when we come back to it; n = 0: nothing. */
struct bytes guard_position(struct repl *r)
{
    if (!r->link.trusted || !r->link.synced)
        return bytes_of(NULL, 0);
    return arena_printf(&r->arena, "at:%s:%lld", r->id.hex, (long long)r->quiet_from);
}

void guard_heard_verdict(struct repl *r, struct bytes verdict)
{
    struct link *l = &r->link;
    l->judged = verdict.n > 0;
    l->master_lost = bytes_is(verdict, "lost");
    if (verdict.n <= 5 || memcmp(verdict.p, "kept ", 5) != 0 ||
        !num_parse_i64(bytes_of(verdict.p + 5, verdict.n - 5), &l->master_has))
        l->master_has = -1;
}

static bool take_field(struct bytes line, const char *name, struct bytes *ret_value)
{
    size_t n = strlen(name);
    if (line.n < n || memcmp(line.p, name, n) != 0)
        return false;
    *ret_value = bytes_of(line.p + n, line.n - n);
    return true;
}

/* One line of INFO, of a master that gives no verdict. */
void guard_info_line(struct repl *r, struct bytes line)
{
    struct link *l = &r->link;
    struct bytes v;
    int64_t n;
    if (take_field(line, "uptime_in_seconds:", &v) && num_parse_i64(v, &n) && n >= 0 && l->master_age < 0)
        l->master_age = n * SECOND_MS;
    else if (take_field(line, "run_id:", &v) && v.n < sizeof(l->info.run_id))
        memcpy(l->info.run_id, v.p, v.n); /* the struct was zeroed */
    else if (take_field(line, "role:", &v))
        l->master_is_replica = bytes_is(v, "slave");
    else if (take_field(line, "master_replid:", &v))
        l->info.same_id = bytes_is(v, r->id.hex);
    else if (take_field(line, "master_replid2:", &v))
        l->info.second_is_ours = bytes_is(v, r->id.hex);
    else if (take_field(line, "second_repl_offset:", &v) && num_parse_i64(v, &n))
        l->info.second_offset = n;
    else if (take_field(line, "# Keyspace", &v))
        l->info.keyspace = true;
    else if (l->info.keyspace && take_field(line, "db", &v))
        l->info.has_keys = true;
}

void guard_info_end(struct repl *r)
{
    struct link *l = &r->link;
    if (l->judged)
        return;
    if (l->info.second_is_ours)
        l->master_lost = l->info.second_offset <= r->quiet_from;
    else
        l->master_lost = l->info.keyspace && !l->info.has_keys && !l->info.same_id;
}

static bool began_after_we_lost_it(const struct repl *r)
{
    const struct link *l = &r->link;
    return l->master_age >= 0 && l->master_age < r->env.now - l->heard_at;
}

/* The master restarted, perhaps not for the first time: who is to decide has the whole time again. */
static void begin_guarding(struct repl *r)
{
    struct link *l = &r->link;
    l->guard_since = r->env.now;
    snprintf(l->guard_text, sizeof(l->guard_text), "master %s restarted %lld s ago without data that this replica has",
             l->name, (long long)(l->master_age / SECOND_MS));
    repl_trace(r, REPL_WARNING,
               "Full sync refused, our %llu keys are kept: %s. REPLICAOF (again) copies the master all the same, "
               "REPLICAOF NO ONE or a failover makes this node the master. Without a decision the master is copied "
               "in %lld s.", (unsigned long long)r->env.keys, l->guard_text,
               (long long)(r->config.guard_ms / SECOND_MS));
}

/* Before PSYNC. True: this master is not to be copied now, and the link is closed. */
bool guard_refuses(struct repl *r)
{
    struct link *l = &r->link;
    if (!guard_watches(r) || l->master_is_replica || !l->master_lost || !began_after_we_lost_it(r)) {
        l->guard_since = -1;
        return false;
    }
    if (l->guard_since < 0 || r->env.now - l->master_age > l->guard_since + SECOND_MS)
        begin_guarding(r);
    msec_t left = l->guard_since + r->config.guard_ms - r->env.now;
    if (left <= 0) {
        repl_trace(r, REPL_WARNING, "Nobody has decided for %lld s: copying master %s, which restarted with less data.",
                   (long long)(r->config.guard_ms / SECOND_MS), l->name);
        l->guard_since = -1;
        l->guard_off = true;
        return false;
    }
    repl_link_close(r);
    link_move(r, REPL_LINK_GUARDED);
    l->retry_at = r->env.now + (left < LOOK_MS ? left : LOOK_MS);
    l->down_since = r->env.now; /* it lives: whoever replaces it later must not take our data for old */
    return true;
}

msec_t guard_left(const struct repl *r, msec_t now)
{
    const struct link *l = &r->link;
    msec_t left = l->guard_since < 0 ? 0 : l->guard_since + r->config.guard_ms - now;
    return left > 0 ? left : 0;
}

/* ---- full syncs that have been offered ---- */

/* The cluster decides against our master, or a master of the same history is behind us: not now. */
bool guard_postpones(struct repl *r)
{
    const struct link *l = &r->link;
    if (r->env.keeps_data && r->env.keys) {
        link_fail(r, "it has lost data that we have, and the cluster is to put us in its place");
        return true;
    }
    bool same_id = memcmp(l->full_id.hex, r->id.hex, REPL_ID_LEN) == 0;
    bool behind = l->trusted && same_id && l->full_offset < r->quiet_from;
    if (!behind || !guard_watches(r) || l->master_is_replica || r->env.now - l->heard_at >= r->config.timeout_ms)
        return false;
    link_fail(r, "it is %lld bytes behind us in the same history and should catch up first",
              (long long)(history_offset(r) - l->full_offset));
    return true;
}
