"""Users: who may log in, what each may do, and where that is written down."""

import hashlib
import signal

import pytest

from harness import Closed, Error, encode, wait_until

WRONG = "WRONGPASS invalid username-password pair or user is disabled."


def login(s, name, password="p"):
    c = s.raw()
    assert c.cmd("AUTH", name, password) == b"OK"
    return c


def closed(c):
    try:
        c.cmd("PING")
    except (OSError, Closed):
        return True
    return False


def no_command(name, user="u"):
    return "NOPERM User %s has no permissions to run the '%s' command" % (user, name)


NO_KEY = "NOPERM No permissions to access a key"
NO_CHANNEL = "NOPERM No permissions to access a channel"

MAY = [
    (["+get", "~a*"], ["GET", "abc"], None), (["+get", "~a*"], ["GET", "b"], NO_KEY),
    (["+get", "~a*"], ["SET", "abc", 1], no_command("set")), (["+@read", "~*"], ["GET", "b"], None),
    (["+@read", "~*"], ["DEL", "b"], no_command("del")), (["+@all", "-@dangerous", "~*"], ["FLUSHALL"], no_command("flushall")),
    (["+@all", "~a", "~b"], ["MGET", "a", "b"], None), (["+@all", "~a", "~b"], ["MGET", "a", "c"], NO_KEY),
    (["+@all", "%R~r", "%W~w"], ["COPY", "r", "w"], None), (["+@all", "%R~r", "%W~w"], ["COPY", "w", "r"], NO_KEY),
    (["+@all", "%R~r"], ["SET", "r", 1], NO_KEY), (["+@all", "%W~w"], ["SET", "w", 1], None),
    (["+@all", "%W~w"], ["SET", "w", 1, "GET"], NO_KEY), (["+config|get", "-@all", "+config|get"], ["CONFIG", "GET", "port"], None),
    (["+config|get"], ["CONFIG", "SET", "port", 1], no_command("config|set")), (["+select|0"], ["SELECT", 0], None),
    (["+select|0"], ["SELECT", 1], no_command("select")), (["+@all", "&c*"], ["PUBLISH", "cx", 1], None),
    (["+@all", "&c*"], ["PUBLISH", "x", 1], NO_CHANNEL), (["+@all", "&c*"], ["PSUBSCRIBE", "cx*"], NO_CHANNEL),
    (["+get", "~a", "(+set ~b)"], ["SET", "b", 1], None), (["+get", "~a", "(+set ~b)"], ["SET", "a", 1], NO_KEY),
    (["+get", "~a", "(+set ~b)"], ["DEL", "a"], no_command("del")), ([], ["PING"], no_command("ping")), ([], ["AUTH", "u", "p"], None),
    (["+@all", "~k"], ["EVAL", "return 1", 1, "x"], NO_KEY), (["+@all", "~k"], ["SORT", "k", "BY", "w_*"],
     "ERR BY option of SORT denied due to insufficient ACL permissions."),
    (["+@all", "~k"], ["XREAD", "STREAMS", "k", "x", "0", "0"], NO_KEY), (["+@all", "~k"], ["OBJECT", "ENCODING", "x"], NO_KEY),
]


@pytest.mark.parametrize("rules, command, refusal", MAY)
def test_who_may_do_what(shared, raw, rules, command, refusal):
    raw.cmd("FLUSHALL"), raw.cmd("MSET", "a", 1, "b", 1, "r", 1)
    assert raw.cmd("ACL", "SETUSER", "u", "reset", "on", ">p", *rules) == b"OK"
    with login(shared, "u") as c:
        reply = c.cmd(*command)
        assert reply == refusal if refusal else not isinstance(reply, Error), reply
    dry = raw.cmd("ACL", "DRYRUN", "u", *command)
    assert (dry == b"OK") == (not refusal or refusal.startswith("ERR")), dry
    assert raw.cmd("ACL", "DELUSER", "u", "nobody") == 1


