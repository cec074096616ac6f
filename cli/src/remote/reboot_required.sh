# Prints yes, no or unknown. This text precedes host.sh, so it has no single quotes and no backslashes.
# shellcheck shell=sh

# The packages of Docker leave the old engine running, and write no marker.
runs_replaced_engine() {
    names=$(grep -lsxE "dockerd|containerd" /proc/[0-9]*/comm)
    for name in $names; do
        # Engines in containers have another network.
        [ "$(readlink "${name%/comm}/ns/net")" = "$(readlink /proc/self/ns/net)" ] || continue
        grep -sE "^[^ ]+ r.x. .* /.* [(]deleted[)]$" "${name%/comm}/maps" | grep -qv " /memfd:" && return
    done
    return 1
}

reboot_required() {
    # Debian writes its marker for a new kernel only if unattended-upgrades is installed.
    booted=$(sed -n "s/^btime //p" /proc/stat)
    kernels=$(find /boot -maxdepth 1 -type f -name "vmlinuz-*" ! -name "vmlinuz-$(uname -r)" -newerct "@$booted" 2>/dev/null)
    if [ -e /run/reboot-required ] || [ -n "$kernels" ] || runs_replaced_engine; then
        echo yes
    elif command -v dpkg >/dev/null; then
        echo no
    else
        # The exit code is 1 for errors, too.
        case $(LC_ALL=C timeout 20 dnf --disablerepo="*" needs-restarting --reboothint 2>/dev/null) in
        *"Reboot is required"*) echo yes ;;
        *"Reboot should not be necessary"*) echo no ;;
        *) echo unknown ;;
        esac
    fi
}
