//! Encodes the part of a state that is equal on managers of different versions.
//!
//! A program knows fields of newer schemas than the one in use, and may already fill them, for example in node
//! descriptions. An older program drops such a field when it reads the log. The comparison between managers
//! therefore leaves out every field of a schema that is not in use yet.

use prost::DecodeError;
use swarmlet_core::model::Cluster;
use swarmlet_core::state::State;

use super::raw::Raw;
use super::snapshot::encode_snapshot;

/// A field of the state, as the list of field numbers that lead to it, starting at `Snapshot`.
type Path = [u32];

/// Every field that was added after schema 1, with its schema. New fields in messages of the state must be added
/// here, except for rows of the table of settings: `make generate` lists those.
const LATER: &[(u32, &Path)] = &[
    // `origins` of a service's `spec` and `previous_spec`.
    (2, &[4, 5, 15]),
    (2, &[4, 8, 15]),
    // `pre_start` and `one_off` in the same places.
    (2, &[4, 5, 320]),
    (2, &[4, 8, 320]),
    (2, &[4, 5, 321]),
    (2, &[4, 8, 321]),
    // `defaults` of a service's `spec` and `previous_spec`, of tasks, and of the specifications that tasks share.
    (2, &[4, 5, 8, 200]),
    (2, &[4, 8, 8, 200]),
    (2, &[5, 7, 200]),
    (2, &[6, 200]),
    // `local` of the containers in the same places.
    (2, &[4, 5, 8, 1, 210]),
    (2, &[4, 8, 8, 1, 210]),
    (2, &[5, 7, 1, 210]),
    (2, &[6, 1, 210]),
    // `sidecar` of the containers in the same places, and tasks.status.container.sidecars
    (2, &[4, 5, 8, 1, 300]),
    (2, &[4, 8, 8, 1, 300]),
    (2, &[5, 7, 1, 300]),
    (2, &[6, 1, 300]),
    (2, &[5, 12, 5, 300]),
    // Volume.is_per_node. It has no feature: only the end of format 1 sets it, when no older manager runs.
    (2, &[500, 6]),
    // node_volumes, volumes.identity and tasks.volume_identities
    (2, &[100]),
    (2, &[500, 100]),
    (2, &[5, 100]),
    // cluster.is_backup_key_shown and returning
    (2, &[2, 150]),
    (2, &[2, 151]),
    // cluster.backup_key
    (3, &[2, 460]),
    // cluster.host_scaling, and scale_hosts and shrink_after_ns of cluster.spec
    (3, &[2, 480]),
    (3, &[2, 4, 480]),
    (3, &[2, 4, 481]),
    // tasks.status.container.sidecars.has_image_volumes
    (3, &[5, 12, 5, 300, 5]),
    // cluster.removals
    (3, &[2, 470]),
    // networks.spec.is_auto
    (3, &[400, 4, 351]),
    // images, blobs, and `stored_image` of the containers of services and tasks
    (2, &[230]),
    (2, &[231]),
    (2, &[4, 5, 8, 1, 230]),
    (2, &[4, 8, 8, 1, 230]),
    (2, &[5, 7, 1, 230]),
    (2, &[6, 1, 230]),
    // `release` of a service's `spec`, `previous_spec` and `update_status`
    (2, &[4, 5, 380]),
    (2, &[4, 8, 380]),
    (2, &[4, 9, 380]),
    // `route` of the ports of services and tasks
    (2, &[4, 5, 9, 360]),
    (2, &[4, 8, 9, 360]),
    (2, &[5, 8, 360]),
    // `options` and `basic_auth_id` of these routes
    (3, &[4, 5, 9, 360, 5]),
    (3, &[4, 5, 9, 360, 6]),
    (3, &[4, 8, 9, 360, 5]),
    (3, &[4, 8, 9, 360, 6]),
    (3, &[5, 8, 360, 5]),
    (3, &[5, 8, 360, 6]),
    // `forward` of the ports of services and tasks, and of networks.spec
    (2, &[4, 5, 9, 350]),
    (2, &[4, 8, 9, 350]),
    (2, &[5, 8, 350]),
    (2, &[400, 4, 350]),
    // services.gate, former_ports and prefers_start_first, and the gates among staged changes
    (3, &[4, 440]),
    (3, &[4, 441]),
    (3, &[4, 442]),
    (3, &[901, 3, 440]),
    // services.is_retained, restored_volumes and stack_rollback_version, and tasks.status.container.restarts
    (5, &[4, 590]),
    (5, &[4, 591]),
    (5, &[4, 592]),
    (5, &[5, 12, 5, 590]),
    // services.primary, `primary` of `spec` and `previous_spec`, and tasks.status.container.primary_claim
    (5, &[4, 600]),
    (5, &[4, 5, 600]),
    (5, &[4, 8, 600]),
    (5, &[5, 12, 5, 600]),
    // services.failed_requests
    (4, &[4, 520]),
    // services.failed_requests.outage.totals.waits
    (5, &[4, 520, 1, 2, 560]),
    // operations
    (2, &[140]),
    // operations.data and kept_as, volumes.data_since and last_backup
    (3, &[140, 450]),
    (3, &[140, 451]),
    (3, &[500, 450]),
    (3, &[500, 451]),
    // operations.bars_work, tasks.interruption and node_volumes.volumes.stamp
    (3, &[140, 490]),
    (3, &[5, 490]),
    (3, &[100, 3, 490]),
    // node_volumes.volumes.stamp.data and volumes.outdated_until
    (4, &[100, 3, 490, 4]),
    (4, &[500, 452]),
    // volumes.incomplete. It has no feature: only services with a primary check get it.
    (5, &[500, 620]),
    // volumes.filled_at_ms and abandoned_copy. They have no feature: `apply` sets them only once schema 6 is in use.
    (6, &[500, 700]),
    (6, &[500, 701]),
    // services.primary.awaits_dump and deposed_slots. They have no feature: the leader sets them only once schema 6 is in use.
    (6, &[4, 600, 700]),
    (6, &[4, 600, 701]),
    // services.restarts. It has no feature: `apply` counts only once schema 6 is in use.
    (6, &[4, 990]),
    // services.host_paths and cluster.unused_host_paths. `apply` sets them only once schema 7 is in use.
    (7, &[4, 1140]),
    (7, &[2, 1140]),
    // cluster.is_drill and recoveries_ms. They have no feature: a recovery sets them, and leaves one manager.
    (7, &[2, 1180]),
    (7, &[2, 1181]),
    // backup_schedule.observed.other_writer_until_ms, which the leader sets only once schema 7 is in use
    (7, &[160, 482, 1180]),
    // services.step_repeat and backup_schedule.latest_state. Both are set only once schema 7 is in use.
    (7, &[4, 1150]),
    (7, &[160, 1150]),
    // tasks.restart.in_place, which only the files of a node have
    (6, &[5, 13, 990]),
    // networks.spec.mtu
    (2, &[400, 4, 5]),
    // notifier
    (2, &[120]),
    // notifier.ping, and end_due_at_ms and recoveries of its incidents
    (3, &[120, 480]),
    (3, &[120, 4, 480]),
    (3, &[120, 4, 481]),
    // tasks.private_ports. It has no feature: `apply` sets it only once schema 2 is in use.
    (2, &[5, 120]),
    // tasks.relayed_targets and service_labels, which `apply` sets in the same way
    (5, &[5, 670]),
    (5, &[5, 680]),
    // cluster.spec.metrics_allow
    (5, &[2, 4, 670]),
    // cluster.spec.task_ports_allow
    (7, &[2, 4, 1230]),
    // certificates.prefers_http and order.key_authorization
    (5, &[701, 670]),
    (5, &[701, 4, 670]),
    // services.runs, and `triggers` of a service's `spec` and `previous_spec`
    (2, &[4, 340]),
    (2, &[4, 5, 340]),
    (2, &[4, 8, 340]),
    // backup_schedule
    (2, &[160]),
    // backup_schedule.at and verifies
    (3, &[160, 480]),
    (3, &[160, 481]),
    // backup_schedule.observed
    (4, &[160, 482]),
    // backup_schedule.shared_volumes and observed.sets_without_base; `restored_bytes` and `database_files` of backups
    (5, &[160, 630]),
    (5, &[160, 482, 630]),
    (5, &[160, 482, 4, 2, 630]),
    (5, &[500, 451, 630]),
    (5, &[500, 451, 631]),
    // backup_schedule.wal
    (6, &[160, 700]),
    // services.has_default_backups, backup_schedule.skips_test_restores and test_restores, and `rewritten_files` of backups
    (7, &[4, 1160]),
    (7, &[160, 1160]),
    (7, &[160, 1161]),
    (7, &[160, 630, 3, 1160]),
    (7, &[500, 451, 1160]),
    // tasks.networks.mtu
    (2, &[5, 400, 6]),
    // nodes.problems.impaired
    (2, &[3, 20, 9]),
    // nodes.problems.silent
    (2, &[3, 20, 110]),
    // tasks.status.container.image_volumes
    (2, &[5, 12, 5, 110]),
    // volume_files of tasks.status.container and of its sidecars
    (5, &[5, 12, 5, 580]),
    (5, &[5, 12, 5, 300, 580]),
    // `changed` in the same places
    (7, &[5, 12, 5, 580, 1100]),
    (7, &[5, 12, 5, 300, 580, 1100]),
    // services.has_slot_data and node_volumes.volumes.left
    (7, &[4, 1100]),
    (7, &[100, 3, 1100]),
    // deployments and staged
    (2, &[900]),
    (2, &[901]),
    // `answers` of counts.new, counts.old and before, in services.update_status.release
    (3, &[4, 9, 380, 7, 1, 5]),
    (3, &[4, 9, 380, 7, 2, 5]),
    (3, &[4, 9, 380, 9, 5]),
    // deployments.first_start_ms and tasks.status.container.started_after_ms. They are set only once schema 7 is in use.
    (7, &[900, 1220]),
    (7, &[5, 12, 5, 1220]),
    // deployments.provenance and images.built_by
    (3, &[900, 30]),
    (3, &[230, 6]),
    // stacks, and images.built_by.is_preview
    (6, &[970]),
    (6, &[230, 6, 970]),
    // blobs.saved_in
    (3, &[231, 470]),
    // tasks.status.container.probed and memory_kill_ms
    (2, &[5, 12, 5, 6]),
    (2, &[5, 12, 5, 7]),
    // intermittent and first_answer_ns of tasks.status.container.probed, and services.update_status.kept_ports
    (4, &[5, 12, 5, 6, 3]),
    (4, &[5, 12, 5, 6, 4]),
    (4, &[4, 9, 640]),
];

