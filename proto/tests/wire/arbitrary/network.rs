//! Random networks of containers.

use std::net::Ipv4Addr;

use swarmlet_core::endpoints::{
    NetworkService, NetworkTable, NetworkTask, NetworkTaskState, NodeZone, Relay, TaskIdentity,
    Zones,
};

use swarmlet_core::model::Forward;

use super::*;

pub(super) fn forward() -> impl Strategy<Value = Forward> {
    one_of(&[Forward::Proxy, Forward::Kernel])
}

pub(super) fn network_id() -> impl Strategy<Value = NetworkId> {
    any::<u128>().prop_map(NetworkId::from_random)
}

pub(super) fn subnet() -> impl Strategy<Value = Cidr> {
    one_of(&["10.208.0.0/16", "10.5.0.0/28", "10.5.1.7/24"]).prop_map(|text| text.parse().unwrap())
}

pub(super) fn network() -> impl Strategy<Value = Network> {
    let spec = (
        text(),
        labels(),
        any::<(bool, Option<u32>)>(),
        option::of(subnet()),
        one_of(&[Forward::Proxy, Forward::Kernel, Forward::Auto]),
    )
        .prop_map(
            |(name, labels, (internal, mtu), subnet, forward)| NetworkSpec {
                forward,
                name,
                labels,
                internal,
                subnet,
                mtu,
            },
        );
    let times = (version(), timestamp());
    (network_id(), times, spec, subnet(), any::<Ipv4Addr>()).prop_map(
        |(id, (version, created_at), spec, subnet, last)| Network {
            id,
            version,
            created_at,
            spec,
            subnet,
            last,
        },
    )
}

pub(super) fn attachments() -> impl Strategy<Value = Vec<Attachment>> {
    let attachment =
        (text(), vec(text(), 0..3)).prop_map(|(network, aliases)| Attachment { network, aliases });
    vec(attachment, 0..3)
}

pub(super) fn service_addresses() -> impl Strategy<Value = Vec<ServiceAddress>> {
    let address = (network_id(), any::<Ipv4Addr>())
        .prop_map(|(network, address)| ServiceAddress { network, address });
    vec(address, 0..3)
}

pub(super) fn task_networks() -> impl Strategy<Value = Vec<TaskNetwork>> {
    let place = (
        network_id(),
        text(),
        subnet(),
        any::<(bool, Option<u32>, Ipv4Addr)>(),
    )
        .prop_map(|(id, name, subnet, (internal, mtu, address))| TaskNetwork {
            id,
            name,
            subnet,
            internal,
            mtu,
            address,
        });
    vec(place, 0..3)
}

pub(super) fn relays() -> impl Strategy<Value = Vec<Relay>> {
    let relay = (node_id(), socket()).prop_map(|(node, address)| Relay { node, address });
    vec(relay, 0..3)
}

pub(super) fn zones() -> impl Strategy<Value = Zones> {
    let node = (node_id(), text(), any::<bool>());
    let node = node.prop_map(|(node, zone, has_clients)| NodeZone {
        node,
        zone,
        has_clients,
    });
    (vec(service_id(), 0..2), vec(node, 0..3))
        .prop_map(|(services, nodes)| Zones { services, nodes })
}

pub(super) fn network_tables() -> impl Strategy<Value = Vec<NetworkTable>> {
    let state = one_of(&[
        NetworkTaskState::Placed,
        NetworkTaskState::Starting,
        NetworkTaskState::Ready,
        NetworkTaskState::Draining,
    ]);
    let ports = vec(any::<u16>(), 0..3);
    let identity = (any::<u32>(), vec(text(), 0..3), any::<bool>());
    let identity = identity.prop_map(|(slot, host_names, awaits_health)| TaskIdentity {
        slot,
        host_names,
        awaits_health,
    });
    let task = (
        task_id(),
        node_id(),
        any::<Ipv4Addr>(),
        ports,
        state,
        (option::of(identity), any::<u64>()),
    )
        .prop_map(
            |(id, node, address, listening, state, (identity, version))| NetworkTask {
                version,
                id,
                node,
                address,
                listening,
                state,
                identity,
            },
        );
    let service = (
        service_id(),
        (text(), text()),
        vec(text(), 0..3),
        option::of(any::<Ipv4Addr>()),
        (lb_policy(), any::<[bool; 3]>(), any::<Option<bool>>()),
        option::of(primary::route()),
        vec(task, 0..3),
    )
        .prop_map(
            |(
                id,
                (name, stack),
                aliases,
                address,
                (policy, [prefer_local, outlier_detection, has_private_names], expects_endpoint),
                primary,
                tasks,
            )| {
                NetworkService {
                    id,
                    name,
                    stack,
                    aliases,
                    has_private_names,
                    address,
                    policy,
                    prefer_local,
                    outlier_detection,
                    expects_endpoint,
                    primary,
                    tasks,
                }
            },
        );
    let table = (
        network_id(),
        text(),
        any::<bool>(),
        subnet(),
        vec(service, 0..3),
        one_of(&[Forward::Proxy, Forward::Kernel, Forward::Auto]),
    )
        .prop_map(
            |(id, name, internal, subnet, services, forward)| NetworkTable {
                forward,
                id,
                name,
                internal,
                subnet,
                services,
            },
        );
    vec(table, 0..3)
}
