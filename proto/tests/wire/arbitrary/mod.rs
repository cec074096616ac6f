//! Random values of every type of the model, with independent fields.

pub(crate) mod backup_schedule;
mod check;
pub(crate) mod commands;
pub(crate) mod deployment;
mod engine;
mod file;
mod https;
mod job_run;
mod lifecycle;
mod network;
mod node;
pub(crate) mod notifier;
mod operation;
mod primary;
mod release;
mod restoration;
mod spec;
pub(crate) mod stored_image;
mod table;

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::{Strategy, *};
use swarmlet_core::diagnosis::{DescriptorUse, DiskSpace, Failing, Observation, Peer, ProbedPort};
use swarmlet_core::endpoints::{
    Endpoint, EndpointState, KernelKey, ListenAddress, Listener, Table,
};
use swarmlet_core::model::{Impairment, Strategy as Order, *};
use swarmlet_core::state::State;

use engine::*;
use file::*;
use network::*;
use node::*;
pub(crate) use node::{observation, peer};
use spec::*;
use table::group;

type Labels = std::collections::BTreeMap<String, String>;

fn text() -> impl Strategy<Value = String> {
    "\\PC{0,6}"
}

fn labels() -> impl Strategy<Value = Labels> {
    btree_map(text(), text(), 0..3)
}

fn version() -> impl Strategy<Value = Version> {
    any::<u64>().prop_map(Version)
}

fn timestamp() -> impl Strategy<Value = Timestamp> {
    any::<u64>().prop_map(Timestamp)
}

/// Every duration that nanoseconds in 64 bits can hold.
fn duration() -> impl Strategy<Value = Duration> {
    any::<u64>().prop_map(Duration::from_nanos)
}

fn node_id() -> impl Strategy<Value = NodeId> {
    any::<u128>().prop_map(NodeId::from_random)
}

fn service_id() -> impl Strategy<Value = ServiceId> {
    any::<u128>().prop_map(ServiceId::from_random)
}

fn task_id() -> impl Strategy<Value = TaskId> {
    any::<u128>().prop_map(TaskId::from_random)
}

fn one_of<T: Clone + std::fmt::Debug + 'static>(values: &[T]) -> impl Strategy<Value = T> + use<T> {
    prop::sample::select(values.to_vec())
}

fn role() -> impl Strategy<Value = Role> {
    one_of(&[Role::Worker, Role::Manager])
}

fn task_state() -> impl Strategy<Value = TaskState> {
    one_of(&TaskState::ALL)
}

fn node_state() -> impl Strategy<Value = NodeState> {
    one_of(&[NodeState::Ready, NodeState::Unknown, NodeState::Down])
}

fn protocol() -> impl Strategy<Value = Protocol> {
    one_of(&[Protocol::Tcp, Protocol::Udp])
}

fn port_mode() -> impl Strategy<Value = PortMode> {
    one_of(&[PortMode::Ingress, PortMode::Host])
}

fn proxy_protocol() -> impl Strategy<Value = Option<ProxyProtocol>> {
    option::of(one_of(&[ProxyProtocol::V1, ProxyProtocol::V2]))
}

fn networks() -> impl Strategy<Value = Vec<Cidr>> {
    let network = one_of(&["10.0.0.0/8", "192.0.2.1/32", "::/0", "2001:db8::/33"]);
    vec(network.prop_map(|text| text.parse().unwrap()), 0..3)
}

fn lb_policy() -> impl Strategy<Value = LbPolicy> {
    one_of(&[
        LbPolicy::RoundRobin,
        LbPolicy::LeastConn,
        LbPolicy::SourceHash,
        LbPolicy::Cookie,
    ])
}

fn port_spec() -> impl Strategy<Value = PortSpec> {
    let ports = (any::<u16>(), any::<u16>());
    let balancer = (https::options(), option::of(any::<IpAddr>()));
    (ports, protocol(), port_mode(), proxy_protocol(), balancer).prop_map(
        |((target, published), protocol, mode, proxy_protocol, (options, address))| PortSpec {
            target,
            published,
            protocol,
            mode,
            proxy_protocol,
            options,
            address,
        },
    )
}

fn rebalance() -> impl Strategy<Value = Rebalance> {
    (timestamp(), any::<u32>()).prop_map(|(started_at, moves_left)| Rebalance {
        started_at,
        moves_left,
    })
}

