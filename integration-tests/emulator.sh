# shellcheck shell=bash
# Functions for the scripts that make virtual machines from Debian's packages.
#
# DEBIAN_MIRROR names another source of packages than mmdebstrap's default.

PATH=$PATH:/usr/sbin:/sbin
keyring=/usr/share/keyrings/debian-archive-keyring.gpg

fail() {
    echo "$*" >&2
    exit 1
}

# require PROGRAM=PACKAGE...: checks this machine, and installs mmdebstrap and the missing programs.
require() {
    [ "$(uname -m)" = x86_64 ] || fail "the virtual machines run this machine's build of swarmlet: use an x86_64 machine"
    [ "$(id -u)" -eq 0 ] || fail "the virtual machines are made and started by root: run this as root"
    local pair missing=()
    for pair in mmdebstrap=mmdebstrap "$@"; do
        command -v "${pair%=*}" >/dev/null || missing+=("${pair#*=}")
    done
    [ -e $keyring ] || missing+=(debian-archive-keyring)
    if [ ${#missing[@]} -gt 0 ]; then
        command -v apt-get >/dev/null || fail "the virtual machines need: ${missing[*]} (Debian's package names)"
        apt-get update >&2
        DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends --no-remove "${missing[@]}" >&2
    fi
}

# The prefix of commands that run programs of a virtual machine, and mmdebstrap's options for its architecture.
on_target=()
for_target=()

# debian SUITE DIRECTORY VARIANT PACKAGE...
debian() {
    "${on_target[@]}" mmdebstrap "${for_target[@]}" --keyring=$keyring --variant="$3" --include="${*:4}" "$1" "$2" ${DEBIAN_MIRROR:+"$DEBIAN_MIRROR"} >&2
}

# unpack_emulator DIRECTORY [arm64]: makes the program DIRECTORY/qemu.
# QEMU is only unpacked: its packages conflict with other versions of qemu-utils, which apt would remove.
unpack_emulator() {
    local processor=x86_64 packages=(qemu-system-x86)
    [ "${2:-}" != arm64 ] || processor=aarch64 packages=(qemu-system-arm qemu-user)
    debian trixie "$1/emulator" extract "${packages[@]}"
    local libraries=$1/emulator/usr/lib/x86_64-linux-gnu
    cat >"$1/qemu" <<END
#!/bin/sh
export QEMU_MODULE_DIR=$libraries/qemu
exec $libraries/ld-linux-x86-64.so.2 --library-path $libraries $1/emulator/usr/bin/qemu-system-$processor \\
    -L $1/emulator/usr/share/qemu -L $1/emulator/usr/share/seabios "\$@"
END
    chmod 755 "$1/qemu"
    "$1/qemu" --version >&2
}

# emulate_arm64_programs DIRECTORY: makes `debian` install arm64 packages, whose scripts run in the emulator of DIRECTORY.
# The emulator is registered in a new user namespace, so the rest of this machine is not affected. That needs Linux 6.7.
# The caller ends the background job that holds the namespace.
emulate_arm64_programs() {
    unshare --user --mount sleep 3h >/dev/null &
    local holder=$!
    until [ "$(cat /proc/$holder/comm)" = sleep ]; do
        kill -0 $holder || fail "cannot create a user namespace"
        sleep 0.1
    done
    echo '0 0 65536' | tee /proc/$holder/{uid,gid}_map >/dev/null
    on_target=(nsenter --target "$holder" --user --mount)
    for_target=(--architectures=arm64 "--skip=check/qemu,check/canmount")
    mkdir "$1/binfmt"
    "${on_target[@]}" mount -t binfmt_misc none "$1/binfmt" || fail "the disk for arm64 needs Linux 6.7 with binfmt_misc"
    # ELF files for machine 0xb7. With the flag F, the emulator also runs after chroot.
    printf '%s\n' ":arm64:M:18:\\xb7\\x00::$1/emulator/usr/bin/qemu-aarch64:F" | "${on_target[@]}" tee "$1/binfmt/register" >/dev/null
}
