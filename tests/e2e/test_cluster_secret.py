"""The cluster secret on the links between nodes. test_slots_secret.py has the operator's commands."""

import base64
import contextlib
import http.client
import os
import pathlib
import resource
import socket
import subprocess

import pytest

from cluster import Cluster, key_slot
from gateway_harness import key_on
from harness import Error, Server, encode, free_port, run_once, wait_until
from migration_harness import VALKEY91, form, jobs
from secret_harness import OTHER, PASSWORD, SECRET, Writers, make_proof, prove, say, secret_cluster, start, tag
from slots_tool import slots
from tls_harness import tls_args

OLD = [pytest.param(VALKEY91, id="valkey91", marks=pytest.mark.skipif(not VALKEY91, reason="no VALKEY91"))]


@pytest.fixture(scope="module")
def shared():
    with secret_cluster(4, masters=2) as cluster:
        yield cluster


def rejections(node):
    return int(node.secret_info("rejections"))


def wait_renewed(nodes):
    wait_until(lambda: all(node.secret_info("outdated_links") == "0" for node in nodes), 30, what="all links are renewed")


def move_slot(source, target, slot):
    assert source.cmd("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.id()) == b"OK"
    wait_until(lambda: jobs(source)[0]["state"] in ("success", "failed"), 30)
    assert jobs(source)[0]["state"] == "success", jobs(source)


# ---- links ----

def test_no_link_needs_masterauth(shared):
    first, second, replica, _ = shared.nodes
    key = key_on(0, "moved", 2)
    with replica.gateway() as c:
        assert c.cmd("MSET", key, 1, key_on(1, shards=2), 2) == b"OK"
        assert c.cmd("WAIT", 1, 0) == 1
        move_slot(first, second, key_slot(key))
        assert c.cmd("GET", key) == b"1"
    assert not isinstance(first.cmd("CLUSTER", "BALANCE", "PLAN"), Error)
    assert set(first.links().values()) == {"(node)"}


def test_migrate_has_the_rights_of_its_user(shared):
    source, target = shared.nodes[:2]
    keys = ["{%s}%d" % (key_on(0, "classic", 2), i) for i in range(3)]
    slot = key_slot(keys[0])
    assert source.cmd("MSET", *(word for key in keys for word in (key, 1))) == b"OK"
    assert target.cmd("CLUSTER", "SETSLOT", slot, "IMPORTING", source.id()) == b"OK"
    assert source.cmd("ACL", "SETUSER", "mover", "on", ">pw", "~*", "+migrate", "+multi", "+exec", "+eval") == b"OK"

    def migrate(key, *options):
        return ("MIGRATE", "127.0.0.1", target.port, key, 0, 20000, *options)
    with source.raw() as admin, source.anonymous() as user:
        assert admin.cmd(*migrate(keys[0])) == b"OK"
        assert admin.atomically(migrate(keys[1])) == [b"OK"]
        assert user.cmd("AUTH", "mover", "pw") == b"OK"
        assert "NOAUTH" in user.cmd(*migrate(keys[2]))     # The administrator's link is still cached.
        assert "NOAUTH" in user.atomically(migrate(keys[2]))[0]
        assert isinstance(user.cmd("EVAL", "return redis.call(unpack(ARGV))", 1, keys[2], *migrate(keys[2])), Error)
        assert "WRONGPASS" in admin.cmd(*migrate(keys[2], "AUTH", "wrong"))
        assert user.cmd(*migrate(keys[2], "AUTH", PASSWORD)) == b"OK"
    assert target.cmd("CLUSTER", "COUNTKEYSINSLOT", slot) == 3
    for node in (target, source):
        assert node.cmd("CLUSTER", "SETSLOT", slot, "NODE", target.id()) == b"OK"


def test_a_gateway_link_keeps_the_rights_of_its_users(shared):
    with shared.nodes[2].gateway() as c:
        assert c.cmd("ACL", "SETUSER", "reader", "on", ">pw", "~*", "+get") == b"OK"
        assert c.cmd("AUTH", "reader", "pw") == b"OK"
        assert c.cmd("GET", "missing") is None
        assert c.cmd("SET", "missing", 1).startswith("NOPERM")


def test_the_web_page_reaches_other_nodes_with_the_rights_of_its_viewer(shared):
    here, there = shared.nodes[:2]
    port = free_port()
    here.config_set("http-port", port)
    for node in (here, there):
        assert node.cmd("ACL", "SETUSER", "page", "on", ">pw", "+cluster|myid") == b"OK"

    def relay():
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=20)) as connection:
            connection.request("GET", "/r/%s?CLUSTER&MYID" % there.id(), headers={"Authorization": b"Basic " + base64.b64encode(b"page:pw")})
            response = connection.getresponse()
            return response.status, response.read()
    status, body = relay()
    assert status == 200 and there.id().encode() in body
    assert there.cmd("ACL", "SETUSER", "page", "resetpass", ">other") == b"OK"
    assert relay()[0] == 403


