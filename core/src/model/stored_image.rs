//! Images and blobs that the cluster stores. [`images`](crate::images) has the design.

use std::fmt;
use std::str::FromStr;

use super::container::TaskSpec;
use super::id::NodeId;
use super::mount::{Mount, MountKind};
use super::node::Platform;
use super::time::Timestamp;

/// The SHA-256 of the uncompressed content of a blob. For a layer, this is Docker's diff ID.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Digest(pub [u8; 32]);

/// The error for a text that is not a [`Digest`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid digest {0:?}: expected sha256: and 64 hexadecimal digits in lower case")]
pub struct InvalidDigest(String);

impl Digest {
    /// The 64 digits, without `sha256:`.
    #[must_use]
    pub fn hex(&self) -> String {
        self.0.map(|byte| format!("{byte:02x}")).concat()
    }

    /// The first 12 digits, as Docker shows them.
    #[must_use]
    pub fn short(&self) -> String {
        self.hex()[..12].to_owned()
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sha256:{}", self.hex())
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Digest {
    type Err = InvalidDigest;

    fn from_str(text: &str) -> Result<Self, InvalidDigest> {
        let invalid = || InvalidDigest(text.to_owned());
        let digits = text.strip_prefix("sha256:").filter(|it| it.len() == 64);
        let mut bytes = [0; 32];
        for (position, digit) in digits.ok_or_else(invalid)?.bytes().enumerate() {
            let value = match digit {
                b'0'..=b'9' => digit - b'0',
                b'a'..=b'f' => digit - b'a' + 10,
                _ => return Err(invalid()),
            };
            bytes[position / 2] = (bytes[position / 2] << 4) | value;
        }
        Ok(Self(bytes))
    }
}

/// The blobs of an image.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImageContent {
    /// One for each platform. The leader sorts them.
    pub variants: Vec<ImageVariant>,
}

/// An image for one platform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageVariant {
    /// The platform that its config names.
    pub platform: Platform,
    /// The blob with the JSON of its config, byte for byte.
    pub config: Digest,
    /// The blobs with the uncompressed tar of each layer, lowest first: `rootfs.diff_ids` of the config. A layer can
    /// occur twice.
    pub layers: Vec<Digest>,
}

impl ImageContent {
    /// Identifies the content: the digests of the configs, combined by XOR. For one platform, it is therefore the ID that
    /// Docker's classic store shows.
    #[must_use]
    pub fn id(&self) -> Digest {
        let mut id = [0; 32];
        for variant in &self.variants {
            for (sum, byte) in id.iter_mut().zip(variant.config.0) {
                *sum ^= byte;
            }
        }
        Digest(id)
    }

    /// The configs and layers of all platforms, with repetitions.
    pub fn blobs(&self) -> impl Iterator<Item = Digest> {
        let variants = self.variants.iter();
        variants.flat_map(|one| one.layers.iter().copied().chain([one.config]))
    }

    /// The variant that a machine runs: the one for its platform, or else one for its 32-bit predecessor.
    #[must_use]
    pub fn variant_for(&self, machine: &Platform) -> Option<&ImageVariant> {
        let all = || self.variants.iter();
        let exact = all().find(|one| one.platform.includes(machine));
        exact.or_else(|| all().find(|one| one.platform.runs_on(machine)))
    }

    /// The platforms of its variants.
    #[must_use]
    pub fn platforms(&self) -> Vec<Platform> {
        let variants = self.variants.iter();
        variants.map(|one| one.platform.clone()).collect()
    }
}

impl Mount {
    /// The blob with its files, for a large path of a Compose file. Such a mount is read-only, and has the digest as its
    /// source.
    #[must_use]
    pub fn stored(&self) -> Option<Digest> {
        let may_be = self.kind == MountKind::Bind && self.read_only;
        may_be.then(|| self.source.parse().ok())?
    }
}

impl TaskSpec {
    /// The blobs that a task with this specification needs. The cluster keeps them, and the task's node may fetch them.
    #[must_use]
    pub fn blobs(&self) -> Vec<Digest> {
        let mut blobs = Vec::new();
        for container in &self.containers {
            blobs.extend(container.stored_image.iter().flat_map(ImageContent::blobs));
            blobs.extend(container.mounts.iter().filter_map(Mount::stored));
        }
        blobs
    }
}

/// One version of an image that was pushed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredImage {
    /// Repository and tag, in Docker's short form: `shop:latest`.
    pub name: String,
    /// Its blobs.
    pub content: ImageContent,
    /// When it got its name.
    pub pushed_at: Timestamp,
    /// When it lost its name, to a newer version or by a removal. Only its [reference](Self::reference) still finds it.
    pub replaced_at: Option<Timestamp>,
    /// Whether a service has ever had it.
    pub was_used: bool,
    /// The latest command that has built it. `None` after `image push`, and before schema 3.
    pub built_by: Option<StackBuild>,
}

/// A `stack deploy` that builds images.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StackBuild {
    /// The name of its stack.
    pub stack: String,
    /// When the command began, by the cluster's clock.
    pub began_at: Timestamp,
    /// Whether the stack expires. It needs schema 6.
    pub is_preview: bool,
}

impl StoredImage {
    /// What a specification that pins this version has as its image: `shop:latest@sha256:…`.
    #[must_use]
    pub fn reference(&self) -> String {
        format!("{}@{}", self.name, self.content.id())
    }

    /// The name without the tag.
    #[must_use]
    pub fn repository(&self) -> &str {
        let parts = self.name.rsplit_once(':');
        parts.map_or(self.name.as_str(), |(repository, _)| repository)
    }
}

/// Content that nodes store outside the log: a layer, the config of an image, or a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blob {
    /// Its name.
    pub digest: Digest,
    /// The size of a copy on disk, which is compressed. Zero before the first copy.
    pub bytes: u64,
    /// The nodes that keep a copy, sorted.
    pub holders: Vec<NodeId>,
    /// A push keeps it until then, although nothing refers to it yet.
    pub leased_until: Timestamp,
    /// After a restore, and until its next copy: the folder from which the leader fetches it. Empty before schema 3.
    pub saved_in: String,
}

/// Blobs in a folder of backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SavedBlobs {
    /// A [`Location`](super::Location).
    pub folder: String,
    /// Each is the name of a file there.
    pub digests: Vec<Digest>,
}

/// A blob on the disk of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlobCopy {
    /// The blob.
    pub digest: Digest,
    /// The size of the file.
    pub bytes: u64,
    /// The node.
    pub node: NodeId,
}

/// A change of the stored images and blobs. Each can be repeated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImageChange {
    /// Gives a name to a content. It is refused unless every blob has a holder.
    Put {
        /// See [`StoredImage::name`].
        name: String,
        /// Its blobs.
        content: ImageContent,
        /// The build is refused if a later command has already deployed its stack.
        built_by: Option<StackBuild>,
    },
    /// Records that a service has the version with this reference.
    MarkUsed(String),
    /// Takes the name from the version with this reference.
    Untag(String),
    /// Removes the version with this reference, unless it has its name or a specification pins it.
    Forget(String),
    /// Makes a node a holder.
    AddCopy(BlobCopy),
    /// Removes a node from the holders of a blob.
    DropCopy {
        /// The blob.
        digest: Digest,
        /// The node.
        node: NodeId,
    },
    /// Sets the leases of blobs, which need not exist yet.
    Lease {
        /// The blobs.
        digests: Vec<Digest>,
        /// Zero ends the leases.
        until: Timestamp,
    },
    /// Removes these blobs, except those that are needed or leased.
    ForgetBlobs(Vec<Digest>),
}
