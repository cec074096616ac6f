use std::fs;
use std::path::Path;

use swarmlet_core::model::{
    Availability, ClusterId, ManagerInfo, Node, NodeDescription, NodeId, NodeSpec, NodeState,
    NodeStatus, Platform, Resources, Role, RuntimeKind, Timestamp, Version,
};
use swarmlet_core::state::State;
use swarmlet_proto::expelled;
use swarmlet_proto::identity::PeerIdentity;
use swarmlet_proto::rpc::{Answerer, Callers, Effect, RPCS, Rpc, Socket};
use tonic::Status;

use crate::raft::Superseded;

use super::{Refusal, View, callers, check};

const RAFT: &str = "/swarmlet.v1.Raft/";

const WORKER: u128 = 1;
const MANAGER: u128 = 2;
const DEMOTED: u128 = 3;
const REMOVED: u128 = 4;
const LEAVING: u128 = 5;
const LEFT_BEHIND: u128 = 6;
const INCARNATION: u64 = 77;

fn own_cluster() -> ClusterId {
    ClusterId::from_random(100)
}

/// Every `Service/Method` of the .proto files, in the order of the files.
fn every_rpc() -> Vec<String> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../proto/proto/swarmlet/v1");
    let mut rpcs = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let text = fs::read_to_string(entry.unwrap().path()).unwrap();
        let mut service = "";
        for line in text.lines() {
            let mut words = line.split_whitespace();
            match words.next() {
                Some("service") => service = words.next().unwrap(),
                Some("rpc") => {
                    let method = words.next().unwrap().split('(').next().unwrap();
                    rpcs.push(format!("/swarmlet.v1.{service}/{method}"));
                }
                _ => {}
            }
        }
    }
    rpcs.sort();
    rpcs
}

/// The paths of the cluster port, each with its callers.
fn served() -> impl Iterator<Item = (String, Callers)> {
    let rows = RPCS.iter().filter(|rpc| rpc.callers != Callers::Nobody);
    rows.map(|rpc| (rpc.path(), rpc.callers))
}

/// A node on this machine that is ready.
pub(crate) fn node(id: u128, role: Role) -> Node {
    Node {
        id: NodeId::from_random(id),
        version: Version(1),
        created_at: Timestamp(0),
        spec: NodeSpec {
            role,
            availability: Availability::Active,
            labels: Default::default(),
        },
        description: NodeDescription {
            hostname: format!("n{id}"),
            address: [127, 0, 0, 1].into(),
            platform: Platform {
                os: "linux".to_owned(),
                arch: "amd64".to_owned(),
            },
            resources: Resources::default(),
            generic_names: Default::default(),
            runtime: RuntimeKind::Process,
            engine_version: String::new(),
            engine_labels: Default::default(),
            task_ports: (20000, 29999),
            probe_port: 0,
            daemon_ports: vec![2377, 2378],
            relay_port: 0,
            network_problem: String::new(),
            routes: Vec::new(),
            schema: 1,
            program_version: String::new(),
        },
        status: NodeStatus {
            state: NodeState::Ready,
            message: String::new(),
            since: Timestamp(0),
        },
        manager: None,
        port_problems: Vec::new(),
        problems: Vec::new(),
        superseded: false,
        lifecycle: Default::default(),
    }
}

fn state() -> State {
    let nodes = vec![
        node(WORKER, Role::Worker),
        node(MANAGER, Role::Manager),
        node(DEMOTED, Role::Worker),
        Node {
            manager: Some(ManagerInfo {
                raft_id: 5,
                address: ([127, 0, 0, 5], 2377).into(),
            }),
            ..node(LEAVING, Role::Worker)
        },
        Node {
            superseded: true,
            ..node(LEFT_BEHIND, Role::Worker)
        },
    ];
    State::restore(Version(9), None, nodes, Vec::new(), Vec::new(), Vec::new())
}

const NOW: Timestamp = Timestamp(1_000_000);

fn peer(id: u128, role: Role) -> PeerIdentity {
    PeerIdentity {
        node: NodeId::from_random(id),
        cluster: own_cluster(),
        role,
        not_after: Timestamp(u64::MAX),
    }
}

fn decide(path: &str, peer: Option<&PeerIdentity>, follows: bool) -> Result<(), Refusal> {
    decide_of(path, peer, follows, None)
}

fn decide_of(
    path: &str,
    peer: Option<&PeerIdentity>,
    follows: bool,
    superseded: Option<Superseded>,
) -> Result<(), Refusal> {
    let (state, cluster) = (state(), own_cluster());
    let view = View {
        cluster: &cluster,
        state: &state,
        now: NOW,
        follows_known_leader: follows,
        superseded,
        incarnation: INCARNATION,
    };
    check(path, peer, view)
}

