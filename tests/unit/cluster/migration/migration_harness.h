/* Drives a slot migration through the machine of harness.h. */
#pragma once

#include "cluster/migration/migration.h"
#include "common/text.h"
#include "tests/unit/cluster/harness.h"

#define JOB "1111111111111111111111111111111111111111"

static char messages[1024]; /* of the last step, each as "link: ..." or "replicas: ..." and followed by ';' */

static const struct migration_action *action_of(enum migration_action_kind kind)
{
    for (size_t i = 0; i < acts.n; i++)
        if (acts.v[i].kind == CLUSTER_MIGRATE && acts.v[i].migration->kind == kind)
            return acts.v[i].migration;
    return NULL;
}

static const char *said(void)
{
    size_t n = 0;
    messages[0] = '\0';
    for (size_t i = 0; i < acts.n; i++) {
        const struct migration_action *a = acts.v[i].kind == CLUSTER_MIGRATE ? acts.v[i].migration : NULL;
        if (!a || !a->argc)
            continue;
        n += (size_t)snprintf(messages + n, sizeof messages - n, a->kind == MIGRATION_SEND ? "link:" : "replicas:");
        for (size_t k = 2; k < a->argc; k++)
            n += (size_t)snprintf(messages + n, sizeof messages - n, " %.*s", (int)a->argv[k].n, a->argv[k].p);
        n += (size_t)snprintf(messages + n, sizeof messages - n, ";");
    }
    return messages;
}

/* Gives an event for job 1, with `line` as its arguments and as its text. Returns the reply. */
static const char *give(enum migration_event_kind kind, const char *line)
{
    static const uint8_t no_keys[WIRE_SLOTS];
    static char reply[256];
    struct arena arena;
    struct bytes *argv;
    struct migration_event e = { kind, 1, .text = bytes_of_str(line), .ticket = UINT64_MAX,
                                 .slots_with_keys = no_keys };
    arena_init(&arena);
    cr_assert(text_split(bytes_of_str(line), &arena, &argv, &e.argc));
    e.argv = argv;
    step((struct cluster_event){ .kind = CLUSTER_MIGRATION, .migration = &e });
    snprintf(reply, sizeof reply, "%.*s", (int)acts.reply.text.n, acts.reply.text.n ? acts.reply.text.p : "");
    arena_done(&arena);
    return reply;
}

__attribute__((unused)) static void saved(bool ok)
{
    step((struct cluster_event){ .kind = CLUSTER_SAVED, .saved.ok = ok });
}

__attribute__((unused)) static struct migration_view job(void)
{
    struct migration_view v;
    cr_assert(migration_find(m, 1, &v));
    return v;
}

__attribute__((unused)) static enum cluster_route route(int slot, bool write)
{
    struct cluster_redirect to;
    return cluster_route(m, &(struct cluster_query){ .slot = slot, .write = write }, &to);
}

/* Time passes, and the nodes whose names begin with these letters answer every PING. */
static void pass(msec_t ms, const char *answering)
{
    for (msec_t until = now + ms; now < until;) {
        tick_after(20);
        for (const char *who = answering; *who; who++) {
            struct frame f = frame_of(*who == 'b' ? B : *who == 'c' ? C : D, WIRE_PONG);
            receive(link_to(f.sender), &f);
        }
    }
}

__attribute__((unused)) static void serving(const char *conf)
{
    begin(conf);
    struct cluster_config config = test_config();
    config.migration_log_max = 10;
    config.require_full_coverage = false;
    step((struct cluster_event){ .kind = CLUSTER_CONFIGURED, .config = &config });
    connect_all();
    pass(200, "bcd");
    cr_assert(cluster_ok(m));
}

__attribute__((unused)) static void export_until_paused(bool ouro)
{
    cr_assert_str_eq(give(MIGRATION_START, "SLOTSRANGE 5 6 NODE " C), "OK");
    cr_assert_eq(action_of(MIGRATION_CONNECT)->port, 7002);
    give(MIGRATION_CONNECTED, "");
    give(MIGRATION_REPLY, "+OK");
    cr_assert_str_eq(said(), "link: CAPA ouro;link: ACK;");
    if (ouro)
        give(MIGRATION_MESSAGE, "CAPA ouro");
    give(MIGRATION_COPIED, "");
    give(MIGRATION_MESSAGE, "REQUEST-PAUSE");
    cr_assert_null(action_of(MIGRATION_DRAIN));
    give(MIGRATION_SYNCED, "");
    cr_assert_not_null(action_of(MIGRATION_DRAIN));
    cr_assert_eq(route(5, true), CLUSTER_ROUTE_SERVE);
    give(MIGRATION_DRAINED, "");
    cr_assert_str_eq(said(), "link: PAUSED;");
}

__attribute__((unused)) static void import_until_requested(bool ouro)
{
    cr_assert_str_eq(give(MIGRATION_REQUEST, "ESTABLISH NAME " JOB " SLOTSRANGE 16000 16001 SOURCE " C), "OK");
    cr_assert(cluster_serves(migration_hidden(m), 16000));
    give(MIGRATION_MESSAGE, ouro ? "CAPA ouro" : "CAPA other");
    give(MIGRATION_MESSAGE, "ACK");
    give(MIGRATION_MESSAGE, "SNAPSHOT-EOF");
    give(MIGRATION_SYNCED, "");
    cr_assert_str_eq(said(), "link: REQUEST-PAUSE;");
    give(MIGRATION_MESSAGE, "PAUSED");
    cr_assert_str_eq(said(), "");
    give(MIGRATION_SYNCED, "");
    struct frame pong = frame_of(C, WIRE_PONG);
    if (!ouro) /* a Valkey source first has to show its epoch on the cluster bus */
        cr_assert_str_eq(said(), "");
    for (int i = 0; i < 4 && !said()[0] && !ouro; i++)
        receive(link_to(C), &pong);
    cr_assert_str_eq(said(), "link: REQUEST-FAILOVER;");
}

/* The PONG of a master with this epoch and these slots. */
__attribute__((unused)) static struct frame claim_of(const char *name, uint64_t epoch, int first, int last)
{
    struct frame f = frame_of(name, WIRE_PONG);
    f.master = NULL;
    f.flags = CLUSTER_NODE_MASTER | CLUSTER_NODE_MYSELF;
    f.current_epoch = f.config_epoch = epoch;
    f.slots = slots(3, first, last);
    return f;
}

__attribute__((unused)) static void hear(struct frame f)
{
    receive(link_to(f.sender), &f);
}

__attribute__((unused)) static void setslot(enum cluster_command_kind kind, int slot, const char *name)
{
    struct cluster_command command = { .kind = kind, .slot = slot, .name = bytes_of_str(name) };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = command });
}
