//! Which number an ingress port gets if its user has named none.
//!
//! Clients know the number, so it stays with its target. The ports that a service already has get their numbers first,
//! whatever their place in the list. A new port then avoids every number that a client may still use, or that a rollback
//! would bring back.

use std::collections::BTreeSet;

use crate::model::{PortMode, PortSpec, Protocol, Service, ServiceId, ServiceSpec};
use crate::state::State;

/// The schema from which these rules apply.
pub(crate) const SCHEMA: u32 = 7;

/// Why a port gets no number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NoNumber {
    /// The whole range is in use.
    Exhausted,
    /// Another port asks for the number that the cluster has chosen for this target.
    Taken { number: u16, target: u16 },
}

type Number = (u16, Protocol);

/// Numbers the ingress ports of a specification that are zero. `before` are the present ports of the service.
pub(crate) fn fill(
    state: &State,
    id: &ServiceId,
    spec: &mut ServiceSpec,
    before: &[PortSpec],
) -> Result<(), NoNumber> {
    if !spec.ports.iter().any(is_open) {
        return Ok(());
    }
    let others = || state.services().filter(|other| other.id != *id);
    let rivals = others().filter(|other| !other.removing && other.gate.is_none());
    let rivals = Vec::from_iter(rivals.flat_map(|other| &other.spec.ports));
    let ports = &mut spec.ports;
    reuse(ports, &Vec::from_iter(before), |port, own| {
        !rivals
            .iter()
            .copied()
            .chain(own)
            .any(|other| port.excludes(other))
    });
    if let Some(lost) = before.iter().find(|old| is_lost(old, ports)) {
        let (number, target) = (lost.published, lost.target);
        return Err(NoNumber::Taken { number, target });
    }
    // The last clients of a service that is being removed may still be connected, so its ports count.
    let theirs = others().flat_map(|other| &other.spec.ports);
    let mut used = BTreeSet::from_iter(theirs.chain(before).chain(&*ports).map(number));
    let is_of_node = |&(number, protocol): &Number| {
        let mut nodes = state.nodes();
        nodes.any(|node| node.description.own_ports().include(number, protocol))
    };
    let earlier = earlier_specs(state).filter(|earlier| earlier.name == spec.name);
    let earlier = earlier.flat_map(|earlier| &earlier.ports);
    let earlier = earlier.filter(|old| is_automatic(old) && !used.contains(&number(old)));
    reuse(ports, &Vec::from_iter(earlier), |port, own| {
        !is_of_node(&number(port)) && !own.iter().any(|other| other.has_number_of(port))
    });
    used.extend(ports.iter().map(number));
    let remembered = remembered(state);
    for port in ports.iter_mut().filter(|port| is_open(port)) {
        let all = PortSpec::AUTOMATIC.map(|number| (number, port.protocol));
        let mut free = all.filter(|number| !used.contains(number) && !is_of_node(number));
        let unknown = free.clone().find(|number| !remembered.contains(number));
        let chosen = unknown.or_else(|| free.next()).ok_or(NoNumber::Exhausted)?;
        port.published = chosen.0;
        used.insert(chosen);
    }
    Ok(())
}

/// Gives open ports the numbers of `earlier` ones with the same target. A target may have several ports, so the closest
/// matches choose first. `is_free` gets a port with its number, and all ports of its service.
fn reuse(
    ports: &mut [PortSpec],
    earlier: &[&PortSpec],
    is_free: impl Fn(&PortSpec, &[PortSpec]) -> bool,
) {
    let matches: [fn(&PortSpec, &PortSpec) -> bool; 4] = [
        |old, new| is_automatic(old) && old.address == new.address && is_same_route(old, new),
        |old, new| is_automatic(old) && old.options.shares_name(&new.options),
        |old, _| is_automatic(old),
        |_, _| true,
    ];
    for is_match in matches {
        for index in 0..ports.len() {
            let port = &ports[index];
            let same = earlier
                .iter()
                .filter(|old| is_open(port) && has_same_target(old, port) && is_match(old, port));
            let mut numbered = same.map(|old| PortSpec {
                published: old.published,
                ..port.clone()
            });
            // Routes can share a number, but only a user asks for that.
            let is_unshared = |port: &PortSpec| {
                let mut own = ports.iter();
                !own.any(|other| other.has_number_of(port))
                    || earlier
                        .iter()
                        .any(|old| old.has_number_of(port) && is_same_route(old, port))
            };
            if let Some(port) = numbered.find(|port| is_unshared(port) && is_free(port, ports)) {
                ports[index] = port;
            }
        }
    }
}

