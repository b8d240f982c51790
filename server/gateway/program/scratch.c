/* A participant's part of a borrowed command (see borrowed.h): copying keys, and the scratch keyspace. */
#include "common/assert.h"
#include "common/keyslot.h"
#include "common/memory/release.h"
#include "common/num.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/base/relation.h"
#include "server/clients/tracking.h"
#include "server/gateway/program/borrowed.h"
#include "server/gateway/program/scheduler.h"
#include "server/persist/rdb_load.h"

static const char err_too_large[] =
    "ERR The keys are on different shards, and their values exceed gateway-transfer-limit. Give the keys a common hash "
    "tag, or raise the limit.";
static const char err_unavailable[] = "ERR A value could not be copied between shards";

struct scratch {
    struct keyspace *ks;
    struct ks_config config;
    struct buf touched, events; /* struct key_copy, encoded */
    bool has_patterns;
    struct buf shared; /* The same for the keys whose values belong to the real keyspace. */
};

/* No key may expire in the scratch keyspace. Only its owner decides that, and may show a key after its time. */
static msec_t later_than_now(const struct scratch *scratch, msec_t expire)
{
    return expire > ks_now(scratch->ks) ? expire : ks_now(scratch->ks) + 1;
}

/* ---- sharing, which saves the host from copying its own inputs ---- */

/* Handlers convert small encodings in place, but they leave the others alone if they only read the key. */
static bool may_share(const struct instruction *in, const struct entry *e)
{
    if (!(entry_encoding(e) == ENC_QUICKLIST || entry_encoding(e) == ENC_SKIPLIST ||
          (entry_encoding(e) == ENC_HASHTABLE && entry_type(e) == TYPE_SET)))
        return false;
    for (int i = 0; i < in->keys_n; i++)
        if (!(in->keys[i].flags & KEY_RO) && bytes_eq(instruction_key(in, i), entry_key(e)))
            return false;
    return true;
}

static void share(struct scratch *scratch, int db_number, const struct entry *e)
{
    struct db *db = ks_db(scratch->ks, db_number);
    if (ks_exists(db, entry_key(e))) /* The command names it twice. */
        return;
    struct entry *twin = ks_add_object(db, entry_key(e), entry_type(e), entry_encoding(e), entry_collection(e).object);
    if (entry_expire(e) != NO_EXPIRE)
        (void)ks_set_expire(db, twin, later_than_now(scratch, entry_expire(e)));
    key_copy_encode(&scratch->shared, &(struct key_copy){ COPY_VALUE, db_number, entry_key(e), 0, BYTES("") });
}

/* Leaves empty values for the scratch keyspace to free. */
static void end_sharing(struct step_runner *s, struct scratch *scratch)
{
    struct decoder d = { .rest = buf_bytes(&scratch->shared) };
    for (struct key_copy copy; key_copy_decode(&d, s->node, &copy);) {
        struct entry *twin = ks_find(ks_db(scratch->ks, copy.db), copy.key, KS_ASIDE);
        const struct entry *e = ks_find(ks_db(db_keyspace(s->db), copy.db), copy.key, KS_ASIDE);
        ASSERT(twin && e);
        ASSERT(entry_object(twin) == entry_object(e));
        entry_set_collection(twin, value_new_empty(entry_type(e)));
    }
    buf_done(&scratch->shared);
}

/* ---- copying ---- */

/* A command can name a key many times, as JSON.MSET does for several paths, but one copy is enough. */
struct key_set {
    struct relation names;
    struct relation_side all;
};

static void key_set_init(struct key_set *set)
{
    relation_init(&set->names);
    relation_side_init(&set->all);
}

/* Returns false if the key is already in the set. */
static bool key_set_add(struct key_set *set, int db, struct bytes key)
{
    return relation_link(&set->names, &set->all, NULL, db, key) != NULL;
}

