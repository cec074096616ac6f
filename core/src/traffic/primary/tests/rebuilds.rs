//! Members that start with an empty volume.

use super::*;

#[test]
fn a_member_without_one_of_its_volumes_waits_for_a_primary() {
    let mut cluster = Cluster::with_volumes(&["db", "conf"]);
    cluster.0.report(&cluster.member(1).id, TaskState::Failed);
    cluster.0.ok(Command::RemoveVolume {
        name: "db-1".to_owned(),
    });
    cluster.run(5);
    assert_eq!(cluster.member(1).node, None);
}

#[test]
fn a_service_that_is_created_again_starts_no_empty_member_without_a_primary() {
    let mut cluster = Cluster::new();
    let spec = cluster.service().spec.clone();
    cluster.0.ok(Command::RemoveService { id: service_id(1) });
    cluster.run(5);
    cluster.0.ok(Command::RemoveVolume {
        name: "db-1".to_owned(),
    });
    cluster.0.create(1, spec);
    cluster.run(5);
    assert_eq!(cluster.member(1).node, None);
    cluster.claim(2, Passes);
    assert!(cluster.member(1).node.is_some());
}

#[test]
fn a_lost_member_is_rebuilt_only_while_a_primary_serves() {
    let mut cluster = Cluster::new();
    cluster.remove_host(1);
    cluster.run(90);
    let reason = cluster.member(1).status.error.unwrap();
    assert!(
        reason.ends_with("copies the data once its service has a primary"),
        "{reason}"
    );
    cluster.0.ok(Command::RemoveVolume {
        name: "db-1".to_owned(),
    });
    cluster.run(5);
    assert_eq!(cluster.member(1).node, None);
    cluster.claim(2, Passes);
    cluster.run(3);
    cluster.claim(2, Fails);
    cluster.claim(1, Passes);
    assert_eq!(cluster.traffic(), "db.1 Ready");
}

#[test]
fn a_scale_up_waits_for_the_standby_that_an_unhealthy_primary_needs() {
    let mut cluster = Cluster::new();
    cluster.0.scale(1, 1);
    cluster.run(5);
    cluster.eject(1, true);
    cluster.0.scale(1, 2);
    let goal = Goal {
        aim: Aim::Tasks,
        ..cluster.goal()
    };
    cluster.0.settle();
    let standby = cluster.member(2);
    cluster.0.report(&standby.id, TaskState::Starting);
    cluster.0.pass(Duration::from_secs(200));
    assert_eq!(cluster.judge(1, &goal).verdict, Verdict::Open);
    cluster.run(70);
    assert!(cluster.judge(1, &goal).failure().is_some());
}

#[test]
fn a_member_is_not_offered_its_removed_volume_while_a_primary_serves() {
    use crate::volumes::{old_copies, report};
    let mut cluster = Cluster::new();
    let (name, mut list) = ("db-2".to_owned(), crate::model::VolumeList::default());
    list.volumes.push(crate::model::ReportedVolume {
        name: name.clone(),
        identity: "old".to_owned(),
        ..Default::default()
    });
    cluster
        .0
        .ok(report(&cluster.0.state, &node_id(cluster.host(2)), &list).unwrap());
    cluster.0.scale(1, 1);
    cluster.run(5);
    cluster.0.ok(Command::RemoveVolume { name });
    for (claim, advice) in [(Passes, "copies the primary"), (Fails, "volume use")] {
        cluster.claim(1, claim);
        let text = old_copies(&cluster.0.state, "db-2").unwrap();
        assert!(text.contains(advice), "{text}");
    }
}

