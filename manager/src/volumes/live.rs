//! Backs the files of a volume up while its tasks run.

use std::io::Write;

use swarmlet_archive::sealed::{self, Header, Key};
use swarmlet_core::backup_schedule::{knows_defaults, marked};
use swarmlet_core::backup_sets::{Item, choose_base, is_worth_difference, time_name};
use swarmlet_core::model::{BackupMethod, NodeId, Volume};
use swarmlet_core::operations::live::plan_live_backup;
use swarmlet_core::state::State;
use swarmlet_proto::v1::volume_request::Kind;
use swarmlet_proto::v1::{self, LiveCopy};

use super::backup::{Copied, ScheduledSet, header, labels, seal};
use super::differences::{Base, listing_header};
use super::driver::short;
use super::node::{NOTHING, NodeLink, any_copy, mount_warning, recorded};
use super::opened::send;
use super::{Result, VolumeBackup, VolumeDone, Volumes, blocking, failed, file_count, size};

/// A node that is ready to send a volume.
struct Surveyed {
    node: NodeLink,
    found: v1::VolumeReply,
    /// Present if a difference is worthwhile.
    base: Option<Base>,
}

impl Volumes {
    /// Outside a scheduled set, the backup is complete in itself.
    pub(super) async fn live_files<W: Write + Send + 'static>(
        &self,
        state: &State,
        request: &VolumeBackup,
        key: &Key,
        set: Option<&ScheduledSet<'_>>,
        output: W,
    ) -> Result<Copied<W>> {
        let name = &request.name;
        let home = &plan_live_backup(state, name)?.id;
        let Surveyed {
            mut node,
            found,
            base,
        } = self.survey(state, request, home, key, set).await?;
        // With the mark or in a set, a database that appears later must not end the backups of all other files.
        if let Some(files) = found.live.as_ref().and_then(|live| live.databases.as_ref())
            && set.is_none()
            && marked(state).get(name) != Some(&BackupMethod::Live)
        {
            return Err(failed(format_args!(
                "volume {name} has a database ({files}), which a live backup would copy inconsistently: make a dump with \
                 --dump postgres, --dump mariadb or --dump COMMAND"
            )));
        }
        let mut header = header(state, sealed::Kind::Volume, name, labels(&found));
        let copy = match (set, &base) {
            (Some(set), Some(base)) => {
                base.mark(&mut header);
                set.store
                    .put_bytes(
                        &set.location
                            .join(&Item::Base(name.clone(), base.set).name()),
                        b"",
                    )
                    .await?;
                LiveCopy::Difference
            }
            (Some(_), None) => LiveCopy::Base,
            (None, _) => LiveCopy::Unspecified,
        };
        self.note(format!(
            "copying volume {name} on {} while its tasks run",
            node.hostname
        ));
        node.send(recorded(state, name, Kind::PackLive(copy.into())))
            .await?;
        let writer = seal(&mut node, header.clone(), key.clone(), output).await?;
        let mut packed = node.reply().await?;
        if let Some(set) = set.filter(|_| copy == LiveCopy::Base) {
            store_listing(&mut node, set, &header, key).await?;
        }
        let live = packed.live.take().unwrap_or_default();
        let since = base
            .map(|base| format!(", as changes since {}", time_name(base.set)))
            .unwrap_or_default();
        let restless = live.restless.map(|files| {
            format!("these paths kept changing or were moved, so their copies may be incomplete or missing: {files}")
        });
        let databases = live.databases.as_ref().map(|files| {
            format!("these database files were copied without a stop, and may not restore: {files}")
        });
        Ok(Copied {
            writer,
            done: VolumeDone {
                summary: format!(
                    "{}, {}, no task stopped{since}",
                    file_count(packed.files),
                    size(packed.length())
                ),
                warnings: restless
                    .into_iter()
                    .chain(databases)
                    .chain(mount_warning(name, &found))
                    .collect(),
                ..VolumeDone::default()
            },
            restored_bytes: packed.length,
            database_files: live.databases.as_deref().map(short),
            rewritten_files: live
                .rewritten
                .as_deref()
                .filter(|_| knows_defaults(state))
                .map(short),
        })
    }

    async fn survey(
        &self,
        state: &State,
        request: &VolumeBackup,
        home: &NodeId,
        key: &Key,
        set: Option<&ScheduledSet<'_>>,
    ) -> Result<Surveyed> {
        let name = &request.name;
        let stall_ms = u64::try_from(request.stall.as_millis()).unwrap_or(u64::MAX);
        let survey = |has_listing| {
            recorded(
                state,
                name,
                Kind::Survey(v1::VolumeSurvey {
                    has_listing,
                    stall_ms,
                }),
            )
        };
        let data = state.volume(name).map(Volume::data).unwrap_or_default();
        if let Some(set) = set
            && let Some(base) = choose_base(set.earlier, name, data, set.time)
        {
            let compared = async {
                let (base, listing) = Base::open(set.store, base, name, key).await?;
                let mut node = self.connect(home).await?;
                let found = send(&mut node, survey(true), listing).await?;
                let live = found.live.clone().unwrap_or_default();
                let base =
                    is_worth_difference(live.base_bytes, live.changed_bytes, live.unchanged_bytes)
                        .then_some(base);
                Result::Ok(Surveyed { node, found, base })
            };
            match compared.await {
                Ok(surveyed) => return Ok(surveyed),
                Err(reason) => tracing::info!(volume = name, %reason, "this backup is a full one"),
            }
        }
        let mut node = self.connect(home).await?;
        let found = node.ask(survey(false)).await?;
        Ok(Surveyed {
            node,
            found,
            base: None,
        })
    }
}

async fn store_listing(
    node: &mut NodeLink,
    set: &ScheduledSet<'_>,
    base: &Header,
    key: &Key,
) -> Result<()> {
    let upload = set
        .store
        .put(&set.location.join(&Item::Listing(base.name.clone()).name()))
        .await?;
    node.send(any_copy(&base.name, Kind::SendListing(NOTHING)))
        .await?;
    let writer = seal(
        node,
        listing_header(base, key),
        key.clone(),
        upload.blocking(),
    )
    .await?;
    let (upload, _) = blocking(move || writer.finish().map_err(failed)).await?;
    upload.into_inner().finish().await?;
    Ok(())
}
