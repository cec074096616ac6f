//! A user tries every way to a second PostgreSQL on one directory, while a client writes.

use anyhow::Result;
use swarmlet_integration_tests::{Image, admission};

use crate::cluster::{Cluster, script};

const SCRIPT: &str = r#"
set -x
API=unix://$SWARMLET_SOCKET.docker
says() { text=$1; shift; "$@" >said 2>&1 && grep -q -- "$text" said || { cat said; exit 1; }; }
refused() { text=$1; shift; ! "$@" >said 2>&1 </dev/null && grep -q -- "$text" said || { cat said; exit 1; }; }
soon() { for _ in $(seq 200); do "$@" && return; sleep 0.3; done; return 1; }
query() { s exec "$1" psql -h /tmp -Atc "$2"; }
has_all_rows() {
    docker logs client 2>/dev/null | sort >acknowledged; test -s acknowledged
    query "$1" 'TABLE rows' | sort >stored; test -z "$(comm -23 acknowledged stored)"
}
writes() { test "$(docker logs client 2>/dev/null | wc -l)" -gt "$1"; }
goes_on() { soon writes $(($(docker logs client 2>/dev/null | wc -l) + 5)); }
deploy() { s stack deploy --resolve-image never -c compose.yaml -p shop "$@"; }

cat >compose.yaml <<'END'
services:
  db: &db
    image: programs
    user: postgres
    stop_signal: SIGINT
    environment: {PGDATA: /var/lib/postgresql/data, VERSION: "${VERSION:-1}"}
    command: [sh, -c, "[ -e $$PGDATA ] || { initdb --no-sync && echo host all all all trust >>$$PGDATA/pg_hba.conf; }; exec postgres -h '*' -k /tmp"]
    volumes: ["data:/var/lib/postgresql"]
    healthcheck: {test: "pg_isready -h /tmp", interval: 1s}
    ports: ["5432:5432"]
    deploy: {replicas: "${REPLICAS:-1}", update_config: {order: start-first, monitor: 1s}, rollback_config: {monitor: 1s}}
  backup:
    <<: *db
    command: [sh, -c, "while sleep 1; do pg_dump --version; done"]
    stop_signal: KILL
    healthcheck: {disable: true}
    ports: []
    deploy: {update_config: {monitor: 1s}}
volumes: {data: {}}
END
says 'stops the old task first' deploy
soon query shop_db 'CREATE TABLE rows (id int)'
docker run -d --name client --network host --user postgres programs sh -c \
    'i=0; while :; do i=$((i+1)); psql -h 127.0.0.1 -qAtc "INSERT INTO rows VALUES ($i) RETURNING id"; sleep 0.1; done'
goes_on

refused 'name: "shop_data-{{.Task.Slot}}"' s service scale shop_db=2; cat said
refused 'several servers' s service scale --dry-run shop_db=2
refused 'several servers' s service update --autoscale 1..3 shop_db
(export REPLICAS=2; refused 'several servers' deploy)
refused 'canary' s service update --update-canary 25% shop_db
refused 'second instance' s run shop_db
refused 'second database server' s run shop_db postgres
copy='--name copy --no-resolve-image --mount source=shop_data,target=/var/lib/postgresql programs postgres'
refused 'would both run PostgreSQL' s service create $copy
refused 'would both run PostgreSQL' docker -H "$API" service create --detach $copy
refused 'several servers' docker -H "$API" service scale --detach shop_db=2

export VERSION=2
# A plan with changes exits with 1.
refused 'stops the old task first' deploy --dry-run
says 'stops the old task first' deploy; goes_on
says 'stops the old task first' s service update --update-max-percent 200 --force shop_db; goes_on
has_all_rows shop_db
# Each server has started after the end of the one before it.
docker inspect --format '{{.State.StartedAt}} start
{{.State.FinishedAt}} end' $(docker ps -aq --filter name=shop_db) | grep -v ^0001 | sort | cut -d' ' -f2 >order
cat order; test "$(wc -l <order)" -ge 3; test -z "$(uniq -d order)"

# The advice of the refusal keeps the rows, and the way back runs one replica.
docker stop -t 0 client
s volume backup --yes shop_data saved
says 'data stays in volume shop_data' s service update --replicas 2 \
    --mount-add 'source=shop_data-{{.Task.Slot}},target=/var/lib/postgresql' shop_db
s volume restore --yes shop_data-1 saved; has_all_rows shop_db.1
says 'gets one replica' s service rollback shop_db
test "$(s service ls --filter name=shop_db --format '{{.Replicas}}')" = 1/1; has_all_rows shop_db

s service create --name forced --replicas 2 --no-resolve-image --stop-signal KILL --update-monitor 0s --allow-data-loss \
    --mount source=forced,target=/var/lib/mysql programs sleep 999
refused 'runs several servers' s doctor; cat said
s service scale forced=1; s doctor >said 2>&1 || true; test -z "$(grep 'several servers' said)"
"#;

#[test]
fn postgresql_gets_no_second_server_and_loses_no_row() -> Result<()> {
    admission::busy();
    let cluster = Cluster::of(1)?;
    cluster.hosts.import(&Image::programs()?)?;
    cluster.make_swarm(1)?;
    eprintln!("{}", script(&cluster.hosts[0], SCRIPT)?);
    Ok(())
}
