"""CONFIG beside other servers: every directive with values of every kind, and what is answered and kept then."""

import os
import shutil
import sys

import pytest

from harness import Error, Raw, Server

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "differential"))
import servers  # noqa: E402  pylint: disable=wrong-import-position

pytestmark = pytest.mark.ouro_only

PEERS = [(name, path) for name, path in (("redis70", shutil.which("redis-server")),
                                         ("valkey81", os.environ.get("VALKEY81"))) if path]

# What may be set to anything; values that name files, ports or users are left out.
ANY = ["", "0", "1", "-1", "2", "-2", "100", "101", "65535", "65536", "2147483647", "2147483648", "4294967295", "4294967296",
       "9223372036854775807", "9223372036854775808", "18446744073709551615", "-2147483648", "-2147483649", "abc", "yes", "no",
       "YES", "No", "1k", "1kb", "1mb", "10%", "100%", "101%", "-5%", "1.5", "0x10", "1 ", "+1", "a b", '"x', "1 2", "no yes",
       "always", "everysec", "on", "off", "swapdb", "debug", "notice", "local", "relative", "absolute", "noeviction",
       "allkeys-lru", "VOLATILE-LRU", "ip", "hostname", "unknown-endpoint", "default", "nosave force", "{title}", "{bad}",
       "900 1", "900 1 60", "900 -1", "0 0", "allchannels", "panic", "yes\r\nno", "x" * 64, "a" * 70000]
SPECIAL = {
    "save": ["1", "1 2 3", "1 2 3 4", "0 1", "1 0", "-1 5", "a 1", "1 a", "900 1 900 1"],
    "client-output-buffer-limit": ["normal 0 0 0", "normal 1mb 2", "slave 1mb 2mb 3", "replica 1mb 2mb 3 pubsub 4 5 6",
                                   "master 1 1 1", "foo 1 1 1", "normal -1 0 0", "normal 0 -1 0", "normal 0 0 -1",
                                   "normal 1x 0 0", "normal 0 0 1x", "normal 1mb 1mb 1 pubsub 1 1", "NORMAL 1mb 2mb 3",
                                   "normal 1gb 1G 1k", "normal 5% 0 0"],
    "oom-score-adj-values": ["1 2 3", "0 0 0", "-1000 0 1000", "-2000 0 2000", "-2001 0 0", "0 0 2001", "1 2", "1 2 3 4",
                             "a b c", "1.5 2 3", "0 200 800x"],
    "notify-keyspace-events": ["", "A", "K", "E", "KE", "AKE", "KEg$lshzxetmdn", "KEx", "Q", "KEAg", "n", "m", "Kn", "KEmn",
                               " K", "ke", "KEn$", "KEgxd"],
    "latency-tracking-info-percentiles": ["50 99 99.9", "50 abc", "1 2 3 4 5 6 7 8 9 10", "50.123456789", "1e1", "inf",
                                          "nan", "99.99", "0.1 0.01 0.001"],
    "maxmemory": ["1gb", "1tb", "1gb ", "1.5gb", "18446744073709551616", "1 gb", "1GBx", "1b", "0gb"],
    "maxmemory-clients": ["1%", "0%", "-1%", "1.5%", "1gb", "%", "1 %", "5%%", "01%"],
    "proc-title-template": ["{title} {", "{foo}", "{}", "{title} {listen-addr} {port} {tls-port} {unixsocket} {config-file} "
                            "{server-mode}"],
    "shutdown-on-sigterm": ["default", "save", "nosave", "now", "save nosave", "nosave now force", "default save", "abort"],
    "cluster-announce-hostname": ["a-b.c", "A.B", "a_b", "-", "x" * 255, "x" * 256, "a..b", "a:b", "\xe9"],
    "cluster-announce-human-nodename": ["a_b", "a-b", "a:b", "rack/7", "a;b", "a#b", "Z\xfcrich-1"],
    "cluster-announce-ip": ["10.0.0.1", "::1", "fe80::1%eth0", "node-1.example.org"],
    "loglevel": ["nothing", "DEBUG", "warning"],
    "dbfilename": ["a/b", "..", "x.rdb", "/x"],
    "sanitize-dump-payload": ["clients"],
}
# The last since Redis 7.0 may hang in a very large one.
LEFT_OUT = {"activedefrag",     # Debian builds its server without it
            "io-threads",       # It can be changed at run time, as in Valkey 9.1.
            "requirepass", "tls-port", "bind", "port", "dir", "maxclients"}

