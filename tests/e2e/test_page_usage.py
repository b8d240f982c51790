"""The Usage view of the web page in a browser, and the page's advice about missing permissions."""
import base64
import json
import os
import re
import sys
import urllib.error
import urllib.request

import pytest

import guide
from gateway_harness import gateway_cluster
from harness import ROOT, wait_until
from strong_harness import kill
from test_page import EVIL, browser, listen, serve_page, show, tab  # noqa: F401 (fixtures)

sys.path.insert(0, os.path.join(ROOT, "tests"))

from production_guide import CREDENTIALS, ProductionGuide  # noqa: E402

pytestmark = pytest.mark.ouro_only


def rows(page, caption):
    return page.run("""[...document.querySelectorAll("table")].filter(t => t.caption.textContent.startsWith(%s))
        .flatMap(t => [...t.tBodies[0].rows].map(row => [...row.cells].map(cell => cell.textContent)))""" % json.dumps(caption))


def says(page, text):
    return page.wait("document.body?.innerText.includes(%s) && document.body.innerText" % json.dumps(text), 60)


def test_a_replica_shows_which_application_has_filled_the_shards(tab):  # noqa: F811
    with gateway_cluster(2, replicas=True, args=["--cluster-databases", 16, "--cache-databases", 2]) as cluster:
        first, second, replica, other = cluster.nodes
        with first.gateway() as admin, other.gateway() as cache, second.gateway() as jobs:
            for c, name, db in (cache, "cache", 2), (jobs, EVIL, 1):
                assert admin.cmd("ACL", "SETUSER", name, "on", ">old-secret", ">new-secret", "~*", "+@all") == b"OK"
                assert c.cmd("AUTH", name, "old-secret") == c.cmd("SELECT", db) == b"OK"
            assert jobs.cmd("RPUSH", "queue", *["job" * 100] * 1000) == 1000
            for i in range(60):
                assert cache.cmd("SET", i, "x" * 100000) == b"OK"
            tab.open(serve_page(replica) + "#usage")
            assert "The user cache accounts for 100%" in says(tab, "Database 2 holds 95% of the data")
            databases = [["2", "cache", "60", "0"], ["1", EVIL, "1", "0"]]  # The page omits a node that answers late.
            wait_until(lambda: [row[:1] + row[2:] for row in rows(tab, "Databases")] == databases, 60)
            assert [row[1:3] + [row[3].startswith("none since")] for row in rows(tab, "Passwords") if row[0] == "cache"] == [
                ["1", "1", False], ["2", "0", True]]
            assert "-secret" not in tab.run("document.body.innerText")

            def cache_is_busy():
                cache.cmd("GET", 1)
                row = next(row for row in rows(tab, "Users") if row[0] == "cache")
                return row[3] == "1" and row[4] not in ("measuring", "0") and re.search("[KM]B", row[6])
            wait_until(cache_is_busy, 60)

            second.config_set("maxmemory", 1)
            says(tab, "close to maxmemory")
            wait_until(lambda: [int(n) for n in rows(tab, "Databases")[0][3:]] == [
                kept := int(first.info("keyspace")["db2"].split(",")[0][5:]), 60 - kept], 60)
        tab.look(320)
        assert tab.run("document.documentElement.scrollWidth") <= 320
        assert tab.run("!window.hacked && !document.images.length") and tab.complaints() == []
        kill(other)
        says(tab, "Users and passwords of " + other.address)


def test_a_replica_outside_a_cluster_names_the_user_by_its_rules(start, listen, tab):  # noqa: F811
    master = start(["--repl-diskless-sync-delay", 0])
    replica = listen(["--replicaof", "127.0.0.1 %d" % master.port])
    with master.raw() as c, replica.raw() as r:
        for name, db in ("jobs", 1), ("cache", 2):
            assert r.cmd("ACL", "SETUSER", name, "on", ">secret", "~*", "+@all", "db=%d" % db) == b"OK"
        c.cmd("SELECT", 1)
        c.cmd("RPUSH", "queue", "job")
    tab.open(replica.page + "#usage")
    text = says(tab, "Database 1 holds 100% of the data")
    assert "The ACL rules assign it to jobs." in text and "its master, 127.0.0.1:%d" % master.port in text


def test_a_full_cache_database_is_no_lack_of_memory(listen, tab):  # noqa: F811
    server = listen(["--cache-databases", 1, "--maxmemory", "20mb"])
    tab.open(server.page + "#load")
    says(tab, "Is one node enough?")
    with server.raw() as c:
        for db, advice in (1, "so keys are being evicted"), (0, "Raise maxmemory"):
            c.cmd("SELECT", db)
            for i in range(250):
                c.cmd("SET", i, "x" * 100000)
            wait_until(lambda advice=advice: advice in tab.run("""info(0, "memory").then(now =>
                answerLoad(0, 0, fullness(now)).textContent)"""))


def test_the_guide_gives_its_user_all_that_the_page_needs(listen):  # noqa: F811
    rules = next(line for line in ProductionGuide().common_lines() if line.startswith("user page ")).split()
    server = listen(["--cluster-enabled", "yes"])
    with server.raw() as c:
        assert c.cmd("ACL", "SETUSER", *rules[1:]) == c.cmd("AUTH", "page", CREDENTIALS["PAGE_PASSWORD"]) == b"OK"
        assert c.cmd("CLUSTER", "BALANCE", "RUN").startswith("NOPERM")
    login = {"Authorization": "Basic " + base64.b64encode(b"page:" + CREDENTIALS["PAGE_PASSWORD"].encode()).decode()}
    with pytest.raises(urllib.error.HTTPError) as denied:
        urllib.request.urlopen(urllib.request.Request(server.page + "r?ROLE", headers=login), timeout=20)
    assert (denied.value.code, denied.value.headers["Ouro-Missing-Permissions"]) == (403, "")


def test_one_command_grants_all_missing_permissions(listen, tab):  # noqa: F811
    server = listen(["--cluster-enabled", "yes"])
    with server.raw() as c:
        c.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        c.cmd("ACL", "SETUSER", "default", "-@all", "+info", "+acl", "+shutdown")
        tab.open(server.page)
        says(tab, "To grant all permissions")
        advice = tab.run("document.querySelector('.missing code').textContent").split()
        assert advice[:3] == ["ACL", "SETUSER", "default"] and c.cmd(*advice) == b"OK"
        manual = guide.permissions("Web page").split()
        assert all(rule in manual or rule.split("|")[0] in manual for rule in advice[3:]), advice
        tab.run("kept.clear(); refresh()")
        for view in tab.run("VIEWS"):
            show(tab, view)
            assert not re.search("(no|all) permissions", tab.run("document.body.innerText")), view
        c.cmd("ACL", "SETUSER", "default", "+@all")
