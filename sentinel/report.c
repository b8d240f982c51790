/* What SENTINEL MASTER, REPLICAS and SENTINELS, INFO and ROLE show. Names and order of the fields are Redis'. */
#include <inttypes.h>
#include <stdarg.h>

#include "common/buf.h"
#include "common/resp/fields.h"
#include "common/stat_rows.h"
#include "sentinel/inner.h"

/* ---- flags ---- */

static void flag(struct buf *b, const char *word, bool on)
{
    if (on)
        (void)buf_printf(b, "%s%s", b->n ? "," : "", word);
}

static void flags(const struct sentinel *s, struct instance *i, struct buf *b)
{
    const struct master *m = i->kind == MASTER ? master_of(i) : NULL;
    const struct replica *r = i->kind == REPLICA ? replica_of(i) : NULL;
    flag(b, "s_down", is_down(i));
    flag(b, "o_down", m && is_odown(m));
    flag(b, kind_name(i->kind), true);
    flag(b, "disconnected", !link_usable(i));
    flag(b, "master_down", i->kind == SENTINEL && health_peer_agrees(s, peer_of(i)));
    flag(b, "failover_in_progress", m && m->state != FAILOVER_NONE);
    flag(b, "promoted", r && i->master->promoted == r);
    flag(b, "reconf_sent", r && r->reconf == RECONF_SENT);
    flag(b, "reconf_inprog", r && r->reconf == RECONF_INPROG);
    flag(b, "reconf_done", r && r->reconf == RECONF_DONE);
    flag(b, "force_failover", m && is_forced(m));
}

/* ---- fields ---- */

static msec_t ago(const struct sentinel *s, msec_t when)
{
    return when ? s->env.now - when : 0;
}

static void master_fields(const struct sentinel *s, struct master *m, struct resp_fields *f)
{
    (void)s;
    resp_field_i64(f, "config-epoch", (int64_t)m->config_epoch);
    resp_field_i64(f, "num-slaves", instances(&m->replicas));
    resp_field_i64(f, "num-other-sentinels", instances(&m->peers));
    resp_field_i64(f, "quorum", m->quorum);
    resp_field_i64(f, "failover-timeout", m->failover_timeout);
    resp_field_i64(f, "parallel-syncs", m->parallel_syncs);
    if (m->notification_script)
        resp_field(f, "notification-script", m->notification_script);
    if (m->reconfig_script)
        resp_field(f, "client-reconfig-script", m->reconfig_script);
}

static void replica_fields(const struct replica *r, struct resp_fields *f)
{
    resp_field_i64(f, "master-link-down-time", r->link_down_ms);
    resp_field(f, "master-link-status", r->link_ok ? "ok" : "err");
    resp_field(f, "master-host", r->master_host[0] ? r->master_host : "?");
    resp_field_i64(f, "master-port", r->master_port);
    resp_field_i64(f, "slave-priority", r->priority);
    resp_field_i64(f, "slave-repl-offset", r->offset);
    resp_field_i64(f, "replica-announced", r->announced);
}

static void peer_fields(const struct sentinel *s, const struct peer *p, struct resp_fields *f)
{
    resp_field_i64(f, "last-hello-message", ago(s, p->heard_at));
    resp_field(f, "voted-leader", p->vote.candidate[0] && s->env.now <= p->reply_expires ? p->vote.candidate : "?");
    resp_field_i64(f, "voted-leader-epoch", (int64_t)p->vote.epoch);
}