@pytest.mark.sanitized
def test_no_change_of_users_breaks_a_link_or_a_failover():
    with secret_cluster(args=["--cluster-voter", "yes"]) as cluster, Writers(cluster.nodes) as writers:
        master, replica, _ = cluster.nodes
        writers.advance()
        links = master.links()
        for node in cluster.nodes:
            with node.raw() as c:
                assert c.cmd("ACL", "SETUSER", "app", "on", ">pw", "~*", "&*", "+@all") == b"OK"
                assert c.cmd("CONFIG", "SET", "requirepass", "new-password", "masterauth", "stale") == b"OK"
                node.password = "new-password"
                assert c.cmd("ACL", "DELUSER", "app", "(node)") == 1
        writers.advance()
        assert links.items() <= master.links().items() and not writers.errors
        assert replica.cmd("CLUSTER", "FAILOVER") == b"OK"
        wait_until(lambda: replica.is_master() and all(n.in_sync() for n in cluster.nodes if n is not replica), 30)
        writers.advance()
        writers.check()


def test_links_work_with_tls_and_are_renewed():
    with Cluster(0) as cluster:
        for _ in range(2):
            start(cluster, args=[*tls_args(free_port()), "--tls-cluster", "yes", "--tls-replication", "yes"])
        master, replica = form(cluster, 1).nodes
        with replica.gateway() as c:
            assert c.cmd("SET", "k", 1) == b"OK"
            links = master.links()
            for value in ("*** " + OTHER, OTHER):
                for node in cluster.nodes:
                    node.config_set("cluster-secret", value)
                wait_renewed(cluster.nodes)
            assert c.cmd("INCR", "k") == 2
        assert master.links() == links


@pytest.mark.sanitized
def test_introduction_and_rotation_disturb_no_link():
    with secret_cluster(secret=None, lines=["masterauth " + PASSWORD]) as cluster, Writers(cluster.nodes) as writers:
        def bus_links():
            return [sorted(link[link.index(b"create-time") + 1] for link in n.cmd("CLUSTER", "LINKS")) for n in cluster.nodes]
        writers.advance()
        before, bus = cluster.nodes[0].links(), bus_links()
        assert set(before.values()) == {"default"}
        for value in (SECRET + " none", SECRET, OTHER + " ***", OTHER):
            for node in cluster.nodes:
                node.config_set("cluster-secret", value)
            wait_renewed(cluster.nodes)
            writers.advance()
        assert cluster.nodes[0].links() == dict.fromkeys(before, "(node)")
        assert bus_links() == bus and not writers.errors
        writers.check()


def test_a_node_that_misses_a_rotation_is_cut_off_until_it_has_the_secret():
    with secret_cluster() as cluster:
        master, current, behind = cluster.nodes
        for value in ("*** " + OTHER, OTHER):
            for node in (master, current):
                node.config_set("cluster-secret", value)
        wait_until(lambda: rejections(master))
        wait_until(lambda: not behind.in_sync(), 30, what="its old replication link is closed")
        behind.stop()
        behind.start()
        behind.wait_log("Rejected a link with")
        assert master.cmd("SET", "k", 1) == b"OK" and behind.cmd("DBSIZE") == 0
        behind.config_set("cluster-secret", OTHER)
        wait_until(lambda: behind.in_sync() and behind.cmd("DBSIZE") == 1, 30)
        assert current.in_sync()


