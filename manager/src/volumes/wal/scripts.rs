//! Runs the scripts of continuous backups in a container, and reads their lines `KEY VALUE`.

use std::fmt::Write;
use std::time::Duration;

use swarmlet_core::model::{Dump, Task};
use swarmlet_core::wal::{InvalidProbe, Probe};
use swarmlet_proto::v1;
use swarmlet_proto::v1::volume_request::Kind;

use crate::volumes::Result;
use crate::volumes::node::{NodeLink, any_copy, program};

/// The limit of a query for which a user waits. One that waits for a lock must not leave its process behind.
pub(super) const QUERY_STALL: Duration = Duration::from_secs(20);

/// A prompt names this many tables.
const MAX_TABLES: usize = 20;

/// A container, and the connection to its node.
pub(super) struct Container {
    pub(super) node: NodeLink,
    pub(super) task_id: String,
}

impl Container {
    /// The container of a task that has a volume.
    pub(super) fn of(node: NodeLink, task: &Task, volume: &str) -> Self {
        Self {
            node,
            task_id: program(task, volume, "").task_id,
        }
    }

    /// Starts a script, whose output is the next body of the node.
    pub(super) async fn start(&mut self, command: String, stall: Duration) -> Result<()> {
        let stall_ms = u64::try_from(stall.as_millis()).unwrap_or(u64::MAX);
        let program = v1::VolumeProgram {
            task_id: self.task_id.clone(),
            command,
            stall_ms,
        };
        self.node.send(any_copy("", Kind::Dump(program))).await
    }

    /// The output of a short script.
    pub(super) async fn output(&mut self, command: String, stall: Duration) -> Result<String> {
        let output = self.bytes(command, stall).await?;
        Ok(String::from_utf8_lossy(&output).into_owned())
    }

    /// The same, if it is no text.
    pub(super) async fn bytes(&mut self, command: String, stall: Duration) -> Result<Vec<u8>> {
        self.start(command, stall).await?;
        self.node.short_output().await
    }

    pub(super) async fn probe(
        &mut self,
        stall: Duration,
    ) -> Result<std::result::Result<Probe, InvalidProbe>> {
        Ok(self.output(script("probe", ""), stall).await?.parse())
    }

    pub(super) async fn describe(&mut self, stall: Duration) -> Result<String> {
        self.output(script("describe", ""), stall).await
    }
}

/// An action of `postgres-wal.sh`, after some assignments.
pub(super) fn script(action: &str, variables: &str) -> String {
    format!("{variables}\nset -- {action}\n{}", Dump::WAL)
}

/// The assignments of these variables. Their values stay text.
pub(in crate::volumes) fn assignments(variables: &[(&str, &str)]) -> String {
    variables
        .iter()
        .fold(String::new(), |mut text, (name, value)| {
            let _infallible = write!(text, "{name}='{}' ", value.replace('\'', r"'\''"));
            text
        })
}

pub(super) fn values<'a>(output: &'a str, key: &'a str) -> impl Iterator<Item = &'a str> {
    output
        .lines()
        .filter_map(move |line| line.strip_prefix(key)?.strip_prefix(' '))
}

/// A sentence about the unlogged tables in some outputs, if they have any.
pub(super) fn unlogged_tables(outputs: &[&str]) -> Option<String> {
    listed(outputs, "unlogged")
        .map(|names| format!("These unlogged tables come back empty: {names}."))
}

/// A warning that names the replication slots, which are neither in a base nor in the WAL.
pub(super) fn lost_slots(outputs: &[&str]) -> Option<String> {
    listed(outputs, "slot").map(|names| {
        format!("These replication slots are not restored, so their readers need a new copy of the data: {names}.")
    })
}

fn listed(outputs: &[&str], key: &str) -> Option<String> {
    let names = outputs.iter().flat_map(|output| values(output, key));
    let names = std::collections::BTreeSet::from_iter(names);
    let more = if names.len() > MAX_TABLES {
        ", and more"
    } else {
        ""
    };
    let shown = Vec::from_iter(names.into_iter().take(MAX_TABLES)).join(", ");
    let shown = swarmlet_core::model::printable(&shown);
    (!shown.is_empty()).then(|| format!("{shown}{more}"))
}
