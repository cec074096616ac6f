//! Lets starting tasks reach each other while other clients wait for a healthy successor. Pure.
//!
//! If all members of a database are replaced at once, each may need the others to become healthy.
//! The address of a service with a primary makes no such exception: its members use their own names.

use std::net::SocketAddrV4;

use crate::index::{Holder, Index};
use crate::table::Task;

/// The task for a connection to a service's address, if the client awaits its health and no task gets connections.
pub(super) fn starting(index: &Index, client: SocketAddrV4, to: SocketAddrV4) -> Option<&Task> {
    match index.holder(*client.ip())? {
        (_, Holder::Task(_, task)) if task.awaits_health() => {}
        _ => return None,
    }
    let (_, Holder::Service(service)) = index.holder(*to.ip())? else {
        return None;
    };
    if service.primary.is_some() || service.tasks.iter().any(|task| service.sends_to(task)) {
        return None;
    }
    let tasks = service.tasks.iter();
    let tasks: Vec<_> = tasks
        .filter(|task| task.awaits_health() && task.listens_on(to.port()))
        .collect();
    let turn = usize::from(client.port()).checked_rem(tasks.len())?;
    tasks.get(turn).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example;
    use crate::table::TaskState::{self, Draining, Ready, Starting};

    #[test]
    fn only_starting_clients_pass_the_wait_for_a_successor() {
        let check = |client: TaskState, servers: [TaskState; 2], port, expected: Option<&str>| {
            let mut table = example::table("a");
            let services = &mut table.networks[0].services;
            example::identify(&mut services[1].tasks[0], client, 1, &[]);
            for (task, state) in services[0].tasks.iter_mut().zip(servers) {
                example::identify(task, state, 1, &[]);
            }
            let index = Index::new(table.clone());
            let to = SocketAddrV4::new([10, 208, 0, 10].into(), port);
            let found = starting(&index, "10.208.0.20:40000".parse().unwrap(), to);
            assert_eq!(found.map(|task| task.id.as_str()), expected);
            table.networks[0].services[0].primary = Some(crate::table::Primary::Vacant);
            assert_eq!(
                starting(&Index::new(table), "10.208.0.20:40000".parse().unwrap(), to),
                None
            );
        };
        check(Starting, [Draining, Starting], 5432, Some("db2"));
        check(Starting, [Draining, Starting], 5433, None);
        check(Starting, [Ready, Starting], 5432, None);
        check(Ready, [Draining, Starting], 5432, None);
    }
}
