use prost::Message as _;
use swarmlet_core::command::Command;
use swarmlet_core::model::{NetworkId, NetworkSpec};

use super::*;
use crate::crowd::{after, crowd, lose, node_id, service_id, stop};
use crate::dispatcher::feed::Deriving;

const NODES: u32 = 50;

/// What an agent reads.
fn decode(message: &Encoded) -> To {
    let message = v1::ManagerMessage::decode(&*message.encode_to_vec());
    message.unwrap().kind.unwrap()
}

fn table(common: &Common) -> v1::EndpointTable {
    let To::Table(table) = decode(&common.table) else {
        panic!("no table");
    };
    table
}

/// A manager with a session for each node.
struct Sessions {
    state: State,
    deriving: Deriving,
    common: Common,
    told: Vec<Told>,
}

impl Sessions {
    fn new() -> Self {
        let state = crowd(NODES);
        let (mut deriving, mut common) = (Deriving::default(), Common::default());
        assert!(deriving.update(&mut common, &state));
        let told = (1..=NODES).map(|number| {
            let (told, first) = Told::first(&state, common.clone(), &node_id(number)).unwrap();
            let first = Vec::from_iter(first.iter().map(decode));
            let [To::Assignments(tasks), _, _, To::Peers(peers), _] = &first[..] else {
                panic!("{first:?}");
            };
            assert_eq!((tasks.complete, tasks.update.len()), (true, 1));
            assert_eq!(peers.peers.len() + 1, NODES as usize, "all but itself");
            told
        });
        Self {
            told: told.collect(),
            state,
            deriving,
            common,
        }
    }

    /// The messages that one change causes in all sessions, by node.
    fn messages(&mut self, command: Command) -> Vec<(u32, To)> {
        self.state = after(&self.state, command);
        self.deriving.update(&mut self.common, &self.state);
        let mut messages = Vec::new();
        for (number, told) in (1..).zip(&mut self.told) {
            // A session that looks at its tasks now sees all of them as new.
            told.sent = Sent::default();
            let news = told.news(&self.state, &self.common).unwrap();
            messages.extend(news.iter().map(|message| (number, decode(message))));
        }
        messages
    }
}

#[test]
fn the_table_has_the_key_of_the_kernel_path_and_does_not_show_it() {
    let sessions = Sessions::new();
    let table = table(&sessions.common);
    let key = crate::dispatcher::kernel_key::of(&sessions.state).unwrap();
    assert_eq!(table.kernel_key.as_ref().unwrap().data, key.0);
    assert!(format!("{table:?}").contains("KernelKey(…)"));
    assert_eq!(format!("{key:?}"), "KernelKey(…)");
}

#[test]
fn of_all_sessions_only_that_of_the_tasks_node_looks_at_a_change() {
    let mut sessions = Sessions::new();
    let messages = sessions.messages(stop(7));
    let [(7, To::Assignments(tasks))] = &messages[..] else {
        panic!("{messages:?}");
    };
    assert_eq!(tasks.update.len(), 1);
    // Agents learn only that they must try its ports.
    let messages = sessions.messages(lose(9));
    assert!(messages.iter().all(|it| matches!(it.1, To::Peers(_))));
    assert_eq!(
        sessions
            .common
            .peers
            .peers
            .iter()
            .filter(|it| it.is_silent)
            .count(),
        1
    );
}

#[test]
fn a_node_gets_each_change_of_the_primary_check() {
    let Sessions {
        mut state,
        common,
        mut told,
        ..
    } = Sessions::new();
    for command in [Some("true"), Some("false"), None] {
        let service = state.service(&service_id()).unwrap();
        let (id, expected, mut spec) = (
            service_id(),
            service.version,
            Box::new(service.spec.clone()),
        );
        spec.primary.command = command.map(str::to_owned);
        state = after(&state, Command::UpdateService { id, expected, spec });
        let news = told[0].news(&state, &common).unwrap();
        let Some(To::Assignments(tasks)) = news.first().map(decode) else {
            panic!("no assignments for {command:?}");
        };
        let check = tasks.update[0].primary_check.as_ref();
        assert_eq!(check.and_then(|check| check.command.as_deref()), command);
    }
}

#[test]
fn what_all_nodes_are_told_is_made_once() {
    let mut sessions = Sessions::new();
    let before = sessions.common.clone();
    let mut spec = sessions.state.node(&node_id(3)).unwrap().spec.clone();
    spec.labels.insert("zone".to_owned(), "a".to_owned());
    let update = Command::UpdateNode {
        id: node_id(3),
        expected: Version(1),
        spec,
    };
    let messages = sessions.messages(update);
    assert!(matches!(&messages[..], [(3, To::Spec(_))]), "{messages:?}");
    assert!(Arc::ptr_eq(&before.peers, &sessions.common.peers));

    let removed = Command::RemoveNode { id: node_id(NODES) };
    sessions.told.pop();
    let messages = sessions.messages(removed);
    assert_eq!(messages.len(), 2 * (NODES as usize - 1));
    assert_ne!(
        table(&before).kernel_key,
        table(&sessions.common).kernel_key
    );
    for (_, message) in messages {
        assert!(
            matches!(message, To::Peers(_) | To::Table(_)),
            "{message:?}"
        );
    }
}

#[test]
fn a_network_without_published_ports_changes_the_table_of_all_nodes() {
    let mut sessions = Sessions::new();
    let network = Command::CreateNetwork {
        id: NetworkId::from_random(1),
        spec: NetworkSpec {
            name: "back".to_owned(),
            ..NetworkSpec::default()
        },
    };
    let messages = sessions.messages(network);
    assert_eq!(messages.len(), NODES as usize);
    for (_, message) in messages {
        assert!(matches!(message, To::Table(_)), "{message:?}");
    }
}
