//! Finds the TCP ports on which a container accepts connections, and notices when it binds its published UDP ports.
//!
//! For all other ports, other nodes ask the task first, so that a script that waits for a port works. [`super::reach`]
//! decides from the same sockets when to connect to the published TCP ports.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use swarmlet_core::model::{ContainerStatus, Probed, TaskId};
use swarmlet_proto::beat;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, spawn_blocking};
use tokio::time::{Instant, sleep};

use super::pace::Pace;
use super::reach::{Prober, Target};
use super::sockets::{self, Socket, Sockets};
use crate::alarm::{Alarm, Duty};

/// A task reports no more ports. With more, all ports count as open.
const MAX_PORTS: usize = 64;

/// Programs open their ports soon after the start, and clients are waiting for them.
const OFTEN: Duration = Duration::from_millis(200);

/// For how long after a start or a change the ports are read so often.
const ATTENTIVE: Duration = Duration::from_secs(30);

/// The interval after that.
const RARELY: Duration = Duration::from_secs(1);

/// After this time, all UDP ports count as bound: some programs bind a port only for the moment when they need it.
const UDP_PATIENCE: Duration = Duration::from_secs(60);

/// A program that reopens its port, for example to restart a worker, does not lose it.
const FORGET_AFTER: Duration = Duration::from_secs(2);

/// The first port that Linux uses for programs that do not choose one. Servers use such ports too, as gRPC does
/// 50051, but some programs open one for each client that is told the number.
const FIRST_EPHEMERAL: u16 = 32_768;

/// After this many such ports were open only briefly, the program is taken for one that does this all the time. Reports
/// about these ports would then use up the [`Pace`], and delay those about its other ports.
const MAX_BRIEF: usize = 3;

/// How long such a port of such a program must be open before it is reported.
const EPHEMERAL_AFTER: Duration = Duration::from_secs(10);

/// The interval for a task in the host's network whose ports answer. Each read lists the sockets of all such tasks.
const HOST_INTERVAL: Duration = Duration::from_secs(5);

/// What is known about the ports of a container. All of it is in one report, which costs one entry in the managers' log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Listening {
    pub(crate) task: TaskId,
    /// A report about an earlier container is ignored.
    pub(crate) container: String,
    pub(crate) ports: Vec<u16>,
    /// The published UDP ports that it has not bound yet.
    pub(crate) unbound: Vec<u16>,
    pub(crate) probed: Option<Probed>,
}

/// A container whose ports are read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Subject {
    pub(crate) pid: u32,
    pub(crate) place: Place,
    pub(crate) targets: Vec<Target>,
    /// What was reported last.
    pub(crate) known: Listening,
}

/// Where the sockets of a container are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    /// In networks of the cluster, where other containers need to know all its open ports.
    Network,
    /// In a network of the engine.
    Bridge,
    /// Among those of the host.
    Host,
}

/// Reads a container's ports until it is dropped.
#[derive(Debug)]
pub(crate) struct Listener {
    container: String,
    pid: u32,
    targets: Vec<Target>,
    ends: AbortHandle,
}

impl Listener {
    pub(crate) fn spawn(subject: Subject, reports: mpsc::Sender<Listening>) -> Self {
        Self {
            container: subject.known.container.clone(),
            pid: subject.pid,
            targets: subject.targets.clone(),
            ends: tokio::spawn(run(subject, reports)).abort_handle(),
        }
    }

    /// Whether it reads this run of the container, at its current address.
    pub(crate) fn reads(&self, subject: &Subject) -> bool {
        (&self.container, self.pid) == (&subject.known.container, subject.pid)
            && self.targets == subject.targets
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.ends.abort();
    }
}

async fn run(subject: Subject, reports: mpsc::Sender<Listening>) {
    let process = PathBuf::from(format!("/proc/{}", subject.pid));
    let is_visible = process.exists();
    if !is_visible {
        // Either the container has ended, and the worker soon drops this listener, or the engine's processes are in
        // another PID namespace.
        sleep(FORGET_AFTER).await;
    }
    let mut sockets = open(&subject).await;
    let alarm = Alarm::new(Duty::ReadPorts);
    let started = Instant::now();
    let mut known = subject.known.clone();
    let mut history = History::new(known.ports.clone(), started);
    history.published = subject.targets.iter().map(|target| target.port).collect();
    let mut prober = Prober::new(&subject.targets, known.probed.clone(), started);
    loop {
        let before = known.clone();
        await_udp(subject.pid, &mut known.unbound, started).await;
        let read = match &sockets {
            Ok(sockets) => sockets.listening(),
            Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
        };
        if let Some(probed) = probe(&mut prober, &subject, read.as_deref().ok()).await {
            known.probed = Some(probed);
        }
        // The ports of a container that has ended say nothing. The worker learns of the end from the runtime.
        if is_visible && !process.exists() {
            return;
        }
        if subject.place == Place::Network {
            let ports = alarm.note(read).map(|read| sockets::open_ports(&read));
            let ports = ports.unwrap_or_else(|| BTreeSet::from([ContainerStatus::ALL_PORTS]));
            history.see(&ports, Instant::now());
            if let Some(ports) = history.report(Instant::now()) {
                known.ports = ports;
            }
        }
        if known != before && reports.send(known.clone()).await.is_err() {
            return;
        }
        beat::next(match subject.place {
            Place::Host if !prober.is_waiting() => HOST_INTERVAL,
            Place::Bridge if !prober.is_waiting() => RARELY,
            _ => history.interval(Instant::now()),
        })
        .await;
        // The cause may pass, such as a lack of descriptors.
        if is_visible && sockets.is_err() {
            sockets = open(&subject).await;
        }
    }
}

