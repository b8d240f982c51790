"""ouro-slots import from a mock of a server whose key `json` has a module type."""

import socketserver
import threading

import pytest

from harness import encode
from slots_tool import slots
from test_restore import sealed
from transfer_harness import address, contents, make_fixture, write  # noqa: F401

pytestmark = pytest.mark.ouro_only
VALUE = b"\x81" + b"\x45" * 8 + b"\x00"     # a module ID and the end marker
SNAPSHOT = b"REDIS0011\x00\x01a\x011\x07\x04json" + VALUE + b"\x00\x01z\x012\xff" + bytes(8)


def bulk(data):
    return b"$%d\r\n%s" % (len(data), data)


class ModuleSource(socketserver.StreamRequestHandler):
    """Passes requests to a real server, but replaces its snapshot and its DUMP of `json`."""

    def handle(self):
        with self.server.real.raw() as real:
            dump = real.cmd("DUMP", "json")
            while header := self.rfile.readline():
                words = [self.rfile.read(int(self.rfile.readline()[1:]) + 2)[:-2] for _ in range(int(header[1:]))]
                if words[0] == b"PSYNC":
                    history = self.server.real.info("replication")["master_replid"].encode()
                    self.wfile.write(b"+FULLRESYNC %s 0\r\n%s" % (history, bulk(SNAPSHOT)))
                    self.rfile.read()
                    return
                real.send(encode(words))
                self.wfile.write(real.read_frame(60).replace(bulk(dump), bulk(sealed(b"\x07" + VALUE))))


@pytest.mark.parametrize("options", [[], ["--scan"], ["--cutover"]], ids=["snapshot", "scan", "cutover"])
def test_module_data_is_omitted_only_on_request(make, options):
    source, target = make(), make()
    write(source, [("MSET", "a", 1, "json", "placeholder", "z", 2)])
    expected = {key: value for key, value in contents(source).items() if key != (0, b"json")}
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), ModuleSource) as mock:
        mock.real = source.nodes[0]
        threading.Thread(target=mock.serve_forever, args=[0.05]).start()
        try:
            command = "import", "%s:%d" % mock.server_address, address(target), *options
            said = slots(*command, code=1)
            assert "json" in said and "--skip-unsupported" in said
            assert "omitted" in slots(*command, "--flush", "--skip-unsupported")
        finally:
            mock.shutdown()
    assert contents(target) == expected
