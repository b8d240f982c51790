"""One run of one scenario on one program: deploy, load, play, wait for the recovery, and measure."""

import os
import pathlib
import subprocess
import time
import traceback

import network
import nodes
from access import PASSWORD, Access
from applications import Applications
from base import WORK, Failure, note, now, wait_until_none
from member import Member
from mishaps import Mishaps, names
from resp import Error, make_certificate, tls_options
from verdict import PATIENCE_SECONDS, PROMPT_SECONDS
from workload import TIMEOUT_SECONDS, Client, Load

SETTINGS = {"appendfsync": "everysec", "save": '""', "repl-diskless-sync-delay": 0}
SETTLED_KEYS, DELETED_KEYS = 600, 60
FAILOVER_TIMEOUT_SECONDS = 10   # Sentinel's failover-timeout


def is_ouro(program):
    return pathlib.Path(program).name == "ouro-server"


class World(Mishaps):
    """The base of the topologies. Members are attributes that are named after their first role, such as m1 and r1."""

    default_replicas = 1    # for each master
    modes = ("async", "strong")

    def __init__(self, program, conditions, settings, timeout_ms=0, spares=0, writer_timeout=TIMEOUT_SECONDS, round_trip_us=network.ROUND_TRIP_US):
        """`timeout_ms` is the time after which a silent master is replaced."""
        self.access, self.saves, self.crashed_tools = Access(conditions.access, is_ouro(program), program), 0, []
        self.program, self.conditions, self.timeout_ms, self.round_trip_us = program, conditions, timeout_ms, round_trip_us
        self.settings = {**SETTINGS, **conditions.settings(max(timeout_ms // 1000, FAILOVER_TIMEOUT_SECONDS), SETTLED_KEYS // 3), **settings}
        if not is_ouro(program):
            self.settings.pop("strong", None)
        self.members, self.masters, self.replicas, self.tags = [], [], [], ["{0}"]
        self.ballast_tags = ["{ballast}"]
        self.spares = self.add_members("n", spares)
        self.load, self.steps, self.margin, self.rescue = Load(self.locate, self.access.connect, writer_timeout), {}, 0, None
        self.applications = None

    def add_members(self, letter, count):
        for number in range(1, count + 1):
            self.members.append(Member(self.program, "%s%d" % (letter, number), len(self.members) + 1,
                                       int(self.settings.get("port", 6379)), self.access, self.conditions.uptime))
            setattr(self, self.members[-1].name, self.members[-1])
        return self.members[len(self.members) - count:]

    @property
    def servers(self):
        return self.masters + self.replicas

    def live_servers(self):
        return [member for member in self.servers + self.spares if member.is_up()]

    # ---- What a topology provides ----

    def form(self):
        """Starts the members and connects them."""
        raise NotImplementedError

    def locate(self, address):
        """Returns the address to which a client sends its next request, given the one that worked last."""
        raise NotImplementedError

    def role_problem(self, infos):
        """Returns what is wrong with the roles of the live servers, given their INFO replication, or None."""
        raise NotImplementedError

    def application_addresses(self):
        return [member.address for member in self.servers]

    def judge(self, result):
        """Returns what the topology adds to the measurements."""
        return {}

    # ---- The steps of a scenario ----

    def record(self, label, succeeded, detail="", seconds=0):
        """A step that occurs more than once must succeed each time."""
        note("%s: %s" % (label, "done" if succeeded else "FAILED: %s" % detail))
        earlier = self.steps.get(label, {"ok": True, "seconds": 0})
        if earlier["ok"]:
            self.steps[label] = {"ok": True, "seconds": round(max(seconds, earlier["seconds"]), 1)} if succeeded else \
                {"ok": False, "detail": str(detail)[-300:]}
        return succeeded

    def order(self, member, *command):
        """Sends an operator's command."""
        reply = member.ask(*command)
        words = [word for word in command if isinstance(word, str) and word.replace("-", "").isalpha() and word.isupper()]
        return self.record("%s on %s" % (" ".join(words), member.name), not isinstance(reply, Error), reply)

    def tool(self, label, *words, answer="yes\n"):
        """Runs an operator's program."""
        note("$ " + " ".join(words := [str(word) for word in (*words, *tls_options())]))
        try:
            done = subprocess.run(words, input=answer * 9, cwd=WORK, text=True, errors="replace", timeout=2 * PATIENCE_SECONDS,
                                  env=dict(os.environ, REDISCLI_AUTH=PASSWORD), stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        except subprocess.TimeoutExpired:
            return self.record(label, False, "It did not end.")
        note(done.stdout[-3000:])
        if "ouro-" in words[0] and (name := nodes.crash_signal(done.returncode)):
            self.crashed_tools.append("%s died of %s" % (label, name))
        return self.record(label, done.returncode == 0, " | ".join(done.stdout.splitlines()[-2:]))

    def expect(self, label, condition):
        """Waits for something that must happen without an operator."""
        begun = now()
        missing = wait_until_none(lambda: not condition(), PATIENCE_SECONDS, 0.5)
        return self.record(label, not missing, "not within %d s" % PATIENCE_SECONDS, now() - begun)

    def expect_writes(self, when):
        begun = now()
        return self.expect("writes resume " + when, lambda: self.load.is_served_since(begun))

    def expect_recovery(self, when):
        begun = now()
        return self.expect("recovery " + when, lambda: self.load.is_served_since(begun) and not self.replication_problem())

    def wait(self, seconds):
        time.sleep(seconds)

    def write(self, keys, value):
        """Sets keys, or deletes them if the value is None, and waits until the disks and replicas have that. No margin applies to them."""
        def obstacle():
            try:
                return self.load.write(keys, value)
            except OSError as error:
                return error
        self.require(obstacle)
        for master in self.live_servers():
            if (info := master.fields("INFO", "replication")).get("role") == "master":
                master.ask("PUBLISH", "settled", "")    # WAIT waits for what this connection has sent last.
                master.ask("WAIT", info["connected_slaves"], 10000)
        if self.conditions.persistence == "aof":
            time.sleep(2)   # appendfsync everysec
        else:
            self.save_snapshots()

    def save_snapshots(self):
        """With old snapshots, every other replica saves only the first time, and the rest only the first two times."""
        self.saves += 1
        for member in self.live_servers():
            is_behind = member in self.replicas and member.role() != "master" and self.saves > 1 + self.replicas.index(member) % 2
            if not (is_behind and self.conditions.persistence == "old-snapshots"):
                wait_until_none(lambda: not member.save(), PATIENCE_SECONDS)    # A snapshot of its own may be running.

    def new_keys(self, prefix, count):
        return ["%s:%s:%d" % (prefix, self.tags[i % len(self.tags)], i) for i in range(count)]

    def may_stay_down(self, rescue):
        """States that staying down saves data here. If there is no recovery, the operator calls `rescue`, and the data is checked."""
        self.rescue = rescue

    def require(self, obstacle):
        """Waits for a precondition, without which the run has no result."""
        if problem := wait_until_none(obstacle, PATIENCE_SECONDS):
            raise Failure("setup", "The scenario cannot be played: %s" % problem)

    # ---- The measurement ----

    def replication_problem(self):
        infos = {member: member.fields("INFO", "replication") for member in self.live_servers()}
        for member, info in infos.items():
            if info.get("role") != "master" and info.get("master_link_status") != "up":
                return "%s has no link to a master" % member.name
        return self.role_problem(infos)

    def divergence(self):
        by_ip = {member.host.ip: member for member in self.members}
        for replica in self.live_servers():
            if master := by_ip.get(replica.fields("INFO", "replication").get("master_host")):
                if replica.fields("INFO", "replication").get("strong_state") == "outside":   # It is too slow to serve reads.
                    differs = replica.key_count() != master.key_count()
                else:
                    differs = isinstance(keys := replica.ask("KEYS", "*"), Error) or set(keys) != set(master.ask("KEYS", "*"))
                if differs:
                    return "%s and its master %s have different keys" % (replica.name, master.name)
        return None

    def await_recovery(self, seconds):
        """Returns after how many seconds writes were served and replication was complete, or None for either.

        Both must hold for two seconds, because a failover can follow the first acknowledged writes."""
        begun = checked = now()
        served = complete = problem = None
        while (now() < begun + seconds or complete is not None) and self.live_servers():
            time.sleep(0.5)
            if self.load.is_served_since(checked):
                checked, served = now(), now() - begun if served is None else served
                problem = self.replication_problem()
                if not problem and complete is not None and now() - begun > complete + 2:
                    return served, complete
                complete = None if problem else now() - begun if complete is None else complete
            elif now() - checked > 10:
                served = complete = None
        note("no recovery: %s" % (problem if served else "writes are not acknowledged"))
        return served if self.live_servers() else None, None

    def measure(self):
        served, complete = self.await_recovery(PROMPT_SECONDS if self.rescue else PATIENCE_SECONDS)
        result = {"served_after": served, "replicated_after": complete, "rescued": False}
        if complete is None and self.rescue:
            note("the operator steps in")
            self.rescue()
            result["rescued"] = self.await_recovery(PATIENCE_SECONDS)[1] is not None
        result["seconds_without_writes"] = self.load.stop()
        self.applications.stop()
        result["acknowledged"] = len(self.load.ledger)

        def unreadable():
            try:
                if "keys" not in result:    # Two new clients take turns, so the second one could always meet a closed port.
                    result["keys"] = self.load.audit()
                result["applications"] = self.applications.audit({member.host.ip for member in self.members if not member.is_up()})
            except OSError as error:
                return error

        if (served is not None or result["rescued"]) and (error := wait_until_none(unreadable, PROMPT_SECONDS, 1)):
            note("the keys cannot be read: %s" % error)
            result.update(served_after=None, replicated_after=None, rescued=False)
        elif (complete is not None or result["rescued"]) and (problem := wait_until_none(self.divergence, PROMPT_SECONDS, 1)):
            note(problem)
            result.update(replicated_after=None, rescued=False)
        return {name: round(value, 1) if isinstance(value, float) else value for name, value in result.items()}

    def set_up(self):
        hosts = [member.host for member in self.members]
        network.build(hosts, [host.zone for host in hosts] if self.conditions.network == "delay" else [], self.round_trip_us)
        if self.access.tls:
            make_certificate()
        for member in self.members:
            member.host.format_disk()
            member.host.boot()
            member.configure(self.settings)
        self.form()
        self.require(self.add_ballast)
        deleted = self.new_keys("deleted", DELETED_KEYS)
        self.load.start(self.tags)
        self.applications = Applications(self.load, self.tags[0])
        self.applications.start(self.application_addresses())
        self.write(self.new_keys("settled", SETTLED_KEYS) + deleted, b"first")
        self.write(deleted, None)
        self.require(self.replication_problem)
        self.steps = {}
        for writer in self.load.writers:
            writer.longest_gap = 0

    def add_ballast(self):
        client = Client(self.locate, self.access.connect)
        for tag in self.ballast_tags:
            for command in self.conditions.ballast(tag):
                if isinstance(reply := client.call(*command), Error):
                    return reply
        return None

    def start_or_give_up(self, members):
        self.start(*members)
        if dead := [member for member in members if not member.running()]:
            raise Failure("setup", "%s does not start: %s" % (names(dead), dead[0].last_words()))

    def run(self, play):
        try:
            self.set_up()
            note("---- the scenario begins")
            play(self)
            note("---- the scenario has ended")
            result = {**self.measure(), "steps": self.steps, "margin": self.margin}
            result.update(self.judge(result))
        except Failure as failure:
            result = {"error": str(failure)}
        except Exception:
            result = {"error": traceback.format_exc()}
        for member in self.members:
            if member.process:
                if member.running() and not member.has_closed_ports:
                    member.save_state()
                member.kill()
        result["crashes"] = [text for member in self.members for text in member.crashes()] + self.crashed_tools
        return {**result, "seconds": round(now()), "cpu_seconds": round(sum(os.times()[:4]), 1)}