# Directive and value of known differences. Ours forgives blanks where they refuse them.
KNOWN = {
    ("latency-tracking-info-percentiles", "1 "): "blanks", ("save", "1 "): "blanks",
    ("maxmemory-clients", "18446744073709551615"): "more than there is; they take it for a percentage",
    ("maxmemory-clients", "9223372036854775808"): "the same",
}
NOT_IN_A_LINE = ' ,"\r'      # of nodes.conf: no part of a node's address and name, which they take and then cannot read
SAID_OTHERWISE_BEFORE = {"loglevel"}        # before 7.2
OURS_ALONE = {"announce-redis-version", "aof-load-skip-failed", "auto-compaction", "backup-max-age", "cache-databases",
              "error-hints", "history-file", "http-bind", "http-hosts",
              "http-port", "io-backend", "lua-memory-limit",
              "min-replicas-max-staleness-ms", "rdb-save-version", "rdb-skip-unsupported-keys",
              "repl-backlog-spill-reserve", "repl-backlog-spill-size", "replica-empty-master-guard", "replica-empty-master-guard-time",
              "replica-max-staleness-ms", "tls-auth-clients-user", "tls-auto-reload-interval", "replica-on-unknown-command",
              "cluster-auto-placement", "cluster-ownership-map", "cluster-voter",
              "cluster-secret", "cluster-secret-file", "cluster-bus-port-protected-mode",
              "cluster-auto-balance", "cluster-auto-balance-by", "cluster-auto-balance-cooldown", "cluster-auto-balance-interval",
              "cluster-auto-balance-threshold", "cluster-auto-balance-window", "cluster-balance-rate", "cluster-slot-migration-evict",
              "gateway-consistency", "gateway-open-scripts", "gateway-port", "gateway-reuse-port", "gateway-timeout",
              "gateway-tls-port", "gateway-transfer-limit", "gateway-unixsocket", "cluster-busy-timeout", "json-enabled",
              "discovery-port", "discovery-tls-port", "discovery-name", "discovery-password",
              "gateway-replica-port", "gateway-replica-tls-port", "gateway-sync-transactions",
              "snapshot-method", "strong", "strong-bootstrap", "strong-timeout", "strong-config-file", "strong-resume-after"}
SINCE_7_2 = {"set-max-listpack-entries", "set-max-listpack-value", "cluster-announce-human-nodename", "locale-collate",
             "io-threads-always-active",
             "availability-zone", "cluster-databases", "commandlog-request-larger-than", "commandlog-large-request-max-len",
             "commandlog-reply-larger-than", "commandlog-large-reply-max-len", "commandlog-execution-slower-than",
             "commandlog-slow-execution-max-len", "primaryauth", "primaryuser", "hide-user-data-from-log",
             "server-cpulist", "bio-cpulist", "aof-rewrite-cpulist", "bgsave-cpulist", "unixsocketgroup",
             "cluster-slot-migration-log-max-len", "slot-migration-max-failover-repl-bytes"}
THEIRS_ALONE = {"aof-disable-auto-gc"}      # Redis 7.0 with Valkey 8: without the latter, what 7.2 no longer has
STARTED_WITH = {"port", "dir", "bind", "save", "logfile", "proto-max-bulk-len", "enable-debug-command", "pidfile"}


@pytest.fixture(scope="module")
def peers():
    if not PEERS:
        pytest.skip("no redis-server")
    made = []
    try:
        for name, path in PEERS:
            made.append(servers.Server(name, path).start())
        yield made
    finally:
        for server in made:
            server.stop()


@pytest.fixture(scope="module")
def own():
    server = Server(["--proto-max-bulk-len", "1mb"])       # as the others
    server.start()
    yield server
    server.finish()


@pytest.fixture
def all_of_them(own, peers):
    """Connections: ours, then those of the peers."""
    made = [own.raw()] + [Raw(("127.0.0.1", p.port)) for p in peers]
    for c in made:
        assert c.cmd("CLIENT", "NO-EVICT", "on") == b"OK"       # some values leave clients no memory at all
    yield made
    for c in made:
        c.close()


def ask(c, *args):
    reply = c.cmd(*args)
    return Error(reply.replace("Valkey", "Redis")) if isinstance(reply, Error) else reply


def read(c, name):
    reply = c.cmd("CONFIG", "GET", name)
    return dict(zip(reply[::2], reply[1::2])).get(name.encode())


def directives(c):
    return {name.decode() for name in c.cmd("CONFIG", "GET", "*")[::2]}


