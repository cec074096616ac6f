//! Opens the logs, snapshots, backups and images that releases have stored: see `integration-tests/releases/README.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use openraft::EntryPayload;
use prost::Message;
use swarmlet_archive::sealed::{Key, Kind, Reader};
use swarmlet_core::command::{Command, Proposal};
use swarmlet_core::model::{Cluster, Digest, Forward, LbPolicy, Service, StoredImage, Version};
use swarmlet_core::round::{Heard, Rounds};
use swarmlet_core::state::State;
use swarmlet_core::{apply, schema};
use swarmlet_proto::blobs::{Decoder, digest_of};
use swarmlet_proto::{encode_comparable, encode_snapshot, v1};
use swarmlet_test_support::recorded;

use crate::raft::{machine, state_hash, storage};
use crate::{Backup, BackupSource};

/// The commands that no recorded log has. A new one is listed here until `record-objects` has recorded its release.
const NOT_RECORDED: &[&str] = &[
    // No program proposes it.
    "KeepTask",
    // No release has these yet.
    "NameVolume",
    "ReleaseHostPath",
    "RepeatSteps",
    "EndRepeat",
    // These need managers of two versions.
    "RaiseSchema",
    "RetireFile",
    // These need EC2.
    "ScaleHosts",
    "SetInstance",
    "SetNotice",
];

/// What a manager's files lead to.
#[derive(Default)]
struct History {
    /// The state after each entry.
    states: BTreeMap<u64, State>,
    /// The names of the commands that were accepted.
    commands: BTreeSet<String>,
}

fn replay(node: &Path) -> History {
    let record = fs::read(node.join("node.json")).unwrap();
    let record: serde_json::Value = serde_json::from_slice(&record).unwrap();
    let dir = node.join("raft");
    let files = storage::reopen(&dir, record["node"]["raft_id"].as_u64().unwrap()).unwrap();
    let (mut state, last) = files.stored.map_or_else(Default::default, |stored| {
        (
            machine::decode(&stored.state).unwrap(),
            stored.meta.last_log_id,
        )
    });
    let mut history = History::default();
    for entry in files.store.entries_after(&dir, last).unwrap() {
        let EntryPayload::Normal(payload) = &entry.payload else {
            continue;
        };
        let (proposal, outcome) =
            machine::apply_payload(&mut state, entry.log_id, payload).unwrap();
        let results = proposal.commands.iter().zip(outcome.results);
        for (command, _) in results.filter(|(_, result)| result.is_ok()) {
            history.commands.insert(first_word(&format!("{command:?}")));
        }
        history.states.insert(entry.log_id.index, state.clone());
    }
    history
}

/// The managers of an archive. Each has a list of hashes, which is named after the first part of its path.
fn managers(dir: &Path) -> Vec<PathBuf> {
    let all = [("log/host1", 3), ("restored/host3", 3), ("forced/host1", 4)];
    let present = all
        .iter()
        .filter(|(_, since)| recorded::format(dir) >= *since);
    present.map(|(path, _)| dir.join(path)).collect()
}

fn first_word(text: &str) -> String {
    text.chars().take_while(char::is_ascii_alphabetic).collect()
}

fn key(dir: &Path) -> String {
    let text = fs::read_to_string(dir.join("backups/key")).unwrap();
    text.trim().to_owned()
}

fn unseal(dir: &Path, name: &str, kind: Kind) -> Vec<u8> {
    let file = File::open(dir.join("backups").join(name)).unwrap();
    let mut reader = Reader::open(file, &key(dir).parse::<Key>().unwrap()).unwrap();
    assert_eq!(reader.header().kind, kind);
    let mut content = Vec::new();
    reader.read_to_end(&mut content).unwrap();
    content
}

fn saved_state(dir: &Path) -> State {
    machine::decode(&unseal(dir, "cluster.backup", Kind::Cluster)).unwrap()
}

#[tokio::test]
async fn a_later_key_opens_the_backup_of_a_release_and_stays_in_use() {
    for dir in recorded::objects() {
        let first = key(dir.path()).parse().unwrap();
        let later = Key::generate().succeeding(&first).to_text();
        let sealed = fs::read(dir.path().join("backups/cluster.backup")).unwrap();
        let backup = Backup::open(BackupSource::Sealed(sealed), &later).await;
        let in_use = crate::cluster_backup::key(&backup.unwrap().state).unwrap();
        assert_eq!(in_use.to_text(), later);
    }
}

/// Managers of both versions compare these hashes during an upgrade.
#[test]
fn each_step_leads_to_the_state_that_the_release_computed() {
    for dir in recorded::objects() {
        for manager in managers(dir.path()) {
            let (path, history) = (manager.parent().unwrap(), replay(&manager));
            let hashes = fs::read_to_string(path.with_extension("hashes")).unwrap();
            assert!(!hashes.is_empty());
            for line in hashes.lines() {
                let (index, hash) = line.split_once(' ').unwrap();
                let state = &history.states[&index.parse::<u64>().unwrap()];
                assert_eq!(
                    Digest(state_hash(state)).hex(),
                    hash,
                    "{path:?}: entry {index}"
                );
            }
        }
    }
}

