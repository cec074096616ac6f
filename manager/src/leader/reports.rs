//! Receives node reports: stores them in the leader's volatile state and proposes the ones that belong in the log.

use std::sync::Arc;
use std::time::Instant;

use tonic::Status;

use swarmlet_core::command::Command;
use swarmlet_core::model::{Node, NodeId};
use swarmlet_core::schema::{self, Asked, Feature};
use swarmlet_core::state::State;
use swarmlet_core::volumes;

use super::volatile::VolatileState;
use crate::node_report::{Batch, NodeReport, Speaker};
use crate::propose;
use crate::raft::{ProposeError, Raft};
use crate::speaker;

/// Divides the time after which a node counts as unknown. After this part of it at least one heartbeat is overdue, so
/// the node's agent may have moved to another address.
const SILENT_PART: u32 = 2;

/// Entry point for node reports at the leader.
#[derive(Clone)]
pub(crate) struct Intake {
    raft: Raft,
    volatile: Arc<VolatileState>,
    features: &'static [Feature],
}

impl Intake {
    pub(crate) fn new(
        raft: Raft,
        volatile: Arc<VolatileState>,
        features: &'static [Feature],
    ) -> Self {
        Self {
            raft,
            volatile,
            features,
        }
    }

    /// Refuses an agent while another agent, on another host, reports for the same node.
    pub(crate) fn admit(&self, node: &NodeId, speaker: Speaker) -> Result<(), Status> {
        let state = self.raft.state();
        let spec = state.cluster().map(|cluster| cluster.spec.clone());
        let patience = spec.unwrap_or_default().node_unknown_after / SILENT_PART;
        let current = self.volatile.speaker(node, Instant::now());
        speaker::admit(node, speaker, current, patience)
    }

    /// Accepts a batch. Returns once everything that belongs in the log has been committed.
    ///
    /// # Errors
    /// The errors of a proposal. The batch may then be submitted again, because everything in it is idempotent.
    pub(crate) async fn accept(&self, batch: &Batch) -> Result<(), ProposeError> {
        let at_once = batch
            .iter()
            .filter(|(_, report)| report.description.is_none());
        self.volatile.take(at_once, Instant::now());
        let state = self.raft.state();
        let mut commands = Vec::new();
        for (node, report) in batch {
            commands_of(&state, self.features, (node, report), &mut commands);
        }
        commands.retain(|it| !schema::is_early(&state, self.features, Asked::Command(it)));
        let commands = commands.into_iter().map(Into::into).collect();
        let written = propose::in_order(&self.raft, commands, |_, result| {
            if let Err(reason) = result {
                // The task or the node was removed meanwhile, or a later status is known.
                tracing::debug!(%reason, "report ignored");
            }
        })
        .await;
        // A node that sends its description counts as heard only after the description is in the state. Otherwise the
        // node could become ready earlier, and a task might be placed by a description that was only guessed.
        // A node that is ready stays so while nothing can be written, or it would lose its tasks with the next write.
        let counts = |node| written.is_ok() || state.node(node).is_some_and(Node::is_ready);
        let introduced = batch
            .iter()
            .filter(|(node, report)| report.description.is_some() && counts(node));
        self.volatile.take(introduced, Instant::now());
        written
    }
}

/// The commands that update the state with a node's report. Values that the state already has are skipped.
fn commands_of(
    state: &State,
    features: &[Feature],
    (id, report): (&NodeId, &NodeReport),
    commands: &mut Vec<Command>,
) {
    let Some(node) = state.node(id) else {
        return;
    };
    if let Some(description) = &report.description
        && *description != node.description
    {
        commands.push(schema::describe(state, features, node, description));
    }
    if let Some(list) = &report.volumes {
        commands.extend(volumes::report(state, id, list));
    }
    for (task_id, status) in &report.statuses {
        let Some(task) = state.task(task_id) else {
            continue;
        };
        if task.node.as_ref() != Some(id) {
            tracing::warn!(node = %id, task = %task_id, "ignored a node's report about a task of another node");
            continue;
        }
        let status = schema::without_early_facts(state, status);
        if task.status != status && status.state >= task.status.state {
            commands.push(Command::ReportTask {
                id: task_id.clone(),
                by: Some(id.clone()),
                status: Box::new(status),
            });
        }
    }
    if let Some(table) = &report.table
        && table.port_problems != node.port_problems
    {
        commands.push(Command::ReportPorts {
            id: id.clone(),
            problems: table.port_problems.clone(),
        });
    }
}
