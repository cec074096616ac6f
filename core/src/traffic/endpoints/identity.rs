//! Derives the host names of a task. `network/src/names.rs` says how they resolve.

use std::borrow::Cow;

use crate::model::{Node, NodeState, Part, Task, TaskState, template};
use crate::state::State;

/// The engine uses so many characters of a container's identifier as its default host name.
const SHORT_ID: usize = 12;

/// How the other containers of its networks know a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskIdentity {
    /// Its slot. A task has the slot of the task that it replaces.
    pub slot: u32,
    /// The names that resolve to it. The first is the best answer to a question for its address.
    pub host_names: Vec<String>,
    /// Whether it has started and waits for its first passed check, on a node that is ready.
    pub awaits_health: bool,
}

/// `None` for a task with the defaults of version 0.1.0: its host name may mean another machine to its peers.
pub(super) fn of(state: &State, stack: &str, task: &Task) -> Option<TaskIdentity> {
    if !task.spec.has_compose_defaults() {
        return None;
    }
    let node = state.node(task.node.as_ref()?)?;
    let is_wanted = task.desired <= TaskState::Running && task.draining.is_none();
    Some(TaskIdentity {
        slot: task.slot,
        host_names: host_names(stack, task, node),
        awaits_health: is_wanted
            && task.status.state == TaskState::Starting
            && node.status.state == NodeState::Ready,
    })
}

fn host_names(stack: &str, task: &Task, node: &Node) -> Vec<String> {
    let settings = task.spec.container().map(|container| &container.settings);
    let container = task.status.container.as_ref();
    let id: Option<String> =
        container.map(|container| container.id.chars().take(SHORT_ID).collect());
    let given = settings.and_then(|settings| settings.hostname.as_deref());
    let host = match given.filter(|text| !text.is_empty()) {
        Some(text) => expand(text, task, node),
        None => id.clone(),
    };
    let domain = settings.and_then(|settings| settings.domainname.as_deref());
    let domain = domain.map(|domain| domain.trim_end_matches('.'));
    let full = host
        .as_ref()
        .zip(domain.filter(|domain| !domain.is_empty()));
    let full = full.map(|(host, domain)| format!("{host}.{domain}"));
    let mut names = Vec::new();
    for name in [full, host, compose_name(stack, task), id]
        .into_iter()
        .flatten()
    {
        if !name.is_empty() && !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

/// The name that Compose gives the container, such as `shop-web-2`.
fn compose_name(stack: &str, task: &Task) -> Option<String> {
    let service = task.service_name.strip_prefix(stack)?.strip_prefix('_')?;
    Some(format!("{stack}-{service}-{}", task.slot))
}

fn expand(text: &str, task: &Task, node: &Node) -> Option<String> {
    let hostname = &node.description.hostname;
    let parts = template(text).ok()?.into_iter().map(|part| match part {
        Part::Text(text) => text,
        Part::Placeholder(placeholder) => Cow::Owned(placeholder.value(task, &node.id, hostname)),
        Part::Property(property) => {
            Cow::Owned(property.value(&task.service_labels, &node.description.platform.arch))
        }
    });
    Some(parts.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{ContainerStatus, TaskSpec};
    use crate::testing::{World, spec};

    /// A placed task of the service `shop_zk`.
    fn placed(edit: impl FnOnce(&mut TaskSpec)) -> (World, Task) {
        let mut world = World::new(1);
        let mut spec = spec("shop_zk", 1);
        spec.task.defaults = TaskSpec::COMPOSE_DEFAULTS;
        edit(&mut spec.task);
        world.create(1, spec);
        world.settle();
        let task = world.members().remove(0);
        (world, task)
    }

    #[test]
    fn a_task_has_the_names_of_its_container() {
        let check = |host: Option<&str>, domain: Option<&str>, stack, expected: &str| {
            let (world, mut task) = placed(|spec| {
                let settings = &mut spec.containers[0].settings;
                settings.hostname = host.map(str::to_owned);
                settings.domainname = domain.map(str::to_owned);
            });
            task.status.container = Some(ContainerStatus {
                id: "0123456789abcdef".to_owned(),
                ..ContainerStatus::default()
            });
            let identity = of(&world.state, stack, &task).unwrap();
            assert_eq!(identity.host_names.join(" "), expected);
        };
        check(None, None, "", "0123456789ab");
        check(None, None, "shop", "0123456789ab shop-zk-1");
        check(None, Some("lan."), "", "0123456789ab.lan 0123456789ab");
        let all = "zk1.example.com zk1 shop-zk-1 0123456789ab";
        check(Some("zk{{.Task.Slot}}"), Some("example.com"), "shop", all);
    }

    #[test]
    fn earlier_defaults_have_no_names() {
        let (world, task) = placed(|spec| spec.defaults = 0);
        assert_eq!(of(&world.state, "shop", &task), None);
    }

    #[test]
    fn only_a_wanted_task_on_a_ready_node_awaits_health() {
        let (mut world, mut task) = placed(|_| {});
        let awaits = |world: &World, task: &Task| of(&world.state, "", task).unwrap().awaits_health;
        assert!(!awaits(&world, &task));
        task.status.state = TaskState::Running;
        assert!(!awaits(&world, &task));
        task.status.state = TaskState::Starting;
        assert!(awaits(&world, &task));
        let mut stopped = task.clone();
        stopped.desired = TaskState::Shutdown;
        assert!(!awaits(&world, &stopped));
        world.node_is(1, NodeState::Unknown);
        assert!(!awaits(&world, &task));
    }
}
