//! Ties differences and listings to their base. `core/src/data/backup_sets/differences.rs` has the design.

use std::io::{self, Read, Seek};
use std::time::UNIX_EPOCH;

use swarmlet_archive::sealed::{Header, Key, Kind};
use swarmlet_archive::tree::Merged;
use swarmlet_aws::store::{Store, StoreError};
use swarmlet_core::backup_sets::{self, BackupSet, Item};
use swarmlet_core::model::{Location, Timestamp};

use super::node::RESERVE_BYTES;
use super::opened::{Opened, open};
use super::{Result, blocking, failed, size};

/// Labels of a difference: the name of the set with its base, and the time in the header of that base.
const BASE: &str = "base";
const BASE_TIME: &str = "base-time";

/// The label of a listing with the public part of its key.
const KEY: &str = "key";

/// Unlike `/tmp`, it is on a disk.
const SPOOL_DIRECTORY: &str = "/var/tmp";

/// A full backup to which a difference can be made.
pub(super) struct Base {
    pub(super) set: Timestamp,
    header: Header,
}

impl Base {
    /// Also returns its listing.
    pub(super) async fn open(
        store: &Store,
        set: &BackupSet,
        name: &str,
        key: &Key,
    ) -> Result<(Self, Box<dyn Read + Send>)> {
        let place = |item: Item| set.location.join(&item.name());
        let header = open_object(store, &place(Item::Volume(name.to_owned())), key)
            .await?
            .header;
        let listing = open_object(store, &place(Item::Listing(name.to_owned())), key).await?;
        let header = header.filter(|header| {
            header.kind == Kind::Volume && listing.header == Some(listing_header(header, key))
        });
        let header = header
            .ok_or_else(|| failed("the last full backup has another key or another listing"))?;
        Ok((
            Self {
                set: set.time,
                header,
            },
            listing.content,
        ))
    }

    /// Turns the header of a full backup into that of a difference.
    pub(super) fn mark(&self, header: &mut Header) {
        header.kind = Kind::Difference;
        header
            .labels
            .insert(BASE.to_owned(), backup_sets::time_name(self.set));
        header
            .labels
            .insert(BASE_TIME.to_owned(), exact_time(&self.header));
    }
}

pub(super) fn listing_header(base: &Header, key: &Key) -> Header {
    Header {
        kind: Kind::Listing,
        labels: [(KEY.to_owned(), key.public())].into(),
        ..base.clone()
    }
}

/// Opens the backup of a volume. A difference is merged with its base.
pub(crate) async fn open_stored(store: &Store, location: &Location, key: &Key) -> Result<Opened> {
    let opened = open_object(store, location, key).await?;
    let Some((header, time)) = opened
        .header
        .as_ref()
        .zip(opened.label(BASE).and_then(backup_sets::parse_time))
    else {
        return Ok(opened);
    };
    let place =
        backup_sets::sibling_set(location, 2, time).join(&Item::Volume(header.name.clone()).name());
    let (input, key) = match store.get(&place).await {
        Err(StoreError::Missing(_)) => {
            return Err(failed(format_args!(
                "this backup has only the changes since {place}, which is missing: put that back, or choose another backup"
            )));
        }
        download => (download?.blocking(), key.clone()),
    };
    blocking(move || merge(open(input, &key)?, opened)).await
}

/// Opens a stream that has a difference of `length` bytes, and then its base. Both are read side by side, so the
/// difference waits on this manager's disk, encrypted.
pub(super) fn open_pair(
    mut input: impl Read + Send + 'static,
    length: u64,
    key: &Key,
) -> Result<Opened> {
    let mut spool = || {
        let disk = rustix::fs::statvfs(SPOOL_DIRECTORY)?;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < length.saturating_add(RESERVE_BYTES) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let mut file = tempfile::tempfile_in(SPOOL_DIRECTORY)?;
        io::copy(&mut input.by_ref().take(length), &mut file)?;
        file.rewind().map(|()| file)
    };
    let file = spool().map_err(|error| {
        failed(format_args!(
            "the manager cannot keep {} in {SPOOL_DIRECTORY}: {error}",
            size(length)
        ))
    })?;
    merge(open(input, key)?, open(file, key)?)
}

/// Refuses what is no whole backup of a volume.
pub(super) fn check_whole(opened: &Opened) -> Result<()> {
    match opened.header.as_ref().map(|header| header.kind) {
        None | Some(Kind::Volume | Kind::Dump) => Ok(()),
        Some(Kind::Cluster | Kind::Images) => Err(failed(
            "this is the backup of a cluster: use `swarmlet cluster restore`",
        )),
        Some(Kind::Wal) => Err(failed(
            "this is one part of a continuous backup: remove the file from the command, and pass --at",
        )),
        Some(Kind::Listing) => Err(failed(
            "this is only a list of files: use the file that ends in .backup",
        )),
        Some(Kind::Difference) => Err(failed(format_args!(
            "this backup has only the changes since backup set {}: copy the folders of both sets into one directory, and \
             specify the file there; or choose the backup with --set instead of a file",
            opened.label(BASE).unwrap_or_default()
        ))),
    }
}

async fn open_object(store: &Store, location: &Location, key: &Key) -> Result<Opened> {
    let (input, key) = (store.get(location).await?.blocking(), key.clone());
    blocking(move || open(input, &key)).await
}

fn merge(base: Opened, difference: Opened) -> Result<Opened> {
    let fits = |header: &Header| {
        header.kind == Kind::Volume && difference.label(BASE_TIME) == Some(&exact_time(header))
    };
    if !base.header.as_ref().is_some_and(fits) {
        return Err(failed(
            "this backup has the changes to a full backup that was replaced: choose another backup",
        ));
    }
    Ok(Opened {
        header: difference.header.map(|header| Header {
            kind: Kind::Volume,
            ..header
        }),
        content: Box::new(Merged::new(base.content, difference.content)),
    })
}

fn exact_time(header: &Header) -> String {
    header
        .time
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_nanos()
        .to_string()
}

#[cfg(test)]
#[path = "differences_tests.rs"]
mod tests;
