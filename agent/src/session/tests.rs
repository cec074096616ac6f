//! Tests the whole agent with scripted managers, over real TLS on loopback.

mod authority;
mod manager;
mod node;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swarmlet_core::endpoints::{Endpoint, EndpointState, ListenAddress, Listener, Table};
use swarmlet_core::model::{
    Availability, LbPolicy, NodeId, NodeSpec, Protocol, Role, Task, TaskState, Version,
};
use swarmlet_proto::v1;
use swarmlet_proto::v1::agent_message::Kind as Said;
use swarmlet_proto::v1::manager_message::Kind;
use tokio::net::TcpListener;
use tokio::time::sleep;

use self::authority::Authority;
use self::manager::{Manager, limited, table};
use self::node::{Begun, Node, begun};
use crate::network::NoNetwork;
use crate::routing::RoutedTable;
use crate::worker::fake;
use crate::{Agent, AgentConfig};

#[tokio::test]
async fn assignments_come_in_and_everything_else_goes_out() {
    let Begun {
        mut manager,
        node,
        agent,
        task,
        mut session,
        ..
    } = begun().await;
    for _ in 0..3 {
        let beat = |said| matches!(said, Said::Heartbeat(_)).then_some(());
        session.hears("a heartbeat", beat).await;
    }
    session.send(table(7)).await;
    session.hears_version(7).await;
    // An outdated table changes nothing, and the next newer one is applied.
    session.send(table(6)).await;
    session.send(table(8)).await;
    session.hears_version(8).await;
    assert_eq!(*node.sink.applied.lock().unwrap(), [7, 8]);

    // The session is cut. The next one receives everything again, and no task restarts.
    drop(session);
    let mut session = manager.welcomed(std::slice::from_ref(&task)).await;
    session.hears_version(8).await;
    session.hears_status(&task, TaskState::Running).await;
    assert_eq!(node.runtime.calls(), ["prepare 5", "start 5"]);
    agent.stop().await;
    assert_eq!(node.runtime.running(), [task.id], "its task goes on");
}

#[tokio::test]
async fn only_a_confirmed_state_sets_a_node_back() {
    let Begun {
        mut manager,
        node,
        agent,
        task,
        mut session,
        ..
    } = begun().await;
    session.send(table(70)).await;
    session.hears_version(70).await;

    drop(session);
    let mut session = manager.welcomed(std::slice::from_ref(&task)).await;
    session.send(table(60)).await;
    session.send(table(71)).await;
    session.hears_version(71).await;

    drop(session);
    let mut session = manager.welcomed_at(9, std::slice::from_ref(&task)).await;
    session.send(table(7)).await;
    session.hears_version(7).await;
    session.send(table(6)).await;
    session.send(table(10)).await;
    session.hears_version(10).await;
    assert_eq!(*node.sink.applied.lock().unwrap(), [70, 71, 7, 10]);
    assert!(node.sink.last.borrow().is_confirmed);
    agent.stop().await;

    // The balancer may have a later table than the disk.
    let agent = node.start(&[manager.address]).await;
    let mut last = node.sink.last.subscribe();
    let stored = last.wait_for(|table| !table.is_confirmed);
    let version = limited("the stored table", stored).await.unwrap().version;
    assert_eq!(version, 10);
    agent.stop().await;
}

/// It says so once, and stops its tasks only after the manager has ended the session.
#[tokio::test]
async fn a_node_that_leaves_says_so_before_its_tasks_stop() {
    let Begun {
        mut manager,
        node,
        agent,
        task,
        mut session,
        ..
    } = begun().await;
    let leaving = async {
        let leaving = |said| matches!(said, Said::Leaving(_)).then_some(());
        session.hears("the farewell", leaving).await;
        assert_eq!(node.runtime.running(), std::slice::from_ref(&task.id));
        assert!(session.said.try_recv().is_err(), "it is the last");
        drop(session);
    };
    let (left, ()) = limited("the end", async { tokio::join!(agent.leave(), leaving) }).await;
    left.unwrap();
    assert!(node.runtime.running().is_empty());
    assert!(manager.sessions.try_recv().is_err(), "there is no other");
}