def test_logging_in(start):
    s = start()
    with s.raw() as c, s.raw() as other:
        assert c.cmd("ACL", "WHOAMI") == b"default"
        assert c.cmd("ACL", "SETUSER", "u", "on", ">p", ">q", "+@all") == b"OK"
        assert c.cmd("AUTH", "u", "x") == WRONG and c.cmd("AUTH", "nobody", "p") == WRONG
        assert c.cmd("HELLO", 2, "AUTH", "u", "x") == WRONG and c.cmd("ACL", "WHOAMI") == b"default"
        assert other.cmd("HELLO", 2, "AUTH", "u", "q")[0] == b"server" and other.cmd("ACL", "WHOAMI") == b"u"
        assert c.cmd("ACL", "SETUSER", "u", "off") == b"OK"
        assert other.cmd("ACL", "WHOAMI") == b"u", "who is in stays in"
        assert c.cmd("AUTH", "u", "p") == WRONG
        assert other.cmd("RESET") == b"RESET" and other.cmd("ACL", "WHOAMI") == b"default"
        assert c.cmd("ACL", "SETUSER", "default", "off") == b"OK" and c.cmd("PING") == b"PONG"
        with s.raw() as late:
            assert late.cmd("PING") == "NOAUTH Authentication required."
            assert late.cmd("AUTH", "u", "p") == WRONG and late.cmd("AUTH", "p").startswith("ERR AUTH <password> called without any")
        assert c.cmd("ACL", "SETUSER", "default", "on", "nopass") == b"OK"
        assert int(s.info("stats")["acl_access_denied_auth"]) == 5


def test_every_digit_of_every_password_hash_is_compared(start):
    right = hashlib.sha256(b"p").hexdigest()
    wrong = ["#" + right[:i] + ("1" if digit == "0" else "0") + right[i + 1:] for i, digit in enumerate(right)]
    with start().raw() as c:
        assert c.cmd("ACL", "SETUSER", "u", "on", *wrong) == b"OK"
        assert c.cmd("AUTH", "u", "p") == WRONG
        assert c.cmd("ACL", "SETUSER", "u", "resetpass", *wrong[:32], "#" + right, *wrong[32:]) == b"OK"
        assert c.cmd("AUTH", "u", "p") == b"OK"


def test_requirepass_is_the_password_of_default(start):
    s = start(["--requirepass", "old"])
    with s.raw() as c:
        assert c.cmd("GET", "k") == "NOAUTH Authentication required." and c.cmd("AUTH", "old") == b"OK"
        assert c.cmd("CONFIG", "SET", "requirepass", "new") == b"OK" and c.cmd("AUTH", "old") == WRONG
        assert c.cmd("AUTH", "default", "new") == b"OK" and c.cmd("CONFIG", "SET", "requirepass", "") == b"OK"
        assert b"nopass" in c.cmd("ACL", "GETUSER", "default")[1]


def test_transactions(shared, raw):
    assert raw.cmd("ACL", "SETUSER", "u", "reset", "on", ">p", "+@all", "~k") == b"OK"
    with login(shared, "u") as c:
        assert c.cmd("MULTI") == b"OK" and c.cmd("SET", "x", 1) == NO_KEY
        assert c.cmd("EXEC") == "EXECABORT Transaction discarded because of previous errors."
        assert c.cmd("MULTI") == b"OK" and c.cmd("SET", "k", 1) == b"QUEUED" and c.cmd("INCR", "k") == b"QUEUED"
        raw.cmd("ACL", "SETUSER", "u", "-incr")
        done, refused = c.cmd("EXEC")
        assert done == b"OK" and refused.startswith("NOPERM ACLs rules changed between") and raw.cmd("GET", "k") == b"1"
        assert refused.endswith("for the following reason: no permission to execute the command or subcommand")
    raw.cmd("ACL", "DELUSER", "u")


@pytest.mark.parametrize("change, refusal", [
    (["ACL", "SETUSER", "u", "-blpop"], no_command("blpop")), (["ACL", "SETUSER", "u", "resetkeys"], NO_KEY),
    (["CONFIG", "SET", "maxmemory", 1], None)])
def test_who_waited_may_not_do_more(server, change, refusal):
    with server.raw() as admin:
        admin.cmd("ACL", "SETUSER", "u", "on", ">p", "+@all", "~*")
        with login(server, "u") as c:
            c.send(encode(["BLPOP", "l", 0] if refusal else ["BLMOVE", "l", "m", "LEFT", "LEFT", 0]))
            wait_until(lambda: server.info("clients")["blocked_clients"] == "1")
            admin.cmd("MULTI"), admin.cmd("RPUSH", "l", "x"), admin.cmd(*change)
            assert admin.cmd("EXEC") == [1, b"OK"]
            assert c.read() == (refusal or "OOM command not allowed when used memory > 'maxmemory'.")
            assert admin.cmd("LLEN", "l") == 1 and c.cmd("PING") == b"PONG"