static void key_set_done(struct key_set *set)
{
    relation_unlink_side(&set->names, &set->all);
    relation_done(&set->names);
}

/* Returns an error, or NULL. Everything in `out` counts toward the limit. */
static const char *copy_value(struct step_runner *s, int db, const struct entry *e, struct buf *out)
{
    size_t limit = node_options(s->node)->gateway.transfer_limit;
    struct buf payload = BUF_INIT(limit > out->n ? limit - out->n : 0);
    bool fits = rdb_dump(e, false, &payload) == 0;
    uint64_t expire = entry_expire(e) == NO_EXPIRE ? 0 : (uint64_t)entry_expire(e);
    if (fits) {
        key_copy_encode(out, &(struct key_copy){ COPY_VALUE, db, entry_key(e), expire, buf_bytes(&payload) });
        s->node->programs->stats.borrowed_bytes += payload.n;
    }
    buf_release(&payload);
    return fits ? NULL : err_too_large;
}

/* The destination of COPY may be in another database. */
static struct db *database_of(struct step_runner *s, const struct instruction *in, int key)
{
    struct db *db = s->db;
    int64_t id;
    for (int i = 3; key == 1 && i + 1 < in->argc && command_is(in->cmd, "copy"); i++)
        if (bytes_is(in->argv[i], "db") && num_parse_i64(in->argv[i + 1], &id) && id >= 0 &&
            id < ks_databases(db_keyspace(db)))
            db = ks_db(db_keyspace(db), (int)id);
    return db;
}

/* `host` is NULL on the other shards. */
static const char *copy_key(struct step_runner *s, const struct instruction *in, int key, struct scratch *host,
                            struct key_set *copied, struct buf *out)
{
    if (!step_may_touch(s, in->keys[key].slot))
        return err_unavailable;
    struct db *db = database_of(s, in, key);
    struct entry *e = ks_write(db, instruction_key(in, key));
    /* JSON.MSET changes parts of its keys, and a pattern of SORT can name the destination. */
    bool is_input = (in->keys[key].flags & KEY_ACCESS) || (in->cmd->row->flags & CMD_JSON) ||
                    instruction_patterns(in->cmd, in->argc, in->argv);
    if (e && is_input)
        e = ks_expire_fields(db, e);
    if (s->reads)
        read_set_watch(s->reads, db, instruction_key(in, key), ks_hash(db, instruction_key(in, key)));
    if (in->cmd->row->flags & CMD_READ)
        tracking_remember_key(node_tracking(s->node), s->client, instruction_key(in, key));
    if (e && !is_input)
        key_copy_encode(out, &(struct key_copy){ COPY_PLACEHOLDER, db_id(db), entry_key(e), 0, BYTES("") });
    if (!e || !is_input || !key_set_add(copied, db_id(db), entry_key(e)))
        return NULL;
    if (!host || !may_share(in, e))
        return copy_value(s, db_id(db), e, out);
    share(host, db_id(db), e);
    return NULL;
}

/* A transaction keeps all copies until it ends, so their sum has a limit too. */
static const char *copy_keys(struct step_runner *s, const struct instruction *in, struct decoder *data,
                             struct scratch *host, struct buf *out)
{
    enum { LIMITS_PER_REQUEST = 4 };
    size_t limit = node_options(s->node)->gateway.transfer_limit, earlier = decode_number(data, SIZE_MAX);
    struct decoder d = { .rest = decode_string(data) };
    if (data->rest.n > limit || earlier / LIMITS_PER_REQUEST > limit)
        return err_too_large;
    const char *error = NULL;
    struct key_set copied;
    key_set_init(&copied);
    while (d.rest.n && in->keys_n && !error)
        error = copy_key(s, in, (int)decode_number(&d, (uint64_t)in->keys_n - 1), host, &copied, out);
    key_set_done(&copied);
    return error;
}

static void replace_if_failed(struct buf *out, const char *error)
{
    if (!error)
        return;
    buf_clear(out);
    (void)buf_printf(out, "-%s\r\n", error);
}

