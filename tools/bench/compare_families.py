"""`compare --families`: server CPU time per operation over all command families, as ratios to the best other server.

Each row starts new servers and sends the same requests to all of them. One connection sends a pipeline that ends with
PING and waits for the reply before it sends the next. Every server therefore sees the same batches, and the speed of
this client does not affect the result. Rounds are interleaved, and each server's median round counts.
"""

import json
import re
import selectors
import socket
import statistics
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import asdict, dataclass, field
from pathlib import Path

from compare_chart import svg
from compare_family_workloads import KEYS, LARGE, SCRIPTS, WORKLOADS, Renderer, Workload, encode
from compare_report import table
from compare_servers import CALL_LIMIT_S, Server, cpu_clock

ROUND_US = 10000  # CPU time of the slowest server in a round
ROUND_BYTES = 8 << 20
ROUND_OPERATIONS = 3200
WORST_ROWS = 10
EDGES = (1.0, 1.2, 2.0, 4.0)
PING, PONG = encode(["PING"]), b"+PONG\r\n"


@dataclass
class Row:
    family: str
    name: str
    size: int
    cpu_us: dict[str, float] = field(default_factory=dict)
    errors: dict[str, str] = field(default_factory=dict)  # of the servers that have no result

    def ratio(self, own: Sequence[str]) -> float | None:
        """The CPU time of the best other server, divided by Ouro's."""
        others = [us for name, us in self.cpu_us.items() if name not in own]
        return min(others) / self.cpu_us[own[0]] if others and own[0] in self.cpu_us else None


class Session:
    """The connections of one row to one server."""

    def __init__(self, server: Server, stack: ExitStack) -> None:
        self.server, self.stack = server, stack
        self.others = stack.enter_context(selectors.DefaultSelector())
        self.main = self.connect()
        self.buffer = bytearray(1 << 20)

    def connect(self) -> socket.socket:
        s = self.stack.enter_context(socket.create_connection(("127.0.0.1", self.server.port), timeout=CALL_LIMIT_S))
        s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return s

    def receive(self, s: socket.socket) -> int:
        n = s.recv_into(self.buffer)
        if n == 0:
            raise ConnectionError("closed by the server")
        return n

    def exchange(self, requests: bytes) -> None:
        self.main.sendall(requests + PING)
        tail = b""
        while not tail.endswith(PONG):
            n = self.receive(self.main)
            start = max(0, n - len(PONG))
            tail += self.buffer[start:n]
        self.serve_others()

    def serve_others(self, wait_s: float = 0) -> None:
        """Listeners discard what they receive, and workers block again."""
        while ready := self.others.select(wait_s):
            for key, _ in ready:
                s, again = key.data
                self.receive(s)
                if again:
                    s.sendall(again)

    def add(self, first: bytes, again: bytes) -> None:
        s = self.connect()
        s.sendall(first)
        self.others.register(s, selectors.EVENT_READ, (s, again))

    def prepare(self, data: bytes, listener: bytes, workers: Sequence[bytes]) -> None:
        self.exchange(data)
        if listener:
            self.add(listener, b"")
            self.others.select(CALL_LIMIT_S)
            self.serve_others(0.01)
        for request in workers:
            self.add(request, request)
        limit = time.monotonic() + CALL_LIMIT_S
        while int(self.server.info("clients")["blocked_clients"]) < len(workers) and time.monotonic() < limit:
            self.check()

    def check(self) -> None:
        """Raises ValueError if the server has replied with an error."""
        errors = self.server.info("errorstats")
        if errors:
            raise ValueError("replied with " + ", ".join(name.removeprefix("errorstat_") for name in errors))

    def run(self, batches: Sequence[bytes]) -> float:
        """Returns the CPU time of all threads of the server, in microseconds."""
        clock = cpu_clock(self.server.pid)
        before = time.clock_gettime(clock)
        for batch in batches:
            self.exchange(batch)
        used = time.clock_gettime(clock) - before
        self.check()
        return used * 1e6


def initial_data(w: Workload, r: Renderer) -> bytes:
    scripts = b"".join(encode(["SCRIPT", "LOAD", text]) for name, text in SCRIPTS.items() if f"@{name}" in w.operation)
    data = r.render(w.each, range(r.size)) + r.render(w.per_key, range(KEYS)) + r.render(w.once)
    return scripts + data + r.render(w.login)


def start_sessions(w: Workload, r: Renderer, servers: Sequence[Server], stack: ExitStack) -> list[Session]:
    data, listener = initial_data(w, r), r.render(w.listener)
    workers = [r.render(w.workers, range(i, i + 1)) for i in range(r.size if w.workers else 0)]
    sessions = []
    for server in servers:
        server.restart()
        sessions.append(Session(server, stack))
        sessions[-1].prepare(data, listener, workers)
    return sessions


def run_round(row: Row, sessions: Sequence[Session], batches: Sequence[bytes]) -> dict[str, float]:
    """Returns the CPU time per batch of each server that can run the workload."""
    found = {}
    for s in sessions:
        if s.server.name in row.errors:
            continue
        try:
            found[s.server.name] = s.run(batches) / len(batches)
        except (OSError, ValueError) as e:
            row.errors[s.server.name] = str(e)
    return found


