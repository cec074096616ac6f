use std::collections::BTreeMap;

use swarmlet_agent::{RoutedEndpoint, RoutedListener, RoutedTable};
use swarmlet_core::endpoints::ListenAddress;
use swarmlet_core::model::{LbPolicy, NodeId, PortOptions, Protocol, ProxyProtocol, TaskId};
use swarmlet_lb::proxy::Version;
use swarmlet_lb::status::{PortError, RemovedEndpoint, Summary};
use swarmlet_lb::table::{EndpointState, Policy};
use swarmlet_network::table::Published;

use crate::balancer::translate;

fn task(number: u128) -> TaskId {
    TaskId::from_random(number)
}

#[test]
fn tables_are_translated() {
    let endpoint = |number, draining| RoutedEndpoint {
        task: task(number),
        node: (number == 2).then(|| NodeId::from_random(7)),
        address: "10.0.0.1:20000".parse().unwrap(),
        task_port: 20_001,
        weight: 1,
        local: number == 1,
        is_private: false,
        version: 0,
        proxy_protocol: Some(ProxyProtocol::V2).filter(|_| draining),
        draining,
    };
    let own = Some([127, 0, 0, 1].into());
    let listener = |port, protocol, ip| RoutedListener {
        listen: ListenAddress { port, protocol, ip },
        service: "ng".to_owned(),
        policy: LbPolicy::LeastConn,
        prefer_local: true,
        outlier_detection: false,
        expects_endpoint: false,
        opens_on_request: false,
        follows_primary: false,
        options: PortOptions {
            accept_proxy: vec!["10.0.0.0/8".parse().unwrap()],
            ..PortOptions::default()
        },
        endpoints: vec![endpoint(1, false), endpoint(2, true)],
    };
    let routed = RoutedTable {
        https: swarmlet_core::endpoints::Https::default(),
        splits: Vec::new(),
        kernel_key: None,
        ring_start: None,
        version: 7,
        is_confirmed: false,
        listeners: vec![
            listener(80, Protocol::Tcp, own),
            listener(53, Protocol::Udp, None),
        ],
    };
    let table = translate::table(&routed, 2378);
    assert_eq!(table.version, 7);
    let listen = table.listeners.iter().map(|one| one.listen.to_string());
    assert_eq!(listen.collect::<Vec<_>>(), ["127.0.0.1:80", "53/udp"]);
    let states: Vec<_> = table.listeners[0]
        .endpoints
        .iter()
        .map(|e| e.state)
        .collect();
    assert_eq!(states, [EndpointState::Ready, EndpointState::Draining]);
    let hosts: Vec<_> = table
        .hosts
        .iter()
        .map(|host| host.probe.to_string())
        .collect();
    assert_eq!(hosts, ["10.0.0.1:2378"]);
    assert_eq!(table.listeners[0].endpoints[0].host, None);
    let listener = &table.listeners[0];
    assert_eq!(
        (listener.policy, listener.prefer_local),
        (Policy::LeastConn, true)
    );
    assert_eq!(listener.accept_proxy, ["10.0.0.0/8".parse().unwrap()]);
    let (local, other) = (&listener.endpoints[0], &listener.endpoints[1]);
    assert_eq!((local.local, local.proxy_protocol), (true, None));
    assert_eq!(
        (other.local, other.proxy_protocol),
        (false, Some(Version::V2))
    );
    table.validate().unwrap();
    // Relays carry no public UDP, and other nodes answer for their own tasks.
    let published = Published {
        is_udp: false,
        primary: None,
        task_port: 20_001,
        task: task(1).to_string(),
        address: "10.0.0.1:20000".parse().unwrap(),
    };
    assert_eq!(translate::published(&routed), [published]);
}

#[test]
fn reports_sum_up_what_drains() {
    let leaving = |port: u16, number, active| RemovedEndpoint {
        listen: port.into(),
        id: task(number).to_string(),
        address: "10.0.0.1:20000".parse().unwrap(),
        active,
    };
    let summary = |version| Summary {
        failed_hosts: Vec::new(),
        bypassed_hosts: Vec::new(),
        table_version: version,
        port_errors: vec![PortError {
            listen: 81.into(),
            reason: "address in use".to_owned(),
        }],
        leaving: vec![leaving(80, 2, 2), leaving(81, 2, 2), leaving(80, 3, 1)],
        splits: Vec::new(),
        extension: None,
        avoided: Vec::new(),
    };
    let report = translate::report(&[summary(9)], u64::MAX);
    assert_eq!(report.version, 9);
    assert_eq!(
        report.draining,
        BTreeMap::from([(task(2), 4), (task(3), 1)])
    );
    assert_eq!(report.port_problems.len(), 1);
    assert_eq!(report.port_problems[0].port, 81);

    // A replaced balancer has not applied the newest table yet.
    let report = translate::report(&[summary(9), summary(8)], u64::MAX);
    assert_eq!(report.version, 9);
    assert_eq!(
        report.draining,
        BTreeMap::from([(task(2), 8), (task(3), 2)])
    );
    assert_eq!(report.port_problems.len(), 1);

    // The relays may still send connections to tasks that the newest table drains.
    assert_eq!(translate::report(&[summary(9)], 8).version, 8);
}
