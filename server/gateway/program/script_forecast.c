/* See script_forecast.h. */
#include "server/gateway/program/script_forecast.h"

#include "common/hash.h"
#include "common/num.h"
#include "server/gateway/program/script_tokens.h"
#include "server/gateway/tokens.h"

enum { FACTS_BYTES_MAX = 64 << 20 };

#define TIME_MAX ((int64_t)1 << 50) /* It cannot overflow, even in seconds and relative to the current time. */

/* The last call that named the key was this successful command. If `cmd` is NULL, SCAN or KEYS has found the key. */
struct fact {
    struct bytes key;
    const struct command_entry *cmd;
};

/* ---- facts ---- */

static struct bytes fact_key(const void *fact)
{
    return ((const struct fact *)fact)->key;
}

static const struct table_kind by_key = { .key = fact_key, .hash = hash_bytes };

void script_forecast_init(struct script_forecast *f)
{
    *f = (struct script_forecast){ 0 };
    table_init(&f->facts);
}

void script_forecast_done(struct script_forecast *f)
{
    table_done(&f->facts);
    arena_done(&f->arena);
}

void script_forecast_forget(struct script_forecast *f)
{
    table_done(&f->facts);
    table_init(&f->facts);
    arena_reset(&f->arena);
    f->bytes = 0;
}

static void use_database(struct script_forecast *f, int db)
{
    if (db != f->db)
        script_forecast_forget(f);
    f->db = db;
}

static const struct fact *find(const struct script_forecast *f, struct bytes key, struct table_at *ret_at)
{
    return table_find(&f->facts, &by_key, hash_bytes(key), key, ret_at);
}

/* The result stays valid until script_forecast_forget. */
static const struct fact *take(struct script_forecast *f, struct bytes key)
{
    struct table_at at;
    const struct fact *fact = find(f, key, &at);
    if (fact)
        table_remove(&f->facts, &by_key, &at);
    return fact;
}

/* Returns true if all keys are different and were known to exist. */
static bool take_keys(struct script_forecast *f, const struct instruction *in)
{
    bool existed = true;
    for (int i = 0; i < in->keys_n; i++) {
        const struct fact *fact = take(f, instruction_key(in, i));
        existed &= fact && !fact->cmd;
    }
    return existed;
}

static void put(struct script_forecast *f, struct bytes key, const struct command_entry *cmd)
{
    if (f->bytes > FACTS_BYTES_MAX)
        script_forecast_forget(f);
    (void)take(f, key);
    struct fact *fact = arena_alloc(&f->arena, sizeof(*fact));
    *fact = (struct fact){ arena_copy(&f->arena, key), cmd };
    f->bytes += sizeof(*fact) + key.n;
    table_insert(&f->facts, &by_key, hash_bytes(key), fact, TABLE_NOT_DUE);
}

/* ---- commands that cannot fail ---- */

static bool is_one_of(const struct instruction *in, const char *names)
{
    return !in->cmd->parent && script_token_in(bytes_of_str(in->cmd->row->name), names);
}

static bool is_time(struct bytes text, int64_t min)
{
    int64_t n;
    return num_parse_i64(text, &n) && n >= min && n <= TIME_MAX;
}

static bool succeeds_on_any_type(const struct instruction *in)
{
    const struct bytes *argv = in->argv;
    if (is_one_of(in, "expire pexpire expireat pexpireat"))
        return is_time(argv[2], -TIME_MAX) &&
               (in->argc == 3 || (in->argc == 4 && (bytes_is(argv[3], "nx") || bytes_is(argv[3], "xx") ||
                                                    bytes_is(argv[3], "gt") || bytes_is(argv[3], "lt"))));
    if (is_one_of(in, "set"))
        return in->argc == 3 ||
               (in->argc == 5 && (bytes_is(argv[3], "ex") || bytes_is(argv[3], "px")) && is_time(argv[4], 1));
    if (is_one_of(in, "setex psetex"))
        return is_time(argv[2], 1);
    return is_one_of(in, "del unlink persist");
}

static bool has_only_scores_and_members(const struct instruction *in)
{
    double score;
    for (int i = 2; i < in->argc; i += 2)
        if (i + 1 == in->argc || !num_parse_double(in->argv[i], &score))
            return false;
    return true;
}

static bool succeeds_on_its_type(const struct instruction *in)
{
    if (is_one_of(in, "zadd"))
        return has_only_scores_and_members(in);
    if (is_one_of(in, "hset"))
        return in->argc % 2 == 0;
    return is_one_of(in, "sadd srem lpush rpush hdel zrem");
}

/* ---- calls ---- */

bool script_forecast_answer(struct script_forecast *f, int db, const struct instruction *in, bool ignores_reply,
                            struct buf *ret_reply)
{
    use_database(f, db);
    if (!in->keys_n)
        return false;
    bool answers;
    if (succeeds_on_any_type(in)) {
        answers = (take_keys(f, in) && is_one_of(in, "del unlink")) || ignores_reply;
    } else {
        struct table_at at;
        const struct fact *fact = find(f, instruction_key(in, 0), &at);
        answers = ignores_reply && fact && fact->cmd == in->cmd && succeeds_on_its_type(in);
    }
    if (answers)
        token_put(ret_reply, ':', in->keys_n); /* It is right for DEL and UNLINK, and otherwise unused. */
    return answers;
}

void script_forecast_learn(struct script_forecast *f, int db, const struct instruction *in, struct bytes reply)
{
    use_database(f, db);
    (void)take_keys(f, in);
    bool lists_keys = is_one_of(in, "scan keys");
    if (lists_keys || (!in->keys_n && (in->cmd->row->flags & CMD_WRITE)))
        script_forecast_forget(f);
    if (!reply.n || token_is_error(reply))
        return;
    if (succeeds_on_its_type(in))
        put(f, instruction_key(in, 0), in->cmd);
    if (!lists_keys)
        return;
    /* These keys cannot expire or be evicted, because all slots are locked and the time of the steps stands still. */
    for (int headers = is_one_of(in, "scan") ? 3 : 1; headers; headers--)
        (void)token_take(&reply);
    while (reply.n)
        put(f, token_take(&reply).text, NULL);
}
