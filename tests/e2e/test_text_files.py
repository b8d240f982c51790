"""Configuration, ACL and cluster files as editors and shells of other systems save them."""

import gzip
import pathlib

import pytest

from harness import run_once

pytestmark = pytest.mark.ouro_only

FORMS = {
    "bom-crlf": lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
    "utf-16": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "utf-16-be-without-bom": lambda text: text.encode("utf-16-be"),
    "cr": lambda text: text.replace("\n", "\r").encode(),
    "no-break-spaces": lambda text: text.replace(" ", "\u00a0").encode(),
}


@pytest.mark.parametrize("form", FORMS)
def test_configuration_and_acl_files(start, tmp_path, form):
    conf, users = tmp_path / "a.conf", tmp_path / "users.acl"
    conf.write_bytes(FORMS[form]("# A comment\nhz 21\nsave 900 1\naclfile %s\n" % users))
    users.write_bytes(FORMS[form]("# A comment\nuser app on >p\u00e4ss ~app:* +get\nuser other off\n"))
    s = start(conf="include %s\n" % conf)
    assert s.config("hz") == "21"
    with s.raw() as c:
        assert c.cmd("ACL", "USERS") == [b"app", b"default", b"other"]
        main = pathlib.Path(s.info("server")["config_file"])
        main.write_bytes(FORMS[form]("# A comment\ntimeout 5\n"))
        assert c.cmd("CONFIG", "SET", "timeout", 600) == b"OK" and c.cmd("CONFIG", "REWRITE") == b"OK"
        assert main.read_text("utf-8-sig").splitlines()[1] == "timeout 600"
        assert c.cmd("AUTH", "app", "p\u00e4ss") == b"OK" and c.cmd("GET", "app:1") is None


@pytest.mark.parametrize("form", ["bom-crlf", "utf-16", "cr"])
def test_nodes_conf(start, tmp_path, form):
    name = "a" * 40
    text = "%s :0@0 myself,master - 0 0 3 connected 0-16383\nvars currentEpoch 3 lastVoteEpoch 0\n" % name
    (tmp_path / "nodes.conf").write_bytes(FORMS[form](text))
    with start(["--cluster-enabled", "yes", "--dir", tmp_path]).raw() as c:
        assert c.cmd("CLUSTER", "MYID") == name.encode()


@pytest.mark.parametrize("content, said", [
    (gzip.compress(b"hz 21\n"), "is compressed with gzip"),
    (b"hz 21\n" + "port 7000\r\n".encode("utf-16-le"), "binary data"),
    ("save 900\u00a01\n".encode(), "no-break space"),
    (b"maxmemory 1gb # note\n", "A comment must be on a line of its own"),
    ("hz 5\nrequirepass \u201cx\u201d\nwrong\n".encode(), "Warning: check line 2 of "),
], ids=["gzip", "appended-utf-16", "no-break-space", "comment", "typographic-quotes"])
def test_the_cause_is_named_for_a_configuration_file(tmp_path, content, said):
    (tmp_path / "a.conf").write_bytes(content)
    code, out, err = run_once(tmp_path / "a.conf")
    assert code == 1 and said.encode() in out + err


def test_the_cause_is_named_for_an_acl_file(start, tmp_path):
    users = tmp_path / "users.acl"
    users.write_text("user app on >\u201cx\u201d\n", "utf-8")
    s = start(["--aclfile", users])
    assert "Check line 1 of %s. The line contains typographic quotes" % users in s.log()
    with s.raw() as c:
        users.write_text("user app on app:* +get\nuser other on hunter2\n")
        said = c.cmd("ACL", "LOAD")
        assert "Word 4 ('app:*') is not a rule" in said and ":2: Syntax error. Word 4 is" in said
        assert "hunter2" not in said
        users.write_bytes(gzip.compress(b"user app on\n"))
        assert "is compressed with gzip" in c.cmd("ACL", "LOAD")
