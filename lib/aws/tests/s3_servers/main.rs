//! The store against S3 servers that others have written, on loopback. `install-prerequisites long` installs them.

// Everything here is test code, but the lint knows it in `#[test]` functions only.
#![allow(clippy::unwrap_used)]

use std::io::{BufRead, BufReader};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use swarmlet_aws::store::{Store, StoreError};
use swarmlet_core::backup_sets::{Item, set_location};
use swarmlet_core::model::{ClusterId, Location, Timestamp};

const PYTHON: &str = "/var/cache/swarmlet-tests/moto/bin/python";
const WEED: &str = "/var/cache/swarmlet-tests/seaweedfs/bin/weed";
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/s3_servers/buckets.py");

const IDENTITIES: &str = r#"{"identities": [{"name": "test", "actions": ["Admin", "Read", "Write", "List"],
    "credentials": [{"accessKey": "key", "secretKey": "secret"}]}]}"#;

/// Killed when dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test]
async fn moto_accepts_the_signatures_and_the_documented_policy() {
    let [port] = free_ports();
    let url = format!("http://127.0.0.1:{port}");
    let (_moto, store) = prepare("moto", &url);
    exercise(&store).await;
    let refused = Store::at(&url, "key", "wrong").list(&at("s3://shop")).await;
    assert!(refused.is_err(), "moto checks no credentials");
}

#[tokio::test]
async fn seaweedfs_stores_lists_and_removes_sets() {
    assert!(
        Path::new(WEED).exists(),
        "{WEED} is missing: run integration-tests/install-prerequisites long"
    );
    let directory = tempfile::tempdir().unwrap();
    let (_weed, url) = start_seaweedfs(directory.path());
    let (_script, store) = prepare("seaweedfs", &url);
    exercise(&store).await;
    let refused = Store::at(&url, "key", "wrong").list(&at("s3://shop")).await;
    let text = refused.unwrap_err().to_string();
    assert!(text.contains("check AWS_ACCESS_KEY_ID"), "{text}");

    // More than one page.
    let many = at("s3://shop/many");
    for number in 0..1005 {
        write(&store, &many.join(&format!("{number:04} +")), b"").await;
    }
    let names = store
        .list(&many)
        .await
        .unwrap()
        .into_iter()
        .map(|entry| entry.name);
    assert!(names.eq((0..1005).map(|number| format!("{number:04} +"))));

    // The sets on both sides of a large archive of WAL.
    for number in 0..1005 {
        write(
            &store,
            &at(&format!("s3://shop/prod/wal/c/data/{number}")),
            b"",
        )
        .await;
    }
    for cluster in ["a", "wal1"] {
        write(
            &store,
            &at(&format!(
                "s3://shop/prod/{cluster}/20261226T031500Z/scheduled"
            )),
            b"",
        )
        .await;
    }
    assert_eq!(store.sets(&at("s3://shop/prod")).await.unwrap().len(), 2);
}

async fn exercise(store: &Store) {
    let prefix = at("s3://shop/a b+ü");
    let set = set_location(&prefix, &ClusterId::from_random(1), Timestamp(0));
    let volume = Item::Volume("data".to_owned());
    store.check(&set.join("probe")).await.unwrap();
    // Three parts.
    let large = Vec::from_iter(0..251_u8).repeat(280_000);
    for (item, content) in [
        (&Item::Marker, &large[..0]),
        (&volume, &large[..]),
        (&Item::Cluster, &large[..100]),
    ] {
        let location = set.join(&item.name());
        store.check(&location).await.unwrap();
        write(store, &location, content).await;
        let listed = store.sets(&prefix).await.unwrap().pop().unwrap();
        assert_eq!(
            (&listed.location, listed.items[item]),
            (&set, content.len() as u64)
        );
        let (mut download, mut read) = (store.get(&location).await.unwrap(), Vec::new());
        while let Some(bytes) = download.next().await.unwrap() {
            read.extend_from_slice(&bytes);
        }
        assert!(read == content, "{item:?}: {} bytes", read.len());
    }

    let mut abandoned = store.put(&set.join("abandoned")).await.unwrap();
    abandoned.write(&large).await.unwrap();
    let sets = store.sets(&prefix).await.unwrap();
    assert_eq!(sets[0].items[&volume], large.len() as u64);
    store.delete_set(&sets[0]).await.unwrap();
    assert!(
        abandoned.finish().await.is_err(),
        "the upload was not aborted"
    );
    assert_eq!(store.list(&prefix).await.unwrap(), []);

    let missing = store.get(&set.join("cluster.backup")).await.map(drop);
    assert!(
        matches!(missing, Err(StoreError::Missing(_))),
        "{missing:?}"
    );
    let text = store.list(&at("s3://other")).await.unwrap_err().to_string();
    assert!(text.contains("bucket other does not exist"), "{text}");
}

async fn write(store: &Store, location: &Location, content: &[u8]) {
    let mut upload = store.put(location).await.unwrap();
    upload.write(content).await.unwrap();
    upload.finish().await.unwrap();
}

fn at(text: &str) -> Location {
    text.parse().unwrap()
}

fn free_ports<const N: usize>() -> [u16; N] {
    let listeners = [(); N].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    listeners.map(|listener| listener.local_addr().unwrap().port())
}

fn prepare(kind: &str, url: &str) -> (Process, Store) {
    let mut command = Command::new(PYTHON);
    command
        .args([SCRIPT, kind, url])
        .env_clear()
        .stdout(Stdio::piped());
    let started = command.spawn();
    let mut script = Process(
        started.expect("moto is missing: run integration-tests/install-prerequisites long"),
    );
    let mut line = String::new();
    BufReader::new(script.0.stdout.as_mut().unwrap())
        .read_line(&mut line)
        .unwrap();
    let (key, secret) = line.trim().split_once(' ').expect("the script has failed");
    (script, Store::at(url, key, secret))
}

fn start_seaweedfs(directory: &Path) -> (Process, String) {
    std::fs::write(directory.join("s3.json"), IDENTITIES).unwrap();
    let mut command = Command::new(WEED);
    command
        .current_dir(directory)
        .env_clear()
        .stderr(Stdio::null());
    command.args([
        "server",
        "-ip=127.0.0.1",
        "-ip.bind=127.0.0.1",
        "-master.telemetry=false",
        "-master.peers=none",
    ]);
    command.args([
        "-master.volumeSizeLimitMB=256",
        "-volume.max=16",
        "-volume.minFreeSpace=0",
    ]);
    command.args(["-s3", "-s3.config=s3.json", "-s3.port.iceberg=0"]);
    let path = directory.display();
    command.args([
        format!("-dir={path}"),
        format!("-filer.localSocket={path}/f"),
        format!("-s3.localSocket={path}/s"),
    ]);
    let ports: [u16; 8] = free_ports();
    for (server, pair) in ["s3", "master", "volume", "filer"]
        .iter()
        .zip(ports.chunks(2))
    {
        command.arg(format!("-{server}.port={}", pair[0]));
        command.arg(format!("-{server}.port.grpc={}", pair[1]));
    }
    let weed = Process(command.spawn().unwrap());
    let started = Instant::now();
    while TcpStream::connect(("127.0.0.1", ports[0])).is_err() {
        assert!(
            started.elapsed() < Duration::from_secs(120),
            "{command:?} does not listen"
        );
        std::thread::sleep(Duration::from_millis(100));
    }
    (weed, format!("http://127.0.0.1:{}", ports[0]))
}
