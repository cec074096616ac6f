# shellcheck shell=sh disable=SC2154 # It shares variables with postgres.sh, and the manager sets others.
# Follows postgres.sh, for continuous backups. `core/src/data/wal/mod.rs` has the design.
#
# probe       prints where the WAL ends, for `Probe`
# describe    prints what a replay must know, and the unlogged tables
# base        prints a base, if the image can replay it
# settings    prints the configuration files as a tar archive
# Users may drop the database `postgres`. CREATE DATABASE waits 5 s for sessions in its template, and these are brief.
export PGDATABASE=template1 PGAPPNAME=swarmlet-backup
# The owner of a database must not choose which functions the superuser calls.
PGOPTIONS="$PGOPTIONS -c search_path=pg_catalog -c role=none -c standard_conforming_strings=on -c lock_timeout=0"
# A server refuses a setting that it does not know.
read -r major 2>/dev/null <"${PGDATA:-}/PG_VERSION" || major=0
[ "${major%.*}" -lt 14 ] || PGOPTIONS="$PGOPTIONS -c idle_session_timeout=0"
[ "${major%.*}" -lt 17 ] || PGOPTIONS="$PGOPTIONS -c transaction_timeout=0"
# Names of databases and paths stay the bytes that they are.
case $1 in probe | describe | base) export LC_ALL=C PGCLIENTENCODING=SQL_ASCII ;; esac

# The time comes before the position, so every commit that was acknowledged by then is before that position. With
# synchronous_commit=off, the WAL writer may need three rounds for one.
#
# An `obstacle` only pauses the archive. No replay could pass WAL that is `unsupported`. Before you admit a new version,
# compare its layout with `records.rs`.
print_position() {
    sql <<'SQL'
SELECT pg_is_in_recovery() AS is_standby, current_setting('server_version_num')::int / 10000 AS major \gset
SELECT :major NOT BETWEEN 13 AND 19 AS is_untested \gset
\if :is_standby
    \echo obstacle this server is a standby: mark the volume of its primary
    \quit
\elif :is_untested
    \echo unsupported it has version :major and they are tested only with PostgreSQL 13 to 19
    \quit
\endif
SELECT 'unsupported wal_level is minimal: set it to replica' WHERE current_setting('wal_level') = 'minimal'
UNION ALL SELECT 'unsupported WAL pages must have 8 kB' WHERE current_setting('wal_block_size') <> '8192'
UNION ALL SELECT format('unsupported tablespace %I is outside the base: drop it', spcname)
    FROM pg_tablespace WHERE spcname !~ '^pg_'
UNION ALL SELECT CASE source WHEN 'default' THEN 'keep' ELSE 'obstacle wal_keep_size is 0: remove that setting' END
    FROM pg_settings WHERE name = 'wal_keep_size' AND setting = '0';
SELECT floor(extract(epoch FROM clock_timestamp()) * 1000)::int8 AS asked_ms, pg_current_wal_insert_lsn() AS inserted \gset
SELECT pg_current_wal_flush_lsn() AS flushed, left(pg_walfile_name(pg_current_wal_flush_lsn()), 8) AS timeline \gset
SELECT 'complete ' || :asked_ms
    - CASE WHEN :'inserted'::pg_lsn - :'flushed' > 40 THEN 3 * setting::int ELSE 0 END FROM pg_settings WHERE name = 'wal_writer_delay'
UNION ALL SELECT 'read ' || ceil(extract(epoch FROM clock_timestamp()) * 1000)::int8
UNION ALL SELECT 'flushed ' || :'flushed'::pg_lsn - '0/0'
UNION ALL SELECT 'timeline ' || :'timeline'
UNION ALL SELECT 'system ' || system_identifier FROM pg_control_system()
UNION ALL SELECT 'segment ' || setting FROM pg_settings WHERE name = 'wal_segment_size'
UNION ALL SELECT 'directory ' || current_setting('data_directory') || '/pg_wal'
UNION ALL SELECT 'file ' || name FROM pg_ls_dir('pg_wal') AS name WHERE name ~ '^[0-9A-F]{24}$'
UNION ALL SELECT format('ancestor %s %s', line[1], line[2]::pg_lsn - '0/0') FROM
    regexp_matches(pg_read_file('pg_wal/' || :'timeline' || '.history', 0, 1 << 20, true), '^(\d+)\s+(\S+)', 'gn') AS line;
SQL
}

# The WAL must wait for the leader, but never fill the disk.
keep_wal() {
    free=$(df -Pk "$(printf '%s\n' "$position" | sed -n 's/^directory //p')/" | { read -r _ && read -r _ _ _ free _ && echo "$free"; })
    size=$((free / 10240))
    size=$((size > 1024 ? 1024 : size < 64 ? 64 : size))
    sql -c "ALTER SYSTEM SET wal_keep_size = '${size}MB'" -c 'SELECT pg_reload_conf()' >/dev/null ||
        fail "cannot change wal_keep_size: set it to ${size}MB yourself"
}

probe() {
    position=$(print_position)
    obstacle=$(printf '%s\n' "$position" | sed -n 's/^obstacle //p')
    [ -z "$obstacle" ] || fail "continuous backups do not work with this database: $obstacle"
    case $position in keep*) keep_wal ;; esac
    printf '%s\n' "$position"
    (cd "${PGDATA:-/nonexistent}" && print_changes) 2>/dev/null || :
}

