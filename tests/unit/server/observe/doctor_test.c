/* Each DOCTOR check on synthetic facts: it fires when its condition holds, and not on a healthy server. */
#include <criterion/criterion.h>
#include <stdio.h>
#include <string.h>

#include "cluster/cluster.h"
#include "common/memory/alloc.h"
#include "server/base/options.h"
#include "server/observe/doctor_collect.h"

#define MB (INT64_C(1) << 20)
#define GB (INT64_C(1) << 30)

static struct options options;

/* A master with replicas, a node of a cluster, and a container around it: nothing is wrong with them. */
static struct doctor_facts healthy(void)
{
    static char any[] = "*";
    options = (struct options){ .sentinel = false };
    options.net.bind[0] = any;
    options.net.bind_n = 1;
    options.net.port = 6379;
    options.net.tcp_backlog = 511;
    options.net.protected_mode = true;
    options.keyspace.maxmemory = 4 * GB;
    options.keyspace.maxmemory_policy = POLICY_NOEVICTION;
    options.keyspace.active_expire_effort = 1;
    options.persist.save_n = 1;
    options.replication.repl_backlog_size = 64 * MB;
    options.replication.replica_max_staleness_ms = 0;
    struct doctor_facts f = {
        .options = &options,
        .cluster = true,
        .requires_secret = true,
        .now = INT64_C(1700000000000),
        .system_known = true,
        .memory_total = 16 * GB,
        .supervised = true,
        .uring = true,
        .uring_reason = "auto",
        .rows = true,
        .used = 1 * GB,
        .counted = 1 * GB,
        .resident = (uint64_t)(1.1 * GB),
        .keys = 1000000,
        .keys_expiring = 500000,
        .last_save = INT64_C(1700000000000) - 60000,
        .changes = 10,
        .fork_us = 10000,
        .replicas = 1,
        .good_replicas = 1,
        .backlog_window = 600,
        .write_rate = 100000,
        .masters = 3,
        .cluster_nodes = 6,
        .myself = "10.0.0.1:6379",
        .stuck = { .slot = -1 },
        .load_known = true,
        .all_busy = 0.9,
        .all_memory = 3.0 * GB,
        .own_busy = 0.3,
        .own_memory = 1.0 * GB,
        .heavy = { .slot = 7, .share = 0.05 },
        .clients = 100,
        .maxclients = 10000,
        .maxclients_wanted = 10000,
        .slow_log = true,
        .open = true,
        .certificate_s = 90 * 86400,
        .masters_watched = 1,
    };
    f.system = (struct process_system){ .overcommit = 1,
                                        .somaxconn = 4096,
                                        .clock_source = "tsc",
                                        .clock_ns = 25,
                                        .memory_limit = 8 * GB,
                                        .resident = 1 * GB,
                                        .disk_free = 50 * GB,
                                        .disk_size = 100 * GB,
                                        .snapshot_size = 1 * GB };
    f.ten.minutes = 10;
    f.hour.minutes = 60;
    f.ten.mean[SERIES_COMMANDS] = f.hour.mean[SERIES_COMMANDS] = 10000;
    f.ten.mean[SERIES_CLIENTS_NEW] = 1;
    f.hour.mean[SERIES_MEMORY_USED] = 1.0f * GB;
    f.hour.mean[SERIES_MEMORY_RSS] = 1.1f * GB;
    return f;
}

