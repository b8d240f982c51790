"""What INFO, the metrics and DOCTOR report about the gateway."""

import re
import socket

import pytest

from gateway_harness import gateway_cluster, key_on
from harness import Error, encode, free_port, pass_time, wait_until
from network import ip, private_network
from test_doctor import findings, found, gone, hurry
from test_manual_tables import without_a_row
from test_metrics import get

pytestmark = pytest.mark.ouro_only


@pytest.fixture(scope="module")
def cluster():
    with gateway_cluster(args=["--cluster-node-timeout", 60000]) as made:
        yield made


def run_all(cluster, requests):
    with cluster.nodes[0].gateway() as c:
        c.send(b"".join(map(encode, requests)))
        assert not [reply for reply in (c.read() for _ in requests) if isinstance(reply, Error)]


def advice(node, command):
    """Uses redis-py, whose parser must accept these lines."""
    with node.redis() as client:
        line, = [value for value in client.info("gateway").values() if isinstance(value, dict) and value["command"] == command]
    return line["keys"], line.get("tagged")


@pytest.mark.parametrize("template, keys, tagged", [
    ("mget cart:<n>:items total:of:<n>", "cart:*:items total:of:*", "cart:{*}:items total:of:{*}"),
    ("del user:<name>:mail user:<name>:followers", "user:*:mail user:*:followers", "user:{*}:mail user:{*}:followers"),
    ("exists page:<n> page:<name>", "page:* page:*", None),
    ("rpoplpush b c", "b c", "{tag}b {tag}c"),
    ("touch a,=\r\n\xe9:<n> " + "x" * 600, "a??????:* *", None),
], ids=["number", "name", "unrelated", "fixed", "unusual"])
def test_info_names_the_hash_tags_that_avoid_crossing_shards(cluster, template, keys, tagged):
    names = ["".join(chr(ord("a") + int(digit)) for digit in str(n)) for n in range(120)]
    run_all(cluster, [template.replace("<n>", str(n)).replace("<name>", name).split(" ") for n, name in enumerate(names)])
    assert advice(cluster.nodes[0], template.split()[0]) == (keys, tagged)


def test_info_and_the_metrics_count_the_traffic(cluster, server):
    node = cluster.nodes[0]
    before = node.info()
    for request in ["GET", key_on(0)], ["GET", key_on(1)], ["MSET", key_on(0), 1, key_on(2), 2]:
        run_all(cluster, [request])
    after = node.info()
    port = free_port()
    node.config_set("http-port", port)
    metrics = get(port)[2]
    for name, growth in ("requests", 3), ("forwarded_requests", 1), ("cross_shard_requests", 1), ("transactions", 1):
        assert int(after["gateway_" + name]) - int(before["gateway_" + name]) == growth, name
        assert f"\nouro_gateway_{name}_total {after['gateway_' + name]}\n" in metrics
    assert server.info("gateway") == {}


def test_every_field_has_a_row_and_is_merged(cluster):
    run_all(cluster, [["MSET", key_on(0), 1, key_on(1), 2]])
    with cluster.nodes[0].raw() as direct, cluster.nodes[0].gateway() as gateway:
        own, merged = (c.cmd("INFO", "everything", "debug") for c in (direct, gateway))
        assert without_a_row(own + direct.cmd("CLUSTER", "INFO")) == set()
    assert set(re.findall(rb"(?m)^\w+:", own)) <= set(re.findall(rb"(?m)^\w+:", merged))


@pytest.mark.slow
def test_doctor_suggests_hash_tags_and_names_open_scripts(cluster):
    home = hurry(cluster.nodes[1], 12)
    script = "return redis.call('GET', 'a')"
    requests = [["DEL", "c", "a"]] * 200 + [["EVAL", script, 1, "c"]] * 100

    def both_findings():
        run_all(cluster, requests)
        now = findings(home)
        return {"gateway-tags", "gateway-scripts"} <= now.keys() and now
    now = wait_until(both_findings, 120, 0.5)
    assert now["gateway-tags"]["do"] == "name the keys {tag}c and {tag}a"
    assert home.cmd("SCRIPT", "LOAD", script).decode() in str(now["gateway-scripts"])
    assert now["gateway-scripts"]["do"].endswith("name the keys {tag}c and {tag}a")

    requests = [["EVAL", "return redis.call('DEL', KEYS[1]:lower())", 1, "c"]] * 100

    def recommends_learned():
        run_all(cluster, requests)
        return "gateway-open-scripts learned" in findings(home).get("gateway-scripts", {}).get("do", "")
    wait_until(recommends_learned, 120, 0.5)


def test_doctor_reports_a_missing_masterauth():
    with gateway_cluster(2) as pair:
        gateway, owner = pair.nodes
        owner.config_set("requirepass", "secret")
        with hurry(gateway).gateway() as c:
            assert "masterauth" in c.cmd("GET", "a")
            finding = found(gateway, "gateway-link")
            gateway.config_set("masterauth", "secret")
            wait_until(lambda: c.cmd("GET", "a") is None)
            gone(gateway, finding)


@pytest.mark.slow
def test_gateway_clients_and_links_need_not_reach_the_announced_address():
    """As in the Compose cluster, the nodes announce 127.0.0.1 and connect from a private address."""
    remote = "10.0.0.7"
    with private_network():
        ip(f"address add {remote} dev lo")
        with gateway_cluster(2, args=["--protected-mode", "no", "--cluster-announce-ip", "127.0.0.1"]) as pair:
            gateway, owner = map(hurry, pair.nodes)
            gateway.config_set("bind-source-addr", remote)
            with socket.create_connection(("127.0.0.1", gateway.gateway_port), 30, (remote, 0)) as c:
                c.sendall(b"GET a\r\n")
                assert c.recv(100) == b"$-1\r\n"
                pass_time(1)
                assert "announce" not in {**findings(gateway), **findings(owner)}
            with socket.create_connection(("127.0.0.1", owner.port), 30, (remote, 0)):
                found(owner, "announce")