static void all_fields(const struct sentinel *s, struct instance *i, struct resp_fields *f)
{
    const struct link *l = i->link;
    struct buf words = BUF_INIT(BUF_UNLIMITED);
    flags(s, i, &words);
    resp_field(f, "name", i->name);
    resp_field(f, "ip", shown_host(s, &i->at));
    resp_field_i64(f, "port", i->at.port);
    resp_field(f, "runid", i->runid);
    resp_field(f, "flags", buf_cstr(&words));
    buf_done(&words);
    resp_field_i64(f, "link-pending-commands", l->waiting_n);
    resp_field_i64(f, "link-refcount", l->refs);
    if (i->kind == MASTER && master_of(i)->state != FAILOVER_NONE)
        resp_field(f, "failover-state", failover_state_name(master_of(i)->state));
    resp_field_i64(f, "last-ping-sent", ago(s, l->awaited_since));
    resp_field_i64(f, "last-ok-ping-reply", ago(s, l->good_at));
    resp_field_i64(f, "last-ping-reply", ago(s, l->answered_at));
    if (is_down(i))
        resp_field_i64(f, "s-down-time", ago(s, i->down_since));
    if (i->kind == MASTER && is_odown(master_of(i)))
        resp_field_i64(f, "o-down-time", ago(s, master_of(i)->odown_since));
    resp_field_i64(f, "down-after-milliseconds", i->master->down_after);
    if (i->kind != SENTINEL) {
        resp_field_i64(f, "info-refresh", ago(s, i->info_at));
        resp_field(f, "role-reported", kind_name(i->role));
        resp_field_i64(f, "role-reported-time", ago(s, i->role_since));
    }
    if (i->kind == MASTER)
        master_fields(s, master_of(i), f);
    else if (i->kind == REPLICA)
        replica_fields(replica_of(i), f);
    else
        peer_fields(s, peer_of(i), f);
}

void show_instance(const struct sentinel *s, struct instance *i, struct writer *w)
{
    struct resp_fields f = resp_fields_begin(w);
    all_fields(s, i, &f);
    resp_fields_end(&f);
}

/* ---- INFO, ROLE ---- */

static void info_master(const struct sentinel *s, struct master *m, int n, struct buf *b)
{
    const char *status = is_odown(m) ? "odown" : is_down(&m->i) ? "sdown" : "ok";
    (void)buf_printf(b, "master%d:name=%s,status=%s,address=%s:%d,slaves=%d,sentinels=%d\r\n", n, m->i.name, status,
                     shown_host(s, &m->i.at), m->i.at.port, instances(&m->replicas), instances(&m->peers) + 1);
}

void sentinel_info(const struct sentinel *s, msec_t now, struct stat_out *out)
{
    GAUGE("sentinel_masters", NUM, ONE, "redis_*", "Monitored masters", instances(&s->masters));
    GAUGE("sentinel_tilt", NUM, ONE, "redis_*", "1 in TILT mode", s->tilt_since != 0);
    FIELD("sentinel_tilt_since_seconds", SEC, ONE, "Time in TILT mode, or -1",
          s->tilt_since ? (now - s->tilt_since) / 1000 : -1);
    GAUGE("sentinel_running_scripts", NUM, ONE, "redis_*", "Running scripts", instances(&s->scripts.running));
    GAUGE("sentinel_scripts_queue_length", NUM, ONE, "redis_*", "Queued scripts", scripts_count(&s->scripts));
    GAUGE("sentinel_simulate_failure_flags", NUM, ONE, "redis_*", "Flags set by SENTINEL SIMULATE-FAILURE",
          s->failures);
    if (!LINES("master[0-9]*", "A monitored master", STAT_ONE))
        return;
    int n = 0;
    EACH_INSTANCE(&s->masters, i)
        info_master(s, master_of(i), n++, out->text);
}

void sentinel_master_names(const struct sentinel *s, struct writer *w)
{
    resp_array(w, instances(&s->masters));
    EACH_INSTANCE(&s->masters, i)
        resp_bulk_str(w, i->name);
}

bool sentinel_watch_at(const struct sentinel *s, int number, struct sentinel_watch *ret_watch)
{
    EACH_INSTANCE(&s->masters, i)
        if (number-- == 0) {
            const struct master *m = master_of(i);
            *ret_watch = (struct sentinel_watch){ .name = i->name,
                                                  .host = i->at.host,
                                                  .sentinels = instances(&m->peers) + 1,
                                                  .usable = health_usable_sentinels(m) };
            return true;
        }
    return false;
}
