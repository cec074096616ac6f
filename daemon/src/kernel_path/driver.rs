//! Loads, updates and removes the program. Time is passed in, and the kernel is behind [`Program`].
//!
//! ```text
//!                       chosen, and the tables are complete
//!            absent ──────────────────────────────────────▶ started
//!             ▲  ▲                                           │   ▲
//!             │  └── not chosen, and no connection is left ──┘   │ the tables are complete
//!             │                                                  │
//!             └──── cannot be started ──── left by an earlier daemon
//! ```
//!
//! | failure | effect |
//! |---|---|
//! | the program cannot be loaded | nothing waits for it; it is tried again later |
//! | the program of an earlier daemon cannot be taken over | drains wait for [`PATIENCE`]; then it is removed |
//! | the relay's table is missing | drains wait for [`PATIENCE`]; then all new connections go to the host's stack |
//! | a plan is refused | no front keeps its old turns, so drains proceed; it is tried again |
//! | connections cannot be counted | drains wait for [`PATIENCE`]; then each draining task counts as busy |

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use swarmlet_kernel_path::{Capacity, FrontAddress, Report};
use swarmlet_lb::status::KernelPathStatus;
use swarmlet_lb::table::EndpointState;

use super::Progress;
use super::ledger::{self, Ledger};
use super::plan::{Hold, Planned, plan};
use super::program::Program;
use super::status::{Cause, status};
use super::tables::Tables;

/// How long drains wait for a kernel path that fails. The default timeout of a drain is as long.
const PATIENCE: Duration = Duration::from_secs(10);

/// Time between two counts, and before a failed call is repeated.
const LOOK: Duration = Duration::from_secs(1);

/// The same without traffic.
const LOOK_QUIET: Duration = Duration::from_secs(5);

/// Time between two counts while a drain waits for connections. It adds to each step of an update.
const LOOK_DRAINING: Duration = Duration::from_millis(200);

/// Pause after the kernel has refused the program. It rarely changes its mind, and verifying takes CPU time.
const LOAD_AGAIN: Duration = Duration::from_secs(30);

/// How long the program stays after its last port or network. Other nodes may have an older table.
const LINGER: Duration = Duration::from_secs(3);

/// How long a fault lasts before it raises the alarm, and is gone before it clears it. Updates and restarts of other
/// nodes cause shorter ones.
const STEADY: Duration = Duration::from_secs(5);

pub(super) struct Driver {
    /// An error says why this node cannot have one.
    program: Result<Box<dyn Program>, String>,
    state: State,
    progress: Progress,
    status: Option<KernelPathStatus>,
    fault: Steady,
}

enum State {
    Absent {
        /// The error of the last attempt to load the program, and its time.
        refused: Option<(String, Instant)>,
        waits_since: Option<Instant>,
    },
    Left {
        waits_since: Option<Instant>,
        fails_since: Option<Instant>,
    },
    Started(Box<Started>),
}

/// A program that this daemon controls.
#[derive(Default)]
struct Started {
    /// What `planned` was made from.
    tables: Option<Tables>,
    planned: Planned,
    /// Why `planned` is not completely in force.
    refused: Option<String>,
    neglected: Option<String>,
    /// The number of the last step that has counted.
    number: u64,
    maintain_at: Option<Instant>,
    count_at: Option<Instant>,
    report: Report,
    ledger: Ledger,
    /// Why and since when the connections cannot be counted.
    blind: Option<(String, Instant)>,
    unchosen_since: Option<Instant>,
}

/// A fault, without the changes that last less than [`STEADY`].
#[derive(Default)]
struct Steady {
    fault: Option<String>,
    differs_since: Option<Instant>,
}

impl State {
    const ABSENT: Self = Self::Absent {
        refused: None,
        waits_since: None,
    };
}

impl Driver {
    pub(super) fn new(program: Result<Box<dyn Program>, String>) -> Self {
        let left = State::Left {
            waits_since: None,
            fails_since: None,
        };
        let (state, progress) = match program.iter().any(|it| it.is_installed()) {
            true => (left, Progress::at(0)),
            false => (State::ABSENT, Progress::NO_PLAN),
        };
        Self {
            program,
            state,
            progress,
            status: None,
            fault: Steady::default(),
        }
    }

    pub(super) fn progress(&self) -> &Progress {
        &self.progress
    }

    pub(super) fn status(&self) -> Option<KernelPathStatus> {
        self.status.clone()
    }

    /// The reason of a fall-back that lasts.
    pub(super) fn fault(&self) -> Option<&str> {
        self.fault.fault.as_deref()
    }

