"""Servers as Kubernetes runs them: each has a name, a network namespace, and another IP address after every start."""

import contextlib
import itertools
import os
import shutil
import subprocess

from harness import BAD_OUTPUT, BINARY, Raw, die_with_parent, wait_until
from network import ip
from slots_tool import TOOL

PORT, GATEWAY = 7000, 6379
START = """until ip link show eth0 >/dev/null 2>&1; do sleep 0.01; done
           ip address add "$0/24" dev eth0 && ip link set eth0 up && ip link set lo up && exec "$@" """


class Pods:
    """Create it inside private_network(). Names are resolved through a private /etc/hosts."""

    def __init__(self, directory, *args):
        self.directory, self.args, self.hosts = directory, args, directory / "hosts"
        self.processes, self.addresses, self.dns, self.numbers = {}, {}, {}, itertools.count(2)
        self.with_hosts = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', str(self.hosts)]
        self.publish()
        ip("link add pods address 02:00:00:00:00:01 type bridge", "address add 10.9.0.1/24 dev pods", "link set pods up")

    def publish(self, **changes):
        """An address of None removes the name."""
        self.dns.update(changes)
        text = "".join(f"{address} {name}\n" for name, address in self.dns.items() if address)
        with open(self.hosts, "r+" if self.hosts.exists() else "w") as f:    # A reader must never find it empty.
            f.write(text.ljust(2000) + "\n")

    def start(self, *names, args=(), command=None):
        """`command` replaces the server's command line."""
        for name in names:
            number = next(self.numbers)
            address = self.addresses[name] = f"10.9.0.{number}"
            (self.directory / name).mkdir(exist_ok=True)
            server = [BINARY, "--port", PORT, "--gateway-port", GATEWAY, "--protected-mode", "no", "--save", "",
                      "--appendonly", "yes", "--cluster-enabled", "yes", "--cluster-node-timeout", 2000,
                      "--cluster-announce-hostname", name, "--cluster-require-full-coverage", "no",
                      "--cluster-allow-replica-migration", "no", "--shutdown-on-sigterm", "failover",
                      "--repl-diskless-sync-delay", 0, *self.args, *args]
            with open(self.directory / "log", "ab") as log:
                self.processes[name] = process = subprocess.Popen(
                    ["unshare", "--net", "sh", "-c", START, address, *self.with_hosts, *map(str, command or server)],
                    cwd=self.directory / name, stdout=log, stderr=log, start_new_session=True, preexec_fn=die_with_parent)
            wait_until(lambda: b"pods" not in open(f"/proc/{process.pid}/net/dev", "rb").read(), 60)
            ip(f"link add pod{number} master pods up type veth peer eth0 netns {process.pid}")
            self.publish(**{name: address})
        for name in names:
            wait_until(lambda: self.answers(name), 60)

    def answers(self, name):
        try:
            return not str(self.cmd(name, "DBSIZE")).startswith("LOADING")
        except OSError:
            return False

    def stop(self, *names, kill=False, wipe=False):
        for name in names:
            self.processes[name].send_signal(9 if kill else 15)
        for name in names:
            process = self.processes.pop(name)
            process.wait(60)
            with contextlib.suppress(ProcessLookupError):      # The other processes of a container end with it.
                os.killpg(process.pid, 9)
            self.publish(**{name: None})
            if wipe:
                shutil.rmtree(self.directory / name)

    def cmd(self, name, *words, port=PORT):
        with Raw((self.addresses[name], port)) as c:
            return c.cmd(*words)

    def ensure(self, shards, *options):
        """Starts the tool. The shards are given like "a,b c,d"."""
        listed = [",".join(f"{name}:{PORT}" for name in shard.split(",")) for shard in shards.split()]
        return subprocess.Popen([*self.with_hosts, TOOL, "ensure", *listed, "--settle", "0", *map(str, options)], text=True,
                                stdout=subprocess.PIPE, stderr=subprocess.STDOUT, preexec_fn=die_with_parent)

    def close(self):
        self.stop(*self.processes, kill=True)
        assert not BAD_OUTPUT.search((self.directory / "log").read_bytes())
