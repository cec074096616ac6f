mod cluster;
mod full_disk;
mod isolation;
mod operations_in_progress;

use std::collections::BTreeMap;

use self::cluster::Cluster;
use super::*;
use crate::losses::{self, Request};
use crate::model::{
    Attachment, BACKUP_LABEL, BlobCopy, Content, Digest, FileId, FileKind, FileReference, FileSpec,
    ImageChange, ImageContent, ImageVariant, NAMESPACE_LABEL, NetworkId, NetworkSpec,
    NewDeployment, NodeState, Notifier, Operation, OperationAction as Action, OperationId,
    Platform, Provenance, ReportedVolume, RestorableRange, ServiceId, ServiceMode, ServiceSpec,
    StackChange, TaskState, Timestamp, VolumeList,
};
use crate::random::Random;
use crate::removal::ReliantRoutes;
use crate::round::{Heard, Rounds};
use crate::testing::{World, node_id, spec, volume};
use crate::{backup_schedule, deployment, images, notifications, operations, restore, verdict};

const HOUR: Duration = Duration::from_secs(3600);
const PREVIEW: ExpiryChange = ExpiryChange::After(HOUR);

const WHOLE: [&str; 6] = [
    "pr_db",
    "pr_net",
    "pr_key",
    "pr_db:latest",
    "pr_data",
    "pr_data@n2",
];
const NOTHING: [&str; 0] = [];
const ONLY_DATA: [&str; 2] = ["pr_data", "pr_data@n2"];

fn with_preview() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.deploy("pr", PREVIEW, |_| {});
    assert_eq!(cluster.objects("pr"), WHOLE);
    cluster
}

fn mounting(name: &str, read_only: bool) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| {
        let mut mount = volume(name);
        mount.read_only = read_only;
        spec.task.containers[0].mounts = vec![mount];
    }
}

#[test]
fn a_preview_lives_while_it_is_deployed_and_then_leaves_nothing() {
    let mut cluster = with_preview();
    cluster.deploy("shop", ExpiryChange::Renew, |_| {});
    let shop = cluster.objects("shop");
    for expiry in [PREVIEW, ExpiryChange::Renew, PREVIEW] {
        cluster.wait(HOUR * 9 / 10);
        assert_eq!(cluster.objects("pr"), WHOLE);
        cluster.deploy("pr", expiry, |_| {});
    }
    cluster.wait(HOUR);
    assert_eq!(cluster.objects("pr"), NOTHING);
    assert_eq!(cluster.objects("shop"), shop);
    assert_eq!(cluster.world.state.stacks().count(), 1);
    assert_eq!(cluster.world.state.deployments().count(), 1);
}

#[test]
fn only_a_new_stack_gets_an_expiry_and_it_can_be_lifted() {
    let mut cluster = with_preview();
    cluster.deploy("pr", ExpiryChange::Lift, |_| {});
    let refusal = cluster.start("pr", PREVIEW, |_| {});
    assert_eq!(refusal, Err(Rejection::PermanentStack("pr".to_owned())));
    cluster.wait(HOUR * 100);
    assert_eq!(cluster.objects("pr"), WHOLE);

    // Its services come from `docker stack deploy`, or from an earlier version.
    let mut old = spec("old_web", 1);
    old.labels
        .insert(NAMESPACE_LABEL.to_owned(), "old".to_owned());
    cluster.world.create(9, old);
    assert!(check_expiry(&cluster.world.state, "old", PREVIEW).is_err());
}

#[test]
fn a_short_lifetime_begins_with_the_verdict() {
    let mut cluster = Cluster::new();
    let second = ExpiryChange::After(Duration::from_secs(1));
    cluster.start("pr", second, |_| {}).unwrap();
    cluster.run(4);
    assert_eq!(cluster.objects("pr"), WHOLE);
    cluster.run(30);
    assert_eq!(cluster.objects("pr"), NOTHING);
}

