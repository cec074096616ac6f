//! Opens the files that released programs have stored (`integration-tests/releases/record-state`). No test here makes a connection, so the
//! certificates in these files may expire.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command as Process;
use std::time::Duration;

use serde_json::{Value, json};
use swarmlet_core::command::Command;
use swarmlet_core::model::Cluster;
use swarmlet_core::state::State;
use swarmlet_manager::raft::{Raft, RaftConfig};
use swarmlet_proto::durable;
use swarmlet_proto::identity::Identity;
use tempfile::TempDir;
use tonic::transport::Channel;

use crate::layout::Layout;

/// Every archive, unpacked.
fn releases() -> Vec<(PathBuf, TempDir)> {
    let archives = fs::read_dir("../integration-tests/releases/state").unwrap();
    let unpack = |archive: PathBuf| {
        let dir = tempfile::tempdir().unwrap();
        let mut tar = Process::new("tar");
        let tar = tar.arg("-xzf").arg(&archive).arg("-C").arg(dir.path());
        assert!(tar.status().unwrap().success());
        (archive, dir)
    };
    let releases: Vec<_> = archives.map(|file| unpack(file.unwrap().path())).collect();
    assert!(releases.len() >= 4);
    releases
}

async fn open(node: &Path) -> Raft {
    let config = RaftConfig {
        expect_log: true,
        ..RaftConfig::new(1, node.join("raft"))
    };
    let dialer = |_| -> Channel { panic!("the only manager connects to no other") };
    Raft::open(config, dialer).await.unwrap()
}

async fn stored_state(node: &Path) -> State {
    let raft = open(node).await;
    let state = State::clone(&raft.state());
    raft.shutdown().await;
    state
}

fn said(dir: &TempDir, file: &str) -> Vec<Value> {
    serde_json::from_slice(&fs::read(dir.path().join(file)).unwrap()).unwrap()
}

/// Checks that everything in `then` is in `now`.
#[track_caller]
fn check_contains(now: &Value, then: &Value, path: &str) {
    let is_nothing = [json!(0), json!(false), json!(""), json!([])].contains(then);
    match then {
        // The model leaves out what is empty, and fills in what was not given.
        Value::Null => {}
        _ if now.is_null() && is_nothing => {}
        // Format 1 showed the times of a health check like this.
        Value::Object(fields) if fields.contains_key("secs") => {
            assert_eq!(
                now.as_u64(),
                then["secs"].as_u64().map(|secs| secs * 1_000_000_000)
            );
        }
        Value::Object(fields) => {
            for (name, value) in fields {
                check_contains(&now[name], value, &format!("{path}.{name}"));
            }
        }
        Value::Array(items) if !items.is_empty() => {
            assert_eq!(now.as_array().map(Vec::len), Some(items.len()), "{path}");
            for (position, item) in items.iter().enumerate() {
                check_contains(&now[position], item, &format!("{path}[{position}]"));
            }
        }
        _ => assert_eq!(now, then, "{path}"),
    }
}

#[test]
fn records_and_certificates_open() {
    for (_, dir) in releases() {
        for (host, raft_id) in [("log/host1", Some(1)), ("log/host2", None)] {
            let layout = Layout::new(dir.path().join(host));
            let path = layout.root().join("node.json");
            // A migration that crashed before its rename.
            fs::write(durable::new_name(&path), "{\"sha256\": \"12").unwrap();
            let record = layout.load().unwrap().unwrap();
            assert_eq!((record.raft_id, record.external), (raft_id, false));
            assert_eq!(record.settings.relay.port(), 2374);
            assert_eq!(record.settings.node_name(), host[4..]);
            assert!(Identity::load(&layout.certificates()).unwrap().is_some());

            layout.save(&record).unwrap();
            let saved: Value = serde_json::from_slice(&fs::read(path).unwrap()).unwrap();
            assert_eq!(saved["node"]["format"], swarmlet_proto::format::CURRENT);
            assert_eq!(layout.load().unwrap(), Some(record));
        }
    }
}

#[tokio::test]
async fn the_log_gives_what_the_release_showed() {
    for (archive, dir) in releases() {
        let state = stored_state(&dir.path().join("log/host1")).await;
        let services = said(&dir, "services.json");
        assert_eq!(state.services().count(), services.len());
        // Earlier releases showed the default order of a rollback, and not the one that applies.
        let mut earlier = (1..4).map(|format| format!("format-{format}.tar.gz"));
        let shows_orders = !earlier.any(|name| archive.ends_with(name));
        for then in services {
            let mut service = state
                .service_named(then["Spec"]["Name"].as_str().unwrap())
                .unwrap()
                .clone();
            let path = format!("{}: {}", archive.display(), service.spec.name);
            if shows_orders {
                service.spec = service.spec_with_orders();
            }
            service.spec = service.spec.in_effect();
            service.previous_spec = service.previous_spec.map(|spec| Box::new(spec.in_effect()));
            check_contains(&json!(service), &then, &path);
        }
        for mut then in said(&dir, "nodes.json") {
            // The command line derives these.
            then["ManagerStatus"].take();
            then["Eligible"].take();
            let node = state.nodes().find(|node| then["ID"] == node.id.as_str());
            check_contains(&json!(node), &then, &archive.display().to_string());
        }
        let tasks = fs::read_to_string(dir.path().join("tasks.json")).unwrap();
        assert_eq!(state.tasks().count(), tasks.lines().count());
    }
}

/// The snapshot is the state as the release itself has computed it from the same log.
#[tokio::test]
async fn the_log_and_the_snapshot_agree() {
    for (_, dir) in releases() {
        let applied = stored_state(&dir.path().join("log/host1")).await;
        let loaded = stored_state(&dir.path().join("snapshot/host1")).await;
        assert!(applied.tasks().count() > 10);
        assert_eq!(
            Vec::from_iter(applied.services()),
            Vec::from_iter(loaded.services())
        );
        for task in applied.tasks() {
            assert_eq!(Some(task), loaded.task(&task.id));
        }
        assert_eq!(
            Vec::from_iter(applied.files()),
            Vec::from_iter(loaded.files())
        );
    }
}

#[tokio::test]
async fn the_first_new_entry_migrates_the_state_and_replaces_no_task() {
    for (_, dir) in releases() {
        for host in ["log/host1", "snapshot/host1"] {
            let node = dir.path().join(host);
            let raft = open(&node).await;
            let before = raft.state();
            let now = before.tasks().map(|task| task.status.at).max().unwrap();
            let commands = vec![Command::RaiseSchema { schema: 1 }];
            let written = async {
                while raft.propose(commands.clone()).await.is_err() {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            };
            tokio::time::timeout(Duration::from_secs(60), written)
                .await
                .unwrap();
            let after = raft.state();
            raft.shutdown().await;
            drop(raft);

            assert!(after.cluster().unwrap().schema > Cluster::FORMAT_1);
            assert!(before.tasks().eq(after.tasks()));
            let decisions = swarmlet_core::orchestrator::reconcile(&after, now, 1);
            assert!(decisions.is_empty(), "{decisions:?}");
            assert_eq!(stored_state(&node).await, *after);
        }
    }
}
