//! The attached program.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fmt, fs, io};

use swarmlet_netlink::Netlink;

use crate::capacity::{Capacity, SMALL_PLAN};
use crate::census::{Census, Snapshot};
use crate::firewall::Firewall;
use crate::host::{Host, Needs};
use crate::label::{front_number, target_number};
use crate::layout::Counter;
use crate::peers::Peers;
use crate::pins::{self, Pins};
use crate::program::{self, Program};
use crate::store::Store;
use crate::sweep::{self, World};
use crate::tables::Tables;
use crate::{
    FrontReport, KernelPathError, PeerReport, Plan, Report, TargetReport, Totals, attachment,
    links, system,
};

/// A filter that another program has removed is back after this time.
const SURVEY_EVERY: Duration = Duration::from_secs(1);
/// Also with an empty plan, and with so many devices that a survey is slow.
const SURVEY_AT_LEAST: Duration = Duration::from_secs(5);
/// A container is planned shortly before the engine creates its veth, so surveys are frequent for a while.
const SURVEY_SOON: Duration = Duration::from_millis(100);
const VETH_EXPECTED_FOR: Duration = Duration::from_secs(10);
/// A lost device or peer starts a sweep at once.
const SWEEP_EVERY: Duration = Duration::from_secs(5);
/// After this time without a plan, a new connection or data, surveys and sweeps are only this frequent.
const QUIET: Duration = Duration::from_secs(15);
/// Traffic after a quiet time is noticed this late.
const QUIET_PAUSE: Duration = Duration::from_secs(5);
/// Enough for a handshake within a busy host.
const HANDSHAKE: Duration = Duration::from_millis(100);
/// Pauses grow with the time that the work takes, so that it needs at most 5 % of a processor.
const PAUSE_FACTOR: u32 = 20;
/// Probes for many peers are sent together.
const MIN_PAUSE: Duration = Duration::from_millis(20);

/// The kernel path of the calling thread's network namespace. All calls block.
///
/// Dropping it leaves program, plan and connections in force.
pub struct KernelPath {
    netlink: Netlink,
    program: Program,
    store: Store,
    peers: Peers,
    pins: Pins,
    firewall: Firewall,
    keepalive_after: Duration,
    /// When it last had a new plan, a new connection or data.
    active_at: Instant,
    opened: u64,
    /// `None` while the plan of an earlier process is in force.
    plan: Option<Plan>,
    needs: Needs,
    needs_changed_at: Instant,
    host: Host,
    answering: BTreeSet<Ipv4Addr>,
    lost: BTreeSet<Ipv4Addr>,
    tables: Tables,
    /// Whether `tables` follows from the other fields, and the maps contain it.
    is_written: bool,
    last_census: Option<Census>,
    next_survey: Instant,
    next_sweep: Instant,
}

impl KernelPath {
    /// Whether an earlier process has left the program in this network namespace.
    #[must_use]
    pub fn is_installed(file_system: &Path) -> bool {
        locate(file_system).is_ok_and(|(_, pins)| pins.exist())
    }

    /// Loads the program, with the maps of an earlier process if there are some. The earlier plan stays until `apply`.
    ///
    /// # Errors
    /// The kernel is too old, or does not permit it.
    pub fn start(file_system: &Path, capacity: Capacity) -> Result<Self, KernelPathError> {
        let peers =
            Peers::new().map_err(KernelPathError::system("open a raw socket for probes"))?;
        let (netlink, pins) = locate(file_system)?;
        pins::mount_file_system(file_system)
            .map_err(KernelPathError::system("mount the BPF file system"))?;
        let is_first = !pins.own().exists();
        fs::create_dir_all(pins.own())
            .map_err(KernelPathError::system("create the directory for the maps"))?;
        let (program, mut object) = Program::load(&pins.own(), capacity).inspect_err(|_| {
            if is_first && let Err(error) = pins.remove_own() {
                tracing::warn!(%error, "cannot remove the unused maps of the kernel path");
            }
        })?;
        let store = Store::new(&mut object).map_err(KernelPathError::system("read the maps"))?;
        program
            .take_over(&netlink)
            .map_err(KernelPathError::system("replace the attached program"))?;
        pins.remove_others().map_err(KernelPathError::system(
            "remove the maps of another version",
        ))?;
        let now = Instant::now();
        Ok(Self {
            netlink,
            program,
            store,
            peers,
            pins,
            firewall: Firewall::default(),
            keepalive_after: sweep::KEEPALIVE_AFTER,
            active_at: now,
            opened: 0,
            plan: None,
            needs: Needs::default(),
            needs_changed_at: now,
            host: Host::default(),
            answering: BTreeSet::new(),
            lost: BTreeSet::new(),
            tables: Tables::default(),
            is_written: false,
            last_census: None,
            next_survey: now,
            next_sweep: now,
        })
    }

