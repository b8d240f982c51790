"""Features that newer client libraries use: CLIENT CAPA redirect, the availability zone, and the filters of CLIENT LIST
and CLIENT KILL. All tests but one also pass with Valkey 9.1 (OURO_SERVER)."""

import re

import pytest

from harness import encode, wait_until

REFUSED = "ERR This instance has cluster support disabled"


@pytest.fixture
def pair(start):
    master = start(["--repl-diskless-sync-delay", 0])
    replica = start(["--replicaof", "127.0.0.1 %d" % master.port])
    wait_until(lambda: replica.info("replication")["master_link_status"] == "up", what="the link is up")
    return master, replica


@pytest.fixture
def capable(pair):
    """A connection to the replica that understands redirects."""
    with pair[1].raw() as c:
        assert c.cmd("CLIENT", "CAPA", "other", "REDIRECT") == b"OK"
        yield c


def redirect(server):
    return "REDIRECT 127.0.0.1:%d" % server.port


class TestRedirect:
    def test_reads_and_writes(self, pair, capable):
        master, replica = pair
        for request in (["SET", "k", "v"], ["GET", "k"], ["MGET", "k", "l"], ["BLPOP", "k", 0], ["DBSIZE"],
                        ["FLUSHALL"]):
            assert capable.cmd(*request) == redirect(master), request
        for request in (["PING"], ["SELECT", 0], ["CLIENT", "ID"], ["EVAL", "return 1", 1, "k"]):
            assert not str(capable.cmd(*request)).startswith("REDIRECT"), request
        assert capable.cmd("GET") == "ERR wrong number of arguments for 'get' command"
        with replica.raw() as other:        # which said nothing
            assert other.cmd("GET", "k") is None
            assert other.cmd("SET", "k", "v") == "READONLY You can't write against a read only replica."

    def test_readonly(self, pair, capable):
        assert capable.cmd("READONLY") == b"OK"
        assert capable.cmd("GET", "k") is None
        assert capable.cmd("SET", "k", "v") == redirect(pair[0])
        assert capable.cmd("READWRITE") == b"OK"
        assert capable.cmd("GET", "k") == redirect(pair[0])
        assert capable.cmd("READONLY") == b"OK" and capable.cmd("RESET") == b"RESET"
        assert capable.cmd("GET", "k") == redirect(pair[0])     # the program is the same

    def test_a_master_serves(self, pair):
        with pair[0].raw() as c:
            c.cmd("CLIENT", "CAPA", "redirect")
            assert c.cmd("SET", "k", "v") == b"OK" and c.cmd("GET", "k") == b"v"

    def test_transactions(self, pair, capable):
        master, replica = pair
        assert capable.cmd("MULTI") == b"OK"
        assert capable.cmd("GET", "k") == redirect(master)
        assert capable.cmd("EXEC") == "EXECABORT Transaction discarded because of previous errors."
        with master.raw() as c:
            c.cmd("CLIENT", "CAPA", "redirect")
            assert [c.cmd("MULTI"), c.cmd("SET", "k", "v")] == [b"OK", b"QUEUED"]
            with master.raw() as admin, replica.raw() as other:
                assert other.cmd("REPLICAOF", "NO", "ONE") == b"OK"
                assert admin.cmd("REPLICAOF", "127.0.0.1", replica.port) == b"OK"
            assert c.cmd("EXEC") == redirect(replica)
            assert c.cmd("EXEC") == "ERR EXEC without MULTI"

    def test_a_failover_sends_on_who_waits(self, pair):
        """But for those who wait for something to read, and read from replicas."""
        master, replica = pair
        with master.raw() as blocked, master.raw() as plain, master.raw() as reader, master.raw() as admin:
            for c in (blocked, reader):
                c.cmd("CLIENT", "CAPA", "redirect")
            reader.cmd("READONLY")
            reader.send(encode(["XREAD", "BLOCK", 0, "STREAMS", "s", "$"]))
            for c in (blocked, plain):
                c.send(encode(["BLPOP", "q", 0]))
            wait_until(lambda: master.info("clients")["blocked_clients"] == "3", what="all are blocked")
            wait_until(lambda: "state=online" in master.info("replication")["slave0"], what="the replica is online")
            assert admin.cmd("FAILOVER") == b"OK"
            assert blocked.read() == redirect(replica)
            assert blocked.cmd("PING") == b"PONG"
            assert plain.read().startswith("UNBLOCKED") and plain.is_closed()
            with replica.raw() as c:
                wait_until(lambda: c.cmd("XADD", "s", "1-1", "field", "value") == b"1-1", what="it is the master")
            assert reader.read() == [[b"s", [[b"1-1", [b"field", b"value"]]]]]


