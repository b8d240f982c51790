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


def acl(node, *words):
    return through_gateway(node, ADMIN, 4, "ACL", *words) in (b"OK", 1)


def rotate_application(drill, node, password):
    """Adds a password, moves the drill's own clients to it, and removes the old one. Returns the login that an OK has revoked."""
    old = drill.deployment.application
    if not acl(node, "SETUSER", old[0], ">" + password):
        return None
    drill.deployment.application = old[0], password
    drill.counts["application passwords"] += 1
    return old if acl(node, "SETUSER", old[0], "resetpass", ">" + password) else None


def add_and_revoke(node, user, password, deletes):
    revocation = ("DELUSER", user) if deletes else ("SETUSER", user, "resetpass", ">next-" + password)
    return (user, password) if acl(node, "SETUSER", user, "on", ">" + password, "~*", "+@read") and acl(node, *revocation) else None


def change_users(drill, user, revoked):
    """Rotates passwords and deletes a user through each gateway in turn. Collects the logins that an OK has revoked."""
    deployment, end = drill.deployment, now() + CHANGING_SECONDS
    for i, node in enumerate(itertools.cycle(deployment.nodes)):
        if now() > end:
            return
        password = "%s-password-%d" % (user, i)
        if login := add_and_revoke(node, user, password, i % 4 == 3) if i % 2 else rotate_application(drill, node, password):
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
    if wait_until_none(lambda: len(admitting(deployment, deployment.application, 10)) < len(deployment.nodes) or None, checks.RECOVERY_SECONDS):
        drill.fail("command", "Not all gateways accept the applications' new password.")
