"""The sample files: they start as they are, and with each line that is commented out switched on."""

import os
import re

import pytest

from harness import ROOT, Server

pytestmark = pytest.mark.ouro_only

FILE_ONLY = {"include", "rename-command", "user", "sentinel"}


def sample(name):
    with open(os.path.join(ROOT, name), encoding="utf-8") as f:
        return re.sub(r"(?m)^#(?=[a-z])", "", f.read()).split("\n")     # "#name value" shows a default.


def switched_off(lines, names):
    """Numbers of the lines that are a directive behind a "# "."""
    return [i for i, line in enumerate(lines) if re.match(r"# [a-z0-9-]+ \S", line) and line.split()[1] in names
            and not re.search(r"[.,;:]$|^# include(?! /)", line)]


def prepared(line, folder):
    """With paths that exist."""
    for path in ("/var/lib/ouro", "/var/log/ouro", "/run", "/etc/ouro"):
        line = line.replace(path, str(folder))
    return re.sub(r"/usr/local/bin/\w+", "/bin/true", line)


def why_not(conf, args=(), **kw):
    """What a server says that does not start from it, or None."""
    server = Server(args, conf=conf, **kw)
    try:
        server.start()
        return None
    except AssertionError as e:
        server.may_die = True
        return str(e)
    finally:
        server.finish()


def test_every_line_of_redis_conf(shared, tmp_path):
    lines = sample("redis.conf.sample")
    (tmp_path / "local.conf").write_text("")
    with shared.raw() as c:
        names = {n.decode() for n in c.cmd("CONFIG", "GET", "*")[::2]} | FILE_ONLY
    found = [lines[i][2:] for i in switched_off(lines, names)]
    assert len(found) > 15, found
    refused = {line: why_not(prepared(line, tmp_path) + "\n") for line in found}
    assert not {line: why for line, why in refused.items() if why}


def test_every_line_of_sentinel_conf(shared, tmp_path):
    lines = sample("sentinel.conf.sample")
    found = switched_off(lines, FILE_ONLY | {"bind", "logfile", "dir", "requirepass"})
    assert len(found) > 12, found
    refused = {}
    for i in found:
        text = "\n".join(lines[:i] + [lines[i][2:]] + lines[i + 1:])
        text = text.replace("port 26379\n", "port {port}\n").replace(" 6379 2", " %d 2" % shared.port)
        why = why_not(prepared(text, tmp_path), ["--sentinel", "--bind", "127.0.0.1"], plain_args=True)
        if why:
            refused[lines[i]] = why
    assert not refused


def explained(lines, names):
    """Each directive with the comment right above it, as grep -B shows the two."""
    off = switched_off(lines, names)
    for i, line in enumerate(lines):
        if i in off or re.match(r"[a-z]", line):
            name = line.removeprefix("# ").split()[0]
            above = i
            while above and lines[above - 1].startswith("#") and above - 1 not in off:
                above -= 1
            if above < i:
                before, comment = name, " ".join(lines[above:i])
            assert name == before, "%s has no comment of its own" % name
            yield name, comment


def test_every_directive_has_a_comment_that_says_when_it_can_be_changed(start):
    with start().raw() as c:
        reply = c.cmd("CONFIG", "GET", "*")
        names = {n.decode(): value for n, value in zip(reply[::2], reply[1::2])}
        found = dict(explained(sample("redis.conf.sample"), set(names) | FILE_ONLY))
        assert len(found) > 180     # all of them: tests/unit/server/options_test.c
        # CONFIG SET accepts the current value of these directives, and rejects only a change.
        names.update({"io-backend": "auto" if names["io-backend"] == b"epoll" else "epoll",
                      "gateway-reuse-port": "yes", "gateway-unixsocket": "other.sock", "strong-config-file": "other.conf"})
        for name in set(found) & set(names):
            said = str(c.cmd("CONFIG", "SET", name, names[name]))
            assert ("[start]" in found[name]) == ("immutable" in said or "only be set at startup" in said), (name, said)
            assert ("[protected]" in found[name]) == ("set protected" in said), (name, said)