def test_scripts_may_what_their_caller_may(shared, raw):
    raw.cmd("ACL", "SETUSER", "u", "reset", "on", ">p", "+@all", "-del", "~k")
    raw.cmd("SET", "x", 1)
    with login(shared, "u") as c:
        for script in ["return redis.call('get', 'x')", "return redis.call('del', 'k')"]:
            assert "ACL failure in script: " in c.cmd("EVAL", script, 0)
            assert "ACL failure in script: " in c.cmd("EVAL_RO", script, 0), "that it would write comes later"
        assert c.cmd("EVAL", "return {redis.acl_check_cmd('get', 'k'), redis.acl_check_cmd('get', 'x')}", 0) == [1, None]
        assert c.cmd("EVAL", "return redis.call('set', 'k', 1)", 0) == b"OK"
        entry = dict(zip(*[iter(raw.cmd("ACL", "LOG", 1)[0])] * 2))
        assert (entry[b"reason"], entry[b"context"], entry[b"object"], entry[b"username"]) == (b"command", b"lua", b"del", b"u")
    raw.cmd("ACL", "DELUSER", "u"), raw.cmd("ACL", "LOG", "RESET")


def test_who_loses_a_right_stops_to_hear(shared, raw):
    raw.cmd("ACL", "SETUSER", "u", "reset", "on", ">p", "+@all", "&a*", "&b")
    with login(shared, "u") as a, login(shared, "u") as b, login(shared, "u") as c:
        a.cmd("SUBSCRIBE", "ax"), b.cmd("PSUBSCRIBE", "a*"), c.cmd("SSUBSCRIBE", "b")
        raw.cmd("ACL", "SETUSER", "u", "&c")
        assert [closed(x) for x in (a, b, c)] == [False] * 3
        raw.cmd("ACL", "SETUSER", "u", "resetchannels", "&b")
        assert [closed(x) for x in (a, b, c)] == [True, True, False]
        assert raw.cmd("ACL", "DELUSER", "u") == 1 and closed(c)


def test_a_user_that_removes_itself_hears_of_it(shared, raw):
    raw.cmd("ACL", "SETUSER", "u", "reset", "on", ">p", "+@all")
    with login(shared, "u") as c:
        assert c.cmd("ACL", "DELUSER", "u") == 1 and closed(c)
    assert raw.cmd("ACL", "DELUSER", "default") == "ERR The 'default' user cannot be removed"


def test_wrong_rules_change_nothing(shared, raw):
    raw.cmd("ACL", "SETUSER", "u", "reset", "on", ">p", "+get", "~a")
    before = raw.cmd("ACL", "LIST")
    for rules, why in [
        (["+set", "+nosuch"], "'+nosuch': Unknown command or category name in ACL"), (["~b", "foo"], "'foo': Syntax error"),
        (["off", "<other"], "'<other': The password you are trying to remove from the user does not exist"),
        (["off", "%X~a"], "'%X~a': Syntax error"), (["allkeys", "~a"], "'~a': Adding a pattern after the * pattern"),
        (["+config|get|x"], "'+config|get|x': Allowing first-arg of a subcommand is not supported"), (["+get|"], "'+get|': Syntax error"),
        (["#12"], "'#12': The password hash must be exactly 64 characters"), (["off", "(+get off)"], "'(+get off)': Syntax error"),
    ]:
        reply = raw.cmd("ACL", "SETUSER", "u", *rules)
        assert reply.startswith("ERR Error in ACL SETUSER modifier " + why), reply
        assert raw.cmd("ACL", "LIST") == before
    assert raw.cmd("ACL", "SETUSER", "u", "(+get", "~a").startswith("ERR Unmatched parenthesis in acl selector")
    assert raw.cmd("ACL", "SETUSER", "a b").startswith("ERR Usernames can't contain spaces")
    raw.cmd("ACL", "DELUSER", "u")