def test_protected_mode_admits_nodes_only():
    own = [ip for ip in subprocess.run(["hostname", "-I"], capture_output=True, text=True, check=False).stdout.split() if "." in ip]
    if not own:
        pytest.skip("this host has only loopback addresses")
    with Cluster(0) as cluster:
        node = start(cluster, password=None)

        def from_elsewhere():
            c = node.anonymous()
            c.socket.close()
            c.socket = socket.create_connection(("127.0.0.1", node.port), 20, (own[0], 0))
            return c
        for request in (["PING"], ["AUTH", "default", "x"], ["HELLO", 3], ["RESET"]):
            with from_elsewhere() as c:
                assert prove(c, SECRET, "relay") == node.id()
                assert c.cmd(*request).startswith("DENIED") and c.is_closed()
        with from_elsewhere() as c:
            assert prove(c, SECRET, "node") == node.id()
            assert c.cmd("PING") == b"PONG"


# ---- strangers ----

@pytest.mark.parametrize("secret, program", [(OTHER, None), (None, None), *(pytest.param(None, *p.values, id=p.id, marks=p.marks) for p in OLD)])
def test_a_stranger_cannot_join(shared, secret, program):
    member = shared.nodes[0]
    with Cluster(0) as outside:
        stranger = outside.add(program) if program else start(outside, secret=secret, password=None)
        for caller, callee in ((stranger, member), (member, stranger)):
            before = rejections(member)
            assert caller.cmd("CLUSTER", "MEET", "127.0.0.1", callee.port, callee.bus_port) == b"OK"
            wait_until(lambda: rejections(member) > before + 1)
        assert stranger.id() not in member.nodes() and member.id() not in stranger.nodes()
        assert stranger.cluster_info()["cluster_stats_messages_received"] == "0"
        assert "cmdstat_auth" not in stranger.info("commandstats")
    assert 0 < member.log().count("Rejected a link with") < rejections(member) / 2


@pytest.mark.parametrize("program", OLD)
def test_none_admits_other_servers_until_it_is_dropped(program):
    with Cluster(0) as cluster:
        ours = start(cluster, secret=SECRET + " none", password=None)
        theirs = cluster.add(program)
        replica = start(cluster, secret=SECRET + " none", password=None)
        cluster.nodes[:2] = theirs, ours
        form(cluster, 2)
        assert theirs.cmd("SET", key_on(0, shards=2), 1) == b"OK"
        wait_until(lambda: replica.cmd("DBSIZE") == 1)
        ours.config_set("cluster-secret", SECRET)
        assert all(theirs.id().encode() not in link or link[1] == b"to" for link in ours.cmd("CLUSTER", "LINKS"))
        wait_until(lambda: "fail" in "".join(ours.nodes()[theirs.id()]["flags"]), 30)
        cluster.nodes.reverse()


@pytest.mark.parametrize("port, kind", [("bus", "bus"), ("anonymous", "node")])
def test_a_proof_counts_only_once_and_only_where_it_was_meant(shared, port, kind):
    node, other = shared.nodes[:2]
    connect = getattr(node, port)
    with connect() as c:
        words, _, _ = make_proof(c, SECRET, kind, to=node.id())
        assert not isinstance(say(c, *words), Error)
    with connect() as c:
        say(c, "CHALLENGE", "1")
        assert say(c, *words).startswith("WRONGSECRET")
    with connect() as c:
        words, claim, nonces = make_proof(c, SECRET, kind)
        assert say(c, *words[:-1], tag(SECRET, "accept", claim, nonces)).startswith("WRONGSECRET")
    for secret, claimed, fields, error in [(OTHER, kind, {}, "WRONGSECRET"), (SECRET, {"bus": "node", "node": "bus"}[kind], {}, "WRONGSECRET"),
                                           (SECRET, kind, {"to": other.id()}, "WRONGNODE"), (SECRET, kind, {"renews": "7"}, "NOLINK")]:
        with connect() as c:
            assert prove(c, secret, claimed, **fields).startswith(error)
            assert c.is_closed() if port == "bus" else c.cmd("PING").startswith("NOAUTH")
    with connect() as c:    # The caller must be able to learn that another node has taken over the address.
        assert prove(c, SECRET, kind, to=other.id(), address="%s:%d" % c.socket.getpeername()) == node.id()


def test_a_node_sends_nothing_to_a_peer_that_echoes_its_proof(shared):
    node = shared.nodes[1]
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(20)
        assert node.cmd("CLUSTER", "MEET", "127.0.0.1", free_port(), listener.getsockname()[1]) == b"OK"
        connection, _ = listener.accept()
        connection.settimeout(20)
        with connection, connection.makefile("rwb", 0) as peer:
            assert peer.readline() == b"AUTH CLUSTER-SECRET CHALLENGE 1\r\n"
            peer.write(b"+" + b"0" * 64 + b"\r\n")
            proof = peer.readline()
            assert SECRET.encode() not in proof
            peer.write(b"+%s 1 %s\r\n" % (b"f" * 40, proof.split()[-1]))
            assert peer.read() == b""


