# shellcheck shell=sh
# All databases and roles of the official image `postgres`. It also loads other plain output of pg_dumpall and pg_dump.
command -v psql >/dev/null || fail "the container has no psql: write a dump and a load command for this image"
user=$(setting POSTGRES_USER PATRONI_SUPERUSER_USERNAME)
password=$(setting POSTGRES_PASSWORD PGPASSWORD PATRONI_SUPERUSER_PASSWORD)
# postgres-primary.sh sets these: further commands for `annotate`, and the file that names the latest load.
edits='' turn=''
unset PGHOSTADDR PGSERVICE PGDATABASE PGTZ PGDATESTYLE
export PGUSER="${user:-postgres}" PGPASSWORD="$password" PGOPTIONS=

# These outrank the settings of the server, its databases and its roles.
fix_settings() {
    for fixed; do PGOPTIONS="$PGOPTIONS -c $fixed"; done
}
fix_settings client_min_messages=warning statement_timeout=0 lock_timeout=0 idle_in_transaction_session_timeout=0 \
    default_transaction_read_only=off 'default_transaction_isolation=read\ committed' exit_on_error=off \
    standard_conforming_strings=on array_nulls=on transform_null_equals=off quote_all_identifiers=off
# Any server reads these formats in the same way. A load keeps the server's own, with which it computes materialized views.
case $1 in *load) ;; *) fix_settings DateStyle=ISO,MDY TimeZone=UTC IntervalStyle=postgres ;; esac

# The image's temporary first server has no TCP address, and is never the container's first process.
is_ready() {
    # A single attempt must outlast a busy host.
    set -- -d template1 -t $((${limit:-1} ? 3 : 120))
    if { read -r pid && read -r _ && read -r _ && read -r port && read -r socket && read -r address; } \
        <"${PGDATA:-}/postmaster.pid"; then
        export PGPORT="$port" PGHOST="${socket:-127.0.0.1}"
        { [ -n "$address" ] || [ "$pid" = 1 ]; } && pg_isready "$@" >&2
    else
        pg_isready -h 127.0.0.1 "$@" >&2
    fi
}

sql() {
    [ -z "$turn" ] || [ "$(cat "$turn")" = $$ ] || fail "a later restore has begun"
    psql --no-psqlrc --no-password -qAt -v ON_ERROR_STOP=1 "$@"
}

in_each_database() {
    names=$(sql -c "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2 AND datname !~ '\\n'")
    printf '%s\n' "$names" | while IFS= read -r name; do
        printf '%s\n' "$1" | PGDATABASE=$name sql
    done
}

keep_line() {
    head="$head$line
"
}

# Reads up to the first database. It leaves out the drops of --clean, and the creation of the role that loads. The
# attributes of that role wait until the end, because an earlier password would lock the load out.
read_globals() {
    own=$(sql -c 'SELECT quote_ident(current_user)')
    section=
    while IFS= read -r line; do
        case $section:$line in
        :DROP\ *) continue ;;
        ':-- Roles') section=roles ;;
        "roles:CREATE ROLE $own;") section=own && continue ;;
        "own:ALTER ROLE $own WITH "*\;) section=rest attributes=$line && continue ;;
        esac
        keep_line
        case $line in '\connect '*) return ;; esac
    done
    fail "the dump contains no database: restore another backup"
}

# An extension's background workers connect to a database again at once, and its jobs would change half-loaded data. So
# other sessions can only read until the load ends. TimescaleDB has its own switch. Amounts of money read as in the dump.
pause_workers() {
    force=$(sql -c "SELECT ' WITH (FORCE)' WHERE current_setting('server_version_num')::int >= 130000")
    trap '(resume_workers) 2>/dev/null || :' EXIT
    sql -c 'ALTER ROLE ALL SET default_transaction_read_only = on; ALTER ROLE ALL SET timescaledb.restoring = on'
    monetary=$(printf %s "$head" | sed -n '1s/^-- lc_monetary = //p')
    [ -z "$monetary" ] || echo "ALTER ROLE ALL SET lc_monetary = :'monetary'" | sql -v monetary="$monetary" || :
}

# A worker that has connected meanwhile keeps those settings until it starts again.
resume_workers() {
    sql -d template1 -c 'ALTER ROLE ALL RESET default_transaction_read_only; ALTER ROLE ALL RESET timescaledb.restoring;
        ALTER ROLE ALL RESET lc_monetary' -c "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
        WHERE datid IS NOT NULL AND backend_type !~ '^(client backend|walsender|autovacuum)'" >/dev/null
}

