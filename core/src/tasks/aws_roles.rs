//! Decides who gets the credentials of an IAM role.
//!
//! ```text
//! agent ─▶ any manager: is it this node's task? ─▶ STS
//!   └─▶ file in memory ◀─ relay ◀─ GET 169.254.170.2/v2/credentials/FILE ─ SDK in the container
//! ```
//!
//! The agent's part is in `agent/src/credentials`, and the server is `network/src/credentials.rs`.
//!
//! # Invariants
//!
//! - Only managers call STS. Credentials enter neither the log nor a disk.
//! - A node gets only the roles of the tasks that may run on it.
//! - A role that can join the cluster is never assumed. This is checked at each renewal.
//! - A task is ready only with its credentials, so a wrong role stops no task of the previous version.
//! - The relay answers only the task's own address, and only for a random name that the container has in a variable.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the daemon restarts or is upgraded | none: the files and their server stay, and the new daemon renews at once |
//! | the leader or the quorum is lost | none: each manager answers from its replica |
//! | all managers or STS are unreachable | credentials last until they expire, new tasks wait, and the node raises an alarm |
//! | the role no longer trusts the managers | the same, but new tasks are rejected |
//! | a host reboots without managers | its tasks with a role wait for a manager |

use crate::model::{
    ClusterSpec, ContainerSpec, EngineNetwork, InvalidSpec, MountKind, Node, NodeId, RoleArn,
    RuntimeKind, ServiceSpec, Task, TaskId,
};
use crate::state::State;

/// The limit of STS.
const MAX_SESSION_NAME: usize = 64;

/// The role of a container, and the name of its session in CloudTrail; `None` unless the container may run on this node.
#[must_use]
pub fn granted<'a>(
    state: &'a State,
    node: &NodeId,
    task: &TaskId,
    container: usize,
) -> Option<(&'a str, String)> {
    let task = state
        .task(task)
        .filter(|it| it.node.as_ref() == Some(node) && (it.is_live() || it.needs_files()))?;
    let (_, role) = task.spec.aws_roles().find(|(at, _)| *at == container)?;
    Some((role, session(&task.service_name, task.id.as_str())))
}

/// `SERVICE.END`. With its dot, it cannot be taken for the session of an instance.
#[must_use]
pub fn session(service: &str, end: &str) -> String {
    format!(
        "{service:.length$}.{end}",
        length = MAX_SESSION_NAME.saturating_sub(end.len() + 1)
    )
}

/// Checks a role before it is assumed.
///
/// # Errors
/// Hosts join the cluster with this role, or have done so.
pub fn check(state: &State, role: &str) -> Result<(), InvalidSpec> {
    match state
        .cluster()
        .is_some_and(|cluster| is_of_hosts(state, &cluster.spec, role))
    {
        true => Err(InvalidSpec(format!(
            "role {role} is a role of the cluster's hosts, so no task can have it: create a separate role for the service"
        ))),
        false => Ok(()),
    }
}

/// Checks new settings of the cluster.
///
/// # Errors
/// They let hosts join with a role that tasks have.
pub fn check_trust(state: &State, spec: &ClusterSpec) -> Result<(), InvalidSpec> {
    let services = state
        .present_and_held_specs()
        .map(|it| (&it.name, &it.task));
    let tasks = state
        .tasks()
        .filter(|it| it.is_live())
        .map(|it| (&it.service_name, &it.spec));
    for (name, task) in services.chain(tasks) {
        let is_new = |role: &str| is_of_hosts(state, spec, role) && check(state, role).is_ok();
        if let Some((_, role)) = task.aws_roles().find(|(_, role)| is_new(role)) {
            return Err(InvalidSpec(format!(
                "service {name} has the role {role}, so hosts cannot join with that IAM role: use separate roles for \
                 hosts and services"
            )));
        }
    }
    Ok(())
}

/// Refuses a role for containers that could not fetch its credentials.
pub(crate) fn admit(state: &State, spec: &ServiceSpec) -> Result<(), InvalidSpec> {
    let is_internal = |(name, _)| state.network_named(name).is_some_and(|it| it.spec.internal);
    let is_closed = match spec.task.engine_network() {
        Some(network) => network != EngineNetwork::Host,
        None => spec.task.attachments().all(is_internal),
    };
    match is_closed && spec.task.aws_roles().next().is_some() {
true => Err(InvalidSpec("an IAM role does not work on an internal network, on `bridge` or on `none`: connect the \
                         service to another network".to_owned())),
false => Ok(()),
}
}