def test_readonly_without_capabilities(shared, raw):
    """As in Redis 7.2: an error, by which clients tell a cluster."""
    if shared.info("server").get("server_name") != "valkey":
        assert [raw.cmd("READONLY"), raw.cmd("READWRITE")] == [REFUSED, REFUSED]


def test_hello_tells_the_role(pair):
    for server, role in zip(pair, (b"master", b"replica")):
        with server.raw() as c:
            hello = c.cmd("HELLO")
            assert hello[hello.index(b"role") + 1] == role


@pytest.mark.parametrize("proto", [2, 3])
def test_availability_zone(start, proto):
    server = start(["--availability-zone", "eu-1a"])
    with server.raw() as c:
        hello = c.cmd("HELLO", proto)
        pairs = list(hello.items()) if isinstance(hello, dict) else list(zip(hello[::2], hello[1::2]))
        assert pairs[-1] == (b"availability_zone", b"eu-1a")
        assert server.info("server")["availability_zone"] == "eu-1a"
        server.config_set("availability-zone", "")
        hello = c.cmd("HELLO", proto)
        assert b"availability_zone" not in hello
        assert not server.info("server").get("availability_zone")


class TestFilters:
    @pytest.fixture
    def clients(self, start):
        """By name: ids of "lister" (which asks), "reader" (database 3, a library, in MULTI), "listener"."""
        server = start()
        with server.raw() as lister, server.raw() as reader, server.raw() as listener:
            ids = {}
            for name, c in (("lister", lister), ("reader", reader), ("listener", listener)):
                ids[str(c.cmd("CLIENT", "ID"))] = name
                c.cmd("CLIENT", "SETNAME", name)
            reader.cmd("SELECT", 3)
            reader.cmd("CLIENT", "SETINFO", "LIB-NAME", "lib")
            reader.cmd("CLIENT", "SETINFO", "LIB-VER", "1.2")
            reader.cmd("CLIENT", "CAPA", "redirect")
            reader.cmd("MULTI")
            listener.cmd("SUBSCRIBE", "channel")
            wait_until(lambda: lister.cmd("CLIENT", "LIST").count(b"\n") == 3, what="the startup check's connection is gone")
            yield lister, ids, (lister, reader, listener)

    @pytest.mark.parametrize("options, found", [
        (["NAME", "reader"], "reader"),
        (["NOT-NAME", "reader"], "lister listener"),
        (["DB", 3], "reader"),
        (["NOT-DB", 3], "lister listener"),
        (["TYPE", "pubsub"], "listener"),
        (["NOT-TYPE", "pubsub"], "lister reader"),
        (["type", "primary"], ""),
        (["LIB-NAME", "lib", "LIB-VER", "1.2"], "reader"),
        (["LIB-NAME", "lib", "NOT-LIB-VER", "1.2"], ""),
        (["NOT-LIB-NAME", "lib"], "lister listener"),
        (["FLAGS", "x"], "reader"),
        (["FLAGS", "xP"], ""),
        (["FLAGS", ""], "lister reader listener"),
        (["NOT-FLAGS", "N"], "reader listener"),
        (["CAPA", "r"], "reader"),
        (["NOT-CAPA", "r"], "lister listener"),
        (["IP", "127.0.0.1", "SKIPME", "yes"], "reader listener"),
        (["NOT-IP", "127.0.0.1"], ""),
        (["USER", "default", "SKIPME", "no"], "lister reader listener"),
        (["NOT-USER", "default"], ""),
        (["MAXAGE", 1000], ""),
        (["IDLE", 1000], ""),
    ], ids=lambda v: " ".join(map(str, v)) if isinstance(v, list) else "")
    def test_list(self, clients, options, found):
        lister, ids, _ = clients
        lines = lister.cmd("CLIENT", "LIST", *options).decode()
        assert [ids[number] for number in re.findall(r"(?m)^id=(\d+) ", lines)] == found.split()

    def test_ids(self, clients):
        lister, ids, (_, reader, listener) = clients

        def listed(*options):
            return [ids[n] for n in re.findall(r"(?m)^id=(\d+) ", lister.cmd("CLIENT", "LIST", *options).decode())]
        one, two, three = ids
        assert listed("ID", two, three, "NAME", "reader") == ["reader"]
        assert listed("ID", two, "ID", three, "SKIPME", "yes") == ["reader", "listener"]
        assert listed("NOT-ID", one, three) == ["reader"]
        assert lister.cmd("CLIENT", "KILL", "ID", two, 999999, three, "TYPE", "normal") == 1
        assert reader.is_closed() and not listener.is_closed(0.05)

    def test_kill_old_ones(self, clients):
        lister, _, (_, reader, listener) = clients
        assert lister.cmd("CLIENT", "KILL", "MAXAGE", 1000) == 0

        def killed():
            return lister.cmd("CLIENT", "KILL", "MAXAGE", 1, "NOT-NAME", "reader") == 1
        wait_until(killed, what="the listener is a second old")
        assert listener.is_closed()
        assert reader.cmd("EXEC") == []

    @pytest.mark.parametrize("options, error", [
        (["MAXAGE", 0], "ERR maxage should be greater than 0"),
        (["MAXAGE", "a"], "ERR maxage is not an integer or out of range"),
        (["IDLE", -1], "ERR idle should be greater than 0"),
        (["DB", 16], "ERR DB number should be between 0 and 15"),
        (["NOT-DB", "x"], "ERR NOT-DB is not an integer or out of range"),
        (["FLAGS", "XY"], "ERR Unknown flags found in the provided filter: XY"),
        (["NOT-FLAGS", "XY"], "ERR Unknown flags found in the NOT-FLAGS filter: XY"),
        (["CAPA", "redirect"], "ERR Unknown capa found in the provided filter: redirect"),
        (["USER", "nobody"], "ERR No such user 'nobody'"),
        (["NOT-TYPE", "x"], "ERR Unknown client type 'x'"),
        (["NOT-IDLE", 5], "ERR syntax error"),
        (["NAME"], "ERR syntax error"),
        (["ID", 1, "NAME"], "ERR syntax error"),
    ], ids=lambda v: " ".join(map(str, v)) if isinstance(v, list) else "")
    def test_errors(self, raw, options, error):
        assert raw.cmd("CLIENT", "LIST", *options) == error
        if len(options) > 1:
            assert raw.cmd("CLIENT", "KILL", *options) == error


