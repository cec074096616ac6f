//! Scenarios that seeds have found, shrunk. Each one broke a promise.

use super::play::{Trace, play};

/// `lines` are separated by semicolons.
#[track_caller]
fn check(lines: &str) {
    assert_eq!(play(&lines.replace(';', "\n"), Trace::Off).breaches, []);
}

/// Plays `lines` on a cluster whose single writer on shared storage runs on the second node.
#[track_caller]
fn check_writer(cluster: &str, lines: &str) {
    check(&format!(
        "cluster {cluster}; file ledger shared=/mnt/ledger; drain n1; drain n3; deploy app:1; run 5s; active n1; active n3; {lines}"
    ));
}

#[test]
fn a_host_that_boots_without_a_leader_does_not_start_its_replaced_writer() {
    check_writer(
        "3 managers=1",
        "power-off n2; run 14s; stop-daemon n1; boot n2; run 9s",
    );
    check_writer(
        "3 managers=1",
        "cut n2 n1; run 7s; power-off n2; run 9s; boot n2; run 9s",
    );
}

#[test]
fn a_removed_step_stays_stopped_under_a_new_leader() {
    let removal = "run 4s; remove web-pre-start-1; run 1s; leader-change; run 30s";
    check(&format!(
        "cluster 3; file web step=exit=9s; deploy app:1; {removal}; retry; run 30s; deploy app:2; {removal}"
    ));
}

#[test]
fn a_writer_stops_before_its_node_is_removed_or_leaves() {
    check_writer("3 stop-time=4s", "node-rm-force n2");
    check_writer(
        "3 stop-time=4s",
        "node-rm-force n2; run 1s; leader-change; node-rm-force n2",
    );
    check_writer("3", "stop-daemon n2; node-rm-force n2; run 30s");
    check_writer("3", "stop-daemon n2; run 14s; node-rm n2; run 9s");
    check_writer("3 stop-time=4s", "rejoin n2");
}

#[test]
fn a_writer_waits_while_its_only_witness_is_absent() {
    let cut_off = "cut-off n2; run 14s; stop-daemon n3; run 9s";
    check_writer("3 managers=1", cut_off);
    check_writer(
        "3 managers=1",
        &format!("{cut_off}; leader-change; run 20s"),
    );
}

#[test]
fn a_recovery_waits_for_the_writer_of_a_lost_manager_whose_host_answers() {
    let lost = "cluster-backup; stop-daemon n2; power-off n3; run 3s";
    check_writer(
        "3 managers=3",
        &format!("{lost}; force-new-cluster n1; run 20s"),
    );
    check_writer(
        "3 managers=3",
        &format!("{lost}; restore-on-new-host; run 20s"),
    );
}

#[test]
fn a_leader_with_a_full_disk_hands_over() {
    check("cluster 4 managers=3; file web replicas=4; fill-disk n1; run 15s; deploy app:1");
}

#[test]
fn the_old_copy_of_a_host_that_joins_again_causes_no_doubt() {
    check(
        "cluster 3 managers=3; file db volume=data:/data; drain n1; drain n3; deploy app:1; run 5s; active n1; \
         move data n1 1s; run 9s; power-off n2; power-off n3; force-new-cluster n1; run 2s; node-rm n2; rejoin n2; \
         run 20s; update db force; run 20s",
    );
}

#[test]
fn a_successor_waits_for_an_old_task_whose_hold_is_aborted() {
    check(
        "cluster 3; file db volume=data:/data; deploy app:1; run 1s; update db on=n1; move data n1 2s; run 1s; \
         no-leader 20s",
    );
}

#[test]
fn a_route_stays_until_an_heir_that_waited_for_the_owners_promotion_is_ready() {
    check(
        "cluster 4; file web route=/ canary=25%; file api; deploy app:1; file web route=/old; file api route=/",
    );
}

#[test]
fn a_route_does_not_return_to_its_former_owner_while_both_wait_behind_gates() {
    check(
        "cluster 4 stop-time=4s; file db; file web after=db:healthy route=/old; file api route=/; deploy app:4; run 3s; \
         file web route=/; file api route=/api; deploy app:5 web:does=crash=8s",
    );
}

#[test]
fn a_service_gets_a_lost_route_back_only_with_a_ready_task() {
    for api in ["", "replicas=2 blue-green"] {
        check(&format!(
            "cluster 4 seed=47099; file db volume=data:/data on=n1; file web route=/ after=db:healthy; file worker; \
             file api volume=data:/data {api}; deploy app:1; file web route=/old; file api route=/; deploy app:2; \
             file web route=/; file api route=/api"
        ));
    }
}

#[test]
fn a_route_stays_with_its_owner_if_the_deployment_fails_before_its_heirs_turn() {
    check(
        "cluster 4 seed=47099; file db volume=data:/data on=n1; file web route=/ after=db:healthy; file worker; \
         file api replicas=2 blue-green volume=data:/data; deploy app:1; file web route=/old; file api route=/; \
         deploy app:2; run 3s; file web route=/; file api route=/api; deploy app:4",
    );
}

