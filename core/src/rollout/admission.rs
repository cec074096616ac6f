//! Checks whether the current cluster can run what a valid specification asks for.
//!
//! The leader checks this before it proposes a change. `apply` does not: whether a log entry is accepted must not
//! depend on a node that joins at the same moment.

use crate::model::{
    Forward, InvalidSpec, NodeDescription, PortMode, PortSpec, Protocol, PublishedPort,
    ServiceSpec, Task,
};
use crate::state::State;

/// Limit for the total size of the specifications of a service's tasks. The managers store one specification for all
/// tasks, but a container engine stores one per container. A mistyped number of replicas must not fill the disks of
/// all nodes.
const MAX_TASKS_BYTES: usize = 256 << 20;

/// Maximum number of tasks of one service per node of the cluster. The network of a container engine has room for a
/// thousand containers, so a larger number is a typing error and would overload every host.
const MAX_TASKS_PER_NODE: usize = 5_000;

/// Refuses a service that no node can run, or whose published port a node uses itself. Parts that an update leaves
/// unchanged (compared with `before`) are not checked again, because a node may have joined since.
///
/// # Errors
/// [`InvalidSpec`] with the first problem found.
pub fn service(
    state: &State,
    before: Option<&ServiceSpec>,
    spec: &ServiceSpec,
) -> Result<(), InvalidSpec> {
    let was_published = |port: &PortSpec| {
        let mut ports = before.iter().flat_map(|before| &before.ports);
        ports.any(|old| (old.published, old.protocol) == (port.published, port.protocol))
    };
    for port in &spec.ports {
        if port.published != 0 && !was_published(port) {
            published(state, port)?;
            not_of_a_task(state, port)?;
        }
    }
    let held = state
        .service_named(&spec.name)
        .filter(|it| it.waiting && spec.is_triggered());
    let asks_for_run =
        held.filter(|it| spec.task.force_update == it.spec.task.force_update.wrapping_add(1));
    if let Some(gate) = asks_for_run.and_then(|job| job.gate.as_ref()) {
        return Err(InvalidSpec(format!(
            "job {} cannot run yet: {gate}",
            spec.name
        )));
    }
    let limit = |spec: &ServiceSpec| spec.task.resources.limits.nano_cpus;
    if before.map(limit) != Some(limit(spec)) {
        cpu_limit(state, limit(spec))?;
    }
    super::secret_variables::admit(spec)?;
    super::secret_variables::admit_commands(before, spec)?;
    crate::aws_roles::admit(state, spec)?;
    crate::guards::admit(state, before, spec)?;
    crate::fall_back::admit(state, before, spec)?;
    crate::volumes::check_drivers(state, before, spec)
}

/// Refuses a number of replicas that is too large for a cluster of this size, before any task is created. `spec_bytes` is
/// the encoded size of the specification.
///
/// # Errors
/// [`InvalidSpec`] with the largest possible number.
pub fn replicas(
    state: &State,
    before: Option<&ServiceSpec>,
    spec: &ServiceSpec,
    spec_bytes: usize,
) -> Result<(), InvalidSpec> {
    let replicas = |spec: &ServiceSpec| {
        let most = spec.autoscale.map(|autoscale| autoscale.max);
        most.or(spec.mode.replicas()).unwrap_or(0) as usize
    };
    let wanted = replicas(spec);
    let most = MAX_TASKS_BYTES / spec_bytes.max(1);
    if wanted > most {
        return Err(InvalidSpec(format!(
            "{wanted} replicas are too many for a specification of {spec_bytes} bytes: at most {most}; \
             ask for fewer, or move large environment variables into a mounted file"
        )));
    }
    // Only growth is checked: a service can still be updated after nodes were removed. A job may have any number of
    // completions.
    let grows = before.is_none_or(|before| wanted > replicas(before));
    let nodes = state.nodes().count();
    let most = nodes * MAX_TASKS_PER_NODE;
    if !grows || spec.mode.is_job() || wanted <= most {
        return Ok(());
    }
    let nodes = if nodes == 1 {
        "1 node".to_owned()
    } else {
        format!("{nodes} nodes")
    };
    Err(InvalidSpec(format!(
        "{wanted} replicas are too many for {nodes}: at most {most}; ask for fewer, or add nodes first"
    )))
}

fn published(state: &State, port: &PortSpec) -> Result<(), InvalidSpec> {
    // Not a rule of `validate`, because a service of version 0.1 may have this port and must stay updatable.
    if (port.published, port.protocol) == (Forward::KERNEL_PORT, Protocol::Tcp) {
        return Err(InvalidSpec(format!(
            "port {} cannot be published: swarmlet reserves it for the kernel path on every node: choose another \
             published port",
            port.published
        )));
    }
    let mut nodes = state.nodes().map(|node| &node.description);
    let taken = nodes.find_map(|node| {
        let used = node.own_ports().using(port.published, port.protocol)?;
        Some((&node.hostname, used))
    });
    match taken {
        Some((hostname, used)) => Err(InvalidSpec(format!(
            "port {} cannot be published: node {hostname} uses {used}: choose another published \
             port, or start the nodes with {}",
            port.published,
            used.remedy()
        ))),
        None => Ok(()),
    }
}

