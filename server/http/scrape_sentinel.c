/* Sentinel metrics, built from the replies of SENTINEL MASTERS, REPLICAS, SENTINELS and CKQUORUM (see scrape.h). */
#include "server/http/scrape_inner.h"

#include <stdio.h>

#include "common/num.h"
#include "common/resp/read.h"
#include "common/resp/write.h"
#include "server/base/parts.h"
#include "server/drivers/sentinel/sentinel.h"

enum field {
    NAME, IP, PORT, FLAGS, EPOCH, LAST_PING, QUORUM, DOWN_AFTER, FAILOVER_TIMEOUT, PARALLEL_SYNCS, REPLICAS, SENTINELS,
    FIELDS
};
static const char *const field_names[FIELDS] = {
    "name", "ip", "port", "flags", "config-epoch", "last-ok-ping-reply", "quorum", "down-after-milliseconds",
    "failover-timeout", "parallel-syncs", "num-slaves", "num-other-sentinels",
};

/* The next token of a reply that we wrote ourselves. */
static struct resp_token next(struct bytes *reply)
{
    struct resp_token t = { 0 };
    if (resp_read_own(*reply, &t) != RESP_READ_TOKEN)
        return (struct resp_token){ .kind = 0 };
    *reply = bytes_of(reply->p + t.used, reply->n - t.used);
    return t;
}

/* The next instance of a list: an array of names and values. */
static bool next_instance(struct bytes *reply, struct bytes ret_fields[static FIELDS])
{
    struct resp_token list = next(reply);
    if (list.kind != '*')
        return false;
    for (int i = 0; i < FIELDS; i++)
        ret_fields[i] = bytes_of(NULL, 0);
    for (int64_t i = 0; i + 1 < list.n; i += 2) {
        struct bytes name = next(reply).text, value = next(reply).text;
        for (int k = 0; k < FIELDS; k++)
            if (bytes_is(name, field_names[k]))
                ret_fields[k] = value;
    }
    return true;
}

static void ask(struct scrape *s, const char *subcommand, struct bytes master, struct writer_buf *reply)
{
    const struct bytes argv[] = { BYTES("SENTINEL"), bytes_of_str(subcommand), master };
    writer_buf_init(reply, 2);
    sentinel_driver_ask(node_sentinel(s->node), master.n ? 3 : 2, argv, &reply->w);
}

static bool has(struct bytes text, const char *word)
{
    return text.n && memmem(text.p, text.n, word, strlen(word));
}

static const char *status_of(const struct bytes *fields)
{
    return has(fields[FLAGS], "o_down") ? "odown" : has(fields[FLAGS], "s_down") ? "sdown" : "ok";
}

/* Counts the master's replicas or Sentinels that are not down. */
static double count_usable(struct scrape *s, const char *subcommand, struct bytes master)
{
    struct writer_buf reply;
    ask(s, subcommand, master, &reply);
    struct bytes rest = writer_buf_bytes(&reply), fields[FIELDS];
    double usable = 0;
    (void)next(&rest);
    while (next_instance(&rest, fields))
        usable += strcmp(status_of(fields), "ok") == 0;
    writer_buf_done(&reply);
    return usable;
}

static const struct sentinel_metric {
    struct family family;
    enum field field;  /* the source of the value; for FIELDS, see value_of */
    double scale, more;
    const char *counts; /* the subcommand whose usable instances are counted, or NULL */
} metrics[] = {
    { { "redis_sentinel_master_status", GAUGE, "1 if the master is reachable" }, FIELDS, 1, 0, NULL },
    { { "redis_sentinel_master_slaves", GAUGE, "Known replicas" }, REPLICAS, 1, 0, NULL },
    { { "redis_sentinel_master_sentinels", GAUGE, "Known Sentinels, including this one" }, SENTINELS, 1, 1, NULL },
    { { "redis_sentinel_master_ok_slaves", GAUGE, "Reachable replicas" }, FIELDS, 1, 0, "REPLICAS" },
    { { "redis_sentinel_master_ok_sentinels", GAUGE, "Reachable Sentinels, including this one" },
      FIELDS,
      1,
      1,
      "SENTINELS" },
    { { "redis_sentinel_master_config_epoch", GAUGE, "Configuration epoch; increases with each failover" },
      EPOCH,
      1,
      0,
      NULL },
    { { "redis_sentinel_master_last_ok_ping_reply_seconds", GAUGE, "Time since the master last replied to PING" },
      LAST_PING,
      1e-3,
      0,
      NULL },
    { { "redis_sentinel_master_setting_ckquorum", GAUGE, "Configured quorum" }, QUORUM, 1, 0, NULL },
    { { "redis_sentinel_master_setting_down_after_milliseconds", GAUGE, "Configured down-after-milliseconds" },
      DOWN_AFTER,
      1,
      0,
      NULL },
    { { "redis_sentinel_master_setting_failover_timeout", GAUGE, "Configured failover-timeout, milliseconds" },
      FAILOVER_TIMEOUT,
      1,
      0,
      NULL },
    { { "redis_sentinel_master_setting_parallel_syncs", GAUGE, "Configured parallel-syncs" },
      PARALLEL_SYNCS,
      1,
      0,
      NULL },
};

static double value_of(struct scrape *s, const struct sentinel_metric *m, const struct bytes *fields)
{
    double v = 0;
    if (m->counts)
        return count_usable(s, m->counts, fields[NAME]) + m->more;
    if (m->field == FIELDS)
        return strcmp(status_of(fields), "ok") == 0;
    (void)num_parse_double(fields[m->field], &v);
    return v * m->scale + m->more;
}

static void write_metric(struct scrape *s, const struct sentinel_metric *m, const struct bytes *fields)
{
    char address[METRICS_LABEL_MAX];
    snprintf(address, sizeof(address), "%.*s:%.*s", (int)fields[IP].n, fields[IP].p, (int)fields[PORT].n,
             fields[PORT].p);
    const struct metrics_label labels[] = { { "master_name", fields[NAME] },
                                            { "master_address", bytes_of_str(address) },
                                            { "master_status", bytes_of_str(status_of(fields)) } };
    scrape_open(s, &m->family, m == metrics ? 3 : 2, labels);
    metrics_value(&s->text, value_of(s, m, fields));
}

static void write_quorum(struct scrape *s, struct bytes master)
{
    static const struct family quorum = { "redis_sentinel_master_ckquorum_status", GAUGE,
                                          "1 if a failover can be authorized; message is the CKQUORUM reply" };
    struct writer_buf reply;
    ask(s, "CKQUORUM", master, &reply);
    struct bytes rest = writer_buf_bytes(&reply);
    const struct resp_token t = next(&rest);
    scrape_open(s, &quorum, 2, (struct metrics_label[]){ { "master_name", master }, { "message", t.text } });
    metrics_count(&s->text, t.kind == '+');
    writer_buf_done(&reply);
}

bool scrape_sentinel(struct scrape *s)
{
    if (!node_sentinel(s->node))
        return false;
    struct writer_buf masters;
    struct bytes fields[FIELDS];
    ask(s, "MASTERS", BYTES(""), &masters);
    for (size_t i = 0; i <= sizeof(metrics) / sizeof(*metrics); i++) {
        struct bytes rest = writer_buf_bytes(&masters);
        (void)next(&rest);
        for (s->headed = false; next_instance(&rest, fields);) {
            if (i < sizeof(metrics) / sizeof(*metrics))
                write_metric(s, &metrics[i], fields);
            else
                write_quorum(s, fields[NAME]);
        }
    }
    writer_buf_done(&masters);
    return false;
}
