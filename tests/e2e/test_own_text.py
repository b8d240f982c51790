"""HELP replies, reports and advice are in Ouro's own words: they share no sentence and no long run of words with those of
a running Redis or Valkey. Only syntax lines and the text that programs parse may match. A failure prints only Ouro's text."""

import json
import os
import re
import subprocess

import pytest

import harness
from harness import ROOT, Raw, wait_until
from replication_harness import REDIS
from test_limits import _own_address

pytestmark = pytest.mark.ouro_only

PEERS = {"redis": REDIS, "valkey81": os.environ.get("VALKEY81"), "valkey91": os.environ.get("VALKEY91")}
SENTENCE_WORDS, NEAR_COPY_WORDS, RUN_WORDS = 3, 6, 7
PARSED = re.compile(r"^DENIED \w+ is running in protected mode because protected mode is enabled and no password is set "
                    r"for the default user\.|^command - high .*|^(Usage:)? +ouro-server .*", re.M)
with open(os.path.join(ROOT, "server/commands/admin/docs.json"), encoding="ascii") as docs_file:
    DOCS = json.load(docs_file)
CONTAINERS = [entry["name"].split("|")[0] for entry in DOCS if entry["name"].endswith("|help")]


class Program(harness.Server):
    def __init__(self, program, conf, *args):
        super().__init__(args, conf="port {port}\ndir {dir}\nbind 127.0.0.1\n" + conf, plain_args=True)
        self.program = program

    def argv(self):
        return [self.program, super().argv()[1], *self.args]

    def __enter__(self):
        return self.start()

    def __exit__(self, *_):
        self.finish()


def help_texts(c, container):
    """Yields the description of each subcommand. Syntax lines start in the first column or continue after the eighth."""
    reply = c.cmd(container, "HELP")
    if not isinstance(reply, harness.Error):
        yield from "".join(line.decode() if re.match(rb" {1,7}\S", line) else "\n" for line in reply).split("\n")


def docs_texts(reply):
    if isinstance(reply, list):
        for name, value in zip(reply, reply[1:]):
            if name in (b"summary", b"complexity", b"notes") and isinstance(value, bytes):
                yield value.decode()
            elif name == b"history" and isinstance(value[0], list):  # The field, not the command HISTORY.
                yield from (text.decode() for _, text in value)
        for value in reply:
            yield from docs_texts(value)


def report_texts(c):
    """Yields the reports of an empty server, of one with data, and of one with latency spikes and a past peak of memory."""
    for command in (["PING"], ["CONFIG", "SET", "latency-monitor-threshold", 1], ["SETRANGE", "a", 8 << 20, "x"],
                    ["DEBUG", "SLEEP", "0.003"], ["SETRANGE", "b", 24 << 20, "x"], ["INFO"], ["DEL", "b"]):
        assert not isinstance(c.cmd(*command), harness.Error), command
        yield from (c.cmd(topic, "DOCTOR").decode() for topic in ("MEMORY", "LATENCY"))
    for command in (["LATENCY", "GRAPH", "command"], ["MEMORY", "MALLOC-STATS"], ["LOLWUT"]):
        yield c.cmd(*command).decode()