fn service() -> impl Strategy<Value = Service> {
    (
        service_id(),
        version(),
        timestamp(),
        timestamp(),
        service_spec(),
        version(),
        option::of(service_spec()),
        option::of(update_status()),
        (
            option::of(rebalance()),
            (lifecycle::scaling(), job_run::runs()),
            service_addresses(),
            any::<[bool; 3]>(),
            (
                option::of(deployment::gate()),
                option::of(vec(port_spec(), 0..2)),
                release::failed_requests(),
                primary::status(),
            )
                .boxed(),
        ),
    )
        .prop_map(
            |(
                id,
                version,
                created_at,
                updated_at,
                spec,
                spec_version,
                previous_spec,
                update_status,
                (
                    rebalance,
                    (scaling, runs),
                    addresses,
                    [waiting, removing, prefers_start_first],
                    (gate, former_ports, failed_requests, primary),
                ),
            )| Service {
                id,
                version,
                created_at,
                updated_at,
                spec,
                spec_version,
                previous_spec: previous_spec.map(Box::new),
                update_status,
                rebalance,
                addresses,
                waiting,
                gate,
                former_ports,
                prefers_start_first,
                has_slot_data: !waiting,
                step_repeat: waiting.then_some(StepRepeat::Running),
                has_default_backups: waiting,
                is_retained: removing && waiting,
                host_paths: Vec::from_iter(waiting.then(|| host_path(7))),
                restored_volumes: Vec::from_iter(waiting.then(|| RestoredVolume {
                    name: "data".to_owned(),
                    at: updated_at,
                    earlier_images: vec!["db:1".to_owned()],
                })),
                stack_rollback_version: prefers_start_first.then_some(spec_version),
                restarts: ServiceRestarts {
                    total: spec_version.0,
                    memory_kills: updated_at.0,
                    crashes: Vec::from_iter(removing.then_some(Crash {
                        slot: 2,
                        at: updated_at,
                        is_out_of_memory: prefers_start_first,
                    })),
                    spec_version,
                },
                failed_requests,
                primary,
                scaling,
                runs,
                removing,
            },
        )
}

fn task_status() -> impl Strategy<Value = TaskStatus> {
    let socket = any::<(IpAddr, u16)>().prop_map(Into::into);
    let ports = || vec(any::<u16>(), 0..3);
    let probed = (ports(), vec(socket, 0..3), ports(), 0..600_u64).prop_map(
        |(closed, sockets, intermittent, seconds)| Probed {
            closed,
            sockets,
            intermittent,
            first_answer: Duration::from_secs(seconds),
        },
    );
    let container = (
        text(),
        any::<u32>(),
        option::of(any::<i32>()),
        option::of(any::<IpAddr>()),
        (
            any::<bool>(),
            vec(any::<u16>(), 0..3),
            vec(any::<u16>(), 0..3),
        ),
        option::of(probed),
        option::of(timestamp()),
    )
        .prop_map(
            |(id, pid, exit_code, address, (ejected, listening, unbound), probed, memory_kill)| {
                let volume_files = exit_code.map(|_| VolumeFiles {
                    above_empty_mount: vec![id.clone()],
                    found_in_mount: vec!["/found".to_owned()],
                    changed: vec!["/changed".to_owned()],
                });
                ContainerStatus {
                    volume_files: volume_files.clone(),
                    image_volumes: vec![id.clone(); unbound.len()],
                    sidecars: Vec::from_iter(ejected.then(|| SidecarStatus {
                        has_image_volumes: true,
                        volume_files,
                        name: format!("name of {id}"),
                        id: id.clone(),
                        pid,
                        exit_code,
                    })),
                    id,
                    pid,
                    exit_code,
                    address,
                    ejected,
                    listening,
                    unbound,
                    probed,
                    memory_kill,
                    started_after: memory_kill.map(|at| Timestamp(at.0 / 2)),
                    restarts: pid % 3,
                    primary_claim: primary::CLAIMS.get(pid as usize % 4).copied(),
                }
            },
        );
    let port = (any::<u16>(), any::<u16>(), protocol(), port_mode()).prop_map(
        |(target, host, protocol, mode)| TaskPort {
            target,
            host,
            protocol,
            mode,
        },
    );
    (
        task_state(),
        timestamp(),
        text(),
        option::of(text()),
        option::of(container),
        vec(port, 0..3),
    )
        .prop_map(|(state, at, message, error, container, ports)| TaskStatus {
            state,
            at,
            message,
            error,
            container,
            ports,
        })
}

fn restart_history() -> impl Strategy<Value = RestartHistory> {
    (any::<u32>(), any::<u32>(), timestamp(), timestamp()).prop_map(
        |(failures, attempts, window_start, not_before)| RestartHistory {
            failures,
            attempts,
            window_start,
            not_before,
            in_place: attempts % 3,
        },
    )
}