    /// The ports that work only while the kernel path carries them.
    pub(super) fn firewalled(&self) -> &[u16] {
        match &self.state {
            State::Started(started) => &started.report.firewalled,
            _ => &[],
        }
    }

    /// False on all nodes of a cluster that does not use the kernel path.
    pub(super) fn has_work(&self, tables: &Tables) -> bool {
        tables.is_wanted() || self.status.is_some() || !matches!(self.state, State::Absent { .. })
    }

    /// Does what is due, and returns the time until the next step. A new `number` asks for a count.
    pub(super) fn step(&mut self, tables: &Tables, number: u64, now: Instant) -> Option<Duration> {
        let idle = match (&mut self.program, &mut self.state) {
            (_, State::Absent { .. }) if !tables.is_wanted() => {
                (self.state, self.status, self.fault) = (State::ABSENT, None, Steady::default());
                return None;
            }
            (Err(problem), _) => Cause::Unsupported(problem.clone()),
            (Ok(program), State::Started(started)) => {
                let has_counted = started.step(&mut **program, tables, number, now);
                if started.is_finished(now) {
                    remove(&mut **program);
                    (self.state, self.progress) = (State::ABSENT, Progress::NO_PLAN);
                    return self.step(tables, number, now);
                }
                if has_counted {
                    started.advance(&mut self.progress, now);
                    let (status, fault) = started.status();
                    self.status = Some(status);
                    self.fault.note(
                        fault.filter(|_| tables.is_chosen() || started.blind.is_some()),
                        now,
                    );
                }
                return Some(started.pause(now));
            }
            (Ok(program), state) => match start(&mut **program, state, tables, now) {
                Ok(started) => {
                    // The tables may have changed meanwhile, and the balancer may have acknowledged them. The next
                    // step has the latest ones.
                    (self.state, self.progress) = (State::Started(started), Progress::at(0));
                    return Some(Duration::ZERO);
                }
                Err(cause) => cause,
            },
        };
        let (mut status, fault) = status(&plan(tables, &[]), Err(&idle), &Ledger::default());
        status.loaded = matches!(self.state, State::Left { .. });
        if !status.loaded {
            self.progress = Progress::NO_PLAN;
        }
        self.status = Some(status);
        self.fault.note(fault, now);
        // For `auto` alone, a kernel that has refused is asked again only after a change.
        let is_refused = matches!(
            self.state,
            State::Absent {
                refused: Some(_),
                ..
            }
        );
        (tables.is_chosen() || !is_refused || self.fault().is_some()).then_some(LOOK)
    }
}

/// Loads the program or takes it over, if it is time for that.
fn start(
    program: &mut dyn Program,
    state: &mut State,
    tables: &Tables,
    now: Instant,
) -> Result<Box<Started>, Cause> {
    let is_left = matches!(state, State::Left { .. });
    if let State::Absent {
        refused: Some((error, at)),
        ..
    } = state
        && now < *at + LOAD_AGAIN
    {
        return Err(Cause::Failed(error.clone()));
    }
    if let State::Absent { waits_since, .. } | State::Left { waits_since, .. } = state
        && !tables.is_complete()
        // Without the balancer's table, no drain waits for this node, and no task leaves its balancer.
        && (tables.ports.is_none() || now < *waits_since.get_or_insert(now) + PATIENCE)
    {
        return Err(Cause::Hold(Hold::Starting));
    }
    let Err(error) = program.start(if tables.is_chosen() {
        Capacity::Full
    } else {
        Capacity::Small
    }) else {
        tracing::info!(adopted = is_left, "started the kernel path");
        return Ok(Box::new(Started {
            ledger: if is_left {
                Ledger::adopted()
            } else {
                Ledger::default()
            },
            ..Started::default()
        }));
    };
    let error = format!("{error:#}");
    let is_awaited = match state {
        State::Left { fails_since, .. } => now < *fails_since.get_or_insert(now) + PATIENCE,
        _ => false,
    };
    if !is_awaited {
        // An earlier plan would lead to tasks that have stopped.
        remove(program);
        *state = State::Absent {
            refused: Some((error.clone(), now)),
            waits_since: None,
        };
    }
    Err(Cause::Failed(error))
}

fn remove(program: &mut dyn Program) {
    if !program.is_installed() {
        return;
    }
    match program.remove() {
        Ok(()) => tracing::info!("removed the kernel path"),
        Err(error) => tracing::error!("the kernel path is not completely removed: {error:#}"),
    }
}