def is_known(name, value):
    if name in ("cluster-announce-ip", "cluster-announce-human-nodename") and any(b in value for b in NOT_IN_A_LINE):
        return True
    if name == "cluster-announce-ip" and len(value) > 45:
        return True             # It does not fit into a bus frame. Valkey 9 rejects it too.
    if name == "availability-zone" and "\n" in value:
        return True             # a line of INFO has it
    if name == "maxmemory" and value.endswith("%"):
        return True             # a percentage of the container's limit
    return (name, value) in KNOWN


def differences(name, connections):
    """(value, what everybody answered, what everybody kept) where ours is like none of the others."""
    having = [c for c in connections if read(c, name) is not None]
    if name == "hide-user-data-from-log":       # the default is that of Redis 8, not that of Valkey
        assert all(c.cmd("CONFIG", "SET", name, "no") == b"OK" for c in having)
    before = [read(c, name) for c in having]
    for value in [v for v in SPECIAL.get(name, []) + ANY if not is_known(name, v)]:
        replies = [ask(c, "CONFIG", "SET", name, value) for c in having]
        kept = [read(c, name) for c in having]
        if isinstance(replies[0], Error) and replies[0].endswith("is not supported yet"):
            for c, was in zip(having, before):
                c.cmd("CONFIG", "SET", name, was)
            continue
        if (replies[0], kept[0]) not in list(zip(replies, kept))[1:]:
            yield value, replies, kept
        if len(set(kept)) > 1:      # on from the same value
            for c, was in zip(having, before):
                c.cmd("CONFIG", "SET", name, was)
    for c, was in zip(having, before):
        c.cmd("CONFIG", "SET", name, was)


@pytest.mark.slow
def test_every_value_is_taken_or_refused_as_there(all_of_them):
    names = set.union(*(directives(c) for c in all_of_them[1:])) & directives(all_of_them[0])
    if len(all_of_them) < 3:
        names -= SAID_OTHERWISE_BEFORE
    found = [(name, *d) for name in sorted(names - LEFT_OUT) for d in differences(name, all_of_them)]
    assert not found, "\n".join(str(d)[:600] for d in found[:20])
    assert len(names) > 150


def test_there_is_what_is_there_with_the_same_defaults(all_of_them):
    ours = all_of_them[0]
    names = directives(ours)
    theirs = [directives(c) for c in all_of_them[1:]]
    assert OURS_ALONE <= names - set.union(*theirs) <= OURS_ALONE | SINCE_7_2
    assert set.intersection(*theirs) - names <= THEIRS_ALONE
    for name in sorted((names & set.union(*theirs)) - STARTED_WITH - {"hide-user-data-from-log"}):  # as in Redis 8
        defaults = [read(c, name) for c in all_of_them]
        assert defaults[0] in defaults[1:], (name, defaults)


def test_what_only_ours_has_can_be_set_back(own):
    """Tools read CONFIG GET * and set all of it back, but for what they know to be fixed in Redis."""
    with own.raw() as c:
        for name in OURS_ALONE:
            assert c.cmd("CONFIG", "SET", name, read(c, name)) == b"OK", name
        other = "epoll" if read(c, "io-backend") != b"epoll" else "io_uring"
        assert "can only be set at startup" in c.cmd("CONFIG", "SET", "io-backend", other)


def another_value(c, name):
    """Sets it to a value that is not its default; what it is then, or None where nothing fits."""
    default = read(c, name)
    for value in reversed(SPECIAL.get(name, []) + ANY):
        if c.cmd("CONFIG", "SET", name, value) == b"OK" and read(c, name) != default:
            return read(c, name)
    c.cmd("CONFIG", "SET", name, default)
    return None


def test_values_of_every_kind_are_rewritten(start):
    """Not what ends connections of this test: the memory and the number of clients."""
    s = start(conf="port {port}\nbind 127.0.0.1\ndir {dir}\nenable-debug-command yes\n", plain_args=True)
    with s.raw() as c:
        changed = {name: another_value(c, name) for name in sorted(directives(c) - LEFT_OUT - {"maxmemory-clients"})}
        changed = {name: value for name, value in changed.items() if value is not None}
        assert len(changed) > 100
        changed = {name: read(c, name) for name in changed}         # aliases: the last one counts
        assert c.cmd("CONFIG", "REWRITE") == b"OK"
    s.stop()
    s.start()
    s.may_die = False
    with s.raw() as c:
        assert {name: read(c, name) for name in changed} == changed
