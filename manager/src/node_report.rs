//! Node reports on their way from the sessions to the leader.
//!
//! Only the latest report of each thing is kept: a later report replaces an earlier one. So the memory for reports
//! that wait for a leader is limited by the size of the cluster, however long they wait.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::net::IpAddr;
use std::time::Instant;

use prost::Message;
use swarmlet_core::diagnosis::{MAX_FAILING, Observation};
use swarmlet_core::model::{
    AvoidedTask, ContainerStatus, NodeDescription, NodeId, OutlierReason, PortProblem,
    RequestTotals, Served, Sidecar, TaskId, TaskStatus, Timestamp, VolumeList, cut,
};
use swarmlet_core::release::Counted;
use swarmlet_core::state::State;
use swarmlet_proto::convert::{LenientReader, Malformed};
use swarmlet_proto::v1;

use crate::request::CA_LIMIT_BYTES;

/// Limit for the ports of one task, and for the port problems of one node. No real service needs as many, and this
/// many fit into one log entry with their reasons.
const MAX_PORTS: usize = 4096;

/// Limit for each kind of observation of one node, such as full disks. The first few show the problem.
const MAX_OBSERVED: usize = 100;

/// Size limit of a node's description: the limit of the join request that first carried it.
const MAX_DESCRIPTION_BYTES: usize = CA_LIMIT_BYTES;

/// New reports of one node. Any report counts as a heartbeat, even an empty one.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct NodeReport {
    /// The node's description, sent at the start of a session.
    pub(crate) description: Option<NodeDescription>,
    /// The latest status of each reported task.
    pub(crate) statuses: BTreeMap<TaskId, TaskStatus>,
    /// Progress of the node's balancer.
    pub(crate) table: Option<TableReport>,
    /// What the node observes about itself and the other nodes.
    pub(crate) observation: Option<Seen>,
    /// The node's volumes, if they differ from the state.
    pub(crate) volumes: Option<VolumeList>,
    /// How many milliseconds the node's clock is ahead. Measured against the clock of the manager that received the
    /// heartbeat; the leader converts it to its own clock.
    pub(crate) clock_ahead_ms: Option<i64>,
    /// The node leaves the swarm. This is its last report.
    pub(crate) leaving: bool,
    /// The agent process that reports for the node.
    pub(crate) speaker: Option<Speaker>,
    /// What the host uses, for people.
    pub(crate) host: Option<v1::HostUse>,
    /// What the tasks of autoscaled services use.
    pub(crate) cpu: Option<v1::CpuReport>,
    /// The new HTTP requests of tasks. Unlike the other parts, later reports add to them.
    pub(crate) requests: BTreeMap<TaskId, RequestTotals>,
}

/// An agent process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Speaker {
    /// The random number that the agent process chose at its start.
    pub(crate) agent: u64,
    /// The source address of its session.
    pub(crate) address: IpAddr,
}

/// A node's observation and the time at which it arrived.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Seen {
    told: Observation,
    at: Instant,
}

impl Seen {
    /// An observation that has just arrived.
    pub(crate) fn now(told: Observation) -> Self {
        Self {
            told,
            at: Instant::now(),
        }
    }

    /// The observation with its durations extended to the time `now`.
    pub(crate) fn by(&self, now: Instant) -> Observation {
        self.told.after(now.saturating_duration_since(self.at))
    }
}

/// Progress of a node's balancer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TableReport {
    /// The table version that every worker of the balancer uses.
    pub(crate) version: u64,
    /// Open connections of each draining task.
    pub(crate) draining: BTreeMap<TaskId, u64>,
    /// Published ports that the node cannot serve.
    pub(crate) port_problems: Vec<PortProblem>,
    /// What the versions of each release have served.
    pub(crate) counted: Vec<Counted>,
    /// The tasks that the balancer avoids.
    pub(crate) avoided: BTreeMap<TaskId, OutlierReason>,
}

/// Reports of several nodes.
pub(crate) type Batch = BTreeMap<NodeId, NodeReport>;