/// Encodes the fields of a state that belong to the schema in use. Equal states give equal bytes, whichever
/// version of swarmlet encodes them.
#[must_use]
pub fn encode_comparable(state: &State) -> Vec<u8> {
    let schema = state
        .cluster()
        .map_or(Cluster::SCHEMA, |cluster| cluster.schema);
    let later = LATER.iter().chain(super::settings::LATER);
    let later = later.filter(|(since, _)| *since > schema);
    let unused: Vec<&Path> = later.map(|(_, path)| *path).collect();
    let encoded = encode_snapshot(state);
    if unused.is_empty() {
        return encoded;
    }
    without(&encoded, &unused).expect("a value that was just encoded can be decoded")
}

/// Copies a message without some of its fields.
fn without(message: &[u8], fields: &[&Path]) -> Result<Vec<u8>, DecodeError> {
    let mut message = Raw::decode(message)?;
    for path in fields {
        remove(&mut message, path)?;
    }
    Ok(message.encode())
}

fn remove(message: &mut Raw, path: &Path) -> Result<(), DecodeError> {
    match *path {
        [] => {}
        [number] => drop(message.take(&[(number, number)])),
        [number, ref rest @ ..] => message.edit(number, |inner| remove(inner, rest))?,
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::v1;

    fn snapshot(hostname: &str, message: &str) -> Vec<u8> {
        let node = |id: &str| v1::Node {
            id: id.to_owned(),
            description: Some(v1::NodeDescription {
                hostname: hostname.to_owned(),
                engine_version: "28".to_owned(),
                ..v1::NodeDescription::default()
            }),
            status: Some(v1::NodeStatus {
                message: message.to_owned(),
                ..v1::NodeStatus::default()
            }),
            ..v1::Node::default()
        };
        let snapshot = v1::Snapshot {
            version: 300,
            nodes: vec![node("one"), node("other")],
            ..v1::Snapshot::default()
        };
        snapshot.encode_to_vec()
    }

    /// Fields of `Snapshot.nodes`: `description.hostname` and `status.message`.
    const HOSTNAME: &Path = &[3, 5, 1];
    const MESSAGE: &Path = &[3, 6, 2];

    #[track_caller]
    fn check(without_fields: &[&Path], expected: &[u8]) {
        let all = snapshot("host", "fine");
        assert_eq!(without(&all, without_fields).unwrap(), expected);
    }

    #[test]
    fn fields_are_left_out_and_the_rest_stays() {
        check(&[], &snapshot("host", "fine"));
        check(&[HOSTNAME], &snapshot("", "fine"));
        check(&[HOSTNAME, MESSAGE], &snapshot("", ""));
        check(&[&[3], &[1]], &[]);
    }
}
