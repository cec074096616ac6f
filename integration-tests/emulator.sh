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

# debian SUITE DIRECTORY VARIANT PACKAGE...
debian() {
    mmdebstrap --keyring=$keyring --variant="$3" --include="${*:4}" "$1" "$2" ${DEBIAN_MIRROR:+"$DEBIAN_MIRROR"} >&2
}

# unpack_emulator DIRECTORY: makes the program DIRECTORY/qemu.
# QEMU is only unpacked: its packages conflict with other versions of qemu-utils, which apt would remove.
unpack_emulator() {
    debian trixie "$1/emulator" extract qemu-system-x86
    local libraries=$1/emulator/usr/lib/x86_64-linux-gnu
    cat >"$1/qemu" <<END
#!/bin/sh
export QEMU_MODULE_DIR=$libraries/qemu
exec $libraries/ld-linux-x86-64.so.2 --library-path $libraries $1/emulator/usr/bin/qemu-system-x86_64 \\
    -L $1/emulator/usr/share/qemu -L $1/emulator/usr/share/seabios "\$@"
END
    chmod 755 "$1/qemu"
    "$1/qemu" --version >&2
}