def test_an_unproven_connection_to_the_bus_gets_little(shared):
    node = shared.nodes[3]
    challenge = b"AUTH CLUSTER-SECRET CHALLENGE 1\r\n"
    with node.bus() as silent:
        for request in (b"A" * 2000, b"RCmb\0\x0f\0\0", challenge * 20, b"AUTH a b\r\n", encode(["PING"])):
            with node.bus() as c:
                c.send(request)
                assert len(c.read_all()) < 200
        assert silent.read_all() == b""


def test_a_relay_gets_no_rights_and_a_login_ends_those_of_a_proof(shared):
    with shared.nodes[0].anonymous() as c:
        assert prove(c, SECRET, "relay") == shared.nodes[0].id()
        assert c.cmd("DBSIZE").startswith("NOAUTH")
        prove(c, SECRET, "operator")
        assert c.cmd("ACL", "WHOAMI") == b"(operator)"
        assert c.cmd("RESET") == b"RESET" and c.cmd("DBSIZE").startswith("NOAUTH")


def test_a_gateway_sends_no_users_to_a_node_that_did_not_take_its_login():
    with secret_cluster(2, secret=None, lines=["masterauth " + PASSWORD]) as cluster:
        member, stranger = cluster.nodes[0], start(cluster, secret=None, password=None)
        member.meet(stranger)
        cluster.wait_ok()
        change = ("ACL", "SETUSER", "app", "on", ">pw")
        with member.gateway() as c:
            for reply in (c.cmd(*change), *c.atomically(change), c.cmd("CONFIG", "SET", "masterauth", PASSWORD)):
                assert "has no password" in reply
            assert stranger.cmd("ACL", "USERS") == [b"default"] and stranger.config("masterauth") == ""
            assert c.cmd("CONFIG", "SET", "maxmemory-samples", 7) == b"OK"
            stranger.config_set("requirepass", PASSWORD)
            wait_until(lambda: c.cmd(*change) == b"OK")


# ---- the directives ----

def test_nothing_reveals_the_secret():
    args = ["--cluster-enabled", "yes", "--cluster-port", free_port(), "--cluster-secret", SECRET, "none", "--set-proc-title", "no",
            "--slowlog-log-slower-than", 0, "--loglevel", "debug", "--crash-memcheck-enabled", "no"]
    server = Server(args, preexec=lambda: resource.setrlimit(resource.RLIMIT_CORE, (0, 0))).start()
    try:
        with server.raw() as c, server.raw() as monitor:
            monitor.cmd("MONITOR")
            assert server.config("cluster-secret") == "*** none"
            replies = [c.cmd("CONFIG", "SET", "cluster-secret", *words) for words in ([OTHER + " ***"], [OTHER, SECRET], [OTHER + " short"])]
            assert replies[0] == b"OK" and "syntax" in replies[1] and "16 bytes" in replies[2]
            replies += c.atomically(("CONFIG", "SET", "cluster-secret", OTHER + " " + SECRET))
            replies += [c.cmd(*request.split()) for request in ("CONFIG GET *", "INFO everything", "SLOWLOG GET -1", "DOCTOR", "HISTORY EVENTS",
                                                               "CLIENT LIST", "SAVE", "ECHO last")]
            replies.append(monitor.read())
            while b"last" not in replies[-1]:
                replies.append(monitor.read())
        replies.append(pathlib.Path("/proc/%d/cmdline" % server.pid).read_bytes())
        server.may_report = True
        with server.raw() as c:
            c.send(encode(["DEBUG", "PANIC"]))
            server.wait_exit()
        assert "cluster_secret:required" in server.output()
        text = repr(replies).encode() + b"".join(path.read_bytes() for path in pathlib.Path(server.dir).iterdir() if path.is_file())
        assert [line[:300] for line in text.splitlines() if SECRET.encode() in line or OTHER.encode() in line] == []
    finally:
        server.finish()


