"""ouro-slots import from a mock of a server whose key `bloom` has a module type, and module commands in a restore."""

import contextlib
import socket
import socketserver
import threading

import pytest

from harness import encode, wait_until
from slots_tool import slots
from test_restore import sealed
from test_slots_import import cut_over, following
from test_slots_restore import strings, write_aof
from transfer_harness import address, contents, make_fixture, write  # noqa: F401

pytestmark = pytest.mark.ouro_only
VALUE = b"\x81" + b"\x45" * 8 + b"\x00"     # a module ID and the end marker
SNAPSHOT = b"REDIS0011\x00\x01a\x011\x07\x05bloom" + VALUE + b"\x00\x01z\x012\xff" + bytes(8)


def bulk(data):
    return b"$%d\r\n%s" % (len(data), data)


def with_module_commands(table):
    """Extends the reply to COMMAND. The numbers are the first key, the last key and the step."""
    rows = [b"*6\r\n%s\r\n:-1\r\n*1\r\n+module\r\n:%d\r\n:%d\r\n:%d\r\n" % (bulk(name), *keys)
            for name, *keys in ((b"BF.ADD", 1, 1, 1), (b"bothstore", 1, 2, 1), (b"FT.CREATE", 0, 0, 0))]
    count, rest = table[1:].split(b"\r\n", 1)
    return b"*%d\r\n%s" % (int(count) + len(rows), b"".join(rows) + rest)


def relay(source, destination):
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            destination.sendall(data)
    with contextlib.suppress(OSError):
        destination.shutdown(socket.SHUT_RDWR)


class ModuleSource(socketserver.StreamRequestHandler):
    """Passes requests to a real server, but replaces its command table, its DUMP of `bloom`, and optionally its snapshot."""

    disable_nagle_algorithm = True

    def handle(self):
        with self.server.real.raw() as real, contextlib.suppress(ConnectionError):
            while header := self.rfile.readline():
                words = [self.rfile.read(int(self.rfile.readline()[1:]) + 2)[:-2] for _ in range(int(header[1:]))]
                if words[0] == b"PSYNC":
                    self.replicate(words)
                    return
                self.server.before(words)
                real.send(encode(words))
                reply = real.read_frame(60).replace(bulk(self.server.dump), bulk(sealed(b"\x07" + VALUE)))
                self.wfile.write(with_module_commands(reply) if words == [b"COMMAND"] else reply)

    def replicate(self, words):
        if self.server.snapshot:
            history = self.server.real.info("replication")["master_replid"].encode()
            self.wfile.write(b"+FULLRESYNC %s 0\r\n$%d\r\n%s" % (history, len(SNAPSHOT), self.server.snapshot))
            if len(self.server.snapshot) == len(SNAPSHOT):
                self.rfile.read()
            return
        with socket.create_connection(("127.0.0.1", self.server.real.port)) as real:
            real.sendall(encode(words))
            (thread := threading.Thread(target=relay, args=(real, self.request))).start()
            relay(self.request, real)
            thread.join()


@contextlib.contextmanager
def mock_of(source, snapshot=None, before=lambda words: None):
    write(source, [("MSET", "a", 1, "bloom", "placeholder", "z", 2)])
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), ModuleSource) as mock:
        mock.real, mock.snapshot, mock.dump = source.nodes[0], snapshot, source.nodes[0].cmd("DUMP", "bloom")
        mock.before = before
        threading.Thread(target=mock.serve_forever, args=[0.05]).start()
        try:
            yield "%s:%d" % mock.server_address
        finally:
            mock.shutdown()


def replicate(source, *lines):
    write(source, [("DEBUG", "REPLICATE", *line.split()) for line in lines])


@pytest.mark.parametrize("options", [[], ["--scan"], ["--cutover"]], ids=["snapshot", "scan", "cutover"])
def test_module_data_is_omitted_only_on_request(make, options):
    source, target = make(), make()
    with mock_of(source, SNAPSHOT) as mock:
        said = slots("import", mock, address(target), *options, code=1)
        assert "bloom" in said and "--skip-unsupported" in said
        assert "omitted" in slots("import", mock, address(target), *options, "--flush", "--skip-unsupported")
    assert contents(target) == {key: value for key, value in contents(source).items() if key != (0, b"bloom")}


def test_a_truncated_or_damaged_snapshot_fails_the_import(make):
    source, target = make(), make()
    for snapshot, message in (SNAPSHOT[:-12], "127.0.0.1"), (SNAPSHOT[:-1] + b"x", "checksum"):
        with mock_of(source, snapshot) as mock:
            assert message in slots("import", mock, address(target), "--flush", "--skip-unsupported", code=1).splitlines()[-1]


@pytest.mark.parametrize("lines, name", [(["BF.ADD bloom 1"], "BF.ADD"), (["FT.CREATE index"], "FT.CREATE"),
                                         (["MULTI", "SET a 1", "bothstore a z", "EXEC"], "bothstore")])
def test_a_module_command_in_the_stream_fails_the_import(make, lines, name):
    source, target = make(), make()
    with mock_of(source) as mock, following(mock, target) as tool:
        replicate(source, *lines)
        assert "module command %s; use --skip-unsupported" % name in cut_over(tool, code=1)
    write(source, [("SET", "still writable", 1)])


def test_omitted_module_commands_leave_no_outdated_values(make):
    source, target = make(), make()
    with mock_of(source) as mock, following(mock, target, "--skip-unsupported") as tool:
        write(target, [("MSET", "a", "outdated", "z", "outdated")])
        replicate(source, "MULTI", "BF.ADD bloom 1", "bothstore a z", "EXEC", "FT.CREATE index", "NEW.MODULE", "BF.ADD bloom")
        write(source, [("SET", "overwritten", 1)])
        wait_until(lambda: tool.poll() or target.nodes[0].cmd("EXISTS", "overwritten"), 60)
        write(source, [("COPY", "bloom", "overwritten", "REPLACE")])
        said = cut_over(tool)
    assert all(said.count("module command " + name) == 1 for name in ("BF.ADD", "bothstore", "FT.CREATE", "NEW.MODULE"))
    assert strings(target) == {"0:a": b"1", "0:z": b"2"}


def test_module_commands_in_an_append_only_file_are_omitted_only_on_request(make, tmp_path):
    target, commands = make(), ["SET a 1", "BF.ADD bloom 1", "FT.CREATE index", "INCR a"]
    for lines in commands, ["MULTI", *commands, "EXEC"]:
        write(target, [("SET", "a", "old")])
        restore = "restore", write_aof(tmp_path / "x.aof", *lines), address(target), "--flush"
        said = slots(*restore, code=1)
        assert "BF.ADD" in said and "--skip-unsupported" in said and strings(target) == {"0:a": b"old"}
        assert "omitted: 2, such as BF.ADD" in slots(*restore, "--skip-unsupported")
        assert strings(target) == {"0:a": b"2"}
