//! Reads images from the output of `docker save`.
//!
//! | engine | files | layers |
//! |---|---|---|
//! | before Docker 25 | `manifest.json`, `ID.json`, `ID/layer.tar` | not compressed; a repeated layer is a link |
//! | later, with the classic store | `manifest.json`, `index.json`, `blobs/sha256/*` | not compressed, and named by their diff IDs |
//! | with the containerd store | the same; only `index.json` names all platforms | as pulled or built, and missing if the engine has discarded them |
//!
//! The files that describe an archive come last. So [`Saved::append`] first copies the stream into a file, without the
//! layers that the caller does not need and knows by name. Only the layers that the caller then asks for are
//! decompressed. Memory does not depend on the size of an image. From Docker 28, the containerd store is read in [`parts`].

mod parts;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use flate2::bufread::MultiGzDecoder;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use swarmlet_core::model::{Digest, ImageVariant, Platform};
use swarmlet_proto::blobs::digest_of;
use tar::EntryType;

/// Registries refuse manifests of more than 4 MiB. Configurations are smaller.
const MAX_JSON_BYTES: u64 = 4 << 20;

/// An image has at most 127 layers for each platform, with up to four files for each.
const MAX_FILES: usize = 20_000;

const BUFFER_BYTES: usize = 256 << 10;

/// The containerd store downloads a layer again only if nothing keeps its unpacked files.
const REMEDY: &str = "remove all images with the same base image from Docker, including swarmlet.local/*; run `docker \
    builder prune`; then pull or build the image again";

/// Why an image cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    /// The archive contradicts its format or its digests.
    #[error("Docker's archive of the image is damaged: {0}")]
    Damaged(String),
    /// The archive names this layer, and lacks its data.
    #[error("Docker did not export layer {0}: {REMEDY}")]
    Missing(Digest),
    /// The containerd store leaves out all blobs of an image if it lacks one.
    #[error("Docker did not export the data of the image: {REMEDY}")]
    Hollow,
    /// A temporary file cannot be written.
    #[error(
        "cannot write a temporary file: {0}: free some space, or set TMPDIR to another directory"
    )]
    Spool(io::Error),
}

/// The output of `docker save`, in a temporary file.
#[derive(Debug)]
pub(crate) struct Saved {
    spool: Arc<File>,
    files: BTreeMap<String, Entry>,
    /// The path of the index or the manifest at which the OCI layout starts.
    root: String,
    /// The layers that can be fetched later, by their paths.
    unread: BTreeMap<String, Descriptor>,
}

#[derive(Debug)]
enum Entry {
    Data { offset: u64, bytes: u64 },
    Link(String),
}

/// An image for one platform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Image {
    /// The bytes of its configuration, whose digest identifies it.
    pub(crate) config: Vec<u8>,
    pub(crate) platform: Platform,
    /// The lowest layer comes first.
    pub(crate) layers: Vec<Layer>,
}

/// A layer of an [`Image`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Layer {
    /// The digest of the uncompressed data.
    pub(crate) diff_id: Digest,
    path: String,
}

/// An entry of `manifest.json`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    config: String,
    layers: Option<Vec<String>>,
}

/// An index or a manifest of the OCI layout.
#[derive(Deserialize)]
struct Manifest {
    manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
}

/// A reference to a blob.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Descriptor {
    pub(crate) digest: String,
    #[serde(default)]
    pub(crate) size: u64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Config {
    os: String,
    architecture: String,
    rootfs: RootFs,
}

#[derive(Default, Deserialize)]
struct RootFs {
    diff_ids: Option<Vec<String>>,
}

impl Image {
    pub(crate) fn variant(&self) -> ImageVariant {
        ImageVariant {
            platform: self.platform.clone(),
            config: digest_of(&self.config),
            layers: self.layers.iter().map(|layer| layer.diff_id).collect(),
        }
    }
}

impl Descriptor {
    pub(crate) fn path(&self) -> String {
        format!("blobs/{}", self.digest.replacen(':', "/", 1))
    }
}

impl Saved {
    /// `spool` is an empty file.
    pub(crate) fn new(spool: File) -> Self {
        Self {
            spool: Arc::new(spool),
            files: BTreeMap::new(),
            root: "index.json".to_owned(),
            unread: BTreeMap::new(),
        }
    }