def test_the_secret_survives_a_rewrite_and_being_written_back():
    odd = "with\"quotes'and\\backslash{{"
    with Cluster(0) as cluster:
        node = start(cluster)
        node.config_set("cluster-secret", odd + " ***")
        node.config_set("cluster-secret", node.config("cluster-secret"))
        assert node.cmd("CONFIG", "REWRITE") == b"OK"
        node.stop()
        node.start()
        for secret in (odd, SECRET):
            with node.anonymous() as c:
                assert prove(c, secret, "node") == node.id()
        node.config_set("cluster-secret", "")
        assert "has no secret" in node.cmd("CONFIG", "SET", "cluster-secret", "***")


def test_a_rewrite_does_not_uncover_the_old_secret_of_an_included_file(tmp_path):
    included = tmp_path / "cluster.conf"
    included.write_text("cluster-secret %s\n" % SECRET)
    with Cluster(0) as cluster:
        node = start(cluster, secret=None, lines=["include %s" % included])
        for value, mode in ((OTHER, "required"), ("", "off")):
            node.config_set("cluster-secret", value)
            assert node.cmd("CONFIG", "REWRITE") == b"OK"
            node.stop()
            node.start()
            assert node.secret_info() == mode


@pytest.mark.parametrize("args, content, error", [
    (["--cluster-secret", "short-secret"], None, "at least 16 bytes"),
    (["--cluster-secrte", SECRET], None, "Did you mean 'cluster-secret'"),
    (["--cluster-secret-file", "secret"], None, "No such file"),
    (["--cluster-secret-file", "secret"], " \r\n", "it is empty"),
    (["--cluster-secret-file", "secret"], SECRET + "\nshort-secret\n", "at least 16 bytes"),
    (["--cluster-secret-file", "secret"], "# Ansible managed\n", "only comments"),
    (["--cluster-secret-file", "secret"], "; Managed by a template\n" + SECRET, "cannot contain spaces"),
    (["--cluster-secret-file", "secret"], SECRET + " # since March\n", "cannot contain spaces"),
    (["--cluster-secret", "LONG-CLUSTER-SECRET"], None, "is a placeholder"),
    (["--cluster-secret", SECRET, "${CLUSTER_SECRET}"], None, "is a placeholder"),
    (["--cluster-secret-file", "secret"], "{{cluster_secret}}\n", "is a placeholder"),
    (["--cluster-secret-file", "/dev/zero"], None, "cannot use cluster-secret-file"),
    (["--cluster-bus-port-protected-mode", "yes"], None, "nothing protects the cluster bus"),
    (["--cluster-bus-port-protected-mode", "yes", "--cluster-secret", SECRET, "none"], None, "nothing protects the cluster bus"),
])
def test_a_node_does_not_start_with_an_unusable_secret(tmp_path, args, content, error):
    if content:
        (tmp_path / "secret").write_text(content)
    code, out, err = run_once("--port", free_port(), "--bind", "127.0.0.1", "--cluster-enabled", "yes", "--cluster-port", free_port(),
                              *args, cwd=tmp_path)
    text = str(out + err)
    assert code == 1 and error in text and "short-secret" not in text and SECRET not in text, text
    assert not (tmp_path / "nodes.conf").exists(), "the next start must fail too"


def test_a_cluster_with_the_placeholder_keeps_starting_and_can_change_it():
    with secret_cluster(2, password=None) as cluster:
        master = cluster.nodes[0]
        assert "is a placeholder" in master.cmd("CONFIG", "SET", "cluster-secret", "*** LONG-CLUSTER-SECRET")
        for node in reversed(cluster.nodes):
            node.stop()
            pathlib.Path(node.conf_path).write_text("cluster-secret LONG-CLUSTER-SECRET\n")
        for node in cluster.nodes:
            assert "The cluster secret is a placeholder" in node.start().log()
        slots("fix", master.address, "--await-ok")
        wait_until(lambda: "secret is a placeholder" in slots("status", master.address), 30)
        wait_until(lambda: b"placeholder" in master.cmd("DOCTOR"), 30)
        slots("config", master.address, "set", "cluster-secret", OTHER)
        cluster.nodes[1].stop()
        assert cluster.nodes[1].start().log().count("WARNING: The cluster secret is a placeholder") == 1


