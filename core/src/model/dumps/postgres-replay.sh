# shellcheck shell=sh disable=SC2154,SC2034 # It shares variables with postgres.sh, and the manager sets others.
# Follows postgres-wal.sh, in a container without a network. The actions run in this order:
#
# replay-inspect    prints the platform (physical restore)
# replay-base       reads a base
# replay-settings   reads later configuration files
# replay-wal        reads the WAL, and returns when the server has replayed it
# replay-check      checks the result, and prints its collations and unlogged tables
# replay-dump       prints its dump, or for a physical restore:
# replay-passwords  reads the line of `passwords`, which may be empty
# replay-finish     stops the server, and leaves a directory that the service can start with
#
# The replay gets none of the base's settings, so it archives nothing, waits for no standby, and starts no background worker,
# such as those of subscriptions and scheduled jobs.
for directory in /usr/lib/postgresql/*/bin /usr/pgsql-*/bin; do PATH=$PATH:$directory; done
export PGUSER="$superuser"

# In PGDATA, because the container may be unable to write anywhere else.
work=swarmlet-replay

inspect() {
    case ${PGDATA:-}/ in "${mount%/}"/*) layout=$usual_layout ;; *) layout='PGDATA outside this volume' ;; esac
    print_platform "$(pg_ctl --version | sed 's/[^0-9]*\([0-9]*\).*/\1/')" "$layout" "${user:-postgres}"
}

# tar stops reading at the end of the archive.
unpack() {
    tar -x -f - -C "$1"
    cat >/dev/null
}

# The engine fills a new volume with the files of the image.
unpack_base() {
    mkdir -p "$PGDATA"
    cd -P "$PGDATA" || exit
    while read -r _ point _; do
        case $point in "$PWD"/*) fail "$point is a separate mount inside PGDATA: move it elsewhere, and restore again" ;; esac
    done </proc/mounts
    rm -rf ./* ./.[!.]*
    unpack .
}

# The archive has no empty directory.
unpack_settings() {
    cd "$PGDATA" || exit
    in_settings rm -f
    unpack .
    for directory in $(included include_dir); do mkdir -p "$directory"; done
}

setting_of_base() {
    LC_ALL=C pg_controldata | sed -n "s/^$1 setting: *//p"
}

# These options outrank any file. The archiver needs the first segment of the new timeline, and a server without
# track_commit_timestamp would delete those times.
write_options() {
    prepared=$(setting_of_base max_prepared_xacts)
    for option in listen_addresses=127.0.0.1 unix_socket_directories= max_worker_processes=0 autovacuum=off archive_mode=off \
        fsync=off huge_pages=off lc_messages=C logging_collector=off log_destination=stderr wal_level=replica wal_recycle=off \
        "wal_keep_size=$((4 * segment_mib))MB" "track_commit_timestamp=$(setting_of_base track_commit_timestamp)" \
        "max_prepared_transactions=$((prepared > max_prepared ? prepared : max_prepared))"; do
        printf ' -c %s' "$option"
    done >$work/options
}

configure() {
    mkdir -p $work
    write_options
    rm -f standby.signal postmaster.pid
    [ ! -e postgresql.auto.conf ] || mv postgresql.auto.conf $work
    touch recovery.signal $work/ident
    echo 'host all all 127.0.0.1/32 trust' >$work/hba
    printf '%s\n' "$settings" "hba_file = '$work/hba'" "ident_file = '$work/ident'" 'hot_standby = off' \
        "max_connections = $(setting_of_base max_connections)" \
        "max_locks_per_transaction = $(setting_of_base max_locks_per_xact)" \
        "restore_command = 'false'" "recovery_target_lsn = '$stop_start'" "recovery_target_timeline = '$timeline'" \
        'recovery_target_action = promote' >$work/settings
    # PostgreSQL takes the first timeline that has no history file.
    taken=2
    while [ $taken -le "$last_timeline" ]; do
        file=$(printf pg_wal/%08X.history $taken)
        [ -e "$file" ] || touch "$file"
        taken=$((taken + 1))
    done
}

control() {
    program=$(command -v pg_ctl) || fail "the image has no pg_ctl: add its directory to PATH"
    if [ "$(id -u)" = 0 ]; then set -- su -s /bin/sh -c "'$program' $1" postgres; else set -- sh -c "'$program' $1"; fi
    "$@" </dev/null >$work/control 2>&1
}

# pg_ctl returns when a replay begins. The last line of the file says when it has ended.
start() {
    rm -f $work/log
    [ "$(id -u)" != 0 ] || chown -R postgres: .
    chmod 700 .
    control "start -D . --log $work/log --silent -o '$(cat $work/options) $1'" || [ -e $work/log ] ||
        fail "cannot start PostgreSQL: $(tail -n 4 $work/control)"
    while read -r pid 2>/dev/null <postmaster.pid && kill -0 "$pid" 2>/dev/null; do
        if grep '^ready' postmaster.pid >/dev/null; then return; fi
        sleep 0.2 2>/dev/null || sleep 1
    done
    false
}