impl NodeReport {
    /// Merges a later report into this one.
    pub(crate) fn merge(&mut self, later: Self) {
        if later.description.is_some() {
            self.description = later.description;
        }
        self.statuses.extend(later.statuses);
        if later.table.is_some() {
            self.table = later.table;
        }
        if later.observation.is_some() {
            self.observation = later.observation;
        }
        if later.volumes.is_some() {
            self.volumes = later.volumes;
        }
        if later.clock_ahead_ms.is_some() {
            self.clock_ahead_ms = later.clock_ahead_ms;
        }
        self.leaving = later.leaving;
        if later.speaker.is_some() {
            self.speaker = later.speaker;
        }
        if later.cpu.is_some() {
            self.cpu = later.cpu;
        }
        for (task, totals) in later.requests {
            self.requests.entry(task).or_default().add(totals);
        }
        if later.host.is_some() {
            self.host = later.host;
        }
    }
}

/// Decodes a status batch from a session. The limits make sure that a node's reports always fit into a log entry;
/// otherwise they would block the reports of other nodes.
pub(crate) fn statuses(
    reader: &LenientReader,
    batch: v1::StatusBatch,
) -> BTreeMap<TaskId, TaskStatus> {
    let mut statuses = BTreeMap::new();
    let reports = batch.reports.into_iter();
    for (task, mut status) in reports.filter_map(|report| reader.status(report)) {
        status.message = cut(status.message, TaskStatus::MAX_TEXT_BYTES);
        status.error = status
            .error
            .map(|error| cut(error, TaskStatus::MAX_TEXT_BYTES));
        if let Some(container) = &mut status.container {
            container.id = cut(mem::take(&mut container.id), TaskStatus::MAX_TEXT_BYTES);
            container.listening.truncate(MAX_PORTS);
            container.unbound.truncate(MAX_PORTS);
            let bound = |paths: &mut Vec<String>| {
                paths.retain(|path| path.len() <= TaskStatus::MAX_TEXT_BYTES);
                paths.truncate(ContainerStatus::MAX_IMAGE_VOLUMES);
            };
            bound(&mut container.image_volumes);
            for files in container.volume_files_mut() {
                bound(&mut files.above_empty_mount);
                bound(&mut files.found_in_mount);
                bound(&mut files.changed);
            }
            container.sidecars.truncate(Sidecar::MAX_PER_TASK);
            for sidecar in &mut container.sidecars {
                for text in [&mut sidecar.name, &mut sidecar.id] {
                    *text = cut(mem::take(text), TaskStatus::MAX_TEXT_BYTES);
                }
            }
        }
        status.ports.truncate(MAX_PORTS);
        statuses.insert(task, status);
    }
    statuses
}

/// Keeps one value for each container of the node's tasks.
pub(crate) fn cpu(state: &State, node: &NodeId, mut report: v1::CpuReport) -> v1::CpuReport {
    let parts = state.tasks_on(node).flat_map(|task| task.part_ids());
    let mut wanted: BTreeSet<_> = parts.map(|id| id.to_string()).collect();
    report.tasks.retain(|one| wanted.remove(&one.task_id));
    report
}

/// Decodes the requests of the tasks that the state has.
pub(crate) fn requests(
    state: &State,
    tasks: Vec<v1::TaskRequests>,
) -> BTreeMap<TaskId, RequestTotals> {
    let known = tasks.into_iter().filter_map(|reported| {
        let task = state.task(&TaskId::parse(&reported.task_id).ok()?)?;
        Some((task.id.clone(), reported.totals?.try_into().ok()?))
    });
    known.collect()
}

/// Decodes a node's description.
pub(crate) fn description(
    reader: &LenientReader,
    state: &State,
    node: &NodeId,
    description: v1::NodeDescription,
) -> Option<NodeDescription> {
    let bytes = description.encoded_len();
    if bytes > MAX_DESCRIPTION_BYTES {
        tracing::warn!(
            %node, bytes, limit = MAX_DESCRIPTION_BYTES,
            "ignored a node's description that is too large"
        );
        return None;
    }
    reader.description(description, state.node(node).map(|node| &node.description))
}