#define MAKE(name) static void name(struct doctor_facts *f)
MAKE(overcommit)
{
    f->system.overcommit = 0;
    f->used = 9 * GB;
}
MAKE(huge_pages)
{
    f->system.huge_pages = 1, f->system.huge_bytes = 100 * MB;
}
MAKE(backlog_queue)
{
    f->system.somaxconn = 128, f->overflows_lately = 1204;
}
MAKE(slow_clock)
{
    strcpy(f->system.clock_source, "hpet"), f->system.clock_ns = 900;
}
MAKE(open_files)
{
    f->maxclients = 992;
}
MAKE(io_backend)
{
    f->uring = false, f->uring_reason = "io_uring_setup: Operation not permitted";
}
MAKE(cpu_throttled)
{
    f->periods_lately = 6000, f->throttled_lately = 600, f->throttled_us_lately = 30000000;
}
MAKE(cpu_neighbours)
{
    f->ten.mean[SERIES_LOOP_WAIT] = 0.4f;
}
MAKE(swap)
{
    f->system.swapped = 50 * MB;
}
MAKE(disk_room)
{
    f->system.snapshot_size = 45 * GB;
}
MAKE(no_limit)
{
    options.keyspace.maxmemory = 0;
}
MAKE(limit_tight)
{
    options.keyspace.maxmemory = 7 * GB;
}
MAKE(nearly_full)
{
    f->counted = (uint64_t)(3.9 * GB), f->growth = 10000;
}
MAKE(fragmented)
{
    f->hour.mean[SERIES_MEMORY_RSS] = 2.0f * GB, f->resident = 2 * GB;
}
MAKE(expiry_late)
{
    f->last[SERIES_EXPIRY_LATE] = 30;
}
MAKE(save_failed)
{
    f->saves_fail = f->writes_refused = true;
}
MAKE(save_old)
{
    f->last_save = f->now - 25 * 3600 * 1000;
}
MAKE(backup_old)
{
    options.persist.backup_max_age = 300;
    f->backup_age_s = 7200;
}
MAKE(memory_only_master)
{
    options.persist.save_n = 0;
}
MAKE(restore_unfinished)
{
    f->restore_unfinished = true;
}
MAKE(stray_keys)
{
    strcpy(f->stray_file, "/data/stray.rdb");
}
MAKE(discarded_writes)
{
    f->discarded = (struct discarded_copies){ 2, { "/data/latest.rdb", "/data/largest.manifest" } };
}
MAKE(fork_slow)
{
    f->fork_us = 400000;
}
MAKE(replica_gone)
{
    f->gone_n = 2, f->gone[0].s = 84;
    strcpy(f->gone[0].name, "10.0.0.3:6379");
}
MAKE(master_lost)
{
    f->replica = true;
    strcpy(f->lost.name, "10.0.0.1:6379"), strcpy(f->lost.why, "it answered '-NOAUTH Authentication required.'");
}
MAKE(master_dead)
{
    master_lost(f);
    strcpy(f->lost.why, "Connection refused");
}
MAKE(replicas_few)
{
    options.replication.min_replicas_to_write = 2;
}
MAKE(replica_silent)
{
    replica_gone(f);
    f->gone[0].connected = true;
}
MAKE(unread_replies)
{
    f->used = 1 * GB, f->unread = 300.0 * MB, f->reader.bytes = 296.0 * MB, f->reader.id = 4;
    strcpy(f->reader.who, "feed");
}
MAKE(many_that_do_not_read)
{
    unread_replies(f);
    f->reader.bytes = 1.0 * MB;
}
MAKE(replica_slow)
{
    strcpy(f->slow.name, "10.0.0.3:6379");
    f->slow.lag = 6.5, f->slow.gain = 0.1, f->slow.drain = 2.0 * MB, f->slow.stream = 5.1 * MB;
}
MAKE(full_sync_loop)
{
    strcpy(f->copied.name, "10.0.0.3:6379"), f->copied.copies = 3;
}
MAKE(backlog_short)
{
    f->backlog_window = 12, f->write_rate = 5.0 * MB;
}
MAKE(stale_reads)
{
    f->replica = true, f->data_age = 4, f->last[SERIES_READS] = 100;
}
MAKE(cluster_down)
{
    f->health.state = HEALTH_DOWN, f->health.refuses = true;
    f->health.reason = (struct health_reason){ .say = "The master 10.0.0.2:6379 is unreachable.", .fix = "restart it" };
}
MAKE(some_slots_gone)
{
    cluster_down(f);
    f->health.refuses = false;
}
MAKE(two_hosts)
{
    strcpy(f->placement.risk, "The cluster cannot survive the loss of host 10.0.0.2");
    strcpy(f->placement.fix, "start or add nodes elsewhere");
}
MAKE(placement)
{
    two_hosts(f);
    f->placement.handover_helps = true;
    strcpy(f->placement.fix, "ouro-slots fix 10.0.0.1:6379");
}
MAKE(few_shards)
{
    strcpy(f->placement.voters_fix, "ouro-slots add 10.0.0.1:6379 NEW --replica-of auto");
}
MAKE(no_map)
{
    f->map_is_blocked = true;
}
MAKE(one_is_enough)
{
    f->calm_s = 90000;
}
MAKE(heavy_slot)
{
    f->heavy.share = 0.5;
}
MAKE(uneven)
{
    f->own_busy = 0.6;
}
MAKE(no_replica)
{
    strcpy(f->alone.name, "10.0.0.2:6379"), f->alone.slots = 5461;
}
MAKE(same_host)
{
    strcpy(f->same_host.host, "10.0.0.2"), f->same_host.slots = 5461, f->same_host.elsewhere = true;
}
MAKE(slot_stuck)
{
    strcpy(f->stuck.peer, "10.0.0.2:6379"), f->stuck.slot = 7, f->stuck.still = 700;
}
MAKE(duplicate_id)
{
    strcpy(f->twins.used, "10.0.0.2:6379"), strcpy(f->twins.ignored, "10.0.0.9:6379");
}
MAKE(old_release)
{
    strcpy(f->old_node, "10.0.0.2:6379");
}
MAKE(copied_node)
{
    strcpy(f->copied_node, "10.0.0.2:6379");
}
MAKE(bus_closed)
{
    strcpy(f->bus.name, "10.0.0.2:6379"), f->bus.port = 16379;
}
MAKE(announce)
{
    strcpy(f->announce.told, "127.0.0.1"), strcpy(f->announce.client, "10.0.0.9");
}
MAKE(crossslot)
{
    f->ten.mean[SERIES_CROSSSLOT] = 50;
}
MAKE(clients_full)
{
    f->clients = 9500;
}
MAKE(no_pool)
{
    f->ten.mean[SERIES_CLIENTS_NEW] = 5000;
}
MAKE(keys_command)
{
    strcpy(f->slowest.command, "KEYS"), strcpy(f->slowest.who, "cron"), f->slowest.ms = f->slowest.own_ms = 340;
}
MAKE(open_door)
{
    options.net.protected_mode = f->cluster = false;
    f->replicas = 0;
}
MAKE(open_bus)
{
    f->requires_secret = false;
}
MAKE(placeholder)
{
    f->secret_is_placeholder = true;
}
MAKE(node_login)
{
    strcpy(f->login.user, "copy"), f->login.failure = "that user is disabled";
}
MAKE(users_differ)
{
    f->users_differ = true;
}
MAKE(limits_differ)
{
    strcpy(f->other_limit.name, "10.0.0.2:6379");
}
MAKE(certificate)
{
    f->certificate_s = 5 * 86400;
}
MAKE(wrong_password)
{
    strcpy(f->refused.user, "shop"), strcpy(f->refused.client, "10.0.0.7"), f->refused.times = 1204;
}
MAKE(volatile_empty)
{
    options.keyspace.maxmemory_policy = POLICY_VOLATILE_LFU;
    f->counted = (uint64_t)(3.4 * GB), f->keys_expiring = 1204;
}
MAKE(fsync_slow)
{
    options.persist.appendonly = f->aof_on = true;
    f->slow_fsyncs = 3, f->ten.max[SERIES_AOF_FSYNC_MAX] = 2.5f;
}
MAKE(sentinels_few)
{
    strcpy(f->watched.name, "mymaster"), strcpy(f->watched.host, "10.0.0.1");
    f->watched.sentinels = f->watched.alive = 2;
}
MAKE(strong_master)
{
    options.replication.strong_timeout = 1000;
    f->strong.view = (struct strong_view){ .state = STRONG_MASTER, .members = 2, .witnesses = 3, .witnesses_heard = 3,
                                           .can_fail_over = true, .timeout_ms = 1000 };
}
MAKE(json_hidden)
{
    f->json_keys = 3;
}
MAKE(discovery_closed)
{
    f->discovery.closed = "this node cannot reach any master", f->discovery.bars_gateway = true;
}
MAKE(discovery_nodes)
{
    strcpy(f->discovery.without_port, "10.0.0.2:7000");
}
MAKE(discovery_clients)
{
    f->discovery.is_full = true, f->discovery.limit = 20;
}
MAKE(gateway_link)
{
    strcpy(f->gateway.link_error, "NOAUTH");
}
MAKE(gateway_lock)
{
    f->gateway.lock_s = 720, f->gateway.lock_coordinator = 16000;
}
MAKE(shared_failure)
{
    f->shared.failures = (struct doctor_findings){ 1, 1, "Can't apply the shared setting appendonly" };
}
MAKE(shared_override)
{
    f->shared.overrides = (struct doctor_findings){ 9, 1, "The shared value overrides 'hz' in a.conf, line 3" };
}
MAKE(gateway_partial)
{
    f->gateway.broken = 5, f->gateway.broken_at_reset = 2;
}
MAKE(gateway_scripts)
{
    f->gateway.open_runs = 1204, strcpy(f->gateway.open_script, "expire_all");
}
MAKE(gateway_tags)
{
    f->gateway.spanning = 400;
    f->gateway.cross_shard =
        (struct cross_shard_kind){ "mset", 0.5, CROSS_SHARD_TAG_ID, { "a:*", "b:*" }, { "a:{*}", "b:{*}" } };
}
MAKE(strong_stopped)
{
    f->strong.view.state = STRONG_VOID, strcpy(f->strong.refusal, "Strong mode: the cause");
}
MAKE(strong_resumed)
{
    strong_master(f), f->strong.view.resumed = (struct strong_resumption){ .at = 1, .absent = "10.0.0.3:7000" };
}
MAKE(strong_single_copy)
{
    strong_master(f), f->strong.view.members = 1;
}
MAKE(strong_witnesses)
{
    strong_master(f), f->strong.view.witnesses_heard = 1, f->strong.view.can_fail_over = false;
}
MAKE(strong_not_member)
{
    strong_master(f), strcpy(f->strong.not_member, "10.0.0.3:6379");
}
MAKE(strong_mixed)
{
    strong_master(f), strcpy(f->strong.not_strong, "10.0.0.3:6379");
}
MAKE(strong_foreign)
{
    strong_master(f), strcpy(f->strong.foreign, "10.0.0.3:6379");
}
MAKE(strong_eviction)
{
    strong_master(f), options.keyspace.maxmemory_policy = POLICY_ALLKEYS_LFU;
}