def test_log_joins_what_is_the_same(start):
    s = start(["--acllog-max-len", "3"])
    with s.raw() as c:
        for _ in range(3):
            c.cmd("Auth", "u", "x")
        entry = dict(zip(*[iter(c.cmd("ACL", "LOG")[0])] * 2))
        assert entry[b"count"] == 3 and entry[b"object"] == b"Auth" and b"cmd=auth" in entry[b"client-info"]
        for i in range(5):
            c.cmd("AUTH", "u%d" % i, "x")
        assert [dict(zip(*[iter(e)] * 2))[b"username"] for e in c.cmd("ACL", "LOG")] == [b"u4", b"u3", b"u2"]
        c.cmd("CONFIG", "SET", "acllog-max-len", 128)
        for i in range(200):
            c.cmd("AUTH", "u%d" % (i % 100), "x")
        assert len(c.cmd("ACL", "LOG", 128)) == 100
        assert c.cmd("ACL", "LOG", "RESET") == b"OK" and c.cmd("ACL", "LOG") == []


def again(s):
    s.send_signal(signal.SIGTERM)
    s.wait_exit()
    s.start()
    s.may_die = False


QUOTES = ['~"x"', '~a"b', "~it's", "~\\x41", '&"']


def test_rewrite_keeps_the_users(start):
    s = start(conf="port {port}\nbind 127.0.0.1\ndir {dir}\nuser gone on\nuser a on nopass ~a +get\nhz 11\n", plain_args=True)
    with s.raw() as c:
        c.cmd("ACL", "DELUSER", "gone"), c.cmd("ACL", "SETUSER", "a", "(~b +set)"), c.cmd("ACL", "SETUSER", "b", ">p")
        c.cmd("ACL", "SETUSER", "default", ">q")
        assert c.cmd("ACL", "SETUSER", "b", *QUOTES) == c.cmd("CONFIG", "REWRITE") == b"OK"
        users = c.cmd("ACL", "LIST")
    lines = open(s.conf_path, encoding="utf-8").read().split("\n")
    assert sorted(line.encode() for line in lines if line.startswith("user a")) == sorted(users)[:1]
    again(s)
    with s.raw() as c:
        assert c.cmd("AUTH", "q") == b"OK" and c.cmd("ACL", "LIST") == users


@pytest.mark.ouro_only
def test_a_file_without_the_default_user_keeps_requirepass(start, tmp_path):
    path = tmp_path / "users.acl"
    path.write_text("user app on >p ~* +get\n")
    s = start(["--aclfile", path, "--requirepass", "p"])
    with login(s, "default") as admin:
        for command in ["PING"], ["ACL", "LOAD"]:
            assert not isinstance(admin.cmd(*command), Error)
            with s.raw() as c:
                assert c.cmd("GET", "key").startswith("NOAUTH") and c.cmd("AUTH", "p") == b"OK"
    assert "requirepass has no effect" not in s.log()


@pytest.mark.ouro_only
def test_a_default_user_that_overrides_requirepass_gets_a_warning(start, tmp_path):
    path = tmp_path / "users.acl"
    path.write_text("user default on nopass ~* +@all\n")
    for args in ["--aclfile", path], ["--user", "default", "on", "nopass", "+@all"]:
        s = start([*args, "--requirepass", "p"])
        wait_until(lambda: "requirepass has no effect" in s.log())


def test_the_file_of_users(start, tmp_path):
    path = tmp_path / "users.acl"
    path.write_text("user a on nopass +@all\nuser b on nopass\n")
    s = start(["--aclfile", str(path)])
    with s.raw() as c, s.raw() as a, s.raw() as b:
        assert c.cmd("ACL", "USERS") == [b"a", b"b", b"default"]
        assert a.cmd("AUTH", "a", "") == b"OK" and b.cmd("AUTH", "b", "") == b"OK"
        path.write_text("user a on nopass -@all +get ~k\nuser c on\nuser c off\nbad\nuser d >secret ~a ~* ~secret\n")
        reply = c.cmd("ACL", "LOAD")
        assert "Duplicate user 'c' found on line 3" in reply and ":4 should start with user keyword" in reply, reply
        assert ":5: Adding a pattern after the * pattern" in reply and "secret" not in reply, reply
        assert c.cmd("ACL", "USERS") == [b"a", b"b", b"default"] and a.cmd("PING") == b"PONG"
        path.write_text("user a on nopass -@all +get ~k\nuser c on\n")
        assert c.cmd("ACL", "LOAD") == b"OK" and c.cmd("ACL", "USERS") == [b"a", b"c", b"default"]
        assert closed(a) and closed(b)
        c.cmd("ACL", "SETUSER", "c", ">secret", "%R~x", "&y", *QUOTES), c.cmd("ACL", "SAVE")
        users = c.cmd("ACL", "LIST")
        assert path.read_bytes().split(b"\n")[:-1] == users and b"secret" not in path.read_bytes()
    again(s)
    with s.raw() as c:
        assert c.cmd("ACL", "LIST") == users
        path.unlink()
        assert c.cmd("ACL", "LOAD") == "ERR Error loading ACLs, opening file '%s': No such file or directory" % path


