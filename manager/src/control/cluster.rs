//! Requests about the cluster's own settings.

use std::time::Duration;

use swarmlet_core::command::Command;
use swarmlet_core::model::{AwsTrust, Cidr, ClusterSpec, InvalidCidr, ScaleHosts, Version};
use swarmlet_core::schema::{self, Asked, Feature};
use swarmlet_core::state::State;
use swarmlet_core::{aws_roles, hosts};
use swarmlet_proto::v1;
use tonic::Status;

use super::ControlService;
use crate::{aws, status};

/// The cluster without its secrets.
pub(super) fn shown(state: &State) -> Result<v1::InspectClusterResponse, Status> {
    let cluster = state.cluster().ok_or_else(status::not_leader)?;
    Ok(v1::InspectClusterResponse {
        id: cluster.id.to_string(),
        version: cluster.version.0,
        created_at_ms: cluster.created_at.0,
        spec: Some((&cluster.spec).into()),
        root: cluster.root_ca.certificate.clone(),
        is_drill: cluster.is_drill,
        is_backup_key_unsaved: !cluster.is_backup_key_shown,
    })
}

impl ControlService {
    pub(super) async fn change_cluster(
        &self,
        request: &v1::UpdateClusterRequest,
    ) -> Result<v1::UpdateClusterResponse, Status> {
        let make = |state: &State| Ok((Some(update(state, self.features, request)?), ()));
        let mut group = None;
        if request.scale_hosts.as_ref().is_some_and(|it| it != "off") {
            make(&self.raft.state())?;
            group = Some(aws::in_time("Auto Scaling", aws::group::read()).await?);
        }
        let version = self.change(request.expected, make).await?.0.version.0;
        let state = self.raft.state();
        let scaling = match (hosts::mode(&state), &group) {
            (None, _) => "The leader does not change the number of hosts.".to_owned(),
            (Some(_), None) => format!(
                "With `both`, a host is removed once it has not been needed for {} s.",
                state
                    .cluster()
                    .and_then(|it| it.spec.shrink_after)
                    .unwrap_or(ClusterSpec::SHRINK_AFTER)
                    .as_secs()
            ),
            (Some(ScaleHosts::Grow), Some(it)) => format!(
                "The leader grows the group {} up to {} hosts.",
                it.name, it.max
            ),
            (Some(ScaleHosts::Both), Some(it)) => format!(
                "The leader keeps the group {} between {} and {} hosts.",
                it.name, it.min, it.max
            ),
        };
        let warnings = state
            .services()
            .filter(|_| group.is_some())
            .filter_map(|it| hosts::warning(&state, &it.spec))
            .collect();
        Ok(v1::UpdateClusterResponse {
            version,
            scaling,
            limits_metrics: true,
            filters_task_ports: true,
            warnings,
        })
    }
}

fn networks(list: &v1::CidrList) -> Result<Vec<Cidr>, Status> {
    let parsed: Result<_, InvalidCidr> = list.networks.iter().map(|text| text.parse()).collect();
    parsed.map_err(|error| Status::invalid_argument(error.to_string()))
}

fn update(
    state: &State,
    features: &[Feature],
    request: &v1::UpdateClusterRequest,
) -> Result<Command, Status> {
    let cluster = state.cluster().ok_or_else(status::not_leader)?;
    let mut spec = cluster.spec.clone();
    spec.managers = request.managers.unwrap_or(spec.managers);
    spec.task_history_limit = request
        .task_history_limit
        .unwrap_or(spec.task_history_limit);
    if let Some(pool) = &request.address_pool {
        let invalid = |_| Status::invalid_argument(format!("invalid address pool {pool:?}"));
        spec.address_pool = pool.parse().map_err(invalid)?;
    }
    if let Some(list) = &request.metrics_allow {
        spec.metrics_allow = Some(networks(list)?);
    }
    if let Some(list) = &request.task_ports_allow {
        spec.task_ports_allow = networks(list)?;
        // In 10.1.2.3/1, a digit of the prefix length is missing.
        let is_typo = |network: &&Cidr| {
            network.is_vast() && !(network.prefix() == 0 && network.address().is_unspecified())
        };
        if let Some(network) = spec.task_ports_allow.iter().find(is_typo) {
            return Err(Status::invalid_argument(format!(
                "{network} would admit much of the internet: correct the prefix length, or write 0.0.0.0/0 or ::/0 to admit all"
            )));
        }
    }
    edit_roles(spec.aws.as_mut(), request)?;
    spec.scale_hosts = match request.scale_hosts.as_deref() {
        None => spec.scale_hosts,
        Some("off") => None,
        Some("grow") => Some(ScaleHosts::Grow),
        Some("both") => Some(ScaleHosts::Both),
        Some(other) => {
            return Err(Status::invalid_argument(format!(
                "invalid --scale-hosts {other:?}: expected off, grow or both"
            )));
        }
    };
    spec.shrink_after = request
        .shrink_after_ns
        .map(Duration::from_nanos)
        .or(spec.shrink_after);
    spec.validate()
        .and_then(|()| aws_roles::check_trust(state, &spec))
        .map_err(|error| status::of_spec(&error))?;
    let expected = match request.expected {
        0 => cluster.version,
        given => Version(given),
    };
    let command = Command::UpdateCluster { expected, spec };
    // Older workers do not matter.
    if schema::is_early(state, features, Asked::Command(&command)) {
        schema::check(state, features, Asked::Command(&command))
            .map_err(|error| status::of_feature(&error))?;
    }
    Ok(command)
}

fn edit_roles(
    trust: Option<&mut AwsTrust>,
    request: &v1::UpdateClusterRequest,
) -> Result<(), Status> {
    let (managers, workers, removed) = (
        &request.add_manager_roles,
        &request.add_worker_roles,
        &request.remove_roles,
    );
    let named: Vec<_> = managers.iter().chain(workers).chain(removed).collect();
    if named.is_empty() {
        return Ok(());
    }
    let trust = trust.ok_or_else(|| {
        Status::failed_precondition(
            "cannot change the IAM roles that may join, because this cluster was not created by `join --aws`",
        )
    })?;
    if let Some(role) = removed
        .iter()
        .find(|role| !trust.roles().any(|listed| listed == *role))
    {
        return Err(Status::not_found(format!(
            "the cluster does not list the IAM role {role}: see `swarmlet cluster inspect`"
        )));
    }
    for (list, added) in [
        (&mut trust.manager_roles, managers),
        (&mut trust.worker_roles, workers),
    ] {
        list.retain(|role| !named.contains(&role));
        list.extend_from_slice(added);
        list.sort();
        list.dedup();
    }
    Ok(())
}
