"""Memory that counts toward maxmemory but is not data must not displace the keys."""

import hashlib

import pytest

from harness import Error
from migration_harness import run_all

pytestmark = pytest.mark.ouro_only
LIMIT = 16 << 20


@pytest.fixture(params=["allkeys-lru", "noeviction"])
def cache(request, start):
    s = start(["--maxmemory", LIMIT, "--maxmemory-policy", request.param])
    run_all(s, [["SET", i, "x" * 5000] for i in range(1000)])
    return s


def assert_intact(server):
    with server.raw() as c:
        assert c.cmd("SET", 0, 1) == b"OK" and c.cmd("DBSIZE") == 1000


def script(i, size=10):
    return "return #'%s'" % str(i).ljust(size)


def sha(text):
    return hashlib.sha1(text.encode()).hexdigest()


@pytest.mark.parametrize("n, size", [(10000, 2000), (200, 100000)])
def test_scripts_from_eval_are_evicted_before_keys(cache, n, size):
    loaded, loaded_later, hot = map(script, "abc")
    with cache.raw() as c:
        assert c.cmd("SCRIPT", "LOAD", loaded) == sha(loaded).encode()
        assert [c.cmd("EVAL", text, 0) for text in (loaded, loaded_later, hot)] == [10] * 3
        c.cmd("SCRIPT", "LOAD", loaded_later)
        run_all(cache, [r for i in range(n) for r in (["EVAL", script(i, size), 0], ["EVALSHA", sha(hot), 0])])
        assert [c.cmd("EVALSHA", sha(text), 0) for text in (loaded, loaded_later)] == [10, 10]
        assert c.cmd("EVALSHA", sha(script(0, size)), 0).startswith("NOSCRIPT")
        info = cache.info()
        assert int(info["evicted_scripts"]) + int(info["number_of_cached_scripts"]) == n + 3
        assert_intact(cache)
        assert c.cmd("SCRIPT", "FLUSH") == b"OK" and c.cmd("EVAL", hot, 0) == 10


def test_setting_maxmemory_evicts_scripts_first(cache):
    cache.config_set("maxmemory", 0)
    run_all(cache, [["EVAL", script(i, 5000), 0] for i in range(3000)])
    assert cache.info("memory")["number_of_cached_scripts"] == "3000"
    cache.config_set("maxmemory", LIMIT)
    assert_intact(cache)


def test_a_full_cache_keeps_a_few_small_scripts(start):
    s = start(["--maxmemory", LIMIT, "--maxmemory-policy", "allkeys-lru"])
    run_all(s, [*(["EVAL", script(i), 0] for i in range(50)), *(["SETRANGE", i, 100000, "x"] for i in range(300)),
                *(["EVALSHA", sha(script(i)), 0] for i in range(50))])
    assert s.info("stats")["evicted_keys"] != "0"


def test_script_load_is_rejected_before_it_displaces_all_keys(cache):
    with cache.raw() as c:
        replies = [c.cmd("SCRIPT", "LOAD", script(i, 20000)) for i in range(600)]
        assert isinstance(replies[-1], Error) and replies[-1].startswith("OOM")
        assert c.cmd("SCRIPT", "LOAD", script(0, 20000)) == replies[0]
    assert_intact(cache)


@pytest.mark.parametrize("kind", ["EVAL", "FCALL"])
def test_lua_garbage_is_collected_before_keys_are_evicted(cache, kind):
    body = "local t = {} for i = 1, 1500 do t[i] = string.rep('x', 10000) .. i end return #t"
    run_all(cache, [["FUNCTION", "LOAD", f"#!lua name=l\nredis.register_function('f', function() {body} end)"],
                    [kind, body if kind == "EVAL" else "f", 0]])
    assert_intact(cache)


def test_tracking_of_absent_keys_is_bounded(cache):
    with cache.raw() as c:
        assert c.cmd("CLIENT", "TRACKING", "ON") == b"OK"
        for i in range(200):
            assert c.cmd("EXISTS", *[f"{i}:{k}".ljust(1000) for k in range(100)]) == 0
        assert_intact(cache)


def test_the_acl_log_shortens_long_names(cache):
    with cache.raw() as c:
        for i in range(100):
            assert c.cmd("AUTH", str(i).ljust(200000, "x"), "password").startswith("WRONGPASS")
    assert_intact(cache)
