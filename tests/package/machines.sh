# Boots containers with systemd, and runs steps in them. It is sourced by a script that sets $root, and $work to a scratch directory.
# shellcheck shell=bash disable=SC2154

skip() { echo "skipped: $*"; exit 0; }

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

machine=
remove_machine() {
    [ -z "$machine" ] || docker rm -f -v "$machine" >/dev/null
    machine=
}

# build_image BASE STAGE TAG: builds a stage of the Dockerfile. The image stays in the engine for the next run.
build_image() {
    docker build -q --build-arg "BASE=$1" --target "$2" -t "$3" - <"$root/tests/package/Dockerfile" >"$work/image.log" 2>&1
}

explain_failed_image() {
    ! grep -qiE "temporary failure resolving|could not resolve|unable to connect to|failed to fetch" "$work/image.log" ||
        skip "the package archives cannot be reached"
    tail -40 "$work/image.log"
    fail "the image with systemd does not build"
}

wait_for_boot() {
    local state='' end=$((SECONDS + 120))
    until [[ $state == running || $state == degraded ]]; do
        [ $SECONDS -lt $end ] || fail "the container did not boot: $state"
        state=$(docker exec "$machine" systemctl is-system-running --wait 2>&1) || sleep 0.2
    done
}

# boot_machine [OPTION...] IMAGE: systemd needs SYS_ADMIN for the mounts that sandbox a unit, and SYS_PTRACE lets the steps see
# which program a service runs.
boot_machine() {
    machine=$(docker run -d --cap-add SYS_ADMIN --cap-add SYS_PTRACE --security-opt apparmor=unconfined \
        --tmpfs /run --tmpfs /run/lock "$@")
    wait_for_boot
}

# run_steps SCRIPT STEP...: runs the steps with a reboot between them, and then removes the machine.
run_steps() {
    local step begin=$SECONDS
    for step in "${@:2}"; do
        if [ "$step" != "$2" ]; then
            docker restart -t 120 "$machine" >/dev/null
            wait_for_boot
        fi
        timeout 300 docker exec "$machine" "$1" "$step" >"$work/log" 2>&1 && continue
        docker exec "$machine" journalctl --no-pager -n 60 || true
        tail -40 "$work/log"
        fail "step $step"
    done
    remove_machine
    echo "passed in $((SECONDS - begin)) s: ${*:2}"
}

# check_requirements TARBALL: checks the libraries and symbol versions that its programs need.
check_requirements() {
    local unpacked
    unpacked=$(mktemp -d -p "$work")
    tar -xf "$1" -C "$unpacked" --strip-components=1
    "$root/tools/install/check-portable" "$unpacked"/bin/ouro-{server,slots,lag,bench,check-rdb,check-aof}
    echo "${1##*/} needs only glibc 2.34 and OpenSSL 3.0"
}

# check_tarball TARBALL IMAGE: the machine sees no source tree and has no Python, so it gets each recipe as a file.
check_tarball() {
    local given
    given=$(mktemp -d -p "$work")
    chmod 755 "$given"
    cp "$1" "$root"/tests/package/{tarball-steps,common.sh} "$given"
    "$root/tests/examples.py" docs/install.md "Tarball" 3 >"$given/Tarball.3"
    "$root/tests/examples.py" docs/install.md "Tarball" 4 >"$given/Tarball.4"
    "$root/tests/examples.py" docs/install.md "Running as a service" 1 >"$given/Running as a service.1"
    "$root/tests/examples.py" README.md "Quick start" 2 >"$given/Quick start.2"
    "$root/tests/examples.py" README.md "Try a failover" 1 | sed 's|^\./tools/run|exec ouro-slots|' >"$given/Try a failover.1"
    "$root/tests/examples.py" README.md "Try a failover" 2 >"$given/Try a failover.2"
    boot_machine --network none -v "$given:/given:ro" -w /root "$2"
    run_steps /given/tarball-steps tarball_install tarball_upgrade tarball_gone
}