/// Refuses a port of the range for tasks that a node has already given away. Later tasks avoid it.
fn not_of_a_task(state: &State, port: &PortSpec) -> Result<(), InvalidSpec> {
    let number = port.published;
    for node in state.nodes() {
        let NodeDescription {
            hostname,
            task_ports: (first, last),
            probe_port,
            ..
        } = &node.description;
        if !(*first..=*last).contains(&number) {
            continue;
        }
        if number == *probe_port {
            return Err(InvalidSpec(format!(
                "port {number} cannot be published: node {hostname} uses it for probes from other nodes: choose \
                 another published port"
            )));
        }
        let has_it = |task: &&Task| {
            let mut ports = task.status.ports.iter();
            // A port that the task publishes itself is a matter for `apply` and the scheduler.
            !task.status.state.is_terminal()
                && ports.any(|own| (own.host, own.protocol) == (number, port.protocol))
                && !task
                    .ports
                    .iter()
                    .any(|own| own.mode == PortMode::Host && own.published == number)
        };
        if let Some(task) = state.tasks_on(&node.id).find(has_it) {
            return Err(InvalidSpec(format!(
                "port {number} cannot be published yet: task {} uses it on node {hostname}: move the task to another \
                 port with `swarmlet service update --force {}`",
                task.name(),
                task.service_name
            )));
        }
    }
    Ok(())
}

fn cpu_limit(state: &State, nano_cpus: u64) -> Result<(), InvalidSpec> {
    let nodes = state.nodes().map(|node| &node.description);
    let Some(largest) = nodes.max_by_key(|node| node.resources.nano_cpus) else {
        return Ok(());
    };
    let most = largest.resources.nano_cpus;
    if nano_cpus <= most {
        return Ok(());
    }
    Err(InvalidSpec(format!(
        "a limit of {} CPUs exceeds the CPUs of every node: the largest node is {} with {}",
        cpus(nano_cpus),
        largest.hostname,
        cpus(most)
    )))
}