#[test]
fn a_clock_that_jumps_expires_nothing_and_new_leaders_continue_the_count() {
    let mut cluster = with_preview();
    for _ in 0..5 {
        cluster.world.pass(HOUR * 1000);
        (cluster.rounds, cluster.leader_for) = (Rounds::default(), Duration::ZERO);
        cluster.run(2);
        assert_eq!(cluster.objects("pr"), WHOLE);
        cluster.wait(HOUR / 5);
    }
    assert_eq!(cluster.objects("pr"), NOTHING);
}

#[test]
fn a_count_from_before_a_renewal_is_refused() {
    let mut cluster = with_preview();
    let (mut countdown, now) = (Countdown::default(), cluster.world.now);
    assert_eq!(
        countdown.decide(&cluster.world.state, Duration::ZERO, now),
        []
    );
    let expiry = countdown.decide(&cluster.world.state, HOUR, now).remove(0);
    cluster.start("pr", PREVIEW, |_| {}).unwrap();
    assert_eq!(cluster.world.try_one(expiry), Err(Rejection::OutOfSequence));
}

#[test]
fn a_volume_that_existed_before_is_never_deleted() {
    let mut cluster = Cluster::new();
    cluster.deploy("pr", ExpiryChange::Renew, |_| {});
    let first = find(&cluster.world.state, "pr").unwrap().id.clone();
    let advice = format!(
        "stack pr leaves image pr_db:latest, volume pr_data on n2: to delete that too, run `swarmlet stack rm --volumes {first}`"
    );
    assert_eq!(cluster.answer(Request::RemoveStack("pr")), [advice]);
    cluster.remove_services("pr");
    cluster.deploy("pr", PREVIEW, |_| {});
    assert_eq!(find(&cluster.world.state, first.as_str()), None);
    assert!(cluster.answer(Request::DeleteStack("pr"))[0].starts_with("volume pr_data is kept"));
    cluster.wait(HOUR);
    assert!(
        cluster
            .objects("pr")
            .ends_with(&ONLY_DATA.map(str::to_owned))
    );
}

#[test]
fn a_volume_that_a_user_creates_before_the_task_does_is_not_claimed() {
    let mut cluster = Cluster::new();
    cluster
        .disks
        .insert((2, "pr_data".to_owned()), "17-1.5".to_owned());
    cluster.silent = Some(2);
    cluster.deploy("pr", PREVIEW, |_| {});
    cluster.silent = None;
    cluster.wait(HOUR);
    assert_eq!(cluster.objects("pr"), ONLY_DATA);
}

#[test]
fn a_plain_removal_ends_the_expiry_and_can_be_completed_later() {
    let mut cluster = with_preview();
    cluster.remove_services("pr");
    cluster.wait(HOUR * 2);
    assert_eq!(cluster.objects("pr"), WHOLE[1..]);
    let answer = cluster.answer(Request::DeleteStack("pr"));
    assert_eq!(
        answer,
        ["the files of volume pr_data on n2 are deleted; it has no backup"]
    );
    cluster.delete("pr");
    assert_eq!(cluster.objects("pr"), NOTHING);
}

#[test]
fn a_volume_to_which_another_stack_has_written_stays_when_that_stack_is_gone() {
    let mut cluster = with_preview();
    cluster.deploy("shop", ExpiryChange::Renew, mounting("pr_data", false));
    cluster.delete("shop");
    cluster.wait(HOUR);
    assert_eq!(cluster.objects("pr"), ONLY_DATA);
}

