/* The way in: one event, one look at the time. */
#include <string.h>

#include "common/memory/alloc.h"
#include "common/text.h"
#include "sentinel/inner.h"

static const struct periods usual = {
    .info = 10000,
    .ping = 1000,
    .ask = 1000,
    .publish = 2000,
    .default_down_after = 30000,
    .default_failover_timeout = 180000,
    .tilt_trigger = 2000,
    .tilt = 30000,
    .reconf_timeout = 10000,
    .min_reconnect = 15000,
    .election_timeout = 10000,
    .script_max = 60000,
    .script_retry = 30000,
};

struct sentinel *sentinel_new(const struct sentinel_config *config, const unsigned char seed[SENTINEL_SEED_BYTES])
{
    struct sentinel *s = mem_zalloc(sizeof(*s));
    uint64_t chance;
    memcpy(&chance, seed + SENTINEL_ID_LEN / 2, sizeof(chance));
    prng_init(&s->chance, chance);
    witness_init(&s->witness, chance + 1);
    text_hex(s->id, seed, SENTINEL_ID_LEN / 2);
    s->config = *config;
    s->config.requirepass = config->requirepass ? mem_strdup(config->requirepass) : NULL;
    s->periods = usual;
    s->deny_scripts_reconfig = true;
    arena_init(&s->arena);
    list_init(&s->masters);
    scripts_init(&s->scripts);
    return s;
}

void sentinel_free(struct sentinel *s)
{
    if (!s)
        return;
    s->out = NULL;
    EACH_INSTANCE(&s->masters, i)
        instance_free(s, i);
    scripts_done(&s->scripts);
    witness_done(&s->witness);
    arena_done(&s->arena);
    mem_free((char *)s->config.requirepass);
    mem_free(s->announce_ip);
    mem_free(s->user);
    mem_free(s->pass);
    mem_free(s->routes);
    mem_free(s);
}

const char *sentinel_id(const struct sentinel *s)
{
    return s->id;
}

void step_begin(struct sentinel *s, const struct sentinel_env *env, struct sentinel_actions *out)
{
    out->n = 0;
    out->save = out->only_if_saved = false;
    s->out = out;
    s->env = *env;
    arena_reset(&s->arena);
}

/* ---- the clock ---- */

/* More often than ten times a second, and never in step with others. */
static void next_tick(struct sentinel *s)
{
    enum { PER_SECOND = 10, URGENT_MS = 2 };
    s->next_tick = s->env.now + 1000 / (PER_SECOND + (msec_t)prng_below(&s->chance, PER_SECOND));
    EACH_INSTANCE(&s->masters, i)
        if (failover_is_urgent(s, master_of(i)))
            s->next_tick = s->env.now + URGENT_MS;
}

msec_t sentinel_deadline(const struct sentinel *s)
{
    return s->next_tick;
}

static void look_at_clock(struct sentinel *s)
{
    msec_t now = s->env.now;
    if (s->last_tick && now - s->last_tick > s->periods.tilt_trigger) {
        s->tilt_since = now;
        tell_text(s, SENTINEL_WARNING, "+tilt", NULL, "#tilt mode entered");
    } else if (s->tilt_since && now - s->tilt_since >= s->periods.tilt) {
        s->tilt_since = 0;
        tell_text(s, SENTINEL_WARNING, "-tilt", NULL, "#tilt mode exited");
    }
    s->last_tick = now;
}

static void watch(struct sentinel *s, struct instance *i)
{
    link_keep(s, i);
    probe_instance(s, i);
    if (!s->tilt_since)
        judge(s, i);
}

static void decide(struct sentinel *s, struct master *m)
{
    judge_together(s, m);
    strong_revive_shard(s, m);
    if (failover_may_start(s, m)) {
        failover_start(s, m);
        ask_peers(s, m, true);
    }
    failover_go_on(s, m);
    ask_peers(s, m, false);
    restart_tick(s, m);
    membership_expire(s, m);
}

static void tick(struct sentinel *s)
{
    look_at_clock(s);
    EACH_INSTANCE(&s->masters, i) {
        struct master *m = master_of(i);
        watch(s, i);
        EACH_INSTANCE(&m->replicas, r)
            watch(s, r);
        EACH_INSTANCE(&m->peers, p)
            watch(s, p);
        if (!s->tilt_since)
            decide(s, m);
    }
    scripts_turn(s);
    next_tick(s);
}

/* ---- entries ---- */

/* What the file said of it had no time. */
static void begin_all(struct sentinel *s, struct instance *master)
{
    instance_begin(s, master);
    EACH_INSTANCE(&master_of(master)->replicas, i) {
        instance_begin(s, i);
        replica_of(i)->master_since = s->env.now;
    }
    EACH_INSTANCE(&master_of(master)->peers, i)
        instance_begin(s, i);
}

void sentinel_start(struct sentinel *s, const struct sentinel_env *env, struct sentinel_actions *out)
{
    step_begin(s, env, out);
    save(s);
    note(s, SENTINEL_NOTICE, "Sentinel ID is %s", s->id);
    EACH_INSTANCE(&s->masters, i) {
        begin_all(s, i);
        tell(s, SENTINEL_WARNING, "+monitor", i, "quorum %d", master_of(i)->quorum);
    }
    next_tick(s);
    s->out = NULL;
}

void sentinel_step(struct sentinel *s, const struct sentinel_event *e, struct sentinel_actions *out)
{
    step_begin(s, &e->env, out);
    switch (e->kind) {
    case SENTINEL_TICK:
        tick(s);
        break;
    case SENTINEL_UP:
        link_opened(s, e->conn, e->bytes, e->local);
        break;
    case SENTINEL_DOWN:
        link_lost(s, e->conn, e->status);
        break;
    case SENTINEL_INPUT:
        link_input(s, e->conn, e->bytes);
        break;
    case SENTINEL_BEGAN:
        script_began(s, e->script, e->status);
        break;
    case SENTINEL_ENDED:
        script_ended(s, e->script, e->status, e->signo);
        break;
    }
    s->out = NULL;
}

void sentinel_hello(struct sentinel *s, const struct sentinel_env *env, struct bytes payload,
                    struct sentinel_actions *out)
{
    step_begin(s, env, out);
    on_hello(s, payload);
    s->out = NULL;
}
