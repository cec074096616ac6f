# shellcheck shell=sh disable=SC2154,SC2034 # It shares variables with postgres.sh.
# Follows postgres.sh, for a server that Patroni runs. Its arguments are `primary-dump`, `replaced-dump` and `primary-load`.
#
# A load may end at any statement, and must leave a primary into which the next one can load. So Patroni's roles never
# change, all other roles are replaced in one transaction, and Patroni's database `postgres` always exists.
export PGDATABASE=postgres

check_primary() {
    is_standby=$(sql -c 'SELECT pg_is_in_recovery()')
    [ "$is_standby" = f ] || fail "this member is a standby: check x-primary, or try again after the failover"
}

check_replaceable() {
    obstacle=$(sql -c "SELECT 'upgrade to PostgreSQL 13 or later' WHERE current_setting('server_version_num')::int < 130000
        UNION ALL SELECT format('drop subscription %I', subname) FROM pg_subscription
        UNION ALL SELECT format('end prepared transaction %L', gid) FROM pg_prepared_xacts
        UNION ALL SELECT format('stop the reader of slot %I', slot_name) FROM pg_replication_slots
            WHERE active AND database IS NOT NULL LIMIT 1")
    [ -z "$obstacle" ] || fail "the present databases cannot be dropped: first $obstacle"
}

# A load continues after the daemon of its node has died. It loses its session here, and opens no further one.
end_earlier_load() {
    case ${PGHOST:-} in /*) turn=$PGHOST/swarmlet-load ;; *) turn=/tmp/swarmlet-load ;; esac
    echo $$ >"$turn"
    export PGAPPNAME=swarmlet-load
    while sleep 1; do
        ended=$(sql -c "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
            WHERE application_name = '$PGAPPNAME' AND pid <> pg_backend_pid()")
        [ "$ended" != 0 ] || break
    done
}

# Without its variable, a role is recognised by its privilege.
find_kept_roles() {
    rewinds="CASE :'rewind' WHEN '' THEN NOT rolsuper AND has_function_privilege(oid, 'pg_read_binary_file(text)', 'EXECUTE')
        ELSE rolname = :'rewind' END"
    set -- -v replication="${PATRONI_REPLICATION_USERNAME:-}" -v rewind="${PATRONI_REWIND_USERNAME:-}"
    kept=$(echo "SELECT ',' || string_agg(quote_ident(rolname), ',') || ',' FROM pg_roles WHERE oid = 10 OR rolname = current_user
        OR $rewinds OR CASE :'replication' WHEN '' THEN rolreplication AND NOT rolsuper ELSE rolname = :'replication' END" | sql "$@")
    grant_rewind=$(echo "SELECT 'GRANT EXECUTE ON FUNCTION pg_ls_dir(text, boolean, boolean), pg_stat_file(text, boolean),
        pg_read_binary_file(text), pg_read_binary_file(text, bigint, bigint, boolean) TO ' || string_agg(quote_ident(rolname), ',')
        FROM pg_roles WHERE $rewinds" | sql "$@")
}

# Reads up to the first database, and moves the definitions of roles from the head into `roles`.
read_roles() {
    section='' roles=''
    while IFS= read -r line; do
        case $section:$line in
        :DROP\ *) continue ;;
        ':-- Roles') section=roles ;;
        'roles:CREATE ROLE '*\;)
            IFS= read -r attributes
            role=${line#CREATE ROLE }
            case $kept in *",${role%;},"*) ;; *) roles="$roles $line $attributes" ;; esac
            continue
            ;;
        esac
        keep_line
        case $line in '\connect '*) return ;; esac
    done
    fail "the dump contains no database: restore another backup"
}

# Patroni reconnects at once. The commit waits for no standby, because its lock keeps Patroni from choosing another one.
swap="DO \$\$ BEGIN
    SET LOCAL synchronous_commit = local;
    FOR attempt IN 1..20 LOOP BEGIN
        PERFORM pg_stat_clear_snapshot();
        PERFORM pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = 'postgres';
        ALTER DATABASE postgres RENAME TO swarmlet_old;
        ALTER DATABASE swarmlet_new RENAME TO postgres;
        RETURN;
    EXCEPTION WHEN object_in_use THEN IF attempt = 20 THEN RAISE; END IF;
    END; END LOOP;
END \$\$; DROP DATABASE swarmlet_old WITH (FORCE)"

edits='/^DROP DATABASE (IF EXISTS )?postgres;$/d
    s/^CREATE DATABASE postgres (.*;)$/CREATE DATABASE swarmlet_new \1 :swap;/
    /^\\connect postgres$/ { p; s/.*/:grant_rewind;/; }'

empty_primary() {
    printf '%s\n' "
        UPDATE pg_database SET datistemplate = false WHERE datname <> 'template0';
        SELECT format('DROP DATABASE %I WITH (FORCE)', datname) FROM pg_database WHERE datname NOT IN ('template0', 'postgres') \\gexec
        CREATE DATABASE template1 TEMPLATE template0 IS_TEMPLATE true;
        REVOKE TEMPORARY ON DATABASE template1 FROM PUBLIC;
        CREATE DATABASE swarmlet_new TEMPLATE template0;
        \\connect swarmlet_new
        $grant_rewind;
        \\connect template1
        $swap;
        SELECT format('DROP TABLESPACE %I', spcname) FROM pg_tablespace WHERE spcname !~ '^pg_' \\gexec" | sql
}

# A role that exists keeps its password, which is the one that its clients have.
replace_roles() {
    printf '%s\n' "SET log_statement = none; SET log_min_error_statement = panic; SET log_min_duration_statement = -1; BEGIN;
        CREATE TEMPORARY TABLE present AS SELECT rolname AS role, rolpassword AS hash, rolvaliduntil AS expiry FROM pg_authid
            WHERE rolname !~ '^pg_' AND strpos(:'kept', ',' || quote_ident(rolname) || ',') = 0;
        SELECT 'DROP OWNED BY ' || names, 'DROP ROLE ' || names
            FROM (SELECT string_agg(quote_ident(role), ',') AS names FROM present) AS roles \\gexec
        $roles
        UPDATE pg_authid SET rolpassword = hash, rolvaliduntil = expiry FROM present WHERE role = rolname;
        COMMIT" | sql -v VERBOSITY=terse -v kept="$kept"
}

# With asynchronous replication, a failover right after the load could lead clients to a part of it.
await_standbys() {
    end=$(sql -c 'SELECT pg_current_wal_flush_lsn()')
    waited=0
    while :; do
        behind=$(sql -c "SELECT string_agg(application_name, ', ') FROM pg_stat_replication WHERE flush_lsn < '$end'
            AND NOT EXISTS (SELECT FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum') AND flush_lsn >= '$end')")
        [ -n "$behind" ] || return 0
        [ $((waited += 1)) -le 600 ] || fail "these standbys have not received the data after 600 s: $behind"
        sleep 1
    done
}

load_primary() {
    export LC_ALL=C PGOPTIONS="$PGOPTIONS -c lc_messages=C -c synchronous_commit=on"
    head=''
    read -r _ && read -r title
    end_earlier_load
    check_replaceable
    find_kept_roles
    read_roles
    pause_workers
    empty_primary
    replace_roles
    run_dump -v swap="$swap" -v grant_rewind="$grant_rewind" | {
        follow 1
        judge_failures
    }
    resume_workers
    trap - EXIT
    in_each_database "SELECT format('SELECT %s.timescaledb_post_restore()', extnamespace::regnamespace) FROM pg_extension
        WHERE extname = 'timescaledb' \\gexec" >/dev/null
    await_standbys
}

check_primary
case $1 in
primary-load) load_primary ;;
primary-dump) dump ;;
replaced-dump) check_replaceable; dump ;;
esac
check_primary
