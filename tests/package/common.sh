# What the steps of every installation method have in common. It is sourced inside a container, by a script that defines `recipe`.
# shellcheck shell=bash
export DEBIAN_FRONTEND=noninteractive
bin=/usr/bin etc=/etc/ouro

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

sudo() { "$@"; }
apt() { apt-get --yes "$@"; }

expect() { # TEXT COMMAND...
    local want=$1 got
    shift
    got=$("$@" 2>&1) || true
    [ "$got" = "$want" ] || fail "$*: got '$got', expected '$want'"
}

eventually() { # TEXT COMMAND...: waits until the output of the command contains the text.
    local end=$((SECONDS + 60))
    until [[ $("${@:2}" 2>&1) == *"$1"* ]]; do
        [ $SECONDS -lt $end ] || fail "${*:2}: no '$1'"
        sleep 0.1
    done
}

pid_of() { systemctl show --property=MainPID --value "$1"; }
program_of() { readlink "/proc/$(pid_of "$1")/exe"; } # ends in " (deleted)" if the process outlived an upgrade

# ---- a server, an instance and a Sentinel, installed by any method ----

units=(ouro-server ouro-server@7000 ouro-sentinel)

set_up_services() {
    recipe "Running as a service" 1
    for port in 6379 7000; do
        expect OK redis-cli -p $port SET port $port
        expect OK redis-cli -p $port CONFIG SET maxmemory 100mb
        expect OK redis-cli -p $port CONFIG REWRITE
    done
    redis-cli -p 26379 SENTINEL MYID >/root/sentinel-id
}

check_services() {
    for unit in "${units[@]}"; do
        expect active systemctl is-active "$unit"
        expect "$bin/ouro-server" program_of "$unit"
    done
    for port in 6379 7000; do
        expect $port redis-cli -p $port GET port
        expect $'maxmemory\n104857600' redis-cli -p $port CONFIG GET maxmemory
    done
    expect "$(cat /root/sentinel-id)" redis-cli -p 26379 SENTINEL MYID
}

check_no_services() {
    ! grep -qsx ouro-server /proc/[0-9]*/comm || fail "a server is still running"
    [ ! -e "$bin/ouro-server" ] || fail "the program is still installed"
}

check_files_are_kept() {
    for file in /var/lib/ouro/{,7000/}dump.rdb "$etc"/{ouro,7000,sentinel}.conf; do
        [ -s "$file" ] || fail "$file is gone"
    done
}

# systemd restarts a service that has crashed, and a step may ignore the failure of a command.
check_no_crashes() {
    local journal
    journalctl --sync
    journal=$(journalctl --no-pager --boot)
    ! grep -E 'BUG REPORT START|(ouro|redis)[^ ]*\.service: .*status=[0-9]+/(SEGV|BUS|FPE|ILL|ABRT|SYS)' <<<"$journal" ||
        fail "a service has crashed"
    [ ! -s "$OURO_CRASH_LOG" ] || fail "$(cat "$OURO_CRASH_LOG")"
}

export OURO_CRASH_LOG=/run/ouro-crashes
install -m 666 /dev/null $OURO_CRASH_LOG
