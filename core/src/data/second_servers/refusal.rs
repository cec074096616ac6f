//! Refuses specifications that add a second server, and says how each replica gets its own volume.

use super::directory::{Claim, Overlap, most_tasks, overlap};
use super::services;
use crate::data::storage::expand;
use crate::defaults;
use crate::model::{
    MountKind, NAMESPACE_LABEL, Service, ServiceId, ServiceSpec, UpdateStatus, printable,
};
use crate::state::State;

const PER_SLOT: &str = "-{{.Task.Slot}}";

/// Why services must not get these specifications, while the `removed` ones go.
pub(crate) fn refusal(
    state: &State,
    specs: &[&ServiceSpec],
    removed: &[ServiceId],
) -> Option<String> {
    // A service that is scaled behind its gate keeps that number for its next version.
    let scaled = specs.iter().filter_map(|spec| {
        let service = state
            .service_named(&spec.name)
            .filter(|it| it.spec.task == spec.task && it.spec.mode != spec.mode)?;
        Some(with_tasks_of(waiting(state, service)?, spec))
    });
    let scaled = Vec::from_iter(scaled);
    let asked = specs.iter().copied().chain(&scaled);
    let asked = Vec::from_iter(asked.flat_map(|spec| Claim::all(state, spec)));
    if asked.is_empty() {
        return None;
    }
    // A service has its present directory until its update has completed, and a failure may bring it back.
    let staying = services(state).filter(|service| !removed.contains(&service.id));
    let versions = Vec::from_iter(staying.flat_map(|service| versions(state, service)));
    let others = versions
        .iter()
        .chain(specs.iter().copied())
        .filter(|spec| most_tasks(spec) > 0);
    let others = Vec::from_iter(others.flat_map(|spec| Claim::all(state, spec)));
    let reason = asked.iter().find_map(|claim| {
        of_replicas(state, claim, &others)
            .or_else(|| of_rival(state, claim, &others))
            .or_else(|| of_sidecar(state, claim))
            .or_else(|| of_release(state, claim, &others))
    })?;
    Some(format!(
        "{reason}; or, if no second server can start, pass --allow-data-loss"
    ))
}

/// Says that a server leaves its data behind for a new volume in each slot, as the refusal advises.
pub(crate) fn emptied(state: &State, spec: &ServiceSpec) -> Option<String> {
    let before = Claim::all(state, &state.service_named(&spec.name)?.spec);
    Claim::all(state, spec).iter().find_map(|claim| {
        let old = before.iter().find(|old| {
            old.server.database == claim.server.database
                && old.is_shared_by_tasks(state, &[])
                && overlap(&old.directories, &claim.directories) == Overlap::Never
        })?;
        let mount = claim.server.mount;
        let has_data = expand(spec, &mount.source, 1).is_some_and(|it| state.volume(&it).is_some());
        (mount.is_per_slot() && !has_data).then(|| {
            format!(
                "service {} gives each slot its own database, and copies nothing: the present data stays in {}. A slot \
                 starts empty unless you have restored a backup to its volume\n",
                spec.name,
                printable(&old.server.mount.describe())
            )
        })
    })
}

fn of_replicas(state: &State, claim: &Claim<'_>, others: &[Claim<'_>]) -> Option<String> {
    let spec = claim.spec;
    let has_as_many = |old: &Claim<'_>| {
        old.tasks() >= claim.tasks()
            && most_tasks(old.spec) >= most_tasks(spec)
            && old.is_shared_by_tasks(state, others)
    };
    if most_tasks(spec) <= 1
        || !claim.is_shared_by_tasks(state, others)
        || present(state, claim).iter().any(has_as_many)
    {
        return None;
    }
    let keep = if spec.mode.is_global() {
        "use one replica instead of a global mode"
    } else if spec.autoscale.is_some() {
        "use one replica, without autoscaling"
    } else {
        "use one replica"
    };
    Some(format!(
        "service {} would run several servers of {} on {}, which destroys the database: {keep}; for separate databases, \
         {}; these volumes start empty{}",
        spec.name,
        claim.server.database,
        printable(&claim.server.mount.describe()),
        volume_per_slot(claim),
        copy_advice(state, claim),
    ))
}

fn of_rival(state: &State, claim: &Claim<'_>, others: &[Claim<'_>]) -> Option<String> {
    let exists = |other: &Claim<'_>| {
        let theirs = present(state, other);
        present(state, claim)
            .iter()
            .any(|own| theirs.iter().any(|theirs| own.rivals(state, theirs)))
    };
    let mut rivals = others
        .iter()
        .filter(|other| most_tasks(claim.spec) > 0 && claim.rivals(state, other));
    let other = &rivals.find(|other| !exists(other))?.spec.name;
    let takeover = match state.service_named(other) {
        Some(_) => {
            format!("; to take the data over, first remove service {other}, or scale it to 0")
        }
        None => String::new(),
    };
    Some(format!(
        "services {} and {other} would both run {} on {}, but two writers destroy a database: give each its own volume, \
         which starts empty{takeover}",
        claim.spec.name,
        claim.server.database,
        printable(&claim.server.mount.describe()),
    ))
}

