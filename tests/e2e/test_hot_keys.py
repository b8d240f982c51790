"""DOCTOR KEYS, `ouro-slots status` and `ouro-slots analyze` name the keys that are hot or large right now."""
import contextlib
import threading

import pytest

from cluster import key_slot
from gateway_harness import gateway_cluster, key_on
from harness import encode, wait_until
from slots_tool import slots, slots_json
from test_doctor import maps

pytestmark = pytest.mark.ouro_only


def repeat(c, commands, times):
    c.send(b"".join(map(encode, commands)) * times)
    for _ in range(len(commands) * times):
        c.read_frame()


@contextlib.contextmanager
def requests_for(server, key):
    """Half of the requests for keys go to this one. The argument of ECHO is not a key."""
    done = threading.Event()

    def run():
        with server.raw() as c:
            while not done.wait(0.05):
                repeat(c, [x for i in range(40) for x in (["GET", key], ["GET", "cold:%d" % i], ["ECHO", "text"])], 1)
    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def names(c, kind):
    return [k["key"] for k in maps(maps([c.cmd("DOCTOR", "KEYS")])[0][kind])]


def one_node_cluster(start):
    server = start(["--cluster-enabled", "yes"])
    with server.raw() as c:
        c.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        wait_until(lambda: b"cluster_state:ok" in c.cmd("CLUSTER", "INFO"))
    return server


@pytest.mark.parametrize("cluster", [False, True])
def test_analyze_finds_the_key_that_is_hot_now(start, cluster):
    server = one_node_cluster(start) if cluster else start()
    with server.raw() as c:
        c.cmd("SET", "old", 1)
        repeat(c, [["GET", "old"]], 10000)
    with requests_for(server, "new"):
        top = wait_until(lambda: slots_json("analyze", "-p", server.port, "--by", "ops", "--over", 0.5)[0]["heaviest"], 60)
    assert top[0]["key"] == "new" and top[0]["share"] > 0.4 and not {"old", "text"} & {k["key"] for k in top}


@pytest.mark.slow
def test_a_hot_key_is_named_until_it_cools_down(server):
    key = "hot\x1b[2J"
    with server.raw() as c:
        with requests_for(server, key):
            wait_until(lambda: names(c, "hot")[:1] == [key], 30, 0.1)
            assert "text" not in names(c, "hot")
            assert r'hot key   "hot\x1b[2J" in database 0' in slots("status", "-p", server.port)
        wait_until(lambda: names(c, "hot") == [], 30, 0.2)


def test_requests_through_a_gateway_count_on_the_owner():
    with gateway_cluster() as cluster, cluster.nodes[0].gateway() as c:
        for shard in 0, 1:
            key, owner = key_on(shard), cluster.nodes[shard]
            wait_until(lambda: repeat(c, [["GET", key]], 100) or names(owner, "hot") == [key], 30, 0.1)


def test_large_keys_are_current_and_their_names_need_permission(server):
    long = "app:" + "x" * 200
    with server.raw() as c:
        c.cmd("DEBUG", "POPULATE", 3000)
        c.cmd("SET", "secret", "x" * 900000)
        c.cmd("SET", long, "x" * 100000)
        c.cmd("SELECT", 3)
        c.cmd("RPUSH", "app:list", *["x" * 1000] * 300)
        wait_until(lambda: names(c, "large") == ["secret", "app:list", long[:128]], 60)
        assert [k["db"] for k in slots_json("status", "-p", server.port)[0]["large_keys"]] == [0, 3, 0]
        c.cmd("ACL", "SETUSER", "viewer", "on", "nopass", "+doctor", "%R~app:*", "%W~*")
        with server.raw() as viewer:
            assert viewer.cmd("AUTH", "viewer", "x") == b"OK"
            assert names(viewer, "large") == [None, "app:list", None]
        c.cmd("FLUSHALL")
        assert "secret" not in names(c, "large")
        wait_until(lambda: names(c, "large") == [], 60)


def test_a_slot_is_not_charged_for_time_off_the_cpu(start):
    with one_node_cluster(start).raw() as c:
        repeat(c, [["MULTI"], ["SET", "a", 1], ["DEBUG", "SLEEP", "0.5"], ["EXEC"]], 1)
        (_, stats), = c.cmd("CLUSTER", "SLOT-STATS", "SLOTSRANGE", key_slot("a"), key_slot("a"))
    assert maps([stats])[0]["key-count"] == 1 and 0 < maps([stats])[0]["cpu-usec"] < 250000
