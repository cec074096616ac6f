use std::net::Ipv4Addr;
use std::sync::Mutex;

use futures_util::FutureExt;
use swarmlet_core::endpoints::{Endpoint, Listener, NodeZone, Relay};
use swarmlet_core::model::{ContainerStatus, Protocol, ServiceId, Task, TaskState, Version};

use super::*;
use crate::runtime::RuntimeError;
use crate::worker::fake::FakeRuntime;
use crate::worker::{Worker, fake};

fn endpoint(task: u128, node: u128, state: EndpointState) -> Endpoint {
    Endpoint {
        task: TaskId::from_random(task),
        node: NodeId::from_random(node),
        address: format!("10.0.0.{node}:20000").parse().unwrap(),
        local: Some("172.17.0.2:80".parse().unwrap()),
        is_private: false,
        version: 0,
        weight: 1,
        proxy_protocol: None,
        state,
    }
}

fn table(version: u64, endpoints: Vec<Endpoint>) -> Table {
    Table {
        version: Version(version),
        listeners: vec![Listener {
            listen: ListenAddress {
                port: 80,
                protocol: Protocol::Tcp,
                ip: None,
            },
            service: ServiceId::from_random(1),
            service_name: "ng".to_owned(),
            policy: LbPolicy::RoundRobin,
            prefer_local: false,
            outlier_detection: false,
            expects_endpoint: false,
            opens_on_request: false,
            follows_primary: false,
            options: Default::default(),
            endpoints,
        }],
        ..Table::default()
    }
}

/// The addresses of the first port's endpoints.
fn addresses(table: &RoutedTable) -> Vec<String> {
    let endpoints = table.listeners[0].endpoints.iter();
    endpoints
        .map(|endpoint| endpoint.address.to_string())
        .collect()
}

#[test]
fn the_zone_is_preferred_only_while_its_task_runs() {
    let mut table = table(
        9,
        [1, 2, 3]
            .map(|number| endpoint(number, number, EndpointState::Ready))
            .into(),
    );
    table.zones.services = vec![ServiceId::from_random(1)];
    table.zones.nodes.extend(
        table.listeners[0]
            .endpoints
            .iter()
            .map(|endpoint| NodeZone {
                node: endpoint.node.clone(),
                zone: endpoint.node.to_string(),
                has_clients: true,
            }),
    );
    table.zones.nodes.sort_by_key(|one| one.node.clone());
    let weights = |own: &LocalEndpoints| {
        let routed = route(&table, &NodeId::from_random(1), [10, 0, 0, 1].into(), own);
        Vec::from_iter(routed.listeners[0].endpoints.iter().map(|one| one.weight))
    };
    let mut own = LocalEndpoints::default();
    assert_eq!(weights(&own), [32, 32]);
    own.serving.insert(TaskId::from_random(1), None);
    assert_eq!(weights(&own), [94, 1, 1]);
}

#[test]
fn own_tasks_are_reached_by_their_own_address() {
    let without_local = Endpoint {
        local: None,
        ..endpoint(3, 1, EndpointState::Ready)
    };
    let table = table(
        9,
        vec![
            endpoint(1, 1, EndpointState::Ready),
            endpoint(2, 2, EndpointState::Draining),
            without_local,
        ],
    );
    let own = LocalEndpoints {
        complete: true,
        serving: BTreeMap::from([
            (TaskId::from_random(1), Some("172.17.0.2".parse().unwrap())),
            (TaskId::from_random(3), None),
        ]),
        ..LocalEndpoints::default()
    };
    // Other nodes reach this node at 10.0.0.1, through NAT.
    let local = "192.168.0.5".parse().unwrap();
    let routed = route(&table, &NodeId::from_random(1), local, &own);
    assert_eq!((routed.version, routed.listeners.len()), (9, 1));
    assert_eq!(routed.listeners[0].service, "ng");
    let endpoints: Vec<(String, bool)> = routed.listeners[0]
        .endpoints
        .iter()
        .map(|endpoint| (endpoint.address.to_string(), endpoint.draining))
        .collect();
    assert_eq!(
        endpoints,
        [
            ("172.17.0.2:80".to_owned(), false),
            ("10.0.0.2:20000".to_owned(), true),
            ("192.168.0.5:20000".to_owned(), false),
        ]
    );
}

#[test]
fn the_newest_claim_of_an_own_primary_restricts_the_table() {
    use EndpointState::{Draining, Ready};
    use PrimaryClaim::{Fails, Passes, Unanswered};
    for (listed, claim, is_healthy, is_draining) in [
        (Ready, Some(Passes), false, Some(false)),
        (Draining, Some(Passes), true, Some(true)),
        (Ready, Some(Unanswered), true, Some(true)),
        (Ready, Some(Fails), true, None),
        (Ready, None, true, Some(true)),
        (Ready, None, false, None),
    ] {
        let mut table = table(9, vec![endpoint(1, 1, listed)]);
        table.listeners[0].follows_primary = true;
        let (mut own, id, address) = (LocalEndpoints::default(), TaskId::from_random(1), None);
        own.claims
            .extend(claim.map(|claim| (id.clone(), LocalClaim { claim, address })));
        own.serving.extend(is_healthy.then_some((id, address)));
        let routed = route(&table, &NodeId::from_random(1), [10, 0, 0, 1].into(), &own);
        let found = routed.listeners[0].endpoints.first();
        assert_eq!(
            found.map(|found| found.draining),
            is_draining,
            "{listed:?} {claim:?}"
        );
    }
}