/// Decodes a node's observation, up to the limits.
pub(crate) fn observation(reader: &LenientReader, observation: v1::Observation) -> Observation {
    let mut seen = reader.observation(observation);
    seen.failing.truncate(MAX_FAILING);
    seen.disks.truncate(MAX_OBSERVED);
    seen.descriptors.truncate(MAX_OBSERVED);
    let short = |text: &mut String| *text = cut(mem::take(text), TaskStatus::MAX_TEXT_BYTES);
    seen.disks.iter_mut().for_each(|disk| short(&mut disk.path));
    seen.descriptors
        .iter_mut()
        .for_each(|used| short(&mut used.process));
    seen.engine.iter_mut().for_each(short);
    seen.impairments.truncate(MAX_OBSERVED);
    for one in &mut seen.impairments {
        let texts = [
            &mut one.duty,
            &mut one.failure,
            &mut one.reason,
            &mut one.remedy,
        ];
        texts.into_iter().for_each(short);
    }
    seen
}

/// Decodes a node's volumes, up to the limits.
pub(crate) fn volumes(reader: &LenientReader, list: v1::VolumeList) -> Option<VolumeList> {
    reader
        .keep(VolumeList::try_from(list))
        .map(VolumeList::bounded)
}

/// Decodes the progress of a node's balancer.
pub(crate) fn table(reader: &LenientReader, report: v1::TableReport) -> TableReport {
    let draining = report.draining.into_iter().filter_map(|endpoint| {
        let task = reader.task_id(&endpoint.task_id)?;
        Some((task, endpoint.active))
    });
    let problems = report.port_problems.into_iter().take(MAX_PORTS);
    let mut port_problems: Vec<PortProblem> = reader.list("port_problems", problems);
    for problem in &mut port_problems {
        problem.reason = cut(
            mem::take(&mut problem.reason),
            PortProblem::MAX_REASON_BYTES,
        );
    }
    let counted = report.counted.into_iter().take(MAX_PORTS);
    let mut counted: Vec<Counted> = reader.list("counted", counted);
    for one in &mut counted {
        one.counts.new.slower.truncate(Served::BOUNDS);
        one.counts.old.slower.truncate(Served::BOUNDS);
    }
    let avoided = report.avoided.into_iter().take(MAX_PORTS);
    let avoided: Vec<AvoidedTask> = reader.list("avoided", avoided);
    TableReport {
        version: report.version,
        draining: draining.collect(),
        avoided: avoided
            .into_iter()
            .map(|one| (one.task, one.reason))
            .collect(),
        port_problems,
        counted,
    }
}

impl From<&TableReport> for v1::TableReport {
    fn from(report: &TableReport) -> Self {
        let draining = report
            .draining
            .iter()
            .map(|(task, active)| v1::DrainingEndpoint {
                task_id: task.to_string(),
                active: *active,
            });
        Self {
            version: report.version,
            draining: draining.collect(),
            port_problems: report.port_problems.iter().map(Into::into).collect(),
            counted: report.counted.iter().map(Into::into).collect(),
            avoided: v1::AvoidedTask::list(&report.avoided),
        }
    }
}

/// Encodes a batch for another manager. `now` is the time of sending on this manager's clock.
pub(crate) fn encode(batch: &Batch, now: Timestamp) -> v1::ReportRequest {
    let nodes = batch.iter().map(|(node, report)| {
        let reports = report.statuses.iter().map(|(task, status)| v1::TaskReport {
            task_id: task.to_string(),
            status: Some(status.into()),
        });
        let statuses = v1::StatusBatch {
            reports: reports.collect(),
        };
        v1::NodeReport {
            node_id: node.to_string(),
            description: report
                .description
                .as_ref()
                .map(|description| v1::NodeDescription::from(description).encode_to_vec())
                .unwrap_or_default(),
            statuses: if statuses.reports.is_empty() {
                Vec::new()
            } else {
                vec![statuses.encode_to_vec()]
            },
            table: report
                .table
                .as_ref()
                .map(|table| v1::TableReport::from(table).encode_to_vec())
                .unwrap_or_default(),
            observation: report
                .observation
                .as_ref()
                .map(|seen| v1::Observation::from(&seen.by(Instant::now())).encode_to_vec()),
            volumes: report
                .volumes
                .as_ref()
                .map(|list| v1::VolumeList::from(list).encode_to_vec()),
            clock_ahead_ms: report.clock_ahead_ms,
            leaving: report.leaving,
            speaker: report.speaker.map(Into::into),
            host: report.host,
            cpu: report.cpu.clone(),
            requests: (report.requests.iter())
                .map(|(task, totals)| v1::TaskRequests {
                    task_id: task.to_string(),
                    totals: Some(totals.into()),
                })
                .collect(),
        }
    });
    v1::ReportRequest {
        nodes: nodes.collect(),
        sent_at_ms: now.0,
    }
}

