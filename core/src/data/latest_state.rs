//! Keeps the cluster's state at the destination between two sets, so that a lost cluster returns as it was.
//!
//! ```text
//! PREFIX/CLUSTER-ID/state-INCARNATION/20261226T031500Z.backup    the latest state of one incarnation
//!                                     images                     names its layers: see `images::backups`
//!
//! a change that matters ─▶ write TIME.backup ─▶ remove the outdated ones
//! a new image           ─▶ write the index  ─▶ add the missing layers
//! ```
//!
//! The two run independently of each other and of sets, so no large upload delays the state. Layers begin with a
//! deployment, and the state follows after each migration and at its end. `manager/src/scheduled/latest_state.rs` carries this out.
//!
//! # Invariants
//!
//! - No state is overwritten. A replaced leader whose upload arrives late therefore hides no newer one.
//! - A new host takes the newest of all sets and states, or fails. A running cluster takes its last set, because the latest
//!   state has the mistake that the user wants to undo.
//! - The states of an earlier incarnation stay as long as a set would, because the restore may have been a mistake. They
//!   stay for good if one was written after this incarnation began.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the leader changes | the new one uploads once, because it does not know the stored state |
//! | the destination fails, or its mount is gone | the leader keeps trying; `doctor` and a notification say so |
//! | all is lost during a deployment | the version before it returns; once a migration has completed, the deployment continues |
//! | two clusters have written in the last days | a new host asks the user to name the folder of one |
//! | all is lost before a new image is stored | the restore names the image, and exits with 1 |
//! | the restore is repeated | the running cluster takes its [origin](crate::model::LatestState::origin), and changes nothing |

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::backup_sets::{BackupSet, Entry, Item, STATE_FOLDER, parse_time, time_name};
use crate::model::{
    ClusterId, DeploymentState, LatestState, Location, NAMESPACE_LABEL, RestartCondition, Service,
    ServiceSpec, Task, Timestamp, cut,
};
use crate::rules::{WHOLE_RESTORES, is_in_force};
use crate::state::State;

/// Every manager stores the reason of a failure.
const MAX_REASON_BYTES: usize = 1000;

/// How long scalings and running deployments wait for their upload. An autoscaler may change a service every minute.
const MINOR_DELAY: Duration = Duration::from_secs(600);

/// A cluster stores its state after each set, so one that has been silent for this long is probably gone.
const SILENT_AFTER: Duration = Duration::from_secs(2 * 24 * 3600);

/// A stored state of a cluster: the one in a set, or the latest one of an incarnation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredState {
    /// When it was read, or when its set was begun.
    pub time: Timestamp,
    /// The id of the cluster, as it stands in the name.
    pub cluster: String,
    /// The sealed backup.
    pub object: Location,
    /// The set that contains the backup; `None` for a latest state.
    pub set: Option<Location>,
}

impl StoredState {
    /// The set or the folder that a user names to restore it.
    #[must_use]
    pub fn folder(&self) -> String {
        let object = self.object.to_string();
        object.rsplit_once('/').unwrap_or_default().0.to_owned()
    }
}

impl LatestState {
    /// Whether every manager knows this record.
    #[must_use]
    pub fn is_recorded(state: &State) -> bool {
        is_in_force(state, WHOLE_RESTORES)
    }

    /// An error as it is recorded.
    #[must_use]
    pub fn reason(error: &str) -> String {
        cut(error.replace(char::is_control, " "), MAX_REASON_BYTES)
    }
}

/// Records in the state of a backup from which object a new host has read it. The failures of the lost cluster are over.
pub fn note_origin(backup: &mut State, object: Option<&Location>) {
    let is_recorded = LatestState::is_recorded(backup);
    if let Some(schedule) = backup.backup_schedule.as_mut().filter(|_| is_recorded) {
        let origin = object.filter(|object| parse(object.name()).is_some());
        Arc::make_mut(schedule).latest_state = origin.map(|object| LatestState {
            origin: object.to_string(),
            ..LatestState::default()
        });
    }
}

