//! Random stored images and blobs.

use super::*;
use swarmlet_core::command::Command;
use swarmlet_core::model::{
    Blob, BlobCopy, Digest, ImageChange, ImageContent, ImageVariant, Platform, SavedBlobs,
    StackBuild, StoredImage,
};

fn digest() -> impl Strategy<Value = Digest> {
    any::<[u8; 32]>().prop_map(Digest)
}

pub(crate) fn content() -> BoxedStrategy<ImageContent> {
    let variant = (text(), text(), digest(), vec(digest(), 0..3));
    let variant = variant.prop_map(|(os, arch, config, layers)| ImageVariant {
        platform: Platform { os, arch },
        config,
        layers,
    });
    vec(variant, 0..3)
        .prop_map(|variants| ImageContent { variants })
        .boxed()
}

fn build() -> impl Strategy<Value = Option<StackBuild>> {
    option::of(
        (text(), timestamp(), any::<bool>()).prop_map(|(stack, began_at, is_preview)| StackBuild {
            stack,
            began_at,
            is_preview,
        }),
    )
}

pub(crate) fn image() -> BoxedStrategy<StoredImage> {
    (
        text(),
        content(),
        build(),
        any::<(u64, Option<u64>, bool)>(),
    )
        .prop_map(
            |(name, content, built_by, (at, replaced, was_used))| StoredImage {
                name,
                content,
                pushed_at: Timestamp(at),
                replaced_at: replaced.map(Timestamp),
                was_used,
                built_by,
            },
        )
        .boxed()
}

pub(crate) fn blob() -> BoxedStrategy<Blob> {
    (digest(), vec(node_id(), 0..3), any::<(u64, u64)>(), text())
        .prop_map(|(digest, holders, (bytes, until), saved_in)| Blob {
            saved_in,
            digest,
            bytes,
            holders,
            leased_until: Timestamp(until),
        })
        .boxed()
}

pub(super) fn saved() -> impl Strategy<Value = SavedBlobs> {
    (text(), vec(digest(), 0..3)).prop_map(|(folder, digests)| SavedBlobs { folder, digests })
}

pub(super) fn command() -> BoxedStrategy<Command> {
    let copy = (digest(), any::<u64>(), node_id());
    let copy = copy.prop_map(|(digest, bytes, node)| BlobCopy {
        digest,
        bytes,
        node,
    });
    let change = prop_oneof![
        (text(), content(), build()).prop_map(|(name, content, built_by)| ImageChange::Put {
            name,
            content,
            built_by
        }),
        text().prop_map(ImageChange::MarkUsed),
        text().prop_map(ImageChange::Untag),
        text().prop_map(ImageChange::Forget),
        copy.prop_map(ImageChange::AddCopy),
        (digest(), node_id()).prop_map(|(digest, node)| ImageChange::DropCopy { digest, node }),
        (vec(digest(), 0..3), any::<u64>().prop_map(Timestamp))
            .prop_map(|(digests, until)| ImageChange::Lease { digests, until }),
        vec(digest(), 0..3).prop_map(ImageChange::ForgetBlobs),
    ];
    change
        .prop_map(|change| Command::ChangeImages(Box::new(change)))
        .boxed()
}