void borrowed_fetch(struct step_runner *s, const struct instruction *in, struct bytes data, struct buf *out)
{
    (void)buf_append_char(out, '+');
    replace_if_failed(out, copy_keys(s, in, &(struct decoder){ .rest = data }, NULL, out));
}

/* ---- the scratch keyspace ---- */

static void on_notify(void *ctx, int db, enum notify_class class, const char *event, struct bytes key)
{
    struct scratch *scratch = ctx;
    key_copy_encode(&scratch->events, &(struct key_copy){ COPY_EVENT, db, key, class, bytes_of_str(event) });
}

static void on_touched(void *ctx, struct db *db, struct bytes key)
{
    struct scratch *scratch = ctx;
    key_copy_encode(&scratch->touched, &(struct key_copy){ COPY_DELETED, db_id(db), key, 0, BYTES("") });
}

static void scratch_init(struct scratch *scratch, struct keyspace *real)
{
    const struct ks_hooks hooks = { .ctx = scratch, .notify = on_notify, .touched = on_touched };
    scratch->config = *ks_config(real);
    scratch->config.notify_flags = 0;
    scratch->touched = scratch->events = scratch->shared = BUF_INIT(BUF_UNLIMITED);
    scratch->has_patterns = false;
    scratch->ks = ks_new(ks_databases(real), &scratch->config, &hooks);
    ks_set_expire_by_deletion(scratch->ks, ks_expires_by_deletion(real));
    ks_set_now(scratch->ks, ks_now(real));
}

static void scratch_done(struct scratch *scratch)
{
    ks_free(scratch->ks);
    buf_done(&scratch->touched);
    buf_done(&scratch->events);
}

static const char *load_copies(struct step_runner *s, struct scratch *scratch, struct bytes copies)
{
    struct decoder d = { .rest = copies };
    struct key_copy copy;
    while (key_copy_decode(&d, s->node, &copy)) {
        struct db *db = ks_db(scratch->ks, copy.db);
        struct bytes body;
        struct rdb_value value;
        if (copy.kind == COPY_PATTERNS) {
            scratch->has_patterns = true;
            continue;
        }
        if (copy.kind != COPY_VALUE) {
            if (!ks_exists(db, copy.key)) /* A destination can also be an input. */
                (void)ks_set_string(db, copy.key, BYTES(""), 0, NO_EXPIRE);
            continue;
        }
        if (ks_exists(db, copy.key) && entry_type(ks_find(db, copy.key, KS_ASIDE)) != TYPE_STRING)
            continue; /* It is named twice, and may be shared. */
        if (!rdb_dump_check(copy.data, false, &body) ||
            !rdb_dump_load(body, rdb_dump_version(copy.data), &node_options(s->node)->types, &value, NULL))
            return err_unavailable;
        msec_t expire = copy.number ? later_than_now(scratch, (msec_t)copy.number) : NO_EXPIRE;
        (void)ks_remove(db, copy.key, KS_DEL_SYNC);
        (void)rdb_value_store(&value, db, copy.key, expire);
    }
    return d.failed ? err_unavailable : NULL;
}

static const char *copy_changes(struct step_runner *s, const struct instruction *in, struct scratch *scratch,
                                struct buf *out)
{
    struct decoder d = { .rest = buf_bytes(&scratch->touched) };
    struct key_copy copy;
    const char *error = NULL;
    struct key_set named, copied;
    key_set_init(&named);
    key_set_init(&copied);
    for (int i = 0; i < in->keys_n; i++)
        (void)key_set_add(&named, 0, instruction_key(in, i)); /* A lock covers all databases. */
    while (!error && key_copy_decode(&d, s->node, &copy)) {
        if (!key_set_add(&copied, copy.db, copy.key))
            continue;
        const struct entry *e = ks_find(ks_db(scratch->ks, copy.db), copy.key, KS_ASIDE);
        if (!relation_find(&named.names, 0, copy.key)) /* It is not locked. */
            error = err_unavailable;
        else if (e)
            error = copy_value(s, copy.db, e, out);
        else
            key_copy_encode(out, &copy);
    }
    key_set_done(&named);
    key_set_done(&copied);
    (void)buf_append(out, buf_bytes(&scratch->events));
    return error;
}

