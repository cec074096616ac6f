//! One log reader: requests the logs of its tasks from the agents, merges the lines, and reports what is missing.
//!
//! ```text
//!            ┌─────────── new tasks, tasks that came back (followed only) ──────────┐
//!            ▼                                                                      │
//!  plan ──▶ ask ──▶ ticket shown ──▶ lines … ──▶ each task's end ──▶ source ends ───┤
//!            │ not within `OPEN`       │ the connection breaks                      ▼
//!            └──────────▶ warning ◀────┘                               nothing is left: the end
//! ```

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use swarmlet_core::logs::{Merge, Missing, Next, Patience, Plan, Readable, Target, plan};
use swarmlet_core::model::NodeId;
use swarmlet_core::schema;
use swarmlet_core::state::State;
use swarmlet_proto::v1;
use swarmlet_proto::v1::publish_logs_request::Kind;
use tokio::time::{Instant, sleep_until};
use tonic::Status;

use super::inbound::Inbound;
use super::lines::{Gone, Outbox};
use super::source::{selection, shown};
use super::{LogsService, asking};

/// Time limit for an agent to connect: one message over a session, and a handshake. With this limit, a user learns
/// within two seconds that a result is incomplete.
const OPEN: Duration = Duration::from_millis(1500);

/// How long a node may be silent while its logs are read to the end. An agent reports after 8 s that its runtime does
/// not answer. An agent that sends nothing at all is cut off.
const STALL: Duration = Duration::from_secs(10);

/// When following, how long lines of other nodes wait for a node that has just sent lines.
const LULL: Duration = Duration::from_millis(150);

/// Pause before requesting again after a connection has failed.
const RETRY: Duration = Duration::from_secs(1);

/// Changes of the state within this time are handled together.
const DEBOUNCE: Duration = Duration::from_millis(50);

/// Time limit for the last lines once no more lines can come.
const LAST_LINES: Duration = Duration::from_secs(2);

/// Size limit of a line. Agents split lines long before this, so longer ones are refused.
const MAX_LINE_BYTES: usize = 256 << 10;

/// A client's request for logs, and its progress.
pub(super) struct Reader {
    service: LogsService,
    target: Target,
    query: v1::LogQuery,
    requests: Option<v1::RequestFilter>,
    /// Whether the first request to each node also asks for the logs of removed tasks.
    with_removed: bool,
    /// The error for a target that the state does not know, until a node has a log of it.
    unknown: Option<Status>,
    outbox: Outbox,
    began: Instant,
    merge: Merge,
    sources: BTreeMap<u64, Source>,
    last_source: u64,
    /// Tasks by identifier.
    tasks: BTreeMap<String, Progress>,
    events: FuturesUnordered<BoxFuture<'static, Event>>,
    /// Tasks that were reported as missing.
    missing: BTreeSet<Missing>,
    /// Names of the nodes that were reported as missing. A node is removed when it answers again.
    away: BTreeSet<String>,
    /// Whether any log was read.
    read: bool,
    /// When to look at the state again.
    look_at: Option<Instant>,
    /// Time since when no more lines can come.
    over_since: Option<Instant>,
    /// Time of the last output.
    active: Instant,
}

/// A request to one agent.
struct Source {
    node: NodeId,
    hostname: String,
    /// Tasks whose logs the agent has not finished.
    tasks: BTreeSet<String>,
    lines: VecDeque<v1::LogLine>,
    /// The agent's connection. `None` while a message is being read from it.
    inbound: Option<Inbound>,
}

/// How far the log of a task was read.
struct Progress {
    shown: v1::LogSource,
    /// Process id of the task at the time of the request.
    pid: u32,
    container: String,
    last_ns: u64,
    stage: Stage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// An agent was asked and has not reported the end yet.
    Reading,
    /// The agent reported the end of the log.
    Ended,
    /// The connection failed before the end.
    Broken,
}