/// Where an incarnation stores its state of this time.
#[must_use]
pub fn place(prefix: &Location, cluster: &ClusterId, incarnation: u64, now: Timestamp) -> Location {
    let name = time_name(now);
    prefix.join(&format!(
        "{cluster}/{STATE_FOLDER}{incarnation}/{name}.backup"
    ))
}

/// The cluster, the incarnation and the time at the end of the path of a latest state.
fn parse(path: &str) -> Option<(&str, u64, Timestamp)> {
    let mut parts = path.rsplit('/');
    let time = parse_time(parts.next()?.strip_suffix(".backup")?)?;
    let incarnation = parts.next()?.strip_prefix(STATE_FOLDER)?.parse().ok()?;
    Some((parts.next()?, incarnation, time))
}

/// The prefix above a location that is the folder of an incarnation, or one of its states.
#[must_use]
pub fn prefix_of(given: &Location) -> Option<Location> {
    let text = given.to_string();
    let (own, rest) = text.rsplit_once(&format!("/{STATE_FOLDER}"))?;
    let is_folder = rest.trim_end_matches('/').parse::<u64>().is_ok();
    let (prefix, _) = own
        .rsplit_once('/')
        .filter(|_| is_folder || parse(&text).is_some())?;
    if prefix.is_empty() { "/" } else { prefix }.parse().ok()
}

/// The last states of an original and of its restored cluster, if they have run next to each other and one of them has
/// written last. Only the user knows which of the two serves.
#[must_use]
pub fn rivals<'a>(stored: &'a [StoredState], cluster: &str) -> Option<[&'a StoredState; 2]> {
    let own = stored.iter().filter(|state| state.cluster == cluster);
    let mut states = own.filter_map(|state| Some((parse(state.object.name())?.1, state)));
    let newest = states.next()?;
    let mut lately = states.filter(|other| newest.1.time.since(other.1.time) < SILENT_AFTER);
    lately.find_map(|other| {
        let [(earlier, original), (began, restored)] = match other.0 < newest.0 {
            true => [other, newest],
            false => [newest, other],
        };
        (earlier < began && original.time.0 > began).then_some([original, restored])
    })
}

/// The states in the listing of a prefix, of a cluster below it, or of one set, the newest first. A set's state is written
/// last, but every change that matters in between leads to a later upload.
#[must_use]
pub fn stored(listed: &Location, entries: &[Entry], sets: &[BackupSet]) -> Vec<StoredState> {
    let in_sets = sets.iter().filter(|set| set.has_cluster());
    let in_sets = in_sets.map(|set| StoredState {
        time: set.time,
        cluster: set.cluster.clone(),
        object: set.location.join(&Item::Cluster.name()),
        set: Some(set.location.clone()),
    });
    // Longer names belong to longer prefixes.
    let near = entries
        .iter()
        .filter(|entry| (1..=2).contains(&entry.name.matches('/').count()));
    let latest = near.filter_map(|entry| {
        let object = listed.join(&entry.name);
        let (cluster, _, time) = parse(object.name())?;
        Some(StoredState {
            time,
            cluster: cluster.to_owned(),
            object,
            set: None,
        })
    });
    let mut all = Vec::from_iter(in_sets.chain(latest));
    all.sort_by_key(|state| (state.time, state.set.is_none()));
    all.reverse();
    all
}

/// The states that a restore tries, in this order: the first [stored] one of each cluster. `running` is the state of the
/// cluster that restores, unless it is a new host. If that cluster has a backup, the others do not matter.
#[must_use]
pub fn candidates<'a>(stored: &'a [StoredState], running: Option<&State>) -> Vec<&'a StoredState> {
    let schedule = running.and_then(State::backup_schedule);
    let record = schedule.and_then(|schedule| schedule.latest_state.as_ref());
    let is_origin = |state: &StoredState| {
        record.is_some_and(|record| parse(&record.origin) == parse(state.object.name()))
    };
    let mut seen = BTreeSet::new();
    let usable = stored
        .iter()
        .filter(|state| running.is_none() || state.set.is_some() || is_origin(state));
    let mut newest = Vec::from_iter(usable.filter(|state| seen.insert(&*state.cluster)));
    let own = running.and_then(State::cluster).map(|cluster| &cluster.id);
    if let Some(own) = own.filter(|id| seen.contains(id.as_str())) {
        newest.retain(|state| state.cluster == own.as_str());
    }
    newest
}