impl Started {
    /// Returns whether it has tried to count the connections.
    fn step(
        &mut self,
        program: &mut dyn Program,
        tables: &Tables,
        number: u64,
        now: Instant,
    ) -> bool {
        let is_due = |at: Option<Instant>| at.is_none_or(|at| at <= now);
        let text = |error: anyhow::Error| format!("{error:#}");
        let is_new = self.tables.as_ref() != Some(tables);
        if is_new || (self.refused.is_some() && is_due(self.count_at)) {
            let planned = plan(tables, &program.engine_routes());
            if self.tables.is_none() || self.refused.is_some() || planned.plan != self.planned.plan
            {
                self.refused = program.apply(&planned.plan).err().map(text);
                // The plan may have peers to probe.
                self.maintain_at = None;
            }
            (self.tables, self.planned) = (Some(tables.clone()), planned);
            self.unchosen_since = (!tables.is_wanted()).then(|| self.unchosen_since.unwrap_or(now));
        }
        if is_due(self.maintain_at) {
            let pause = program.maintain();
            self.maintain_at = Some(now + *pause.as_ref().unwrap_or(&LOOK));
            self.neglected = pause.err().map(text);
        }
        if !is_new && self.number == number && !is_due(self.count_at) {
            return false;
        }
        match program.report() {
            Ok(report) => {
                self.ledger.record(&report);
                (self.report, self.blind) = (report, None);
            }
            Err(error) => {
                let since = self.blind.as_ref().map_or(now, |(_, since)| *since);
                self.blind = Some((text(error), since));
            }
        }
        let is_awaited = !draining(&self.planned, &self.report).is_empty() && self.has_draining();
        let usual = if self.report.is_quiet {
            LOOK_QUIET
        } else {
            LOOK
        };
        self.count_at = Some(now + if is_awaited { LOOK_DRAINING } else { usual });
        self.number = number;
        true
    }

    fn has_draining(&self) -> bool {
        self.draining_ids().next().is_some()
    }

    fn draining_ids(&self) -> impl Iterator<Item = &String> {
        let states = self.planned.states.values().flatten();
        states.filter_map(|(id, state)| (*state == EndpointState::Draining).then_some(id))
    }

    fn advance(&self, progress: &mut Progress, now: Instant) {
        let mut draining = draining(&self.planned, &self.report);
        match self.blind {
            Some((_, since)) if now < since + PATIENCE => return,
            Some(_) => draining.extend(self.draining_ids().map(|id| (id.clone(), 1))),
            None => {}
        }
        *progress = Progress {
            version: self.planned.version,
            draining,
        };
    }

    fn status(&self) -> (KernelPathStatus, Option<String>) {
        let (mut status, fault) = status(&self.planned, Ok(&self.report), &self.ledger);
        status.loaded = true;
        let blind = self.blind.as_ref().map(|(error, _)| error);
        let error = self.refused.as_ref().or(blind).or(self.neglected.as_ref());
        (status, error.cloned().or(fault))
    }

    /// Whether nothing needs the program any more. The tables say so only if they are complete.
    fn is_finished(&self, now: Instant) -> bool {
        self.unchosen_since
            .is_some_and(|since| since + LINGER <= now)
            && self.tables.as_ref().is_some_and(Tables::is_complete)
            && self.blind.is_none()
            && self.report.totals.active == 0
    }

    fn pause(&self, now: Instant) -> Duration {
        let next = self.maintain_at.min(self.count_at);
        next.map_or(Duration::ZERO, |at| at.saturating_duration_since(now))
    }
}

/// The connections that drains wait for. As in the relay, idle ones between containers do not count.
fn draining(planned: &Planned, report: &Report) -> BTreeMap<String, u64> {
    let mut draining = BTreeMap::new();
    for (address, target) in ledger::targets(report) {
        let state = planned
            .states
            .get(address)
            .and_then(|it| it.get(&target.id));
        let count = match address {
            FrontAddress::Published { .. } => target.active,
            FrontAddress::Service { .. } => target.busy,
        };
        if count > 0 && state != Some(&EndpointState::Ready) {
            *draining.entry(target.id.clone()).or_default() += count;
        }
    }
    draining
}

impl Steady {
    fn note(&mut self, fault: Option<String>, now: Instant) {
        let differs = fault.is_some() != self.fault.is_some();
        if differs && now < *self.differs_since.get_or_insert(now) + STEADY {
            return;
        }
        (self.fault, self.differs_since) = (fault, None);
    }
}

#[cfg(test)]
mod tests;