fn of_sidecar(state: &State, claim: &Claim<'_>) -> Option<String> {
    let is_shared = |claim: &Claim<'_>| claim.tasks() > 0 && claim.is_shared_by_containers(state);
    (is_shared(claim) && !present(state, claim).iter().any(is_shared)).then(|| {
        format!(
            "sidecar {} would run a second server of {} on {}, which destroys the database: give it its own volume, or \
             another command",
            claim.server.container.owner(&claim.spec.name),
            claim.server.database,
            printable(&claim.server.mount.describe())
        )
    })
}

fn of_release(state: &State, claim: &Claim<'_>, others: &[Claim<'_>]) -> Option<String> {
    let spec = claim.spec;
    spec.release.percent()?;
    let is_unchanged = state.service_named(&spec.name).is_some_and(|service| {
        let applied = defaults::as_applied(state, service, spec, &[]);
        service.spec.release == spec.release && service.spec.makes(&applied.task, &applied.ports)
    });
    let is_server = claim.server.is_certain
        || !others
            .iter()
            .any(|other| other.server.is_certain && claim.meets(state, other));
    (is_server && !is_unchanged).then(|| {
        format!(
            "service {} cannot be updated with a canary or blue-green, because two versions of {} would run on {}: \
             remove that setting, or pass --update-canary 0% --update-strategy rolling",
            spec.name,
            claim.server.database,
            printable(&claim.server.mount.describe())
        )
    })
}

/// The servers that the service of a claim runs on its directory now.
fn present<'a>(state: &'a State, claim: &Claim<'_>) -> Vec<Claim<'a>> {
    let service = state.service_named(&claim.spec.name);
    let mut claims = service.map_or_else(Vec::new, |service| Claim::all(state, &service.spec));
    claims.retain(|old| old.tasks() > 0 && old.meets(state, claim));
    claims
}

/// The specifications that tasks of a service can get without a further request.
fn versions(state: &State, service: &Service) -> Vec<ServiceSpec> {
    let is_open = service.is_updating()
        || service
            .update_status
            .as_ref()
            .is_some_and(UpdateStatus::is_paused);
    let previous = service.previous_spec.as_deref().filter(|_| is_open);
    let previous = previous.map(|spec| with_tasks_of(spec, &service.spec));
    [&service.spec]
        .into_iter()
        .chain(waiting(state, service))
        .cloned()
        .chain(previous)
        .collect()
}

/// The specification that a service gets when its gate opens.
fn waiting<'a>(state: &'a State, service: &Service) -> Option<&'a ServiceSpec> {
    let gate = service.gate.as_ref().filter(|gate| !gate.is_closed)?;
    let mut history = state
        .history(service.spec.labels.get(NAMESPACE_LABEL)?)
        .into_iter();
    history
        .find(|deployment| deployment.number == gate.deployment)?
        .spec_of(&service.spec.name)
}

pub(super) fn with_tasks_of(spec: &ServiceSpec, other: &ServiceSpec) -> ServiceSpec {
    ServiceSpec {
        mode: other.mode,
        autoscale: other.autoscale,
        ..spec.clone()
    }
}

fn volume_per_slot(claim: &Claim<'_>) -> String {
    let (spec, mount) = (claim.spec, claim.server.mount);
    let (name, target) = (new_volume(claim), printable(&mount.target));
    let setting = if mount.options.volume.driver.options.contains_key("device") {
        format!("add {PER_SLOT} to both its name and its `device`")
    } else if !spec.labels.contains_key(NAMESPACE_LABEL) {
        format!("mount type=volume,source={name}{PER_SLOT},target={target}")
    } else {
        format!("mount a volume with `name: \"{name}{PER_SLOT}\"` at {target}")
    };
    format!("give each slot its own volume: {setting}")
}

/// The name of the volumes for the slots, without the slot.
fn new_volume(claim: &Claim<'_>) -> String {
    match claim.server.mount.kind {
        MountKind::Volume => printable(&claim.server.mount.source).to_string(),
        MountKind::Bind | MountKind::Tmpfs => format!("{}-data", claim.spec.name),
    }
}

fn copy_advice(state: &State, claim: &Claim<'_>) -> String {
    let (mount, name) = (claim.server.mount, new_volume(claim));
    if mount.kind != MountKind::Volume
        || !mount.options.volume.driver.is_plain()
        || state.volume(&mount.source).is_none()
    {
        return ", so copy any existing data first".to_owned();
    }
    format!(
        "; to keep the data in slot 1, stop the clients, and before that change run `swarmlet volume backup {name} FILE`; \
         after the change, run `swarmlet volume restore {name}-1 FILE`"
    )
}
