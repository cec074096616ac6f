//! The example `docs/examples/postgres-ha`, with real Patroni, etcd and PostgreSQL.

mod backups;
mod clients;
mod continuous;
pub(crate) mod database;
mod failover;
mod full_disk;
mod moving_in;
mod reboot;
mod repair;
mod soak;
mod upgrade;

const GUIDE: &str = include_str!("../../../docs/guides/postgres-ha.md");

/// The first block of commands in a section of the guide. The hosts have no registry to ask for digests.
pub(crate) fn guide(heading: &str) -> String {
    let (_, section) = GUIDE.split_once(&format!("## {heading}\n")).unwrap();
    let (_, block) = section.split_once("```sh\n").unwrap();
    block
        .split_once("```")
        .unwrap()
        .0
        .replace("stack deploy", "stack deploy --resolve-image never")
}
