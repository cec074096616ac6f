//! Derives the specification of a one-off job from that of its parent.

use std::collections::BTreeMap;

use crate::model::{
    Availability, Constraint, ContainerSpec, EndpointMode, HealthCheck, HealthTest, ModeKind,
    MountKind, NAMESPACE_LABEL, NodeId, OneOff, OneOffCommand, Part, Placeholder, RestartCondition,
    RestartPolicy, Service, ServiceId, ServiceSpec, TaskSpec, VariablePart, variable,
};
use crate::rules::host_paths;
use crate::state::State;

/// The maximum length of a service's name.
const MAX_NAME: usize = 63;

/// The name `PARENT-SUFFIX`. If it is too long, the parent's identifier replaces the end of its name.
pub(crate) fn name(parent: &Service, suffix: &str) -> String {
    let whole = format!("{}-{suffix}", parent.spec.name);
    if whole.len() <= MAX_NAME {
        return whole;
    }
    let end = format!("-{}-{suffix}", parent.id.short());
    let start = parent.spec.name.chars().take(MAX_NAME - end.len());
    start.chain(end.chars()).collect()
}

/// The job for a command. `step` is the number of a `pre_start` step.
pub(crate) fn job(
    state: &State,
    parent: &Service,
    name: String,
    step: Option<u32>,
    command: &OneOffCommand,
) -> ServiceSpec {
    let mut task = task(state, parent);
    if let Some(container) = task.containers.first_mut() {
        let kind = match step {
            Some(_) => OneOff::STEP,
            None if command.names_program() && !starts_database(parent, command) => OneOff::RUN,
            None => OneOff::SOLE_RUN,
        };
        if step.is_some() {
            container.entrypoint.clear();
            container.args.clear();
        }
        command.apply_to(container);
        take_out_of_service(container, kind);
        edit_templates(container, |text| bind(text, &parent.id, &parent.spec.name));
    }
    let mut mode = ModeKind::ReplicatedJob;
    if let Some(constraint) = pin(state, parent) {
        task.placement.constraints.push(constraint);
        // Other modes would tie the names of the node's volumes to this node.
        if parent.spec.mode.is_global() {
            mode = ModeKind::GlobalJob;
        }
    }
    let mut spec = ServiceSpec {
        name,
        labels: stack_label(&parent.spec.labels),
        mode: mode.initial(),
        task: task.into(),
        one_off: Some(OneOff {
            parent: parent.id.clone(),
            version: parent.spec_version,
            step,
        }),
        ..ServiceSpec::default()
    };
    if let Some(node) = sidecar_home(state, parent, &spec) {
        let constraints = &mut spec.task.placement.constraints;
        constraints.extend(format!("node.id=={node}").parse::<Constraint>().ok());
    }
    spec.lb.endpoint_mode = Some(EndpointMode::Dnsrr);
    if command.image.is_some() {
        crate::images::pin(state, None, &mut spec);
    }
    spec.normalize();
    spec
}

/// Whether a command only spells out the server of the parent's database.
pub(super) fn starts_database(parent: &Service, command: &OneOffCommand) -> bool {
    parent.spec.task.container().is_some_and(|own| {
        let mut container = own.clone();
        command.apply_to(&mut container);
        let is_own_command =
            (&container.entrypoint, &container.args) == (&own.entrypoint, &own.args);
        container.starts_database()
            || (is_own_command && !parent.spec.database_servers().is_empty())
    })
}

fn task(state: &State, parent: &Service) -> TaskSpec {
    let mut task = (*parent.spec.task).clone();
    task.containers.truncate(1);
    if parent.spec.has_primary() {
        // The job would write next to the member of slot 1, and could not run after the loss of that host.
        for container in &mut task.containers {
            container.mounts.retain(|mount| !mount.is_per_slot());
        }
    }
    task.restart = RestartPolicy {
        condition: Some(RestartCondition::None),
        ..RestartPolicy::default()
    };
    for network in &mut task.networks {
        network.aliases.clear();
    }
    // The parent's tasks may fill the only node that has the volumes. Before they have a node, the reservations stay, so
    // that the job does not create the volumes on a node that is too small for them.
    let mut tasks = state.tasks_of(&parent.id);
    if tasks.any(|one| one.is_live() && one.node.is_some()) {
        task.resources.reservations.nano_cpus = 0;
        task.resources.reservations.memory_bytes = 0;
    }
    task
}