fn cpus(nano_cpus: u64) -> String {
    let (whole, fraction) = (nano_cpus / 1_000_000_000, nano_cpus % 1_000_000_000);
    let text = format!("{whole}.{fraction:09}");
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Refuses a node that needs a port for itself which a service already publishes.
///
/// # Errors
/// [`PublishedPort`] for the first one.
pub fn node(state: &State, description: &NodeDescription) -> Result<(), PublishedPort> {
    let services = state.services().filter(|service| !service.removing);
    let published = services.flat_map(|service| {
        let ports = service.spec.ports.iter();
        ports.map(|port| (port.published, port.protocol, service.spec.name.as_str()))
    });
    description.own_ports().check(published)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{World, ingress, service_id, spec};

    /// A state with two nodes. `n2` uses other ports than the default.
    fn world() -> World {
        let mut world = World::new(1);
        let mut other = crate::testing::node(2);
        other.description.task_ports = (8000, 8999);
        other.description.daemon_ports = vec![2377, 9000];
        other.description.resources.nano_cpus = 8_000_000_000;
        world.ok(crate::command::Command::AddNode {
            node: Box::new(other),
        });
        world
    }

    #[track_caller]
    fn check(edit: impl FnOnce(&mut ServiceSpec), expected: Result<(), &str>) {
        let mut spec = spec("ng", 1);
        edit(&mut spec);
        let found = service(&world().state, None, &spec).map_err(|error| error.to_string());
        assert_eq!(found, expected.map_err(str::to_owned));
    }

    #[test]
    fn ports_that_a_node_uses_cannot_be_published() {
        check(|spec| spec.ports = vec![ingress(80, 9000)], Ok(()));
        check(|spec| spec.ports = vec![ingress(0, 80)], Ok(()));
        check(|spec| spec.ports = vec![ingress(27_017, 80)], Ok(()));
        let tasks = "port 29999 cannot be published: node n1 uses it as the last of its task ports 20000-29999: \
                     choose another published port, or start the nodes with another --task-ports";
        check(|spec| spec.ports = vec![ingress(29_999, 80)], Err(tasks));
        let host = || PortSpec {
            mode: PortMode::Host,
            ..ingress(29_999, 80)
        };
        check(|spec| spec.ports = vec![host()], Err(tasks));
        check(
            |spec| spec.ports = vec![ingress(9000, 80)],
            Err(
                "port 9000 cannot be published: node n2 uses it for its daemon: choose another \
                 published port, or start the nodes with another --listen-addr, --http-addr or --relay-addr",
            ),
        );
    }

    #[test]
    fn only_a_service_that_has_the_port_of_the_kernel_path_may_keep_it() {
        let reserved = "port 2373 cannot be published: swarmlet reserves it for the kernel path on every node: \
                        choose another published port";
        check(|spec| spec.ports = vec![ingress(2373, 80)], Err(reserved));
        let udp = PortSpec {
            protocol: Protocol::Udp,
            ..ingress(2373, 80)
        };
        check(|spec| spec.ports = vec![udp], Ok(()));
        let mut old = spec("ng", 1);
        old.ports = vec![ingress(2373, 80)];
        assert_eq!(old.validate(), Ok(()));
        assert_eq!(service(&world().state, Some(&old), &old), Ok(()));
    }

    #[test]
    fn a_port_that_a_task_has_is_refused_with_the_cure() {
        let mut world = World::new(1);
        let mut ng = spec("ng", 1);
        ng.ports = vec![ingress(80, 80)];
        world.create(1, ng);
        world.settle();
        world.run_all();
        let mut db = spec("db", 1);
        db.ports = vec![ingress(20_001, 80)];
        let error = service(&world.state, None, &db).unwrap_err().to_string();
        assert!(error.contains("service update --force ng"), "{error}");
        db.ports = vec![ingress(20_002, 80)];
        assert_eq!(service(&world.state, None, &db), Ok(()));
    }

    #[test]
    fn what_was_there_before_is_not_refused_again() {
        let mut before = spec("ng", 1);
        before.ports = vec![ingress(8999, 80)];
        let mut after = before.clone();
        after.ports.push(ingress(80, 81));
        let state = world().state;
        assert_eq!(service(&state, Some(&before), &after), Ok(()));
        after.ports.push(ingress(9000, 81));
        assert!(service(&state, Some(&before), &after).is_err());
    }

    #[test]
    fn a_limit_is_within_the_largest_node() {
        let limit = |spec: &mut ServiceSpec, nano| spec.task.resources.limits.nano_cpus = nano;
        check(|spec| limit(spec, 8_000_000_000), Ok(()));
        check(
            |spec| limit(spec, 8_500_000_000),
            Err(
                "a limit of 8.5 CPUs exceeds the CPUs of every node: the largest node is n2 with 8",
            ),
        );
    }

    #[test]
    fn a_mistyped_number_of_replicas_is_refused_with_what_is_possible() {
        let check = |nodes, before: Option<u32>, wanted, spec_bytes, expected: Result<(), &str>| {
            let before = before.map(|replicas| spec("ng", replicas));
            let state = World::new(nodes).state;
            let found = replicas(&state, before.as_ref(), &spec("ng", wanted), spec_bytes);
            let found = found.map_err(|error| error.to_string());
            assert_eq!(found, expected.map_err(str::to_owned));
        };
        check(3, None, 15_000, 100, Ok(()));
        let too_many = "15001 replicas are too many for 3 nodes: at most 15000; ask for fewer, or add nodes first";
        check(3, None, 15_001, 100, Err(too_many));
        check(3, Some(100), 15_001, 100, Err(too_many));
        // The service keeps its replicas although nodes were removed.
        check(1, Some(15_001), 15_001, 100, Ok(()));
        let one = "5001 replicas are too many for 1 node: at most 5000; ask for fewer, or add nodes first";
        check(1, None, 5_001, 100, Err(one));
        check(3, None, 13_421, 20_000, Ok(()));
        let large = "100000 replicas are too many for a specification of 20000 bytes: at most 13421; ask for fewer, or \
                     move large environment variables into a mounted file";
        check(3, Some(100), 100_000, 20_000, Err(large));
    }

    #[test]
    fn a_node_keeps_off_published_ports() {
        let mut world = World::new(1);
        let mut ng = spec("ng", 1);
        ng.ports = vec![ingress(8080, 80)];
        world.create(1, ng);
        let mut joining = crate::testing::node(2).description;
        assert_eq!(node(&world.state, &joining), Ok(()));
        joining.daemon_ports = vec![2377, 8080];
        assert_eq!(
            node(&world.state, &joining).unwrap_err().to_string(),
            "port 8080 is published by service ng, but this node would use it for its daemon: \
             start its daemon with another --listen-addr, --http-addr or --relay-addr"
        );
        (joining.daemon_ports, joining.task_ports) = (vec![2377], (8000, 8999));
        assert_eq!(node(&world.state, &joining), Ok(()));
        joining.task_ports = (8000, 8080);
        assert_eq!(
            node(&world.state, &joining).unwrap_err().to_string(),
            "port 8080 is published by service ng, but this node would use it as the last of its task ports \
             8000-8080: start its daemon with another --task-ports"
        );
        world.ok(crate::command::Command::RemoveService { id: service_id(1) });
        assert_eq!(node(&world.state, &joining), Ok(()));
    }
}
