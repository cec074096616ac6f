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
app=$(setting MARIADB_USER MYSQL_USER)
app_password=$app:$(setting MARIADB_PASSWORD MYSQL_PASSWORD MARIADB_PASSWORD_HASH)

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
    # One view whose table or function is gone would end the dump. The server lists no columns of such a view.
    invalid=$(sql information_schema -e "SELECT CONVERT(CONCAT(table_schema, '.', table_name) USING utf8mb4) COLLATE utf8mb4_bin
        FROM views WHERE table_schema NOT IN ('mysql', 'sys') EXCEPT SELECT CONCAT(table_schema, '.', table_name) FROM columns
        WHERE table_schema NOT IN ('mysql', 'sys')")
    set --
    while IFS= read -r view; do [ -z "$view" ] || set -- "$@" "--ignore-table=$view"; done <<VIEWS
$invalid
VIEWS
    [ -z "$invalid" ] || printf '%s\n' 'the dump lacks these invalid views; repair or drop them:' "$invalid" >&2
    client mariadb-dump --all-databases --ignore-database=mysql --ignore-database=sys --single-transaction \
        --routines --events --hex-blob "$@"
    [ "$user" = root ] || return 0
    printf '%s\n' "$drops"
    # Unlike the tables of `mysql`, statements also load into a later version.
    client mariadb-dump --system=users --insert-ignore
    stamp MARIADB_ROOT_PASSWORD "$MYSQL_PWD"
    stamp MARIADB_PASSWORD "$app_password"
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
            each_account "'DROP ', kind, name, ';'" || exit
            echo '-- with accounts'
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

quoted="\`([^\`]|\`\`)*\`"

# Rows have no line breaks, so none looks like a comment. Bodies of routines, triggers and events are between DELIMITERs.
# If an account cannot be created, its grants must not create it without a password.
annotate() {
    sed -E "/^([(]|INSERT )/b
        /^DELIMITER ;;\$/,/^DELIMITER ;\$/ {
            /^(.[*]![0-9]+ )?CREATE([*]. .[*]![0-9]+)? DEFINER=.* (TRIGGER|FUNCTION|PROCEDURE|EVENT|PACKAGE)( |\$)/!b
            h; s/^[^=]*=($quoted@?|\"[^\"]*\"@?)*([*]. .[*]![0-9]+)? +//; s/( BEFORE | AFTER | ON SCHEDULE |[(]).*//I
            s/['\\\\]/&&/g; s/.*/SELECT 'swarmlet-mark secondary &';;/; G; b
        }
        s/^(.[*]![0-9]+ SET @OLD_SQL_MODE=@@SQL_MODE, SQL_MODE='NO_AUTO_VALUE_ON_ZERO)'/\\1,NO_AUTO_CREATE_USER'/; t
        s/^-- swarmlet: [A-Z_]+ [0-9]+\$/SELECT 'swarmlet-stamp &';/; t
        s/^-- Dump completed.*/SELECT 'swarmlet-end';/; t
        h
        s/^-- Current Database: /needed database /; t mark
        s/^-- (Table structure|Sequence structure|Dumping data) for /needed /; t mark
        s/^-- (Temporary table|Final view) structure for /secondary /; t mark
        s/^-- Dumping (routines|events) for /several the \\1 of /; t mark
        s/^GRANT .* ON (PROCEDURE |FUNCTION )?${quoted}[.]$quoted TO /grant &/; t mark
        /^(.[*]M![0-9]+ )?(GRANT|INSTALL|SET (DEFAULT )?ROLE|CREATE (USER|ROLE|SERVER)) /!b
        s/^.[*]M![0-9]+ //; s/ (IDENTIFIED|FOREIGN DATA) .*|( [*].)?;.*//; s/^/several /
        :mark
        s/['\\\\]/&&/g; s/.*/SELECT 'swarmlet-mark &';/; G"
}

# A grant outlives its table, column or routine, but GRANT refuses those. It is given on a stand-in, and then renamed.
grant_stale() {
    part() { printf '%s\n' "$statement" | sed -E "s/^(GRANT .* ON )([A-Z]* ?)($quoted)[.]($quoted)( TO .*)/$1/"; }
    stand_in=swarmlet_stand_in.$(part '\5')
    columns=$(part '\1' | { grep -oE "$quoted" || :; } | sort -u | sed 's/$/ int,/')
    database=$(part '\3' | sed -E "s/^.|.\$//g; s/\`\`/\`/g; s/['\\\\]/&&/g")
    case $(part '\2') in
    PROCEDURE*) create="PROCEDURE $stand_in() DO 0" ;;
    FUNCTION*) create="FUNCTION $stand_in() RETURNS int RETURN 0" ;;
    *) create="TABLE $stand_in ($columns swarmlet_stand_in int)" ;;
    esac
    rename="SET db = '$database' WHERE db = 'swarmlet_stand_in'"
    printf '%s\n' "SET sql_mode = NO_AUTO_CREATE_USER; CREATE DATABASE swarmlet_stand_in; CREATE $create; $(part '\1\2swarmlet_stand_in.\5\7')
        UPDATE mysql.tables_priv $rename; UPDATE mysql.columns_priv $rename; UPDATE mysql.procs_priv $rename;" |
        sql 2>/dev/null || note_failure "${statement%;}" 'the server refuses it'
    sql -e 'FLUSH PRIVILEGES; DROP DATABASE IF EXISTS swarmlet_stand_in'
}

credentials="JSON_OBJECT('plugin', JSON_VALUE(priv, '\$.plugin'), 'authentication_string',
    JSON_VALUE(priv, '\$.authentication_string'), 'auth_or', JSON_EXTRACT(priv, '\$.auth_or'))"

# Prints rows for VALUES. The last one matches no account.
passwords() {
    rows=$(sql -e "SELECT CONCAT('(x''', HEX(user), ''', x''', HEX(host), ''', x''', HEX($credentials), '''),')
        FROM mysql.global_priv WHERE NOT $own AND JSON_VALUE(priv, '\$.is_role') IS NULL")
    printf '%s\n' "$rows" | tr -d '\n'
    echo "('', '-', '')"
}

password_command() {
    printf %s "mariadb -p -e \"SET PASSWORD FOR $1 = PASSWORD('NEW')\""
}

# The image has made the accounts in `$initial` from its variables, so their hashes stand for the variables.
settle_passwords() {
    newer=NULL
    if is_newer MARIADB_ROOT_PASSWORD "$MYSQL_PWD"; then newer="$newer, 'MARIADB_ROOT_PASSWORD'"; fi
    if is_newer MARIADB_PASSWORD "$app_password"; then newer="$newer, 'MARIADB_PASSWORD'"; fi
    account="CONCAT(QUOTE(user), '@', QUOTE(host))"
    printf '%s\n' "SET sql_mode = '';
        CREATE TEMPORARY TABLE present (user varchar(128), host varchar(255), secret text) COLLATE utf8mb4_bin;
        CREATE TEMPORARY TABLE initial LIKE present;
        INSERT INTO initial VALUES $initial; ${present:+INSERT INTO present VALUES $present;}
        CREATE TEMPORARY TABLE accounts AS SELECT user, host, CONVERT($credentials USING utf8mb4) COLLATE utf8mb4_bin AS dumped,
            present.secret AS earlier, present.secret AS wanted, initial.secret AS given,
            IF(user = 'root', 'MARIADB_ROOT_PASSWORD', 'MARIADB_PASSWORD') AS variable
            FROM global_priv LEFT JOIN present USING (user, host) LEFT JOIN initial USING (user, host) WHERE NOT $own;
        UPDATE accounts SET given = NULL WHERE user NOT IN ('root', x'$(printf %s "$app" | od -An -v -tx1 | tr -d ' \n')');
        UPDATE accounts SET wanted = COALESCE(IF(variable IN ($newer), given, NULL), wanted, dumped);
        UPDATE global_priv JOIN accounts USING (user, host) SET priv = JSON_MERGE_PATCH(priv, wanted) WHERE wanted <> dumped;
        FLUSH PRIVILEGES;
        SELECT CONCAT_WS(' ', IF(wanted = given, 'set', 'stale'), variable, $account) FROM accounts
            WHERE IF(wanted = given, given <> COALESCE(earlier, dumped),
                JSON_VALUE(wanted, '\$.plugin') = JSON_VALUE(given, '\$.plugin'));" |
        sql mysql
}

load() {
    read_present_passwords
    export LC_ALL=C
    before=$(preparation)
    # A dump with accounts consists of three. One more end follows the last statement.
    case $before in *'-- with accounts') expected=4 ;; *) expected=2 ;; esac
    after=
    if [ "$user" = root ]; then
        initial=$(passwords)
        # The statement for a row is larger than the row. Events must not run on half of the data.
        sql -e 'SET GLOBAL max_allowed_packet = 1073741824, GLOBAL log_bin_trust_function_creators = 1'
        [ "$(sql -e 'SELECT @@event_scheduler')" != ON ] || sql -e 'SET GLOBAL event_scheduler = OFF'
        before="CREATE TEMPORARY TABLE mysql.own AS SELECT * FROM mysql.global_priv WHERE $own; $before"
        after='REPLACE INTO mysql.global_priv SELECT * FROM mysql.own; FLUSH PRIVILEGES;'
    fi
    # The client's exit code says nothing after --force. Only the marks count.
    { printf '%s\n' 'SET foreign_key_checks = 0, check_constraint_checks = 0, max_statement_time = 0;' "$before" &&
        annotate && printf '\n%s\n' "SELECT 'swarmlet-mark needed the accounts'; $after SELECT 'swarmlet-end';"; } | {
        sql --force --unbuffered 2>&1 || :
    } | {
        follow "$expected"
        # shellcheck disable=SC2154 # `follow` in the prelude sets `grants`.
        while IFS= read -r statement; do [ -z "$statement" ] || grant_stale; done <<GRANTS
$grants
GRANTS
        judge_failures
        [ "$user" = root ] || exit 0
        verdicts=$(settle_passwords)
        printf '%s\n' "$verdicts" | report_passwords
    }
}

await_server "$1"
case $1 in load) load ;; dump) dump ;; passwords) passwords ;; esac
