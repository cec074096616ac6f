#!/bin/sh
# Installs swarmlet @VERSION@. `usage` below lists the options.
#
# The shell reads to the closing brace before it runs anything, so a truncated download has no effect.
{
set -eu

version=@VERSION@
address='@ADDRESS@'

usage() {
	cat <<END
usage: curl -fsSL $address/install.sh | sh -s -- [OPTION]...

On Debian, Ubuntu and Amazon Linux 2023, installs the package of swarmlet $version and starts its daemon.

  --docker       also install and start Docker, from the packages of the system
  --client       install no daemon, only the command line and the programs for "swarmlet up"
                 (for any Linux; the default on macOS)
  --prefix DIR   with --client: install in DIR/bin and DIR/lib [default: /usr/local]
END
}

fail() {
	echo "Error: $*" >&2
	exit 1
}

has() {
	command -v "$1" >/dev/null
}

as_root() {
	if [ "$(id -u)" = 0 ]; then
		"$@"
	else
		has sudo || fail "sudo is missing: run this script as root"
		sudo "$@"
	fi
}

read_options() {
	docker='' client='' prefix=''
	[ "$system" = linux ] || client=yes
	while [ $# -gt 0 ]; do
		case $1 in
		--docker) docker=yes ;;
		--client) client=yes ;;
		--prefix)
			[ -n "${2:-}" ] || fail "--prefix needs a directory"
			prefix=$2
			shift
			;;
		-h | --help) usage && exit ;;
		*) fail "unknown option '$1': expected --docker, --client or --prefix DIR" ;;
		esac
		shift
	done
	[ -z "$docker" ] || [ -z "$client" ] || fail "the command line does not need Docker: use --docker only on Linux hosts"
	[ -z "$prefix" ] || [ -n "$client" ] || fail "a package has fixed paths: use --prefix only with --client"
}

detect_platform() {
	case $(uname -s) in
	Linux) system=linux ;;
	Darwin) system=macos ;;
	*) fail "swarmlet does not support $(uname -s): use Linux or macOS" ;;
	esac
	case $(uname -m) in
	x86_64) processor=amd64 ;;
	aarch64 | arm64) processor=arm64 ;;
	*) fail "swarmlet does not support the processor $(uname -m): use amd64 or arm64" ;;
	esac
}

fetch() {
	curl -fsSL --retry 3 --connect-timeout 20 --speed-time 60 --proto-redir =https -o "$downloads/$1" "$address/$1" ||
		fail "cannot download $address/$1: check the connection, and try again"
}

sha256() {
	if has sha256sum; then sha256sum; else shasum -a 256; fi | cut -d ' ' -f 1
}

download() {
	echo "Downloading $1" >&2
	[ -e "$downloads/SHA256SUMS" ] || fetch SHA256SUMS
	fetch "$1"
	grep -Fqx "$(sha256 <"$downloads/$1")  $1" "$downloads/SHA256SUMS" ||
		fail "$address/$1 does not match SHA256SUMS, so nothing was installed: try again"
}

# Renames the file into place, so that an interruption leaves no partial program.
place() {
	"$as_owner" install -m 755 "$downloads/$1" "$2.new"
	"$as_owner" mv -f "$2.new" "$2"
}

install_client() {
	prefix=${prefix:-/usr/local}
	own=swarmlet-$version-$system-$processor
	# `swarmlet up` finds these programs by their names.
	set -- "swarmlet-$version-linux-amd64" "swarmlet-$version-linux-arm64"
	for name in "$@" "$own"; do
		[ -e "$downloads/$name" ] || download "$name"
	done
	bin=$prefix/bin lib=$prefix/lib/swarmlet
	as_owner=as_root
	if mkdir -p "$bin" "$lib" 2>/dev/null && [ -w "$bin" ] && [ -w "$lib" ]; then
		as_owner='env'
	fi
	"$as_owner" mkdir -p "$bin" "$lib"
	for name; do
		place "$name" "$lib/$name"
	done
	place "$own" "$bin/swarmlet"
	"$as_owner" find "$lib" -name 'swarmlet-*-linux-*' ! -name "swarmlet-$version-linux-*" -delete
	echo "Installed swarmlet $version as $bin/swarmlet. Next, run \`swarmlet up USER@HOST...\`."
}