#[test]
fn what_the_rollback_of_another_stack_needs_stays() {
    let mut cluster = with_preview();
    cluster.deploy("shop", ExpiryChange::Renew, |spec| {
        mounting("pr_data", true)(spec);
        spec.task.networks[0].network = "pr_net".to_owned();
        spec.task.containers[0].secrets = vec![FileReference::new("pr_key")];
        spec.task.containers[0].image = "pr_db".to_owned();
    });
    for replicas in [1, 2] {
        cluster.deploy("shop", ExpiryChange::Renew, |spec| {
            spec.task.containers[0].env = vec![format!("N={replicas}")];
        });
    }
    let (state, build) = (&cluster.world.state, cluster.command_of("pr"));
    assert!(check_build(state, &build, "pr_db:latest").is_err());
    assert!(check_build(state, &build, "pr_web:latest").is_ok());
    let kept = [
        "network pr_net",
        "secret pr_key",
        "image pr_db:latest",
        "volume pr_data",
    ]
    .map(|object| {
        format!("{object} is kept, because service shop_db uses it, or can roll back to it")
    });
    assert_eq!(cluster.answer(Request::DeleteStack("pr")), kept);
    cluster.wait(HOUR);
    assert_eq!(cluster.objects("pr"), WHOLE[1..]);
    assert_eq!(clean_up(&cluster.world.state, cluster.world.now), []);
    cluster.delete("shop");
    assert_eq!(cluster.objects("pr"), ONLY_DATA);
    assert_eq!(cluster.world.state.stacks().count(), 0);
}

#[test]
fn a_deletion_ends_although_a_continuous_backup_keeps_the_image() {
    let mut cluster = Cluster::new();
    cluster.deploy("shop", ExpiryChange::Renew, |_| {});
    let world = &mut cluster.world;
    let (image, mut of_base) = (world.state.images().next().unwrap(), spec("base", 1));
    of_base.task.containers[0].image = image.reference();
    of_base.task.containers[0].stored_image = Some(image.content.clone());
    let settings = backup_schedule::Settings {
        destination: "/backups".parse().ok(),
        ..Default::default()
    };
    let mut schedule = backup_schedule::configured(None, &settings, world.now).unwrap();
    schedule.wal_entry("shop_data", world.now).images = vec![(*of_base.task).clone()];
    world.ok(backup_schedule::command(&world.state, Some(schedule)));

    cluster.delete("shop");
    assert_eq!(cluster.objects("shop"), ["shop_db:latest"]);
    assert_eq!(cluster.world.state.stacks().count(), 0);
}

#[test]
fn a_continuous_backup_counts_as_the_last_backup_of_a_deleted_volume() {
    let mut cluster = Cluster::new();
    cluster.deploy("shop", ExpiryChange::Renew, |_| {});
    let world = &mut cluster.world;
    let settings = backup_schedule::Settings {
        destination: "/backups".parse().ok(),
        ..Default::default()
    };
    let mut schedule = backup_schedule::configured(None, &settings, world.now).unwrap();
    let (from, to) = (Timestamp(1000), world.now);
    schedule.wal_entry("shop_data", to).ranges = vec![RestorableRange { from, to }];
    world.ok(backup_schedule::command(&world.state, Some(schedule)));

    let expected =
        format!("the files of volume shop_data on n2 are deleted; its last backup is from {to}");
    assert_eq!(cluster.answer(Request::DeleteStack("shop")), [expected]);
}

#[test]
fn each_node_and_slot_loses_its_volume() {
    for (mode, source) in [
        (ServiceMode::Global {}, "pr_data"),
        (ServiceMode::Global {}, "pr_{{.Node.Hostname}}"),
        (ServiceMode::Replicated { replicas: 2 }, "pr_{{.Task.Slot}}"),
    ] {
        let mut cluster = Cluster::new();
        cluster.deploy("pr", PREVIEW, |spec| {
            mounting(source, false)(spec);
            (spec.mode, spec.task.placement.constraints) = (mode, Vec::new());
        });
        assert_eq!(cluster.disks.len(), 2, "{source}");
        cluster.wait(HOUR);
        assert_eq!(cluster.objects("pr"), NOTHING, "{source}");
    }
}

