"""A node that nobody has introduced joins a cluster only if it meets the conditions of a client."""
import subprocess

import pytest

import releases
from cluster import REDIS_CLI, REDIS_SERVER, Node, key_slot
from harness import BINARY, wait_until
from network import ip, private_network

pytestmark = pytest.mark.ouro_only
REFUSES, WAS_REFUSED = "Refusing the MEET of node", "has refused this node's MEET"
PASSWORD = ["--requirepass", "pw"]
OTHERS = [releases.server(releases.LATEST),
          pytest.param(REDIS_SERVER, id="redis70", marks=pytest.mark.skipif(not REDIS_SERVER, reason="no redis-server"))]


class LockedNode(Node):
    """Its requests log in with `login`, if that is set."""
    login = ()

    def cmd(self, *args):
        with self.raw() as c:
            assert not self.login or c.cmd("AUTH", *self.login) == b"OK"
            return c.cmd(*args)

    def meet(self, other, host="127.0.0.1"):
        assert self.cmd("CLUSTER", "MEET", host, other.port, other.bus_port) == b"OK"

    def knows(self, other):
        return other.cmd("CLUSTER", "MYID") in self.cmd("CLUSTER", "NODES")

    def take_all_slots(self):
        assert self.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        wait_until(lambda: self.cmd("SET", "key", self.port) == b"OK", what="the node serves")
        return self


@pytest.fixture
def node():
    nodes = []

    def make(*args, login=(), program=None):
        nodes.append(LockedNode(program, ["--save", "", *args]))
        nodes[-1].login = login
        return nodes[-1].start()
    yield make
    for made in nodes:
        made.finish()


def assert_joined(one, other):
    wait_until(lambda: one.knows(other) and other.knows(one), what="the nodes know each other")


def assert_refused(member, stranger):
    wait_until(lambda: stranger.knows(member), what="the member has answered the MEET")
    assert member.cmd("CLUSTER", "NODES").count(b"\n") == 1
    wait_until(lambda: REFUSES in member.output())


@pytest.mark.parametrize("login", [(), ("wrong",)], ids=["no password", "another password"])
def test_a_stranger_gets_neither_slots_nor_messages(node, login):
    member = node(*PASSWORD, login=["pw"]).take_all_slots()
    stranger = node(*(["--requirepass", *login] if login else []), login=login)
    assert stranger.cmd("CLUSTER", "SET-CONFIG-EPOCH", 7) == b"OK"
    stranger.meet(member)
    assert_refused(member, stranger)
    wait_until(lambda: b"0-16383" in stranger.cmd("CLUSTER", "NODES"))
    assert stranger.cmd("CLUSTER", "SETSLOT", key_slot("key"), "NODE", stranger.cmd("CLUSTER", "MYID")) == b"OK"
    assert member.cmd("PUBLISH", "channel", "secret") == 0

    def meets():
        return int(dict(line.split(b":", 1) for line in member.cmd("CLUSTER", "INFO").splitlines())[b"cluster_stats_messages_meet_received"])

    wait_until(lambda: meets() >= 6, 30, what="the stranger has repeated its MEET twice")
    assert member.cmd("GET", "key") == str(member.port).encode() and not member.knows(stranger)
    assert b"publish_received" not in stranger.cmd("CLUSTER", "INFO")
    assert member.output().count(REFUSES) == stranger.output().count(WAS_REFUSED) == 1


@pytest.mark.parametrize("has_slots", [True, False])
def test_a_member_that_meets_another_cluster_by_mistake_keeps_its_slots(node, has_slots):
    member = node(*PASSWORD, login=["pw"]).take_all_slots()
    owner, slotless = (node("--requirepass", "other", login=["other"]) for _ in range(2))
    assert owner.cmd("CLUSTER", "SET-CONFIG-EPOCH", 9) == b"OK"
    owner.take_all_slots().meet(slotless)
    assert_joined(owner, slotless)
    wait_until(lambda: b"cluster_state:ok" in slotless.cmd("CLUSTER", "INFO"))
    member.meet(owner if has_slots else slotless)
    wait_until(lambda: WAS_REFUSED in member.output())
    assert "belongs to another cluster" in member.output()
    assert member.cmd("CLUSTER", "NODES").count(b"\n") == 1 and member.cmd("GET", "key") == str(member.port).encode()