#[test]
fn a_primary_is_reached_through_the_relays_if_both_nodes_have_one() {
    for (follows_primary, relays, expected) in [
        (true, [1, 2], true),
        (true, [1, 3], false),
        (true, [2, 3], false),
        (false, [1, 2], false),
    ] {
        let mut table = table(9, vec![endpoint(1, 2, EndpointState::Ready)]);
        table.listeners[0].follows_primary = follows_primary;
        table.relays.extend(relays.map(|node| Relay {
            node: NodeId::from_random(node),
            address: format!("10.0.0.{node}:2374").parse().unwrap(),
        }));
        let own = LocalEndpoints::default();
        let routed = route(&table, &NodeId::from_random(1), [10, 0, 0, 1].into(), &own);
        assert_eq!(routed.listeners[0].endpoints[0].is_private, expected);
    }
}

#[test]
fn own_tasks_count_as_they_were_seen() {
    let table = table(
        9,
        vec![
            endpoint(1, 1, EndpointState::Ready),
            endpoint(2, 1, EndpointState::Ready),
            endpoint(3, 2, EndpointState::Ready),
        ],
    );
    let routed = |serving: &[(u128, &str)]| {
        let serving = serving
            .iter()
            .map(|(task, address)| (TaskId::from_random(*task), Some(address.parse().unwrap())));
        let own = LocalEndpoints {
            complete: true,
            serving: serving.collect(),
            ..LocalEndpoints::default()
        };
        let local = Ipv4Addr::LOCALHOST.into();
        addresses(&route(&table, &NodeId::from_random(1), local, &own))
    };
    assert_eq!(
        routed(&[]),
        ["10.0.0.2:20000"],
        "ended, and no manager knows"
    );
    assert_eq!(
        routed(&[(2, "172.17.0.9")]),
        ["172.17.0.9:80", "10.0.0.2:20000"],
        "started again, with another address"
    );
}

/// A balancer that refuses a given number of tables and then acknowledges each one.
struct FakeSink {
    refusals: Mutex<u32>,
    applied: Mutex<Vec<RoutedTable>>,
    reports: watch::Sender<SinkReport>,
}

impl FakeSink {
    fn new(refusals: u32) -> Arc<Self> {
        Arc::new(Self {
            refusals: Mutex::new(refusals),
            applied: Mutex::default(),
            reports: watch::channel(SinkReport::default()).0,
        })
    }
}

impl TableSink for FakeSink {
    fn apply(&self, table: RoutedTable) -> BoxFuture<'_, Result<(), SinkError>> {
        async move {
            let mut refusals = self.refusals.lock().unwrap();
            if *refusals > 0 {
                *refusals -= 1;
                return Err(SinkError("not yet".to_owned()));
            }
            self.reports.send_if_modified(|report| {
                std::mem::replace(&mut report.version, table.version) != table.version
            });
            self.applied.lock().unwrap().push(table);
            Ok(())
        }
        .boxed()
    }

    fn reports(&self) -> watch::Receiver<SinkReport> {
        self.reports.subscribe()
    }
}

/// Creates a worker that continues from `kept`, and its router.
fn parts(
    store: &Store,
    runtime: FakeRuntime,
    kept: Vec<Task>,
    sink: Arc<FakeSink>,
) -> (Worker, Router) {
    let scope = fake::scope("/tasks");
    let ports = crate::ports::Ports::new(
        &scope.node,
        scope.advertise,
        (31_200, 31_299),
        crate::ports::SavedPorts::default(),
    );
    let (_session, connected) = watch::channel(crate::connection::Connection::default());
    let (worker, handle, _told) = Worker::new(
        scope,
        Arc::new(runtime),
        Arc::new(crate::network::NoNetwork::new("")),
        store.clone(),
        ports,
        kept,
        connected,
    );
    let router = Router {
        node: NodeId::from_random(1),
        local: Ipv4Addr::LOCALHOST.into(),
        store: store.clone(),
        stored: None,
        vault: Vault::open(tempfile::tempdir().unwrap().path(), b"key")
            .unwrap()
            .0,
        sink,
        worker: handle,
    };
    (worker, router)
}