# A physical restore writes it, for `Origin`.
origin_file=swarmlet.origin

# Prints the paths below the working directory that its configuration files name with the directive `$1`.
included() {
    sed -En "s|^[[:space:]]*$1[[:space:]=]+['\"]?([.]/)?([A-Za-z0-9_][A-Za-z0-9_./-]*).*|./\\2|p" ./*.conf | sort -u
}

# Runs a command with the configuration files below the working directory.
in_settings() {
    others=$({ included include && included include_if_exists; } 2>/dev/null | sed '/[.]conf$/d') || others=
    for file in ./*.conf ./*/*.conf $others; do [ ! -f "$file" ] || [ -h "$file" ] || set -- "$@" "$file"; done
    "$@"
}

# Prints what the WAL does not tell: the last restore, and the last change of the settings in milliseconds.
print_changes() {
    [ ! -e $origin_file ] || echo "origin $(cat $origin_file) $(sql -c \
        'SELECT ceil(extract(epoch FROM pg_postmaster_start_time()) * 1000)::int8')"
    command -v tar >/dev/null &&
        in_settings stat -c '%Z %z' ./*.d | sed -n 's/^\([0-9]*\) [^.]*\.\([0-9]\{3\}\).*/settings \1\2/p' | sort | tail -n 1
}

# A line break in a name would let its owner add lines of other kinds.
print_unlogged() {
    in_each_database "SELECT regexp_replace(format('unlogged %I.%s', current_database(), oid::regclass), '[[:cntrl:]]', '?', 'g')
        FROM pg_class WHERE relpersistence = 'u' AND relkind = 'r' ORDER BY 1 LIMIT 21"
}

usual_layout='its data in PGDATA, owned by postgres'

# What the files of a database depend on: the major version `$1`, the layout `$2`, the superuser `$3` and the C library.
print_platform() {
    printf 'platform %s\n' "version PostgreSQL $1" "layout $2" "user the superuser $3" \
        "libc $(getconf GNU_LIBC_VERSION 2>/dev/null || echo another C library than glibc)"
}

# The versions that the libraries report now, for the collations that initdb has found.
print_collations() {
    sql -c "SELECT format('platform collations collations of version %s (%s)', max(version) FILTER (WHERE collname = 'und-x-icu'),
        left(md5(string_agg(version, ',' ORDER BY oid)), 8))
        FROM pg_collation, pg_collation_actual_version(oid) AS version WHERE collprovider IN ('c', 'i') AND oid < 16384"
}

# Other settings could make a replay archive, wait or connect. These decide how its dump reads, and limit its memory.
describe() {
    sql -c "SELECT format('setting %s = %L', name, setting) FROM pg_settings
            WHERE name IN ('shared_preload_libraries', 'lc_monetary', 'password_encryption')
                OR CASE name WHEN 'shared_buffers' THEN setting::int < 16384 END
        UNION ALL SELECT 'user ' || current_user
        UNION ALL SELECT 'slot ' || slot_name FROM pg_replication_slots WHERE NOT temporary
        UNION ALL SELECT 'size ' || sum(pg_database_size(oid)) FROM pg_database"
    printf 'stamp %s\n' "$(stamp POSTGRES_PASSWORD "$PGUSER:$password")"
    owner=$(stat -c %U "${PGDATA:-}/postmaster.pid" 2>/dev/null) || owner=
    case $(id -u):$owner in 0:postgres | [1-9]*:?*) layout=$usual_layout ;; *) layout='another directory or owner' ;; esac
    print_platform "$(sql -c "SELECT current_setting('server_version_num')::int / 10000")" "$layout" "$PGUSER"
    print_collations || :
    print_unlogged
}

# Without WAL, pg_basebackup waits for the server's archive_command, for ever if that is stuck. `fetch` does not wait, but
# fails if the server has deleted WAL meanwhile. A server whose command is stuck deletes none.
wal_method() {
    [ "$(sql -c "SELECT pg_switch_wal() IS NULL WHERE current_setting('archive_mode') <> 'off'")" ] || { echo none && return; }
    for _ in 1 2 3 4 5 6 7 8 9 10; do
        sleep 1
        [ "$(sql -c "SELECT 1 FROM pg_ls_dir('pg_wal/archive_status') AS name WHERE name ~ 'ready$'")" ] || { echo none && return; }
    done
    echo fetch
}

# Only the image of a base can replay it, so a later image would come too late.
check_image() {
    for directory in /usr/lib/postgresql/*/bin /usr/pgsql-*/bin; do PATH=$PATH:$directory; done
    for program in pg_ctl pg_controldata pg_dumpall tar su chown chmod; do
        command -v "$program" >/dev/null || fail "a restore would need $program, which the image lacks: add it to the image"
    done
    grep '^postgres:' /etc/passwd >/dev/null || fail "a restore would need the user postgres, which the image lacks: add it to the image"
}

case $1 in
probe) probe ;;
describe) describe ;;
base)
    check_image
    pg_basebackup --no-password --pgdata - --format tar --wal-method "$(wal_method)" --checkpoint fast --no-manifest --label swarmlet
    ;;
settings) cd "$PGDATA" && in_settings tar -c -f - ;;
esac
