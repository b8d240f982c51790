"""How servers, Sentinels, clients and tools log in under each value of the condition "access"."""

import pathlib

import manual
from conditions import CLUSTER_SECRET
from resp import CERTIFICATE, KEY, Connection

PASSWORD = "admin-password"
ADMIN = (PASSWORD,)
TLS_DIRECTIVES = {"port": "tls-port", "gateway-port": "gateway-tls-port"}


class Access:
    def __init__(self, kind, is_ouro, program):
        self.has_secret = kind == "secret" and b"cluster-secret\0" in pathlib.Path(program).read_bytes()
        self.has_users, self.tls, self.is_ouro = kind == "users", kind == "tls", is_ouro
        self.application = ("app", "app-password") if self.has_users else ADMIN

    def connect(self, address, timeout):
        """Connects as the application."""
        return Connection(address, self.application, timeout)

    def listeners(self, settings):
        """With TLS, the same ports accept only TLS."""
        if not self.tls:
            return settings
        settings = {TLS_DIRECTIVES.get(name, name): value for name, value in settings.items()}
        return {**settings, "port": 0, "tls-cert-file": CERTIFICATE, "tls-key-file": KEY, "tls-ca-cert-file": CERTIFICATE,
                "tls-replication": "yes", **({"tls-cluster": "yes"} if "cluster-enabled" in settings else {})}

    def server_lines(self, settings):
        """Each user gets only the permissions that the manual lists for its role."""
        if self.has_secret and "cluster-enabled" in settings:
            return ["requirepass " + PASSWORD, "cluster-secret " + CLUSTER_SECRET]
        if not self.has_users:
            return ["requirepass " + PASSWORD, "masterauth " + PASSWORD]
        role = "Cluster node with" if "gateway-port" in settings else "Cluster node (" if "cluster-enabled" in settings else "Replica"
        copy = [rule for rule in manual.permissions(role) if self.is_ouro or rule != "+cluster|balance"]
        return ["requirepass " + PASSWORD, "masteruser copy", "masterauth copy-password",
                "user app on >app-password ~* &* +@all -@dangerous", "user copy on >copy-password " + " ".join(copy),
                "user sentinel on >sentinel-password " + " ".join(manual.permissions("Sentinel ("))]

    def sentinel_lines(self, group):
        if not self.has_users:
            return ["sentinel auth-pass %s %s" % (group, PASSWORD)]
        return ["sentinel auth-user %s sentinel" % group, "sentinel auth-pass %s sentinel-password" % group]