def texts_of(program):
    host = _own_address()
    texts = [subprocess.run([program, "--help"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False).stdout]
    conf = "save ''\nenable-debug-command yes\n" + ("bind 127.0.0.1 %s\n" % host if host else "")
    with Program(program, conf) as server, server.raw() as c:
        texts += [*report_texts(c), *docs_texts(c.cmd("COMMAND", "DOCS"))]
        texts += [text for container in CONTAINERS + ["debug"] for text in help_texts(c, container)]
        if host and not host.startswith("127."):
            with Raw((host, server.port)) as stranger:
                texts.append(str(stranger.read()))
                assert texts[-1].startswith("DENIED ")
        assert c.cmd("SCRIPT", "DEBUG", "SYNC") == b"OK" and c.cmd("EVAL", "return 1", 0)
        texts.append(b"\n".join(c.cmd("help")).decode())
        c.cmd("continue")
    with Program(program, "save ''\ncluster-enabled yes\ncluster-port %d\n" % harness.free_port()) as node, node.raw() as c:
        texts += help_texts(c, "cluster")
    with Program(program, "", "--sentinel") as sentinel, sentinel.raw() as c:
        texts += [*help_texts(c, "sentinel"), *docs_texts(c.cmd("COMMAND", "DOCS"))]
    return {PARSED.sub("", text).strip() for text in texts}


def phrases(text):
    """Yields the sentences and the runs of words. Case, punctuation, numbers and a final s make no difference."""
    def words(part):
        part = re.sub("ouro|valkey", "redis", re.sub(r"\bO\([^ ]*\)", "", part).lower())
        return [word.removesuffix("s") for word in re.findall(r"[a-z][a-z_']*", part)]
    for sentence in map(words, re.split(r"[.!?:](?:\s|$)|\n", text)):
        if len(sentence) >= SENTENCE_WORDS:
            yield " ".join(sentence)
        if len(sentence) >= NEAR_COPY_WORDS:  # This matches a sentence in which one word was added, dropped or replaced.
            yield from (" ".join(sentence[:i] + sentence[i + 1:]) for i in range(len(sentence)))
    run = words(text)
    for i in range(len(run) - RUN_WORDS + 1):
        yield " ".join(run[i:i + RUN_WORDS])


@pytest.fixture(scope="module")
def ours():
    return texts_of(harness.BINARY)


@pytest.mark.parametrize("peer", PEERS)
def test_no_sentence_is_shared(ours, peer):
    if not PEERS[peer]:
        pytest.skip(peer + " is not available")
    theirs = {phrase for text in texts_of(PEERS[peer]) for phrase in phrases(text)}
    shared = sorted(text for text in ours if not theirs.isdisjoint(phrases(text)))
    fewest = min(len(ours), len(theirs))
    assert fewest > 500
    if shared:
        pytest.fail("%d texts are not our own:\n%s" % (len(shared), "\n".join(shared)), pytrace=False)


def tokens(arguments):
    for argument in arguments:
        yield from [argument["token"]] if "token" in argument else []
        yield from tokens(argument.get("args", []))


def test_help_has_every_subcommand_with_its_options_and_summary(start):
    with start(["--cluster-enabled", "yes", "--cluster-port", harness.free_port(), "--json-enabled", "yes"]).raw() as c:
        replies = {name: c.cmd(name, "HELP") for name in CONTAINERS if name != "sentinel"}
    assert all(isinstance(line, harness.Status) for reply in replies.values() for line in reply)
    for entry in DOCS:
        container, _, name = entry["name"].partition("|")
        if name and container in replies and "syscmd" not in entry.get("doc_flags", []):
            text = b"\n".join(replies[container]).decode()
            section = " ".join(re.findall(r"^%s(?: .*)?$(?:\n .*)*" % name.upper(), text, re.M))
            for part in [entry["summary"], *tokens(entry.get("arguments", []))]:
                assert part in " ".join(section.split()), entry["name"]


def test_memory_doctor_reports_the_findings_about_memory(start):
    with start(["--hz", 500]).raw() as c:
        assert c.cmd("DEBUG", "DOCTOR-PACE", 100) == b"OK"
        checks = re.findall(rb"^  ([a-z-]+) ", c.cmd("MEMORY", "DOCTOR"), re.M)
        assert {b"overcommit", b"huge-pages", b"swap", b"nearly-full"} <= set(checks) and b"open-door" not in checks
        assert c.cmd("CONFIG", "SET", "maxmemory", 1) == b"OK" and c.cmd("SET", "k", "v").startswith("OOM")
        finding = re.compile(rb"error +nearly-full.*Writes .* do: ", re.S)
        wait_until(lambda: finding.search(c.cmd("MEMORY", "DOCTOR")), what="the finding")
        assert b"nearly-full" not in c.cmd("LATENCY", "DOCTOR")
        assert c.cmd("CONFIG", "SET", "maxmemory", 0) == b"OK"
        assert c.cmd("ACL", "SETUSER", "default", "-@admin") == b"OK"
        assert c.cmd("EVAL", "return redis.call('memory', 'doctor')", 0).startswith(b"Memory: ")
        assert c.atomically(["MEMORY", "DOCTOR"])[0].startswith(b"Memory: ")


def test_latency_doctor_summarizes_the_events(server):
    with server.raw() as c:
        report = c.cmd("LATENCY", "DOCTOR")
        assert len(re.findall(rb"^  [a-z-]+ ", report, re.M)) == 8, "every related check exists"
        assert c.cmd(*re.search(rb"^CONFIG SET .*", report, re.M)[0].split()) == b"OK"
        assert c.cmd("DEBUG", "SLEEP", "0.02") == c.cmd("CONFIG", "SET", "latency-monitor-threshold", 0) == b"OK"
        history = c.cmd("LATENCY", "HISTORY", "command")
        worst = max(ms for _, ms in history)
        assert re.search(rb"^command +%d +\d+ +%d " % (len(history), worst), c.cmd("LATENCY", "DOCTOR"), re.M)
        assert b" %d ms %s\n" % (worst, b"=" * 50) in c.cmd("LATENCY", "GRAPH", "command")
        c.cmd("HELLO", 3)
        for topic in "LATENCY", "MEMORY":
            c.send(harness.encode([topic, "DOCTOR"]))
            assert c.read_frame().startswith(b"=")