#[test]
fn the_latest_backup_is_not_restored_for_a_lost_or_rebuilt_member() {
    use crate::losses::{Request, assess};
    let mut cluster = Cluster::new();
    let is_refused = |cluster: &Cluster, volume, backup_at| {
        assess(
            &cluster.0.state,
            Request::RestoreLatest { volume, backup_at },
        )
        .is_err()
    };
    let before = Some(cluster.0.now);
    cluster.run(1);
    assert!(!is_refused(&cluster, "db-2", before));
    cluster.0.node_is(cluster.host(2), NodeState::Down);
    assert!(is_refused(&cluster, "db-2", before) && is_refused(&cluster, "db-2", None));
    assert!(!is_refused(&cluster, "db-1", before) && is_refused(&cluster, "db-9", before));
    cluster.remove_host(2);
    for _ in 0..30 {
        assert!(is_refused(&cluster, "db-2", before));
        cluster.run(1);
    }
    assert!(cluster.service().primary.empty_volumes.is_empty());
    // A later backup, or one of earlier data.
    assert!(
        !is_refused(&cluster, "db-2", Some(cluster.0.now)) && !is_refused(&cluster, "db-2", None)
    );
    cluster.claim(1, Fails);
    assert!(!is_refused(&cluster, "db-2", before));
}

#[test]
fn an_empty_member_gets_no_traffic_if_the_primary_is_lost_during_its_copy() {
    let mut cluster = Cluster::new();
    cluster.remove_host(3);
    cluster.0.node_is(cluster.host(1), NodeState::Down);
    cluster.run(10);
    cluster.claim(3, Passes);
    assert_eq!(cluster.traffic(), "");
    let cause = vacancy_in(&cluster.0.state, cluster.service(), cluster.0.now)
        .unwrap()
        .cause;
    assert!(
        cause.starts_with("db.3 passes the primary check, but it started empty"),
        "{cause}"
    );
    cluster.claim(2, Passes);
    assert_eq!(cluster.traffic(), "db.2 Ready");
}

#[test]
fn a_partial_copy_stays_known_without_its_service_or_its_check() {
    for removes_service in [true, false] {
        let mut cluster = Cluster::new();
        cluster.remove_host(3);
        cluster.claim(1, Fails);
        cluster.run(3);
        cluster.claim(3, Passes);
        let db = cluster.service().spec.clone();
        if removes_service {
            cluster.0.ok(Command::RemoveService { id: service_id(1) });
            cluster.run(60);
            cluster.0.create(1, db);
        } else {
            cluster.0.update(1, |spec| {
                (spec.primary.http, spec.primary.port) = (None, None)
            });
            cluster.run(3);
            cluster.0.update(1, |spec| spec.primary = db.primary);
        }
        cluster.run(5);
        assert_eq!(cluster.service().primary.empty_volumes, ["db-3"]);
        assert_eq!(cluster.member(3).node.is_none(), removes_service);
        assert_eq!(cluster.traffic(), "");

        cluster.claim(2, Passes);
        cluster.run(3);
        cluster.claim(3, Fails);
        cluster.claim(2, Fails);
        cluster.claim(3, Passes);
        assert_eq!(cluster.traffic(), "db.3 Ready");
    }
}

#[test]
fn a_service_whose_volumes_were_all_given_up_starts_again() {
    let mut cluster = Cluster::new();
    (1..=3).for_each(|slot| cluster.remove_host(slot));
    for slot in 1..=3 {
        assert_eq!(cluster.0.spread(), [0]);
        cluster.0.ok(Command::RemoveVolume {
            name: format!("db-{slot}"),
        });
        cluster.run(2);
    }
    assert_eq!(cluster.0.spread(), [1]);
    assert_eq!(cluster.service().primary.empty_volumes, [""; 0]);
}

#[test]
fn the_latest_backup_is_not_restored_for_a_member_that_was_scaled_down() {
    use crate::losses::{Request, assess};
    for (primary, removed) in [(1, "db-3"), (3, "db-2")] {
        let mut cluster = Cluster::new();
        cluster.claim(1, Fails);
        cluster.claim(primary, Passes);
        cluster.0.scale(1, 2);
        cluster.run(150);
        let (state, backup_at) = (&cluster.0.state, Some(cluster.0.now));
        assert!(state.volume(removed).is_some());
        let is_refused =
            |&volume: &&str| assess(state, Request::RestoreLatest { volume, backup_at }).is_err();
        let volumes = ["db-1", "db-2", "db-3"].into_iter();
        assert_eq!(Vec::from_iter(volumes.filter(is_refused)), [removed]);
    }
}
