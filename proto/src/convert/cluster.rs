//! Converts the cluster, including secrets that must never be printed.

use swarmlet_core::model::{
    AwsTrust, BackupKey, Cidr, Cluster, ClusterSpec, HostPath, HostPhase, HostScaling, JoinSecret,
    Leader, RootCa, ScaleHosts,
};

use super::Malformed;
use super::field::{Field, array, malformed, mirrored, nested, record};
use crate::v1;

record!(Cluster {
    id, version, spec, root_ca, worker_secret, manager_secret, schema, next_raft_id, incarnation,
    removals, is_backup_key_shown, backup_key, returning, host_scaling, unused_host_paths, is_drill;
    created_at = created_at_ms, recoveries = recoveries_ms
});
record!(ClusterSpec {
    task_history_limit, address_pool, managers, aws, scale_hosts, metrics_allow, task_ports_allow;
    shrink_after = shrink_after_ns,
    node_unknown_after = node_unknown_after_ns, node_replace_delay = node_replace_delay_ns
});
record!(Leader { term; node = node_id });
record!(AwsTrust {
    name,
    account,
    manager_roles,
    worker_roles
});
record!(BackupKey { text });
record!(HostPath { service, path, hostname, address, released; node = node_id });
record!(HostScaling { phase, capacity, leaving, reason; since = since_ms });
mirrored!(HostPhase {
    Steady,
    Growing,
    Stuck,
    Shrinking,
    Refused
});
mirrored!(ScaleHosts { Grow, Both });
nested!(
    AwsTrust,
    HostPath,
    HostScaling,
    BackupKey,
    ClusterSpec,
    RootCa,
    JoinSecret
);

impl Field<v1::CidrList> for Vec<Cidr> {
    fn encode(&self) -> v1::CidrList {
        v1::CidrList {
            networks: Field::encode(self),
        }
    }

    fn decode(field: &str, value: v1::CidrList) -> Result<Self, Malformed> {
        Field::decode(field, value.networks)
    }
}

impl From<&RootCa> for v1::RootCa {
    fn from(root: &RootCa) -> Self {
        Self {
            certificate: root.certificate.clone(),
            key: root.key.clone(),
        }
    }
}

impl TryFrom<v1::RootCa> for RootCa {
    type Error = Malformed;

    fn try_from(message: v1::RootCa) -> Result<Self, Malformed> {
        for (field, bytes) in [("certificate", &message.certificate), ("key", &message.key)] {
            if bytes.is_empty() {
                return Err(malformed(field, "missing"));
            }
        }
        Ok(Self {
            certificate: message.certificate,
            key: message.key,
        })
    }
}

impl From<&JoinSecret> for v1::JoinSecret {
    fn from(secret: &JoinSecret) -> Self {
        Self {
            salt: secret.salt.to_vec(),
            sha256: secret.sha256.to_vec(),
        }
    }
}

impl TryFrom<v1::JoinSecret> for JoinSecret {
    type Error = Malformed;

    fn try_from(message: v1::JoinSecret) -> Result<Self, Malformed> {
        Ok(Self {
            salt: array("salt", &message.salt)?,
            sha256: array("sha256", &message.sha256)?,
        })
    }
}