    /// Sets how long a connection is idle before it gets a keepalive.
    pub fn set_keepalive(&mut self, after: Duration) {
        self.keepalive_after = after;
    }

    /// Uses this plan for all new connections. Only differences are written. Call `maintain` next.
    ///
    /// # Errors
    /// The kernel refused a call. No front then uses its old turns: it has the new ones, or is not carried.
    pub fn apply(&mut self, plan: &Plan) -> Result<(), KernelPathError> {
        let now = Instant::now();
        if self.plan.as_ref() != Some(plan) {
            if Capacity::of(plan) == Capacity::Full {
                self.enlarge()?;
            }
            self.firewall.follow(plan);
            self.note_activity(now);
            let needs = Needs::of(plan);
            if self
                .plan
                .as_ref()
                .is_some_and(|old| old.peers != plan.peers || old.fenced != plan.fenced)
            {
                self.next_sweep = now;
            }
            if needs != self.needs {
                (self.needs, self.needs_changed_at) = (needs, now);
            }
            self.plan = Some(plan.clone());
            self.is_written = false;
        }
        // A container may have a new veth and its old address.
        if !self.is_written || self.host.lacks_veths(&self.needs) {
            self.next_survey = now;
        }
        self.follow_plan().map(drop)
    }

    /// Probes peers, finds veths, restores attachments, and removes expired flows, as far as each is due. Returns the
    /// time after which it must be called again.
    ///
    /// # Errors
    /// The kernel refused a call.
    pub fn maintain(&mut self) -> Result<Duration, KernelPathError> {
        let opened = self.store.count(Counter::Opened).unwrap_or(self.opened);
        if std::mem::replace(&mut self.opened, opened) != opened {
            self.note_activity(Instant::now());
        }
        self.peers.is_quiet = self.active_at.elapsed() > QUIET;
        let followed = self.follow_plan();
        let checked = self
            .firewall
            .check(&self.host, &self.netlink, &mut self.program.injector);
        let began = Instant::now();
        if began >= self.next_sweep {
            let swept = self.sweep();
            self.next_sweep = began
                + self
                    .unless_quiet(SWEEP_EVERY)
                    .max(began.elapsed() * PAUSE_FACTOR);
            swept.map_err(KernelPathError::system("remove expired connections"))?;
        }
        checked.map_err(KernelPathError::system("test the host's firewall"))?;
        let next = followed?.map_or(self.next_sweep, |next| next.min(self.next_sweep));
        Ok(next
            .saturating_duration_since(Instant::now())
            .clamp(MIN_PAUSE, self.unless_quiet(SURVEY_EVERY).min(QUIET_PAUSE)))
    }

    /// Counts the connections. One that has carried no data for `idle_after` is not busy, unless it awaits an answer.
    ///
    /// # Errors
    /// The kernel refused a call.
    pub fn report(&mut self, idle_after: Duration) -> Result<Report, KernelPathError> {
        let failed = || KernelPathError::system("count the connections");
        let mut census = Census::take(&self.store, idle_after).map_err(failed())?;
        if let Some(earlier) = &self.last_census {
            census.keep_above(earlier);
        }
        let mut report = Report {
            totals: self.totals(census.active).map_err(failed())?,
            firewalled: self.firewall.blocked(),
            is_quiet: self.peers.is_quiet,
            ..Report::default()
        };
        let mut unnamed = census.targets.clone();
        if let Some(plan) = &self.plan {
            for (front, carriage) in plan.fronts.iter().zip(&self.tables.carriages) {
                let front_number = front_number(&front.address);
                let targets = front.targets.iter().map(|target| TargetReport {
                    id: target.id.clone(),
                    ..unnamed
                        .remove(&target_number(front_number, target))
                        .unwrap_or_default()
                });
                let targets = targets.collect();
                report.fronts.push(FrontReport {
                    address: front.address.clone(),
                    carriage: carriage.clone(),
                    targets,
                });
            }
            let answers = |address| plan.key.and_then(|_| self.peers.answers(address));
            let peers = plan.peers.iter().map(|peer| PeerReport {
                address: peer.address,
                answers: answers(peer.address),
            });
            report.peers = peers.collect();
        }
        for (number, target) in unnamed.into_iter().filter(|(_, target)| target.active > 0) {
            if let Some((front, id)) = self
                .store
                .labels
                .written()
                .get(&number)
                .and_then(|label| label.names())
            {
                report.removed.push((front, TargetReport { id, ..target }));
            }
        }
        self.last_census = Some(census);
        Ok(report)
    }

