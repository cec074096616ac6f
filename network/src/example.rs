//! A small container network for tests.

use swarmlet_bpf::Range;
use swarmlet_lb::table::Policy;

use crate::table::{Identity, Network, Service, Table, Task, TaskState};

/// Two networks on the nodes a, b and c, as `node` sees them. Network 208 has the service `db`
/// with a task on a and b, and `web` with a task on a; network 209 has `other` with a task on a
/// and b.
pub(crate) fn table(node: &str) -> Table {
    let network = |second: u8, services| Network {
        name: format!("net{second}"),
        is_internal: false,
        range: Range {
            base: [10, second, 0, 0].into(),
            prefix: 20,
        },
        bridge: Some(format!("swl-{second}")),
        services,
    };
    let service =
        |second: u8, name: &str, last: u8, port: u16, tasks: &[(&str, &str, u8)]| Service {
            name: name.to_owned(),
            aliases: vec![format!("{name}-alias")],
            address: Some([10, second, 0, last].into()),
            policy: Policy::default(),
            prefer_local: false,
            outlier_detection: false,
            stack: String::new(),
            uses_starting: false,
            has_private_names: false,
            primary: None,
            weights: [].into(),
            ports: vec![port],
            tasks: tasks
                .iter()
                .map(|&(id, node, last)| Task {
                    id: id.to_owned(),
                    node: node.to_owned(),
                    address: [10, second, 0, last].into(),
                    listening: vec![port],
                    state: TaskState::Ready,
                    identity: None,
                    version: 0,
                })
                .collect(),
        };
    let db = service(208, "db", 10, 5432, &[("db1", "a", 31), ("db2", "b", 32)]);
    let web = service(208, "web", 11, 80, &[("web1", "a", 20)]);
    let other = service(
        209,
        "other",
        10,
        80,
        &[("other1", "a", 20), ("other2", "b", 21)],
    );
    Table {
        version: 1,
        node: node.to_owned(),
        networks: vec![network(208, vec![db, web]), network(209, vec![other])],
        ..Table::default()
    }
}

/// Gives a task an identity. In the state `Starting`, it awaits its health.
pub(crate) fn identify(task: &mut Task, state: TaskState, slot: u32, host_names: &[&str]) {
    task.state = state;
    task.identity = Some(Identity {
        slot,
        host_names: host_names.iter().map(|&name| name.to_owned()).collect(),
        awaits_health: state == TaskState::Starting,
    });
}
