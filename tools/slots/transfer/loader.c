/* See loader.h. */
#include "loader.h"

#include "common/keyslot.h"
#include "common/memory/alloc.h"
#include "pieces.h"
#include "server/persist/rdb_format.h"

enum { COMPRESS_FROM = 1 << 20, REPLICAS_WAIT_MS = 20000 };

#define CHECK_PERIOD_S 0.1

struct loader_master {
    struct member *member;
    char run_id[NODE_ID_SIZE];
    double evicted;
};

void loader_init(struct loader *l, struct fleet *f, bool replace)
{
    *l = (struct loader){ .f = f, .sender = sender_new(f), .replace = replace, .payload = BUF_INIT(BUF_UNLIMITED) };
    l->accepted = (struct request_size){ SENDER_LINK_BYTES, SENDER_LINK_BYTES };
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
    bool unsupported = reply->kind == '-' && cause_of(reply->text.p, reply->text.n) == CAUSE_UNSUPPORTED_VALUE;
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

static bool is_accepted(struct loader *l, struct request_size size)
{
    if (size.string <= l->accepted.string && size.whole <= l->accepted.whole)
        return true;
    l->accepted.string = size.string > l->accepted.string ? size.string : l->accepted.string;
    l->accepted.whole = size.whole > l->accepted.whole ? size.whole : l->accepted.whole;
    return target_accepts(l->f, l->accepted);
}

static bool write_key(struct loader *l, int db, int argc, const struct bytes *argv, bool persistent)
{
    const struct request r = { db, (int)key_slot(argv[1]), on_written, l, .number = persistent };
    uint64_t before = l->written;
    l->sent++;
    if (!is_accepted(l, request_size(argc, argv)) || !sender_add(l->sender, &r, argc, argv, 1))
        return false;
    bool batch_ended = l->written != before;
    return !batch_ended || progress_now() - l->checked_at < CHECK_PERIOD_S || loader_check(l);
}

bool loader_delete(struct loader *l, int db, struct bytes key)
{
    return write_key(l, db, 2, (struct bytes[]){ BYTES("UNLINK"), key }, false);
}

static bool write_dump(struct loader *l, const struct record *r, struct bytes dump)
{
    char when[NUM_I64_MAX];
    char usage[NUM_I64_MAX];
    struct bytes expire = bytes_of(when, num_format_i64(when, r->expire == NO_EXPIRE ? 0 : r->expire));
    struct bytes argv[8] = { BYTES("RESTORE"), r->key, expire, dump, BYTES("ABSTTL"), BYTES("REPLACE") };
    int argc = usage_append(r->usage, argv, l->replace ? 6 : 5, usage);
    bool may_have_field_ttls = dump.n && (uint8_t)dump.p[0] > RDB_TYPE_MAX_7_2;
    return write_key(l, r->db, argc, argv, r->expire == NO_EXPIRE && !may_have_field_ttls);
}

static bool write_whole(struct loader *l, const struct record *r)
{
    if (entry_type(r->entry) != TYPE_STRING || r->usage.freq >= 0 || r->usage.idle_s >= 0) {
        buf_clear(&l->payload);
        (void)rdb_dump(r->entry, r->encoded_size >= COMPRESS_FROM, &l->payload);
        return write_dump(l, r, buf_bytes(&l->payload));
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

/* ---- Large values ----
 *
 * Pieces must arrive in order and exactly once, so after any redirect or temporary error the value begins again. */

enum outcome { PIECES_FINE, PIECES_INTERRUPTED, PIECES_FORBIDDEN, PIECES_VANISHED };

struct upload {
    struct loader *loader;
    const struct record *record;
    struct bytes name;
    enum outcome outcome;
    int64_t reply; /* the last one, if it was an integer */
};

static void on_piece(const struct request *r, struct bytes key, const struct resp_token *reply)
{
    struct upload *u = r->context;
    (void)key;
    u->reply = reply->kind == ':' ? reply->n : 1;
    if (reply->kind != '-' || u->outcome != PIECES_FINE)
        return;
    struct fault fault = fault_of_error("", reply->text);
    if (sender_is_temporary(reply->text))
        u->outcome = PIECES_INTERRUPTED;
    else if (strcmp(fault.code, "NOPERM") == 0 || fault.cause == CAUSE_UNKNOWN_COMMAND)
        u->outcome = PIECES_FORBIDDEN;
    else if (fault.cause == CAUSE_NO_KEY)
        u->outcome = PIECES_VANISHED;
    else
        on_written(&(struct request){ r->db, r->slot, .context = u->loader }, u->record->key, reply);
}

static bool send_piece(void *context, int argc, const struct bytes *argv, int key)
{
    struct upload *u = context;
    struct loader *l = u->loader;
    const struct request r = { u->record->db, u->record->slot, on_piece, u, .once = true };
    l->sent += !bytes_is(argv[0], "exists");
    return is_accepted(l, request_size(argc, argv)) && sender_add(l->sender, &r, argc, argv, key) &&
           u->outcome == PIECES_FINE;
}

/* Sends a command with a key and at most one more argument, and waits for all replies. */
static bool ask(struct upload *u, const char *command, struct bytes key, struct bytes argument)
{
    (void)send_piece(u, argument.p ? 3 : 2, (struct bytes[]){ bytes_of_str(command), key, argument }, 1);
    return sender_drain(u->loader->sender) && u->outcome == PIECES_FINE;
}

/* Returns true if the key has been written or kept. */
static bool upload_once(struct upload *u)
{
    struct loader *l = u->loader;
    const struct record *r = u->record;
    const struct bytes none = { 0 };
    char when[NUM_I64_MAX];
    if (!l->replace && !ask(u, "EXISTS", r->key, none))
        return false;
    if (!l->replace && u->reply) {
        l->kept++;
        return true;
    }
    if (!pieces_build(r, u->name, send_piece, u) || !ask(u, "PERSIST", u->name, none))
        return false;
    if (!u->reply) {
        u->outcome = PIECES_VANISHED;
        return false;
    }
    if (r->expire != NO_EXPIRE && !ask(u, "PEXPIREAT", u->name, bytes_of(when, num_format_i64(when, r->expire))))
        return false;
    if (!ask(u, l->replace ? "RENAME" : "RENAMENX", u->name, r->key))
        return false;
    bool renamed = u->reply != 0;
    l->written += renamed;
    l->kept += !renamed;
    l->persistent += renamed && r->expire == NO_EXPIRE && record_field_expiry(r) == NO_EXPIRE;
    return true;
}

static bool note_vanished(struct loader *l, const struct record *r)
{
    char text[KEY_TEXT_SIZE];
    msec_t now = wall_ms() + CLOCK_SKEW_MS;
    if ((uint64_t)r->expire <= (uint64_t)now || (uint64_t)record_field_expiry(r) <= (uint64_t)now) {
        l->expired++;
        return true;
    }
    if (!l->f->o->allow_evictions)
        return loader_check(l) && fleet_fail(l->f, "the key %s was evicted or deleted while it was being written",
                                             key_text(r->db, r->key, text));
    progress_warn("omitted the key %s, which was evicted while it was being written", key_text(r->db, r->key, text));
    return true;
}

static bool write_in_pieces(struct loader *l, const struct record *r)
{
    char name[PIECES_NAME_SIZE];
    char text[KEY_TEXT_SIZE];
    struct upload u = { l, r, bytes_of_str(pieces_name(r->slot, name)) };
    if (entry_type(r->entry) == TYPE_STRING && !is_accepted(l, (struct request_size){ entry_string_len(r->entry), 0 }))
        return false;
    double end = progress_now() + l->f->o->wait_s;
    bool done;
    do {
        u.outcome = PIECES_FINE;
        done = upload_once(&u);
    } while (sender_drain(l->sender) && u.outcome == PIECES_INTERRUPTED && target_takes_pieces(l->f, r) &&
             progress_now() < end);
    if (!done || !l->replace) { /* The temporary key may remain. */
        struct upload cleanup = { l, r, u.name, PIECES_FORBIDDEN };
        (void)ask(&cleanup, "UNLINK", u.name, (struct bytes){ 0 });
    }
    if (done || fleet_error(l->f))
        return !fleet_error(l->f) && loader_check(l);
    if (u.outcome == PIECES_VANISHED) /* Later writes of the source must not be applied to an outdated value. */
        return note_vanished(l, r) && (!l->f->o->transfer.follow || loader_delete(l, r->db, r->key));
    if (u.outcome == PIECES_INTERRUPTED && target_takes_pieces(l->f, r))
        return fleet_fail(l->f, "gave up after %d s: the target keeps redirecting or rejecting the key %s",
                          l->f->o->wait_s, key_text(r->db, r->key, text));
    return write_whole(l, r);
}

bool loader_put(struct loader *l, const struct record *r)
{
    if (r->expire != NO_EXPIRE && r->expire <= wall_ms()) {
        l->expired++;
        return true;
    }
    return target_takes_pieces(l->f, r) ? write_in_pieces(l, r) : write_whole(l, r);
}

/* A small payload can hold a compressed large value, but restoring that is quick and within all limits. */
bool loader_put_dump(struct loader *l, int db, struct bytes key, struct bytes dump, msec_t expire,
                     struct key_usage usage)
{
    struct record r = { .db = db, .slot = (int)key_slot(key), .key = key, .expire = expire, .usage = usage };
    if (dump.n < PIECES_FROM || !record_decode(&r, dump))
        return write_dump(l, &r, dump);
    bool ok = target_takes_pieces(l->f, &r) ? write_in_pieces(l, &r) : write_dump(l, &r, dump);
    record_done(&r);
    return ok;
}

