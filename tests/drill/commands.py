"""Events in which the operator runs ouro-slots."""

import collections
import functools
import itertools
import subprocess
import time

import checks
import nodes
import sharing
import tool
from base import LOGS, WORK, Failure, now, spawn, wait_until_none
from clients import owner
from network import ZONES

NUMBERS = itertools.count(1)    # for unique names


def seed(drill):
    return drill.deployment.endpoint(drill.deployment.nodes[0])


def complete(drill, run, result, met_fault=False):
    """Runs a failed command again if it has met a fault. It may refuse until the nodes have noticed that the fault has ended."""
    end = now() + checks.RECOVERY_SECONDS if result.code and (met_fault or drill.note_stalls()) else 0
    while result.code and now() < end:
        time.sleep(1)
        result = run()
    return result


def require(drill, *words):
    run = functools.partial(tool.slots, drill.deployment, *words)
    if (result := complete(drill, run, run())).code:
        raise Failure("command", str(result))


def membership(deployment):
    return sorted(line.split()[0] for line in deployment.nodes[0].ask("CLUSTER", "NODES").splitlines())


def operate(drill, event, *words, repeat=True):
    """Runs the event's main command. If it is interrupted or meets a fault, running it again must complete it.

    The completed command is then repeated, which must be harmless. A word can be a function, which is called for each run."""
    deployment = drill.deployment

    def run(**options):
        return tool.slots(deployment, *(word() if callable(word) else word for word in words), **options)

    drill.command_started.set()
    result = run(stop=event.stop)
    drill.counts["interrupted commands"] += result.signaled and result.code != 0
    drill.await_other_events()
    result = complete(drill, run, run() if result.code and result.signaled else result, event.overlaps)
    if result.code:
        raise Failure("command", str(result))
    if repeat:
        before = membership(deployment)
        result = complete(drill, run, run(), event.overlaps)
        drill.counts["repeated commands"] += 1
        if result.code or membership(deployment) != before:
            drill.fail("repetition", "Repeating a completed command fails or changes the nodes: %s" % (result,))


def emptiest_hosts(deployment, count):
    """Returns hosts in different zones."""
    load = collections.Counter(node.host for node in deployment.nodes)
    hosts = [min((host for host in deployment.hosts if host.zone == zone), key=load.get) for zone in ZONES]
    return sorted(hosts, key=load.get)[:count]


def create(drill, event):
    """On a complete cluster, the command must change nothing."""
    before = [r[:2] for r in drill.deployment.ranges()]
    operate(drill, event, "create", *map(drill.deployment.endpoint, drill.deployment.nodes), "--replicas", drill.layout.replicas,
            repeat=False)
    if [r[:2] for r in drill.deployment.ranges()] != before:
        drill.fail("repetition", "Repeating create has changed the slot ranges.")


def add_shard(drill, event):
    deployment = drill.deployment
    new = deployment.start_nodes(emptiest_hosts(deployment, 1 + drill.layout.replicas))
    operate(drill, event, "add", seed(drill), *map(deployment.endpoint, new), "--by", drill.dice.choice(["memory", "keys"]))


def members(shard):
    return [shard.master, *shard.replicas]


def choose_leaving_nodes(drill):
    """Returns the shard with the least data, which fits on the others. Its nodes no longer serve as the seed."""
    gone = members(min(drill.shards, key=lambda shard: int(shard.master.fields("INFO", "memory")["used_memory"])))
    drill.deployment.nodes = sorted(drill.deployment.nodes, key=lambda node: node in gone)
    return gone


def remove_shard(drill, event):
    deployment, gone = drill.deployment, choose_leaving_nodes(drill)
    # With --shard, the operator must name the current master, and a fault can change that.
    names = map(deployment.endpoint, gone) if event.overlaps else [deployment.endpoint(gone[0]), "--shard"]
    operate(drill, event, "remove", seed(drill), *names, "--settle", "0.5")
    deployment.retire(gone)


