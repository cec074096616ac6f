//! The store of images on a loopback cluster. The process runtime runs no image, so the tests on hosts cover fetching.

use std::fs;
use std::io::{self, Cursor, Read};
use std::path::PathBuf;
use std::sync::Arc;

use swarmlet_core::model::{Digest, ImageContent, ImageVariant, Platform};
use swarmlet_proto::blobs::{self, Offer, PushError, Sent, Source, digest_of};
use swarmlet_proto::transport::unix_channel;
use swarmlet_proto::v1;
use swarmlet_proto::v1::images_client::ImagesClient;
use tokio::runtime::Runtime;
use tonic::transport::Channel;

use crate::cluster::{Cluster, wait_until};

const MIB: usize = 1 << 20;

/// One blob. With `fails_after`, it ends with an error after half of it, once one of these files has a megabyte.
#[derive(Clone)]
struct Content {
    bytes: Vec<u8>,
    fails_after: Vec<PathBuf>,
}

impl Content {
    /// Bytes that do not compress.
    fn noise(seed: u8, length: usize) -> Self {
        let block = |number: u32| digest_of(&[&[seed][..], &number.to_le_bytes()].concat()).0;
        Self {
            bytes: (0..u32::MAX).flat_map(block).take(length).collect(),
            fails_after: Vec::new(),
        }
    }

    fn digest(&self) -> Digest {
        digest_of(&self.bytes)
    }
}

impl Source for Content {
    fn open(&self, _: &Digest) -> io::Result<Box<dyn Read + Send>> {
        if self.fails_after.is_empty() {
            return Ok(Box::new(Cursor::new(self.bytes.clone())));
        }
        let half = Cursor::new(self.bytes[..self.bytes.len() / 2].to_vec());
        Ok(Box::new(half.chain(Failure(self.fails_after.clone()))))
    }
}

struct Failure(Vec<PathBuf>);

impl Read for Failure {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        let is_long = |path: &PathBuf| fs::metadata(path).is_ok_and(|it| it.len() > MIB as u64);
        wait_until("a part arrives", || holds(self.0.iter().any(is_long), ""));
        Err(io::Error::other("the laptop sleeps"))
    }
}

pub(crate) fn holds(condition: bool, otherwise: impl std::fmt::Debug) -> Result<(), String> {
    condition.then_some(()).ok_or(format!("{otherwise:?}"))
}

/// Pushes `shop:VERSION`. Returns the file names of its config, and of the layer of all versions, which needs two parts in a
/// bucket.
pub(crate) fn push(cluster: &Cluster, node: usize, version: u8) -> [String; 2] {
    let parts = [Content::noise(version, 500), Content::noise(0, 9 * MIB)];
    Runtime::new().unwrap().block_on(async {
        let channel = unix_channel(&cluster.socket(node));
        for part in &parts {
            let (digest, bytes) = (part.digest(), part.bytes.len() as u64);
            let (offers, source) = ([Offer { digest, bytes }], Arc::new(part.clone()));
            blobs::send(&channel, &offers, source, |_| {})
                .await
                .unwrap();
        }
        let (name, content) = (format!("shop:{version}"), image(&parts[0], &parts[1]));
        blobs::register(&channel, &name, &content, None)
            .await
            .unwrap();
    });
    parts.map(|part| part.digest().hex())
}

fn image(config: &Content, layer: &Content) -> ImageContent {
    let (os, arch) = ("linux".to_owned(), "amd64".to_owned());
    let variants = vec![ImageVariant {
        platform: Platform { os, arch },
        config: config.digest(),
        layers: vec![layer.digest()],
    }];
    ImageContent { variants }
}

/// Two managers and two workers, and a connection to the manager that follows.
struct Store {
    cluster: Cluster,
    runtime: Runtime,
    channel: Channel,
}

impl Store {
    fn new() -> Self {
        let (cluster, runtime) = (Cluster::new(4), Runtime::new().unwrap());
        cluster.init(0);
        for (node, role) in [(1, "manager"), (2, "worker"), (3, "worker")] {
            cluster.join(node, role);
        }
        wait_until("all nodes are ready", || {
            let nodes = cluster.ok(1, &["node", "ls"]).stdout;
            holds(nodes.matches("Ready").count() == 4, nodes)
        });
        let channel = runtime.block_on(async { unix_channel(&cluster.socket(1)) });
        Self {
            cluster,
            runtime,
            channel,
        }
    }

    fn offer(&self, offer: Offer, content: &Content) -> Result<Sent, PushError> {
        let (offers, source) = ([offer], Arc::new(content.clone()));
        self.runtime
            .block_on(blobs::send(&self.channel, &offers, source, |_| {}))
    }

    fn send(&self, content: &Content) -> Result<Sent, PushError> {
        let (digest, bytes) = (content.digest(), content.bytes.len() as u64);
        self.offer(Offer { digest, bytes }, content)
    }

    fn register(&self, name: &str, config: &Content, layer: &Content) -> Result<String, PushError> {
        let content = image(config, layer);
        let registered = blobs::register(&self.channel, name, &content, None);
        Ok(self.runtime.block_on(registered)?.reference)
    }