# Runs a package manager, and repeats it for five minutes while another one holds a lock: a new cloud host
# installs packages at its first boot. rpm does not wait, and apt-get does not wait for the lock of its lists.
when_unlocked() {
	for _ in $(seq 60); do
		# The pipe hides the exit code.
		rm -f "$downloads/succeeded"
		{ as_root env LC_ALL=C "$@" && touch "$downloads/succeeded"; } 2>&1 | tee "$downloads/output" >&2
		[ ! -e "$downloads/succeeded" ] || return 0
		grep -Eq 'Could not get lock|lock was locked|transaction lock|Key import failed' "$downloads/output" || return 1
		echo "Another package manager is running: trying again in 5 seconds" >&2
		sleep 5
	done
	fail "another package manager still holds its lock: run this script again when it has finished"
}

apt_get() {
	when_unlocked DEBIAN_FRONTEND=noninteractive apt-get --yes --quiet -o DPkg::Options::=--force-confold "$@"
}

install_deb() {
	installed=$(dpkg-query --show --showformat '${db:Status-Status} ${Version}' swarmlet 2>/dev/null) || installed=
	if [ "$installed" != "installed $version-1" ]; then
		package=swarmlet_$version-1_$processor.deb
		download "$package"
		apt_get install "$downloads/$package"
	fi
	if [ -n "$docker" ] && ! has dockerd; then
		apt_get update
		# Ubuntu only suggests buildx, and Debian 12 has BuildKit without it.
		buildx=$(apt-cache pkgnames docker-buildx | grep -x docker-buildx) || buildx=
		# Debian only recommends these, and some providers turn recommended packages off.
		client=$(apt-cache pkgnames docker-cli | grep -x docker-cli) || client=
		apt_get install docker.io apparmor ca-certificates ${buildx:+"$buildx"} ${client:+"$client"}
	fi
}

install_rpm() {
	if ! rpm --query --quiet "swarmlet-$version-1"; then
		package=swarmlet-$version-1.$(uname -m).rpm
		download "$package"
		# Unlike dnf, rpm refuses to replace a newer version.
		when_unlocked rpm --upgrade "$downloads/$package"
	fi
	if [ -n "$docker" ] && ! has dockerd; then
		when_unlocked dnf install --assumeyes docker
	fi
}

install_host() {
	[ ! -e /usr/local/bin/swarmlet ] ||
		fail "/usr/local/bin/swarmlet would hide the program of the package: upgrade it with \`swarmlet up\` or --client, or remove it"
	# shellcheck source=/dev/null
	distribution=$(. /etc/os-release && echo "$ID ${VERSION_ID:-}")
	case $distribution in
	debian* | ubuntu*) install_deb ;;
	'amzn 2023') install_rpm ;;
	*) fail "there is no package for $distribution: use --client, and then run \`sudo swarmlet install\`" ;;
	esac
	if [ -n "$docker" ] && [ -d /run/systemd/system ]; then
		as_root systemctl --quiet enable --now docker
	fi
	has dockerd || echo "WARNING: Docker is not installed: run this script again with --docker" >&2
	echo "swarmlet $version is installed. Next, run \`sudo swarmlet init\` or \`sudo swarmlet join\`."
}

PATH=$PATH:/usr/sbin:/sbin
umask 022
detect_platform
read_options "$@"
downloads=$(mktemp -d)
trap 'rm -rf "$downloads"' EXIT
trap 'exit 1' HUP INT TERM
# apt-get reads a package as another user.
chmod 755 "$downloads"
if [ -n "$client" ]; then install_client; else install_host; fi </dev/null
}