def test_load_closes_the_clients_of_changed_users(start, tmp_path, is_ouro):
    path = tmp_path / "users.acl"
    rules = {"same": "on >p ~* &* +@all", "off": "off >p ~* &* +@all", "password": "on >q ~* &* +@all",
             "less": "on >p ~* &* +get", "more": "on >p >q ~* &* +@all", "gone": None}
    default = "user default on nopass ~* &* +@all"
    path.write_text("\n".join([default, *("user %s on >p ~* &* +@all" % u for u in rules)]))
    s = start(["--aclfile", str(path)])
    clients = {u: s.raw() for u in rules}
    assert all(c.cmd("AUTH", u, "p") == b"OK" for u, c in clients.items())
    with s.raw() as c, s.raw() as plain:
        path.write_text("\n".join([default + " -acl|whoami", *("user %s %s" % x for x in rules.items() if x[1])]))
        assert plain.cmd("PING") == b"PONG" and c.cmd("ACL", "LOAD") == b"OK"
        assert plain.cmd("PING") == b"PONG" and plain.cmd("ACL", "WHOAMI").startswith("NOPERM")
    if is_ouro:     # Redis 7 closes these, too
        assert clients.pop("same").cmd("ACL", "WHOAMI") == b"same"
    assert [u for u, c in clients.items() if not closed(c)] == []
    with s.raw() as c:      # who loads the file hears how that went
        assert c.cmd("AUTH", "more", "p") == b"OK"
        path.write_text(default)
        assert c.cmd("ACL", "LOAD") == b"OK" and closed(c)


def test_a_second_line_for_default_is_a_duplicate(start, tmp_path):
    path = tmp_path / "users.acl"
    path.write_text("")
    s = start(["--aclfile", str(path)])
    path.write_text("user default on nopass ~* &* +@all\nuser default on nopass -@all\n")
    with s.raw() as c:
        assert "Duplicate user 'default' found on line 2" in c.cmd("ACL", "LOAD") and c.cmd("PING") == b"PONG"


def test_many_users(start, tmp_path):
    path = tmp_path / "users.acl"
    path.write_text("".join("user u%d on nopass ~%d:* +@read\n" % (i * 7919 % 20011, i) for i in range(20011)))
    s = start(["--aclfile", str(path)])
    with s.raw() as c:
        before = s.cpu_s()
        assert c.cmd("ACL", "LOAD") == b"OK" and len(c.cmd("ACL", "USERS")) == 20012
        assert s.cpu_s() - before < 5, "it had been 20 seconds"


@pytest.mark.parametrize("conf, text", [
    ("user a on +nosuch", "Error loading ACL rule '+nosuch' for the user named 'a': Unknown command or category name in ACL"),
    ("aclfile /does/not/exist", "Error loading ACLs, opening file '/does/not/exist': No such file or directory"),
    ("aclfile {dir}/x\nuser a on", "aclfile"),
])
def test_no_start_with_wrong_users(start, conf, text):
    s = start(conf="port {port}\nbind 127.0.0.1\ndir {dir}\n" + conf + "\n", plain_args=True, wait=False)
    s.may_die = True
    assert s.wait_exit() == 1
    assert text in s.log()


def test_a_replica_logs_in_as_a_user_that_may_only_replicate(start):
    master = start()
    with master.raw() as c:
        c.cmd("ACL", "SETUSER", "copy", "on", ">p", "+psync", "+replconf", "+ping"), c.cmd("SET", "k", "v")
        c.cmd("ACL", "SETUSER", "default", ">q")
        replica = start(["--masteruser", "copy", "--masterauth", "p", "--replicaof", "127.0.0.1", str(master.port)])
        with replica.raw() as r:
            wait_until(lambda: r.cmd("GET", "k") == b"v")
            c.cmd("SET", "k", "w")
            wait_until(lambda: r.cmd("GET", "k") == b"w")
            assert b"user=copy" in c.cmd("CLIENT", "LIST", "TYPE", "replica")