#[test]
fn a_restored_cluster_learns_the_end_of_a_task_that_was_given_up_after_the_backup() {
    check(
        "cluster 3 managers=1; file migrate; deploy app:1; cut n2 n1; run 1s; cluster-backup; run 9s; mend n2; run 1s; \
         stop-daemon n1; restore-on-new-host",
    );
}

#[test]
fn a_return_to_a_deployed_version_completes_although_that_version_fails_requests() {
    for back in [
        "stack-rollback",
        "run 30s; stack-rollback",
        "deploy app:1 web:does=errors",
    ] {
        check(&format!(
            "cluster 3; file web route=/; deploy app:1 web:does=errors; run 12s; deploy app:2; {back}"
        ));
    }
}

#[test]
fn a_volume_that_is_restored_while_its_stack_is_deleted_stays() {
    for both in [
        "yes stack-delete shop; yes restore data",
        "yes restore data; yes stack-delete shop",
    ] {
        check(&format!(
            "cluster 4; careless ignoring=; yes deploy shop; run 3s; yes backup data; {both}"
        ));
    }
}

#[test]
fn a_deployment_waits_for_a_member_that_needs_the_place_of_an_unhealthy_primary() {
    check(
        "cluster 5 seed=54317; file db primary max-per-node=1; file web; deploy app:1; run 20s; break 3; kill db; \
         deploy app:3 db:does=crash=1s; run 14s",
    );
}

#[test]
fn a_new_member_does_not_take_the_place_of_one_that_restarts() {
    check(
        "cluster 5 seed=403809; file db primary max-per-node=1; file web after=db:healthy; deploy app:1; power-off n3; \
         run 7s; destroy n2; drain n1; run 30s; scale db 4; run 1s; kill db",
    );
}

#[test]
fn a_service_behind_a_gate_does_not_get_its_port_back_when_the_new_owner_changes_its_ports() {
    check(
        "cluster 3 seed=27161; file web port=80:80 volume=files:/files; file api replicas=2 canary=25% bake=20s monitor=2s; \
         file cron; deploy app:1; run 3s; file web route=/old; file api route=/; deploy app:5; destroy n2; run 27s; \
         file web route=/; file api route=/api; deploy app:7",
    );
}

#[test]
fn a_database_that_is_deleted_and_deployed_again_starts_anew() {
    check(
        "cluster 4; careless ignoring=; yes deploy shop; run 30s; yes stack-delete shop; run 11s; yes deploy shop; run 5s; \
         yes replace-host n3; yes replace-host n4",
    );
}

#[test]
fn a_preview_expires_with_a_backup_that_was_restored_into_it() {
    check(
        "cluster 4; careless ignoring=; yes deploy shop; run 15s; yes backup files; yes replace-host n1; \
         yes stack-delete shop; run 5s; yes preview shop 20s own; run 20s; yes recover files",
    );
}

#[test]
fn a_scale_down_spares_a_primary_whose_failover_is_not_recorded_yet() {
    check(
        "cluster 5 seed=141174; file db primary; file web; deploy app:1; run 1s; scale db 4; run 14s; lose n2; run 1s; \
         return n2; deploy app:2; no-leader 20s",
    );
}

#[test]
fn no_promise_covers_the_last_copy_of_data_on_a_destroyed_host() {
    check("cluster 5; file db primary; deploy app:1; drain n1; run 1s; no-leader 3s; destroy n2");
    check(
        "cluster 4 seed=84503; careless ignoring=; yes deploy shop; run 3s; yes move files n2; run 9s; \
         yes copy-rm files n4; yes replace-host n2",
    );
}

#[test]
fn a_lost_member_that_was_given_up_needs_no_restore() {
    check(
        "cluster 4 seed=660320; careless ignoring=; yes deploy shop; run 15s; yes backup db-1; yes replace-host n2; \
         yes scale db 1; yes volume-rm db-2; yes recover db-2",
    );
}

#[test]
fn a_move_installs_its_copy_after_the_source_was_destroyed() {
    check(
        "cluster 4 stop-time=1s; careless ignoring=; yes deploy shop; run 3s; yes move files n4; run 6s; \
         yes move files n1; run 4s; yes replace-host n4",
    );
}

#[test]
fn a_preview_expires_during_a_scale_down() {
    check(
        "cluster 4 stop-time=4s; careless ignoring=; yes deploy shop; run 7s; yes stack-rm shop; run 4s; \
         yes preview shop 20s own; run 20s; yes scale web 2; run 9s; yes eject web 2; yes scale web 1",
    );
}

#[test]
fn an_update_of_a_global_service_ends_when_no_node_is_left() {
    check(
        "cluster 2; file web route=/ mode=global; deploy app:1; deploy app:4 web:does=errors; run 12s; rejoin n2; drain n1",
    );
}

#[test]
fn a_member_that_breaks_during_its_first_copy_is_replaced() {
    check(
        "cluster 5 seed=354045; file db primary; file web; deploy app:1; run 5s; destroy n5; run 7s; break 1; run 4s; kill db",
    );
}