#[tokio::test(start_paused = true)]
async fn tables_are_offered_until_taken_and_kept_on_disk() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    let sink = FakeSink::new(5);
    let (worker, router) = parts(&store, FakeRuntime::new(), Vec::new(), sink.clone());
    // The table from the disk is applied before any manager has answered.
    let (tables, table_in) = watch::channel(Some(Arc::new(table(3, Vec::new()))));
    let (reports, mut acknowledged) = watch::channel(SinkReport::default());
    let stop = CancellationToken::new();
    let parts = [
        tokio::spawn(worker.run(stop.clone())),
        tokio::spawn(router.run(table_in, reports, stop.clone())),
    ];
    acknowledged
        .wait_for(|report| report.version == 3)
        .await
        .unwrap();
    assert_eq!(sink.applied.lock().unwrap().len(), 1);

    let newer = table(4, vec![endpoint(1, 1, EndpointState::Ready)]);
    tables.send_replace(Some(Arc::new(newer.clone())));
    acknowledged
        .wait_for(|report| report.version == 4)
        .await
        .unwrap();
    assert_eq!(store.load().table, Some(newer));
    stop.cancel();
    for part in parts {
        part.await.unwrap();
    }
}

/// The daemon has started again. Its balancer is adopted late, and has nothing new to report.
#[tokio::test(start_paused = true)]
async fn a_table_that_the_balancer_already_has_is_acknowledged_after_a_refusal() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    let sink = FakeSink::new(3);
    sink.reports.send_modify(|report| report.version = 3);
    let (worker, router) = parts(&store, FakeRuntime::new(), Vec::new(), sink);
    let (_tables, table_in) = watch::channel(Some(Arc::new(table(3, Vec::new()))));
    let (reports, mut acknowledged) = watch::channel(SinkReport::default());
    let stop = CancellationToken::new();
    let _stop = stop.clone().drop_guard();
    tokio::spawn(worker.run(stop.clone()));
    tokio::spawn(router.run(table_in, reports, stop));
    let acknowledgement = acknowledged.wait_for(|report| report.version == 3);
    let waited = tokio::time::timeout(Duration::from_secs(60), acknowledgement).await;
    assert!(waited.is_ok());
}

/// The daemon has started again, and the engine hangs. The balancer has run on.
#[tokio::test(start_paused = true)]
async fn containers_that_still_run_keep_their_connections() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    let runtime = FakeRuntime::new();
    let kept = [1, 2].map(|id| {
        fake::task(id, |task| {
            task.status.state = TaskState::Running;
            task.status.container = Some(ContainerStatus {
                id: format!("container-{}", task.id),
                address: Some("172.17.0.2".parse().unwrap()),
                ..ContainerStatus::default()
            });
        })
    });
    runtime.put(&kept[0].id, &[]);
    let away = RuntimeError::Unavailable("away".to_owned());
    runtime.fail("list", away, 1_000);
    let sink = FakeSink::new(0);
    let (worker, router) = parts(&store, runtime, kept.into(), sink.clone());
    let endpoints = [1, 2].map(|task| endpoint(task, 1, EndpointState::Ready));
    let (_tables, table_in) = watch::channel(Some(Arc::new(table(3, endpoints.into()))));
    let (reports, mut acknowledged) = watch::channel(SinkReport::default());
    let stop = CancellationToken::new();
    let _stop = stop.clone().drop_guard();
    tokio::spawn(worker.run(stop.clone()));
    tokio::spawn(router.run(table_in, reports, stop));
    let first = acknowledged.wait_for(|report| report.version == 3);
    first.await.unwrap();
    let applied = sink.applied.lock().unwrap();
    assert_eq!(addresses(&applied[0]), ["172.17.0.2:80"]);
}

#[test]
fn a_disk_that_stands_still_delays_no_table() {
    fake::with_one_disk(async {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path()).unwrap();
        let sink = FakeSink::new(0);
        let (worker, router) = parts(&store, FakeRuntime::new(), Vec::new(), sink.clone());
        let (tables, table_in) = watch::channel(Some(Arc::new(table(3, Vec::new()))));
        let (reports, mut acknowledged) = watch::channel(SinkReport::default());
        let stop = CancellationToken::new();
        let _stop = stop.clone().drop_guard();
        tokio::spawn(worker.run(stop.clone()));
        tokio::spawn(router.run(table_in, reports, stop));
        let first = acknowledged.wait_for(|report| report.version == 3);
        first.await.unwrap();

        let disk = fake::stop_disk();
        let mut used = sink.reports();
        for version in 4..7 {
            tables.send_replace(Some(Arc::new(table(version, Vec::new()))));
            let used = used.wait_for(|report| report.version == version);
            let used = tokio::time::timeout(Duration::from_secs(10), used).await;
            assert!(used.is_ok(), "table {version}");
        }
        let version = acknowledged.borrow().version;
        assert_eq!(version, 3, "a restarted agent begins with this one");
        drop(disk);
        let last = acknowledged.wait_for(|report| report.version == 6);
        last.await.unwrap();
        assert_eq!(store.load().table, Some(table(6, Vec::new())));
    });
}
