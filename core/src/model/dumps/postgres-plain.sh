# shellcheck shell=sh
# Follows prelude.sh. Runs an empty PostgreSQL server for a test restore, because Patroni starts none without etcd.
for directory in /usr/lib/postgresql/*/bin /usr/pgsql-*/bin; do others=$directory:${others:-}; done
initdb=$(PATH=$PATH:${others%:} && command -v initdb) || fail "the image has no initdb: add its directory to PATH"
user=$(setting POSTGRES_USER PATRONI_SUPERUSER_USERNAME)
export SWARMLET_PROGRAMS="${initdb%/*}" PGUSER="${user:-postgres}"

# shellcheck disable=SC2016 # The second shell expands them.
start='{ [ -e PG_VERSION ] || "$SWARMLET_PROGRAMS/initdb" --username "$PGUSER" --auth trust --encoding UTF8 --no-sync >/dev/null; } &&
    "$SWARMLET_PROGRAMS/pg_ctl" start -o "-h 0.0.0.0 -k $PGDATA -c fsync=off"'
mkdir -p "$PGDATA"
cd "$PGDATA" || exit
# It starts a second time after postgres-preload.sh.
rm -f postmaster.pid
if [ "$(id -u)" = 0 ]; then
    chown postgres . ..
    su -s /bin/sh -c "$start" postgres
else
    sh -c "$start"
fi
trap exit TERM
while [ -e postmaster.pid ]; do sleep 1; done
