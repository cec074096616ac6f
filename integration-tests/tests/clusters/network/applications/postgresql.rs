//! PostgreSQL with a streaming replica on another host.

use anyhow::{Result, ensure};
use swarmlet_integration_tests::wait_until;

use crate::{
    cluster::{Cluster, LATER, script},
    network::members,
};

const SERVICES: &str = r#"
s service create --name db --constraint node.hostname==host1 --user postgres \
    --mount type=volume,source=db,target=/var/lib/postgresql --env PGDATA=/var/lib/postgresql/main \
    postgres sh -c '
      [ -e $PGDATA ] || { initdb && echo "host all,replication all samenet trust" >>$PGDATA/pg_hba.conf; }
      exec postgres -h "*" -k ""'
s service create --name db-replica --constraint node.hostname==host2 --user postgres \
    --mount type=volume,source=db-replica,target=/var/lib/postgresql --env PGDATA=/var/lib/postgresql/main \
    postgres sh -c '
      [ -e $PGDATA ] || until pg_basebackup -h db -D $PGDATA -R; do sleep 1; done
      exec postgres -h "*" -k ""'
"#;

/// Runs a statement in the container of a service.
pub(super) fn query(cluster: &Cluster, service: &str, statement: &str) -> Result<String> {
    let psql = [
        "exec",
        service,
        "psql",
        "-h",
        "localhost",
        "-Atc",
        statement,
    ];
    Ok(cluster.swarmlet(&psql)?.trim().to_owned())
}

/// Rows appear on the replica, which the server sees under the replica's own address.
pub(super) fn is_replicated(cluster: &Cluster) -> Result<()> {
    // The code 2 of `pg_isready` means that PostgreSQL does not listen.
    let waiter =
        "until busybox nc db 5432 </dev/null; do sleep 0.2; done; pg_isready -h db; echo code $?";
    let create = "service create --detach --name waiter --mode replicated-job postgres sh -c";
    cluster.swarmlet(&Vec::from_iter(create.split(' ').chain([waiter])))?;
    script(&cluster.hosts[0], SERVICES)?;
    let said = wait_until(LATER, "the end of the wait for the port", || {
        let said = cluster.swarmlet(&["service", "logs", "waiter"])?;
        Ok(said.contains("code").then_some(said))
    })?;
    ensure!(
        said.contains("code 0") || said.contains("code 1\n"),
        "{said}"
    );
    cluster.swarmlet(&["service", "rm", "waiter"])?;
    wait_until(LATER, "a database", || {
        query(cluster, "db", "CREATE TABLE words AS SELECT 'hello'").map(Some)
    })?;
    let found = wait_until(LATER, "a row on the replica", || {
        query(cluster, "db-replica", "TABLE words").map(Some)
    })?;
    ensure!(found == "hello", "{found}");
    let sources = query(cluster, "db", "SELECT client_addr FROM pg_stat_replication")?;
    let (_, replica) = members(cluster, "default", "db-replica")?;
    ensure!(
        replica.len() == 1 && replica[0].address == sources,
        "the replica {replica:?} has the address {sources}"
    );
    Ok(())
}
