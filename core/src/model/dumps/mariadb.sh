# shellcheck shell=sh
# All databases and accounts of the official image `mariadb`. It also loads other plain output of mariadb-dump.
command -v mariadb >/dev/null || fail "the container has no mariadb: write a dump and a load command for this image"
user=root
MYSQL_PWD=$(setting MARIADB_ROOT_PASSWORD MYSQL_ROOT_PASSWORD)
unknown=$(setting MARIADB_RANDOM_ROOT_PASSWORD MYSQL_RANDOM_ROOT_PASSWORD MARIADB_ROOT_PASSWORD_HASH)
advice="set MARIADB_ROOT_PASSWORD in place of a random or hashed password"
if [ -n "$unknown" ]; then
    user=$(setting MARIADB_USER MYSQL_USER)
    MYSQL_PWD=$(setting MARIADB_PASSWORD MYSQL_PASSWORD)
    [ -n "${user:+$MYSQL_PWD}" ] || fail "no password of the database is known: $advice"
fi
export MYSQL_PWD

client() {
    "$@" --protocol=socket --host=localhost --user="$user" --skip-ssl --skip-ssl-verify-server-cert \
        --default-character-set=utf8mb4 --max-allowed-packet=1G
}

sql() {
    client mariadb --batch --raw --skip-column-names --binary-mode --comments --skip-force --skip-reconnect "$@"
}

# The image's temporary first server has no network. Its own health check asks the same.
is_ready() {
    [ "$(sql -e 'SELECT @@skip_networking')" = 0 ]
}

# These accounts keep their new passwords, which are in the container's variables and in the new data directory.
own="(user IN ('healthcheck', 'mariadb.sys') OR (user = 'root' AND host = 'localhost'))"

# Prints the concatenation of `$1` for each other account.
each_account() {
    sql -e "SELECT CONCAT($1) FROM (SELECT IF(is_role = 'Y', 'ROLE ', 'USER ') AS kind, IF(is_role = 'Y', '', ' ACCOUNT LOCK') AS locked,
        CONCAT(QUOTE(user), IF(is_role = 'Y', '', CONCAT('@', QUOTE(host)))) AS name
        FROM mysql.user WHERE NOT $own AND user <> 'PUBLIC') AS accounts"
}

dump() {
    if [ "$user" = root ]; then
        echo '-- swarmlet: databases and accounts'
        client mariadb-dump --system=plugins,udfs,servers --insert-ignore
        # A view needs its definer, and a grant needs its view. Locked stand-ins therefore precede the real accounts.
        each_account "'CREATE ', kind, name, locked, '; GRANT SELECT, EXECUTE ON *.* TO ', name, ';'"
        drops=$(each_account "'DROP ', kind, 'IF EXISTS ', name, ';'")
    else
        foreign=$(sql information_schema -e "SELECT definer FROM (SELECT definer FROM views UNION SELECT definer FROM triggers
            UNION SELECT definer FROM routines UNION SELECT definer FROM events) AS d WHERE definer <> CURRENT_USER()")
        [ -z "$foreign" ] || fail "user $user could not load the views, triggers or routines of $foreign: $advice"
        echo "the dump has only the databases of user $user, and no accounts: $advice" >&2
        echo '-- swarmlet: databases'
    fi
    client mariadb-dump --all-databases --ignore-database=mysql --ignore-database=sys --single-transaction \
        --routines --events --hex-blob
    [ "$user" = root ] || return 0
    printf '%s\n' "$drops"
    # Unlike the tables of `mysql`, statements also load into a later version.
    client mariadb-dump --system=users --insert-ignore
}

# Prints the statements that precede the dump. They remove what the image and its scripts have created.
preparation() {
    while read -r line; do
        case $line in
        '-- swarmlet: databases'*)
            sql -e "SELECT CONCAT('DROP DATABASE \`', REPLACE(schema_name, '\`', '\`\`'), '\`;') FROM information_schema.schemata
                WHERE schema_name NOT RLIKE '^(mysql|sys|information_schema|performance_schema|#mysql50#.*)$'" || exit
            [ "$line" != '-- swarmlet: databases' ] || return 0
            [ "$user" = root ] || fail "only root can load the accounts of this dump: $advice"
            each_account "'DROP ', kind, name, ';'"
            return
            ;;
        # A dump of one database names it only here. If the server lacks it, the first table fails.
        '-- Host: '*' Database:'*)
            if sql --database="${line#* Database: }" -e 'DO 0' 2>/dev/null; then echo "USE \`${line#* Database: }\`;"; fi
            return
            ;;
        --* | /\**sandbox*) ;;
        *) break ;;
        esac
    done
    fail "this is not plain output of mariadb-dump: pass a command that reads it with --load-with"
}

load() {
    before=$(preparation)
    after=
    if [ "$user" = root ]; then
        # The statement for a row is larger than the row. Events must not run on half of the data.
        sql -e 'SET GLOBAL max_allowed_packet = 1073741824, GLOBAL log_bin_trust_function_creators = 1'
        [ "$(sql -e 'SELECT @@event_scheduler')" != ON ] || sql -e 'SET GLOBAL event_scheduler = OFF'
        before="CREATE TEMPORARY TABLE mysql.own AS SELECT * FROM mysql.global_priv WHERE $own; $before"
        after='REPLACE INTO mysql.global_priv SELECT * FROM mysql.own; FLUSH PRIVILEGES;'
    fi
    said=$({ printf '%s\n' 'SET foreign_key_checks = 0, max_statement_time = 0;' "$before" && cat &&
        printf '\n%s\n' "$after SELECT 'loaded';"; } | sql)
    [ "${said%loaded}" != "$said" ] || fail "the dump was not read to its end"
}

await_server "$1"
if [ "$1" = load ]; then load; else dump; fi
