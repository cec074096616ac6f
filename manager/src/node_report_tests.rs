use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use prost::Message;

use swarmlet_core::diagnosis::{Failing, Observation, ProbedPort};
use swarmlet_core::model::{
    Closed, NodeId, PortProblem, Protocol, TaskId, TaskState, TaskStatus, Timestamp,
};
use swarmlet_core::state::State;
use swarmlet_proto::convert::LenientReader;
use swarmlet_proto::v1;

use super::{Batch, NodeReport, Seen, Speaker, TableReport, encode};

fn decode(request: v1::ReportRequest, now: Timestamp) -> Batch {
    super::decode(&LenientReader::default(), &State::default(), request, now)
}

fn status(state: TaskState, message: &str) -> TaskStatus {
    TaskStatus {
        state,
        at: Timestamp(5),
        message: message.to_owned(),
        error: None,
        container: None,
        ports: Vec::new(),
    }
}

fn table(version: u64) -> TableReport {
    TableReport {
        version,
        draining: BTreeMap::from([(TaskId::from_random(1), 3)]),
        port_problems: vec![PortProblem {
            port: 80,
            protocol: Protocol::Tcp,
            reason: "address in use".to_owned(),
        }],
        counted: vec![swarmlet_core::release::Counted {
            cohorts: Vec::new(),
            service: swarmlet_core::model::ServiceId::from_random(1),
            round: swarmlet_core::model::Version(version),
            counts: Default::default(),
        }],
        avoided: [(
            TaskId::from_random(1),
            swarmlet_core::model::OutlierReason::Slow,
        )]
        .into(),
    }
}

const NOW: Timestamp = Timestamp(1_000_000);

#[test]
fn clocks_are_added_up_on_their_way_to_the_leader() {
    let check = |node_ahead: Option<i64>, sent_at: u64, expected: Option<i64>| {
        let report = NodeReport {
            clock_ahead_ms: node_ahead,
            ..NodeReport::default()
        };
        let batch = Batch::from([(NodeId::from_random(1), report)]);
        let read = decode(encode(&batch, Timestamp(sent_at)), NOW);
        assert_eq!(read[&NodeId::from_random(1)].clock_ahead_ms, expected);
    };
    // The follower's clock is 300 ms ahead of ours, the node's another 5 s.
    check(Some(5000), NOW.0 + 300, Some(5300));
    check(Some(-5000), NOW.0 - 300, Some(-5300));
    check(None, NOW.0, None);
    // A follower that does not send its time.
    check(Some(5000), 0, None);
}

#[test]
fn what_fails_goes_on_failing_on_its_way_to_the_leader() {
    let observation = |lasting| Observation {
        failing: vec![Failing {
            node: NodeId::from_random(2),
            port: ProbedPort::Tasks,
            found: Closed::Dropped,
            lasting,
        }],
        ..Observation::default()
    };
    let then = Instant::now();
    let report = NodeReport {
        observation: Some(Seen::now(observation(Duration::from_secs(2)))),
        ..NodeReport::default()
    };
    let batch = Batch::from([(NodeId::from_random(1), report)]);
    std::thread::sleep(Duration::from_millis(30));
    let read = decode(encode(&batch, NOW), NOW);
    let seen = read[&NodeId::from_random(1)].observation.as_ref().unwrap();
    let lasting = seen.by(Instant::now()).failing[0].lasting;
    // Encoded in milliseconds.
    let (least, most) = (
        Duration::from_millis(2029),
        Duration::from_secs(2) + then.elapsed(),
    );
    assert!((least..=most).contains(&lasting), "{lasting:?}");
}

#[test]
fn that_nothing_is_wrong_any_more_is_news() {
    let report = NodeReport {
        observation: Some(Seen::now(Observation::default())),
        ..NodeReport::default()
    };
    let batch = Batch::from([(NodeId::from_random(1), report)]);
    let read = decode(encode(&batch, NOW), NOW);
    let seen = read[&NodeId::from_random(1)].observation.as_ref().unwrap();
    assert_eq!(seen.by(Instant::now()), Observation::default());
}

