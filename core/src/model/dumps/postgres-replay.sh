# shellcheck shell=sh disable=SC2154 # The manager sets the variables.
# Follows prelude.sh, as root in a container without a network. `unpack` reads a base, and `replay` reads its WAL.
#
# The server gets none of the base's settings, so it archives nothing, waits for no standby, and starts no background worker,
# such as those of subscriptions and scheduled jobs.
for directory in /usr/lib/postgresql/*/bin /usr/pgsql-*/bin; do PATH=$PATH:$directory; done

# tar stops reading at the end of the archive.
unpack() {
    mkdir -p "$1"
    tar -x -f - -C "$1"
    cat >/dev/null
}

setting_of_base() {
    LC_ALL=C pg_controldata | sed -n "s/^$1 setting: *//p"
}

configure() {
    prepared=$(setting_of_base max_prepared_xacts)
    rm -f standby.signal postmaster.pid postgresql.conf postgresql.auto.conf pg_hba.conf pg_ident.conf
    touch recovery.signal pg_ident.conf
    echo 'local all all trust' >pg_hba.conf
    printf '%s\n' "$settings" "listen_addresses = '127.0.0.1'" "unix_socket_directories = '${PGDATA%/*}'" \
        'hot_standby = off' 'max_worker_processes = 0' 'autovacuum = off' 'fsync = off' "lc_messages = 'C'" \
        "max_connections = $(setting_of_base max_connections)" \
        "max_locks_per_transaction = $(setting_of_base max_locks_per_xact)" \
        "max_prepared_transactions = $((prepared > max_prepared ? prepared : max_prepared))" \
        "restore_command = 'false'" "recovery_target_lsn = '$stop_start'" "recovery_target_timeline = '$timeline'" \
        'recovery_target_action = promote' >postgresql.conf
}

# pg_ctl returns when the replay begins. The file's last line says when it has ended.
replay() {
    cd "$PGDATA" || exit
    program=$(command -v pg_ctl) || fail "the image has no pg_ctl: add its directory to PATH"
    configure
    chown -R postgres ..
    chmod 700 .
    su -s /bin/sh -c "'$program' start --pgdata '$PGDATA' --log ../log --silent" postgres </dev/null >../start 2>&1 ||
        [ -e ../log ] || fail "cannot start PostgreSQL as the user postgres: $(tail -n 4 ../start)"
    while read -r pid 2>/dev/null <postmaster.pid && kill -0 "$pid" 2>/dev/null; do
        if grep '^ready' postmaster.pid >/dev/null; then return; fi
        sleep 1
    done
    fail "PostgreSQL has stopped: $(grep -E 'FATAL|PANIC|DETAIL|invalid|incorrect|signal' ../log | tail -n 4)"
}

case $1 in
unpack) unpack "$PGDATA" ;;
replay)
    unpack "$PGDATA/pg_wal"
    replay
    ;;
esac
