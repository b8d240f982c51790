# Shared by tools/run, tools/test and tools/check: what must be installed, and how to build. Sourced, not run.
# shellcheck shell=bash

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)

say() { printf '==> %s\n' "$*"; }

# Debian packages by what they are for.
packages_build="gcc libc6-dev make meson ninja-build pkg-config python3 liburing-dev libjemalloc-dev libssl-dev
                liblua5.1-0-dev lua-cjson-dev lua-bitop-dev libxxhash-dev libdouble-conversion-dev"
packages_test="libcriterion-dev clang libclang-rt-dev clang-format redis-server redis-tools python3-redis python3-pytest
               python3-pytest-xdist golang-go libseccomp-dev openssl iproute2 procps ca-certificates curl restic
               libhiredis-dev haproxy iptables"
packages_test+=" nettle-dev" # Releases up to 0.5.0 need it, and tests/get-releases builds them.
packages_arm64= # the cross build
[ "$(uname -m)" != x86_64 ] || packages_arm64="gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user"
packages_drill="nftables e2fsprogs mount util-linux"
packages_chart="python3-yaml"
packages_page="chromium" # the tests of the web page
packages_applications="ruby-sidekiq python3-celery python3-rq python3-django-redis php-cli php-predis ruby-activesupport
    php-illuminate-cache php-illuminate-redis" # the tests of the gateway and the production guide
packages_lint="git clang-tidy shellcheck flake8 mypy ninja-build meson"
# dpkg-buildpackage requires build-essential, although Build-Depends never lists it.
packages_package="build-essential debhelper dpkg-dev fakeroot"
# debootstrap makes the base image when none can be pulled.
packages_compose="debootstrap jq"
docker compose version >/dev/null 2>&1 || packages_compose="$packages_compose docker-compose"

as_root() {
    if [ "$(id -u)" = 0 ]; then
        "$@"
    elif command -v sudo >/dev/null; then
        sudo "$@"
    else
        echo "This needs root (or sudo) to install packages: $*" >&2
        return 1
    fi
}

has_apt() { command -v apt-get >/dev/null && command -v dpkg-query >/dev/null; }

# ensure_packages NAME...: installs those that are missing; quick when none is. A build directory made before that is
# configured anew, since what depends on them was left out there. Without apt, Meson reports the missing libraries.
reconfigure=
ensure_packages() {
    local missing=() p
    has_apt || { say "this system has no apt, so nothing is installed; docs/install.md lists the requirements"; return 0; }
    for p in "$@"; do
        # A Go that is there already serves as well as Debian's.
        [ "$p" = golang-go ] && command -v go >/dev/null && continue
        dpkg-query -W -f='${Status}' "$p" 2>/dev/null | grep -q 'ok installed' || missing+=("$p")
    done
    [ ${#missing[@]} = 0 ] && return 0
    say "installing ${missing[*]}"
    reconfigure=--reconfigure
    as_root apt-get update -qq || return
    as_root env DEBIAN_FRONTEND=noninteractive RUNLEVEL=1 apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null ||
        return
    # Debian starts a redis-server of its own: it must not sit on our port.
    if printf '%s\n' "${missing[@]}" | grep -qx redis-server && command -v systemctl >/dev/null; then
        as_root systemctl disable --now redis-server >/dev/null 2>&1 || true
    fi
}

# configure_dir DIR [meson options]: configures the build directory if necessary.
configure_dir() {
    local dir=$1 log
    shift
    if [ ! -f "$dir/build.ninja" ]; then
        log=$(meson setup "$dir" "$root" "$@") || { echo "$log" >&2; return 1; }
    elif [ -n "$reconfigure" ]; then
        meson setup --reconfigure "$dir" "$root" >/dev/null
    fi
}

# build_targets DIR [TARGET...]: builds the targets, or everything, and prints the output only after a failure.
build_targets() { ninja -C "$@" >"$1/build.log" 2>&1 || { cat "$1/build.log" >&2; return 1; }; }

# build_dir DIR [meson options]
build_dir() { configure_dir "$@" && build_targets "$1"; }

# The debug build has the unit tests and the assertions of WITH_CHECKS. Its options favor a short compilation.
# It links over 200 programs, which gold does in half the time.
debug_options=(-Dtests=enabled -Db_lto=false -Ddebug=true -Dc_args=-g1)
fast_linker=$(! command -v ld.gold >/dev/null || echo -fuse-ld=gold)
configure_debug() { configure_dir "$root/build-debug" "${debug_options[@]}" -Doptimization=0 "-Dc_link_args=$fast_linker" --werror; }
