# Prepares a cross build for arm64 on an x86-64 Debian system. Sourced after lib.sh, not run.
# The arm64 libraries are unpacked into build-arm64/, so the system's own packages and architectures do not change.
# shellcheck shell=bash disable=SC2154 # lib.sh sets the variables.

arm64_sysroot=$root/build-arm64/sysroot
arm64_cross_file=$root/build-arm64/cross.ini
arm64_libraries=$arm64_sysroot/usr/lib/aarch64-linux-gnu

unpack_arm64_libraries() {
    local apt=$root/build-arm64/apt wanted package link
    local options=(-qq -o APT::Architecture=arm64 -o APT::Architectures=arm64 -o "Dir::State=$apt" -o "Dir::Cache=$apt"
        -o "Dir::State::status=$apt/status" -o "APT::Sandbox::User=$(id -un)" -o Acquire::Retries=3)
    mkdir -p "$apt"/{lists,archives}/partial "$arm64_sysroot/usr/lib"
    ln -sfn usr/lib "$arm64_sysroot/lib"
    : >"$apt/status"
    mapfile -t wanted < <(grep -o '[^ ]*-dev' <<<"$packages_build")
    apt-get "${options[@]}" update
    apt-get "${options[@]}" install -y --download-only --no-install-recommends "${wanted[@]}"
    for package in "$apt"/archives/*.deb; do
        dpkg-deb --fsys-tarfile "$package" | tar -x --keep-directory-symlink -C "$arm64_sysroot"
    done
    find "$arm64_libraries" -lname '/*' ! -lname "$arm64_sysroot/*" | while read -r link; do
        ln -sfn "$arm64_sysroot$(readlink "$link")" "$link"
    done
    rm -rf "$apt"
    echo "$packages_build" >"$root/build-arm64/unpacked"
}

# Unpacks the libraries if necessary, and writes $arm64_cross_file for Meson. It needs the packages in $packages_arm64.
prepare_arm64() {
    [ "$(cat "$root/build-arm64/unpacked" 2>/dev/null)" = "$packages_build" ] || unpack_arm64_libraries
    cat >"$arm64_cross_file" <<END
[binaries]
c = ['aarch64-linux-gnu-gcc', '--sysroot=$arm64_sysroot']
ar = 'aarch64-linux-gnu-ar'
strip = 'aarch64-linux-gnu-strip'
pkgconfig = 'pkg-config'
[properties]
sys_root = '$arm64_sysroot'
pkg_config_libdir = '$arm64_libraries/pkgconfig'
emulator = ['qemu-aarch64', '-L', '$arm64_sysroot']
[host_machine]
system = 'linux'
cpu_family = 'aarch64'
cpu = 'aarch64'
endian = 'little'
END
}
