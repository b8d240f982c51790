"""Restarting ouro-slots serve with another --shards changes the number of shards."""

import os
import signal

import pytest

from guide import ask
from harness import Raw, wait_until
from slots_tool import TOOL, background, slots
from test_slots_demo import listens
from test_slots_serve import layout, port, serving   # noqa: F401 (fixtures)
from test_slots_serve_crashes import signal_all
from transfer_harness import LIBRARY, pipeline

pytestmark = [pytest.mark.ouro_only, pytest.mark.skipif(not os.access(TOOL, os.X_OK), reason="no ouro-slots")]

KEYS = [b"%d" % i for i in range(200)]
FILL = ["MSET", *(word for key in KEYS for word in (key, key))]


@pytest.mark.parametrize("place, ownership_map", [("config", "no"), ("aclfile", "yes")])
def test_a_resize_keeps_the_keys_functions_users_and_saved_directives(tmp_path, port, place, ownership_map):   # noqa: F811
    users = "user default off\nuser app on >secret ~* &* +@all\n"
    (tmp_path / "users").write_text(users)
    (tmp_path / "conf").write_text(f"cluster-ownership-map {ownership_map}\nmasteruser app\nmasterauth secret\n" +
                                   (users if place == "config" else f"aclfile {tmp_path}/users\n"))
    command = ["serve", "data", "--config", "conf", *layout(port), "--shards"]

    def run(at, *commands):
        with Raw(("127.0.0.1", at)) as c:
            return pipeline(c, [("AUTH", "app", "secret"), ("SELECT", 5), *commands])[2:]
    with serving(tmp_path, *command, 1):
        run(port, FILL, ("FUNCTION", "LOAD", LIBRARY), ("CONFIG", "SET", "maxclients", 77), ("CONFIG", "REWRITE"))
    for shards in 3, 2:
        with serving(tmp_path, *command, shards) as (_, nodes):
            assert len(nodes) == shards and run(port, ("MGET", *KEYS)) == [KEYS]
            for node in nodes:
                keys, peers, *rest = run(node["port"], ["DBSIZE"], ("CLUSTER", "NODES"), ("FCALL", "one", 0),
                                         ("CONFIG", "GET", "maxclients"), ("ACL", "USERS"))
                assert keys > 150 / shards and len(peers.splitlines()) == shards
                assert rest == [1, [b"maxclients", b"77"], [b"app", b"default"]]
    assert (tmp_path / "data/nodes/layout").read_text() == f"shards:2\nfirst-port:{port + 1}\n"
    assert not (tmp_path / f"data/nodes/{port + 3}").exists()


def test_a_killed_resize_is_finished_or_reversed(tmp_path, port):   # noqa: F811
    with serving(tmp_path, "serve", "data", *layout(port), "--shards", 1):
        ask(port, *FILL)
    for killed, then in (2, []), (1, ["--shards", 2]):
        with background("serve", tmp_path / "data", "-p", port, "--shards", killed, "--keys-per-second", 1) as tool:
            try:
                wait_until(lambda: "resize" in (tmp_path / "data/nodes/layout").read_text(), 60)
                assert not listens(port)
            finally:
                tool.kill()
            tool.communicate(timeout=60)
        with serving(tmp_path, "serve", "data", "-p", port, *then) as (_, nodes):
            assert [ask(node["port"], "DBSIZE") > 50 for node in nodes] == [True] * 2 and ask(port, "MGET", *KEYS) == KEYS


def test_a_resize_first_returns_to_the_checkpoint_and_is_refused_if_the_keys_do_not_fit(tmp_path, port):   # noqa: F811
    with serving(tmp_path, "serve", "data", *layout(port), "--shards", 2) as (tool, nodes), Raw(("127.0.0.1", port)) as c:
        assert [c.cmd(*FILL), c.cmd("WAITAOF", 1, 0, 0)] == [b"OK", [1, 0]]
        tool.send_signal(signal.SIGSTOP)
        c.cmd("SET", KEYS[0], "unsynced")
        signal_all(tool, nodes, signal.SIGKILL)
    (tmp_path / "data/nodes/checkpoint.unsynced").unlink()      # The next start assumes a power failure.
    (tmp_path / "conf").write_text("maxmemory 1\n")
    for shards in 3, 1:
        said = slots("serve", tmp_path / "data", "-p", port, "--config", tmp_path / "conf", "--shards", shards, code=1)
        assert "maxmemory" in said.partition("cannot change the number of shards")[2]
    with serving(tmp_path, "serve", "data", "-p", port) as (_, nodes):
        assert len(nodes) == 2 and ask(port, "MGET", *KEYS) == KEYS


def test_one_of_two_nodes_that_were_forgotten_but_not_reset_can_stay(tmp_path, port):   # noqa: F811
    with serving(tmp_path, "serve", "data", *layout(port)):
        pass
    data = tmp_path / "data/nodes"
    for i in range(3):
        (data / f"{port + 1 + i}/nodes.conf").write_text("".join(
            f"{str(k + 1) * 40} 127.0.0.1:{port + 1 + k}@{port + 4 + k} {'myself,' * (k == i)}master - 0 0 {3 - k} connected"
            f"{' 0-16383' * (k == 0)}\n" for k in range(3 if i else 1)) + "vars currentEpoch 3 lastVoteEpoch 0\n")
    (data / "layout").write_text(f"resize-nodes:3\nresize-stable:1\nresize-to:1\nfirst-port:{port + 1}\n")
    with serving(tmp_path, "serve", "data", "-p", port, "--shards", 2, "--wait", 60) as (_, nodes):
        assert [len(ask(node["port"], "CLUSTER", "NODES").splitlines()) for node in nodes] == [2, 2]