    fn remove(&self, name: &str) -> Result<(), String> {
        let (mut client, name) = (ImagesClient::new(self.channel.clone()), name.to_owned());
        let removed = client.remove_image(v1::RemoveImageRequest { name });
        let removed = self.runtime.block_on(removed);
        removed.map(drop).map_err(|it| it.message().to_owned())
    }

    fn file(&self, node: usize, content: &Content) -> PathBuf {
        let dir = self.cluster.data(node).join("agent/blobs");
        dir.join(content.digest().hex())
    }

    fn holders(&self, content: &Content) -> Vec<usize> {
        let has = |node: &usize| self.file(*node, content).exists();
        (0..4).filter(has).collect()
    }

    #[track_caller]
    fn doctor_says(&self, text: &str, expected: bool) {
        wait_until(&format!("doctor says {text:?}: {expected}"), || {
            let said = self.cluster.run(0, &["doctor"]).stdout;
            holds(said.contains(text) == expected, said)
        });
    }
}

#[test]
fn slow_an_image_outlives_interruptions_damage_and_lost_holders() {
    let store = Store::new();
    let [config, old_config] = [1, 2].map(|seed| Content::noise(seed, 500));
    let layer = Content::noise(3, 8 * MIB);
    pushing_refuses_and_continues(&store, &layer);

    let missing = store.register("shop:42", &config, &layer).unwrap_err();
    assert!(missing.to_string().contains("push the image again"));
    store.send(&config).unwrap();
    store.send(&old_config).unwrap();
    let reference = store.register("shop:42", &config, &layer).unwrap();
    store.register("shop:41", &old_config, &layer).unwrap();
    store.remove("shop:41").unwrap();

    let ok = |line: &str| store.cluster.ok(1, &Vec::from_iter(line.split(' ')));
    let created = ok("service create -d --name=web --replicas=0 shop:42");
    assert!(!created.stderr.contains("registry"), "{created:?}");
    let inspected = ok("service inspect web").stdout;
    assert!(inspected.contains(&reference), "{inspected}");
    ok("service update -d --image=shop:42 web");
    assert_eq!(ok("service inspect web").stdout, inspected);
    assert!(store.remove("shop:42").unwrap_err().contains("used by web"));

    let living = copies_return_after_damage_and_a_loss(&store, &layer);

    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("prod.backup").display().to_string();
    ok(&format!("cluster backup --with-images {backup}"));
    for node in living {
        fs::remove_file(store.file(node, &layer)).unwrap();
    }
    store.doctor_says("image shop:42 has lost blob", true);
    let restored = ok(&format!("cluster restore --yes {backup}"));
    assert!(restored.stdout.contains("Sent 1 blob "), "{restored:?}");
    assert!(living.iter().all(|it| store.file(*it, &layer).exists()));
    store.doctor_says("image shop:42", false);

    wait_until("the removed image leaves the disks", || {
        let left = living.map(|node| store.file(node, &old_config).exists());
        holds(left == [false; 3], left)
    });
}

fn pushing_refuses_and_continues(store: &Store, layer: &Content) {
    let (digest, bytes) = (layer.digest(), layer.bytes.len() as u64);
    let huge = Offer {
        digest,
        bytes: 1 << 60,
    };
    let error = store.offer(huge, layer).unwrap_err().to_string();
    assert!(error.starts_with("not enough disk space for"), "{error}");
    let wrong = Offer {
        digest: digest_of(b"other"),
        bytes,
    };
    let error = store.offer(wrong, &Content::noise(9, 100)).unwrap_err();
    assert!(matches!(error, PushError::Source(..)), "{error}");

    let parts = (0..4).map(|node| store.file(node, layer).with_extension("part"));
    let interrupted = Content {
        fails_after: parts.collect(),
        ..layer.clone()
    };
    let error = store.send(&interrupted).unwrap_err().to_string();
    assert!(error.ends_with("the laptop sleeps"), "{error}");
    assert!(store.holders(layer).is_empty());
    let sent = store.send(layer).unwrap();
    assert!(sent.bytes < bytes - MIB as u64 / 2, "{sent:?}");
    assert_eq!((sent.blobs, sent.warnings.len()), (vec![digest], 0));
    assert_eq!(store.holders(layer).len(), 3);
    assert_eq!(store.send(layer).unwrap(), Sent::default());
}

/// Returns the nodes that are left.
fn copies_return_after_damage_and_a_loss(store: &Store, layer: &Content) -> [usize; 3] {
    let lost = *store.holders(layer).last().unwrap();
    assert!(lost >= 2, "both managers and one worker are holders");
    let living = [0, 1, 5 - lost];
    // The leader reads from its own node first.
    let intact = fs::read(store.file(0, layer)).unwrap();
    let mut damaged = intact.clone();
    damaged[5 * MIB] ^= 1;
    fs::write(store.file(0, layer), damaged).unwrap();
    store.cluster.kill_daemon(lost);
    for node in [living[2], 0] {
        wait_until(&format!("node {node} has an intact copy"), || {
            let found = fs::read(store.file(node, layer));
            holds(found.as_ref().is_ok_and(|it| *it == intact), found.is_ok())
        });
    }
    store.doctor_says("image shop:42", false);
    living
}