# Removes what the image and its scripts have created, because the dump creates it again.
empty_server() {
    printf '%s\n' "
        UPDATE pg_database SET datistemplate = false WHERE datname <> 'template0';
        SELECT format('DROP DATABASE %I$force', datname) FROM pg_database WHERE datname !~ '^template[01]$' \\gexec
        CREATE DATABASE postgres TEMPLATE template0;
        \\connect postgres
        DROP DATABASE template1$force;
        CREATE DATABASE template1 TEMPLATE template0 IS_TEMPLATE true;
        REVOKE TEMPORARY ON DATABASE template1 FROM PUBLIC;
        SELECT format('DROP TABLESPACE %I', spcname) FROM pg_tablespace WHERE spcname !~ '^pg_' \\gexec
        SELECT 'DROP OWNED BY ' || names, 'DROP ROLE ' || names FROM (SELECT string_agg(quote_ident(rolname), ',') AS names
            FROM pg_roles WHERE rolname !~ '^pg_' AND rolname <> current_user) AS roles \\gexec" | sql
    PGDATABASE=postgres
}

# Reads up to the first object of pg_dump, and keeps only the settings: the rest are the drops of --clean.
read_settings() {
    while IFS= read -r line; do
        case $line in
        '-- Name: '* | '-- Data for Name: '*) keep_line && return ;;
        'SET '* | 'SELECT pg_catalog.set_config('* | '\restrict '*) keep_line ;;
        esac
    done
    fail "the dump is empty: restore another backup"
}

# Without --create, pg_dump does not name its database.
empty_database() {
    case $line in *'; Type: DATABASE; '*)
        line=${line#-- Name: }
        dropdb --no-password --if-exists ${force:+--force} -- "${line%%; Type: *}"
        return
        ;;
    esac
    database=$(setting POSTGRES_DB)
    only=$(sql -c "SELECT datname FROM pg_database WHERE NOT datistemplate AND datname <> 'postgres'")
    [ "$database" = "${only:-postgres}" ] || fail "this output of pg_dump does not name its database:" \
        "set POSTGRES_DB if the service has only that one, or pass a command with --load-with"
    echo "this output of pg_dump does not name its database: loading it into $database (POSTGRES_DB)" >&2
    # A dump of no schema has the owner, the grants and the settings of the database.
    definition=$(PGDATABASE=$database pg_dump --no-password --create --clean -n pg_catalog -N pg_catalog)
    printf '%s\n' "$definition" | sed "/^DROP DATABASE /s/;\$/$force;/" | sql >/dev/null
    PGDATABASE=$database
}

name_object="SELECT format('swarmlet-mark %s %s %s in database %s', mark, lower(kind),
    concat_ws('.', nullif(space, '-'), title), current_database()) FROM object"

