"""Strong mode with Sentinel: the witnesses, the choice of a replica, and groups that include other Sentinels."""

import contextlib
import shutil
import signal

import pytest

import guide
import harness
import tls_setups
from harness import Closed, free_port, wait_until
from replication_harness import REDIS
from strong_harness import STRONG, kill, stopped
from test_sentinel import VALKEY, Sentinel
from tls_harness import tls_args

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]

CONF = "port {port}\ndir {dir}\nbind 127.0.0.1\nsave ''\nshutdown-on-sigterm failover\n"
OURS = (harness.BINARY,) * 3
CREDENTIALS = """requirepass password
sentinel auth-user cache sentinel
sentinel auth-pass cache secret
sentinel failover-timeout cache 4000
"""


def retry(ask, what):
    """Waits for a true result. Sentinel closes the clients of a server whose role it changes."""
    def attempt():
        with contextlib.suppress(Closed, ConnectionError):
            return ask()
        return None
    return wait_until(attempt, 90, 0.05, what)


def command(node, *args):
    with node.raw() as c:
        return c.cmd(*args)


def wait_fields(node, **fields):
    retry(lambda: fields.items() <= node.info("replication").items(), "INFO shows %s" % fields)


def wait_shard(master, replicas, witnesses=3):
    common = dict(strong_members=str(1 + len(replicas)), strong_witnesses="%d/%d" % (witnesses, witnesses))
    wait_fields(master, strong_state="master", **common)
    for replica in replicas:
        wait_fields(replica, strong_state="member", master_port=str(getattr(master, "tls_port", master.port)), **common)


def wait_named(sentinels, master, replicas):
    port = getattr(master, "tls_port", master.port)
    wanted = {"port": str(port), "flags": "master", "num-slaves": str(replicas), "num-other-sentinels": "2"}
    retry(lambda: all(wanted.items() <= s.state().items() for s in sentinels), "all Sentinels name the master")


@contextlib.contextmanager
def group(start, programs, priorities):
    master = start(STRONG, conf=CONF)
    replicas = [start(STRONG, conf=CONF + "replicaof 127.0.0.1 %d\nreplica-priority %d\n" % (master.port, priority))
                for priority in priorities]
    wait_fields(master, connected_slaves=str(len(replicas)))
    with contextlib.ExitStack() as stack:
        sentinels = [Sentinel(master, program).start() for program in programs]
        for sentinel in sentinels:
            stack.callback(sentinel.finish)
            assert command(sentinel, "SENTINEL", "SET", "cache", "failover-timeout", 4000) == b"OK"
        wait_named(sentinels, master, len(replicas))
        wait_shard(master, replicas, programs.count(harness.BINARY))
        assert command(master, "SET", "key", "acknowledged") == b"OK"
        yield master, replicas, sentinels
        for node in master, *replicas:      # A graceful shutdown would ask for another failover.
            if node.alive():
                kill(node)


def restart(node):
    node.may_die = False
    node.start()


def wait_value(node, value):
    retry(lambda: command(node, "GET", "key") == value, "the node returns %s" % value)


@pytest.mark.parametrize("programs", [
    OURS, pytest.param((harness.BINARY, REDIS, VALKEY), marks=pytest.mark.skipif(not REDIS, reason="no redis-server")),
], ids=["ours", "mixed"])
def test_a_dead_master_is_replaced_and_joins_again(start, programs):
    with group(start, programs, [100]) as (master, [replica], sentinels):
        kill(master)
        wait_named(sentinels, replica, 1)
        wait_value(replica, b"acknowledged")
        with open(replica.conf_path, encoding="utf-8") as f:
            assert "replicaof" not in f.read()
        restart(master)
        wait_shard(replica, [master], programs.count(harness.BINARY))
        wait_value(master, b"acknowledged")


def test_a_master_that_restarts_at_once_is_replaced_and_sigterm_hands_over(start):
    with group(start, OURS, [100]) as (master, [replica], sentinels):
        kill(master)
        restart(master)
        assert command(master, "GET", "key").startswith(("MASTERDOWN", "READONLY"))
        wait_shard(replica, [master])
        wait_value(master, b"acknowledged")

        wait_named(sentinels, replica, 1)
        retry(lambda: all(b"slave-priority', b'100" in repr(command(s, "SENTINEL", "REPLICAS", "cache")).encode()
                          for s in sentinels), "the Sentinels know that the replica can be promoted")
        retry(lambda: command(replica, "PUBSUB", "NUMSUB", "__sentinel__:shutdown")[1] == len(sentinels),
              "the Sentinels listen for the new master's shutdown")
        assert command(replica, "SET", "key", "second") == b"OK"
        replica.may_die = True
        replica.send_signal(signal.SIGTERM)
        replica.wait_exit()
        assert "A replica has taken over" in replica.log(), replica.log()
        wait_fields(master, strong_state="master")
        wait_value(master, b"second")


def test_a_removed_replica_is_not_promoted_despite_its_priority(start):
    with group(start, OURS, [1, 100]) as (master, [removed, member], sentinels):
        with stopped(removed):
            wait_fields(master, strong_members="2")
            assert command(master, "SET", "key", "later") == b"OK"
            kill(master)
        wait_shard(member, [removed])
        wait_value(removed, b"later")


def test_a_sentinel_whose_file_is_a_copy_is_replaced_as_a_witness(start):
    with group(start, OURS, [100]) as (master, [replica], sentinels):
        for sentinel in sentinels[:2]:
            number = master.info("replication")["strong_roster"]
            kill(sentinel)
            path = sentinel.conf_path + ".witness"
            shutil.move(shutil.copy(path, path + ".backup"), path)
            restart(sentinel)
            retry(lambda: int(replica.info("replication")["strong_roster"]) >= int(number) + 2, "the witness is replaced")
            wait_shard(master, [replica])
        kill(master)
        wait_fields(replica, strong_state="master")
        wait_value(replica, b"acknowledged")


def with_password(server):
    """Makes the harness authenticate each of its connections to the server."""
    connect = server.raw

    def raw(**options):
        c = connect(**options)
        assert c.cmd("AUTH", "password") == b"OK"
        return c
    server.raw = raw
    return server


def test_failover_with_tls_passwords_and_the_documented_user():
    user = "user sentinel on >secret %s\n" % guide.permissions("Sentinel (`auth-user`)")
    conf = CONF + user + "requirepass password\nmasterauth password\n"
    with contextlib.ExitStack() as stack:
        def node(more=""):
            port = free_port()
            server = harness.Server([*STRONG, *tls_args(port, replication="yes")], conf=conf + more)
            with_password(tls_setups.begun(stack, server, port))
            stack.callback(lambda: server.alive() and kill(server))
            return server
        master = node()
        replica = node("replicaof 127.0.0.1 %d\n" % master.tls_port)
        wait_fields(master, connected_slaves="1")
        sentinels = [with_password(tls_setups.sentinel(stack, master, conf=CREDENTIALS)) for _ in range(3)]
        wait_named(sentinels, master, 1)
        wait_shard(master, [replica])
        assert command(master, "SET", "key", "acknowledged") == b"OK"
        kill(master)
        wait_value(replica, b"acknowledged")
        wait_fields(replica, strong_state="master", strong_members="1")
        assert retry(lambda: [command(replica, "ACL", "LOG")], "the replica answers") == [[]]
