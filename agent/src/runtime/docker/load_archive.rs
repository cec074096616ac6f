//! The tar stream for the engine's `load`, made while it is sent.
//!
//! The classic store reads `manifest.json`, and does not open the file of a layer that it has. The containerd store
//! accepts a missing file only in an OCI layout, whose manifest has the length of each layer.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Read, Write};

use bytes::Bytes;
use futures_util::Stream;
use serde_json::{Value, json};
use swarmlet_core::model::{Digest, ImageVariant};
use swarmlet_proto::blobs::digest_of;
use tar::{Builder, EntryType, Header};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;

use crate::blobs::LocalBlob;

/// The stream has at most a few parts of this size in memory.
const PART_BYTES: usize = 256 << 10;

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar";

pub(super) struct Archive {
    tag: String,
    variant: ImageVariant,
    blobs: BTreeMap<Digest, LocalBlob>,
    /// The lengths of the image's blobs, including known ones that are left out.
    sizes: BTreeMap<String, u64>,
    /// The small files, by their names.
    files: Vec<(String, String)>,
    /// The digest of the OCI manifest.
    manifest: Option<Digest>,
}

/// Tells whether a blob has ended the stream.
pub(super) struct Writer(oneshot::Receiver<io::Error>);

impl Writer {
    pub(super) fn failure(mut self) -> Option<io::Error> {
        self.0.try_recv().ok()
    }
}

impl Archive {
    /// `blobs` are the config and the layers to send. `known` has lengths of other layers.
    pub(super) fn new(
        tag: &str,
        variant: &ImageVariant,
        blobs: BTreeMap<Digest, LocalBlob>,
        known: &BTreeMap<String, u64>,
    ) -> Self {
        let all = variant.layers.iter().chain([&variant.config]);
        let sizes = all.filter_map(|digest| {
            let (name, sent) = (digest.to_string(), blobs.get(digest).map(|it| it.bytes));
            let size = sent.or(known.get(&name).copied())?;
            Some((name, size))
        });
        let sizes = sizes.collect();
        let layers: Vec<String> = variant.layers.iter().map(path).collect();
        let list = json!([{"Config": path(&variant.config), "RepoTags": [tag], "Layers": layers}]);
        Self {
            tag: tag.to_owned(),
            variant: variant.clone(),
            blobs,
            sizes,
            files: vec![("manifest.json".to_owned(), list.to_string())],
            manifest: None,
        }
    }

    pub(super) fn with_oci_layout(mut self) -> Self {
        let describe = |kind: &str, digest: &Digest| {
            let digest = digest.to_string();
            json!({"mediaType": kind, "size": self.sizes.get(&digest), "digest": digest})
        };
        let layers = self.variant.layers.iter();
        let layers: Vec<Value> = layers.map(|layer| describe(LAYER, layer)).collect();
        let config = describe(CONFIG, &self.variant.config);
        let manifest =
            json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": layers});
        let manifest = manifest.to_string();
        let digest = digest_of(manifest.as_bytes());
        let entry = json!({
            "mediaType": MANIFEST, "digest": digest.to_string(), "size": manifest.len(),
            "annotations": {"io.containerd.image.name": self.tag},
        });
        let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [entry]});
        let layout = json!({"imageLayoutVersion": "1.0.0"});
        self.files.extend([
            (path(&digest), manifest),
            ("index.json".to_owned(), index.to_string()),
            ("oci-layout".to_owned(), layout.to_string()),
        ]);
        self.manifest = Some(digest);
        self
    }

    /// The identifiers that the image may get: that of its config, or that of its manifest.
    pub(super) fn ids(&self) -> Vec<String> {
        let ids = self.manifest.iter().chain([&self.variant.config]);
        ids.map(Digest::to_string).collect()
    }

    pub(super) fn sizes(&self) -> BTreeMap<String, u64> {
        self.sizes.clone()
    }

    /// The length of the blobs that are sent.
    pub(super) fn bytes(&self) -> u64 {
        self.blobs.values().map(|blob| blob.bytes).sum()
    }

    /// Starts a thread that writes the stream. It ends when the stream is dropped.
    pub(super) fn stream(self) -> (impl Stream<Item = io::Result<Bytes>> + Send, Writer) {
        let (parts, body) = mpsc::channel(2);
        let (failure, writer) = oneshot::channel();
        tokio::task::spawn_blocking(move || {
            let output = BufWriter::with_capacity(PART_BYTES, Parts(parts.clone()));
            if let Err(error) = self.write(output)
                && !parts.is_closed()
            {
                let copy = io::Error::other(error.to_string());
                // Neither is needed if the load has ended already.
                let _ = failure.send(error);
                let _ = parts.blocking_send(Err(copy));
            }
        });
        (ReceiverStream::new(body), Writer(writer))
    }

    /// The lists come last, so that a stream that ends early has no image.
    fn write(self, output: impl Write) -> io::Result<()> {
        let mut builder = Builder::new(output);
        let mut add = |name: &str, size: u64, content: &mut dyn Read| {
            let mut header = Header::new_gnu();
            header.set_entry_type(EntryType::Regular);
            header.set_mode(0o644);
            header.set_uid(0);
            header.set_gid(0);
            header.set_size(size);
            builder.append_data(&mut header, name, content)
        };
        for (digest, blob) in self.blobs {
            let size = blob.bytes;
            add(&path(&digest), size, &mut blob.reader()?)?;
        }
        for (name, content) in &self.files {
            add(name, content.len() as u64, &mut content.as_bytes())?;
        }
        builder.into_inner()?.flush()
    }
}

fn path(digest: &Digest) -> String {
    format!("blobs/sha256/{}", digest.hex())
}

struct Parts(mpsc::Sender<io::Result<Bytes>>);

impl Write for Parts {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(data)));
        sent.map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