static const struct {
    const char *id;
    void (*make)(struct doctor_facts *);
    const char *say, *fix; /* parts of the texts */
} cases[] = {
    { "overcommit", overcommit, "vm.overcommit_memory is 0", "sysctl -w vm.overcommit_memory=1" },
    { "huge-pages", huge_pages, "100 MB are in huge pages", "echo madvise >" },
    { "backlog-queue", backlog_queue, "1,204 connections were dropped", "somaxconn=511" },
    { "clock", slow_clock, "900 ns with the clock source hpet", "echo tsc >" },
    { "open-files", open_files, "Only 992 clients can connect instead of the 10000", "nofile=10064" },
    { "io-backend", io_backend, "Operation not permitted", "seccomp" },
    { "cpu-throttled", cpu_throttled, "in 10% of the periods, for 50 ms", "CPU limit" },
    { "cpu-neighbours", cpu_neighbours, "40% of the time", "CPUAffinity" },
    { "swap", swap, "50.0 MB of memory is swapped out", "maxmemory" },
    { "disk-room", disk_room, "50.0 GB are free, and it needs about 54.0 GB", "disk space" },
    { "no-limit", no_limit, "is limited to 8.0 GB", "CONFIG SET maxmemory 6144mb" },
    { "limit-tight", limit_tight, "maxmemory is 7.0 GB and the container has only 8.0 GB",
      "CONFIG SET maxmemory 6144mb" },
    { "nearly-full", nearly_full, "now 97%, full in about 3 h at this rate", "CONFIG SET maxmemory 6144mb" },
    { "volatile-empty", volatile_empty, "Only 1,204 of 1.0 M keys", "CONFIG SET maxmemory 6144mb" },
    { "fragmented", fragmented, "1.0 GB of resident memory", "MEMORY PURGE" },
    { "expiry-late", expiry_late, "deleted 30 s late", "CONFIG SET active-expire-effort 4" },
    { "save-failed", save_failed, "(unsaved changes: 10); writes are rejected", "BGSAVE" },
    { "save-old", save_old, "unsaved changes: 10. The last snapshot is 25 h old", "BGSAVE" },
    { "backup-old", backup_old, "No backup has been reported", "ouro-archive.service" },
    { "memory-only-master", memory_only_master, "its replicas (1)", "CONFIG SET appendonly yes" },
    { "fsync-slow", fsync_slow, "3 times in 10 minutes", "disk" },
    { "fork-slow", fork_slow, "for 400 ms", "snapshot-method walk" },
    { "restore-unfinished", restore_unfinished, "keys may be missing", "unless the restore" },
    { "stray-keys", stray_keys, "kept in a file", "ouro-slots restore /data/stray.rdb" },
    { "discarded-writes", discarded_writes, "larger loss in /data/largest.manifest", "restore /data/latest.rdb" },
    { "json-hidden", json_hidden, "JSON documents (3)", "CONFIG SET json-enabled yes" },
    { "replica-gone", replica_gone, "Replica 10.0.0.3:6379 (and 1 more) left 84 s ago", "DOCTOR RESET" },
    { "master-lost", master_lost, "no link to its master 10.0.0.1:6379, so its data is getting stale: it answered",
      "set masterauth" },
    { "replicas-few", replicas_few, "min-replicas-to-write is 2, and 1 replica is",
      "CONFIG SET min-replicas-to-write 1" },
    { "replica-slow", replica_slow,
      "is 6.5 s behind and falling further behind: it receives 2.0 MB/s, and the master writes 5.1", "bandwidth" },
    { "full-sync-loop", full_sync_loop, "10.0.0.3:6379 needed 3 full syncs", "CONFIG SET repl-backlog-size 128mb" },
    { "backlog-short", backlog_short, "more than 12 s", "CONFIG SET repl-backlog-size 600mb" },
    { "stale-reads", stale_reads, "4.0 s old", "CONFIG SET replica-max-staleness-ms 1000" },
    { "strong-stopped", strong_stopped, "rejects reads and writes. Strong mode: the cause", "loses nothing" },
    { "strong-resumed", strong_resumed, "without 10.0.0.3:7000", "stray-keys" },
    { "strong-single-copy", strong_single_copy, "a single copy", "start a replica" },
    { "strong-witnesses", strong_witnesses, "(1 of 3 respond)", "other shards" },
    { "strong-not-member", strong_not_member, "Replica 10.0.0.3:6379 is not a member", "REPLICATION LAG" },
    { "strong-mixed", strong_mixed, "Replica 10.0.0.3:6379 is not in strong mode", "set strong yes" },
    { "strong-foreign", strong_foreign, "10.0.0.3:6379 does not run Ouro", "cluster-replica-no-failover yes" },
    { "strong-eviction", strong_eviction, "allkeys-lfu", "ouro-slots config 10.0.0.1:6379 set strong no" },
    { "cluster-down", cluster_down, "get CLUSTERDOWN: the master 10.0.0.2:6379 is unreachable", "restart it" },
    { "one-is-enough", one_is_enough, "costs you 6 processes", "CLUSTER LOAD" },
    { "heavy-slot", heavy_slot, "Slot 7 alone causes 50%", "ouro-slots analyze 10.0.0.1:6379 --by cpu --slot 7" },
    { "uneven", uneven, "2.0 times its share of the load", "ouro-slots plan 10.0.0.1:6379 --by cpu" },
    { "no-replica", no_replica, "If 10.0.0.2:6379 fails, 5461 slots", "CLUSTER REPLICATE" },
    { "same-host", same_host, "If 10.0.0.2 fails, 5461 slots", "CLUSTER REPLICATE" },
    { "placement", placement, "the loss of host 10.0.0.2", "ouro-slots fix 10.0.0.1:6379" },
    { "few-shards", few_shards, "cannot fail over automatically", "ouro-slots add 10.0.0.1:6379" },
    { "no-map", no_map, "has no ownership map", "cluster-ownership-map yes" },
    { "slot-stuck", slot_stuck, "slot 7 has been stuck for 12 min", "ouro-slots fix 10.0.0.1:6379" },
    { "bus-closed", bus_closed, "10.0.0.2:6379 is unreachable on cluster bus port 16379", "open port 16379" },
    { "old-release", old_release, "10.0.0.2:6379 runs a release before Ouro 0.6.0", "upgrade all nodes to 0.6.0" },
    { "copied-node", copied_node, "10.0.0.2:6379 seems to be a copy that was taken over", "stop it" },
    { "duplicate-id", duplicate_id, "10.0.0.2:6379 and 10.0.0.9:6379 have the same node ID", "stop the one" },
    { "announce", announce, "redirected to 127.0.0.1, which 10.0.0.9", "cluster-announce-ip" },
    { "crossslot", crossslot, "180,000 requests per hour", "CLUSTER EXPLAIN" },
    { "node-login", node_login, "as the user copy, but that user is disabled", "cluster-secret" },
    { "users-differ", users_differ, "ACL users differ", "ouro-slots acl 10.0.0.1:6379" },
    { "limits-differ", limits_differ, "but unlimited on 10.0.0.2:6379", "config 10.0.0.1:6379 set maxmemory" },
    { "gateway-link", gateway_link, "fail: NOAUTH", "masterauth" },
    { "gateway-lock", gateway_lock, "for 12 min", "slot 16000" },
    { "gateway-partial", gateway_partial, "restart: 3;", "strong mode" },
    { "gateway-scripts", gateway_scripts, "expire_all, which may use undeclared keys, run 1,204 times", "KEYS" },
    { "gateway-tags", gateway_tags, "50% of them are 'mset'", "a:{*} and b:{*}" },
    { "discovery-closed", discovery_closed, "any master. So do the gateway ports", "ouro-slots status" },
    { "discovery-nodes", discovery_nodes, "10.0.0.2:7000 has no discovery port", "set discovery-port" },
    { "discovery-clients", discovery_clients, "limit of 20 connections", "maxclients" },
    { "shared-failure", shared_failure, "setting appendonly.", "repeat the change" },
    { "shared-override", shared_override, "line 3. CLUSTER SHARED lists 8 more", "reset" },
    { "clients-full", clients_full, "9,500 of 10,000 connections", "CONFIG SET maxclients 20000" },
    { "no-pool", no_pool, "5000 connections per second for 10000 commands", "pool" },
    { "keys-command", keys_command, "Client cron ran KEYS in the last hour, which blocked all clients for 340 ms",
      "SCAN" },
    { "unread-replies", unread_replies, "Client feed does not read its replies: 296 MB", "CLIENT KILL ID 4" },
    { "open-door", open_door, "port 6379", "CONFIG SET protected-mode yes" },
    { "open-bus", open_bus, "can join the cluster", "cluster-secret" },
    { "placeholder", placeholder, "easy to guess", "cluster-secret" },
    { "certificate", certificate, "expires in 5 days", "renew" },
    { "wrong-password", wrong_password, "as user shop failed 1,204 times, most recently from 10.0.0.7",
      "the right password" },
    { "sentinels-few", sentinels_few, "2 of 2 Sentinels", "SENTINEL MONITOR mymaster" },
};
enum { CASES = sizeof(cases) / sizeof(*cases) };

