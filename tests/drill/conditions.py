"""The conditions under which the drill and the comparison run. Each value has a unique name, so a list of names describes a run."""

import collections

VALUES = {
    "access": ("password", "users", "tls", "secret"),
    "persistence": ("aof", "snapshots", "old-snapshots"),
    "size": ("small", "slow", "collections"),
    "boot": ("long-uptime", "short-uptime"),
    "network": ("loopback", "delay"),
    "mode": ("async", "strong", "default"),
}
SUBJECTS = {value: subject for subject, values in VALUES.items() for value in values}
UPTIME_SECONDS = {"long-uptime": 86400, "short-uptime": 10}
CLUSTER_SECRET = "secret-of-the-cluster"
# In the default mode, ouro-slots decides when it creates the cluster.
MODE_SETTINGS = {"async": {"strong": "no"}, "strong": {"strong": "yes"}, "default": {}}
RESUME_SECONDS = 30     # strong-resume-after of a cluster that is strong by default
RESUMED = "the shard resumes"   # in the log of a node that has continued although writes may be lost
BALLAST_KEYS = 5000     # for each shard, so that a slow save or load consists of many short steps


def parse(text):
    """Converts names, separated by commas or spaces, to a list. Raises ValueError for an unknown one."""
    names = text.replace(",", " ").split()
    if unknown := [name for name in names if name not in SUBJECTS]:
        raise ValueError("'%s' is not one of %s" % (unknown[0], ", ".join(SUBJECTS)))
    return names


def allowed_by(names):
    """Returns the possible values of each subject. A subject that none of the names belongs to can have any."""
    return {subject: [value for value in values if value in names] or list(values) for subject, values in VALUES.items()}


class Conditions(collections.namedtuple("Conditions", VALUES, defaults=[values[0] for values in VALUES.values()])):
    def __str__(self):
        return ",".join(self)

    def but(self, names):
        return self._replace(**{SUBJECTS[name]: name for name in names})

    @property
    def uptime(self):
        return UPTIME_SECONDS[self.boot]

    def settings(self, timeout_seconds, keys):
        """Returns the directives for the persistence, the size and the mode.

        With the size "slow", saving or loading this many keys and the ballast outlasts the caller's longest timeout and repl-timeout."""
        settings = {"appendonly": "yes"} if self.persistence == "aof" else {"appendonly": "no", "save": "3600 1 300 100 60 10000"}
        if self.size == "slow":
            delay_us = int((timeout_seconds + 2) * 1e6 / (keys + BALLAST_KEYS))
            settings.update({"key-load-delay": delay_us, "rdb-key-save-delay": delay_us, "loading-process-events-interval-bytes": 1024,
                             "repl-timeout": timeout_seconds, "repl-ping-replica-period": 1})
        return {**settings, **MODE_SETTINGS[self.mode]}

    def ballast(self, tag, collection_size=50000):
        """Yields the commands that give the shard with this hash tag its size."""
        if self.size == "slow":
            for first in range(0, BALLAST_KEYS, 500):
                yield ("MSET", *(word for i in range(first, first + 500) for word in ("ballast:%s:%d" % (tag, i), i)))
        if self.size == "collections":
            for first in range(0, collection_size, 5000):
                members = [b"%d" % i for i in range(first, first + 5000)]
                pairs = [word for member in members for word in (member, member)]
                yield from [("ZADD", "ballast:%s:zset" % tag, *pairs), ("HSET", "ballast:%s:hash" % tag, *pairs),
                            ("SADD", "ballast:%s:set" % tag, *members)]