#[test]
fn a_node_that_returns_deletes_the_old_copy_and_the_new_instance_keeps_its_own() {
    for has_reported in [true, false] {
        let mut cluster = Cluster::new();
        cluster.silent = (!has_reported).then_some(2);
        cluster.deploy("pr", PREVIEW, |_| {});
        let first = find(&cluster.world.state, "pr").unwrap().clone();
        cluster.world.node_is(2, NodeState::Down);
        let command = deletion(&cluster.world.state, &first, ReliantRoutes::Refuse).unwrap();
        cluster.world.ok(command.clone());
        let refusal = cluster.start("pr", PREVIEW, |_| {});
        assert_eq!(refusal, Err(Rejection::StackBeingDeleted("pr".to_owned())));
        cluster.wait(HOUR);
        // The image is that of the refused deployment.
        assert_eq!(cluster.objects("pr"), ["pr_db:latest", "pr_data@n2"]);

        cluster.deploy("pr", PREVIEW, |spec| {
            spec.task.placement.constraints.clear()
        });
        // A client that has lost its answer repeats the request.
        cluster.world.ok(command);
        cluster.silent = None;
        cluster.world.node_is(2, NodeState::Ready);
        cluster.run(20);
        assert_eq!(
            cluster.objects("pr"),
            [&WHOLE[..5], &["pr_data@n1"]].concat()
        );
        assert_eq!(cluster.world.state.stack(&first.id), None);
    }
}

#[test]
fn a_host_that_joins_again_deletes_its_copy() {
    let mut cluster = with_preview();
    cluster.world.node_is(2, NodeState::Down);
    cluster.world.ok(Command::RemoveNode { id: node_id(2) });
    cluster.wait(HOUR);
    cluster.wait(AWAITS_HOSTS / 2);
    cluster.world.ok(Command::AddNode {
        node: Box::new(crate::testing::node(2)),
    });
    assert_eq!(cluster.objects("pr"), ["pr_data@n2"]);
    cluster.run(20);
    assert_eq!(cluster.objects("pr"), NOTHING);
}

fn return_to(cluster: &mut Cluster, backup: &State) -> Vec<String> {
    let supply = images::backups::Supply::default();
    let plan = restore::plan(&cluster.world.state, backup, &supply, &mut cluster.random).unwrap();
    for command in plan.commands {
        cluster.world.ok(command);
    }
    plan.changes
}

#[test]
fn a_restore_suspends_each_expiry_until_the_next_deployment() {
    let mut cluster = with_preview();
    let backup = cluster.world.state.clone();
    let lines = return_to(&mut cluster, &backup);
    assert_eq!(
        lines,
        ["suspend the expiry of stack pr until its next deployment"]
    );
    assert_eq!(return_to(&mut cluster, &backup), NOTHING);
    cluster.wait(HOUR * 100);
    assert_eq!(cluster.objects("pr"), WHOLE);
    cluster.deploy("pr", ExpiryChange::Renew, |_| {});
    cluster.wait(HOUR);
    assert_eq!(cluster.objects("pr"), NOTHING);

    // A preview that has expired since the backup returns as a preview.
    return_to(&mut cluster, &backup);
    cluster.wait(HOUR * 100);
    let expiry = find(&cluster.world.state, "pr").unwrap().expiry;
    assert!(expiry.unwrap().is_suspended);

    let mut host = crate::testing::node(3);
    host.manager = Some(crate::model::ManagerInfo {
        raft_id: 9,
        address: "10.0.0.3:2377".parse().unwrap(),
    });
    let restored = restore::on_new_host(&backup, host, None, cluster.world.now).unwrap();
    assert!(find(&restored, "pr").unwrap().expiry.unwrap().is_suspended);
}

#[test]
fn a_restored_stack_does_not_inherit_the_expiry_of_a_later_one_of_its_name() {
    let mut cluster = Cluster::new();
    cluster.deploy("pr", ExpiryChange::Renew, |_| {});
    let backup = cluster.world.state.clone();
    cluster.remove_services("pr");
    cluster.deploy("pr", PREVIEW, |_| {});
    return_to(&mut cluster, &backup);
    cluster.deploy("pr", ExpiryChange::Renew, |_| {});
    cluster.wait(HOUR * 2);
    assert_eq!(cluster.objects("pr"), WHOLE);
}

