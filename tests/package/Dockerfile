# Debian machines with systemd for the tests of this directory.
ARG BASE=debian:bookworm-slim

# This one has only what "Tarball" in docs/install.md asks for: no compiler, no Python and none of Ouro's other packages.
FROM ${BASE} AS bare
RUN apt-get update && \
    DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends systemd redis-tools && \
    rm -rf /var/lib/apt/lists/* /var/cache/apt/* /usr/sbin/policy-rc.d /etc/dpkg/dpkg.cfg.d/docker && \
    systemctl disable apt-daily.timer apt-daily-upgrade.timer && \
    systemctl mask getty.target
ENV container=docker
STOPSIGNAL SIGRTMIN+3
# The engine mounts the container's own control group read-only: at /sys/fs/cgroup with cgroup v2, below it with v1.
CMD group=/sys/fs/cgroup; [ ! -d $group/systemd ] || group=$group/systemd; \
    mount -o remount,bind,rw $group && exec /lib/systemd/systemd

# This one is for Debian 12. It has every package that `steps` needs, so that runs without a network. Debian's redis-server and
# sshd are installed but disabled.
FROM bare AS full
RUN apt-get update && \
    DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends adduser meson redis-server \
        liburing2 libjemalloc2 libxxhash0 libssl3 libdouble-conversion3 \
        openssh-server sudo procps curl openssl && \
    rm -rf /var/lib/apt/lists/* /var/cache/apt/* && \
    systemctl disable redis-server ssh
