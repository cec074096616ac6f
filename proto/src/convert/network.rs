//! Converts networks of containers, and their part of the routing table.

use swarmlet_core::endpoints::{
    NetworkService, NetworkTable, NetworkTask, NetworkTaskState, Relay, TaskIdentity,
};
use swarmlet_core::model::{
    Attachment, Forward, Network, NetworkSpec, ServiceAddress, TaskNetwork,
};

use super::Malformed;
use super::field::{Field, mirrored, nested, record};
use crate::v1;

/// Like `record!`, with the field `forward`, which has two fields on the wire.
macro_rules! forwarded {
    ($name:ident { $($field:ident),* }) => {
        impl From<&$name> for v1::$name {
            fn from(value: &$name) -> Self {
                Self {
                    $($field: Field::encode(&value.$field),)*
                    forward: Field::encode(&value.forward),
                    is_auto: value.forward == Forward::Auto,
                }
            }
        }

        impl TryFrom<v1::$name> for $name {
            type Error = Malformed;

            fn try_from(message: v1::$name) -> Result<Self, Malformed> {
                Ok(Self {
                    $($field: Field::decode(stringify!($field), message.$field)?,)*
                    forward: match Field::decode("forward", message.forward)? {
                        Forward::Proxy if message.is_auto => Forward::Auto,
                        forward => forward,
                    },
                })
            }
        }
    };
}

mirrored!(NetworkTaskState {
    Placed,
    Starting,
    Ready,
    Draining,
});

record!(Network {
    id, version, spec, subnet, last; created_at = created_at_ms
});
forwarded!(NetworkSpec {
    name,
    labels,
    internal,
    subnet,
    mtu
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
forwarded!(NetworkTable {
    id,
    name,
    internal,
    subnet,
    services
});
record!(NetworkService {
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
    tasks
});
record!(NetworkTask {
    id, address, listening, state, identity, version; node = node_id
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