#[test]
fn a_preview_has_no_scheduled_backups_and_no_notifications() {
    let mut cluster = Cluster::new();
    for (stack, expiry) in [("pr", PREVIEW), ("shop", ExpiryChange::Renew)] {
        cluster.deploy(stack, expiry, |spec| {
            spec.labels
                .insert(format!("{BACKUP_LABEL}{stack}_data"), "files".to_owned());
        });
    }
    let planned = backup_schedule::planned(&cluster.world.state);
    assert_eq!(Vec::from_iter(planned.into_keys()), ["shop_data"]);

    cluster.world.node_is(2, NodeState::Down);
    cluster.wait(HOUR / 4);
    let (state, now) = (&cluster.world.state, cluster.world.now.after(HOUR / 4));
    let mut notifier = Notifier::default();
    notifications::observe(&mut notifier, state, &[], now);
    let subjects = Vec::from_iter(notifier.incidents.iter().map(|one| &one.subject));
    assert_eq!(subjects, ["n2", "shop_db"]);
    let findings = crate::findings::all(state, now);
    assert!(findings.iter().any(|found| found.subject == "pr_db"));
}

#[test]
fn the_image_of_a_preview_that_was_never_deployed_goes_after_a_day() {
    let mut cluster = Cluster::new();
    cluster.build("pr");
    cluster.build("shop");
    cluster.wait(HOUR * 23);
    assert_eq!(cluster.objects(""), ["pr_db:latest", "shop_db:latest"]);
    cluster.wait(HOUR);
    cluster.wait(HOUR);
    assert_eq!(cluster.objects(""), ["shop_db:latest"]);
}

#[test]
fn a_new_task_waits_until_its_node_has_deleted_the_copy_of_the_earlier_instance() {
    for mode in [
        ServiceMode::Global {},
        ServiceMode::Replicated { replicas: 1 },
    ] {
        let mut cluster = Cluster::new();
        cluster.deploy("pr", PREVIEW, |spec| spec.mode = mode);
        cluster.world.node_is(2, NodeState::Down);
        cluster.delete("pr");
        cluster.silent = Some(2);
        cluster.world.node_is(2, NodeState::Ready);
        let old = cluster.disks.clone();
        cluster.deploy("pr", PREVIEW, |spec| spec.mode = mode);
        assert_eq!(
            cluster.world.state.tasks_on(&node_id(2)).count(),
            0,
            "{mode:?}"
        );
        cluster.silent = None;
        cluster.run(20);
        assert!(
            cluster.disks.keys().eq(old.keys()) && cluster.disks != old,
            "{mode:?}"
        );
        cluster.delete("pr");
        assert_eq!(cluster.objects("pr"), NOTHING, "{mode:?}");
    }
}

#[test]
fn a_restore_does_not_bring_back_an_expiry_that_a_user_has_ended() {
    for is_deployed_again in [false, true] {
        let mut cluster = with_preview();
        let backup = cluster.world.state.clone();
        cluster.remove_services("pr");
        if is_deployed_again {
            cluster.deploy("pr", ExpiryChange::Renew, |_| {});
        }
        return_to(&mut cluster, &backup);
        cluster.deploy("pr", ExpiryChange::Renew, |_| {});
        cluster.wait(HOUR * 2);
        assert_eq!(cluster.objects("pr"), WHOLE);
    }
}

#[test]
fn a_preview_that_is_newer_than_the_backup_continues_with_its_next_deployment() {
    let mut cluster = Cluster::new();
    let backup = cluster.world.state.clone();
    cluster.deploy("pr", PREVIEW, |_| {});
    return_to(&mut cluster, &backup);
    cluster.wait(HOUR * 2);
    assert!(cluster.objects("pr").contains(&"pr_data@n2".to_owned()));
    cluster.deploy("pr", PREVIEW, |_| {});
    cluster.wait(HOUR);
    assert_eq!(cluster.objects("pr"), NOTHING);
}

