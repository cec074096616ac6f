# Runs on a host as root, for `up`, `down`, `reboot` and `doctor`. Each line of the input is a task. The output of a
# task ends with a line "done CODE". When the connection breaks, the input ends, and so does this script.
#
# Login shells differ in how they read single quotes and backslashes, so this text has none.
#
# The arguments of a task are split on purpose, and the settings file exists only on hosts.
# shellcheck shell=sh disable=SC2086,SC1091

PATH="$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
export LC_ALL=C PATH
own=/usr/local/bin/swarmlet
# Commands are for the daemon of this host, even if its root user has saved another cluster.
unset SWARMLET_HOST
socket=$(sed -n "s/^SWARMLET_SOCKET=//p" /etc/swarmlet/swarmlet.env 2>/dev/null | tail -n 1)
SWARMLET_SOCKET=${socket:-${SWARMLET_SOCKET:-/run/swarmlet/swarmlet.sock}}
export SWARMLET_SOCKET
program=$(command -v swarmlet) || program=
copy=
# Held while the command of `reboot --run` runs.
lock=/run/swarmlet-reboot.lock

clean() {
    [ -z "$copy" ] || rm -f "$copy"
    copy=
}
trap clean EXIT
trap "exit 1" HUP INT TERM PIPE

facts() {
    echo "machine $(uname -s) $(uname -m)"
    # The third word is the address of this host.
    echo "connection $SSH_CONNECTION"
    [ ! -d /run/systemd/system ] || echo "systemd yes"
    ! command -v dockerd >/dev/null || echo "dockerd yes"
    echo "distribution $(distribution)"
    for units in /usr/lib/systemd/system /lib/systemd/system; do
        [ ! -e "$units/swarmlet.service" ] || echo "packaged yes"
    done
    [ -n "$program" ] || return 0
    echo "version $("$program" --version)"
    echo "sha256 $(sha256sum <"$program")"
    info
}

distribution() {
    (. /etc/os-release && echo "$ID ${VERSION_ID:-}") 2>/dev/null
}

# Runs a package manager, and repeats it for five minutes while another one holds a lock: a new cloud host installs
# packages at its first boot.
unlocked() {
    for _ in $(seq 60); do
        text=$(DEBIAN_FRONTEND=noninteractive "$@" 2>&1) && return
        echo "$text" | grep -Eq "Could not get lock|lock was locked|transaction lock" || break
        sleep 5
    done
    echo "cannot install Docker: $1: $(echo "$text" | grep . | tail -n 1)"
    return 1
}

# Installs Docker from the packages of the system, as install.sh does, and starts it.
engine() {
    command -v dockerd >/dev/null || case $(distribution) in
    amzn*) unlocked dnf install --assumeyes docker ;;
    *)
        unlocked apt-get --yes --quiet update || return
        # Some providers turn recommended packages off. Not every system has the last two.
        buildx=$(apt-cache pkgnames docker-buildx | grep -x docker-buildx) || buildx=
        client=$(apt-cache pkgnames docker-cli | grep -x docker-cli) || client=
        set -- docker.io apparmor ca-certificates ${buildx:+"$buildx"} ${client:+"$client"}
        unlocked apt-get --yes --quiet -o DPkg::Options::=--force-confold install "$@"
        ;;
    esac || return
    [ ! -d /run/systemd/system ] || systemctl --quiet enable --now docker
}

# Says nothing if no daemon runs.
info() {
    text=$("$program" info --format json 2>/dev/null) && echo "info $text"
    return 0
}

# Receives a program of this many bytes. It is not in /tmp, where hosts may forbid programs to run.
program() {
    mkdir -p "${own%/*}" && copy=$(mktemp "$own.up-XXXXXX") || return
    head -c "$1" >"$copy" && [ "$(wc -c <"$copy")" -eq "$1" ] || return
    chmod 755 "$copy" && program=$copy
}

# Checks the ports and the directory of the settings, if the host has some already.
doctor() {
    (
        set -a
        [ ! -r /etc/swarmlet/swarmlet.env ] || . /etc/swarmlet/swarmlet.env
        "$program" doctor --format json "$@"
    )
}

install() {
    "$program" install || return
    clean
    program=$own
}

# join TOKEN ARGUMENT...
join() {
    token=$1
    shift
    # Other users could read the token in the arguments of a program.
    echo "$token" | "$program" join --token-file /dev/stdin "$@"
}

# Removes what "install" and the node have written.
uninstall() {
    "$program" uninstall --purge --force || return
    rm -f "$own".up-*
}

# Whether a process has the lock of dpkg or rpm, as unattended-upgrades does.
installs_packages() {
    holders=$(sed -n "s/^.* WRITE  *//p" /proc/locks | cut -d " " -f 1 | sort -u)
    for holder in $holders; do
        readlink /proc/"$holder"/fd/* 2>/dev/null | grep -qE "/dpkg/lock(-frontend)?$|/[.]rpm[.]lock$" && return
    done
    return 1
}

boot() {
    # A login script may have left a line open.
    echo
    echo "boot-id $(cat /proc/sys/kernel/random/boot_id)"
    [ ! -e "$lock" ] || flock -n "$lock" true || echo "busy yes"
    ! installs_packages || echo "busy yes"
    echo "reboot-required $(reboot_required)"
    ! systemctl --quiet is-enabled swarmlet 2>/dev/null || echo "enabled yes"
    info
}

# Runs a command of the user. It writes to a file, so that a broken connection does not end a package manager halfway.
execute() {
    copy=$(mktemp) || return
    (
        DEBIAN_FRONTEND=noninteractive flock -o "$lock" sh -c "$(printf %b "$1")"
        status=$?
        # The tail of the Rust coreutils makes no last read when the process has ended.
        sleep 1
        exit "$status"
    ) >>"$copy" 2>&1 &
    child=$!
    tail -n +1 -f -s 0.2 --pid "$child" "$copy" | sed -u "s/^/output: /"
    wait "$child"
    status=$?
    clean
    echo
    echo "exit code $status"
    return "$status"
}

# Ends the boot with this ID, so a late or repeated order does nothing.
end_boot() {
    [ "$(cat /proc/sys/kernel/random/boot_id)" = "$1" ] || return 0
    # The shutdown may kill the command.
    flock -o -w 5 "$lock" reboot || [ $? -gt 128 ] || [ "$(systemctl is-system-running 2>/dev/null)" = stopping ]
}

while read -r task words; do
    # After a broken transfer, the rest of the program would be read as tasks.
    case $task in
    program) program "$words" || exit ;;
    *)
        case $task in
        facts) facts ;;
        info) info ;;
        version) "$program" --version ;;
        doctor) doctor $words ;;
        engine) engine ;;
        install) install ;;
        start) systemctl start swarmlet ;;
        init) "$program" init $words ;;
        join) join $words ;;
        leave) "$program" leave $words ;;
        uninstall) uninstall ;;
        boot) boot ;;
        execute) execute "$words" ;;
        reboot) end_boot "$words" ;;
        *) echo "unknown task $task" && false ;;
        esac 2>&1 </dev/null
        ;;
    esac
    code=$?
    echo
    echo "done $code"
done