/// A table with one port, which the task serves on this node and another task on another node.
fn serving(task: &Task) -> Kind {
    let endpoint = |task: &Task, node| Endpoint {
        task: task.id.clone(),
        node: NodeId::from_random(node),
        address: "127.0.0.1:20000".parse().unwrap(),
        local: None,
        is_private: false,
        version: 0,
        weight: 1,
        proxy_protocol: None,
        state: EndpointState::Ready,
    };
    let listener = Listener {
        listen: ListenAddress {
            port: 80,
            protocol: Protocol::Tcp,
            ip: None,
        },
        service: task.service.clone(),
        service_name: task.service_name.clone(),
        policy: LbPolicy::RoundRobin,
        prefer_local: false,
        outlier_detection: false,
        expects_endpoint: false,
        opens_on_request: false,
        follows_primary: false,
        options: Default::default(),
        endpoints: vec![endpoint(task, 1), endpoint(&fake::task(6, |_| {}), 3)],
    };
    let table = Table {
        version: Version(7),
        listeners: vec![listener],
        ..Table::default()
    };
    Kind::Table(v1::EndpointTable::from(&table))
}

/// No manager sends it a table any more, so the node changes its last one.
#[tokio::test]
async fn a_node_that_was_removed_drains_its_tasks_before_they_stop() {
    let Begun {
        mut manager,
        node,
        agent,
        task,
        session,
        ..
    } = begun().await;
    let draining = |table: &RoutedTable| -> Vec<bool> {
        let endpoints = table.listeners.iter().flat_map(|port| &port.endpoints);
        endpoints.map(|endpoint| endpoint.draining).collect()
    };
    let mut tables = node.sink.last.subscribe();
    session.send(serving(&task)).await;
    let ready = tables.wait_for(|table| draining(table) == [false, false]);
    limited("the table", ready).await.unwrap();

    drop(session);
    let drained = tables.wait_for(|table| draining(table) == [true, false]);
    tokio::select! {
        () = manager.expel() => {}
        table = limited("a table that drains the task", drained) => drop(table.unwrap()),
    }
    assert_eq!(node.runtime.running(), [task.id]);
    agent.stop().await;
}

#[tokio::test]
async fn without_a_manager_the_last_table_is_applied_and_tasks_are_adopted() {
    let Begun {
        authority,
        manager,
        node,
        agent,
        task,
        mut session,
    } = begun().await;
    session.send(table(7)).await;
    session.hears_version(7).await;
    // Only this list leads the next agent to the other manager.
    let mut other = Manager::start(&authority, 3).await;
    let list = v1::ManagerList {
        managers: vec![v1::ManagerAddress {
            node_id: NodeId::from_random(3).to_string(),
            address: other.address.to_string(),
            ..v1::ManagerAddress::default()
        }],
    };
    session.send(Kind::Managers(list)).await;
    let spec = NodeSpec {
        role: Role::Worker,
        availability: Availability::Drain,
        labels: BTreeMap::new(),
    };
    session.send(Kind::Spec((&spec).into())).await;
    session.send(table(8)).await;
    session.hears_version(8).await;
    assert_eq!(agent.connected().borrow().spec, Some(spec));
    agent.stop().await;
    drop((manager, session));

    node.sink.applied.lock().unwrap().clear();
    let agent = node.start(&[]).await;
    let mut session = other.welcomed(std::slice::from_ref(&task)).await;
    session.hears_status(&task, TaskState::Running).await;
    assert_eq!(*node.sink.applied.lock().unwrap(), [8]);
    assert_eq!(node.runtime.calls(), ["prepare 5", "start 5"]);
    let connection = agent.connected().borrow().clone();
    assert_eq!(connection.manager, Some(other.address));

    limited("the end", agent.leave()).await.unwrap();
    assert_eq!(node.runtime.all(), []);
    assert!(!node.dir.path().join("agent").exists());
}

