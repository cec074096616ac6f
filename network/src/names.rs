//! Decides what a name means to a container. Pure.
//!
//! The first match counts: the names of services, then the host names of tasks, first in the asker's stack and then in
//! all. A host name that is also a service's name thus means the service's address, which stays when the task is
//! replaced. Within each step, networks count in the engine's order: by name, the internal ones last. A program that
//! binds a name so gets the address to which its published ports lead, and clients in the same networks ask for it.
//!
//! | name | addresses |
//! |---|---|
//! | a service | its address |
//! | the asker's own service | its tasks, as under Compose; the asker is first until it is ready and listens |
//! | a service with a primary | its address, even for its own tasks |
//! | `SERVICE.NETWORK` | the service's address, also for its own tasks |
//! | `tasks.SERVICE` | the ready tasks, then those that await their health |
//! | `tasks.SERVICE` with a primary, while no task is ready | those that await their health, then the unhealthy ones |
//! | a service without an address, a host name | the ready tasks; for peers, then those that await their health |
//!
//! Other stacks find a service with [private names](Service::has_private_names) only by its name, and its tasks only as
//! `STACK-SERVICE-SLOT`.
//!
//! A peer is a task of the same service, or one that awaits its health. If a row has no task, it means the tasks that are
//! closest to serving. A task without an [`Identity`](crate::table::Identity) has no host names, awaits nothing, and
//! has no preference for its stack or for itself. The network of its question comes first.

use std::net::{IpAddr, Ipv4Addr};

use hickory_proto::rr::Name;

use crate::index::{Holder, Index};
use crate::table::{Network, Service, Task, TaskState};

/// The prefix that asks for a service's tasks instead of the service's address.
const TASKS: &str = "tasks.";

/// What a name means.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Meaning {
    /// A service, or tasks. There may be none at the moment.
    Addresses(Groups),
    /// The name belongs to an address, which has this name.
    Reverse(String),
    /// The name does not exist.
    Unknown,
    /// The host's name servers are responsible.
    Elsewhere,
}

/// Groups of equally good addresses, the best group first.
pub(crate) type Groups = Vec<Vec<Ipv4Addr>>;

/// The task of this node that asks.
struct Asker<'a> {
    index: &'a Index,
    service: &'a Service,
    task: &'a Task,
    networks: Vec<&'a Network>,
}

/// A name as it is looked for in one network.
struct Reading<'a> {
    network: &'a Network,
    name: &'a str,
    /// Whether the question has named the network.
    is_qualified: bool,
}

/// Looks up a name for the task of this node that has the address `asker`.
pub(crate) fn look_up(index: &Index, asker: Ipv4Addr, name: &Name) -> Meaning {
    let Some((_, Holder::Task(service, task))) = index.holder(asker) else {
        return Meaning::Unknown;
    };
    let mut networks = index.networks_of(asker);
    if task.identity.is_some() {
        networks.sort_by_key(|&network| (network.is_internal, &network.name));
    }
    let asker = Asker {
        index,
        service,
        task,
        networks,
    };
    if let Some(address) = reversed(name)
        && let Some(network) = index.network(address)
    {
        let is_member = asker.networks.iter().any(|own| own.range == network.range);
        let name = is_member.then(|| asker.name_of(address)).flatten();
        return name.map_or(Meaning::Unknown, Meaning::Reverse);
    }
    let name = name.to_ascii().to_ascii_lowercase();
    if let Some(groups) = asker.find(name.trim_end_matches('.')) {
        return Meaning::Addresses(groups);
    }
    match asker.networks.iter().all(|network| network.is_internal) {
        true => Meaning::Unknown,
        false => Meaning::Elsewhere,
    }
}

