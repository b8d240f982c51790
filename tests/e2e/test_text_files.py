"""Configuration, ACL, cluster and PEM files as editors and shells of other systems save them."""

import base64
import gzip
import pathlib
import ssl
import textwrap

import pytest

from harness import run_once
from tls_harness import TlsRaw, at, context, start_tls, tls_args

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


# ---- PEM ----

def pem(name):
    return pathlib.Path(at(name)).read_text()


PEM_FORMS = {"utf-16": FORMS["utf-16"], "cr": FORMS["cr"], "indented": lambda text: textwrap.indent(text, "    ").encode(),
             "cr-cr-lf": lambda text: text.replace("\n", "\r\r\n").encode(),
             "joined": lambda text: text.replace("-----\n-----BEGIN", "----------BEGIN").encode()}


@pytest.mark.parametrize("form", PEM_FORMS)
def test_pem_files(start, tmp_path, form):
    files = {"cert_file": pem("server.crt") + pem("ca.crt"), "key_file": pem("server.key"),
             "ca_cert_file": pem("server.crt") + pem("ca.crt")}
    for name, text in files.items():
        (tmp_path / name).write_bytes(PEM_FORMS[form](text))
    s = start_tls(start, **{name: tmp_path / name for name in files})
    with TlsRaw(s.tls_port) as c:
        assert c.cmd("PING") == b"PONG"


def test_an_authority_that_was_disabled_by_indenting_it_stays_untrusted(start, tmp_path):
    (tmp_path / "ca.crt").write_text(pem("server.crt") + textwrap.indent(pem("ca.crt"), "  "))
    s = start_tls(start, ca_cert_file=tmp_path / "ca.crt")
    with pytest.raises(OSError), TlsRaw(s.tls_port, context(version=ssl.TLSVersion.TLSv1_2)):
        pass


@pytest.mark.parametrize("change, said", [
    (ssl.PEM_cert_to_DER_cert, "binary format (DER"),
    (lambda text: base64.b64encode(text.encode()), "decode it with base64 -d"),
    (lambda text: text.replace("\n", "\\n").encode(), "in place of line breaks"),
    (lambda text: text.replace("\n", " ").encode(), "has lost its line breaks"),
    (lambda text: text[:300].encode(), "is truncated"),
    (lambda text: gzip.compress(text.encode()), "gzip"),
    (lambda text: b"", "is empty"),
])
def test_the_cause_is_named_for_a_certificate(tmp_path, change, said):
    (tmp_path / "a.crt").write_bytes(change(pem("server.crt")))
    code, out, _ = run_once("--port", 0, "--dir", tmp_path, *tls_args(1, cert_file=tmp_path / "a.crt"))
    assert code == 1 and said.encode() in out