/// Whether a chosen number would no longer lead to its target, although that target asks for a number.
fn is_lost(old: &PortSpec, ports: &[PortSpec]) -> bool {
    let same = || ports.iter().filter(|port| has_same_target(old, port));
    is_automatic(old) && same().any(is_open) && !same().any(|port| port.has_number_of(old))
}

/// The specifications to which a rollback can return, and those that a deployment still holds back. Later ones come first.
fn earlier_specs(state: &State) -> impl Iterator<Item = &ServiceSpec> {
    let mut deployments = Vec::from_iter(state.deployments());
    deployments.sort_by_key(|deployment| std::cmp::Reverse(deployment.number));
    let deployed = deployments
        .into_iter()
        .flat_map(|deployment| &deployment.services);
    let previous = state
        .services()
        .filter_map(|service| service.previous_spec.as_deref());
    previous.chain(deployed)
}

/// The numbers that have led somewhere, as far as the state knows.
fn remembered(state: &State) -> BTreeSet<Number> {
    let earlier = earlier_specs(state).flat_map(|spec| &spec.ports);
    let served = state.services().flat_map(Service::settled_ports);
    let of_tasks = state.tasks().flat_map(|task| &task.ports);
    earlier.chain(served).chain(of_tasks).map(number).collect()
}

fn number(port: &PortSpec) -> Number {
    (port.published, port.protocol)
}

fn is_open(port: &PortSpec) -> bool {
    port.published == 0 && port.mode == PortMode::Ingress
}

fn is_automatic(port: &PortSpec) -> bool {
    PortSpec::AUTOMATIC.contains(&port.published)
}

fn has_same_target(one: &PortSpec, other: &PortSpec) -> bool {
    (one.target, one.protocol, one.mode) == (other.target, other.protocol, other.mode)
}

fn is_same_route(one: &PortSpec, other: &PortSpec) -> bool {
    let (one, other) = (&one.options, &other.options);
    (one.tls.is_some(), one.names(), one.prefix())
        == (other.tls.is_some(), other.names(), other.prefix())
}

#[cfg(test)]
mod tests {
    use crate::command::Command;
    use crate::model::{PortRoute, PortSpec, Protocol};
    use crate::testing::{World, ingress, service_id, spec};

    /// `80`, `8080:80`, `53/udp`, `80,NAME` with a host name, or `80,local` on the loopback address.
    fn parse(text: &str) -> PortSpec {
        let (numbers, option) = text.split_once(',').unwrap_or((text, ""));
        let (published, target) = numbers.split_once(':').unwrap_or(("0", numbers));
        let number = |text: &str| text.trim_end_matches("/udp").parse().unwrap();
        let mut port = ingress(number(published), number(target));
        if target.ends_with("/udp") {
            port.protocol = Protocol::Udp;
        }
        match option {
            "" => {}
            "local" => port.address = Some([127, 0, 0, 1].into()),
            name => {
                port.options.route = Some(PortRoute {
                    hosts: vec![name.to_owned()],
                    ..PortRoute::default()
                });
            }
        }
        port
    }