static const struct doctor_check *find(const char *id)
{
    static const struct {
        const struct doctor_check *checks;
        int n;
    } groups[] = { { doctor_system_checks, SYSTEM_CHECKS },           { doctor_memory_checks, MEMORY_CHECKS },
                   { doctor_persistence_checks, PERSISTENCE_CHECKS }, { doctor_replication_checks, REPLICATION_CHECKS },
                   { doctor_cluster_checks, CLUSTER_CHECKS },         { doctor_client_checks, CLIENT_CHECKS },
                   { doctor_security_checks, SECURITY_CHECKS },       { doctor_sentinel_checks, SENTINEL_CHECKS },
                   { doctor_strong_checks, STRONG_CHECKS },           { doctor_gateway_checks, GATEWAY_CHECKS },
                   { doctor_shared_checks, SHARED_CHECKS } };
    for (size_t g = 0; g < sizeof(groups) / sizeof(*groups); g++)
        for (int i = 0; i < groups[g].n; i++)
            if (strcmp(groups[g].checks[i].id, id) == 0)
                return &groups[g].checks[i];
    return NULL;
}

Test(doctor, every_check_holds_when_its_condition_does_and_else_not)
{
    cr_assert_eq(CASES, doctor_checks());
    for (int i = 0; i < CASES; i++) {
        const struct doctor_check *check = find(cases[i].id);
        struct doctor_words words = { "", "" };
        struct doctor_facts f = healthy();
        cr_assert(check, "%s", cases[i].id);
        cr_expect_eq(check->judge(&f, &words), DOCTOR_FINE, "%s holds without a reason: %s", cases[i].id, words.say);
        cases[i].make(&f);
        cr_expect_eq(check->judge(&f, &words), DOCTOR_FOUND, "%s does not hold: %s", cases[i].id, words.say);
        cr_expect(strstr(words.say, cases[i].say), "%s says: %s", cases[i].id, words.say);
        cr_expect(strstr(words.fix, cases[i].fix), "%s advises: %s", cases[i].id, words.fix);
        cr_expect_leq(strlen(words.fix), 87, "%s does not fit behind 'do:': %s", cases[i].id, words.fix);
    }
}

MAKE(little_swap)
{
    f->system.swapped = 200 << 10, f->system.resident = 10 * MB;
}
MAKE(large_disk)
{
    f->system.disk_free = 60 * GB, f->system.disk_size = 4000 * GB;
}
MAKE(no_slot_with_load)
{
    f->heavy.slot = -1;
}