async fn open(subject: &Subject) -> io::Result<Sockets> {
    let pid = subject.pid;
    match subject.place {
        Place::Host => Sockets::of_host(),
        Place::Network | Place::Bridge => spawn_blocking(move || Sockets::of(pid)).await?,
    }
}

/// Removes the UDP ports that the container has bound by now.
async fn await_udp(pid: u32, unbound: &mut Vec<u16>, started: Instant) {
    if unbound.is_empty() {
        return;
    }
    match sockets::bound_udp(pid).await {
        Ok(bound) if started.elapsed() < UDP_PATIENCE => {
            unbound.retain(|port| !bound.contains(port));
        }
        Ok(_) | Err(_) => unbound.clear(),
    }
}

/// Tries the published TCP ports. Returns the result if it must be reported.
async fn probe(prober: &mut Prober, subject: &Subject, read: Option<&[Socket]>) -> Option<Probed> {
    let listed: Vec<_> = read.into_iter().flatten().map(|one| one.address).collect();
    prober.connect(&listed).await;
    let own = match read.filter(|_| prober.wants_sockets(Instant::now())) {
        None => None,
        Some(all) if subject.place == Place::Host => {
            let (pid, all) = (subject.pid, all.to_vec());
            let search = spawn_blocking(move || sockets::held_by(pid, &all));
            search.await.ok()
        }
        Some(_) => Some(listed),
    };
    prober.report(own, Instant::now())
}

/// Decides which ports are reported, and when.
#[derive(Debug)]
struct History {
    /// When each port was seen for the first and for the last time.
    seen: BTreeMap<u16, (Instant, Instant)>,
    /// The ports from [`FIRST_EPHEMERAL`] up that were open only briefly; at most [`MAX_BRIEF`].
    brief: BTreeSet<u16>,
    /// The targets of published ports, which never are ephemeral.
    published: BTreeSet<u16>,
    reported: Vec<u16>,
    pace: Pace,
    /// When the container was started or the ports have changed.
    changed_at: Instant,
}

impl History {
    /// Continues after `reported`: a restart of the daemon closes no port.
    fn new(reported: Vec<u16>, now: Instant) -> Self {
        let ports = reported.iter().copied();
        let listed = ports.filter(|port| *port != ContainerStatus::ALL_PORTS);
        Self {
            seen: listed.map(|port| (port, (now, now))).collect(),
            brief: BTreeSet::new(),
            published: BTreeSet::new(),
            reported,
            pace: Pace::default(),
            changed_at: now,
        }
    }

    fn see(&mut self, ports: &BTreeSet<u16>, now: Instant) {
        for &port in ports {
            self.seen.entry(port).or_insert((now, now)).1 = now;
        }
        self.seen.retain(|&port, (first, last)| {
            let stays = now.duration_since(*last) < FORGET_AFTER;
            let was_brief =
                port >= FIRST_EPHEMERAL && last.duration_since(*first) < EPHEMERAL_AFTER;
            if !stays && was_brief && self.brief.len() < MAX_BRIEF {
                self.brief.insert(port);
            }
            stays
        });
    }

    /// The ports that count at the moment.
    fn ports(&self) -> Vec<u16> {
        let counts = |(port, (first, last)): (&u16, &(Instant, Instant))| {
            let open_for = last.duration_since(*first);
            let was_reported = [*port, ContainerStatus::ALL_PORTS]
                .iter()
                .any(|port| self.reported.contains(port));
            let is_doubtful = *port >= FIRST_EPHEMERAL
                && self.brief.len() >= MAX_BRIEF
                && !self.published.contains(port);
            let counts = !is_doubtful || open_for >= EPHEMERAL_AFTER || was_reported;
            counts.then_some(*port)
        };
        let ports: Vec<u16> = self.seen.iter().filter_map(counts).collect();
        if ports.len() > MAX_PORTS || ports.contains(&ContainerStatus::ALL_PORTS) {
            return vec![ContainerStatus::ALL_PORTS];
        }
        ports
    }

