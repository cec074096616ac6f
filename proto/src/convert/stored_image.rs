//! Converts stored images and blobs.

use swarmlet_core::model::{
    Blob, BlobCopy, Digest, ImageChange, ImageContent, ImageVariant, SavedBlobs, StackBuild,
    StoredImage, Timestamp,
};

use super::Malformed;
use super::field::{Field, Result, id, malformed, nested, record};
use crate::v1;
use crate::v1::image_change::Kind;

record!(ImageContent { variants });
record!(ImageVariant {
    platform,
    config,
    layers
});
record!(StoredImage {
    name, content, was_used, built_by; pushed_at = pushed_at_ms, replaced_at = replaced_at_ms
});
record!(Blob { digest, bytes, holders, saved_in; leased_until = leased_until_ms });
record!(SavedBlobs { folder, digests });
record!(BlobCopy { digest, bytes; node = node_id });
record!(StackBuild { stack, is_preview; began_at = began_at_ms });
nested!(ImageContent, ImageVariant, SavedBlobs, StackBuild);

impl Field<String> for Digest {
    fn encode(&self) -> String {
        self.to_string()
    }

    fn decode(field: &str, value: String) -> Result<Self> {
        id(field, &value, str::parse::<Self>)
    }
}

impl From<&ImageChange> for v1::ImageChange {
    fn from(change: &ImageChange) -> Self {
        let kind = match change {
            ImageChange::Put {
                name,
                content,
                built_by,
            } => Kind::Put(v1::NamedImage {
                name: name.clone(),
                content: Some(content.into()),
                built_by: built_by.as_ref().map(Into::into),
            }),
            ImageChange::MarkUsed(reference) => Kind::MarkUsed(reference.clone()),
            ImageChange::Untag(reference) => Kind::Untag(reference.clone()),
            ImageChange::Forget(reference) => Kind::Forget(reference.clone()),
            ImageChange::AddCopy(copy) => Kind::AddCopy(copy.into()),
            ImageChange::DropCopy { digest, node } => Kind::DropCopy(v1::BlobCopy {
                digest: digest.to_string(),
                bytes: 0,
                node_id: node.to_string(),
            }),
            ImageChange::Lease { digests, until } => Kind::Lease(v1::BlobLease {
                digests: Field::encode(digests),
                until_ms: until.0,
            }),
            ImageChange::ForgetBlobs(digests) => Kind::ForgetBlobs(v1::BlobNames {
                digests: Field::encode(digests),
            }),
        };
        Self { kind: Some(kind) }
    }
}

impl TryFrom<v1::ImageChange> for ImageChange {
    type Error = Malformed;

    fn try_from(message: v1::ImageChange) -> Result<Self> {
        let kind = message.kind.ok_or_else(|| malformed("kind", "missing"))?;
        Ok(match kind {
            Kind::Put(put) => Self::Put {
                name: put.name,
                content: Field::decode("content", put.content)?,
                built_by: Field::decode("built_by", put.built_by)?,
            },
            Kind::MarkUsed(reference) => Self::MarkUsed(reference),
            Kind::Untag(reference) => Self::Untag(reference),
            Kind::Forget(reference) => Self::Forget(reference),
            Kind::AddCopy(copy) => Self::AddCopy(copy.try_into()?),
            Kind::DropCopy(copy) => {
                let BlobCopy { digest, node, .. } = BlobCopy::try_from(copy)?;
                Self::DropCopy { digest, node }
            }
            Kind::Lease(lease) => Self::Lease {
                digests: Field::decode("digests", lease.digests)?,
                until: Timestamp(lease.until_ms),
            },
            Kind::ForgetBlobs(names) => Self::ForgetBlobs(Field::decode("digests", names.digests)?),
        })
    }
}