#[test]
fn every_rpc_has_one_row_and_every_row_an_rpc() {
    let mut rows: Vec<String> = RPCS.iter().map(Rpc::path).collect();
    rows.sort();
    assert_eq!(every_rpc(), rows);
}

#[test]
fn only_verdicts_are_reads_of_users_that_need_the_leader() {
    let reads = RPCS
        .iter()
        .filter(|rpc| rpc.socket != Socket::Closed && rpc.effect == Effect::Reads);
    let names: Vec<&str> = reads
        .filter(|rpc| matches!(rpc.answerer, Answerer::Leader | Answerer::LeaderDirectly))
        .map(|rpc| rpc.name)
        .collect();
    assert_eq!(names, ["Control/Judge", "Control/WatchService"]);
}

#[test]
fn the_local_service_is_nobodys_over_the_network() {
    let local: Vec<String> = every_rpc()
        .into_iter()
        .filter(|path| path.starts_with("/swarmlet.v1.Local/"))
        .collect();
    assert_eq!(local.len(), 6, "{local:?}");
    for path in local {
        assert_eq!(callers(&path), Callers::Nobody);
        assert_eq!(
            decide(&path, Some(&peer(MANAGER, Role::Manager)), true),
            Err(Refusal::NoRule(path))
        );
    }
}

/// Tests every RPC with every identity. The table lists the expected result for each kind of RPC.
#[test]
fn every_rpc_by_every_identity() {
    let foreign = PeerIdentity {
        cluster: ClusterId::from_random(200),
        ..peer(MANAGER, Role::Manager)
    };
    // In this order: no certificate, a certificate of another cluster, worker, manager, a worker that was a manager
    // when its certificate was signed, a removed worker, a removed manager, a manager that is being demoted and still
    // votes, a manager that was left behind by a disaster recovery.
    let identities = [
        None,
        Some(foreign),
        Some(peer(WORKER, Role::Worker)),
        Some(peer(MANAGER, Role::Manager)),
        Some(peer(DEMOTED, Role::Manager)),
        Some(peer(REMOVED, Role::Worker)),
        Some(peer(REMOVED, Role::Manager)),
        Some(peer(LEAVING, Role::Manager)),
        Some(peer(LEFT_BEHIND, Role::Manager)),
    ];
    for path in every_rpc() {
        let allowed: Vec<bool> = identities
            .iter()
            .map(|peer| decide(&path, peer.as_ref(), true).is_ok())
            .collect();
        let expected = match path.as_str() {
            "/swarmlet.v1.Ca/Check" | "/swarmlet.v1.Ca/Join" => [true; 9],
            "/swarmlet.v1.Ca/Renew"
            | "/swarmlet.v1.Cleanup/FindNeeds"
            | "/swarmlet.v1.TaskRoles/AssumeRole"
            | "/swarmlet.v1.Notices/Announce"
            | "/swarmlet.v1.Dispatcher/Session"
            | "/swarmlet.v1.BlobData/Fetch"
            | "/swarmlet.v1.BlobData/HandOver"
            | "/swarmlet.v1.Bulk/Serve"
            | "/swarmlet.v1.Exec/Serve"
            | "/swarmlet.v1.Logs/PublishLogs" => {
                [false, false, true, true, true, false, false, true, false]
            }
            "/swarmlet.v1.Builds/Run" => [false; 9],
            path if path.starts_with("/swarmlet.v1.Local") => [false; 9],
            path if path.starts_with(RAFT) => {
                [false, false, false, true, false, false, false, true, false]
            }
            _ => [false, false, false, true, false, false, false, false, false],
        };
        assert_eq!(allowed, expected, "{path}");
    }
}

#[test]
fn a_path_without_a_rule_is_refused_to_everybody() {
    for path in ["/swarmlet.v1.Raft/Append2", "/swarmlet.v1.Raft/", "/", ""] {
        let refusal = decide(path, Some(&peer(MANAGER, Role::Manager)), false);
        assert_eq!(refusal, Err(Refusal::NoRule(path.to_owned())));
    }
}

#[test]
fn a_replica_that_lags_listens_to_unknown_managers_in_raft_alone() {
    let newcomer = peer(REMOVED, Role::Manager);
    for (path, rule) in served() {
        let path = path.as_str();
        let allowed = decide(path, Some(&newcomer), false).is_ok();
        let expected = path.starts_with("/swarmlet.v1.Raft/") || rule == Callers::Anybody;
        assert_eq!(allowed, expected, "{path}");
        // Its state may also know a manager as the worker that it was before its promotion.
        if matches!(rule, Callers::Managers | Callers::Replicas) {
            assert_eq!(
                decide(path, Some(&peer(WORKER, Role::Manager)), false).is_ok(),
                expected,
                "{path}"
            );
        }
        // Workers are refused, known or not.
        if matches!(rule, Callers::Managers | Callers::Replicas) {
            assert!(decide(path, Some(&peer(REMOVED, Role::Worker)), false).is_err());
            assert!(decide(path, Some(&peer(WORKER, Role::Worker)), false).is_err());
        }
    }
}

