# shellcheck shell=sh
# Functions for the commands of a comparison, inside and outside of containers.

# Runs a command line. Prints it, with its result, as one line.
observe() {
    result=$(eval "$1" 2>&1 </dev/null) || result="failed: $result"
    printf 'seen %s => %s\n' "$1" "$(printf %s "$result" | tr '\n\t' '  ')"
}

# Repeats a command until it succeeds, for about a minute.
soon() {
    limit=$(($(date +%s) + 60))
    until attempt=$("$@" 2>&1); do
        [ "$(date +%s)" -lt $limit ] || { echo "$attempt"; return 1; }
        sleep 0.5
    done
    echo "$attempt"
}

# Succeeds if a command fails. Its message is left out, because it may contain an address.
fails() {
    ! "$@" >/dev/null 2>&1
}

# get HOST[:PORT]
get() {
    timeout 5 busybox wget -Y off -q -O - "http://$1/"
}
