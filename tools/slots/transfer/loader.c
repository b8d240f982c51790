/* See loader.h. */
#include "loader.h"

#include "common/keyslot.h"
#include "common/memory/alloc.h"
#include "common/text.h"
#include "server/persist/rdb_format.h"

enum { COMPRESS_FROM = 1 << 20, REPLICAS_WAIT_MS = 20000 };

#define CHECK_PERIOD_S 0.1

struct loader_master {
    struct member *member;
    char run_id[NODE_ID_SIZE];
    double evicted;
};

bool target_open(struct fleet *f)
{
    if (!fleet_open_any(f))
        return false;
    if (f->group && !f->sentinels && f->members[0]->replica)
        return fleet_fail(f, "%s is a replica; give the address of the master that should receive the keys",
                          f->members[0]->address);
    return fleet_lock(f) && fleet_wait(f, fleet_patience(f), masters_serve, NULL);
}

bool target_has_database(struct fleet *f, int db)
{
    EACH_MASTER(f, m) {
        if (db && !(member_try(m, "SELECT %d", db) && member_try(m, "SELECT 0")))
            return fleet_fail(f, "the source uses database %d, so the target needs '%s %d' or more (%s)", db,
                              f->group ? "databases" : "cluster-databases", db + 1, m->error);
    }
    return true;
}

bool target_has_room(struct fleet *f, const uint64_t bytes[SLOTS], bool flushed)
{
    EACH_MASTER(f, m) {
        double limit = info_number(m->info, "maxmemory");
        double used = flushed ? info_number(m->info, "used_memory_startup")
                              : info_number(m->info, "used_memory") - info_number(m->info, "mem_not_counted_for_evict");
        bool evicts = !info_is(m->info, "maxmemory_policy", "noeviction");
        uint64_t needed = 0;
        for (int s = 0; s < SLOTS; s++)
            needed += f->owner[s] == m ? bytes[s] : 0;
        if (limit <= 0 || !needed || used + (double)needed <= limit || (evicts && f->o->allow_evictions))
            continue;
        char need[TEXT_MEMORY_MAX], room[TEXT_MEMORY_MAX];
        text_format_memory(need, needed);
        text_format_memory(room, limit > used ? (uint64_t)(limit - used) : 0);
        return fleet_fail(f, "%s needs at least %s for its keys, but its maxmemory leaves %s. Nothing was changed. "
                             "Raise the limit or add shards%s", m->address, need, room,
                          evicts ? ", or use --allow-evictions" : "");
    }
    return true;
}

/* The flush ends an OOM error, and the key of the check can be redirected or forbidden, so those do not count. */
static bool prevents_restore(const struct member *m)
{
    return strstr(m->error, "to run") || strstr(m->error, "unknown command") || member_replied(m, "MISCONF") ||
           member_replied(m, "NOREPLICAS");
}

/* Queuing a command checks that the server would accept it, without running it. */
static bool may_flush_and_write(struct member *m)
{
    static const char *const commands[] = { "FUNCTION FLUSH", "FLUSHALL SYNC", "SET key 0", "RESTORE key 0 0" };
    if (!member_try(m, "DISCARD") && !strstr(m->error, "without MULTI"))
        return true; /* The transaction could not be ended. */
    if (!member_try(m, "MULTI"))
        return true;
    for (size_t i = 0; i < sizeof(commands) / sizeof(*commands); i++)
        if (!member_try(m, commands[i]) && prevents_restore(m))
            (void)fleet_fail(m->fleet, "no key was deleted, because a required command is rejected: %s", m->error);
    return member_do(m, "DISCARD") && !fleet_error(m->fleet);
}

bool target_flush(struct fleet *f)
{
    EACH_MASTER(f, m)
    {
        if (!may_flush_and_write(m))
            return false;
    }
    EACH_MASTER(f, m) {
        member_set_timeout(m, f->o->wait_s);
        if ((m->slots || info_keys(m->info) > 0) && !(member_do(m, "FUNCTION FLUSH") && member_do(m, "FLUSHALL SYNC")))
            return false;
        member_set_timeout(m, FLEET_TIMEOUT_S);
    }
    return masters_update_info(f);
}

void loader_init(struct loader *l, struct fleet *f, bool replace)
{
    *l = (struct loader){ .f = f, .sender = sender_new(f), .replace = replace, .payload = BUF_INIT(BUF_UNLIMITED) };
    l->masters = mem_zalloc((size_t)f->n * sizeof(*l->masters));
    EACH_MASTER(f, m) {
        struct loader_master *was = &l->masters[l->masters_n++];
        was->member = m;
        was->evicted = info_number(m->info, "evicted_keys");
        memcpy(was->run_id, m->run_id, sizeof(was->run_id));
    }
}

void loader_done(struct loader *l)
{
    sender_free(l->sender);
    mem_free(l->masters);
    buf_done(&l->payload);
}

static bool is_replaced(const struct loader_master *was)
{
    const struct member *m = was->member;
    bool outvoted = m->claimed && !m->slots; /* It has not heard of its successor yet. */
    return outvoted || !member_is_master(m) || !info_is(m->info, "role", "master") ||
           !info_is(m->info, "run_id", was->run_id);
}