TEXTS = [
    ("+@read -@all +get +@hash -hget +hget +@all -@write +set", b"+@all -@write +set"),
    ("-@all +@read +@write -@read", b"-@all +@write -@read"),
    ("+@all -@all +config|get +config", b"-@all +config"), ("+@all -config|get -config", b"+@all -config"),
    ("+GET -@string", b"-@all +get -@string"), ("+select|0 +select|1", b"-@all +select|0 +select|1"),
    ("+select|0 +select", b"-@all +select"), ("allcommands -debug", b"+@all -debug"),
]


@pytest.mark.parametrize("rules, text", TEXTS)
def test_rules_are_shown_without_those_that_say_nothing_any_more(raw, rules, text):
    raw.cmd("ACL", "SETUSER", "t", "reset", *rules.split())
    shown = raw.cmd("ACL", "GETUSER", "t")
    assert shown[shown.index(b"commands") + 1] == text
    raw.cmd("ACL", "DELUSER", "t")


def test_a_password_may_have_any_bytes(start):
    """requirepass and masterauth, set, rewritten, and used between servers."""
    secret = b"a\0b \"\xff\n'"
    conf = "port {port}\nbind 127.0.0.1\ndir {dir}\nsave ''\nrepl-diskless-sync-delay 0\n"
    master, replica = (start(conf=conf, plain_args=True) for _ in range(2))
    with master.raw() as m, replica.raw() as r:
        assert m.cmd("CONFIG", "SET", "requirepass", secret) == m.cmd("CONFIG", "REWRITE") == b"OK"
        assert r.cmd("CONFIG", "SET", "masterauth", secret) == r.cmd("CONFIG", "REWRITE") == b"OK"
    again(master)
    again(replica)
    with master.raw() as m, replica.raw() as r:
        assert m.cmd("AUTH", secret[:1]).startswith("WRONGPASS") and m.cmd("AUTH", secret) == b"OK"
        assert m.cmd("CONFIG", "GET", "requirepass")[1] == r.cmd("CONFIG", "GET", "masterauth")[1] == secret
        assert r.cmd("REPLICAOF", "127.0.0.1", master.port) == b"OK"
        wait_until(lambda: b"master_link_status:up" in r.cmd("INFO", "replication"), 15, what="link up")


def test_rewrite_with_users_of_an_included_file(start, tmp_path):
    """Redis writes them once more, and does not start again."""
    included = tmp_path / "users.conf"
    included.write_text("user same on nopass ~a +get\nuser changed on nopass ~a +get\nuser gone on nopass ~a +get\n"
                        "user default on nopass ~* &* +@all -debug\nuser blank on\n")
    s = start(conf="port {port}\nbind 127.0.0.1\ndir {dir}\ninclude %s\nuser own on nopass ~o +get\n" % included, plain_args=True)
    with s.raw() as c:
        if c.cmd("INFO", "server").find(b"ouro_version") < 0:
            pytest.skip("not Ouro")
        assert c.cmd("ACL", "SETUSER", "changed", "+set") == c.cmd("ACL", "SETUSER", "new", "on") == b"OK"
        assert c.cmd("ACL", "SETUSER", "blank", "off") == b"OK"
        assert c.cmd("ACL", "DELUSER", "gone") == 1 and c.cmd("CONFIG", "REWRITE") == b"OK"
        users = c.cmd("ACL", "LIST")
    text = open(s.conf_path, encoding="utf-8").read()
    assert "user same" not in text and "user default" not in text and text.count("user changed") == 1
    for _ in range(2):
        again(s)
        with s.raw() as c:
            assert c.cmd("ACL", "LIST") == users
            assert isinstance(c.cmd("AUTH", "gone", "x"), Error) and c.cmd("CONFIG", "REWRITE") == b"OK"


@pytest.mark.ouro_only
@pytest.mark.parametrize("command", ["PFMERGE hidden", "XREADGROUP COUNT 1 GROUP streams c STREAMS hidden >"])
def test_keys_in_unusual_positions_are_checked(server, command):
    with server.raw() as c:
        assert c.cmd("ACL", "SETUSER", "default", "resetkeys", "~[^h]*") == b"OK"
        assert c.cmd(*command.split()).startswith("NOPERM")