/// What to remove from the listing of the cluster's folder, after the state of `saved_at` was stored.
#[must_use]
pub fn outdated(state: &State, entries: &[Entry], saved_at: Timestamp) -> Vec<String> {
    let Some((cluster, schedule)) = state.cluster().zip(state.backup_schedule()) else {
        return Vec::new();
    };
    let found = Vec::from_iter(entries.iter().filter_map(|entry| {
        let (_, incarnation, time) = parse(&format!("{}/{}", cluster.id, entry.name))?;
        Some((incarnation, time, &entry.name))
    }));
    // Names have whole seconds.
    let whole = |ms: u64| Timestamp(ms / 1000 * 1000);
    let began = whole(cluster.incarnation);
    let expiry = began.after(schedule.interval.saturating_mul(schedule.keep));
    let has_set = schedule.last_good.iter().any(|good| good.set > expiry)
        && !schedule.has_other_writer(saved_at);
    // The one before stays too, for a restore that has just listed it.
    let earlier = found
        .iter()
        .filter(|found| found.0 == cluster.incarnation && found.1 < whole(saved_at.0));
    let previous = earlier.map(|found| found.1).max();
    let has_ended = |other: u64| {
        let mut times = found.iter().filter(|found| found.0 == other);
        has_set && other < cluster.incarnation && times.all(|found| found.1 < began)
    };
    let mut names = Vec::new();
    for &(incarnation, time, name) in &found {
        if has_ended(incarnation) {
            let index = format!("{STATE_FOLDER}{incarnation}/{}", Item::Images.name());
            names.extend([index, name.clone()]);
        } else if incarnation == cluster.incarnation && Some(time) < previous {
            names.push(name.clone());
        }
    }
    names
}

/// How long the upload of `state` may wait after that of `saved`; `None` if a restore of either gives the same.
#[must_use]
pub fn delay(saved: &State, state: &State) -> Option<Duration> {
    if !has_same_settings(saved, state) || !has_same_data(saved, state) {
        return Some(Duration::ZERO);
    }
    let running = state
        .deployments
        .values()
        .filter(|deployment| deployment.state == DeploymentState::Running);
    let deploying = BTreeSet::from_iter(running.map(|deployment| &deployment.stack));
    let ids = BTreeSet::from_iter(saved.services.keys().chain(state.services.keys()));
    let delays = ids.into_iter().filter_map(|id| {
        let (old, new) = (saved.services.get(id), state.services.get(id));
        let service = new.or(old).filter(|one| one.spec.one_off.is_none())?;
        let delay = match old.zip(new) {
            Some((old, new)) if has_ended(saved, old) == has_ended(state, new) => {
                delay_of_service(old, new)?
            }
            _ => Duration::ZERO,
        };
        let stack = service.spec.labels.get(NAMESPACE_LABEL);
        let is_deploying = stack.is_some_and(|stack| deploying.contains(stack));
        let has_migrated = new.is_some_and(|new| {
            let is_new = old.is_none_or(|old| old.spec_version != new.spec_version);
            let has_steps = !new.spec.pre_start.is_empty() && !new.waiting;
            (has_steps && (is_new || old.is_some_and(|old| old.waiting)))
                || (has_ended(state, new)
                    && (is_new || old.is_some_and(|old| !has_ended(saved, old))))
        });
        Some(if is_deploying && !has_migrated {
            MINOR_DELAY
        } else {
            delay
        })
    });
    delays.min()
}

fn delay_of_service(old: &Arc<Service>, new: &Arc<Service>) -> Option<Duration> {
    let progress = |service: &Service| {
        let update = service.update_status.as_ref().map(|status| status.state);
        let is_off = service.spec.mode.replicas() == Some(0);
        let waits = (service.waiting, service.step_repeat);
        (update, is_off, waits, service.removing)
    };
    if progress(old) != progress(new) || old.host_paths != new.host_paths {
        Some(Duration::ZERO)
    } else if Arc::ptr_eq(old, new) || old.spec == new.spec {
        None
    } else if is_minor_change(&old.spec, &new.spec) {
        Some(MINOR_DELAY)
    } else {
        Some(Duration::ZERO)
    }
}