#[test]
fn a_batch_survives_the_way_to_another_manager() {
    let report = NodeReport {
        cpu: Some(v1::CpuReport {
            traffic: Default::default(),
            tasks: vec![v1::TaskCpu::default()],
        }),
        requests: BTreeMap::new(),
        description: None,
        statuses: BTreeMap::from([
            (
                TaskId::from_random(1),
                status(TaskState::Running, "started"),
            ),
            (TaskId::from_random(2), status(TaskState::Failed, "ended")),
        ]),
        table: Some(table(7)),
        observation: None,
        // An empty list is a report, too.
        volumes: Some(swarmlet_core::model::VolumeList::default()),
        clock_ahead_ms: None,
        leaving: true,
        speaker: Some(Speaker {
            agent: 7,
            address: [10, 0, 0, 1].into(),
        }),
        host: Some(v1::HostUse {
            cpu_permille: 250,
            memory_bytes: 1 << 30,
            memory_total_bytes: 4 << 30,
        }),
    };
    let batch = Batch::from([
        (NodeId::from_random(1), report),
        // A heartbeat without content.
        (NodeId::from_random(2), NodeReport::default()),
    ]);
    assert_eq!(decode(encode(&batch, NOW), NOW), batch);
}

#[test]
fn later_news_replace_earlier_ones() {
    let task = TaskId::from_random(1);
    let mut report = NodeReport {
        statuses: BTreeMap::from([(task.clone(), status(TaskState::Starting, "earlier"))]),
        table: Some(table(7)),
        ..NodeReport::default()
    };
    report.merge(NodeReport {
        statuses: BTreeMap::from([(task.clone(), status(TaskState::Running, "later"))]),
        ..NodeReport::default()
    });
    assert_eq!(report.statuses[&task].message, "later");
    assert_eq!(report.table, Some(table(7)));
    report.merge(NodeReport {
        table: Some(table(8)),
        ..NodeReport::default()
    });
    assert_eq!(report.table, Some(table(8)));
    // A node that did not leave after all is heard again.
    let leaving = NodeReport {
        leaving: true,
        ..NodeReport::default()
    };
    report.merge(leaving);
    assert!(report.leaving);
    report.merge(NodeReport::default());
    assert!(!report.leaving);
}

#[test]
fn what_cannot_be_read_costs_neither_a_heartbeat_nor_other_nodes() {
    let failing = |node: u128, found: i32| v1::FailingPort {
        node_id: NodeId::from_random(node).to_string(),
        port: v1::ProbedPort::Tasks.into(),
        found,
        lasting_ms: 1,
    };
    // The second one comes from a later version.
    let observation = v1::Observation {
        failing: vec![failing(2, v1::Closed::Refused.into()), failing(3, 99)],
        ..v1::Observation::default()
    };
    let report = |id: u128| v1::NodeReport {
        node_id: NodeId::from_random(id).to_string(),
        ..v1::NodeReport::default()
    };
    let request = v1::ReportRequest {
        nodes: vec![
            v1::NodeReport {
                observation: Some(observation.encode_to_vec()),
                ..report(1)
            },
            report(2),
            v1::NodeReport {
                statuses: vec![vec![0xff; 3]],
                table: vec![0xff; 3],
                description: vec![0xff; 3],
                ..report(3)
            },
            v1::NodeReport {
                node_id: "n4".to_owned(),
                ..report(4)
            },
        ],
        ..v1::ReportRequest::default()
    };
    let batch = decode(request, NOW);
    assert_eq!(
        batch.keys().cloned().collect::<Vec<_>>(),
        [1, 2, 3].map(NodeId::from_random)
    );
    let seen = batch[&NodeId::from_random(1)].observation.as_ref().unwrap();
    let failing = seen.by(Instant::now()).failing;
    assert_eq!(failing.len(), 1);
    assert_eq!(failing[0].node, NodeId::from_random(2));
}