#[test]
fn the_logs_have_every_command() {
    let source = include_str!("../../../../core/src/command.rs");
    let (_, variants) = source.split_once("pub enum Command {").unwrap();
    let lines = variants.lines().take_while(|line| *line != "}");
    let names = lines
        .filter_map(|line| line.strip_prefix("    "))
        .map(first_word);
    let mut missing: BTreeSet<_> = names.filter(|name| !name.is_empty()).collect();
    for dir in recorded::objects() {
        for manager in managers(dir.path()) {
            missing = &missing - &replay(&manager).commands;
        }
    }
    assert_eq!(
        missing,
        NOT_RECORDED.iter().map(|&it| it.to_owned()).collect()
    );
}

#[test]
fn the_backups_have_every_kind_of_object() {
    let mut all = v1::Snapshot::default();
    for dir in recorded::objects() {
        all.merge(&encode_snapshot(&saved_state(dir.path()))[..])
            .unwrap();
    }
    // The pattern names every field, so a new kind of object does not compile until it is added here. Ignore it like
    // `version` until `record-objects` has recorded its release.
    macro_rules! check {
        ($($kind:ident)+) => {
            let v1::Snapshot { version: _, time_ms: _, $($kind),+ } = all;
            $(assert!(!$kind.as_slice().is_empty(), "no {}", stringify!($kind));)+
        };
    }
    check!(
        cluster leader nodes networks files images blobs volumes node_volumes operations services tasks specs
        notifier backup_schedule acme_account certificates deployments staged stacks
    );
}

#[test]
fn every_kind_of_service_is_recorded() {
    for dir in recorded::objects() {
        let state = saved_state(dir.path());
        // The service of a step or of `swarmlet run` is removed when it has ended.
        let history = replay(&dir.path().join("log/host1"));
        let mut earlier = history.states.values().flat_map(State::services);
        assert!(earlier.any(|it| it.spec.one_off.is_some()));
        let has = |test: fn(&Service) -> bool| state.services().any(test);
        assert!(has(|it| it.spec.task.has_sidecars()));
        assert!(has(|it| !it.spec.pre_start.is_empty()));
        assert!(has(|it| it.spec.triggers.schedule.is_some()));
        assert!(has(|it| it.spec.autoscale.is_some()));
        assert!(has(|it| !it.spec.task.blobs().is_empty()));
        assert!(has(|it| it
            .spec
            .ports
            .iter()
            .any(|port| port.options.route.is_some())));
        assert!(has(|it| it
            .update_status
            .iter()
            .any(|update| update.release.is_some())));
    }
}

#[test]
fn the_fields_of_schema_3_are_recorded() {
    for dir in recorded::objects_since(4) {
        let state = saved_state(dir.path());
        let cluster = state.cluster().unwrap();
        assert!(cluster.backup_key.is_some() && cluster.removals > 0);
        assert!(cluster.spec.shrink_after.is_some());
        assert!(state.notifier().unwrap().ping.is_some());
        let schedule = state.backup_schedule().unwrap();
        assert!(schedule.at.is_some() && schedule.verifies);
        assert!(state.volumes().any(|it| it.last_backup.is_some()));
        assert!(state.networks().any(|it| it.spec.forward == Forward::Auto));
        let mut messages = state.deployments().map(|it| &it.provenance.message);
        assert!(messages.any(|it| it == "the second version"));
        assert!(state.services().any(|it| it.gate.is_some()));

        let web = &state.service_named("shop_web").unwrap().spec;
        assert_eq!(web.lb.policy(), LbPolicy::Cookie);
        let routes = web.ports.iter().flat_map(|it| &it.options.route);
        assert_eq!(
            Vec::from_iter(routes.flat_map(|it| it.options.keys())),
            ["allow", "basic-auth", "redirect-to", "response-timeout"]
        );
    }
}

#[test]
fn the_fields_of_schema_4_are_recorded() {
    for dir in recorded::objects_since(5) {
        let state = saved_state(dir.path());
        assert!(state.backup_schedule().unwrap().observed.is_some());
        let failing = state.service_named("failing").unwrap();
        assert!(failing.failed_requests.outage.is_some());
        let spec = &failing.spec;
        assert!(spec.lb.prefer_zone() && !spec.lb.outlier_detection());
        assert!(!spec.release.fail_on_5xx());
        let mut updates = state.services().flat_map(|service| &service.update_status);
        assert!(updates.any(|update| !update.kept_ports.is_empty()));
    }
}

#[test]
fn the_fields_of_schema_5_are_recorded() {
    for dir in recorded::objects_since(6) {
        let state = saved_state(dir.path());
        assert!(state.cluster().unwrap().spec.metrics_allow.is_some());
        let members = state.service_named("members").unwrap();
        assert!(members.spec.has_primary());
        let primary = state.task(members.primary.task.as_ref().unwrap()).unwrap();
        assert!(primary.primary_claim().is_some());
        assert_eq!(primary.service_labels["team"], "a");
        let history = replay(&dir.path().join("log/host1"));
        let mut earlier = history.states.values().flat_map(State::services);
        assert!(earlier.any(|service| service.is_retained));
    }
}