MAKE(health_checks)
{
    f->ten.mean[SERIES_CLIENTS_NEW] = 2, f->ten.mean[SERIES_COMMANDS] = 4;
}

MAKE(client_certificates)
{
    open_door(f);
    options.net.port = 0, options.tls.port = 6379, options.tls.auth_clients = TLS_AUTH_YES;
}

Test(doctor, healthy_servers_have_no_findings)
{
    static const struct {
        const char *id;
        void (*make)(struct doctor_facts *);
    } fine[] = { { "swap", little_swap },
                 { "disk-room", large_disk },
                 { "heavy-slot", no_slot_with_load },
                 { "open-door", client_certificates },
                 { "no-pool", health_checks } };
    for (size_t i = 0; i < sizeof(fine) / sizeof(*fine); i++) {
        struct doctor_words words;
        struct doctor_facts f = healthy();
        fine[i].make(&f);
        cr_expect_eq(find(fine[i].id)->judge(&f, &words), DOCTOR_FINE, "%s: %s", fine[i].id, words.say);
    }
}

MAKE(memlock)
{
    f->uring = false, f->uring_reason = "io_uring_setup: Cannot allocate memory; the locked memory limit "
                                        "(RLIMIT_MEMLOCK) is 64 KiB";
}
MAKE(door_in_use)
{
    open_door(f);
    f->clients_from_afar = true;
}

MAKE(no_room_for_more)
{
    volatile_empty(f);
    options.keyspace.maxmemory_policy = POLICY_VOLATILE_RANDOM;
    f->system.memory_limit = 4 * GB;
}

MAKE(whole_list)
{
    strcpy(f->slowest.command, "LRANGE"), strcpy(f->slowest.who, "feed"), f->slowest.ms = f->slowest.own_ms = 340;
}
MAKE(whole_hash)
{
    strcpy(f->slowest.command, "HGETALL"), strcpy(f->slowest.who, "feed"), f->slowest.ms = f->slowest.own_ms = 340;
}
MAKE(own_script)
{
    strcpy(f->slowest.command, "EVAL"), strcpy(f->slowest.who, "feed"), f->slowest.ms = f->slowest.own_ms = 340;
}
MAKE(slow_for_lack_of_a_core)
{
    f->slow_log = true, f->slowest.ms = f->slowest.own_ms = 121, f->hour.mean[SERIES_LOOP_WAIT] = 0.4f;
    snprintf(f->slowest.command, sizeof(f->slowest.command), "SET");
}

MAKE(slow_itself_and_for_lack_of_a_core)
{
    slow_for_lack_of_a_core(f);
    snprintf(f->slowest.command, sizeof(f->slowest.command), "DEL");
    f->slowest.ms = 2800, f->slowest.own_ms = 600, f->slowest.measured = true;
}

Test(doctor, a_slow_command_takes_the_blame_for_its_own_time)
{
    struct doctor_words words = { .say = "" };
    struct doctor_facts f = healthy();
    slow_itself_and_for_lack_of_a_core(&f);
    cr_expect_eq(find("keys-command")->judge(&f, &words), DOCTOR_FOUND);
    cr_expect(strstr(words.say, "for 2.8 s (2.2 s of it was CPU contention)."), "%s", words.say);
    cr_expect(strstr(words.fix, "UNLINK"), "%s", words.fix);
}

Test(doctor, a_slow_command_is_read_from_its_event)
{
    static const struct {
        const char *text, *command, *who; /* NULL: it does not count */
        double ms;
    } texts[] = {
        { "keys from nightly-report took 600 ms", "KEYS", "nightly-report", 600 },
        { "eval from a script took 5 s", "EVAL", "a script", 5000 },
        { "shutdown from 127.0.0.1 took 600 ms", NULL, NULL, 0 },
        { "set from shop took 3 s (CPU contention)", NULL, NULL, 0 },
        { "set from took 3 s", NULL, NULL, 0 },
        /* History files of earlier releases have the following form. */
        { "keys of nightly-report took 600 ms", "KEYS", "nightly-report", 600 },
        { "keys of 10.0.0.7 took 20 ms: others had the processor", "KEYS", "10.0.0.7", 20 },
        { "eval of a script took 5 s", "EVAL", "a script", 5000 },
        { "shutdown of 127.0.0.1 took 600 ms", NULL, NULL, 0 },
        { "set of shop took 90 ms", NULL, NULL, 0 },
        { "set of shop took 3 s: others had the processor", NULL, NULL, 0 },
        { "set of shop took", NULL, NULL, 0 },
        { "", NULL, NULL, 0 },
    };
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++) {
        struct slow_command slow = { .ms = 0 };
        cr_expect_eq(doctor_parse_slow(texts[i].text, &slow), texts[i].command != NULL, "%s", texts[i].text);
        cr_expect_eq(slow.ms, texts[i].ms);
        if (texts[i].command)
            cr_expect(!strcmp(slow.command, texts[i].command) && !strcmp(slow.who, texts[i].who), "%s", slow.who);
    }
}

Test(doctor, an_expired_certificate_can_not_wait)
{
    for (int expired = 0; expired < 2; expired++) {
        struct doctor_words words = { .say = "" };
        struct doctor_facts f = healthy();
        f.certificate_s = expired ? -1 : 86400;
        cr_expect_eq(find("certificate")->judge(&f, &words), DOCTOR_FOUND);
        cr_expect_eq(words.urgent, expired);
    }
}

Test(doctor, a_second_old_node_is_not_taken_for_a_closed_port)
{
    struct doctor_words words = { .say = "" };
    struct doctor_facts f = healthy();
    bus_closed(&f);
    strcpy(f.old_node, "10.0.0.3:6379");
    cr_expect_eq(find("bus-closed")->judge(&f, &words), DOCTOR_FINE);
}

Test(doctor, replies_that_are_shared_take_no_memory)
{
    struct doctor_words words = { .say = "" };
    struct doctor_facts f = healthy();
    unread_replies(&f);
    f.used = (uint64_t)(f.reader.bytes / 100);
    cr_expect_eq(find("unread-replies")->judge(&f, &words), DOCTOR_FOUND);
    cr_expect_null(strstr(words.say, "memory"), "%s", words.say);
}

