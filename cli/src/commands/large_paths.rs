//! Packs the large read-only paths of a stack, and sends those that the cluster lacks.
//!
//! A path is packed once for its digest, and again if it must be sent. One that changes in between fails the transfer.

use std::io::{self, Cursor, Read};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Result, anyhow};
use swarmlet_archive::content::{self, Limits, Packed};
use swarmlet_compose::{LargePath, Stack};
use swarmlet_core::model::Digest;
use swarmlet_proto::blobs::{self, Offer, PushError, Source};

use super::warn;
use crate::client::Client;
use crate::output::bytes;
use crate::waiting::Wait;

/// Gives the mounts of large paths the digests of their contents.
///
/// # Errors
/// A path cannot be read, or exceeds the limits.
pub(super) fn pin(stack: &mut Stack) -> Result<()> {
    for (index, large) in stack.large.clone().iter().enumerate() {
        let (stream, packed) = pack(large).map_err(|error| match error.kind() {
            io::ErrorKind::FileTooLarge => anyhow!("{}", large.too_large),
            _ => anyhow!("cannot read {error}"),
        })?;
        for path in packed.left_out {
            let path = path.display();
            eprintln!("warning: {path} is skipped: it is neither a file nor a directory");
        }
        stack.pin(index, blobs::digest_of(&stream), stream.len() as u64);
    }
    Ok(())
}

/// Returns once the cluster has the contents of the large paths.
///
/// # Errors
/// A path has changed since [`pin`], or the cluster cannot store it.
pub(super) async fn send(stack: &Stack, client: &Client) -> Result<()> {
    for large in &stack.large {
        let offers = [Offer {
            digest: large.digest,
            bytes: large.bytes,
        }];
        let (path, source) = (&large.path, Arc::new(Content(large.clone())));
        let _wait = Wait::open(format!("the cluster to store {path}"));
        let sent = blobs::send(&client.channel(), &offers, source, |_| {}).await;
        let sent = sent.map_err(|error| match error {
            PushError::Source(..) => anyhow!("{path} changed while it was sent: deploy again"),
            error => anyhow!("cannot send {path}: {error}"),
        })?;
        if !sent.blobs.is_empty() {
            eprintln!("Files    {path}  sent {}", bytes(sent.bytes));
        }
        warn(&sent.warnings);
    }
    Ok(())
}

struct Content(LargePath);

impl Source for Content {
    fn open(&self, _digest: &Digest) -> io::Result<Box<dyn Read + Send>> {
        Ok(Box::new(Cursor::new(pack(&self.0)?.0)))
    }
}

fn pack(large: &LargePath) -> io::Result<(Vec<u8>, Packed)> {
    let limits = Limits {
        bytes: LargePath::MAX_BYTES,
        entries: LargePath::MAX_ENTRIES,
    };
    let (path, mut stream) = (Path::new(&large.path), Vec::new());
    let packed = content::pack(path, &|way| large.leaves_out(way), limits, &mut stream)?;
    Ok((stream, packed))
}