    /// The ports, if they must be reported now.
    fn report(&mut self, now: Instant) -> Option<Vec<u16>> {
        let ports = self.ports();
        if ports == self.reported || !self.pace.admits(now) {
            return None;
        }
        self.reported.clone_from(&ports);
        self.changed_at = now;
        Some(ports)
    }

    fn interval(&self, now: Instant) -> Duration {
        match now.duration_since(self.changed_at) < ATTENTIVE {
            true => OFTEN,
            false => RARELY,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replays what was seen, as (milliseconds, ports), and returns the reports in the same form.
    fn reports(seen: &[(u64, &[u16])]) -> Vec<(u64, Vec<u16>)> {
        reports_after(&[], seen)
    }

    /// The same after a restart of the daemon, which had reported `before`.
    fn reports_after(before: &[u16], seen: &[(u64, &[u16])]) -> Vec<(u64, Vec<u16>)> {
        let start = Instant::now();
        let mut history = History::new(before.to_vec(), start);
        let mut reports = Vec::new();
        for (at, ports) in seen {
            let now = start + Duration::from_millis(*at);
            history.see(&ports.iter().copied().collect(), now);
            reports.extend(history.report(now).map(|ports| (*at, ports)));
        }
        reports
    }

    #[tokio::test(start_paused = true)]
    async fn a_port_is_reported_at_once_and_forgotten_later() {
        let seen: [(u64, &[u16]); 5] = [
            (0, &[]),
            (200, &[80]),
            (5_000, &[]),
            (6_000, &[80]),
            (9_000, &[]),
        ];
        assert_eq!(reports(&seen[..2]), [(200, vec![80])]);
        let forgotten = reports(&seen);
        assert_eq!(forgotten[1], (5_000, vec![]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_program_that_changes_its_ports_all_the_time_is_reported_rarely() {
        let all: Vec<(u64, Vec<u16>)> = (0..300)
            .map(|second| (second * 1000, vec![1000 + second as u16]))
            .collect();
        let seen: Vec<(u64, &[u16])> = all.iter().map(|(at, ports)| (*at, &ports[..])).collect();
        let count = reports(&seen).len();
        assert!((5..15).contains(&count), "{count} reports in 300 s");
    }

    #[tokio::test(start_paused = true)]
    async fn a_high_port_is_reported_like_any_other() {
        let seen: [(u64, &[u16]); 3] = [(0, &[]), (200, &[50_051]), (90_000, &[40_000, 50_051])];
        let expected = [(200, vec![50_051]), (90_000, vec![40_000, 50_051])];
        assert_eq!(reports(&seen), expected);
    }

    #[tokio::test(start_paused = true)]
    async fn ports_for_single_clients_delay_no_other_port() {
        // Each second has another callback port. Port 80 opens after 100 s, and port 50051 after 200 s.
        let ports = |second: u16| -> Vec<u16> {
            let lasting = [(100, 80), (200, 50_051)].into_iter();
            let open = lasting.filter_map(|(from, port)| (second >= from).then_some(port));
            open.chain([40_000 + second]).collect()
        };
        let all: Vec<(u64, Vec<u16>)> = (0..300)
            .map(|second| (u64::from(second) * 1000, ports(second)))
            .collect();
        let seen: Vec<(u64, &[u16])> = all.iter().map(|(at, ports)| (*at, &ports[..])).collect();
        let mut late = reports(&seen);
        late.retain(|(at, _)| *at > 20_000);
        assert_eq!(late, [(100_000, vec![80]), (210_000, vec![80, 50_051])]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_restart_of_the_daemon_closes_no_port() {
        let open: &[u16] = &[80, 40_000];
        let same = [(0, open), (200, open), (20_000, open)];
        assert_eq!(reports_after(open, &same), []);
        let closed = [(0, open), (200, &[80]), (5_000, &[80])];
        assert_eq!(reports_after(open, &closed), [(5_000, vec![80])]);
        let reopened = [(0, &[80][..]), (1_000, open)];
        assert_eq!(reports_after(open, &reopened), []);
        let many: Vec<u16> = (40_000..40_065).collect();
        assert_eq!(
            reports_after(&[ContainerStatus::ALL_PORTS], &[(0, &many)]),
            []
        );
    }

    #[tokio::test(start_paused = true)]
    async fn with_many_ports_all_are_open() {
        let many: Vec<u16> = (1000..1065).collect();
        assert_eq!(
            reports(&[(0, &many)]),
            [(0, vec![ContainerStatus::ALL_PORTS])]
        );
    }
}
