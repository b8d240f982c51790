"""HAProxy in front of one shard, on the clients' host."""

import re
import subprocess

import manual
from access import PASSWORD
from base import LOGS, WORK, sh
from resp import CERTIFICATE, KEY

PROGRAM = "/usr/sbin/haproxy"
ADDRESS = ("127.0.0.1", 6379)
ROLE_CHECK = r"""option tcp-check
    tcp-check send AUTH\ %s\r\nINFO\ replication\r\n
    tcp-check expect string role:master""" % PASSWORD


def start(members, checks_role, tls):
    """Uses the manual's configuration. For servers without Ouro's HTTP port, `checks_role` replaces only the health check."""
    text = re.sub(r"(?m)^ *server .*\n", "", template := manual.haproxy())
    if checks_role:
        (pem := WORK / "haproxy.pem").write_bytes(CERTIFICATE.read_bytes() + KEY.read_bytes() if tls else b"")
        text = re.sub(r"option httpchk.*(\n *http-check .*)*", lambda _: ROLE_CHECK, text)
        text = re.sub(r" port \d+", " check-ssl verify none crt %s" % pem if tls else "", text)
    rest = re.search(r"(?m)^ *server \S+ %s(.*)" % re.escape(manual.EXAMPLE_IP), template)[1]
    text += "".join("    server %s %s%s\n" % (member.name, member.host.ip, rest) for member in members)
    (config := LOGS / "haproxy.cfg").write_text("global\n    nbthread 1\n    maxconn 200\n" + text)
    with open(LOGS / "haproxy.log", "a") as log:
        sh(PROGRAM, "-c", "-f", config)
        subprocess.Popen([PROGRAM, "-db", "-f", config], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