def test_slowlog_shows_no_secret_of_a_malformed_command():
    with secret_cluster(2, lines=["slowlog-log-slower-than 0", "slowlog-max-len 10000"]) as cluster:
        for connect in (cluster.nodes[0].raw, cluster.nodes[0].gateway, cluster.nodes[1].gateway):
            for words in (["cluster-secret", SECRET, OTHER], ["cluster-secret", SECRET, OTHER, OTHER], ["cluster-secrte", OTHER],
                          ["hz", "cluster-secret", OTHER], [OTHER, "cluster-secret"], ["cluster-secret=" + OTHER, "none"],
                          ["hz", 10, "masterauth", "two", OTHER]):
                with connect() as c:
                    assert isinstance(c.cmd("CONFIG", "SET", *words), Error)
                    c.atomically(("CONFIG", "SET", *words))
        log = repr([node.cmd("SLOWLOG", "GET", -1) for node in cluster.nodes])
        assert log.count("(redacted)") > 20 and SECRET not in log and OTHER not in log


def test_a_comment_is_not_a_secret(tmp_path):
    comments = ["# Ansible managed", "#" * 30, "#" + OTHER, "#do-not-change-this-line"]
    (tmp_path / "secret").write_text("\n".join([*comments[:3], "  # short", SECRET, "\\#begins-with-a-hash-sign"]) + "\n")
    with Cluster(0) as cluster:
        node = start(cluster, secret="%s %s" % (SECRET, comments[3]), args=["--cluster-secret-file", tmp_path / "secret"])
        for secret in (*comments, OTHER, SECRET, "#begins-with-a-hash-sign"):
            with node.anonymous() as c:
                assert isinstance(prove(c, secret, "operator"), Error) == (secret in (*comments, OTHER)), secret


@pytest.mark.parametrize("secret", [SECRET, None])
def test_changing_the_secret_requires_all_permissions(tmp_path, secret):
    (tmp_path / "mine").write_text(OTHER)
    users = ["user tuner on >pw ~* &* +config|set +multi +exec +cluster", "masterauth " + PASSWORD]
    with secret_cluster(2, secret=secret, lines=users) as cluster:
        for connect in (cluster.nodes[0].raw, cluster.nodes[1].gateway):
            with connect() as c:
                assert c.cmd("AUTH", "tuner", "pw") == b"OK"
                for change in (("cluster-secret", "*** " + OTHER if secret else OTHER), ("CLUSTER-SECRET-FILE", tmp_path / "mine"),
                               ("replica-priority", 5, "cluster-secret", OTHER)):
                    reply = c.cmd("CONFIG", "SET", *change)
                    assert isinstance(reply, Error) and reply.startswith("NOPERM") and "+@all" in reply
                    assert c.cmd("MULTI") == b"OK" and c.cmd("CONFIG", "SET", *change).startswith("NOPERM")
                    assert c.cmd("EXEC").startswith("EXECABORT")
                assert c.cmd("CONFIG", "SET", "maxmemory-samples", 7) == b"OK"
        for node in cluster.nodes:
            with node.anonymous() as c:
                assert isinstance(prove(c, OTHER, "operator"), Error) if secret else node.secret_info() == "off"


def test_the_file_is_followed_and_never_opens_the_bus(tmp_path):
    def publish(name, content):     # as Kubernetes does
        (tmp_path / name).mkdir()
        (tmp_path / name / "secret").write_bytes(content)
        os.symlink(name, tmp_path / "next")
        os.rename(tmp_path / "next", tmp_path / "..data")

    def accepts(secret):
        with node.bus() as c:
            return not isinstance(prove(c, secret, "bus"), Error)
    publish("1", b"\xef\xbb\xbf" + SECRET.encode() + b"\r\n\r\n")
    os.symlink("..data/secret", tmp_path / "secret")
    with Cluster(0) as cluster:
        node = start(cluster, secret=None, args=["--cluster-secret-file", tmp_path / "secret", "--cluster-bus-port-protected-mode", "yes"])
        assert accepts(SECRET) and not accepts(OTHER)
        for name, content in enumerate([b"", b"short", b"none\n", None], 2):
            publish("bad%d" % name, content or b"")
            if content is None:
                (tmp_path / "..data" / "secret").unlink()
            wait_until(lambda: node.secret_info("file_status") == "err")
            assert node.secret_info() == "required" and accepts(SECRET)
            publish("good%d" % name, SECRET.encode())
            wait_until(lambda: node.secret_info("file_status") == "ok")
        publish("last", OTHER.encode())
        wait_until(lambda: accepts(OTHER))
        assert not accepts(SECRET)
        for path, error in (("", "nothing protects"), (tmp_path / "missing", "No such file")):
            assert error in node.cmd("CONFIG", "SET", "cluster-secret-file", path)
        assert accepts(OTHER)