/// Decodes a batch from another manager. `now` is the time of arrival on this manager's clock.
///
/// Unreadable parts are skipped: the report still counts as the node's heartbeat, and the other nodes of the batch
/// are not affected.
pub(crate) fn decode(
    reader: &LenientReader,
    state: &State,
    request: v1::ReportRequest,
    now: Timestamp,
) -> Batch {
    let sender_ahead = ahead_ms(request.sent_at_ms, now);
    let mut batch = Batch::new();
    for encoded in request.nodes {
        let Some(node) = reader.node_id(&encoded.node_id) else {
            continue;
        };
        let mut report = NodeReport {
            leaving: encoded.leaving,
            speaker: encoded.speaker.as_ref().and_then(speaker),
            ..NodeReport::default()
        };
        if !encoded.description.is_empty() {
            report.description = message(reader, &encoded.description)
                .and_then(|read| description(reader, state, &node, read));
        }
        for bytes in &encoded.statuses {
            let read = message(reader, bytes).map(|read| statuses(reader, read));
            report.statuses.extend(read.unwrap_or_default());
        }
        if !encoded.table.is_empty() {
            report.table = message(reader, &encoded.table).map(|read| table(reader, read));
        }
        // An observation without problems is encoded as zero bytes, and is still a report.
        report.observation = encoded
            .observation
            .and_then(|bytes| message(reader, &bytes))
            .map(|read| Seen::now(reader.observation(read)));
        let list = encoded.volumes.and_then(|bytes| message(reader, &bytes));
        report.volumes = list.and_then(|read| volumes(reader, read));
        report.host = encoded.host;
        report.cpu = encoded.cpu;
        report.requests = requests(state, encoded.requests);
        // The sender measured against its own clock.
        report.clock_ahead_ms = encoded
            .clock_ahead_ms
            .zip(sender_ahead)
            .map(|(ahead, sender)| ahead.saturating_add(sender));
        batch.insert(node, report);
    }
    batch
}

/// Decodes which agent reports for a node. An unreadable value counts as unknown, so that the heartbeat is not lost.
pub(crate) fn speaker(speaker: &v1::Speaker) -> Option<Speaker> {
    Some(Speaker {
        agent: speaker.agent,
        address: speaker.address.parse().ok()?,
    })
}

impl From<Speaker> for v1::Speaker {
    fn from(speaker: Speaker) -> Self {
        Self {
            agent: speaker.agent,
            address: speaker.address.to_string(),
        }
    }
}

/// Returns how many milliseconds a clock is ahead that showed `sent_at_ms` when a message was sent. The transmission
/// time makes the clock look slower by the same amount. `None` if the message carries no time.
pub(crate) fn ahead_ms(sent_at_ms: u64, now: Timestamp) -> Option<i64> {
    let (sent, now) = (i64::try_from(sent_at_ms).ok()?, i64::try_from(now.0).ok()?);
    (sent != 0).then(|| sent.saturating_sub(now))
}

fn message<M: Message + Default>(reader: &LenientReader, bytes: &[u8]) -> Option<M> {
    reader.keep(M::decode(bytes).map_err(|source| Malformed::Bytes {
        what: "report",
        source,
    }))
}

#[cfg(test)]
#[path = "node_report_tests.rs"]
mod tests;
