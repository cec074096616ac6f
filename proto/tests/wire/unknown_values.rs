//! An unknown value costs one object of a message between nodes, whatever the value is and
//! wherever it stands.
//!
//! The fields are found in the .proto files, so that a new one is tried as well.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::path::Path;

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use prost::Message;
use protox::prost_reflect::{DescriptorPool, DynamicMessage, Kind, MessageDescriptor, Value};
use swarmlet_core::diagnosis::Peer;
use swarmlet_core::endpoints::EndpointState;
use swarmlet_core::model::{
    AvoidedTask, LbPolicy, Node, NodeId, NodeProblem, OutlierReason, Place, PortProblem, ServiceId,
    TaskId,
};
use swarmlet_proto::convert::{LenientReader, pack_tasks};
use swarmlet_proto::v1;
use swarmlet_proto::v1::agent_message::Kind as Said;
use swarmlet_proto::v1::manager_message::Kind as Told;

use crate::arbitrary;

/// No enumeration has it.
const UNKNOWN: i32 = 9999;

/// Random messages of each kind; more than it takes until each field was in one of them.
const SAMPLES: usize = 40;

/// A message, and how the other side reads it.
struct Sample {
    message: DynamicMessage,
    read: Box<Read>,
}

/// A line for each object that could be read.
type Read = dyn Fn(&[u8]) -> BTreeSet<String>;

#[test]
fn an_unknown_value_costs_one_object() {
    let pool = pool();
    let roots = ["AgentMessage", "ManagerMessage"].map(|name| {
        let name = format!("swarmlet.v1.{name}");
        pool.get_message_by_name(&name).unwrap()
    });
    let mut tried = BTreeSet::new();
    let mut runner = TestRunner::deterministic();
    for _ in 0..SAMPLES {
        for sample in samples(&mut runner, &roots) {
            let whole = (sample.read)(&sample.message.encode_to_vec());
            let fields = change(&mut sample.message.clone(), None);
            for (position, field) in fields.iter().enumerate() {
                let mut changed = sample.message.clone();
                change(&mut changed, Some(position));
                let read = (sample.read)(&changed.encode_to_vec());
                let lost: Vec<_> = whole.difference(&read).collect();
                assert!(lost.len() <= 1, "{field} cost {lost:#?}");
            }
            tried.extend(fields);
        }
    }
    let mut all = BTreeSet::new();
    for root in &roots {
        enumerations(root, &mut BTreeSet::new(), &mut all);
    }
    let missing: Vec<_> = all.difference(&tried).collect();
    assert!(missing.is_empty(), "no sample has {missing:?}");
}

#[test]
fn a_port_with_an_unknown_policy_is_balanced_by_the_default_one() {
    let endpoint = |id: u128, state| v1::Endpoint {
        task_id: TaskId::from_random(id).to_string(),
        node_id: NodeId::from_random(1).to_string(),
        address: "10.0.0.1:20000".to_owned(),
        weight: 1,
        state,
        ..v1::Endpoint::default()
    };
    let listener = |port, policy| v1::Listener {
        port,
        protocol: v1::Protocol::Tcp.into(),
        service_id: ServiceId::from_random(1).to_string(),
        policy,
        endpoints: vec![
            endpoint(1, v1::EndpointState::Ready.into()),
            endpoint(2, UNKNOWN),
        ],
        ..v1::Listener::default()
    };
    let table = LenientReader::default().table(v1::EndpointTable {
        version: 1,
        listeners: vec![
            listener(80, UNKNOWN),
            listener(81, v1::LbPolicy::LeastConn.into()),
        ],
        ..v1::EndpointTable::default()
    });
    let policies: Vec<_> = table
        .listeners
        .iter()
        .map(|it| (it.listen.port, it.policy))
        .collect();
    assert_eq!(
        policies,
        [(80, LbPolicy::RoundRobin), (81, LbPolicy::LeastConn)]
    );
    for listener in table.listeners {
        let states: Vec<_> = listener.endpoints.iter().map(|it| it.state).collect();
        // What the state means is unknown: no new connections, and none is cut.
        assert_eq!(states, [EndpointState::Ready, EndpointState::Draining]);
    }
}

fn pool() -> DescriptorPool {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("proto");
    let file = root.join("swarmlet/v1/dispatcher.proto");
    DescriptorPool::from_file_descriptor_set(protox::compile([file], [root]).unwrap()).unwrap()
}

/// The names of all fields that a message has below it and that are enumerations.
fn enumerations(
    message: &MessageDescriptor,
    seen: &mut BTreeSet<String>,
    found: &mut BTreeSet<String>,
) {
    if !seen.insert(message.full_name().to_owned()) {
        return;
    }
    for field in message.fields() {
        match field.kind() {
            Kind::Enum(_) => {
                found.insert(field.full_name().to_owned());
            }
            Kind::Message(inner) => enumerations(&inner, seen, found),
            _ => {}
        }
    }
}

/// Gives the enumeration at a position an unknown value; the names of the fields at all positions.
fn change(message: &mut DynamicMessage, position: Option<usize>) -> Vec<String> {
    let mut names = Vec::new();
    visit(message, &mut |name, value| {
        if position == Some(names.len()) {
            *value = UNKNOWN;
        }
        names.push(name.to_owned());
    });
    names
}

