"""Starts a run in its own network, mount and PID namespaces."""

import subprocess

# Everything that a run starts or mounts ends with its first process, and that process ends with this one.
NAMESPACES = ["setpriv", "--pdeathsig", "KILL", "unshare", "--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child"]
PROBE = ("mount -t tmpfs drill /run && truncate -s 8M /run/image && mkfs.ext4 -q /run/image && mount -o loop /run/image /mnt && "
         "ip netns add probe && ip link add probe type veth && ip tuntap add mode tun && nft add table ip probe && "
         "unshare --time --boottime=1000000000 grep -q '^[0-9]\\{10\\}' /proc/uptime")


def missing_namespaces():
    """Returns the failed probe if this machine cannot isolate a run, or None."""
    probe = subprocess.run([*NAMESPACES, "sh", "-c", PROBE], capture_output=True, text=True)
    return probe if probe.returncode else None