#[test]
fn refusals_say_who_and_why() {
    let refusal = |peer: PeerIdentity| {
        decide("/swarmlet.v1.Control/ListNodes", Some(&peer), true)
            .unwrap_err()
            .to_string()
    };
    assert_eq!(
        refusal(peer(WORKER, Role::Worker)),
        "node 0000000000000000000000001 is a worker, but this call is only allowed for managers"
    );
    assert_eq!(
        refusal(peer(REMOVED, Role::Manager)),
        "node 0000000000000000000000004 was removed from the swarm: on that node, run `swarmlet leave --force`; then \
         run `swarmlet join`"
    );
    assert_eq!(
        refusal(peer(LEFT_BEHIND, Role::Manager)),
        "node 0000000000000000000000006 was a manager when the swarm was recovered without it (`swarmlet init \
         --force-new-cluster`): on that node, run `swarmlet leave --force`; then run `swarmlet join`"
    );
    let lagging = decide(
        "/swarmlet.v1.Control/ListNodes",
        Some(&peer(REMOVED, Role::Manager)),
        false,
    );
    assert_eq!(
        lagging.unwrap_err().to_string(),
        "node 0000000000000000000000004 is not part of the cluster: it was removed, or this \
         manager does not know it yet"
    );
    assert_eq!(
        decide("/swarmlet.v1.Control/ListNodes", None, true)
            .unwrap_err()
            .to_string(),
        "this call requires a certificate of the cluster"
    );
}

#[test]
fn a_refusal_tells_a_node_that_it_is_none_any_more_and_a_manager_that_it_was_left_behind() {
    let status = |id, role, follows| {
        let refused = decide("/swarmlet.v1.Raft/Vote", Some(&peer(id, role)), follows);
        Status::from(refused.unwrap_err())
    };
    for id in [REMOVED, LEFT_BEHIND] {
        let status = status(id, Role::Manager, true);
        assert!(expelled::is_expelled(&status), "{id}");
        assert_eq!(expelled::superseded_by(&status), Some(INCARNATION), "{id}");
    }
    let worker = status(WORKER, Role::Worker, true);
    assert!(!expelled::is_expelled(&worker));
    // Even a replica without a known leader can tell which managers were left behind.
    let behind = status(LEFT_BEHIND, Role::Manager, false);
    assert!(expelled::is_expelled(&behind));
}

#[test]
fn a_manager_that_was_left_behind_serves_nobody() {
    let superseded = Superseded {
        incarnation: INCARNATION,
        by: ([10, 0, 0, 1], 2377).into(),
    };
    for (path, _) in served() {
        let path = path.as_str();
        let manager = peer(MANAGER, Role::Manager);
        let refused = decide_of(path, Some(&manager), true, Some(superseded));
        let status = Status::from(refused.unwrap_err());
        // The refusal says nothing about the caller, which may belong to the later incarnation.
        assert!(!expelled::is_expelled(&status), "{path}");
        assert_eq!(
            expelled::superseded_by(&status),
            Some(INCARNATION),
            "{path}"
        );
    }
}

/// An expired certificate still allows its renewal and, among managers, the election of the leader that signs the new
/// one.
#[test]
fn every_rpc_with_a_certificate_that_has_ended() {
    let expired = |id, role| PeerIdentity {
        not_after: Timestamp(NOW.0 - 1),
        ..peer(id, role)
    };
    for path in every_rpc() {
        for follows in [true, false] {
            let allowed = |id, role| decide(&path, Some(&expired(id, role)), follows).is_ok();
            let open = callers(&path) == Callers::Anybody;
            let renews = path == "/swarmlet.v1.Ca/Renew";
            let raft = path.starts_with("/swarmlet.v1.Raft/");
            assert_eq!(allowed(WORKER, Role::Worker), open || renews, "{path}");
            // The state knows the manager LEAVING as a voter.
            assert_eq!(allowed(MANAGER, Role::Manager), open || renews, "{path}");
            let votes = allowed(LEAVING, Role::Manager);
            assert_eq!(votes, open || renews || raft, "{path}");
            assert_eq!(allowed(REMOVED, Role::Manager), open, "{path}");
            assert_eq!(allowed(LEFT_BEHIND, Role::Manager), open, "{path}");
        }
    }
    let session = "/swarmlet.v1.Dispatcher/Session";
    let last = PeerIdentity {
        not_after: NOW,
        ..peer(WORKER, Role::Worker)
    };
    assert_eq!(decide(session, Some(&last), true), Ok(()));
    let told = decide(session, Some(&expired(REMOVED, Role::Worker)), true);
    assert!(matches!(told, Err(Refusal::RemovedNode { .. })), "{told:?}");
}
