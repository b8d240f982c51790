"""The overview of a healthy master, in a browser, while other shards or hosts have problems. See also test_page.py."""

import pytest

from cluster import Cluster
from harness import wait_until
from strong_harness import STRONG
from test_health import kill_at_once, masters, on_three_hosts
from test_page import browser, status_says, tab  # noqa: F401
from test_slots_voters import create

pytestmark = [pytest.mark.ouro_only, pytest.mark.slow]
NO_FAILOVER = ["--cluster-node-timeout", 30000]
HOSTS = "[...document.querySelectorAll('table')].find(table => table.caption?.textContent === 'Hosts')?.innerText"


def open_page(page, node):
    page.open("http://127.0.0.1:%d/" % node.http)


def test_rejected_writes_an_unsafe_placement_and_a_lost_majority(tab):  # noqa: F811
    with on_three_hosts(*NO_FAILOVER) as cluster:
        replica = cluster.replica_of(masters(cluster)[0])
        strict, = [node for node in masters(cluster) if node.host == replica.host]
        observer, = [node for node in masters(cluster)[1:] if node is not strict]
        open_page(tab, observer)
        tab.wait(HOSTS + "?.split('2 of 2').length === 4", 60)

        strict.config_set("min-replicas-to-write", 2)
        status_says(tab, "bad", "%s:%d rejects writes, because too few replicas" % (strict.host, strict.port))
        strict.config_set("min-replicas-to-write", 0)

        wait_until(lambda: replica.is_master() or not replica.cmd("CLUSTER", "FAILOVER"), 120, 1)
        assert "Fix: ouro-slots fix" in status_says(tab, "note", "loss of host %s, which has 2 of the 3" % replica.host)

        kill_at_once([replica, strict])
        observer.config_set("cluster-node-timeout", 2000)
        assert "--takeover" in status_says(tab, "bad", "No replica can be elected without a majority")
        tab.wait(HOSTS + "?.includes('0 of 2')", 60)


def test_a_shard_that_strong_mode_has_stopped(tab):  # noqa: F811
    with on_three_hosts(*STRONG, "--strong-timeout", 10000, *NO_FAILOVER) as cluster:
        observer, master, _ = masters(cluster)
        wait_until(lambda: master.info("replication")["strong_members"] == "2", 60)
        open_page(tab, observer)
        shard = [cluster.replica_of(master), master]
        kill_at_once(shard)
        for node in shard:
            node.start()
        said = status_says(tab, "bad", "%s:%d has stopped in strong mode" % (master.host, master.port))
        assert "slots are unavailable" in said and "majority" not in said
        tab.wait("document.title.startsWith('Cluster down')", 60)


def test_a_voter_without_data_is_not_a_shard(tab):  # noqa: F811
    with Cluster(0) as cluster:
        *_, voter = create(cluster, "yes yes only", *STRONG)
        open_page(tab, voter)
        status_says(tab, "good", "The cluster is up")
        tab.wait("/Voters up\\s+3 of 3[^]*voter without data/i.test(document.body.innerText)", 60)
        tab.wait("!document.body.innerText.includes('Shard 2')", 60)
