//! Converts networks of containers, and their part of the routing table.

use swarmlet_core::endpoints::{
    NetworkService, NetworkTable, NetworkTask, NetworkTaskState, Relay, TaskIdentity,
};
use swarmlet_core::model::{Attachment, Network, NetworkSpec, ServiceAddress, TaskNetwork};

use super::field::{mirrored, nested, record};
use crate::v1;

mirrored!(NetworkTaskState {
    Placed,
    Starting,
    Ready,
    Draining,
});

record!(Network {
    id, version, spec, subnet, last; created_at = created_at_ms
});
record!(NetworkSpec {
    name,
    labels,
    internal,
    subnet,
    mtu,
    forward
});
record!(Attachment { network, aliases });
record!(ServiceAddress {
    address; network = network_id
});
record!(TaskNetwork {
    id,
    name,
    subnet,
    internal,
    mtu,
    address
});
record!(Relay {
    address; node = node_id
});
record!(NetworkTable {
    id,
    name,
    internal,
    forward,
    subnet,
    services
});
record!(NetworkService {
    id,
    name,
    stack,
    aliases,
    address,
    policy,
    prefer_local,
    expects_endpoint,
    tasks
});
record!(NetworkTask {
    id, address, listening, state, identity; node = node_id
});
record!(TaskIdentity {
    slot,
    host_names,
    awaits_health
});
nested!(
    NetworkSpec,
    Attachment,
    ServiceAddress,
    TaskNetwork,
    NetworkService,
    NetworkTask,
    TaskIdentity
);
