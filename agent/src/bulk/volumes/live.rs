//! Reads and writes the files of a volume while its containers run: for live backups, and for the restore of a path.

use std::io;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use swarmlet_archive::tree::{
    self, Existing, Listing, LivePass, LiveReport, PathError, Selector, SomePaths,
};
use swarmlet_proto::bulk::Link;
use swarmlet_proto::v1::{
    LiveCopy, LiveFiles, VolumePath, VolumeReply, VolumeRequest, VolumeSurvey,
};
use tokio::time::timeout;

use super::{Volumes, counted, directory};
use crate::bulk::blocking;
use crate::bulk::disk::{spare_bytes, temporary};
use crate::bulk::open_volume::OpenVolume;
use crate::runtime::volume::inner_mounts;

/// A live backup between its requests.
pub(super) struct LiveBackup {
    volume: OpenVolume,
    /// After the survey, that of the base. After a new base, its own.
    listing: Option<Listing>,
    survey: LiveReport,
    stall: Duration,
}

impl Volumes {
    pub(super) async fn survey(
        &mut self,
        request: &VolumeRequest,
        survey: VolumeSurvey,
        link: &mut Link,
    ) -> io::Result<VolumeReply> {
        let mut listing = None;
        if survey.has_listing {
            listing = Some(link.input.read_with(|body| Listing::read(body)).await?);
        }
        let (labels, open) = (
            self.recorded(request).await?.labels,
            self.opener(request).await?,
        );
        let stall = Duration::from_millis(survey.stall_ms);
        let (backup, reply) = watched(stall, move |pass| {
            let volume = open()?;
            let report = pass
                .survey(&volume.path(), listing.as_ref())
                .map_err(io::Error::other)?;
            let mut reply = reply(&report, listing.as_ref().map_or(0, Listing::weight));
            if !volume.is_mounted {
                reply.mounts = inner_mounts(&volume.place)?;
            }
            Ok((
                LiveBackup {
                    survey: report,
                    volume,
                    listing,
                    stall,
                },
                reply,
            ))
        })
        .await?;
        self.live = Some(backup);
        Ok(VolumeReply { labels, ..reply })
    }

    pub(super) async fn pack_live(
        &mut self,
        request: &VolumeRequest,
        copy: LiveCopy,
        link: &mut Link,
    ) -> io::Result<VolumeReply> {
        let mut backup = self.live.take().ok_or(io::ErrorKind::InvalidInput)?;
        let mut body = link.output.writer();
        let (backup, report) = watched(backup.stall, move |mut pass| {
            pass.surveyed = backup.survey.entries.clone();
            let (path, since) = (
                backup.volume.path(),
                backup
                    .listing
                    .take()
                    .filter(|_| copy == LiveCopy::Difference),
            );
            let mut report = if copy == LiveCopy::Base {
                let (report, listing) =
                    pass.pack_base(&path, &mut body).map_err(io::Error::other)?;
                backup.listing = Some(listing);
                report
            } else {
                pass.pack(&path, since.as_ref(), &mut body)
                    .map_err(io::Error::other)?
            };
            pass.name_moved(&path, &backup.survey, &mut report)
                .map_err(io::Error::other)?;
            backup.volume.check_same()?;
            body.finish().map(|_| (backup, report))
        })
        .await?;
        // The engine deletes the directory last, but does not show a volume that it is removing.
        self.recorded(request).await?;
        self.live = Some(backup);
        Ok(reply(&report, 0))
    }

    pub(super) async fn send_listing(&mut self, link: &mut Link) -> io::Result<VolumeReply> {
        let listing = self.live.take().and_then(|backup| backup.listing);
        let (listing, mut body) = (
            listing.ok_or(io::ErrorKind::InvalidInput)?,
            link.output.writer(),
        );
        blocking(move || listing.write(&mut body).and_then(|()| body.finish())).await?;
        Ok(VolumeReply::default())
    }

    pub(super) async fn has_path(
        &self,
        request: &VolumeRequest,
        path: Vec<u8>,
    ) -> io::Result<VolumeReply> {
        let open = self.opener(request).await?;
        let exists = blocking(move || {
            let volume = open()?;
            tree::is_occupied(&volume.path(), &path).map_err(io::Error::other)
        });
        Ok(VolumeReply {
            exists: exists.await?,
            ..VolumeReply::default()
        })
    }

