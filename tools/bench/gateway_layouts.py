"""The clusters, standalone servers and load of tools/bench/gateway-costs."""

import asyncio
import contextlib
import itertools
import json
import subprocess
import threading
import time
from binascii import crc_hqx
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from compare_servers import cpu_clock
from replication_servers import Server, free_port

KEYS, SLOTS = 100000, 16384
RELAY_DELAY_S = 0.025   # in each direction


@dataclass(frozen=True)
class Layout:
    """With gateways, which are nodes without slots, only they have clients. Otherwise, all nodes do."""
    shards: int
    replicas: int = 0   # per shard
    gateways: int = 0

    @property
    def nodes(self) -> int:
        return self.shards * (1 + self.replicas) + self.gateways

    @property
    def nodes_with_clients(self) -> int:
        return self.gateways or self.nodes

    def slots(self, shard: int) -> range:
        return range(SLOTS * shard // self.shards, SLOTS * (shard + 1) // self.shards)

    def __str__(self) -> str:
        counts = {"shard": self.shards, "replica": self.shards * self.replicas, "gateway": self.gateways}
        return ", ".join(f"{n} {name}{'s' * (n > 1)}" for name, n in counts.items() if n)


@dataclass(frozen=True)
class Workload:
    title: str
    commands: tuple[str, ...]
    pipeline: int
    requests: int   # per node and round
    transaction: bool = False   # The commands are sent in order, and count as one request.
    consistency: str = "strict"
    cluster_client: bool = False


@dataclass(frozen=True)
class Endpoint:
    """A port, and the keys that its clients use."""
    port: int
    keys: int = KEYS
    prefix: str = "key:"


@dataclass
class Service:
    nodes: list[Server]
    endpoints: list[Endpoint]
    slot_owners: list[Endpoint] = field(default_factory=list)   # as a cluster client uses them

    def cpu_us(self) -> list[float]:
        return [time.clock_gettime_ns(cpu_clock(node.process.pid)) / 1000 for node in self.nodes]

    def prepare(self, workload: Workload) -> list[Endpoint]:
        """Returns the endpoints for this workload."""
        for node in self.nodes if self.slot_owners else ():
            node.ask("CONFIG", "SET", "gateway-consistency", workload.consistency)
        return self.slot_owners if workload.cluster_client and self.slot_owners else self.endpoints


@dataclass
class Load:
    """Runs one ouro-bench for each endpoint, so that all nodes get the same connections and requests."""
    program: str
    connections: int
    scale: float
    launchers: Sequence[Sequence[str]]
    seeds: Iterator[int] = field(default_factory=lambda: itertools.count(1))

    def run(self, endpoints: list[Endpoint], *options: str) -> list[dict[str, Any]]:
        with contextlib.ExitStack() as stack:
            processes = []
            for to, launcher in zip(endpoints, itertools.cycle(self.launchers)):
                words = [*launcher, self.program, "--json", "-p", str(to.port), "-r", str(to.keys), "--key-prefix",
                         to.prefix, "--seed", str(next(self.seeds)), *options]
                processes.append(stack.enter_context(subprocess.Popen(words, stdout=subprocess.PIPE)))
                stack.callback(processes[-1].kill)
            outputs = [process.communicate()[0] for process in processes]
        for process, output in zip(processes, outputs):
            if process.returncode:
                raise SystemExit(f"ouro-bench failed with status {process.returncode}: {output.decode()}")
        return [json.loads(output) for output in outputs]

    def fill(self, endpoints: list[Endpoint]) -> None:
        self.run(endpoints, "--load", "-c", "8")

    def options(self, workload: Workload) -> list[str]:
        return ["-c", str(self.connections), "-P", str(workload.pipeline), *["--in-order"] * workload.transaction,
                *(word for command in workload.commands for word in ("--command", command))]

    def send(self, endpoints: list[Endpoint], workload: Workload, fraction: float = 1) -> float:
        """Sends one round, and returns the number of requests."""
        each = len(workload.commands) if workload.transaction else 1
        requests = max(int(workload.requests * self.scale * fraction), 2 * self.connections * workload.pipeline)
        reports = self.run(endpoints, *self.options(workload), "-n", str(requests * each))
        return float(sum(report["requests_total"] for report in reports)) / each

    def rate(self, endpoints: list[Endpoint], workload: Workload) -> float:
        reports = self.run(endpoints, *self.options(workload), "-t", str(2 * self.scale))
        each = len(workload.commands) if workload.transaction else 1
        return float(sum(report["requests_per_second"] for report in reports)) / each


@contextlib.contextmanager
def delaying_relay(port: int) -> Iterator[int]:
    """Yields a port that leads to `port` with a delay, but without a limit on the bandwidth."""
    loop = asyncio.new_event_loop()

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError):
            while data := await reader.read(1 << 20):
                loop.call_later(RELAY_DELAY_S, writer.write, data)
        loop.call_later(RELAY_DELAY_S, writer.close)

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, asyncio.CancelledError):
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
            await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))

    async def stop() -> None:
        server.close()
        relays = asyncio.all_tasks() - {asyncio.current_task()}
        for task in relays:
            task.cancel()
        await asyncio.gather(*relays, return_exceptions=True)

    server = loop.run_until_complete(asyncio.start_server(relay, "127.0.0.1", 0))
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    try:
        yield server.sockets[0].getsockname()[1]
    finally:
        asyncio.run_coroutine_threadsafe(stop(), loop).result()
        loop.call_soon_threadsafe(loop.stop)
        thread.join()