/// The constraint that keeps a job on the [`home`] of its parent.
pub(super) fn pin(state: &State, parent: &Service) -> Option<Constraint> {
    format!("node.id=={}", home(state, parent)?).parse().ok()
}

/// The node of a task of the parent, if the parent's data is in places that the scheduler does not know: in paths of the
/// host, or in the volumes of a global service.
pub(super) fn home<'a>(state: &'a State, parent: &Service) -> Option<&'a NodeId> {
    let mut data = parent.spec.task.written_data();
    if !parent.spec.mode.is_global() && !data.any(|mount| mount.kind == MountKind::Bind) {
        return None;
    }
    let tasks = state.tasks_of(&parent.id);
    let placed = tasks.filter_map(|task| Some((task, state.node(task.node.as_ref()?)?)));
    let (_, node) = placed
        .filter(|(_, node)| node.is_ready() && node.spec.availability == Availability::Active)
        .filter(|(task, node)| host_paths::elsewhere(state, &node.id, task).is_none())
        .min_by_key(|(task, _)| (!task.is_member(), !task.is_live(), task.slot))?;
    Some(&node.id)
}

/// The node of a sidecar's volume, if the job is the first user of the main container's volumes. The parent's tasks need
/// all of them on one node.
fn sidecar_home<'a>(state: &'a State, parent: &Service, job: &ServiceSpec) -> Option<&'a NodeId> {
    let node = |name: &String| state.volume(name).map(|volume| &volume.node);
    let own = job.shared_volumes(None);
    if own.is_empty() || own.iter().any(|name| node(name).is_some()) {
        return None;
    }
    parent.shared_volumes().iter().find_map(node)
}

/// Removes what belongs to a server: names, checks, and the labels by which proxies find containers.
fn take_out_of_service(container: &mut ContainerSpec, kind: &str) {
    container.labels = stack_label(&container.labels);
    let label = OneOff::LABEL.to_owned();
    container.labels.insert(label, kind.to_owned());
    container.settings.hostname = None;
    container.settings.domainname = None;
    container.settings.unhealthy_action = None;
    container.engine.settings.tty = None;
    container.engine.settings.open_stdin = None;
    container.check = None;
    container.health = Some(HealthCheck {
        test: HealthTest::Disabled,
        ..HealthCheck::default()
    });
}

fn stack_label(labels: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let label = labels.get_key_value(NAMESPACE_LABEL).into_iter();
    label.map(|(key, it)| (key.clone(), it.clone())).collect()
}

/// Changes every text of a container that may have placeholders.
pub(crate) fn edit_templates(container: &mut ContainerSpec, edit: impl Fn(&str) -> String) {
    let replace = |text: &mut String| *text = edit(text);
    container.settings.hostname.iter_mut().for_each(replace);
    container.env.iter_mut().for_each(replace);
    for mount in &mut container.mounts {
        replace(&mut mount.source);
        replace(&mut mount.target);
        mount.options.templates_mut().for_each(replace);
    }
}

/// Replaces the placeholders for a service's identifier and name. With the job's own values, a volume such as
/// `{{.Service.Name}}-data` would be a new, empty one.
pub(super) fn bind(text: &str, id: &ServiceId, name: &str) -> String {
    fill(text, |placeholder| match placeholder {
        Placeholder::ServiceId => Some(id.to_string()),
        Placeholder::ServiceName => Some(name.to_owned()),
        _ => None,
    })
}

/// As [`bind`], and also replaces the slot.
pub(crate) fn bind_slot(text: &str, service: &Service, slot: u64) -> String {
    let text = bind(text, &service.id, &service.spec.name);
    fill(&text, |it| {
        (it == Placeholder::TaskSlot).then(|| slot.to_string())
    })
}

fn fill(text: &str, value: impl Fn(Placeholder) -> Option<String>) -> String {
    let parts = variable(text).unwrap_or_default();
    let filled = |part: &VariablePart<'_>| match part {
        VariablePart::Plain(Part::Placeholder(it)) => value(*it),
        _ => None,
    };
    if parts.iter().all(|part| filled(part).is_none()) {
        return text.to_owned();
    }
    parts
        .iter()
        .map(|part| filled(part).unwrap_or_else(|| part.source()))
        .collect()
}
