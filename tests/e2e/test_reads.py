"""GET /r runs a read-only command as the authenticated user."""
import base64
import http.client

import pytest

from harness import Error, free_port, plain, resp


@pytest.fixture
def listen(start):
    """A server with the HTTP endpoint: server.http is its port."""
    def make(args=(), **kw):
        port = free_port()
        server = start(["--http-port", port, *args], **kw)
        server.http = port
        return server
    return make


def ask(server, words, user=None, path="/r"):
    """Status and reply of /r; the text of a refusal."""
    c = http.client.HTTPConnection("127.0.0.1", server.http, timeout=20)
    fields = {"Authorization": "Basic " + base64.b64encode(user.encode()).decode()} if user else {}
    c.request("GET", path + "?" + words, headers=fields)
    answer = c.getresponse()
    body = answer.read()
    c.close()
    if answer.status != 200:
        return answer.status, body.decode()
    assert answer.headers["Content-Type"] == "application/octet-stream"
    return 200, plain(resp.parse(body)[0])


def test_replies_are_those_of_the_data_port(listen):
    server = listen(["--maxmemory", "100mb"])
    with server.raw() as c:
        c.cmd("HELLO", 3)
        for words in "ROLE", "REPLICATION&LAG", "SLOWLOG&GET&10", "command&docs&%67et", "ACL&WHOAMI":
            decoded = words.replace("%67", "g").split("&")
            assert ask(server, words) == (200, c.cmd(*decoded))
        status, error = ask(server, "CLUSTER&SHARDS")
        assert status == 200 and isinstance(error, Error) and error.startswith("ERR This instance has cluster")
        before = c.cmd("INFO", "commandstats")
        assert b"cmdstat_role:calls=2," in before
        for words in "SET&a&b", "INFO", "INFO&all", "FLUSHALL", "SLOWLOG&GET&1000", "%", "":
            assert ask(server, words)[0] == 400
        assert c.cmd("DBSIZE") == 0


def test_the_rights_are_those_of_the_user(listen):
    server = listen(["--requirepass", "secret", "--slowlog-log-slower-than", "-1"])
    with server.raw() as c:
        c.cmd("AUTH", "secret")
        c.cmd("ACL", "SETUSER", "page", "on", ">long", "-@all", "+info", "+slowlog|len")
        assert ask(server, "INFO&server")[0] == 401
        assert ask(server, "INFO&server", "page:long")[0] == 200
        assert ask(server, "SLOWLOG&LEN", "page:long") == (200, 0)
        assert ask(server, "SLOWLOG&GET", "page:long") == (
            403, "User page has no permissions to run the 'slowlog|get' command\r\n")
        entry = c.cmd("ACL", "LOG")[0]
        log = dict(zip(entry[::2], entry[1::2]))
        assert (log[b"reason"], log[b"object"], log[b"username"]) == (b"command", b"slowlog|get", b"page")
        assert b"addr=127.0.0.1:" in log[b"client-info"]


def test_many_requests_at_once_are_all_answered(listen):
    server = listen()
    with server.raw() as c:
        c.cmd("CONFIG", "SET", "slowlog-log-slower-than", 0)
        conns = [http.client.HTTPConnection("127.0.0.1", server.http, timeout=20) for _ in range(10)]
        for conn in conns:
            conn.request("GET", "/r?INFO&server")
        assert [conn.getresponse().status for conn in conns] == [200] * 10
        for conn in conns:
            conn.close()
        logged = [e for e in c.cmd("SLOWLOG", "GET", 50) if e[3] == [b"INFO", b"server"]]
        assert len(logged) == 10 and logged[0][4].startswith(b"127.0.0.1:")