impl Asker<'_> {
    fn find(&self, name: &str) -> Option<Groups> {
        let within = |stack: Option<&str>| {
            let found = self.find_services(name, stack);
            found.or_else(|| self.find_hosts(name, stack))
        };
        let stack = self.service.stack.as_str();
        let prefers_stack = self.task.identity.is_some() && !stack.is_empty();
        let own = prefers_stack.then(|| within(Some(stack))).flatten();
        own.or_else(|| within(None))
    }

    fn readings<'a>(&'a self, name: &'a str) -> Vec<Reading<'a>> {
        let simple = self.networks.iter().map(|&network| Reading {
            network,
            name,
            is_qualified: false,
        });
        let qualified = name.rsplit_once('.').and_then(|(name, network)| {
            let mut all = self.networks.iter().copied();
            Some(Reading {
                network: all.find(|one| one.name.eq_ignore_ascii_case(network))?,
                name,
                is_qualified: true,
            })
        });
        simple.chain(qualified).collect()
    }

    fn find_services(&self, name: &str, stack: Option<&str>) -> Option<Groups> {
        let of_tasks = name.strip_prefix(TASKS);
        let readings = self.readings(of_tasks.unwrap_or(name));
        readings.iter().find_map(|reading| {
            let named = self.index.named(reading.network, reading.name);
            let services = Vec::from_iter(named.filter(|service| {
                is_in(service, stack)
                    && (self.knows_all_names(service)
                        || service.name.eq_ignore_ascii_case(reading.name))
            }));
            if services.is_empty() {
                return None;
            }
            let is_plain = of_tasks.is_none() && !reading.is_qualified;
            let has_primary = services.iter().any(|service| service.primary.is_some());
            if is_plain
                && !has_primary
                && let Some(own) = self.own_service(&services)
            {
                return Some(own);
            }
            let (mut best, mut starting) = (Vec::new(), Vec::new());
            for service in services {
                if let Some(address) = service.address.filter(|_| of_tasks.is_none()) {
                    best.push(address);
                    continue;
                }
                let tasks: Vec<_> = service.tasks.iter().collect();
                let (first, second) = running(&tasks);
                // A new member may need an unhealthy one to become healthy, and the reverse.
                if service.primary.is_some()
                    && tasks.iter().all(|task| task.state != TaskState::Ready)
                {
                    starting.extend(addresses(&tasks, |task| {
                        task.state == TaskState::Starting && !first.contains(&task.address)
                    }));
                }
                best.extend(first);
                if of_tasks.is_some() || self.is_peer_of(service) {
                    starting.extend(second);
                }
            }
            Some(vec![best, starting])
        })
    }

    fn find_hosts(&self, name: &str, stack: Option<&str>) -> Option<Groups> {
        self.readings(name).iter().find_map(|reading| {
            let hosts = self.index.hosts(reading.network, reading.name);
            let hosts = hosts.filter(|(service, task)| {
                is_in(service, stack)
                    && (self.knows_all_names(service) || is_full_name(service, task, reading.name))
            });
            let (services, tasks): (Vec<&Service>, Vec<&Task>) = hosts.unzip();
            if tasks.is_empty() {
                return None;
            }
            let (best, starting) = running(&tasks);
            // Many programs give up, or remember the failure, if a peer's name is unknown at their start.
            if best.is_empty() {
                return Some(vec![addresses(&tasks, |_| true)]);
            }
            match services.iter().any(|service| self.is_peer_of(service)) {
                true => Some(vec![best, starting]),
                false => Some(vec![best]),
            }
        })
    }

    /// The tasks of the services, if the asker is one of them. A program cannot bind a service's address, and a check
    /// through it would test another task.
    fn own_service(&self, services: &[&Service]) -> Option<Groups> {
        let slot = self.task.identity.as_ref()?.slot;
        let tasks = || services.iter().flat_map(|service| &service.tasks);
        let own = tasks().find(|task| task.id == self.task.id)?;
        // Under Compose, a container never meets its predecessor or its successor.
        let has_own_slot = |service: &Service, task: &Task| {
            let identity = task.identity.as_ref();
            service.name == self.service.name
                && identity.is_none_or(|identity| identity.slot == slot)
        };
        let mut others = Vec::new();
        for &service in services {
            others.extend(
                service
                    .tasks
                    .iter()
                    .filter(|task| !has_own_slot(service, task)),
            );
        }
        let mut ready = addresses(&others, |task| task.state == TaskState::Ready);
        let starting = addresses(&others, Task::awaits_health);
        // A task without a check is ready before its program binds.
        if own.state != TaskState::Ready || own.listening.is_empty() {
            return Some(vec![vec![own.address], ready, starting]);
        }
        ready.push(own.address);
        Some(vec![ready, starting])
    }

    fn knows_all_names(&self, service: &Service) -> bool {
        !service.has_private_names || service.stack == self.service.stack
    }

    fn is_peer_of(&self, service: &Service) -> bool {
        service.name == self.service.name || self.task.awaits_health()
    }

    /// A name that resolves to the address again.
    fn name_of(&self, address: Ipv4Addr) -> Option<String> {
        let (network, holder) = self.index.holder(address)?;
        let leads_back = |name: &&String| {
            let groups = self.find(&name.to_ascii_lowercase());
            groups.is_some_and(|groups| groups.iter().any(|group| group.contains(&address)))
        };
        match holder {
            Holder::Service(service) => Some(format!("{}.{}", service.name, network.name)),
            Holder::Task(service, task) => {
                // In a second common network, only the name with the network leads to this address.
                let forms = |name: &String| [name.clone(), format!("{name}.{}", network.name)];
                let names: Vec<String> = task.host_names().iter().flat_map(forms).collect();
                let own = names.iter().find(leads_back).cloned();
                own.or_else(|| Some(format!("{TASKS}{}.{}", service.name, network.name)))
            }
            Holder::Resolver | Holder::Bridge => None,
        }
    }
}

/// Whether the service is in the stack; `None` stands for all.
fn is_in(service: &Service, stack: Option<&str>) -> bool {
    stack.is_none_or(|stack| service.stack == stack)
}

fn is_full_name(service: &Service, task: &Task, name: &str) -> bool {
    let stack = &service.stack;
    let short = service.name.strip_prefix(&format!("{stack}_"));
    short
        .zip(task.identity.as_ref())
        .is_some_and(|(short, identity)| {
            name.eq_ignore_ascii_case(&format!("{stack}-{short}-{}", identity.slot))
        })
}

/// The addresses of the tasks that are closest to serving, and of the others that await their health.
fn running(tasks: &[&Task]) -> (Vec<Ipv4Addr>, Vec<Ipv4Addr>) {
    let in_state = |state: TaskState| addresses(tasks, |task| task.state == state);
    let (ready, starting) = (
        in_state(TaskState::Ready),
        addresses(tasks, Task::awaits_health),
    );
    if !ready.is_empty() {
        return (ready, starting);
    }
    let fallbacks = [
        starting,
        in_state(TaskState::Starting),
        in_state(TaskState::Draining),
    ];
    let best = fallbacks.into_iter().find(|found| !found.is_empty());
    (best.unwrap_or_default(), Vec::new())
}

fn addresses(tasks: &[&Task], is_wanted: impl Fn(&Task) -> bool) -> Vec<Ipv4Addr> {
    let wanted = tasks.iter().filter(|task| is_wanted(task));
    wanted.map(|task| task.address).collect()
}

/// The address that a name below `in-addr.arpa` stands for.
fn reversed(name: &Name) -> Option<Ipv4Addr> {
    let block = name.parse_arpa_name().ok()?;
    match block.addr() {
        IpAddr::V4(address) if block.prefix_len() == 32 => Some(address),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
