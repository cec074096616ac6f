# shellcheck shell=sh
# Precedes the script of each named pair. Its argument is `dump`, `load`, or `passwords`, which prints the hashes of all
# accounts as one line.
#
#     dump -> `annotate` adds statements that print marks -> client -> `follow` reads marks and errors -> passwords
#
# A load continues after a secondary object has failed, so that it knows whether all rows can be loaded. It never
# succeeds after lost rows. `annotate` changes no row and no text in quotes.
#
# SWARMLET_SKIP_FAILED  accepts failed secondary objects. Otherwise they give the exit code 65.
# SWARMLET_PASSWORDS    says that the line of `passwords` from the replaced database precedes the dump.
# SWARMLET_SERVICE      is the service's name, for advice.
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
    case $1 in *load) limit=600 ;; *dump) limit=60 ;; *) limit=0 ;; esac
    waited=0
    until is_ready 2>/dev/null; do
        [ $((waited += 1)) -le $limit ] || is_ready || fail "the database is not ready after $limit s: see the log of its task"
        sleep 1
    done </dev/null
}

# A dump ends with this comment for each variable with a password, so that a load can tell whether the variable has
# changed. 16 bits are too few to confirm a guessed password. An image without cksum writes no stamps.
stamp() {
    command -v cksum >/dev/null || return 0
    sum=$(printf %s "$2" | cksum)
    echo "-- swarmlet: $1 $((${sum%% *} % 65521))"
}

# Whether variable `$1` with the value `$2` outranks the password of its account. An image reads the variable only once,
# so one that has not changed since the dump may be stale. For a dump without a stamp, the replaced database decides.
is_newer() {
    command -v cksum >/dev/null || stamps=
    case $stamps in
    *"$(stamp "$1" "$2");"*) false ;;
    *" $1 "*) true ;;
    *) [ -z "$present" ] ;;
    esac
}

read_present_passwords() {
    present=
    [ -z "${SWARMLET_PASSWORDS:-}" ] || read -r present
}

# Notes the failure of secondary object `$1`. The node keeps only the end of the messages, so the list is bounded.
note_failure() {
    if [ ${#failed} -lt 400 ]; then
        failed="${failed:+$failed; }$(printf '%.160s (%.160s)' "$1" "${2# }")"
    elif [ ${#failed} -lt 2800 ]; then
        failed="$failed; $(printf %.160s "$1")"
    else
        unlisted=$((unlisted + 1))
    fi
}

# Reads the client's output. A complete dump has `$1` marks of an end. Other marks say what the next errors mean:
# `needed` is fatal, `secondary` is one object, `several` is one object for each error, and `grant` is tried again.
follow() {
    failed='' unlisted=0 stamps='' grants='' ends=0 mark=needed object='the dump'
    while IFS= read -r line; do
        case $line in psql:*:*': '*) line=${line#*: } ;; esac
        case $mark:$line in
        *:'swarmlet-end') ends=$((ends + 1)) mark=needed object='the dump' ;;
        "$mark:swarmlet-stamp "*) stamps="$stamps${line#* };" ;;
        "$mark:swarmlet-mark "*) line=${line#* } && mark=${line%% *} object=${line#* } ;;
        grant:ERROR\ *) grants=$(printf '%s\n%s' "$grants" "$object") ;;
        secondary:ERROR[:\ ]*) note_failure "$object" "${line#*: }" && mark=noted ;;
        several:ERROR[:\ ]*) note_failure "$object" "${line#*: }" ;;
        noted:ERROR[:\ ]*) ;;
        "$mark":ERROR[:\ ]* | "$mark":FATAL:* | "$mark":error:*)
            line=${line#*: }
            fail "${failed:+these objects failed first: $failed. }cannot load $object: $(printf %.400s "${line# }")"
            ;;
        "$mark":WARNING:*) printf '%s\n' "$line" >&2 ;;
        esac
    done
    [ "$ends" -ge "$1" ] || fail "the dump is incomplete, or was not read beyond $object: restore another backup"
}

judge_failures() {
    [ "$unlisted" = 0 ] || failed="$failed; and $unlisted more"
    [ -n "$failed" ] || return 0
    if [ -z "${SWARMLET_SKIP_FAILED:-}" ]; then
        printf '%s\n' "all rows can be loaded, but not these objects: $failed" >&2
        exit 65
    fi
    printf '%s\n' "all rows are loaded, but these objects were skipped: $failed." >&2
}

# Reads what `settle_passwords` prints: `set VARIABLE ACCOUNT` and `stale VARIABLE ACCOUNT`. Both can lock clients out.
report_passwords() {
    while read -r verdict rest; do
        variable=${rest%% *} account=${rest#* }
        how="\`swarmlet exec -it ${SWARMLET_SERVICE:-SERVICE} $(password_command "$account")\`"
        case $verdict in
        set) printf '%s\n' "database account $account has the password in $variable now, and had another one before." \
            "If its clients still use the earlier one, set that with $how." ;;
        stale) printf '%s\n' "the password in $variable does not work for $account, which was given another one." \
            "If its clients use the one in the variable, set that with $how." ;;
        esac
    done >&2
}