Test(doctor, advice_fits_the_cause)
{
    static const struct {
        const char *id, *fix;
        void (*make)(struct doctor_facts *);
    } cases_of[] = { { "io-backend", "memlock", memlock },
                     { "open-door", "ACL SETUSER", door_in_use },
                     { "replica-gone", "check whether its process", replica_silent },
                     { "master-lost", "restart the master", master_dead },
                     { "unread-replies", "client-output-buffer-limit", many_that_do_not_read },
                     { "cluster-down", "restart it", some_slots_gone },
                     { "placement", "add nodes elsewhere", two_hosts },
                     { "keys-command", "fewer processes", slow_for_lack_of_a_core },
                     { "keys-command", "LRANGE with smaller ranges", whole_list },
                     { "keys-command", "HSCAN", whole_hash },
                     { "keys-command", "smaller commands", own_script },
                     { "volatile-empty", "for a cache CONFIG SET maxmemory-policy allkeys-random", no_room_for_more } };
    for (size_t i = 0; i < sizeof(cases_of) / sizeof(*cases_of); i++) {
        struct doctor_words words;
        struct doctor_facts f = healthy();
        cases_of[i].make(&f);
        cr_expect_eq(find(cases_of[i].id)->judge(&f, &words), DOCTOR_FOUND);
        cr_expect(strstr(words.fix, cases_of[i].fix), "%s", words.fix);
        cr_expect_leq(strlen(words.fix), 87, "%s", words.fix);
    }
}

MAKE(optional_certificates)
{
    client_certificates(f);
    options.tls.auth_clients = TLS_AUTH_OPTIONAL;
}
MAKE(plain_port_too)
{
    client_certificates(f);
    options.net.port = 6380;
}
MAKE(open_master)
{
    open_door(f);
    f->replicas = 1;
}
MAKE(old_kernel)
{
    f->uring = false, f->uring_reason = "multishot receive: Invalid argument";
}
MAKE(data_above_the_safe_limit)
{
    limit_tight(f);
    f->used = 6 * GB;
}
MAKE(tight_with_fork)
{
    limit_tight(f);
    options.persist.snapshot_method = SNAPSHOT_BY_FORK;
}
MAKE(fork_under_writes)
{
    options.persist.snapshot_method = SNAPSHOT_BY_FORK;
    options.keyspace.maxmemory = 6 * GB;
    f->replicas = 1, f->ten.mean[SERIES_WRITES] = 20000;
}
MAKE(fork_has_copied_much)
{
    options.persist.snapshot_method = SNAPSHOT_BY_FORK;
    options.keyspace.maxmemory = 6 * GB;
    f->cow_bytes = f->used / 2;
}
MAKE(no_memory_for_a_backlog)
{
    backlog_short(f);
    f->write_rate = 100.0 * MB;
}
MAKE(announced_by_name)
{
    announce(f);
    strcpy(f->announce.used, "10.0.0.1");
    options.cluster.preferred_endpoint_type = CLUSTER_ENDPOINT_HOSTNAME;
}
MAKE(stuck_with_tls)
{
    static char ca[] = "/my certs/ca.crt", cert[] = "/$(id).crt", key[] = "/it's.key";
    slot_stuck(f);
    options.tls = (struct tls_config){ .port = 6380, .cluster = true, .auth_clients = TLS_AUTH_YES,
                                       .ca_cert_file = ca, .cert_file = cert, .key_file = key };
}
MAKE(newer_certificate)
{
    static char cert[] = "/my certs/server.crt";
    options.tls.cert_file = cert, f->certificate_newer = true;
}
MAKE(master_with_an_odd_name)
{
    strcpy(f->watched.name, "a;b"), f->watched.sentinels = 3;
}

Test(doctor, a_saturated_node_gets_advice_for_its_deployment)
{
    static const struct {
        bool cluster, is_gateway;
        int gateways;
        const char *start;
    } nodes[] = {
        { false, false, 0, "use ouro-slots serve --gateways" },
        { true, false, 0, "spread them over the gateway ports of replicas" },
        { true, false, 4, "more gateways will not help" },
        { true, true, 4, "restart ouro-slots serve with more --gateways" },
    };
    for (size_t i = 0; i < sizeof(nodes) / sizeof(*nodes); i++) {
        struct doctor_facts f = healthy();
        f.cluster = nodes[i].cluster;
        f.is_gateway = nodes[i].is_gateway;
        f.gateways = nodes[i].gateways;
        const char *advice = doctor_load_advice(&f);
        cr_expect(strncmp(advice, nodes[i].start, strlen(nodes[i].start)) == 0, "case %zu: %s", i, advice);
    }
}

Test(doctor, more_threads_are_suggested_only_if_the_existing_ones_are_busy)
{
    struct doctor_facts f = healthy();
    f.system.cpus = 4;
    options.net.io_threads = 1;
    cr_expect_eq(doctor_helpful_threads(&f), 4);
    options.net.io_threads = 2;
    f.io_threads_busy = 0.3;
    cr_expect_eq(doctor_helpful_threads(&f), 0);
    f.io_threads_busy = 0.9;
    cr_expect_eq(doctor_helpful_threads(&f), 4);
    options.net.io_threads = 4;
    cr_expect_eq(doctor_helpful_threads(&f), 0);
}

Test(doctor, fixes_are_safe_to_paste)
{
    static const struct {
        const char *id;
        void (*make)(struct doctor_facts *);
        const char *start;
    } fixes[] = {
        { "open-door", optional_certificates, "CONFIG SET protected-mode yes" },
        { "open-door", plain_port_too, "CONFIG SET protected-mode yes" },
        { "open-door", open_master, "give clients and replicas passwords" },
        { "io-backend", old_kernel, "upgrade the kernel" },
        { "limit-tight", data_above_the_safe_limit, "provide 9.3 GB of memory" },
        { "limit-tight", tight_with_fork, "CONFIG SET maxmemory 5734mb" },
        { "limit-tight", fork_under_writes, "CONFIG SET snapshot-method auto" },
        { "limit-tight", fork_has_copied_much, "CONFIG SET snapshot-method auto" },
        { "backlog-short", no_memory_for_a_backlog, "provide more memory" },
        { "announce", announced_by_name, "CONFIG SET cluster-announce-hostname 10.0.0.1" },
        { "slot-stuck", stuck_with_tls,
          "ouro-slots fix 10.0.0.1:6379 --tls --cacert '/my certs/ca.crt' --cert '/$(id).crt' --key PATH" },
        { "certificate", newer_certificate, "CONFIG SET tls-cert-file '/my certs/server.crt'" },
        { "sentinels-few", master_with_an_odd_name, "SENTINEL SENTINELS 'a;b'" },
    };
    for (size_t i = 0; i < sizeof(fixes) / sizeof(*fixes); i++) {
        struct doctor_words words = { .say = "" };
        struct doctor_facts f = healthy();
        fixes[i].make(&f);
        cr_expect_eq(find(fixes[i].id)->judge(&f, &words), DOCTOR_FOUND, "case %zu", i);
        cr_expect_eq(strncmp(words.fix, fixes[i].start, strlen(fixes[i].start)), 0, "%s", words.fix);
    }
}

