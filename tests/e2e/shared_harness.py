"""Clusters whose files come from a template, as with Ansible: each node has its own copy of an included file."""

import contextlib
import hashlib
import pathlib

from cluster import Cluster
from harness import Error, wait_until
from secret_harness import SecretNode, form_shards
from test_shared_table import change, kill, status, wait_current

TEMPLATE = {"maxmemory": "200mb", "hz": 12, "user app": "on >first ~* +@all"}


def render(lines):
    return "".join("%s %s\n" % line for line in lines.items() if line[1] is not None)


class TemplateNode(SecretNode):
    def __init__(self, lines=TEMPLATE, **options):
        super().__init__(password=None, lines=["cluster-voter yes", "include {dir}/template.conf"], **options)
        self.template = pathlib.Path(self.dir, "template.conf")
        self.write(lines)

    def write(self, lines):
        self.lines = dict(lines)
        self.template.write_text(render({**lines, "timeout": 0}))

    def edit(self, changes):
        self.write({**self.lines, **changes})

    def restart(self, changes=None):
        self.stop()
        if changes:
            self.edit(changes)
        self.start()
        wait_current(self)

    def passwords(self, user="app", candidates=("first", "second", "third", "fourth")):
        """Returns those that the user has, or None if there is no such user."""
        reply = self.cmd("ACL", "GETUSER", user)
        return reply and {word for word in candidates if hashlib.sha256(word.encode()).hexdigest().encode() in reply[3]}

    def entries(self):
        reply = self.cmd("CLUSTER", "SHARED", "ENTRIES")
        items = [{name.decode(): value for name, value in zip(item[::2], item[1::2])} for item in reply]
        return {item["name"].decode(): item for item in items}


def add_template_node(cluster, lines=TEMPLATE, **options):
    cluster.nodes.append(TemplateNode(lines, **options))
    return cluster.nodes[-1].start()


@contextlib.contextmanager
def template_cluster(nodes=3, lines=TEMPLATE, **options):
    with Cluster(0) as cluster:
        for _ in range(nodes):
            add_template_node(cluster, lines, **options)
        form_shards(cluster, 1)
        wait_until(lambda: all(int(node.cluster_info()["cluster_voters"]) >= min(nodes, 3) for node in cluster.nodes), 30)
        wait_current(*cluster.nodes)
        yield cluster
        for node in cluster.nodes:
            kill(node)


def share(node, *command):
    reply = node.cmd("CLUSTER", "SHARED", *command)
    assert not isinstance(reply, Error), reply


def settle(nodes):
    """Returns when every node has all that the others had, which a change of its own requires of a node."""
    for node in nodes:
        reply = change(node, "CONFIG", "SET", "slowlog-max-len", 100)
        assert reply == b"OK", reply
    wait_current(*nodes)


def wait_entries(nodes, count):
    wait_until(lambda: [status(node)["entries"] for node in nodes] == [count] * len(nodes), 30, what="%d entries remain" % count)