enum Event {
    /// An agent showed its ticket.
    Opened(u64, Option<Inbound>),
    /// An agent sent a message, or ended its stream.
    Said(u64, Result<Option<v1::PublishLogsRequest>, Status>, Inbound),
    /// No manager has a session with these nodes.
    Untold(BTreeSet<NodeId>),
}

impl Reader {
    pub(super) fn new(
        service: LogsService,
        target: Target,
        request: v1::ReadLogsRequest,
        unknown: Option<Status>,
        outbox: Outbox,
    ) -> Self {
        let query = request.query.unwrap_or_default();
        Self {
            requests: (target == Target::Requests).then(|| request.requests.unwrap_or_default()),
            with_removed: request.with_removed,
            unknown,
            merge: Merge::new(if query.follow {
                Patience::Follows(LULL)
            } else {
                Patience::Stalls(STALL)
            }),
            service,
            target,
            query,
            outbox,
            began: Instant::now(),
            sources: BTreeMap::new(),
            last_source: 0,
            tasks: BTreeMap::new(),
            events: FuturesUnordered::new(),
            missing: BTreeSet::new(),
            away: BTreeSet::new(),
            read: false,
            look_at: None,
            over_since: None,
            active: Instant::now(),
        }
    }

    /// Runs until everything was read or the client has disconnected.
    pub(super) async fn run(mut self) {
        // Dropping it tells every agent to stop.
        if let Err(Gone) = self.read().await {
            tracing::debug!("a log reader has disconnected");
        }
    }

    async fn read(&mut self) -> Result<(), Gone> {
        let mut states = self.service.raft.watch_state();
        let state = states.borrow_and_update().clone();
        let replicas = self.target.replicas(&state);
        self.outbox.header(u64::from(replicas));
        self.refresh(&state);
        loop {
            // Events that have already arrived are handled before timeouts, because this task may have waited long
            // for its client.
            while let Some(Some(event)) = self.events.next().now_or_never() {
                self.hear(event);
            }
            let until = match self.merge.next(self.began.elapsed()) {
                Next::Take(id) => {
                    self.take(id).await?;
                    continue;
                }
                Next::GiveUp(id) => {
                    self.lose(id, "it does not respond");
                    continue;
                }
                Next::WaitUntil(until) => Some(self.began + until),
                Next::Wait => None,
                Next::Nothing if self.is_over() => return self.end().await,
                Next::Nothing => None,
            };
            if self.outbox.flush().await? {
                self.active = Instant::now();
            }
            let patience = self.patience();
            let wake = [until, self.look_at, patience].into_iter().flatten().min();
            tokio::select! {
                Some(event) = self.events.next() => self.hear(event),
                () = sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => {}
                Ok(()) = states.changed(), if self.query.follow => self.look_within(DEBOUNCE),
                () = self.outbox.closed() => return Err(Gone),
            }
            let now = Instant::now();
            if patience.is_some_and(|patience| patience <= now) {
                return self.end().await;
            }
            if self.look_at.is_some_and(|at| at <= now) {
                self.look_at = None;
                self.refresh(&self.service.raft.state());
            }
        }
    }

    /// When to end although sources are still open: no more lines can come, and none have come for a while.
    fn patience(&self) -> Option<Instant> {
        let since = self.over_since?.max(self.active);
        Some(since + LAST_LINES)
    }