    /// Copies the files of an archive. `skip` says which paths to leave out.
    pub(crate) fn append(
        &mut self,
        from: impl Read,
        skip: impl Fn(&str) -> bool,
    ) -> Result<(), ImageError> {
        let mut archive = tar::Archive::new(BufReader::with_capacity(BUFFER_BYTES, from));
        let mut writer = BufWriter::with_capacity(BUFFER_BYTES, &*self.spool);
        let mut offset = self.spool.metadata().map_err(ImageError::Spool)?.len();
        for entry in archive.entries().map_err(damaged)? {
            let mut entry = entry.map_err(damaged)?;
            let path = resolved("", &String::from_utf8_lossy(&entry.path_bytes()));
            let (kind, bytes) = (entry.header().entry_type(), entry.size());
            let found = match kind {
                EntryType::Regular if !skip(&path) => {
                    if copy(&mut entry, &mut writer)? != bytes {
                        return Err(damaged(format_args!("it ends within {path}")));
                    }
                    offset += bytes;
                    let offset = offset - bytes;
                    Entry::Data { offset, bytes }
                }
                EntryType::Symlink | EntryType::Link => {
                    let target = entry.link_name_bytes().unwrap_or_default();
                    let directory = path.rsplit_once('/').filter(|_| kind.is_symlink());
                    let directory = directory.map_or("", |(directory, _)| directory);
                    Entry::Link(resolved(directory, &String::from_utf8_lossy(&target)))
                }
                _ => continue,
            };
            self.files.insert(path, found);
            if self.files.len() > MAX_FILES {
                return Err(damaged(format_args!("it has more than {MAX_FILES} files")));
            }
        }
        // The writer of a pipe must not fail because of the padding after the last file.
        io::copy(&mut archive.into_inner(), &mut io::sink()).map_err(damaged)?;
        writer.flush().map_err(ImageError::Spool)
    }

    /// The images whose configurations are in the archive. Attestations are not among them.
    pub(crate) fn images(&self) -> Result<Vec<Image>, ImageError> {
        let mut listed: Vec<Listed> = self.json("manifest.json")?.unwrap_or_default();
        let (mut open, mut seen) = (vec![self.root.clone()], BTreeSet::new());
        while let Some(path) = open.pop() {
            // An index also names the platforms that the engine has never pulled.
            let Some(manifest) = self.json::<Manifest>(&path)? else {
                continue;
            };
            let below = manifest
                .manifests
                .iter()
                .flatten()
                .rev()
                .map(Descriptor::path);
            open.extend(below.filter(|path| seen.insert(path.clone())));
            let layers = manifest.layers.iter().flatten().map(Descriptor::path);
            listed.extend(manifest.config.as_ref().map(|config| Listed {
                config: config.path(),
                layers: Some(layers.collect()),
            }));
        }
        let (mut images, mut configs) = (Vec::new(), BTreeSet::new());
        for one in listed {
            if configs.insert(one.config.clone()) {
                images.extend(self.image(one)?);
            }
        }
        match images.is_empty() {
            true if configs
                .iter()
                .chain(&seen)
                .any(|path| self.open(path).is_none()) =>
            {
                Err(ImageError::Hollow)
            }
            true => Err(damaged("it describes no image")),
            false => Ok(images),
        }
    }

    /// Whether the data of the layer is there.
    pub(crate) fn has(&self, layer: &Layer) -> bool {
        self.open(&layer.path).is_some()
    }

    /// The uncompressed data of a layer. The caller verifies it.
    pub(crate) fn layer(&self, layer: &Layer) -> Result<Box<dyn Read + Send>, ImageError> {
        Ok(self.decoded(layer)?.0)
    }

    /// The length of a layer without compression.
    pub(crate) fn length(&self, layer: &Layer) -> Result<u64, ImageError> {
        match self.decoded(layer)? {
            (_, Some(bytes)) => Ok(bytes),
            (mut data, None) => copy(&mut data, &mut io::sink()),
        }
    }

    /// Also returns the length if it is known without reading.
    fn decoded(&self, layer: &Layer) -> Result<(Box<dyn Read + Send>, Option<u64>), ImageError> {
        let part = self
            .open(&layer.path)
            .ok_or(ImageError::Missing(layer.diff_id))?;
        let bytes = part.left;
        let mut part = BufReader::with_capacity(BUFFER_BYTES, part);
        let start = part.fill_buf().map_err(damaged)?;
        if start.starts_with(&[0x1f, 0x8b, 0x08]) {
            return Ok((Box::new(MultiGzDecoder::new(part)), None));
        }
        if start.starts_with(&[0x28, 0xb5, 0x2f, 0xfd]) {
            let decoder = zstd::Decoder::with_buffer(part).map_err(damaged)?;
            return Ok((Box::new(decoder), None));
        }
        Ok((Box::new(part), Some(bytes)))
    }