struct bytes borrowed_check(struct step_runner *s, const struct instruction *in)
{
    struct scratch scratch;
    scratch_init(&scratch, db_keyspace(s->db));
    struct bytes reply = step_call_unseen(s, ks_db(scratch.ks, db_id(s->db)), in);
    scratch_done(&scratch);
    return reply;
}

void borrowed_compute(struct step_runner *s, const struct instruction *in, struct bytes data, struct buf *out)
{
    struct scratch scratch;
    scratch_init(&scratch, db_keyspace(s->db));
    struct decoder received = { .rest = data };
    const char *error = copy_keys(s, in, &received, &scratch, out);
    if (!error)
        error = load_copies(s, &scratch, received.rest);
    if (!error)
        error = load_copies(s, &scratch, buf_bytes(out));
    buf_release(out);
    if (!scratch.has_patterns && instruction_patterns(in->cmd, in->argc, in->argv))
        error = "ERR SORT with BY or GET needs a newer version on all nodes";
    if (!error) {
        scratch.config.notify_flags = NOTIFY_ALL | NOTIFY_NEW | ks_config(db_keyspace(s->db))->notify_flags;
        scratch.config.notify_flags |= scratch.has_patterns ? NOTIFY_KEY_MISS : 0;
        buf_clear(&scratch.touched);
        (void)buf_append_char(out, '+');
        encode_string(out, step_call_unseen(s, ks_db(scratch.ks, db_id(s->db)), in));
        error = copy_changes(s, in, &scratch, out);
    }
    replace_if_failed(out, error);
    end_sharing(s, &scratch);
    scratch_done(&scratch);
}

/* ---- applying the result ---- */

/* Subscribers get the events of the original command instead. */
static void call_without_events(struct step_runner *s, struct db *db, int argc, struct bytes *argv, struct buf *out)
{
    unsigned *notify_flags = &node_options(s->node)->keyspace.notify_flags, configured = *notify_flags;
    *notify_flags = 0;
    struct bytes reply = step_call(s, db, command_find_original(argv[0]), argc, argv);
    *notify_flags = configured;
    if (token_is_error(reply))
        (void)buf_append(out, reply);
}

void borrowed_apply(struct step_runner *s, struct bytes data, struct buf *out)
{
    struct key_copy copy;
    if (!key_copy_decode(&(struct decoder){ .rest = data }, s->node, &copy) ||
        (copy.kind != COPY_EVENT && (s->reads || !step_may_touch(s, key_slot(copy.key))))) {
        replace_if_failed(out, err_unavailable);
        return;
    }
    struct db *db = ks_db(db_keyspace(s->db), copy.db);
    if (copy.kind == COPY_VALUE) {
        struct bytes expire = arena_printf(&s->arena, "%llu", (unsigned long long)copy.number);
        struct bytes argv[] = { BYTES("RESTORE"), copy.key, expire, copy.data, BYTES("REPLACE"), BYTES("ABSTTL") };
        call_without_events(s, db, sizeof(argv) / sizeof(*argv), argv, out);
    } else if (copy.kind == COPY_DELETED) {
        call_without_events(s, db, 2, (struct bytes[]){ BYTES("UNLINK"), copy.key }, out);
    } else if (copy.kind == COPY_EVENT) {
        struct bytes name = arena_printf(&s->arena, "%.*s", (int)copy.data.n, copy.data.p);
        ks_notify(db, copy.key, (enum notify_class)copy.number, name.p);
    }
}