Test(doctor, a_server_that_walks_gets_no_advice_about_fork)
{
    static const char *const ids[] = { "limit-tight", "fork-slow", "overcommit" };
    struct doctor_facts f = healthy();
    fork_under_writes(&f);
    fork_slow(&f);
    overcommit(&f);
    options.persist.snapshot_method = SNAPSHOT_BY_AUTO;
    f.walks = true;
    for (size_t i = 0; i < sizeof(ids) / sizeof(*ids); i++)
        cr_expect_eq(find(ids[i])->judge(&f, &(struct doctor_words){ .say = "" }), DOCTOR_FINE, "%s", ids[i]);
}

/* Memory at the end of each second, MB. */
static double growth_of(const double *mb, int n)
{
    struct history_image *image = mem_zalloc(sizeof(*image));
    image_init(image, 1000);
    for (int i = 0; i < n; i++)
        image_add(image, 1000 + (uint32_t)i, (float[SERIES_N]){ [SERIES_MEMORY_USED] = (float)(mb[i] * MB) });
    double growth = collect_growth(image);
    mem_free(image);
    return growth / MB;
}

Test(doctor, only_growth_that_goes_on_has_a_date)
{
    double grows[200], stopped[200], noise[200];
    for (int i = 0; i < 200; i++) {
        grows[i] = 100 + (i < 100 ? 0 : i - 100);   /* 1 MB/s, for 100 s */
        stopped[i] = 100 + (i < 185 ? 5 * i : 925); /* nothing for the last 15 s */
        noise[i] = 100 + 0.1 * (i % 3);
    }
    cr_expect_float_eq(growth_of(grows, 200), 1, 0.01);
    cr_expect_eq(growth_of(stopped, 200), 0);
    cr_expect_eq(growth_of(noise, 200), 0);
    cr_expect_eq(growth_of(grows, 30), 0, "too young");
}

Test(doctor, a_key_is_named_by_its_kind)
{
    static const struct {
        const char *key, *kind;
    } keys[] = { { "feed:1204", "feed:*" },
                 { "news", "news" },
                 { "cart17:items", "cart*" },
                 { "42", "" },
                 { "", "" },
                 { "a\n:1", "a?:*" },
                 { "a-very-long-name-of-thirty-two-by", "" } };
    for (size_t i = 0; i < sizeof(keys) / sizeof(*keys); i++) {
        char kind[32];
        doctor_key_prefix(kind, sizeof(kind), bytes_of_str(keys[i].key));
        cr_expect_str_eq(kind, keys[i].kind);
    }
}

Test(doctor, what_cannot_be_known_is_not_called_fine)
{
    static const char *const system[] = { "overcommit",    "huge-pages", "backlog-queue", "clock",
                                          "cpu-throttled", "swap",       "disk-room",     "no-limit" };
    static const char *const history[] = { "cpu-neighbours", "fragmented", "expiry-late", "crossslot", "no-pool" };
    static const char *const load[] = { "one-is-enough", "heavy-slot", "uneven" };
    struct doctor_words words;
    struct doctor_facts f = healthy();
    f.system_known = f.rows = f.load_known = false;
    f.ten.minutes = f.hour.minutes = 0;
    for (size_t i = 0; i < sizeof(system) / sizeof(*system); i++)
        cr_expect_eq(find(system[i])->judge(&f, &words), DOCTOR_UNKNOWN, "%s", system[i]);
    for (size_t i = 0; i < sizeof(history) / sizeof(*history); i++)
        cr_expect_eq(find(history[i])->judge(&f, &words), DOCTOR_UNKNOWN, "%s", history[i]);
    for (size_t i = 0; i < sizeof(load) / sizeof(*load); i++)
        cr_expect_eq(find(load[i])->judge(&f, &words), DOCTOR_UNKNOWN, "%s", load[i]);
    f = healthy();
    f.system = (struct process_system){
        .overcommit = -1, .somaxconn = -1, .huge_pages = -1, .listen_overflows = -1, .swapped = -1, .memory_limit = -1
    };
    f.periods_lately = -1;
    for (size_t i = 0; i < sizeof(system) / sizeof(*system); i++)
        cr_expect_eq(find(system[i])->judge(&f, &words), DOCTOR_UNKNOWN, "%s", system[i]);
}

Test(doctor, ignored_are_ids_and_the_names_of_old_warnings)
{
    cr_assert(doctor_is_ignored("overcommit", "overcommit"));
    cr_assert(doctor_is_ignored("backlog-queue", "x tcp-backlog"));
    cr_assert(doctor_is_ignored("huge-pages", "thp clock"));
    cr_assert(doctor_is_ignored("open-door", "clock OPEN-DOOR"));
    cr_assert_not(doctor_is_ignored("overcommit", "over commit"));
    cr_assert_not(doctor_is_ignored("clock", ""));
}

Test(doctor, a_finding_begins_after_10_seconds_and_ends_60_seconds_after_its_condition)
{
    static const struct {
        int from, to; /* seconds in which the condition holds */
        int begins, ends;
    } spans[] = { { 5, 100, 15, 160 }, { 5, 14, 0, 0 }, { 5, 15, 0, 0 }, { 5, 16, 15, 76 } };
    for (size_t i = 0; i < sizeof(spans) / sizeof(*spans); i++) {
        struct doctor_hold hold = { .told = false };
        int begins = 0, ends = 0;
        for (int s = 1; s < 300; s++) {
            enum doctor_step step = doctor_hold_step(&hold, s >= spans[i].from && s < spans[i].to, s * (usec_t)1000000);
            begins = step == DOCTOR_BEGINS ? s : begins;
            ends = step == DOCTOR_ENDS ? s : ends;
        }
        cr_expect_eq(begins, spans[i].begins, "case %zu: %d", i, begins);
        cr_expect_eq(ends, spans[i].ends, "case %zu: %d", i, ends);
    }
}

Test(doctor, a_condition_that_comes_back_keeps_its_finding)
{
    struct doctor_hold hold = { .told = false };
    int steps = 0;
    for (int s = 1; s < 1000; s++)
        steps += doctor_hold_step(&hold, s % 50 >= 20, s * (usec_t)1000000) != DOCTOR_STAYS;
    cr_assert_eq(steps, 1);
}

/* ---- what was it, last night? ---- */

static struct events events;