#[test]
fn the_fields_of_schema_6_are_recorded() {
    for dir in recorded::objects_since(7) {
        let state = saved_state(dir.path());
        let preview = state
            .stacks()
            .find(|stack| stack.name == "preview")
            .unwrap();
        assert!(preview.expiry.is_some() && !preview.volumes.is_empty());
        let mut builds = state.images().flat_map(|image| &image.built_by);
        assert!(builds.any(|build| build.is_preview));
        assert!(state.volumes().any(|volume| volume.filled_at.is_some()));
        assert_eq!(state.service_named("crashed").unwrap().restarts.total, 1);
    }
}

#[tokio::test]
async fn a_backup_of_the_cluster_opens_whole() {
    for dir in recorded::objects() {
        let dir = dir.path();
        let history = replay(&dir.join("log/host1"));
        let sealed = fs::read(dir.join("backups/cluster.backup")).unwrap();
        let (_, running) = history.states.last_key_value().unwrap();
        let backup = Backup::open_own(BackupSource::Sealed(sealed), running)
            .await
            .unwrap();
        assert_eq!(backup.state, history.states[&backup.state.version().0]);
        assert_eq!(
            encode_comparable(&backup.state),
            unseal(dir, "cluster.backup", Kind::Cluster)
        );

        let sets = dir.join("backups/sets").to_str().unwrap().parse().unwrap();
        // The set is older than the replacement of the key. A later key would become part of its state.
        let key = key(dir);
        let set = Backup::open(BackupSource::Stored(sets), key.rsplit(',').next().unwrap())
            .await
            .unwrap();
        assert_eq!(set.state, history.states[&set.state.version().0]);
        let volumes = set.returning_volumes().into_iter().map(|(name, _)| name);
        let expected: &[&str] = match recorded::format(dir) {
            3 => &["shop_data"],
            _ => &["shop_data", "shop_notes"],
        };
        assert_eq!(Vec::from_iter(volumes), expected);
        assert_eq!(Vec::from_iter(set.manual.keys()), ["shop_rows"]);
    }
}

#[test]
fn stored_images_open_on_nodes_and_in_backups() {
    for dir in recorded::objects() {
        let (dir, state) = (dir.path(), saved_state(dir.path()));
        let saved =
            |name: &str| unseal(dir, &format!("cluster.backup.images/{name}"), Kind::Images);
        let index = v1::ImageList::decode(&saved("index")[..]).unwrap();
        let images = index.images.into_iter().map(|listed| listed.image.unwrap());
        let images = images.map(|image| StoredImage::try_from(image).unwrap());
        assert_eq!(
            Vec::from_iter(images),
            Vec::from_iter(state.images().cloned())
        );
        assert_eq!(
            state.blobs().count(),
            3,
            "a config, a layer and a directory"
        );
        for digest in state.blobs().map(|blob| blob.digest) {
            let file = File::open(dir.join("log/host2/agent/blobs").join(digest.hex())).unwrap();
            let mut content = Vec::new();
            Decoder::new(file, digest)
                .unwrap()
                .read_to_end(&mut content)
                .unwrap();
            assert_eq!(
                [digest_of(&content), digest_of(&saved(&digest.hex()))],
                [digest; 2]
            );
        }
    }
}

#[test]
fn an_upgrade_replaces_no_task_and_runs_no_step_or_job() {
    for dir in recorded::objects() {
        let before = saved_state(dir.path());
        let (mut state, now) = (before.clone(), before.time());
        let commit = |state: &mut State, command: Command| {
            let index = Version(state.version().0 + 1);
            apply::apply(state, index, &Proposal::new(now, vec![command]))
                .remove(0)
                .unwrap();
            check_idle(state);
        };
        check_idle(&state);
        for node in before.nodes() {
            let mut description = node.description.clone();
            description.schema = Cluster::SCHEMA;
            let command = schema::describe(&state, schema::FEATURES, node, &description);
            commit(&mut state, command);
        }
        let raise = schema::advance(&state).expect("the schema is raised after a release");
        commit(&mut state, raise);
        assert!(before.tasks().eq(state.tasks()) && before.services().eq(state.services()));
    }
}

/// A leader that has led for a while decides nothing, except about the schema and the nodes that it has not heard.
#[track_caller]
fn check_idle(state: &State) {
    let heard = Heard {
        leader_for: Duration::from_secs(60),
        ..Heard::default()
    };
    let mut decisions = Rounds::default().decide(state, heard, state.time(), 1);
    decisions.retain(|one| match &one.command {
        Command::ReportProblems { .. } | Command::RaiseSchema { .. } => false,
        // An open canary is recorded again, with the wording and the counters of this version.
        Command::StepRelease(step) => {
            let release = state.service(&step.service).unwrap().release().unwrap();
            (step.phase, step.percent, step.is_warm)
                != (release.phase, release.percent, release.is_warm)
        }
        // A task that has waited continues to wait, with the wording of this version.
        Command::ExplainTask { id, .. } => state.task(id).unwrap().status.error.is_none(),
        _ => true,
    });
    assert!(decisions.is_empty(), "{decisions:?}");
}
