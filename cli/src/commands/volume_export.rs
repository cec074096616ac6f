//! `volume export` of a whole backup on this computer. The manager would get the file only to send its content back.

use std::fs::File;
use std::io;
use std::time::UNIX_EPOCH;

use anyhow::Result;
use swarmlet_archive::sealed::{Key, Kind, Reader};
use swarmlet_core::model::Timestamp;
use swarmlet_proto::v1;

use super::backup_key;
use crate::client::Client;
use crate::output::bulk::BulkOutput;
use crate::output::bytes;

/// Writes the content to standard output. Returns `None`, before any output, for all other files: the manager knows what to
/// do with them, or what to advise.
pub(super) async fn export_here(
    path: &str,
    key: Option<&str>,
    client: &Client,
) -> Option<Result<v1::VolumeDone>> {
    // A pipe could not be read again.
    std::fs::metadata(path)
        .ok()
        .filter(|found| found.is_file() && path != "-")?;
    let key: Key = match key {
        Some(text) => text.parse().ok()?,
        None => backup_key::fetch(client).await.ok()?,
    };
    let reader = Reader::open(File::open(path).ok()?, &key).ok()?;
    let header = reader.header().clone();
    let content = match header.kind {
        Kind::Volume => "a tar archive",
        Kind::Dump => "a dump",
        _ => return None,
    };
    let copy = move || reader.copy_to(&mut BulkOutput::new(io::stdout())?);
    let done = async {
        let size = bytes(tokio::task::spawn_blocking(copy).await??);
        let time = Timestamp(0).after(header.time.duration_since(UNIX_EPOCH).unwrap_or_default());
        Ok(v1::VolumeDone {
            summary: format!(
                "Exported the backup of {} from {time}: {content} of {size}.",
                header.name
            ),
            ..v1::VolumeDone::default()
        })
    };
    Some(done.await)
}