    /// Creates or changes a service, and returns its numbers or the refusal.
    fn put(world: &mut World, number: u8, ports: &str) -> Result<Vec<u16>, String> {
        let (id, mut spec) = (service_id(number), Box::new(spec(&format!("s{number}"), 1)));
        spec.ports = ports.split_whitespace().map(parse).collect();
        let command = match world.state.service(&id).map(|service| service.version) {
            Some(expected) => Command::UpdateService { id, expected, spec },
            None => Command::CreateService { id, spec },
        };
        world.try_one(command).map_err(|error| error.to_string())?;
        for _ in 0..3 {
            world.settle();
            world.run_all();
        }
        Ok(numbers(world, number))
    }

    fn numbers(world: &World, number: u8) -> Vec<u16> {
        let ports = &world.state.service(&service_id(number)).unwrap().spec.ports;
        ports.iter().map(|port| port.published).collect()
    }

    #[track_caller]
    fn check(versions: &[&str], expected: &[u16]) {
        let mut world = World::new(1);
        for ports in versions {
            put(&mut world, 1, ports).unwrap();
        }
        assert_eq!(numbers(&world, 1), expected);
    }

    #[test]
    fn a_port_keeps_its_number() {
        check(&["80", "9090 80"], &[30_001, 30_000]);
        check(&["80 81", "81 79 80"], &[30_001, 30_002, 30_000]);
        check(&["80 81 82", "82"], &[30_002]);
        check(&["53/udp", "54/udp 53 53/udp"], &[30_001, 30_000, 30_000]);
        check(&["8080:80 80", "80"], &[30_000]);
        check(&["8080:80", "80"], &[8080]);
        check(&["80", "80,local 80"], &[30_001, 30_000]);
        check(&["80,a", "80,b 80,a"], &[30_001, 30_000]);
        check(&["80,a 80,b", "80,b 80,a"], &[30_001, 30_000]);
        check(&["80,a", "80,b"], &[30_000]);
        check(&["80,a", "30000:81,b 80,a"], &[30_000, 30_000]);
        check(&["80", "30000:80 80"], &[30_000, 30_001]);
    }

    #[test]
    fn a_freed_number_leads_to_no_other_target() {
        check(&["80", "9090"], &[30_001]);
        check(&["80", "", "9090"], &[30_001]);
        check(&["80", "9090", "8080 9090 80"], &[30_002, 30_001, 30_000]);
    }

    #[test]
    fn another_service_leaves_the_number_to_a_rollback() {
        let mut world = World::new(1);
        put(&mut world, 1, "80").unwrap();
        put(&mut world, 1, "9090").unwrap();
        assert_eq!(put(&mut world, 2, "81").unwrap(), [30_002]);
        let id = service_id(1);
        world.ok(Command::RollbackService {
            expected: world.state.service(&id).unwrap().version,
            id,
            message: String::new(),
        });
        assert_eq!(numbers(&world, 1), [30_000]);
    }

    #[test]
    fn a_route_of_another_service_may_share_the_number() {
        let mut world = World::new(1);
        put(&mut world, 1, "80,a").unwrap();
        put(&mut world, 2, "30000:80,b").unwrap();
        assert_eq!(put(&mut world, 1, "81 80,a").unwrap(), [30_001, 30_000]);
    }

    #[test]
    fn another_target_cannot_take_a_chosen_number() {
        let mut world = World::new(1);
        put(&mut world, 1, "80").unwrap();
        assert_eq!(
            put(&mut world, 1, "30000:9090 80").unwrap_err(),
            "port 30000 was chosen for target port 80 of service s1, and another port now asks for it: give that port \
             another number, or specify a published port for target port 80"
        );
        assert_eq!(
            put(&mut world, 1, "30000:9090 81:80").unwrap(),
            [30_000, 81]
        );
    }

    #[test]
    fn an_earlier_schema_numbers_ports_in_their_order() {
        let mut world = World::new(1);
        std::sync::Arc::make_mut(world.state.cluster.as_mut().unwrap()).schema = 6;
        put(&mut world, 1, "80").unwrap();
        assert_eq!(put(&mut world, 1, "9090 80").unwrap(), [30_000, 30_001]);
    }
}