    /// Removes the program and its maps from this network namespace, which ends its connections. Needs no `start`.
    ///
    /// # Errors
    /// Something could not be removed.
    pub fn remove(file_system: &Path) -> Result<(), KernelPathError> {
        let (netlink, pins) = match locate(file_system) {
            // Before Linux 5.14, a namespace has no cookie, and so no program.
            Err(KernelPathError::System { source, .. })
                if source.raw_os_error() == Some(libc::ENOPROTOOPT) =>
            {
                return Ok(());
            }
            located => located?,
        };
        program::detach_everywhere(&netlink)
            .map_err(KernelPathError::system("detach the program"))?;
        pins.remove_all()
            .map_err(KernelPathError::system("remove the maps"))
    }

    fn note_activity(&mut self, now: Instant) {
        (self.active_at, self.peers.is_quiet) = (now, false);
        self.next_survey = self.next_survey.min(now + SURVEY_AT_LEAST);
    }

    fn unless_quiet(&self, pause: Duration) -> Duration {
        if self.peers.is_quiet { QUIET } else { pause }
    }

    /// Replaces small maps. The host's stack gets new connections meanwhile. Open ones keep `flows`, and so its size.
    fn enlarge(&mut self) -> Result<(), KernelPathError> {
        let failed = || KernelPathError::system("enlarge the maps");
        if self.store.labels.live().max_entries().map_err(failed())? > SMALL_PLAN {
            return Ok(());
        }
        (self.plan, self.is_written) = (None, false);
        self.store.write(&Tables::default()).map_err(failed())?;
        std::thread::sleep(HANDSHAKE);
        let has_flows = !self.store.flows.entries().map_err(failed())?.is_empty();
        for (name, _) in Capacity::Small.reduced() {
            let pin = self.pins.own().join(name);
            if pin.exists() && !(name == "flows" && has_flows) {
                fs::remove_file(pin).map_err(failed())?;
            }
        }
        let (program, mut object) = Program::load(&self.pins.own(), Capacity::Full)?;
        let mut store = Store::new(&mut object).map_err(failed())?;
        store
            .labels
            .extend(self.store.labels.written())
            .map_err(failed())?;
        let tallies = self.store.tallies.live().entries().map_err(failed())?;
        store
            .tallies
            .extend(&tallies.into_iter().collect())
            .map_err(failed())?;
        program.take_over(&self.netlink).map_err(failed())?;
        (self.program, self.store) = (program, store);
        Ok(())
    }

    /// Brings the maps in line with the plan, the devices and the peers. Returns when that is due again.
    fn follow_plan(&mut self) -> Result<Option<Instant>, KernelPathError> {
        if self.plan.is_none() {
            return Ok(None);
        }
        // The maps are written even after a failure, because old turns must not stay.
        let surveyed = if Instant::now() >= self.next_survey {
            self.survey()
        } else {
            Ok(())
        };
        let Some(plan) = &self.plan else {
            return Ok(None);
        };
        let probed = self.peers.probe(plan, &self.host, &mut self.store);
        let answering = self.peers.answering();
        let lost: BTreeSet<_> = self.peers.lost(plan).into_keys().collect();
        if !lost.is_subset(&self.lost) {
            self.next_sweep = Instant::now();
        }
        self.lost = lost;
        if !self.is_written || answering != self.answering {
            self.is_written = false;
            self.tables = Tables::new(plan, &self.host, &answering);
            self.answering = answering;
            self.store
                .write(&self.tables)
                .map_err(KernelPathError::system("write the plan to the maps"))?;
            self.is_written = true;
        }
        surveyed?;
        let next_probe = probed.map_err(KernelPathError::system("read the answers to probes"))?;
        Ok(Some(next_probe.map_or(self.next_survey, |next| {
            next.min(self.next_survey)
        })))
    }