stop() {
    control 'stop -D . --mode fast --timeout 3600 --silent' || fail "cannot stop PostgreSQL: $(tail -n 4 $work/control)"
    LC_ALL=C pg_controldata | grep 'cluster state: *shut down$' >/dev/null || fail "PostgreSQL has crashed: $(last_errors)"
}

last_errors() {
    grep -E 'FATAL|PANIC|DETAIL|invalid|incorrect|signal|could not|syntax|unrecognized' $work/log |
        sed '/background workers can be registered/d' | tail -n 4
}

replay() {
    cd "$PGDATA" || exit
    unpack pg_wal
    configure
    start "-c config_file=$work/settings" || fail "PostgreSQL has stopped: $(last_errors)"
    for file in pg_wal/*.history; do [ -s "$file" ] || rm "$file"; done
}

# A prepared transaction would keep its locks for good. DROP DATABASE hides its database long before it commits.
check_replay() {
    [ "$(sql -c "SELECT pg_last_wal_replay_lsn() >= '$stop_end'")" = t ] || fail "the replay has ended before $stop_end"
    sql -c "UPDATE pg_database SET datconnlimit = -1
        WHERE datconnlimit = -2 AND pg_stat_file(format('base/%s/pg_filenode.map', oid), true) IS DISTINCT FROM NULL"
    in_each_database "SELECT format('ROLLBACK PREPARED %L', gid) FROM pg_prepared_xacts WHERE database = current_database() \\gexec"
    # Such a history would have forks that go backwards.
    sql -c "SELECT 'misfit that time is just after a failover' FROM regexp_matches(pg_read_file(format('pg_wal/%s.history',
        left(pg_walfile_name(pg_current_wal_insert_lsn()), 8))), '^\\d+\\s+(\\S+)', 'gn') AS line
        WHERE line[1]::pg_lsn > pg_last_wal_replay_lsn() LIMIT 1"
    in_each_database "SELECT format('misfit the image lacks extension %s', regexp_replace(extname, '[[:cntrl:]]', '?', 'g'))
        FROM pg_extension WHERE extname NOT IN (SELECT name FROM pg_available_extensions)"
    print_collations
    print_unlogged
}

# `settle_passwords` expects the hash that a new server would have. The present passwords outrank a changed variable.
keep_passwords() {
    read -r present
    stamps="$stamp;" attributes=
    [ -z "$present" ] || stamps=
    # A module such as passwordcheck may refuse the variable.
    first_hash="SAVEPOINT hash; \\set ON_ERROR_STOP 0
        ALTER ROLE CURRENT_USER PASSWORD :'password';
        SELECT coalesce(rolpassword, '') AS hash FROM pg_authid WHERE rolname = current_user \\gset first_
        \\if :{?first_hash} \\set initial :first_hash \\else \\set initial '' \\endif \\set ON_ERROR_STOP 1
        ROLLBACK TO hash;"
    verdicts=$(settle_passwords)
    printf '%s\n' "$verdicts" | report_passwords
}

# The publisher would not send the rows again that the restore has discarded.
disable_subscriptions() {
    enabled='FROM pg_subscription JOIN pg_database ON pg_database.oid = subdbid WHERE subenabled AND datname = current_database()'
    in_each_database "SELECT regexp_replace(format('warning Subscription %I of database %I is disabled, because it would miss rows.',
        subname, datname), '[[:cntrl:]]', '?', 'g') $enabled; SELECT format('ALTER SUBSCRIPTION %I DISABLE', subname) $enabled \\gexec"
}

# The settings of that time may name a library or a certificate that the service no longer has.
finish() {
    cd "$PGDATA" || exit
    disable_subscriptions
    sql -F ' ' -c "SELECT ('x' || left(pg_walfile_name(pg_current_wal_insert_lsn()), 8))::bit(32)::int8,
        pg_current_wal_insert_lsn() - '0/0', '$origin', floor(extract(epoch FROM now()) * 1000)::int8" >$work/origin
    stop
    mv $work/origin "$origin_file"
    [ ! -e $work/postgresql.auto.conf ] || mv $work/postgresql.auto.conf .
    # A standby is ahead of the restored data, and cannot confirm its commits.
    if [ -n "$(postgres -C synchronous_standby_names -D . 2>/dev/null)" ]; then
        echo "synchronous_standby_names = ''" >>postgresql.auto.conf
        echo "warning synchronous_standby_names is now empty: set it again when the standbys have a new copy of the data."
    fi
    [ -e postgresql.conf ] || trial="-c config_file=$work/settings"
    if start "${trial:-} -c shared_buffers=16MB"; then
        stop
    else
        printf '%s\n' "misfit PostgreSQL does not start with the settings of that time: $(last_errors | tr '\n' ' ')"
    fi
    rm -rf $work backup_label.old tablespace_map.old postmaster.opts
    echo finished
}

case $1 in replay-check | replay-dump | replay-passwords | replay-finish) await_server dump ;; esac
case $1 in
replay-inspect) inspect ;;
replay-base) unpack_base ;;
replay-settings) unpack_settings ;;
replay-wal) replay ;;
replay-check) check_replay ;;
replay-dump)
    dump_all
    printf '%s\n' "$stamp"
    ;;
replay-passwords) keep_passwords ;;
replay-finish) finish ;;
esac