@pytest.mark.ouro_only
def test_announced_version(start):
    """For tools that offer more from a version on: what clients and scripts read is the same, also in functions."""
    server = start(["--announce-redis-version", "8.0.0"])
    library = "#!lua name=lib\nlocal at_load = redis.REDIS_VERSION\n" \
              "redis.register_function('version', function() return {at_load, redis.REDIS_VERSION, redis.REDIS_VERSION_NUM} end)"
    with server.raw() as c:
        assert c.cmd("FUNCTION", "LOAD", library) == b"lib"
        for version, number in ((b"8.0.0", 0x80000), (b"7.4.12", 0x7040c), (b"7.2.4", 0x70204)):
            server.config_set("announce-redis-version", version.decode())
            hello = c.cmd("HELLO")
            assert hello[hello.index(b"version") + 1] == version == server.info("server")["redis_version"].encode()
            assert c.cmd("EVAL", "return {redis.REDIS_VERSION, redis.REDIS_VERSION_NUM}", 0) == [version, number]
            assert c.cmd("FCALL", "version", 0) == [b"8.0.0", version, number]
        for wrong in ("7.2.3", "8", "8.0", "8.0.0.1", "8.0.256", "999.0.0", "-8.0.0", "x", "8.0.0 "):
            assert "no lower than" in c.cmd("CONFIG", "SET", "announce-redis-version", wrong), wrong
        assert server.config("announce-redis-version") == "7.2.4"