    /// Finds the devices, and gives each of them the program before any entry names it.
    fn survey(&mut self) -> Result<(), KernelPathError> {
        let began = Instant::now();
        self.next_survey = began + SURVEY_EVERY;
        let mut host = Host::survey(&self.netlink, &self.needs)
            .map_err(KernelPathError::system("list the network devices"))?;
        let mut result = Ok(());
        for device in host.used() {
            if let Err(error) = self.program.ensure_on(&self.netlink, device) {
                host.give_up(device);
                if !attachment::is_gone(&error) {
                    result = Err(KernelPathError::system(&format!(
                        "attach the program to device {device}"
                    ))(error));
                }
            }
        }
        if !self.host.devices.is_subset(&host.devices) {
            self.next_sweep = began;
        }
        let is_expecting =
            host.lacks_veths(&self.needs) && self.needs_changed_at.elapsed() < VETH_EXPECTED_FOR;
        let pause = if is_expecting {
            SURVEY_SOON
        } else if self.needs.is_empty() {
            SURVEY_AT_LEAST
        } else {
            SURVEY_EVERY
        };
        self.next_survey = began
            + self.unless_quiet(
                pause
                    .max(began.elapsed() * PAUSE_FACTOR)
                    .min(SURVEY_AT_LEAST),
            );
        if host != self.host {
            (self.host, self.is_written) = (host, false);
        }
        result
    }

    fn sweep(&mut self) -> io::Result<()> {
        let snapshot = Snapshot::take(&self.store)?;
        let links = if snapshot.flows.is_empty() {
            Vec::new()
        } else {
            links::links(&self.netlink)?
        };
        let world = World {
            devices: &links.iter().map(|link| (link.index, *link)).collect(),
            keepalive_after: self.keepalive_after,
            fenced: &self.fenced_targets(),
            lost: &self
                .plan
                .as_ref()
                .map(|plan| self.peers.lost(plan))
                .unwrap_or_default(),
        };
        let frames = sweep::sweep(&mut self.store, &snapshot, &world)?;
        if let Err(error) = self.program.injector.inject(&self.netlink, &frames) {
            tracing::warn!(%error, "cannot send the keepalives and resets of the kernel path");
        }
        if snapshot
            .flows
            .iter()
            .any(|(_, flow)| snapshot.now.since(flow.data_at) < QUIET)
        {
            self.note_activity(Instant::now());
        }
        self.peers.connected = snapshot
            .flows
            .iter()
            .filter_map(|(key, flow)| sweep::peer_of(key, flow))
            .collect();
        if !self.is_written {
            return Ok(());
        }
        self.leave_uplinks(&snapshot)?;
        let used = snapshot.targets();
        let is_kept =
            |target: &u64| self.tables.labels.contains_key(target) || used.contains(target);
        self.store.tallies.retain(|target, _| is_kept(target))?;
        self.store.labels.retain(|target, _| is_kept(target))?;
        if let Some(census) = &mut self.last_census {
            census.targets.retain(|target, _| is_kept(target));
        }
        Ok(())
    }

    /// The targets of fenced fronts. Labels also name those that have left the plan.
    fn fenced_targets(&self) -> BTreeSet<u64> {
        let Some(plan) = self.plan.as_ref().filter(|plan| !plan.fenced.is_empty()) else {
            return BTreeSet::new();
        };
        let labels = self.store.labels.written().iter();
        labels
            .filter_map(|(&target, label)| {
                plan.fenced.contains(&label.names()?.0).then_some(target)
            })
            .collect()
    }

    /// Detaches the program from former uplinks once they have no connections.
    fn leave_uplinks(&mut self, snapshot: &Snapshot) -> io::Result<()> {
        let openings = snapshot
            .openings
            .iter()
            .filter(|(_, it)| it.is_alive(snapshot.now));
        let mut used = self.host.used();
        used.extend(openings.flat_map(|(key, it)| [key.device, it.to.device]));
        used.extend(snapshot.flows.iter().map(|(key, _)| key.device));
        for &device in self.store.uplinks.written().keys() {
            if !used.contains(&device) && attachment::attached(&self.netlink, device)?.is_some() {
                attachment::detach(&self.netlink, device)?;
            }
        }
        self.store.uplinks.retain(|device, _| used.contains(device))
    }

    fn totals(&self, active: u64) -> io::Result<Totals> {
        Ok(Totals {
            active,
            opened: self.store.count(Counter::Opened)?,
            retried: self.store.count(Counter::Retried)?,
            full_syn: self.store.count(Counter::FullSyn)?,
            full_map: self.store.count(Counter::FullMap)?,
            rejected: self.store.count(Counter::Rejected)?,
        })
    }
}

impl fmt::Debug for KernelPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KernelPath")
            .field("host", &self.host)
            .finish_non_exhaustive()
    }
}

fn locate(file_system: &Path) -> Result<(Netlink, Pins), KernelPathError> {
    let netlink =
        system::strict_netlink().map_err(KernelPathError::system("open a netlink socket"))?;
    let pins = Pins::locate(file_system, &netlink).map_err(KernelPathError::system(
        "identify the network namespace; the kernel path needs Linux 6.1 or later",
    ))?;
    Ok((netlink, pins))
}