#[test]
fn the_record_of_a_volume_that_its_node_has_lost_goes_too() {
    let mut cluster = with_preview();
    let record = cluster.world.state.volumes.get_mut("pr_data").unwrap();
    std::sync::Arc::make_mut(record).identity = Some(crate::model::Volume::LOST.to_owned());
    cluster.delete("pr");
    assert_eq!(cluster.objects("pr"), NOTHING);
}

#[test]
fn a_deletion_leaves_the_image_of_a_deployment_that_is_on_its_way() {
    let mut cluster = with_preview();
    cluster.build("pr");
    cluster.run(1);
    cluster.delete("pr");
    assert_eq!(cluster.objects("pr"), ["pr_db:latest"]);
}

#[test]
fn the_mark_of_a_preview_does_not_change_the_backup_of_production() {
    let mut cluster = Cluster::new();
    cluster.deploy("shop", ExpiryChange::Renew, |_| {});
    cluster.deploy("pr", PREVIEW, |spec| {
        mounting("shop_data", true)(spec);
        let mark = format!("{BACKUP_LABEL}shop_data");
        spec.labels.insert(mark, "files".to_owned());
    });
    let scheduled = backup_schedule::scheduled(&cluster.world.state);
    assert_eq!(scheduled["shop_data"].to_string(), "live");
    assert!(backup_schedule::marked(&cluster.world.state).contains_key("shop_data"));
}

#[test]
fn only_the_series_of_previews_have_their_label() {
    let mut cluster = with_preview();
    cluster.deploy("shop", ExpiryChange::Renew, |_| {});
    cluster.world.node_is(2, NodeState::Down);
    cluster.wait(HOUR / 4);
    let leader = crate::metrics::LeaderFacts {
        state: &cluster.world.state,
        now: cluster.world.now,
        full_disks: None,
        unreachable_voters: Default::default(),
    };
    let findings = crate::metrics::findings(&Default::default(), Some(&leader));
    let services = crate::metrics::services(&leader).into_iter();
    let all = findings.into_keys().chain(services.map(|one| one.labels));
    let mut labelled = 0;
    for labels in all {
        let has_label = labels.contains(&("preview".to_owned(), "true".to_owned()));
        let is_of_preview = labels.iter().any(|(_, value)| value.starts_with("pr_"));
        assert_eq!(has_label, is_of_preview, "{labels:?}");
        labelled += u32::from(has_label);
    }
    assert!(labelled >= 2);
}

#[test]
fn a_preview_writes_to_the_volume_of_another_stack_only_if_it_is_external() {
    let mut cluster = Cluster::new();
    cluster.deploy("shop", ExpiryChange::Renew, |_| {});
    cluster.deploy("old", ExpiryChange::Renew, |_| {});
    cluster.remove_services("old");
    for (source, is_external, read_only, is_allowed) in [
        ("shop_data", false, false, false),
        ("shop_data", true, false, true),
        ("shop_data", false, true, true),
        ("old_data", false, false, false),
        ("new_data", false, false, true),
        ("pr_data", false, false, true),
    ] {
        let changes = cluster.changes("pr", |spec| {
            let mount = &mut spec.task.containers[0].mounts[0];
            (mount.source, mount.read_only) = (source.to_owned(), read_only);
            mount.options.volume.labels.retain(|_, _| !is_external);
        });
        let Some(StackChange::PutService { spec, .. }) = changes.last() else {
            unreachable!();
        };
        let answer = losses::assess(&cluster.world.state, Request::PutInPreview(spec));
        assert_eq!(
            answer.is_ok(),
            is_allowed,
            "{source} {is_external} {read_only}"
        );
    }
}