# The dump empties the search path, but rows and indexes call functions whose bodies may need it.
open_path=", set_config('search_path', concat_ws(',', 'pg_catalog',
    (SELECT substr(setting, 13) FROM pg_db_role_setting, unnest(setconfig) AS setting WHERE setting ~ '^search_path='
        AND setrole IN (0, (SELECT oid FROM pg_roles WHERE rolname = owner))
        AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
        ORDER BY setrole DESC, setdatabase DESC LIMIT 1),
    quote_ident(space), quote_ident(owner), 'public',
    (SELECT string_agg(quote_ident(nspname), ',') FROM
        (SELECT nspname FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema)' ORDER BY oid LIMIT 100) AS others)), false)"

# Checks are off while rows load: the rows have passed them once, and a check may read a table that is still empty, or
# the clock. Dropping and adding them would lose their comments and their inheritance. An error ends the session, because
# psql would run the rows of a failed COPY as statements.
as_loader="SET exit_on_error = on; SET search_path = ''; BEGIN; SET LOCAL SESSION AUTHORIZATION DEFAULT"
begin_rows="$as_loader; UPDATE pg_class SET relchecks = 0 WHERE relchecks > 0;
    UPDATE pg_constraint SET contype = 'C' WHERE contype = 'c' AND greatest(conrelid, contypid) >= 16384; COMMIT"
end_rows="$as_loader; UPDATE pg_constraint SET contype = 'c' WHERE contype = 'C';
    UPDATE pg_class SET relchecks = checks FROM (SELECT conrelid, count(*) AS checks FROM pg_constraint WHERE contype = 'c'
        GROUP BY 1) AS counted WHERE pg_class.oid = conrelid; COMMIT; SET exit_on_error = off"

# Passes rows, function bodies and strings on unread. The hold space is `rows` between begin_rows and end_rows.
annotate() {
    closed="([^'\"]|'[^']*'|\"[^\"]*\")*"
    bodies=
    for tag in '' _ _X _XX _XXX _XXXX; do
        quote="[\$]${tag}[\$]"
        bodies="$bodies
            /^    AS $quote/ { /^    AS $quote.*$quote/b
                :body$tag
                n; /$quote/!b body$tag
                b
            }"
    done
    sed -E "/^COPY / {
            :row
            n; /^\\\\[.]\$/!b row
            b
        }
        $bodies
        $edits
        s/^(DROP DATABASE (IF EXISTS )?(postgres|template1));\$/\\1$force;/
        /^--/! { /^$closed'[^']*\$/!b
            :string
            n; /^[^']*'$closed\$/!b string
            b
        }
        s/^-- swarmlet: [A-Z_]+ [0-9]+\$/SELECT 'swarmlet-stamp &';/; t
        /^-- (Data for )?Name: .*; Type: .*; Schema: .*; Owner:|^-- PostgreSQL database (cluster )?dump complete\$/!b
        /^-- Data/ { x; /rows/! { s/.*/:begin_rows;/p; }; s/.*/rows/; x; }
        /^-- Data/! { x; /rows/ { s/.*/:end_rows;/p; }; s/.*//; x; }
        s/^$title complete\$/SELECT 'swarmlet-end';/
        s/^-- PostgreSQL .*/SELECT 'swarmlet-mark needed the next database';/
        /^-- /!b
        s/['\\\\]/&&/g; s/^-- Data for/needed/; s/^--/secondary/
        s/^([a-z]+) Name: (.*); Type: (.*); Schema: (.*); Owner: ?([^;]*).*/('\\1', E'\\2', E'\\3', E'\\4', E'\\5')/
        s/.*/SET search_path = ''; WITH object (mark, title, kind, space, owner) AS (VALUES &) :name_object;/
        /', E'(TABLE|TABLE DATA|INDEX|CONSTRAINT|CHECK CONSTRAINT|TRIGGER|MATERIALIZED VIEW DATA|(TABLE|INDEX) ATTACH)', /s/;\$/ :open_path;/"
}

password_command() {
    printf %s "psql -U $1 -d postgres -c '\\password'"
}

first_hash="SELECT coalesce(rolpassword, '') AS initial FROM pg_authid WHERE rolname = current_user \\gset"

# One session does it all, because the role may not be able to log in again. The image trusts local clients, so a login
# would not test the password: `fits` computes its hash (RFC 5802). `initial` is the hash that the image made of it.
settle_passwords() {
    if is_newer POSTGRES_PASSWORD "$PGUSER:$password"; then newer=true; else newer=false; fi
    {
        printf '%s\n' "SET search_path = ''; SET log_statement = none; SET log_min_error_statement = panic;
            SET log_min_duration_statement = -1; SET pg_stat_statements.track = none; BEGIN;
            \\set password \`printf %s \"\$PGPASSWORD\"\`
            $first_hash
            CREATE TEMPORARY TABLE present AS SELECT * FROM json_to_recordset(convert_from(decode('${present:-5b5d}', 'hex'),
                'UTF8')::json) AS roles (role name, hash text, expiry timestamptz);" "$attributes"
        cat <<'SQL'
CREATE FUNCTION pg_temp.pad(secret bytea, mask text) RETURNS bytea LANGUAGE sql AS
    $$ SELECT substr(varbit_send(('x' || encode(secret, 'hex'))::bit(512) # ('x' || repeat(mask, 64))::bit(512)), 5) $$;
CREATE FUNCTION pg_temp.fits(hash text, password text) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    part text[] := regexp_split_to_array(hash, '[$:]');
    secret bytea := convert_to(password, getdatabaseencoding());
    inside bytea; outside bytea; block bytea; total bit(256) := 0::bit(256);
BEGIN
    IF hash IS NULL OR hash !~ '^SCRAM' THEN RETURN coalesce(hash = 'md5' || md5(password || current_user), false); END IF;
    IF length(secret) > 64 THEN secret := sha256(secret); END IF;
    inside := pg_temp.pad(secret, '36'); outside := pg_temp.pad(secret, '5c'); block := decode(part[3], 'base64') || int4send(1);
    FOR round IN 1..part[2]::int LOOP
        block := sha256(outside || sha256(inside || block));
        total := total # ('x' || encode(block, 'hex'))::bit(256);
    END LOOP;
    secret := substr(varbit_send(total), 5);
    RETURN decode(part[5], 'base64') = sha256(pg_temp.pad(secret, '5c') || sha256(pg_temp.pad(secret, '36') || 'Server Key'::bytea));
EXCEPTION WHEN undefined_function THEN RETURN false;
END $$;
CREATE TEMPORARY TABLE own AS SELECT pg_temp.fits(coalesce(hash, rolpassword), :'password') AS was_set,
    :newer OR pg_temp.fits(coalesce(hash, rolpassword), :'password') AS is_set
    FROM pg_authid LEFT JOIN present ON role = rolname WHERE rolname = current_user AND :'initial' <> '' AND :'password' <> '';
UPDATE pg_authid SET rolpassword = hash, rolvaliduntil = expiry FROM present WHERE role = rolname;
-- A pooler may have a copy of the hash, so one that fits stays, unless this server expects another method.
UPDATE pg_authid SET rolvaliduntil = CASE WHEN rolvaliduntil > now() THEN rolvaliduntil END, rolpassword =
    CASE WHEN left(rolpassword, 3) = left(:'initial', 3) AND pg_temp.fits(rolpassword, :'password') THEN rolpassword ELSE :'initial' END
    FROM own WHERE rolname = current_user AND is_set;
SELECT CASE WHEN is_set THEN 'set' ELSE 'stale' END || ' POSTGRES_PASSWORD ' || current_user FROM own WHERE NOT was_set;
COMMIT;
SQL
    } | sql -v VERBOSITY=terse -v newer="$newer"
}

# Passes the head and the rest of the dump to psql, which also gets the arguments.
# shellcheck disable=SC2120 # postgres-primary.sh has some.
run_dump() {
    { printf '%s\n%s' "SELECT 'swarmlet-mark several a setting of the server';" "$head" && cat; } | annotate | {
        sql -v ON_ERROR_STOP=0 -v VERBOSITY=terse -v name_object="$name_object" -v open_path="$open_path" \
            -v begin_rows="$begin_rows" -v end_rows="$end_rows" "$@" -f - 2>&1 || echo "error: psql has ended with code $?"
    }
}

load() {
    read_present_passwords
    export PGDATABASE=template1 LC_ALL=C PGOPTIONS="$PGOPTIONS -c lc_messages=C"
    head='' attributes=''
    { read -r _ && read -r title; } || title=
    case $title in
    '-- PostgreSQL database cluster dump') read_globals; pause_workers; empty_server ;;
    '-- PostgreSQL database dump') read_settings; pause_workers; empty_database ;;
    *) fail "this is not plain output of pg_dumpall or pg_dump: pass a command that reads it with --load-with" ;;
    esac
    run_dump | {
        follow 1
        judge_failures
        resume_workers
        verdicts=$(settle_passwords)
        printf '%s\n' "$verdicts" | report_passwords
    }
}

# For postgres-preload.sh. It reads files, because a replay runs without them, and keeps one of them in `work`.
extension_settings() {
    for file in postgresql.conf postgresql.auto.conf "${work:-none}/postgresql.auto.conf"; do
        [ -r "${PGDATA:-}/$file" ] || continue
        LC_ALL=C sed -En 's/^[[:space:]]*((shared_preload_libraries|[a-z0-9_]+[.][a-z0-9_.]+)[[:space:]]*=[ -~]*)$/-- setting: \1/p' \
            "$PGDATA/$file"
    done
}

# Only with --clean does the dump have the settings and grants of the database `postgres`.
dump_all() {
    sql -d template1 -c "SELECT E'--\\n-- PostgreSQL database cluster dump\\n-- lc_monetary = ' || current_setting('lc_monetary')"
    extension_settings
    pg_dumpall --no-password --clean --if-exists
}

dump() {
    dump_all
    stamp POSTGRES_PASSWORD "$PGUSER:$password"
}

case $1 in replay-*) ;; *) await_server "$1" ;; esac
case $1 in
load) load ;;
dump) dump ;;
passwords)
    sql -d template1 -c "SELECT encode(convert_to(json_agg(roles)::text, 'UTF8'), 'hex') FROM
        (SELECT rolname AS role, rolpassword AS hash, rolvaliduntil AS expiry FROM pg_authid WHERE rolname !~ '^pg_') AS roles"
    ;;
esac