    fn image(&self, listed: Listed) -> Result<Option<Image>, ImageError> {
        let Some(bytes) = self.small(&listed.config)? else {
            return Ok(None);
        };
        let config: Config = parsed(&listed.config, &bytes)?;
        if ["", "unknown"].contains(&config.os.as_str()) {
            return Ok(None);
        }
        let diff_ids = config.rootfs.diff_ids.unwrap_or_default();
        let paths = listed.layers.unwrap_or_default();
        if diff_ids.len() != paths.len() {
            let (expected, found) = (diff_ids.len(), paths.len());
            return Err(damaged(format_args!(
                "the image has {expected} layers, and its manifest has {found}"
            )));
        }
        let mut layers = Vec::new();
        for (diff_id, path) in diff_ids.iter().zip(paths) {
            let diff_id = diff_id.parse::<Digest>().map_err(damaged)?;
            layers.push(Layer { diff_id, path });
        }
        let (os, arch) = (config.os, config.architecture);
        Ok(Some(Image {
            config: bytes,
            platform: Platform { os, arch },
            layers,
        }))
    }

    fn json<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, ImageError> {
        let bytes = self.small(path)?;
        bytes.map(|bytes| parsed(path, &bytes)).transpose()
    }

    /// Reads a file into memory. If its name is a digest, the content must have that digest.
    fn small(&self, path: &str) -> Result<Option<Vec<u8>>, ImageError> {
        let Some(mut part) = self.open(path) else {
            return Ok(None);
        };
        if part.left > MAX_JSON_BYTES {
            return Err(damaged(format_args!("{path} is too large")));
        }
        let mut bytes = Vec::new();
        part.read_to_end(&mut bytes).map_err(damaged)?;
        let name = path
            .trim_start_matches("blobs/sha256/")
            .trim_end_matches(".json");
        let named = format!("sha256:{name}").parse::<Digest>();
        if named.is_ok_and(|named| named != digest_of(&bytes)) {
            return Err(damaged(format_args!("{path} does not have its digest")));
        }
        Ok(Some(bytes))
    }

    /// Follows one link: engines write no chains.
    fn entry(&self, path: &str) -> Option<&Entry> {
        match self.files.get(path)? {
            Entry::Link(target) => self.files.get(target),
            entry => Some(entry),
        }
    }

    fn open(&self, path: &str) -> Option<Part> {
        match *self.entry(path)? {
            Entry::Data { offset, bytes } => Some(Part {
                file: self.spool.clone(),
                offset,
                left: bytes,
            }),
            Entry::Link(_) => None,
        }
    }
}

/// A range of a file.
struct Part {
    file: Arc<File>,
    offset: u64,
    left: u64,
}

impl Read for Part {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let most = usize::try_from(self.left).map_or(buffer.len(), |left| left.min(buffer.len()));
        let length = self.file.read_at(&mut buffer[..most], self.offset)?;
        self.offset += length as u64;
        self.left -= length as u64;
        Ok(length)
    }
}

/// Unlike `io::copy`, this tells a damaged input from a full disk.
fn copy(from: &mut impl Read, to: &mut impl Write) -> Result<u64, ImageError> {
    let (mut buffer, mut bytes) = (vec![0; BUFFER_BYTES], 0);
    loop {
        let length = match from.read(&mut buffer) {
            Ok(0) => return Ok(bytes),
            Ok(length) => length,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(damaged(error)),
        };
        to.write_all(&buffer[..length]).map_err(ImageError::Spool)?;
        bytes += length as u64;
    }
}

fn parsed<T: DeserializeOwned>(path: &str, bytes: &[u8]) -> Result<T, ImageError> {
    serde_json::from_slice(bytes).map_err(|error| damaged(format_args!("{path}: {error}")))
}

fn damaged(reason: impl std::fmt::Display) -> ImageError {
    ImageError::Damaged(reason.to_string())
}

/// A path in the archive without `.` and `..`.
fn resolved(directory: &str, path: &str) -> String {
    let mut parts = Vec::new();
    for part in directory.split('/').chain(path.split('/')) {
        match part {
            "" | "." => {}
            ".." => parts.truncate(parts.len().saturating_sub(1)),
            part => parts.push(part),
        }
    }
    parts.join("/")
}
