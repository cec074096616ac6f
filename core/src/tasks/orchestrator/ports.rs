//! The ports that a new task must open before an update relies on it.
//!
//! Without a health check, a task runs as soon as its program was started. The program may still need many seconds
//! until it accepts connections. If an update replaced the next task meanwhile, none would serve.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use crate::model::{
    ClosedPort, ContainerStatus, PortSpec, Protocol, Reach, Service, Task, TaskState, Timestamp,
};
use crate::state::State;

/// A new task that opens fewer ports than the others counts after this time: its version may not need them.
const PATIENCE: Duration = Duration::from_secs(60);

/// How long a new task may listen on a wrong port. A program may open its ports one after the other.
const WRONG_FOR: Duration = Duration::from_secs(30);

/// The first port that Linux uses for programs that do not choose one. Each task has other ones.
const FIRST_EPHEMERAL: u16 = 32_768;

/// Ports inside a container.
pub(super) type Ports = BTreeSet<(Protocol, u16)>;

/// The ports on which all earlier tasks of a service listen, apart from tasks that listen on none. A new task counts as
/// an earlier one once it has run for long enough: a port that the new version does not open delays one slot only.
pub(super) fn expected(state: &State, service: &Service, now: Timestamp) -> Ports {
    let is_earlier =
        |task: &&Task| service.is_outdated(task) || task.status.at.after(PATIENCE) <= now;
    let tasks = state.tasks_of(&service.id).filter(|task| task.is_healthy());
    let earlier: Vec<&Task> = tasks.filter(is_earlier).collect();
    let common = |opened: fn(&Task) -> Ports| {
        let all = earlier.iter().map(|task| opened(task));
        let known = all.filter(|ports| !ports.is_empty());
        known
            .reduce(|some, others| &some & &others)
            .unwrap_or_default()
    };
    let mut ports = &common(opened_tcp) | &common(opened_udp);
    // A target that the update replaces by another one is not opened again.
    let targets = |ports: &[PortSpec]| {
        ports
            .iter()
            .map(|it| (it.protocol, it.target))
            .collect::<Ports>()
    };
    let new = targets(&service.spec.ports);
    for task in earlier
        .iter()
        .filter(|task| task.ports != service.spec.ports)
    {
        let old = targets(&task.ports);
        if !new.is_subset(&old) {
            ports.retain(|port| new.contains(port) || !old.contains(port));
        }
    }
    ports
}

fn opened_tcp(task: &Task) -> Ports {
    let containers = task.status.container.iter();
    containers
        .flat_map(|container| container.listening.iter().copied())
        .filter(|&port| port != ContainerStatus::ALL_PORTS && port < FIRST_EPHEMERAL)
        .map(|port| (Protocol::Tcp, port))
        .collect()
}

fn opened_udp(task: &Task) -> Ports {
    let udp = task.udp_targets().map(|port| (Protocol::Udp, port));
    udp.filter(|&(protocol, port)| task.has_opened(protocol, port))
        .collect()
}

/// Whether a task that an update replaces answers on a published port. A task that [is deaf](is_deaf) must not take its
/// place, however long it has run: its version may listen on the wrong port.
pub(super) fn old_task_answers(state: &State, service: &Service) -> bool {
    let mut tasks = state.tasks_of(&service.id);
    tasks.any(|task| {
        let mut targets = task.tcp_targets();
        task.is_member()
            && targets.any(|target| task.reach(target) == Reach::Answers)
            && service.is_outdated(task)
    })
}

/// A new task that listens, but not where its ports lead, and the time at which its update fails for that. Ports that old
/// tasks have besides their targets prove nothing: a debugger or metrics may listen long before the application does.
pub(crate) fn misdirected(state: &State, service: &Service) -> Option<(ClosedPort, Timestamp)> {
    let members = || state.tasks_of(&service.id).filter(|task| task.is_member());
    let is_aside = |port: u16| {
        let mut old = members().filter(|task| service.is_outdated(task));
        old.any(|task| {
            opened_tcp(task).contains(&(Protocol::Tcp, port))
                && task.tcp_targets().all(|it| it != port)
        })
    };
    let listens_elsewhere = |task: &&Task| {
        let probed = task.status.container.iter().flat_map(|it| &it.probed);
        let mut ports = probed.flat_map(|it| &it.sockets).map(SocketAddr::port);
        ports.any(|port| port < FIRST_EPHEMERAL && !is_aside(port))
    };
    let task = members()
        .filter(|task| is_deaf(task) && !service.is_outdated(task))
        .find(listens_elsewhere)?;
    let began = service.update_status.as_ref()?.started_at;
    let at = task.status.at.max(began).after(WRONG_FOR);
    let port = task.closed_ports(at).into_iter().next()?;
    old_task_answers(state, service).then_some((port, at))
}

/// Whether a task has published TCP ports, and all of them are closed.
pub(crate) fn is_deaf(task: &Task) -> bool {
    let mut targets = task.tcp_targets().peekable();
    targets.peek().is_some() && targets.all(|target| matches!(task.reach(target), Reach::Closed(_)))
}

/// When a running task counts as ready although it has not opened these ports; `None` if it has.
pub(super) fn deadline(task: &Task, ports: &Ports) -> Option<Timestamp> {
    let opens = task.status.state == TaskState::Running
        && !ports
            .iter()
            .all(|&(protocol, port)| task.has_opened(protocol, port));
    opens.then(|| task.status.at.after(PATIENCE))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::model::Probed;
    use crate::testing::{World, ingress, service_id, spec};

    /// An update from target 80 to 81. The old task listens on 80 and on a port for metrics.
    fn changing_target() -> World {
        let mut world = World::new(1);
        let mut web = spec("web", 1);
        web.ports = vec![ingress(80, 80)];
        world.create(1, web);
        world.settle();
        listen(&mut world, 80, &[80, 9090]);
        world.update(1, |spec| spec.ports[0].target = 81);
        world.settle();
        world
    }

    /// The task with this target runs, and listens on these ports.
    fn listen(world: &mut World, target: u16, ports: &[u16]) {
        let mut task = world
            .members()
            .into_iter()
            .find(|it| it.ports[0].target == target)
            .unwrap();
        let probed = Probed {
            closed: Vec::from_iter((!ports.contains(&target)).then_some(target)),
            sockets: ports
                .iter()
                .map(|&port| SocketAddr::from(([0; 4], port)))
                .collect(),
            ..Probed::default()
        };
        task.status.state = TaskState::Running;
        task.status.container = Some(ContainerStatus {
            listening: ports.to_vec(),
            probed: Some(probed),
            ..ContainerStatus::default()
        });
        world.state.put_task(Arc::new(task));
    }

    #[test]
    fn a_replaced_target_is_not_awaited() {
        let World { state, now, .. } = changing_target();
        let awaited = expected(&state, state.service(&service_id(1)).unwrap(), now);
        assert_eq!(awaited, Ports::from([(Protocol::Tcp, 9090)]));
    }

    #[test]
    fn a_slow_start_is_no_wrong_port() {
        for (ports, is_wrong) in [
            (&[][..], false),
            (&[9090], false),
            (&[40_000], false),
            (&[81], false),
            (&[80, 9090], true),
            (&[3000], true),
        ] {
            let mut world = changing_target();
            listen(&mut world, 81, ports);
            let found = misdirected(&world.state, world.state.service(&service_id(1)).unwrap());
            assert_eq!(found.is_some(), is_wrong, "{ports:?}");
        }
    }
}