    fn look_within(&mut self, time: Duration) {
        let at = Instant::now() + time;
        self.look_at = Some(self.look_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// Whether no more lines can come.
    fn is_over(&self) -> bool {
        !self.query.follow || self.over_since.is_some() || self.is_past()
    }

    /// Whether the end of the requested time range has passed.
    fn is_past(&self) -> bool {
        let now = crate::clock::now().0.saturating_mul(1_000_000);
        self.query.until_ns > 0 && self.query.until_ns < now
    }

    async fn end(&mut self) -> Result<(), Gone> {
        if let Some(status) = self.unknown.take() {
            return self.outbox.fail(status).await;
        }
        if self.outbox.has_warned() && !self.read && !self.query.follow {
            let status = Status::unavailable("no log could be read");
            return self.outbox.fail(status).await;
        }
        self.outbox.flush().await?;
        Ok(())
    }

    /// Requests the logs of all tasks that were not requested yet.
    fn refresh(&mut self, state: &State) {
        let found = plan(state, &self.target);
        self.warn_of_missing(&found);
        self.unknown.take_if(|_| !found.over);
        if found.over && self.query.follow {
            self.over_since.get_or_insert_with(Instant::now);
        }
        let first = self.last_source == 0;
        let mut by_node: BTreeMap<NodeId, Vec<v1::TaskLog>> = BTreeMap::new();
        for readable in found.readable {
            if let Some(log) = self.wanted(state, &readable, first) {
                by_node.entry(readable.node).or_default().push(log);
            }
        }
        let kept = self
            .target
            .kept(state)
            .filter(|_| first && self.with_removed);
        let keepers = state.nodes().filter(|it| {
            kept.is_some() && it.is_ready() && it.description.schema >= schema::OBSERVATION
        });
        for node in keepers {
            by_node.entry(node.id.clone()).or_default();
        }
        let kept = kept.map(selection);
        if by_node.is_empty() {
            // A followed service may get its first task later.
            self.last_source = self.last_source.max(1);
            return;
        }
        let own = state.node(&self.service.node);
        let Some(manager) = own.and_then(|node| node.manager.as_ref()) else {
            self.outbox
                .warn("this manager is not part of the swarm yet: use another manager".to_owned());
            return;
        };
        let common = v1::LogsWanted {
            address: manager.address.to_string(),
            query: Some(self.query),
            requests: self.requests.clone(),
            kept,
            ..v1::LogsWanted::default()
        };
        let mut requests = Vec::new();
        for (node, tasks) in by_node {
            requests.extend(self.issue(state, node, tasks, &common));
        }
        let asking = asking::ask(self.service.clone(), requests);
        self.events.push(asking.map(Event::Untold).boxed());
    }

    fn warn_of_missing(&mut self, found: &Plan) {
        for missing in &found.missing {
            let news = match missing {
                Missing::Node { name, .. } => self.away.insert(name.clone()),
                // When following, a task that is about to be placed needs no warning.
                Missing::Task { reason, .. } => {
                    (!self.query.follow || reason.is_some()) && !self.missing.contains(missing)
                }
            };
            if news {
                self.outbox.warn(missing.to_string());
            }
        }
        self.missing.clone_from(&found.missing);
    }

    /// Returns what to request for a task now, if anything.
    fn wanted(&mut self, state: &State, found: &Readable, first: bool) -> Option<v1::TaskLog> {
        let id = found.part().as_str();
        let (since_ns, tail) = match self.tasks.get(id) {
            // A task that appears while following is read from its beginning.
            None if first => (self.query.since_ns, self.query.tail),
            None => (self.query.since_ns, None),
            Some(progress) => {
                let again = match progress.stage {
                    Stage::Reading => false,
                    Stage::Broken => true,
                    // The task was restarted in place: same task, new process.
                    Stage::Ended => {
                        found.pid != 0
                            && (&progress.container, progress.pid) != (&found.container, found.pid)
                    }
                };
                if !again {
                    return None;
                }
                (self.query.since_ns.max(progress.last_ns + 1), None)
            }
        };
        let last_ns = self.tasks.get(id).map_or(0, |task| task.last_ns);
        let progress = Progress {
            shown: shown(state, found),
            pid: found.pid,
            container: found.container.clone(),
            last_ns,
            stage: Stage::Reading,
        };
        self.tasks.insert(id.to_owned(), progress);
        Some(v1::TaskLog {
            task_id: id.to_owned(),
            since_ns,
            tail,
        })
    }

    /// Creates a ticket for a node and starts waiting for the node's agent.
    fn issue(
        &mut self,
        state: &State,
        node: NodeId,
        tasks: Vec<v1::TaskLog>,
        common: &v1::LogsWanted,
    ) -> Option<(NodeId, v1::LogsWanted)> {
        let stub = match self.service.tickets.issue(&node) {
            Ok(stub) => stub,
            Err(error) => {
                self.outbox.warn(error.to_string());
                return None;
            }
        };
        self.last_source += 1;
        let id = self.last_source;
        let hostname = state
            .node(&node)
            .map(|node| node.description.hostname.clone());
        let source = Source {
            hostname: hostname.unwrap_or_else(|| node.to_string()),
            node: node.clone(),
            tasks: tasks.iter().map(|log| log.task_id.clone()).collect(),
            lines: VecDeque::new(),
            inbound: None,
        };
        self.sources.insert(id, source);
        let now = self.began.elapsed();
        self.merge.add(id, now, now + OPEN);
        let wanted = v1::LogsWanted {
            ticket: stub.ticket.clone(),
            tasks,
            ..common.clone()
        };
        let opened = stub
            .brought()
            .map(move |inbound| Event::Opened(id, inbound));
        self.events.push(opened.boxed());
        Some((node, wanted))
    }

    fn hear(&mut self, event: Event) {
        match event {
            Event::Opened(id, Some(inbound)) => {
                if let Some(source) = self.sources.get(&id) {
                    self.away.remove(&source.hostname);
                }
                self.merge.opened(id, self.began.elapsed());
                self.listen(id, inbound);
            }
            Event::Opened(id, None) => self.lose(id, "it does not respond"),
            Event::Said(id, said, inbound) => self.heard(id, said, inbound),
            Event::Untold(nodes) => {
                let waiting = self.sources.iter();
                let lost: Vec<u64> = waiting
                    .filter(|(_, source)| nodes.contains(&source.node) && !source.has_come())
                    .map(|(id, _)| *id)
                    .collect();
                let advice = if self.requests.is_some() {
                    "see `swarmlet doctor`"
                } else {
                    "on that node, run `docker logs`"
                };
                for id in lost {
                    self.lose(
                        id,
                        &format!("the node is not connected to a manager: {advice}"),
                    );
                }
            }
        }
    }

    fn listen(&mut self, id: u64, mut inbound: Inbound) {
        if !self.sources.contains_key(&id) {
            return;
        }
        let said = async move {
            let said = inbound.next().await;
            Event::Said(id, said, inbound)
        };
        self.events.push(said.boxed());
    }

    fn heard(
        &mut self,
        id: u64,
        said: Result<Option<v1::PublishLogsRequest>, Status>,
        inbound: Inbound,
    ) {
        let kind = match said {
            Ok(Some(said)) => said.kind,
            Ok(None) => return self.close(id),
            Err(_) => return self.lose(id, "the connection broke"),
        };
        let taken = match kind {
            Some(Kind::Lines(lines)) => self.take_in(id, lines),
            Some(Kind::Kept(shown)) => self.take_kept(id, shown),
            Some(Kind::End(end)) => self.task_ended(id, &end),
            // A newer agent may send messages that this manager does not know.
            None => true,
            Some(Kind::Ticket(_)) => false,
        };
        if !taken {
            let node = self.sources.get(&id).map(|source| source.node.to_string());
            tracing::warn!(node, "a node sent logs that were not requested");
            return self.lose(id, "it sent logs that were not requested");
        }
        match self.sources.get_mut(&id) {
            Some(source) if !source.lines.is_empty() => source.inbound = Some(inbound),
            _ => self.listen(id, inbound),
        }
    }

    /// Accepts the log of a removed task. A node cannot take over the log of another node's task.
    fn take_kept(&mut self, id: u64, mut shown: v1::LogSource) -> bool {
        let Some(source) = self.sources.get_mut(&id) else {
            return true;
        };
        (shown.node_id, shown.hostname) = (source.node.to_string(), source.hostname.clone());
        source.tasks.insert(shown.task_id.clone());
        self.unknown = None;
        let progress = self.tasks.entry(shown.task_id.clone()).or_insert(Progress {
            shown,
            pid: 0,
            container: String::new(),
            last_ns: 0,
            stage: Stage::Reading,
        });
        self.with_removed && progress.shown.node_id == source.node.as_str()
    }

    /// Accepts lines. Refuses lines of tasks that were not requested from this node.
    fn take_in(&mut self, id: u64, lines: v1::LogLines) -> bool {
        let Some(source) = self.sources.get_mut(&id) else {
            return true;
        };
        for line in lines.lines {
            let known = source.tasks.contains(&line.task_id);
            let fits = line.data.len() <= MAX_LINE_BYTES && line.details.len() <= MAX_LINE_BYTES;
            if !known || !fits {
                return false;
            }
            source.lines.push_back(line);
        }
        if let Some(line) = source.lines.front() {
            self.merge.head(id, line.at_ns);
        }
        true
    }

    fn task_ended(&mut self, id: u64, end: &v1::TaskLogEnd) -> bool {
        let Some(source) = self.sources.get_mut(&id) else {
            return true;
        };
        let task = &end.task_id;
        if !source.tasks.remove(task) {
            return false;
        }
        let hostname = source.hostname.clone();
        let Some(progress) = self.tasks.get_mut(task) else {
            return true;
        };
        progress.stage = Stage::Ended;
        match &end.error {
            None => self.read = true,
            Some(error) if self.requests.is_some() => {
                self.outbox.warn(format!("node {hostname}: {error}"))
            }
            Some(error) => {
                let name = &progress.shown.task_name;
                let text = format!("task {name}.{task} on node {hostname}: {error}");
                self.outbox.warn(text);
            }
        }
        true
    }

    async fn take(&mut self, id: u64) -> Result<(), Gone> {
        let now = self.began.elapsed();
        let Some(source) = self.sources.get_mut(&id) else {
            self.merge.remove(id);
            return Ok(());
        };
        let Some(line) = source.lines.pop_front() else {
            self.merge.taken(id, now, false);
            return Ok(());
        };
        self.merge.taken(id, now, !line.data.ends_with(b"\n"));
        if let Some(next) = source.lines.front() {
            self.merge.head(id, next.at_ns);
        } else if let Some(inbound) = source.inbound.take() {
            self.listen(id, inbound);
        }
        self.read = true;
        let Some(progress) = self.tasks.get_mut(&line.task_id) else {
            return Ok(());
        };
        progress.last_ns = line.at_ns;
        self.outbox.line(&progress.shown, line).await?;
        self.active = Instant::now();
        Ok(())
    }

    /// Closes a source. When following, tasks whose logs the agent has not finished are requested again.
    fn close(&mut self, id: u64) {
        self.merge.remove(id);
        let Some(source) = self.sources.remove(&id) else {
            return;
        };
        for task in &source.tasks {
            if let Some(progress) = self.tasks.get_mut(task) {
                progress.stage = Stage::Broken;
            }
        }
        if !source.tasks.is_empty() && self.query.follow {
            self.look_within(RETRY);
        }
    }

    /// Handles a source that ended too early.
    fn lose(&mut self, id: u64, reason: &str) {
        let Some(source) = self.sources.get(&id) else {
            return;
        };
        let name = source.hostname.clone();
        // Warned only once, because the repeated request will fail again.
        if self.away.insert(name.clone()) {
            let reason = reason.to_owned();
            self.outbox.warn(Missing::Node { name, reason }.to_string());
        }
        self.close(id);
    }
}

impl Source {
    /// Whether the agent has sent anything.
    fn has_come(&self) -> bool {
        self.inbound.is_some() || !self.lines.is_empty()
    }
}
