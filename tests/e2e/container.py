"""Runs tools/docker/entrypoint as it runs in the image, but without Docker. The root file system is an overlay on that of
the host, in a mount namespace of its own, with the server under test in /usr/local/bin."""

import os
import subprocess

from harness import ROOT

NAMES = "ouro-server redis-server redis-sentinel valkey-server valkey-sentinel"
SETUP = f"""set -e
top=$1 mounts=$2 server=$3
shift 3
mount -t tmpfs none "$top"
mkdir "$top/upper" "$top/work" "$top/root"
mount -t overlay -o "lowerdir=/,upperdir=$top/upper,workdir=$top/work" none "$top/root"
cd "$top/root"
mount -t proc none proc
mount --rbind /dev dev
rm -f $(printf 'usr/local/bin/%s ' {NAMES} entrypoint)
install {ROOT}/tools/docker/entrypoint usr/local/bin/
touch usr/local/bin/ouro-server
mount --bind "$server" usr/local/bin/ouro-server
for name in {NAMES}; do [ $name = ouro-server ] || ln -s ouro-server usr/local/bin/$name; done
printf %s "$mounts" | while IFS=: read -r from to mode; do
    if [ -d "$from" ]; then mkdir -p ".$to"; else mkdir -p ".${{to%/*}}" && touch ".$to"; fi
    mount --bind -o "$mode" "$from" ".$to"
done
exec chroot . env -C /data PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$@"
"""


def launcher(top, mounts):
    """Returns the start of a command line, which continues with the server's program and the command in the container.
    `top` is an empty directory, and `mounts` has tuples of a source, a target, and "ro" or "rw"."""
    table = "".join(f"{source}:{target}:{mode}\n" for source, target, mode in mounts)
    return ["unshare", "--mount", "sh", "-c", "umask 022\n" + SETUP, "container", str(top), table]


def is_possible(top):
    if os.geteuid() != 0:
        return False
    return subprocess.run([*launcher(top, [(top, "/data", "rw")]), "/bin/true", "ouro-server"], check=False).returncode == 0