/// How a task gets around the hop limit of the metadata service; `None` for an ordinary container.
pub(crate) fn way_to_host(node: &Node, task: &Task) -> Option<&'static str> {
    let any = |test: fn(&ContainerSpec) -> bool| task.spec.containers.iter().any(test);
    let ways = [
        (
            node.description.runtime == RuntimeKind::Process,
            "no container",
        ),
        (
            task.spec.engine_network() == Some(EngineNetwork::Host),
            "the host's network",
        ),
        (any(is_privileged), "privileges"),
        (
            any(|it| it.engine.settings.pid.as_deref() == Some("host")),
            "the host's processes",
        ),
        (
            any(mounts_socket) || !task.spec.docker_sockets().is_empty(),
            "the socket of Docker or swarmlet",
        ),
        (any(mounts_system), "system files of the host"),
    ];
    ways.into_iter().find_map(|(has, way)| has.then_some(way))
}

fn is_privileged(container: &ContainerSpec) -> bool {
    let mut added = container
        .engine
        .cap_add
        .iter()
        .map(|it| it.trim_start_matches("CAP_"));
    container.engine.settings.privileged()
        || added.any(|it| ["ALL", "SYS_ADMIN", "SYS_MODULE"].contains(&it))
}

/// A read-only mount does not prevent connections.
fn mounts_socket(container: &ContainerSpec) -> bool {
    let binds = container
        .mounts
        .iter()
        .filter(|it| it.kind == MountKind::Bind);
    let mut paths = binds.map(|it| it.source.trim_end_matches('/'));
    paths.any(|path| {
        let below = path.trim_start_matches("/var").strip_prefix("/run");
        path.is_empty()
            || below.is_some_and(|it| {
                it.is_empty()
                    || ["/docker", "/containerd", "/swarmlet"]
                        .iter()
                        .any(|name| it.starts_with(name))
            })
    })
}

/// The node's key can be read, or the host's programs and their settings can be changed.
fn mounts_system(container: &ContainerSpec) -> bool {
    container
        .mounts
        .iter()
        .filter(|it| it.kind == MountKind::Bind)
        .any(|mount| {
            let path = mount.source.trim_end_matches('/');
            ["/var", "/var/lib", "/var/lib/swarmlet"].contains(&path)
                || (!mount.read_only && ["/etc", "/home", "/root", "/usr"].contains(&path))
        })
}

fn is_of_hosts(state: &State, spec: &ClusterSpec, role: &str) -> bool {
    let Some((trust, role)) = spec.aws.as_ref().zip(RoleArn::parse(role)) else {
        return false;
    };
    let joined = state
        .nodes()
        .filter_map(|node| node.lifecycle.iam_role.as_ref());
    trust.account == role.account
        && trust
            .roles()
            .chain(joined)
            .any(|name| name.eq_ignore_ascii_case(role.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Command;
    use crate::model::{AwsTrust, TaskState};
    use crate::testing::{World, node_id, spec};

    const WEB: &str = "arn:aws:iam::123456789012:role/web";

    fn world() -> World {
        let (mut world, mut web) = (World::new(1), spec(&"w".repeat(63), 1));
        web.task.containers[0].settings.aws_role = Some(WEB.to_owned());
        world.create(1, web);
        world.settle();
        world.run_all();
        world
    }

    #[test]
    fn only_its_node_gets_the_role_of_a_task_and_only_until_it_has_stopped() {
        let mut world = world();
        let id = world.members()[0].id.clone();
        let ask = |world: &World, node, at| {
            granted(&world.state, &node_id(node), &id, at).map(|(_, session)| session.len())
        };
        assert_eq!(
            [ask(&world, 1, 0), ask(&world, 2, 0), ask(&world, 1, 1)],
            [Some(64), None, None]
        );
        world.scale(1, 0);
        world.settle();
        assert!(ask(&world, 1, 0).is_some());
        world.report(&id, TaskState::Shutdown);
        assert_eq!(ask(&world, 1, 0), None);
    }

    #[test]
    fn hosts_and_tasks_never_share_a_role() {
        let mut world = world();
        let trusting = |role: &str| ClusterSpec {
            aws: Some(AwsTrust {
                account: "123456789012".to_owned(),
                worker_roles: vec![role.to_owned()],
                ..AwsTrust::default()
            }),
            ..ClusterSpec::default()
        };
        assert!(check_trust(&world.state, &trusting("WEB")).is_err());
        let (expected, spec) = (world.state.cluster().unwrap().version, trusting("host"));
        assert_eq!(check_trust(&world.state, &spec), Ok(()));
        world.ok(Command::UpdateCluster { expected, spec });
        for (name, is_allowed) in [
            ("host", false),
            ("Host", false),
            ("swarmlet-prod-task-a/host", false),
            ("host/web", true),
        ] {
            assert_eq!(
                check(&world.state, &WEB.replace("web", name)).is_ok(),
                is_allowed,
                "{name}"
            );
        }
    }
}