pub(crate) fn task() -> impl Strategy<Value = Task> {
    let draining =
        (timestamp(), version()).prop_map(|(since, version)| Draining { since, version });
    let first = (
        task_id(),
        version(),
        service_id(),
        text(),
        (any::<u32>(), option::of(node_id())),
        (option::of(node_id()), names(), task_networks()),
        task_spec(),
    );
    let second = (
        vec(port_spec(), 0..3),
        version(),
        timestamp(),
        task_state(),
        task_status(),
        restart_history(),
        (any::<bool>(), option::of(draining)),
    );
    (first, second).prop_map(|(first, second)| {
        let (
            id,
            version,
            service,
            service_name,
            (slot, home),
            (node, generic_names, networks),
            spec,
        ) = first;
        let (ports, spec_version, created_at, desired, status, restart, (moving, draining)) =
            second;
        Task {
            interruption: (slot > 1).then(|| slot.to_string()),
            may_start_alone: None,
            succession: (slot % 3 == 0).then_some(Succession::StartsFresh),
            counts_starts: false,
            primary_check: None,
            dependencies: (slot % 2 == 0).then_some(DependencyState::Unavailable),
            volume_identities: [(service_name.clone(), slot.to_string())].into(),
            id,
            version,
            service,
            service_name,
            slot,
            home,
            node,
            generic_names,
            networks,
            spec: spec.into(),
            ports,
            spec_version,
            created_at,
            desired,
            status,
            restart,
            private_ports: slot % 2 == 0,
            service_labels: (0..slot % 3)
                .map(|number| (number.to_string(), slot.to_string()))
                .collect(),
            relayed_targets: Vec::from_iter((slot % 3 == 0).then_some(slot as u16)),
            moving,
            draining,
        }
    })
}

fn cluster_spec() -> impl Strategy<Value = ClusterSpec> {
    let seats = (
        any::<u32>(),
        lifecycle::trust(),
        lifecycle::scale_hosts(),
        option::of(duration()),
    );
    (any::<u32>(), duration(), duration(), subnet(), seats).prop_map(
        |(task_history_limit, node_unknown_after, node_replace_delay, address_pool, seats)| {
            ClusterSpec {
                managers: seats.0,
                aws: seats.1,
                scale_hosts: seats.2,
                shrink_after: seats.3,
                task_ports_allow: vec![address_pool; task_history_limit as usize % 2],
                metrics_allow: seats
                    .3
                    .map(|_| vec![address_pool; task_history_limit as usize % 3]),
                task_history_limit,
                node_unknown_after,
                node_replace_delay,
                address_pool,
            }
        },
    )
}

fn join_secret() -> impl Strategy<Value = JoinSecret> {
    any::<([u8; 16], [u8; 32])>().prop_map(|(salt, sha256)| JoinSecret { salt, sha256 })
}

fn cluster() -> impl Strategy<Value = Cluster> {
    let root = (vec(any::<u8>(), 1..9), vec(any::<u8>(), 1..9))
        .prop_map(|(certificate, key)| RootCa { certificate, key });
    (
        any::<u128>(),
        version(),
        timestamp(),
        cluster_spec(),
        root,
        join_secret(),
        join_secret(),
        any::<u32>(),
        any::<u64>(),
        (any::<u64>(), any::<bool>(), restoration::returning()),
        option::of(restoration::backup_key()),
        lifecycle::host_scaling(),
    )
        .prop_map(
            |(
                id,
                version,
                created_at,
                spec,
                root_ca,
                worker_secret,
                manager_secret,
                schema,
                next_raft_id,
                (incarnation, is_backup_key_shown, returning),
                backup_key,
                host_scaling,
            )| Cluster {
                id: ClusterId::from_random(id),
                version,
                created_at,
                spec,
                root_ca,
                worker_secret,
                manager_secret,
                schema,
                next_raft_id,
                incarnation,
                is_backup_key_shown,
                removals: incarnation / 3,
                unused_host_paths: vec![host_path(incarnation)],
                is_drill: incarnation % 2 == 1,
                recoveries: vec![Timestamp(incarnation)],
                host_scaling,
                backup_key,
                returning,
            },
        )
}

/// The parts of a state, in no order.
pub(crate) type Parts = (
    Version,
    Option<Cluster>,
    Vec<Node>,
    Vec<Network>,
    (Vec<StoredFile>, Vec<Volume>, https::Stored),
    Vec<Service>,
    Vec<Task>,
);