fn visit(message: &mut DynamicMessage, see: &mut dyn FnMut(&str, &mut i32)) {
    for (field, value) in message.fields_mut() {
        let values = match value {
            Value::List(values) => values.iter_mut().collect(),
            other => vec![other],
        };
        for value in values {
            match value {
                Value::EnumNumber(number) => see(field.full_name(), number),
                Value::Message(inner) => visit(inner, see),
                _ => {}
            }
        }
    }
}

fn lines<T: Debug>(objects: impl IntoIterator<Item = T>) -> BTreeSet<String> {
    objects
        .into_iter()
        .map(|object| format!("{object:?}"))
        .collect()
}

/// A message of one kind, and how it is read.
macro_rules! sample {
    ($root:expr, $message:ident, $kind:path, $value:expr, |$read:ident| $lines:expr) => {{
        let message = v1::$message {
            kind: Some($kind($value)),
        };
        Sample {
            message: DynamicMessage::decode($root.clone(), &message.encode_to_vec()[..]).unwrap(),
            read: Box::new(
                move |bytes| match v1::$message::decode(bytes).unwrap().kind {
                    Some($kind($read)) => $lines,
                    _ => panic!("another kind"),
                },
            ),
        }
    }};
}

/// One message of each kind that has enumerations.
fn samples(runner: &mut TestRunner, [agent, manager]: &[MessageDescriptor; 2]) -> Vec<Sample> {
    let (_, _, nodes, _, _, _, tasks) = example(&arbitrary::parts(), runner);
    let (update, specs) = pack_tasks(&tasks);
    let assignments = v1::Assignments {
        complete: true,
        update,
        specs,
        ..v1::Assignments::default()
    };
    let table = v1::EndpointTable::from(&example(&arbitrary::table(), runner));
    let peers = v1::PeerList {
        peers: vec![(&example(&arbitrary::peer(), runner)).into(); 2],
    };
    let observation = v1::Observation::from(&example(&arbitrary::observation(), runner));
    let reports = tasks.iter().map(|task| v1::TaskReport {
        task_id: task.id.to_string(),
        status: Some((&task.status).into()),
    });
    let statuses = v1::StatusBatch {
        reports: reports.collect(),
    };
    let mut samples = vec![
        sample!(
            manager,
            ManagerMessage,
            Told::Assignments,
            assignments,
            |it| {
                let read = LenientReader::default().assignments(it);
                assert!(read.complete, "no task is forgotten");
                lines(read.update)
            }
        ),
        sample!(manager, ManagerMessage, Told::Table, table, |it| {
            lines(LenientReader::default().table(it).listeners)
        }),
        sample!(manager, ManagerMessage, Told::Peers, peers, |it| {
            lines::<Peer>(LenientReader::default().list("peers", it.peers))
        }),
        sample!(agent, AgentMessage, Said::Observation, observation, |it| {
            let seen = LenientReader::default().observation(it);
            let mut all = lines(seen.failing);
            all.extend(lines(seen.disks));
            all.extend(lines(seen.descriptors));
            all
        }),
        sample!(agent, AgentMessage, Said::Statuses, statuses, |it| {
            let reader = LenientReader::default();
            lines(it.reports.into_iter().filter_map(|it| reader.status(it)))
        }),
    ];
    for node in nodes {
        samples.extend(of_node(agent, manager, node));
    }
    samples
}

/// What a node says of itself, what is wanted of it, and what is wrong with it.
fn of_node(agent: &MessageDescriptor, manager: &MessageDescriptor, node: Node) -> [Sample; 4] {
    let at = Place {
        node: node.id.clone(),
        hostname: String::new(),
        address: node.description.address,
    };
    let problems = node.problems.iter().map(|problem| v1::NodeProblem {
        at: Some((&at).into()),
        problem: Some(problem.into()),
    });
    let problems = v1::ProblemList {
        problems: problems.collect(),
    };
    let report = v1::TableReport {
        port_problems: node.port_problems.iter().map(Into::into).collect(),
        avoided: v1::AvoidedTask::list(&[(TaskId::from_random(1), OutlierReason::Slow)].into()),
        ..v1::TableReport::default()
    };
    let (spec, wanted) = (v1::NodeSpec::from(&node.spec), node.spec);
    let (description, known) = ((&node.description).into(), node.description);
    [
        sample!(manager, ManagerMessage, Told::Problems, problems, |it| {
            lines::<NodeProblem>(LenientReader::default().list("problems", it.problems))
        }),
        sample!(agent, AgentMessage, Said::Table, report, |it| {
            let reader = LenientReader::default();
            let mut read = lines::<PortProblem>(reader.list("problems", it.port_problems));
            read.extend(lines::<AvoidedTask>(reader.list("avoided", it.avoided)));
            read
        }),
        // An unknown value of these leaves everything as it was known.
        sample!(manager, ManagerMessage, Told::Spec, spec, |it| {
            let read = LenientReader::default().node_spec(it, Some(&wanted));
            assert_eq!(read.as_ref(), Some(&wanted));
            BTreeSet::new()
        }),
        sample!(agent, AgentMessage, Said::Description, description, |it| {
            let read = LenientReader::default().description(it, Some(&known));
            assert_eq!(read.as_ref(), Some(&known));
            BTreeSet::new()
        }),
    ]
}

fn example<T: Debug>(strategy: &impl Strategy<Value = T>, runner: &mut TestRunner) -> T {
    strategy.new_tree(runner).unwrap().current()
}
