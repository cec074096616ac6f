# shellcheck shell=sh
# Precedes the script of each named pair. Its argument is `dump` or `load`.
set -eu
# shellcheck disable=SC3040 # No script depends on it.
if (set -o pipefail) 2>/dev/null; then set -o pipefail; fi

fail() {
    printf '%s\n' "$*" >&2
    exit 1
}

# Prints the first of these variables that has a value, itself or in the file NAME_FILE.
setting() {
    for name; do
        eval "value=\${$name:-} file=\${${name}_FILE:-}"
        [ -n "$value" ] || [ -z "${file:-}" ] || value=$(cat "$file") || exit
        [ -z "$value" ] || break
    done
    printf %s "$value"
}

# Waits until `is_ready` succeeds. Before a load, the image first runs its scripts for a new database.
await_server() {
    if [ "$1" = load ]; then limit=600; else limit=60; fi
    waited=0
    until is_ready 2>/dev/null; do
        [ $((waited += 1)) -le $limit ] || is_ready || fail "the database is not ready after $limit s: see the log of its task"
        sleep 1
    done </dev/null
}