def measure(w: Workload, size: int, servers: Sequence[Server], rounds: int) -> Row:
    row, renderer = Row(w.family, w.name, size), Renderer(size)
    measured: list[dict[str, float]] = []
    with ExitStack() as stack:
        sessions = start_sessions(w, renderer, servers, stack)
        first, count = 1, 1
        for i in range(rounds + 1):  # the first round warms up; each one determines the length of the next
            starts = range(first, first + count * w.pipeline, w.pipeline)
            batches = [renderer.render(w.operation, range(at, at + w.pipeline)) for at in starts]
            first = starts.stop
            turn = i % len(sessions)
            found = run_round(row, sessions[turn:] + sessions[:turn], batches)
            if i > 0:
                measured.append(found)
            if found:
                most = min(ROUND_BYTES // len(batches[0]), ROUND_OPERATIONS // w.pipeline)
                count = max(1, min(int(ROUND_US / max(found.values())), most))
    names = [s.name for s in servers if s.name not in row.errors]
    row.cpu_us = {name: statistics.median(found[name] for found in measured) / w.pipeline for name in names}
    return row


def selected(pattern: str | None) -> list[tuple[Workload, int]]:
    rows = [(w, size) for w in WORKLOADS for size in (w.size, w.size * LARGE) if w.grows or size == w.size]
    return [(w, size) for w, size in rows if re.search(pattern or "", title(w.family, w.name, size), re.IGNORECASE)]


def title(family: str, name: str, size: int) -> str:
    return f"{family}: {name} ({size})"


def distribution(ratios: Sequence[float]) -> str:
    bounds = list(zip((0.0, *EDGES), (*EDGES, float("inf")), strict=True))
    head = [f"below {EDGES[0]:g}", *(f"{low:g} to {high:g}" for low, high in bounds[1:-1]), f"{EDGES[-1]:g} or more"]
    return str(table(["Ratio", *head], [["Rows", *(str(sum(a <= r < b for r in ratios)) for a, b in bounds)]]))


def spread(name: str, ratios: Sequence[float]) -> list[str]:
    return [name, str(len(ratios)), *(f"{r:.2f}" for r in (min(ratios), statistics.median(ratios), max(ratios)))]


def by_family(rows: Sequence[Row], own: Sequence[str]) -> dict[str, list[float]]:
    families: dict[str, list[float]] = {}
    for row in rows:
        if (ratio := row.ratio(own)) is not None:
            families.setdefault(row.family, []).append(ratio)
    return families


def markdown(rows: Sequence[Row], servers: Sequence[Server], own: Sequence[str]) -> str:
    rated = [(ratio, row) for row in rows if (ratio := row.ratio(own)) is not None]
    parts = [
        "Servers: " + ", ".join(f"{s.name} {s.version}" for s in servers) + ". A ratio is the CPU time of the best"
        f" other server divided by that of {own[0]}, so higher is better. Times are microseconds per operation."
    ]
    if rated:
        lines = [spread(name, ratios) for name, ratios in by_family(rows, own).items()]
        worst = [
            [title(row.family, row.name, row.size)]
            + [f"{row.cpu_us[s.name]:.2f}" if s.name in row.cpu_us else "-" for s in servers]
            + [f"{ratio:.2f}"]
            for ratio, row in sorted(rated, key=lambda pair: pair[0])[:WORST_ROWS]
        ]
        ratios = [ratio for ratio, _ in rated]
        parts.append(distribution(ratios))
        parts.append(table(["Family", "Rows", "Lowest", "Median", "Highest"], [*lines, spread("all", ratios)]))
        parts.append(table(["Worst rows (size)", *(s.name for s in servers), "Ratio"], worst))
    missing = [f"- {title(r.family, r.name, r.size)}: {name} {why}" for r in rows for name, why in r.errors.items()]
    if missing:
        parts.append("Not measured:\n\n" + "\n".join(missing))
    return "\n\n".join(parts)


def run(pattern: str | None, servers: Sequence[Server], own: Sequence[str], rounds: int, json_path: str | None,
        svg_path: str | None) -> int:
    """Prints the report. Returns 1 if a row has no ratio."""
    chosen, rows = selected(pattern), []
    if not chosen or not own or len(servers) == len(own):
        raise RuntimeError("--families needs a workload, an ouro-server and another server")
    try:
        for i, (w, size) in enumerate(chosen, 1):
            row = measure(w, size, servers, rounds)
            rows.append(row)
            times = ", ".join(f"{name} {us:.2f}" for name, us in row.cpu_us.items())
            ratio = row.ratio(own)
            result = "no ratio" if ratio is None else f"ratio {ratio:.2f}"
            print(f"[{i}/{len(chosen)}] {title(w.family, w.name, size)}: {times}; {result}", file=sys.stderr)
    finally:
        for s in servers:
            s.stop()
    if json_path:
        data = {
            "servers": {s.name: {"version": s.version, "argv": s.argv} for s in servers},
            "rows": [asdict(row) | {"ratio": row.ratio(own)} for row in rows],
        }
        Path(json_path).write_text(json.dumps(data, indent=1), encoding="utf-8")
    if svg_path:
        others = [f"{s.name.capitalize()} {s.version}" for s in servers if s.name not in own]
        Path(svg_path).write_text(svg(by_family(rows, own), others), encoding="utf-8")
    print(markdown(rows, servers, own))
    return int(any(row.ratio(own) is None for row in rows))