/// Whether a service was only scaled, perhaps back again, or a scheduled job has only run.
fn is_minor_change(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let mut changed = ServiceSpec {
        mode: new.mode,
        docker_form: new.docker_form.clone(),
        origins: new.origins.clone(),
        ..old.clone()
    };
    if new.is_triggered() {
        changed.task.force_update = new.task.force_update;
    }
    changed == *new
}

/// Whether work is over, so that a restored cluster must not start it again.
fn has_ended(state: &State, service: &Service) -> bool {
    let spec = &service.spec;
    let may_end = spec.mode.is_job() || spec.task.restart.condition() != RestartCondition::Any;
    let tasks = || state.tasks_of(&service.id);
    let has_run = |task: &Task| task.spec_version == service.spec_version;
    may_end && !spec.is_triggered() && !tasks().any(Task::is_live) && tasks().any(has_run)
}

/// Compares what users have set, apart from services.
fn has_same_settings(saved: &State, state: &State) -> bool {
    let both = [saved, state];
    let clusters = both.map(|state| {
        let cluster = state.cluster()?;
        let secrets = (&cluster.worker_secret, &cluster.manager_secret);
        Some((&cluster.spec, cluster.schema, &cluster.backup_key, secrets))
    });
    let schedules = both.map(|state| {
        let schedule = state.backup_schedule()?;
        let at = schedule.at.as_ref().map(|at| (&at.time, &at.timezone));
        let good = schedule.last_good.as_ref().map(|good| good.set);
        let rhythm = (schedule.interval, schedule.keep, at, schedule.verifies);
        // This upload shows that the cluster has outlived the restore of the other one.
        let is_shared = schedule.has_other_writer(state.time());
        Some((&schedule.destination, rhythm, good, is_shared))
    });
    let notifiers = both.map(|state| {
        let notifier = state.notifier()?;
        Some((&notifier.url, notifier.ping.as_ref().map(|ping| &ping.url)))
    });
    let nodes = both.map(|state| {
        let nodes = state.nodes();
        nodes.map(|node| (&node.id, &node.spec, &node.manager))
    });
    let deployments = both.map(|state| {
        let all = state.deployments.values();
        let states = all.map(|deployment| (&deployment.id, deployment.state));
        states.filter(|(_, state)| *state != DeploymentState::Running)
    });
    let certificates = both.map(|state| {
        let all = state.certificates.values();
        all.filter_map(|certificate| certificate.issued.as_ref())
    });
    // Each new task changes the last address of its network.
    let networks = both.map(|state| state.networks().map(|network| (&network.id, &network.spec)));
    clusters[0] == clusters[1]
        && schedules[0] == schedules[1]
        && notifiers[0] == notifiers[1]
        && are_equal(nodes)
        && are_equal(deployments)
        && are_equal(certificates)
        && are_equal(networks)
        && saved.files == state.files
}

/// Compares where the data of volumes is, and what a restore needs to find its backups.
fn has_same_data(saved: &State, state: &State) -> bool {
    let volumes = [saved, state].map(|state| {
        state.volumes().map(|volume| {
            let copy = (&volume.node, &volume.identity, volume.data());
            (&volume.name, copy, volume.last_backup.is_some())
        })
    });
    let archives = [saved, state].map(|state| {
        let all = state.backup_schedule().into_iter();
        let all = all.flat_map(|schedule| &schedule.wal);
        all.map(|status| {
            (
                &status.volume,
                status.has_base,
                status.ranges.len(),
                &status.images,
            )
        })
    });
    are_equal(volumes) && are_equal(archives)
}

fn are_equal<I: Iterator<Item: PartialEq>>([one, other]: [I; 2]) -> bool {
    one.eq(other)
}

#[cfg(test)]
#[path = "latest_state_tests.rs"]
mod tests;
