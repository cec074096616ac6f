//! Opens the files that releases have stored on a worker with an engine: see `integration-tests/releases/README.md`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

use swarmlet_archive::sealed::{Key, Reader};
use swarmlet_core::model::{Task, TaskState};
use swarmlet_core::state::State;
use swarmlet_proto::blobs::Decoder;
use swarmlet_proto::identity::Identity;
use swarmlet_proto::{durable, v1};
use swarmlet_test_support::recorded;

use crate::files::Vault;
use crate::kept_logs::KeptLogs;
use crate::runtime::volume::read_stamp;
use crate::store::Store;
use crate::worker::fake;

/// The state that the manager had when the worker's files were copied.
fn state(dir: &Path) -> State {
    let key = fs::read_to_string(dir.join("backups/key")).unwrap();
    let file = File::open(dir.join("backups/cluster.backup")).unwrap();
    let mut reader = Reader::open(file, &key.trim().parse::<Key>().unwrap()).unwrap();
    let mut snapshot = Vec::new();
    reader.read_to_end(&mut snapshot).unwrap();
    swarmlet_proto::decode_snapshot(&snapshot).unwrap()
}

#[test]
fn tasks_routes_and_secrets_open() {
    for dir in recorded::objects() {
        let (state, node) = (state(dir.path()), dir.path().join("log/host2"));
        let agent = node.join("agent");
        let kept = Store::open(&agent).unwrap().load();
        let runs_here = |task: &&Task| {
            task.node == kept.tasks[0].node && task.status.state == TaskState::Running
        };
        let parts = |task: &Task| {
            (
                task.id.clone(),
                task.spec.clone(),
                task.ports.clone(),
                task.status.ports.clone(),
            )
        };
        assert_eq!(
            Vec::from_iter(kept.tasks.iter().filter(runs_here).map(parts)),
            Vec::from_iter(state.tasks().filter(runs_here).map(parts))
        );
        assert!(
            kept.tasks
                .iter()
                .filter(runs_here)
                .any(|task| task.spec.has_sidecars())
        );

        let (table, stored) = (kept.table.unwrap(), fs::read(agent.join("table")).unwrap());
        let encoded = prost::Message::encode_to_vec(&v1::EndpointTable::from(&table));
        assert_eq!(encoded, durable::verify(&stored).unwrap());

        let identity = Identity::load(&node.join("certificates")).unwrap().unwrap();
        let (vault, files) = Vault::open(&agent, &identity.key).unwrap();
        assert_eq!(vault.open_table(table).unwrap().https.certificates.len(), 1);
        let contents: BTreeSet<_> = files
            .values()
            .map(|file| str::from_utf8(&file.content.0).unwrap())
            .collect();
        assert_eq!(contents, BTreeSet::from(["not a secret", "version 1"]));
    }
}

#[test]
fn the_record_of_images_and_a_large_directory_open() {
    for dir in recorded::objects() {
        let (state, agent) = (state(dir.path()), dir.path().join("log/host2/agent"));
        let image = state.images().next().unwrap();
        let record: super::record::Record =
            super::record::load(&agent.join("tasks/images")).unwrap();
        let brought = &record[&image.content.id().to_string()];
        assert_eq!(brought.references, BTreeSet::from([image.reference()]));

        let of_image = Vec::from_iter(image.content.blobs());
        let digest = state
            .blobs()
            .map(|blob| blob.digest)
            .find(|it| !of_image.contains(it))
            .unwrap();
        let file = File::open(agent.join("blobs").join(digest.hex())).unwrap();
        let target = tempfile::tempdir().unwrap();
        swarmlet_archive::content::unpack(&mut Decoder::new(file, digest).unwrap(), target.path())
            .unwrap();
        let large = fs::read(target.path().join("content/large")).unwrap();
        assert!(large == vec![b'a'; 1_200_000]);
    }
}

#[test]
fn the_log_of_a_removed_task_opens() {
    for dir in recorded::objects_since(4) {
        let logs = KeptLogs::of(&fake::scope(dir.path().join("log/host2/agent/tasks")));
        let log = logs.list().into_iter().find(|log| log.service == "gone");
        let lines = logs.read(&log.unwrap()).lines;
        assert_eq!(
            Vec::from_iter(lines.iter().map(|line| &line.data[..])),
            [b"last words\n"]
        );
    }
}

#[test]
fn the_stamp_of_a_volume_opens() {
    for dir in recorded::objects_since(4) {
        let state = state(dir.path());
        let node = &state.volume("shop_data").unwrap().node;
        let reported = state.reported_volume(node, "shop_data").unwrap();
        assert!(reported.stamp.is_some());
        assert_eq!(read_stamp(&dir.path().join("stamp/_data")), reported.stamp);
    }
}