bool loader_check(struct loader *l)
{
    for (int i = 0; i < l->masters_n && fleet_continues(l->f); i++) {
        const struct loader_master *was = &l->masters[i];
        struct member *m = was->member;
        if (progress_now() - l->checked_at > 1) /* The server may have closed the idle connection. */
            member_probe(m);
        l->failed_over = !member_update_info(m) || is_replaced(was);
        if (l->failed_over)
            return fleet_fail(l->f, "%s has restarted or is no longer a master", m->address);
        if (info_number(m->info, "evicted_keys") > was->evicted && !l->f->o->allow_evictions)
            return fleet_fail(l->f, "%s has reached its maxmemory and is evicting keys; raise the limit, add shards, "
                                    "or use --allow-evictions", m->address);
    }
    l->checked_at = progress_now();
    return !fleet_error(l->f);
}

bool loader_finish(struct loader *l)
{
    return sender_replicate(l->sender, REPLICAS_WAIT_MS) && fleet_wait(l->f, l->f->o->wait_s, masters_serve, NULL) &&
           loader_check(l);
}

bool loader_lost_master(const struct loader *l)
{
    for (int i = 0; i < l->masters_n; i++)
        if (!l->masters[i].member->c)
            return true;
    fleet_refresh(l->f); /* A failover can also show as an error reply. */
    for (int i = 0; i < l->masters_n; i++)
        if (is_replaced(&l->masters[i]))
            return true;
    return l->failed_over || sender_was_disconnected(l->sender);
}

/* An import fetches such a key again after each write to it. */
static void note_omitted(struct loader *l, int db, struct bytes key)
{
    enum { LISTED = 10 };
    char text[KEY_TEXT_SIZE];
    l->sent--;
    if (++l->omitted <= LISTED)
        progress_warn("omitted the key %s, whose type is not supported%s", key_text(db, key, text),
                      l->omitted == LISTED ? "; further such keys are not listed" : "");
}

static void on_written(const struct request *r, struct bytes key, const struct resp_token *reply)
{
    struct loader *l = r->context;
    char text[KEY_TEXT_SIZE];
    bool unsupported = reply->kind == '-' && memmem(reply->text.p, reply->text.n, "Bad data format:", 16);
    l->persistent += reply->kind == '+' && r->number;
    if (reply->null || (reply->kind == '-' && reply->text.n > 7 && memcmp(reply->text.p, "BUSYKEY", 7) == 0))
        l->kept++;
    else if (reply->kind != '-')
        l->written++;
    else if (unsupported && l->f->o->transfer.skip_unsupported)
        note_omitted(l, r->db, key);
    else
        (void)fleet_fail(l->f, "%s rejected the key %s: %.*s%s", l->f->owner[r->slot]->address,
                         key_text(r->db, key, text), (int)reply->text.n, reply->text.p,
                         unsupported ? "; use --skip-unsupported to omit such data" : "");
}

static bool write_key(struct loader *l, int db, int argc, const struct bytes *argv, bool persistent)
{
    const struct request r = { db, (int)key_slot(argv[1]), on_written, l, .number = persistent };
    uint64_t before = l->written;
    l->sent++;
    if (!sender_add(l->sender, &r, argc, argv, 1))
        return false;
    bool batch_ended = l->written != before;
    return !batch_ended || progress_now() - l->checked_at < CHECK_PERIOD_S || loader_check(l);
}

bool loader_delete(struct loader *l, int db, struct bytes key)
{
    return write_key(l, db, 2, (struct bytes[]){ BYTES("UNLINK"), key }, false);
}

bool loader_put_payload(struct loader *l, int db, struct bytes key, struct bytes dump, msec_t expire)
{
    char text[NUM_I64_MAX];
    struct bytes when = bytes_of(text, num_format_i64(text, expire == NO_EXPIRE ? 0 : expire));
    const struct bytes argv[] = { BYTES("RESTORE"), key, when, dump, BYTES("ABSTTL"), BYTES("REPLACE") };
    bool may_have_field_ttls = dump.n && (uint8_t)dump.p[0] > RDB_TYPE_MAX_7_2;
    return write_key(l, db, l->replace ? 6 : 5, argv, expire == NO_EXPIRE && !may_have_field_ttls);
}

bool loader_put(struct loader *l, const struct record *r)
{
    if (r->expire != NO_EXPIRE && r->expire <= wall_ms()) {
        l->expired++;
        return true;
    }
    if (entry_type(r->entry) != TYPE_STRING) {
        buf_clear(&l->payload);
        (void)rdb_dump(r->entry, r->encoded_size >= COMPRESS_FROM, &l->payload);
        return loader_put_payload(l, r->db, r->key, buf_bytes(&l->payload), r->expire);
    }
    char scratch[ELEMENT_SCRATCH], when[NUM_I64_MAX];
    struct bytes argv[6] = { BYTES("SET"), r->key, entry_string(r->entry, scratch), BYTES("NX") };
    int argc = l->replace ? 3 : 4;
    if (r->expire != NO_EXPIRE) {
        argv[argc++] = BYTES("PXAT");
        argv[argc++] = bytes_of(when, num_format_i64(when, r->expire));
    }
    return write_key(l, r->db, argc, argv, r->expire == NO_EXPIRE);
}