def roster(drill, new=(), gone=()):
    """Returns the list of shards for ensure. A node that only votes is listed with the first one."""
    shards = [group for group in [*map(members, drill.shards), new] if group and group != gone]
    shards[0] += [node for node in drill.deployment.nodes if node.only_votes]
    return [",".join(sorted(map(drill.deployment.endpoint, group))) for group in shards]


def ensure_more(drill, event):
    deployment = drill.deployment
    new = deployment.start_nodes(emptiest_hosts(deployment, 1 + drill.layout.replicas), settings=deployment.changed_settings)
    operate(drill, event, "ensure", *roster(drill, new=new))


def ensure_fewer(drill, event):
    gone = choose_leaving_nodes(drill)
    operate(drill, event, "ensure", *roster(drill, gone=gone), "--drain", "--settle", "0.5")
    drill.deployment.retire(gone)


def resign(drill, event):
    """Some nodes have cluster-voter no for a few seconds, so that the seats must move or end, and then return."""
    willing = [node for node in drill.deployment.nodes if not node.only_votes]
    chosen = drill.dice.sample(willing, drill.dice.randint(1, len(willing)))
    drill.command_started.set()
    for node in chosen:
        node.ask("CONFIG", "SET", "cluster-voter", "no")    # It may have met the round's fault.
    time.sleep(drill.dice.uniform(0, 3))
    drill.await_other_events()
    for node in chosen:
        if (reply := node.ask("CONFIG", "SET", "cluster-voter", "yes")) != b"OK":
            raise Failure("command", "%s refuses cluster-voter yes: %s" % (node.name, reply))


def move_node(drill, event):
    """Replaces a running master as docs/manage.md describes: adds a replica, and removes the old node."""
    deployment, old = drill.deployment, drill.dice.choice(drill.shards).master
    new, = deployment.start_nodes([old.host])
    deployment.nodes = sorted(deployment.nodes, key=lambda node: node is old)
    operate(drill, event, "add", seed(drill), deployment.endpoint(new), "--replica-of", deployment.endpoint(old))
    checks.await_recovery(deployment)
    operate(drill, event, "remove", seed(drill), deployment.endpoint(old), "--settle", "0.5")
    deployment.retire([old])


def balance(drill, event):
    operate(drill, event, "balance", seed(drill), "--by", "memory", "--within", 10)


def plan_and_run(drill, event):
    """Moves busy slots key by key, slowly enough to be interrupted."""
    plan = WORK / ("plan-%d" % next(NUMBERS))
    require(drill, "analyze", seed(drill), "--sample", 100)
    require(drill, "plan", seed(drill), "--by", "ops", "--over", 1, "--out", plan)
    operate(drill, event, "run", plan, "--key-by-key", "--keys-per-second", 5)


def fix(drill, event):
    """Lets replicas take over until one zone has too many masters, and repairs that."""
    zone = drill.dice.choice(ZONES)
    for replica in [replica for shard in drill.shards for replica in shard.replicas if replica.host.zone == zone]:
        replica.ask("CLUSTER", "FAILOVER")
        wait_until_none(lambda: replica.fields("INFO", "replication").get("role") != "master", 10, 0.05)
    checks.await_recovery(drill.deployment)
    operate(drill, event, "fix", seed(drill))


def roll(drill, event):
    """The restart command leaves a file with the node's address, which the drill removes once it has restarted the node.

    For the first master, the command returns so late that cluster-auto-placement could give that node its role back."""
    requests, finished = WORK / ("roll-%d" % next(NUMBERS)), False
    slow = [shard.master for shard in drill.shards]
    requests.mkdir()

    def serve():
        while not finished:
            for request in requests.iterdir():
                node = drill.deployment.find(*request.name.split(":"))
                node.terminate()
                nodes.start([node])
                if node in slow:
                    slow.clear()
                    time.sleep(5)
                request.unlink()
            time.sleep(0.05)

    server = spawn(serve)
    script = 'f=%s/$OURO_HOST:$OURO_PORT; touch "$f"; while [ -e "$f" ]; do sleep 0.1; done' % requests
    operate(drill, event, "roll", seed(drill), "--exec", script, "--settle", "0.2", "--since", int(time.time()))
    finished = True
    server.join()