static struct history_image *night(enum event_kind kind, const char *text, const char *finding)
{
    struct history_image *image = mem_zalloc(sizeof(*image));
    image_init(image, 1000);
    events = (struct events){ .ring = image->event };
    if (finding)
        events_note(&events, EVENT_FINDING, "%s", finding);
    events_note(&events, kind, "%s", text);
    return image;
}

/* "" if nothing explains it. */
static const char *likely(struct history_image *image, uint64_t from_ms)
{
    static char text[512];
    struct buf b = BUF_INIT(sizeof(text));
    bool found = doctor_cause(image, &events, from_ms, UINT64_MAX, &b);
    cr_assert_eq(found, b.n > 0);
    snprintf(text, sizeof(text), "%.*s", (int)b.n, b.p ? b.p : "");
    buf_done(&b);
    mem_free(image);
    return text;
}

Test(likely, a_finding_explains_events_of_its_kind)
{
    cr_expect_str_eq(likely(night(EVENT_FSYNC, "3.1 s", "fsync-slow: a faster disk"), 0),
                     "likely: the disk was slow (DOCTOR fsync-slow)\ndo: a faster disk\n");
    cr_expect_str_eq(likely(night(EVENT_FLUSH, "nightly", "fsync-slow: a faster disk"), 0), "");
    cr_expect_str_eq(likely(night(EVENT_FSYNC, "3.1 s", "fsync-slow ended"), 0), "");
    cr_expect_str_eq(likely(night(EVENT_FSYNC, "3.1 s", NULL), 0), "");
    cr_expect_str_eq(likely(night(EVENT_FSYNC, "3.1 s", "fsync-slow: a faster disk"), UINT64_MAX - 1), "");
}

Test(likely, what_is_usual_needs_no_reason)
{
    static const struct {
        enum event_kind kind;
        const char *usual, *trouble, *finding;
    } events_of[] = {
        { EVENT_SAVE, "BGSAVE begins: 3 changes", "BGSAVE failed: No space left on device", "disk-room: make room" },
        { EVENT_FULL_SYNC, "to 10.0.0.3:6379 begins: it requested a full sync",
          "to 10.0.0.3:6379 begins: the data that it needs has left the backlog", "backlog-short: a longer one" },
        { EVENT_CLUSTER_STATE, "ok", "fail: slot 7 has no node", "no-replica: start one" },
        { EVENT_LINK, "to 10.0.0.1:6379 is up", "to 10.0.0.1:6379 is down: reset", "master-lost: start it" },
        { EVENT_START, "Ouro 0.1.0", "Ouro 0.1.0; the previous process exited 3 s earlier, after 54 s",
          "memory-only-master: CONFIG SET appendonly yes" },
        { EVENT_START, "Ouro 0.1.0; the previous process exited 3 s earlier, after 54 s", NULL, "limit-tight: less" },
    };
    for (size_t i = 0; i < sizeof(events_of) / sizeof(*events_of); i++) {
        cr_expect_str_eq(likely(night(events_of[i].kind, events_of[i].usual, events_of[i].finding), 0), "");
        if (events_of[i].trouble)
            cr_expect_str_neq(likely(night(events_of[i].kind, events_of[i].trouble, events_of[i].finding), 0), "");
    }
}

Test(likely, a_snapshot_that_had_ended_was_no_part_of_it)
{
    struct history_image *image = night(EVENT_SLOW, "get of 10.0.0.1 took 20 ms", NULL);
    events_note(&events, EVENT_START, "Ouro 0.1.0; the previous process was killed or crashed 5 s earlier, after 96 s");
    uint32_t killed_s = (uint32_t)(image->event[0].at_ms / 1000) - 2;
    float v[SERIES_N] = { [SERIES_SAVE_PROGRESS] = 0.5f };
    image_add(image, killed_s - 30, v);
    v[SERIES_SAVE_PROGRESS] = 0;
    image_add(image, killed_s, v);
    cr_expect_null(strstr(likely(image, 0), "snapshot"));
}

Test(likely, a_server_that_was_killed)
{
    static const char *const because[] = {
        ("likely: the process was killed or crashed; memory usage was 50%\n"
         "do: search the log for BUG REPORT (a crash), then check the systemd, Docker or Kubernetes logs\n"),
        "likely: the dataset exhausted the memory (DOCTOR no-limit)\ndo: set maxmemory\n",
        "likely: a snapshot exhausted the memory (DOCTOR limit-tight)\ndo: lower maxmemory\n"
    };
    for (int i = 0; i < 3; i++) {
        struct history_image *image =
            night(EVENT_START, "0.1.0; the previous process was killed 2 s earlier, after 9 s", NULL);
        float v[SERIES_N] = {
            [SERIES_MEMORY_LIMIT_SHARE] = i ? 0.97f : 0.5f, [SERIES_SAVE_PROGRESS] = i == 2 ? 0.5f : 0
        };
        image_add(image, (uint32_t)(image->event[0].at_ms / 1000) - 2, v);
        cr_expect_str_eq(likely(image, 0), because[i]);
    }
}

Test(likely, a_kill_goes_before_what_does_not_explain_it)
{
    static const struct {
        const char *finding, *why;
    } kills[] = {
        { "keys-command: SLOWLOG GET 10",
          "likely: the process was killed or crashed during a snapshot; memory usage was 2%\n"
          "lost: 3,076 changes since the last snapshot, unless appendonly was on\n"
          "do: search the log for BUG REPORT (a crash), then check the systemd, Docker or Kubernetes logs\n" },
        { "memory-only-master: CONFIG SET save 3600 1",
          "likely: the master restarted without its data (DOCTOR memory-only-master)\ndo: CONFIG SET save 3600 1\n" },
    };
    for (int i = 0; i < 2; i++) {
        struct history_image *image = night(EVENT_SLOW, "get of 10.0.0.1 took 20 ms", kills[i].finding);
        events_note(&events, EVENT_START,
                    "Ouro 0.1.0; the previous process was killed or crashed 5 s earlier, after 96 s");
        float v[SERIES_N] = {
            [SERIES_MEMORY_LIMIT_SHARE] = 0.02f, [SERIES_SAVE_PROGRESS] = 0.5f, [SERIES_CHANGES_UNSAVED] = 3000
        };
        uint32_t killed_s = (uint32_t)(image->event[0].at_ms / 1000) - 2;
        image_add(image, killed_s - 1, v);
        v[SERIES_CHANGES_UNSAVED] = 3076;
        image_add(image, killed_s, v);
        cr_expect_str_eq(likely(image, 0), kills[i].why);
    }
}