    pub(super) async fn restore_path(
        &self,
        request: &VolumeRequest,
        wanted: VolumePath,
        link: &mut Link,
    ) -> io::Result<VolumeReply> {
        let open = self.opener(request).await?;
        let restored = link.input.read_with(move |body| {
            let volume = open()?;
            // The files of a plain volume go to the disk of their temporary copy.
            let copies = if volume.is_mounted { 1 } else { 2 };
            let selector = Selector {
                path: &wanted.path,
                linked: wanted.linked.as_deref(),
                max_bytes: spare_bytes(&volume.place)? / copies,
            };
            let selection = match selector.select(body, temporary(&volume.place)?) {
                Err(PathError::Linked(linked)) if wanted.linked.is_none() => {
                    return Ok(VolumeReply {
                        linked: Some(linked),
                        ..VolumeReply::default()
                    });
                }
                selection => selection.map_err(io::Error::other)?,
            };
            let existing = if wanted.overwrites {
                Existing::Overwrite
            } else if wanted.keeps_existing {
                Existing::Keep
            } else {
                Existing::Refuse
            };
            let totals = selection
                .put_back(&volume.path(), existing)
                .map_err(io::Error::other)?;
            volume.check_same().map(|()| counted(totals))
        });
        restored.await
    }

    /// A function that opens the volume. It blocks for as long as a file server does not respond.
    async fn opener(
        &self,
        request: &VolumeRequest,
    ) -> io::Result<impl FnOnce() -> io::Result<OpenVolume> + use<>> {
        let (name, volume) = (request.volume.clone(), self.recorded(request).await?);
        if !self.pending(&name).await?.is_empty() {
            return Err(io::Error::other(format!(
                "a container from an earlier version has a part of volume {name} in an anonymous volume: to move that \
                 data into the volume, make one backup with a stop, as with `swarmlet volume backup {name} FILE`"
            )));
        }
        Ok(move || match volume.reported.driver {
            0 => OpenVolume::plain(directory(&volume)?),
            _ => OpenVolume::mounted(&name, volume.mount_point),
        })
    }
}

/// Runs a pass, and gives it up if it makes no progress. Its thread then ends at its next write.
async fn watched<T: Send + 'static>(
    stall: Duration,
    work: impl FnOnce(LivePass) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let pass = LivePass::default();
    let progress = pass.progress.clone();
    let mut work = pin!(blocking(move || work(pass)));
    loop {
        let before = progress.load(Ordering::Relaxed);
        if let Ok(result) = timeout(stall, &mut work).await {
            return result;
        }
        if progress.load(Ordering::Relaxed) == before {
            return Err(io::Error::other(format!(
                "the copy made no progress for {} s: check the volume's storage and the destination",
                stall.as_secs()
            )));
        }
    }
}

fn reply(report: &LiveReport, base_bytes: u64) -> VolumeReply {
    VolumeReply {
        exists: true,
        files: report.files,
        bytes: report.disk_bytes,
        length: Some(report.length),
        live: Some(LiveFiles {
            base_bytes,
            changed_bytes: report.changed,
            unchanged_bytes: report.unchanged,
            restless: listed(&report.restless),
            rewritten: listed(&report.rewritten),
            databases: listed(&report.databases),
        }),
        ..VolumeReply::default()
    }
}

fn listed(paths: &SomePaths) -> Option<String> {
    let first = Vec::from_iter(paths.first.iter().map(|path| format!("{path:?}"))).join(", ");
    match paths.count - paths.first.len() as u64 {
        0 => Some(first).filter(|first| !first.is_empty()),
        more => Some(format!("{first} and {more} more")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_pass_that_hangs_is_given_up() {
        let (_server, responses) = std::sync::mpsc::channel::<()>();
        let result = watched(Duration::from_millis(10), move |_| Ok(responses.recv())).await;
        assert!(
            result
                .unwrap_err()
                .to_string()
                .starts_with("the copy made no progress")
        );
    }
}
