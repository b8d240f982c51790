"""The event `settings` in a cluster with a secret, whose users and settings are shared."""

import contextlib
import itertools
import time

import checks
from base import now, wait_until_none
from nodes import ADMIN
from resp import Connection, Error

CHANGING_SECONDS = 6    # long enough to overlap the round's fault


def through_gateway(node, login, timeout, *command):
    try:
        with contextlib.closing(Connection(node.gateway, login, timeout)) as connection:
            return connection.call(*command)
    except OSError as error:
        return Error("UNREACHABLE %s" % error)


def admitting(deployment, login, timeout):
    """Returns the nodes whose gateways let this login read data."""
    return [node.name for node in deployment.nodes if through_gateway(node, login, timeout, "EXISTS", "rotation") == 0]


def change_users(drill, user):
    """Rotates a password and deletes a user through each gateway in turn. Returns the logins that an OK has revoked."""
    deployment, revoked, end = drill.deployment, [], now() + CHANGING_SECONDS
    for i, node in enumerate(itertools.cycle(deployment.nodes)):
        if now() > end:
            return revoked
        login = (user, "password-%d" % i)
        revocation = ("DELUSER", user) if i % 2 else ("SETUSER", user, "resetpass", ">next-%d" % i)
        if (through_gateway(node, ADMIN, 4, "ACL", "SETUSER", user, "on", ">" + login[1], "~*", "+@read") == b"OK"
                and through_gateway(node, ADMIN, 4, "ACL", *revocation) in (b"OK", 1)):
            revoked.append(login)
            drill.counts["revoked passwords"] += 1
            if names := admitting(deployment, login, 0.3):
                drill.fail("command", "%s accepts a password after its removal was acknowledged." % names[0])
        time.sleep(0.2)


def check_agreement(drill, revoked, directive, value):
    deployment = drill.deployment

    def difference():
        answers = {str((node.ask("ACL", "LIST"), node.ask("CONFIG", "GET", directive))) for node in deployment.nodes}
        return None if len(answers) == 1 and "b'%d'" % value in answers.pop() else "The nodes' users or settings differ."

    if complaint := wait_until_none(difference, checks.RECOVERY_SECONDS):
        drill.fail("command", complaint)
    if names := [name for login in revoked for name in admitting(deployment, login, 10)]:
        drill.fail("command", "A removed password has returned on %s." % names[0])
