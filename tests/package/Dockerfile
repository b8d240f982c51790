# A Debian 12 machine with systemd for tests/package/run. It has every package that the tests need, so they run without
# a network. Debian's redis-server and sshd are installed but disabled.
ARG BASE=debian:bookworm-slim
FROM ${BASE}
RUN apt-get update && \
    DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends systemd adduser meson redis-server \
        liburing2 libjemalloc2 libxxhash0 libnettle8 libssl3 libdouble-conversion3 \
        openssh-server sudo procps curl openssl && \
    rm -rf /var/lib/apt/lists/* /var/cache/apt/* /usr/sbin/policy-rc.d /etc/dpkg/dpkg.cfg.d/docker && \
    systemctl disable redis-server ssh apt-daily.timer apt-daily-upgrade.timer && \
    systemctl mask getty.target
ENV container=docker
STOPSIGNAL SIGRTMIN+3
# The engine mounts the container's own control group read-only: at /sys/fs/cgroup with cgroup v2, below it with v1.
CMD group=/sys/fs/cgroup; [ ! -d $group/systemd ] || group=$group/systemd; \
    mount -o remount,bind,rw $group && exec /lib/systemd/systemd
