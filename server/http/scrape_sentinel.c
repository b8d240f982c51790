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

static double number(struct bytes text)
{
    double v = 0;
    (void)num_parse_double(text, &v);
    return v;
}

enum { OK_REPLICAS = 3, OK_SENTINELS = 4, MASTER_FAMILIES = 11 }; /* positions in write_master */

static void write_master(struct scrape *s, int family, const struct bytes *fields)
{
    const struct sample samples[MASTER_FAMILIES] = {
        { "redis_sentinel_master_status", GAUGE, "1 if the master is reachable", strcmp(status_of(fields), "ok") == 0 },
        { "redis_sentinel_master_slaves", GAUGE, "Known replicas", number(fields[REPLICAS]) },
        { "redis_sentinel_master_sentinels", GAUGE, "Known Sentinels, including this one",
          number(fields[SENTINELS]) + 1 },
        { "redis_sentinel_master_ok_slaves", GAUGE, "Reachable replicas",
          family == OK_REPLICAS ? count_usable(s, "REPLICAS", fields[NAME]) : 0 },
        { "redis_sentinel_master_ok_sentinels", GAUGE, "Reachable Sentinels, including this one",
          family == OK_SENTINELS ? count_usable(s, "SENTINELS", fields[NAME]) + 1 : 0 },
        { "redis_sentinel_master_config_epoch", GAUGE, "Configuration epoch; increases with each failover",
          number(fields[EPOCH]) },
        { "redis_sentinel_master_last_ok_ping_reply_seconds", GAUGE, "Time since the master last replied to PING",
          number(fields[LAST_PING]) / 1000 },
        { "redis_sentinel_master_setting_ckquorum", GAUGE, "Configured quorum", number(fields[QUORUM]) },
        { "redis_sentinel_master_setting_down_after_milliseconds", GAUGE, "Configured down-after-milliseconds",
          number(fields[DOWN_AFTER]) },
        { "redis_sentinel_master_setting_failover_timeout", GAUGE, "Configured failover-timeout, milliseconds",
          number(fields[FAILOVER_TIMEOUT]) },
        { "redis_sentinel_master_setting_parallel_syncs", GAUGE, "Configured parallel-syncs",
          number(fields[PARALLEL_SYNCS]) },
    };
    char address[METRICS_LABEL_MAX];
    (void)snprintf(address, sizeof(address), "%.*s:%.*s", (int)fields[IP].n, fields[IP].p, (int)fields[PORT].n,
                   fields[PORT].p);
    const struct metrics_label labels[] = { { "master_name", fields[NAME] },
                                            LABEL("master_address", address),
                                            LABEL("master_status", status_of(fields)) };
    scrape_put(s, samples[family], family == 0 ? 3 : 2, labels);
}

static void write_quorum(struct scrape *s, struct bytes master)
{
    struct writer_buf reply;
    ask(s, "CKQUORUM", master, &reply);
    struct bytes rest = writer_buf_bytes(&reply);
    const struct resp_token t = next(&rest);
    const struct sample quorum = { "redis_sentinel_master_ckquorum_status", GAUGE,
                                   "1 if a failover can be authorized; message is the CKQUORUM reply", t.kind == '+' };
    scrape_put(s, quorum, LABELS({ "master_name", master }, { "message", t.text }));
    writer_buf_done(&reply);
}

bool scrape_sentinel(struct scrape *s)
{
    if (!node_sentinel(s->node))
        return false;
    struct writer_buf masters;
    struct bytes fields[FIELDS];
    ask(s, "MASTERS", BYTES(""), &masters);
    for (int i = 0; i <= MASTER_FAMILIES; i++) {
        struct bytes rest = writer_buf_bytes(&masters);
        (void)next(&rest);
        while (next_instance(&rest, fields)) {
            if (i < MASTER_FAMILIES)
                write_master(s, i, fields);
            else
                write_quorum(s, fields[NAME]);
        }
    }
    writer_buf_done(&masters);
    return false;
}
