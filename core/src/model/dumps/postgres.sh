# shellcheck shell=sh
# All databases and roles of the official image `postgres`. It also loads other plain output of pg_dumpall and pg_dump.
command -v psql >/dev/null || fail "the container has no psql: write a dump and a load command for this image"
user=$(setting POSTGRES_USER)
password=$(setting POSTGRES_PASSWORD PGPASSWORD)
unset PGHOSTADDR PGSERVICE PGDATABASE
export PGUSER="${user:-postgres}" PGPASSWORD="$password"
export PGOPTIONS='-c client_min_messages=warning -c statement_timeout=0 -c default_transaction_read_only=off'

# The image's temporary first server has no TCP address, and is never the container's first process.
is_ready() {
    if { read -r pid && read -r _ && read -r _ && read -r port && read -r socket && read -r address; } \
        <"${PGDATA:-}/postmaster.pid"; then
        export PGPORT="$port" PGHOST="${socket:-127.0.0.1}"
        { [ -n "$address" ] || [ "$pid" = 1 ]; } && pg_isready -d template1 >&2
    else
        pg_isready -h 127.0.0.1 -d template1 >&2
    fi
}

sql() {
    psql --no-psqlrc --no-password -qAt -v ON_ERROR_STOP=1 "$@"
}

keep_line() {
    head="$head$line
"
}

# Reads up to the first database. It leaves out the drops of --clean, and the creation of the role that loads.
read_globals() {
    own=$(sql -c "SELECT format('CREATE ROLE %I;', current_user)")
    section=
    while IFS= read -r line; do
        case $section:$line in
        :DROP\ *) continue ;;
        ':-- Roles') section=roles ;;
        "roles:$own") section=rest && continue ;;
        esac
        keep_line
        case $line in '\connect '*) return ;; esac
    done
    fail "the dump contains no database: restore another backup"
}

# Removes what the image and its scripts have created, because the dump creates it again.
empty_server() {
    printf '%s\n' "
        UPDATE pg_database SET datistemplate = false WHERE datname <> 'template0';
        SELECT format('DROP DATABASE %I', datname) FROM pg_database WHERE datname !~ '^template[01]$' \\gexec
        CREATE DATABASE postgres TEMPLATE template0;
        \\connect postgres
        DROP DATABASE template1;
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
        '-- Name: '* | '-- Data for Name: '*) return ;;
        'SET '* | 'SELECT pg_catalog.set_config('* | '\restrict '*) keep_line ;;
        esac
    done
    fail "the dump is empty: restore another backup"
}

# Without --create, pg_dump does not name its database.
empty_database() {
    case $line in *'; Type: DATABASE; '*)
        line=${line#-- Name: }
        dropdb --no-password --if-exists -- "${line%%; Type: *}"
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
    printf '%s\n' "$definition" | sql >/dev/null
    PGDATABASE=$database
}

await_server "$1"
# Only with --clean does the dump have the settings and grants of the database `postgres`.
[ "$1" = load ] || exec pg_dumpall --no-password --clean --if-exists

export PGDATABASE=template1
head=
{ read -r _ && read -r title; } || title=
case $title in
'-- PostgreSQL database cluster dump') read_globals; empty_server ;;
'-- PostgreSQL database dump') read_settings; empty_database ;;
*) fail "this is not plain output of pg_dumpall or pg_dump: pass a command that reads it with --load-with" ;;
esac
# psql reads the rest itself, so no row passes through a filter.
{ printf %s "$head" | sql -f /dev/fd/3 -f - 3<&0 <&4 >/dev/null; } 4<&0