def test_nodes_with_different_slots_join_although_each_refuses_the_other(node):
    one, other = node(*PASSWORD, login=["pw"]), node("--requirepass", "other", login=["other"])
    assert one.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 99) == other.cmd("CLUSTER", "ADDSLOTSRANGE", 100, 16383) == b"OK"
    one.meet(other)
    assert_refused(other, one)
    other.meet(one)
    assert_joined(one, other)


def test_any_password_of_any_user_who_may_run_meet_is_accepted(node):
    member = node("--user", "default", "off", "--user", "admin", "on", ">old", ">new", "~*", "&*", "+@all",
                  "--user", "app", "on", ">app", "+@all", "-@admin", "--user", "gone", "off", ">gone", "+@all",
                  login=["admin", "old"]).take_all_slots()
    for password in ("app", "gone"):
        stranger = node("--requirepass", password, login=[password])
        stranger.meet(member)
        assert_refused(member, stranger)
    rotated = node("--user", "default", "on", ">newest", ">new", "~*", "&*", "+@all", login=["newest"])
    rotated.meet(member)
    assert_joined(member, rotated)
    assert WAS_REFUSED not in rotated.output()


def test_a_refused_node_joins_once_it_has_the_password(node):
    member, new = node(*PASSWORD, login=["pw"]).take_all_slots(), node()
    new.meet(member)
    assert_refused(member, new)
    assert new.cmd("CONFIG", "SET", "requirepass", "pw") == b"OK"
    new.login = ["pw"]
    new.meet(member)
    assert_joined(member, new)


@pytest.mark.parametrize("program", [pytest.param(None, id="ouro"), *OTHERS])
def test_the_remedy_in_the_log_admits_a_node_that_cannot_prove_a_password(node, program):
    member, new = node(*PASSWORD, login=["pw"]).take_all_slots(), node(program=program)
    new.meet(member)
    assert_refused(member, new)
    assert f"run CLUSTER MEET 127.0.0.1 {new.port} on this node" in member.output()
    member.meet(new)
    assert_joined(member, new)


@pytest.mark.parametrize("program", OTHERS)
def test_a_wiped_node_admits_any_member(node, program):
    member, wiped = node(program=program).take_all_slots(), node(*PASSWORD, login=["pw"])
    member.meet(wiped)
    assert_joined(member, wiped)
    assert REFUSES not in wiped.output()


def test_redis_cli_creates_and_extends_a_cluster_with_a_password(node):
    nodes = [node(*PASSWORD, login=["pw"]) for _ in range(4)]
    for arguments in (["create", *(n.address for n in nodes[:3]), "--cluster-yes"], ["add-node", nodes[3].address, nodes[1].address]):
        subprocess.run([REDIS_CLI, "-a", "pw", "--cluster", *arguments], check=True, capture_output=True, timeout=60)
    for other in nodes[:3]:
        assert_joined(nodes[3], other)
    assert not any(REFUSES in n.output() for n in nodes)


@pytest.mark.parametrize("program", OTHERS)
def test_ouro_slots_introduces_both_sides_if_the_cluster_cannot_prove_its_password(node, program):
    old = node(*PASSWORD, login=["pw"], program=program)
    new = [node(*PASSWORD, login=["pw"]) for _ in range(2)]
    tool = BINARY.replace("ouro-server", "ouro-slots")
    run = subprocess.run([tool, "create", old.address, *(n.address for n in new), "-a", "pw", "--replicas", "0", "--yes"],
                         capture_output=True, text=True, timeout=120, check=False)
    assert run.returncode == 0, run.stdout + run.stderr
    assert any(REFUSES in n.output() for n in new)


def test_protected_mode_applies_without_a_password(node):
    with private_network():
        ip("address add 10.9.0.1/32 dev lo")
        member, remote = node("--bind", "127.0.0.1", "10.9.0.1").take_all_slots(), node("--bind", "127.0.0.1", "10.9.0.1")
        remote.meet(member, "10.9.0.1")
        assert_refused(member, remote)
        assert member.cmd("CONFIG", "SET", "protected-mode", "no") == b"OK"
        assert_joined(member, remote)