@contextlib.contextmanager
def standalone(program: str, options: Sequence[str], launchers: Sequence[Sequence[str]]) -> Iterator[Service]:
    """Starts one server for each launcher. Together, they have as many keys as a cluster."""
    with contextlib.ExitStack() as stack:
        nodes = []
        for launcher in launchers:
            nodes.append(Server(program, options, launcher))
            stack.callback(nodes[-1].stop)
        yield Service(nodes, [Endpoint(node.port, KEYS // len(nodes)) for node in nodes])


def join(layout: Layout, nodes: list[Server], buses: list[int]) -> None:
    for shard, node in enumerate(nodes[:layout.shards]):
        node.ask("CLUSTER", "SET-CONFIG-EPOCH", str(shard + 1))
        node.ask("CLUSTER", "ADDSLOTSRANGE", str(layout.slots(shard)[0]), str(layout.slots(shard)[-1]))
    for (node, _), (other, bus) in itertools.combinations(zip(nodes, buses), 2):
        node.ask("CLUSTER", "MEET", "127.0.0.1", str(other.port), str(bus))
    replicas = nodes[layout.shards:layout.nodes - layout.gateways]
    for replica, master in zip(replicas, itertools.cycle(nodes[:layout.shards])):
        name = master.ask("CLUSTER", "MYID").decode()
        replica.wait(lambda: replica.ask("CLUSTER", "REPLICATE", name) == b"OK", step=0.02)
        replica.wait(replica.up, step=0.02)

    def knows_all(node: Server) -> bool:
        table = node.ask("CLUSTER", "NODES")
        return (table.count(b" connected") == len(nodes) and b"handshake" not in table and
                table.count(b"slave") == len(replicas) and b"cluster_state:ok" in node.ask("CLUSTER", "INFO"))
    for node in nodes:
        node.wait(lambda: knows_all(node), step=0.02)


def tag_in(slots: range) -> str:
    return next(f"{{{n}}}" for n in itertools.count() if crc_hqx(b"%d" % n, 0) % SLOTS in slots)


@contextlib.contextmanager
def cluster(program: str, options: Sequence[str], launchers: Sequence[Sequence[str]], layout: Layout,
            delayed: bool = False) -> Iterator[Service]:
    """The masters come first and the gateways last. Each node has a launcher and a gateway port of its own."""
    with contextlib.ExitStack() as stack:
        nodes, buses, ports = list[Server](), list[int](), list[int]()
        for launcher in launchers:
            buses.append(free_port())
            node = Server(program, ("--cluster-enabled", "yes", "--cluster-port", str(buses[-1]), *options), launcher)
            stack.callback(node.stop)
            nodes.append(node)
            ports.append(free_port())
            node.ask("CONFIG", "SET", "gateway-port", str(ports[-1]))
            if delayed:
                node.ask("CONFIG", "SET", "cluster-announce-port", str(stack.enter_context(delaying_relay(node.port))))
        join(layout, nodes, buses)
        owners = [Endpoint(nodes[i].port, KEYS // layout.shards, tag_in(layout.slots(i))) for i in range(layout.shards)]
        yield Service(nodes, [Endpoint(port) for port in ports[-layout.nodes_with_clients:]], owners)