def shared_settings(drill, event):
    number, revoked = next(NUMBERS), []
    changer = spawn(sharing.change_users, drill, "rotating%d" % number, revoked)
    secret = "rotated-secret-of-the-cluster-%d" % number
    operate(drill, event, "config", seed(drill), "set", "cluster-secret", secret)   # Only the first command meets the round's fault.
    drill.deployment.rotated_secret = "cluster-secret %s\n" % secret
    changer.join()
    operate(drill, event, "config", seed(drill), "set", "slowlog-max-len", 200 + number)
    operate(drill, event, "acl", seed(drill), "setuser", "reports%d" % number, "on", ">reports-password", "~*", "+@read")
    sharing.check_agreement(drill, revoked, "slowlog-max-len", 200 + number)


def settings(drill, event):
    if drill.deployment.layout.conditions.access == "secret":
        shared_settings(drill, event)
        return
    number = next(NUMBERS)
    operate(drill, event, "config", seed(drill), "set", "slowlog-max-len", 200 + number)
    operate(drill, event, "acl", seed(drill), "setuser", "reports%d" % number, "on", ">reports-password", "~*", "+@read")
    drill.deployment.changed_settings += "slowlog-max-len %d\nuser reports%d on >reports-password ~* +@read\n" % (200 + number, number)
    for node in drill.deployment.nodes:
        saved = node.config.read_text()
        if "slowlog-max-len %d" % (200 + number) not in saved or "user reports%d " % number not in saved:
            drill.fail("command", "%s has not saved the new directive and user." % node.name)
    require(drill, "config", seed(drill), "diff", "slowlog-max-len")
    require(drill, "acl", seed(drill), "diff")


def backup_and_restore(drill, event):
    """Deletes some keys after the backup. The final check of the data shows whether they were restored."""
    backups = []
    operate(drill, event, "backup", seed(drill), lambda: backups.append(WORK / ("backup-%d" % next(NUMBERS))) or backups[-1], repeat=False)
    require(drill, "backup", "--verify", backups[-1])
    checks.await_recovery(drill.deployment)
    ranges = drill.deployment.ranges()
    deleted = [owner(ranges, key).master.ask("DEL", key) for key in drill.fixed_data if key.startswith("fixed:19")]
    drill.counts["restored keys"] += deleted.count(1)
    operate(drill, event, "restore", backups[-1], seed(drill), "--match", "fixed:19*")


def import_server(drill, event):
    """Imports a standalone server on the operator's host. The final check of the data includes its keys."""
    deployment, number = drill.deployment, next(NUMBERS)
    data = {"imported:%d:%d" % (number, i): "value-%d" % i for i in range(200)}
    with open(LOGS / "source.log", "a") as log:
        source = subprocess.Popen([*deployment.operator_host.enter, deployment.build / "ouro-server", "--bind", "127.0.0.1", "--save", "",
                                   "--repl-diskless-sync-delay", "0"], cwd=WORK, stdout=log, stderr=log)
    fill = "env -u REDISCLI_AUTH redis-cli -e MSET " + " ".join(itertools.chain(*data.items()))
    if wait_until_none(lambda: tool.shell(deployment, fill, quiet=True).code, nodes.START_SECONDS):
        raise Failure("start", "The source of the import does not start.")
    selection = "--match", "imported:%d:*" % number
    mode = ["--cutover", "--verify", "--flush", "--no-undo"] if number % 2 else ["--keep-existing"]
    operate(drill, event, "import", "127.0.0.1:6379", seed(drill), *selection, *mode)
    drill.fixed_data.update((key, value.encode()) for key, value in data.items())
    source.kill()
    source.wait()