#[tokio::test]
async fn a_manager_that_is_gone_or_silent_is_passed_over() {
    let authority = Authority::new();
    let closed = TcpListener::bind("127.0.0.1:0")
        .await
        .unwrap()
        .local_addr()
        .unwrap();
    // Accepts connections but sends nothing, like the kernel of a stopped process.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut manager = Manager::start(&authority, 2).await;
    let node = Node::new(&authority);
    let agent = node
        .start(&[closed, silent.local_addr().unwrap(), manager.address])
        .await;
    let mut connected = agent.connected();
    let failed = connected.wait_for(|connection| connection.error.is_some());
    let alone = limited("an error", failed).await.unwrap().alone;
    assert!(!alone, "the others may answer");
    let _session = manager.welcomed(&[]).await;
    let found = connected.wait_for(|connection| connection.manager.is_some());
    let found = limited("the connection", found).await.unwrap().manager;
    assert_eq!(found, Some(manager.address));
    agent.stop().await;
}

#[tokio::test]
async fn a_manager_of_another_cluster_is_refused() {
    let mut foreign = Manager::start(&Authority::new(), 2).await;
    let node = Node::new(&Authority::new());
    let agent = node.start(&[foreign.address]).await;
    let mut connected = agent.connected();
    let found = connected.wait_for(|connection| connection.error.is_some());
    let error = limited("the refusal", found)
        .await
        .unwrap()
        .error
        .clone()
        .unwrap();
    assert!(error.starts_with(&foreign.address.to_string()), "{error}");
    assert!(error.contains("certificate"), "{error}");
    let alone = connected.wait_for(|connection| connection.alone);
    limited("the end of the round", alone).await.unwrap();
    agent.stop().await;
    assert!(foreign.sessions.try_recv().is_err());
}

/// The managers would replace the tasks of a silent node.
#[test]
fn a_node_whose_disk_stands_still_sends_heartbeats() {
    fake::with_one_disk(async {
        let Begun {
            manager: _manager,
            node: _node,
            agent,
            task,
            mut session,
            ..
        } = begun().await;
        let disk = fake::stop_disk();
        // The agent saves this list before it takes another message.
        let list = v1::ManagerList {
            managers: vec![v1::ManagerAddress {
                address: "127.0.0.1:1".to_owned(),
                ..v1::ManagerAddress::default()
            }],
        };
        session.send(Kind::Managers(list)).await;
        for version in 2..40 {
            let assignments = v1::Assignments {
                version,
                update: vec![(&task).into()],
                ..v1::Assignments::default()
            };
            session.send(Kind::Assignments(assignments)).await;
        }
        // Far more than those that were on their way.
        for _ in 0..60 {
            let beat = |said| matches!(said, Said::Heartbeat(_)).then_some(());
            session.hears("a heartbeat", beat).await;
        }
        drop(disk);
        agent.stop().await;
    });
}

#[tokio::test]
async fn a_task_without_a_readable_name_stops_nothing() {
    let Begun {
        node,
        agent,
        task,
        mut session,
        ..
    } = begun().await;
    let mut malformed = v1::Task::from(&task);
    malformed.id = "no id".to_owned();
    let assignments = v1::Assignments {
        version: 2,
        complete: true,
        update: vec![malformed],
        ..v1::Assignments::default()
    };
    session.send(Kind::Assignments(assignments)).await;
    session.send(table(3)).await;
    session.hears_version(3).await;
    assert_eq!(node.runtime.calls(), ["prepare 5", "start 5"]);
    agent.stop().await;
}