pub(crate) fn parts() -> impl Strategy<Value = Parts> {
    (
        version(),
        option::of(cluster()),
        vec(node(), 0..3),
        vec(network(), 0..3),
        (vec(file(), 0..3), vec(volume(), 0..3), https::stored()),
        vec(service(), 0..3),
        vec(task(), 0..3),
    )
}

pub(crate) fn restore(parts: Parts) -> State {
    let (version, cluster, nodes, networks, (files, volumes, acme), services, tasks) = parts;
    let state = State::restore(version, cluster, nodes, networks, services, tasks);
    let leader = Leader {
        node: NodeId::from_random(1),
        term: version.0,
    };
    let state = state.with_files(files).with_volumes(volumes);
    state.with_certificates(acme.0, acme.1).led_by(Some(leader))
}

fn volume() -> impl Strategy<Value = Volume> {
    // Names are unique in a state.
    let name = any::<u128>().prop_map(|number| number.to_string());
    let note = option::of(operation::backup_note());
    (name, version(), timestamp(), node_id(), text(), note).prop_map(
        |(name, version, created_at, node, hostname, note)| Volume {
            data_since: note.as_ref().map(|it| it.data),
            outdated_until: note.as_ref().map(|it| it.backup.at),
            is_partial_copy: note.is_none(),
            filled_at: note.as_ref().map(|it| it.data),
            abandoned_copy: note.as_ref().map(|note| note.volume.clone()),
            incomplete: note.as_ref().map(|note| IncompleteData {
                since: note.data,
                is_partly_loaded: note.backup.is_dump,
                safety_dump: Some(note.volume.clone()),
            }),
            last_backup: note.map(|it| it.backup),
            is_per_node: name.len().is_multiple_of(2),
            identity: name.ends_with('1').then(|| hostname.clone()),
            name,
            version,
            created_at,
            node,
            hostname,
        },
    )
}

pub(crate) fn table() -> impl Strategy<Value = Table> {
    let state = one_of(&[EndpointState::Ready, EndpointState::Draining]);
    let endpoint = (
        task_id(),
        node_id(),
        socket(),
        option::of(socket()),
        any::<u32>(),
        state,
        proxy_protocol(),
    )
        .prop_map(
            |(task, node, address, local, weight, state, proxy)| Endpoint {
                task,
                node,
                address,
                local,
                is_private: weight % 2 == 0,
                version: u64::from(weight) << 8,
                weight,
                proxy_protocol: proxy,
                state,
            },
        );
    let listen = (any::<u16>(), protocol(), option::of(any::<IpAddr>()))
        .prop_map(|(port, protocol, ip)| ListenAddress { port, protocol, ip });
    let listener = (
        listen,
        service_id(),
        text(),
        (lb_policy(), any::<[bool; 3]>(), https::options()),
        vec(endpoint, 0..3),
    )
        .prop_map(|(listen, service, service_name, lb, endpoints)| Listener {
            listen,
            service,
            service_name,
            policy: lb.0,
            prefer_local: lb.1[0],
            expects_endpoint: lb.1[1],
            opens_on_request: lb.1[0] != lb.1[1],
            follows_primary: !lb.1[0],
            outlier_detection: lb.1[2],
            options: lb.2,
            endpoints,
        });
    let listeners = vec(listener, 0..3);
    (
        version(),
        listeners,
        relays(),
        network_tables(),
        https::table(),
        release::splits(),
        zones(),
        option::of(any::<[u8; 16]>().prop_map(KernelKey)),
        option::of(vec(subnet(), 0..3)),
        vec(node_id(), 0..3),
    )
        .prop_map(
            |(
                version,
                listeners,
                relays,
                networks,
                https,
                splits,
                zones,
                kernel_key,
                metrics_readers,
                balancing_nodes,
            )| Table {
                task_port_clients: swarmlet_core::task_ports::TaskPortClients {
                    nodes: relays
                        .iter()
                        .map(|relay| (relay.node.clone(), relay.address.ip()))
                        .collect(),
                    networks: metrics_readers.clone().unwrap_or_default(),
                    is_enforced: kernel_key.is_some(),
                },
                balancing_nodes,
                metrics_readers,
                zones,
                kernel_key,
                splits,
                https,
                version,
                listeners,
                relays,
                networks,
            },
        )
}

fn host_path(number: u64) -> HostPath {
    HostPath {
        service: "db".to_owned(),
        path: format!("/srv/{number}"),
        node: NodeId::from_random(number.into()),
        hostname: "n1".to_owned(),
        address: [10, 0, 0, 1].into(),
        released: (number % 2 == 1).then_some(Version(number)),
    }
}