#[tokio::test]
async fn a_value_of_a_later_version_costs_one_task_and_one_setting_of_a_port() {
    let Begun {
        node,
        agent,
        task,
        mut session,
        ..
    } = begun().await;
    let mut later = v1::Task::from(&fake::task(6, |_| {}));
    let spec = later.spec.as_mut().unwrap();
    spec.restart.get_or_insert_default().condition = Some(99);
    let assignments = v1::Assignments {
        version: 2,
        complete: true,
        update: vec![(&task).into(), later, (&fake::task(7, |_| {})).into()],
        ..v1::Assignments::default()
    };
    session.send(Kind::Assignments(assignments)).await;
    let rejected = v1::TaskState::Rejected as i32;
    let error = session
        .hears("a rejection", |said| match said {
            Said::Statuses(batch) => batch.reports.iter().find_map(|report| {
                let status = report.status.as_ref().unwrap();
                (status.state == rejected).then(|| status.error.clone().unwrap())
            }),
            _ => None,
        })
        .await;
    assert!(
        error.contains("condition: unknown value 99")
            && error.ends_with("upgrade swarmlet on the node"),
        "{error}"
    );
    // In the same session.
    let listener = v1::Listener {
        port: 80,
        protocol: v1::Protocol::Tcp.into(),
        service_id: task.service.to_string(),
        policy: 99,
        ..v1::Listener::default()
    };
    let table = v1::EndpointTable {
        version: 3,
        listeners: vec![listener],
        ..v1::EndpointTable::default()
    };
    session.send(Kind::Table(table)).await;
    session.hears_version(3).await;
    limited("the other task", async {
        while !node.runtime.calls().contains(&"start 7".to_owned()) {
            sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    let calls = node.runtime.calls();
    assert!(!calls.iter().any(|call| call.ends_with('6')), "{calls:?}");
    assert!(!calls.contains(&"stop 5".to_owned()), "{calls:?}");
    agent.stop().await;
}

#[tokio::test]
async fn an_engine_that_comes_back_is_described_anew() {
    let authority = Authority::new();
    let mut manager = Manager::start(&authority, 2).await;
    let node = Node::new(&authority);
    let away = crate::runtime::RuntimeError::Unavailable("away".to_owned());
    node.runtime.fail("describe", away, 1);
    let agent = node.start(&[manager.address]).await;
    let mut session = manager.session().await;
    let Some(Said::Hello(hello)) = limited("hello", session.said.recv()).await else {
        panic!("no hello");
    };
    let hello = hello.description.unwrap();
    assert_eq!(hello.engine_version, "");
    // A busy engine needs longer than the start of a session waits for it.
    node.runtime.describe_in(Duration::from_millis(2100));
    let welcome = v1::Welcome {
        heartbeat_ms: 50,
        spec: None,
        incarnation: 0,
        version: 0,
    };
    session.send(Kind::Welcome(welcome)).await;
    let described = |said| match said {
        Said::Description(description) => Some(description),
        _ => None,
    };
    let back = session.hears("what the engine says", described).await;
    assert_eq!(back.engine_version, "1.0");
    node.runtime.describe_in(Duration::ZERO);
    // The engine stops answering during the session, and its last description stays valid.
    let away = crate::runtime::RuntimeError::Unavailable("away".to_owned());
    node.runtime.fail("list", away, 2);
    let silent = session.hears("that it is silent", described).await;
    let expected = v1::NodeDescription {
        engine_version: String::new(),
        ..back.clone()
    };
    assert_eq!(silent, expected);
    let again = session.hears("that it is back", described).await;
    assert_eq!(again, back);
    agent.stop().await;
}

#[tokio::test]
async fn bad_configurations_are_refused() {
    let authority = Authority::new();
    let node = Node::new(&authority);
    for (edit, expected) in [
        (
            (|config: &mut AgentConfig| config.data_dir = "agent".into()) as fn(&mut AgentConfig),
            "the agent's directory agent is not an absolute path",
        ),
        (
            |config| config.task_ports = (20, 10),
            "invalid range of task ports 20-10: expected FIRST-LAST within 1-65535",
        ),
    ] {
        let mut config = node.config(&[]);
        edit(&mut config);
        let started = Agent::start(
            config,
            node.identities.clone(),
            Arc::new(node.runtime.clone()),
            node.sink.clone(),
            Arc::new(NoNetwork::new("")),
        );
        let error = started.await.err().unwrap().to_string();
        assert_eq!(error, expected);
    }
}
