//! Reads and writes the directories of volumes for a manager. `core/src/data/operations/mod.rs` has the design.
//!
//! Incoming data is staged in a second volume of the engine, `swarmlet-staging-OPERATION-NAME`. It is on the right file
//! system, users can see it, and the real volume does not exist before its data is complete. A volume with a mount inside
//! is not replaced: the mount would move away with the old files.

mod live;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::future::pending;
use std::io::{self, BufReader, Seek};
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, Weak};
use std::time::Duration;

use swarmlet_archive::tree::{self, Listing, Source, Totals};
use swarmlet_core::model::OperationId;
use swarmlet_core::operations::kept;
use swarmlet_core::operations::loader::scratch_prefix;
use swarmlet_proto::bulk::Link;
use swarmlet_proto::v1::volume_request::Kind;
use swarmlet_proto::v1::{VolumeProgram, VolumeReply, VolumeRequest, VolumeTidy};
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::disk::{free_bytes, has_files_below, spare_bytes, temporary, usage};
use super::spool::Spool;
use super::swap::Staging;
use super::{blocking, observe, program, too_old};
use crate::alarm::{Alarm, Duty};
use crate::runtime::inner_directories::OF_TASKS;
use crate::runtime::volume::{HostVolume, inner_mounts};
use crate::runtime::{Runtime, Scope};

/// How often the engine is asked whether a volume is unused, and the pause in between. Its list of containers may lag
/// behind the end of a task.
const UNUSED_WAIT: (u32, Duration) = (10, Duration::from_millis(200));

/// How often a load looks whether its operation has been tidied.
const TIDY_POLL: Duration = Duration::from_millis(200);

/// Lets only one connection at a time change the data of a volume: a clean-up may arrive while a copy still ends.
#[derive(Clone, Default)]
pub(super) struct Locks(Arc<std::sync::Mutex<BTreeMap<String, Weak<Mutex<()>>>>>);

/// The staging volumes that cannot be emptied. The leader repeats each clean-up on a new connection.
static UNCLEARED: std::sync::Mutex<BTreeMap<String, Alarm>> =
    std::sync::Mutex::new(BTreeMap::new());

/// The volumes of the node, for one connection.
pub(super) struct Volumes {
    runtime: Arc<dyn Runtime>,
    scope: Arc<Scope>,
    locks: Locks,
    /// What the other side has of each volume.
    sent: BTreeMap<String, Listing>,
    spool: Option<File>,
    copy: Option<Spool>,
    live: Option<live::LiveBackup>,
}

impl Locks {
    async fn lock(&self, volume: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            all.retain(|_, lock| lock.strong_count() > 0);
            let lock = all.get(volume).and_then(Weak::upgrade).unwrap_or_default();
            all.insert(volume.to_owned(), Arc::downgrade(&lock));
            lock
        };
        lock.lock_owned().await
    }
}

impl Volumes {
    pub(super) fn new(runtime: Arc<dyn Runtime>, scope: Arc<Scope>, locks: Locks) -> Self {
        Self {
            runtime,
            scope,
            locks,
            sent: BTreeMap::new(),
            spool: None,
            copy: None,
            live: None,
        }
    }

    pub(super) async fn answer(
        &mut self,
        mut request: VolumeRequest,
        link: &mut Link,
    ) -> io::Result<VolumeReply> {
        let kind = request.kind.take().ok_or_else(too_old)?;
        let locked = match request.operation.is_empty() {
            true => None,
            false => Some(self.locks.lock(&request.volume).await),
        };
        let of_length = |bytes| {
            counted(Totals {
                bytes,
                ..Totals::default()
            })
        };
        match kind {
            Kind::Measure(_) => self.measure(&request).await,
            Kind::Stage(_) => self.stage(&request).await,
            Kind::Pack(pack) if pack.stopped => self.pack(&request, Source::Stopped, link).await,
            Kind::Pack(_) => self.pack(&request, Source::Live, link).await,
            Kind::SpoolLive(_) => self.spool(&request, Source::Live).await,
            Kind::Spool(_) => self.spool(&request, Source::Stopped).await,
            Kind::Unspool(_) => self.unspool(link).await.map(of_length),
            Kind::Unpack(_) => {
                let staged = self.staging(&request).await?.ok_or_else(unstaged)?.1;
                let unpacked = link.input.read_with(move |body| {
                    staged.note_unpacking()?;
                    staged.unpack(body)
                });
                let totals = unpacked.await?;
                self.check_complete(&request).await?;
                Ok(counted(totals))
            }
            Kind::Install(_) => self.install(&request).await,
            Kind::Tidy(tidy) => self.tidy(&request, tidy).await,
            Kind::Dump(command) => {
                program::dump(&*self.runtime, &self.scope, &command, &link.output).await
            }
            Kind::Load(command) => {
                let dump = receive(link, directory(&self.recorded(&request).await?)?).await?;
                self.load(&command, dump).await
            }
            Kind::Receive(_) => {
                let staged = self.staging(&request).await?.ok_or_else(unstaged)?.1;
                let dump = self.spool.insert(receive(link, staged.0.clone()).await?);
                Ok(VolumeReply {
                    free_bytes: free_bytes(&staged.0)?.min(staged.read(free_bytes)?),
                    ..of_length(dump.metadata()?.len())
                })
            }
            Kind::LoadReceived(command) if locked.is_some() => {
                drop(locked);
                self.load_until_tidy(&request, &command).await
            }
            Kind::LoadReceived(command) => {
                let dump = self.spool.take().ok_or_else(unstaged)?;
                self.load(&command, dump).await
            }
            Kind::Collect(_) => self.collect(&request).await,
            Kind::Observe(task) => self.observe(&request, &task).await,
            Kind::Survey(survey) => self.survey(&request, survey, link).await,
            Kind::PackLive(copy) => {
                self.pack_live(&request, copy.try_into().map_err(|_| too_old())?, link)
                    .await
            }
            Kind::SendListing(_) => self.send_listing(link).await,
            Kind::HasPath(path) => self.has_path(&request, path).await,
            Kind::RestorePath(path) => self.restore_path(&request, path, link).await,
        }
    }

    async fn load(&self, command: &VolumeProgram, dump: File) -> io::Result<VolumeReply> {
        program::load(&*self.runtime, &self.scope, command, dump.into(), pending()).await
    }

    /// The next restore waits for the clean-up after this one. A paused or dead manager can therefore not overwrite its data.
    async fn load_until_tidy(
        &mut self,
        request: &VolumeRequest,
        command: &VolumeProgram,
    ) -> io::Result<VolumeReply> {
        let _loading = self.locks.lock(&staging_name(request)?).await;
        let Staging(staged) = self.staging(request).await?.ok_or_else(unstaged)?.1;
        let dump = self.spool.take().ok_or_else(unstaged)?;
        let tidied = async {
            while tokio::fs::try_exists(&staged).await.unwrap_or(true) {
                tokio::time::sleep(TIDY_POLL).await;
            }
        };
        program::load(&*self.runtime, &self.scope, command, dump.into(), tidied).await
    }

    async fn observe(&self, request: &VolumeRequest, task: &str) -> io::Result<VolumeReply> {
        let mut reply = observe::container(&*self.runtime, &self.scope, task).await?;
        // A dump also works for a volume whose files the daemon cannot see.
        if request.identity.is_some()
            && let Ok(found) = self.measure(request).await
        {
            (reply.bytes, reply.labels, reply.mounts) = (found.bytes, found.labels, found.mounts);
        }
        Ok(reply)
    }

    async fn collect(&self, request: &VolumeRequest) -> io::Result<VolumeReply> {
        let staging = self.staging(request).await?.ok_or_else(unstaged)?.1;
        let name = format!("{}0", self.scratch_prefix(request)?);
        let scratch = directory(&self.find(&name).await?.ok_or_else(unstaged)?)?;
        self.check_unused(&name).await?;
        let taken = blocking(move || {
            staging.take(&scratch)?;
            staging.read(|incoming| usage(incoming.to_owned()))
        });
        taken.await
    }

    async fn tidy(&self, request: &VolumeRequest, tidy: VolumeTidy) -> io::Result<VolumeReply> {
        if let Some((volume, staging)) = self.staging(request).await? {
            if tidy.undo {
                self.undo(&request.volume, &staging).await?;
            } else if let Some(name) = tidy.kept_as {
                self.keep_replaced(&request.volume, &staging, &name).await?;
            }
            let cleared = blocking(move || staging.clear()).await;
            note_clearing(&volume.reported.name, cleared.as_ref().err());
            cleared?;
            self.remove(&volume).await?;
        }
        note_clearing(&staging_name(request)?, None);
        let _load_has_ended = self.locks.lock(&staging_name(request)?).await;
        let prefix = self.scratch_prefix(request)?;
        for volume in self
            .runtime
            .volumes()
            .await
            .map_err(io::Error::other)?
            .volumes
        {
            if volume.reported.name.starts_with(&prefix) {
                self.remove(&volume).await?;
            }
        }
        Ok(VolumeReply::default())
    }

    /// Puts the replaced data into the volume `name`. Only then it deletes the copy that this one supersedes.
    async fn keep_replaced(&self, volume: &str, staging: &Staging, name: &str) -> io::Result<()> {
        let is_of_files = staging.is_unpacked()?;
        if staging.has_replaced()? {
            let label = is_of_files.then(|| (kept::LABEL.to_owned(), volume.to_owned()));
            let copy = match self.find(name).await? {
                Some(copy) => Ok(copy),
                None => {
                    self.runtime
                        .create_volume(name, &BTreeMap::from_iter(label))
                        .await
                }
            };
            let (staging, copy) = (staging.clone(), copy.map_err(io::Error::other)?);
            blocking(move || staging.keep_replaced(&directory(&copy)?)).await?;
        }
        if !is_of_files || self.find(name).await?.is_none() {
            return Ok(());
        }
        for copy in self
            .runtime
            .volumes()
            .await
            .map_err(io::Error::other)?
            .volumes
        {
            let earlier = &copy.reported.name;
            // A copy that a container uses stays until the next restore.
            if earlier != name
                && kept::is_superseded(&copy.reported, &copy.labels, volume)
                && let Err(error) = self.remove(&copy).await
            {
                tracing::warn!(%error, "cannot delete volume {earlier}");
            }
        }
        Ok(())
    }

    fn scratch_prefix(&self, request: &VolumeRequest) -> io::Result<String> {
        let operation = OperationId::parse(&request.operation).map_err(io::Error::other)?;
        Ok(scratch_prefix(&operation, self.scope.node.as_str()))
    }

    async fn measure(&self, request: &VolumeRequest) -> io::Result<VolumeReply> {
        let volume = match request.identity {
            Some(_) => Some(self.recorded(request).await?),
            None => self.find(&request.volume).await?,
        };
        let Some(volume) = volume else {
            return Ok(VolumeReply::default());
        };
        let directory = directory(&volume)?;
        let pending = self.pending(&request.volume).await?;
        blocking(move || {
            let mut found = VolumeReply {
                free_bytes: free_bytes(&directory)?,
                labels: volume.labels,
                mounts: inner_mounts(&directory)?,
                ..usage(directory)?
            };
            for more in pending.into_iter().filter_map(|data| usage(data).ok()) {
                found.files += more.files;
                found.bytes += more.bytes;
                found.length = Some(found.length().saturating_add(more.length()));
            }
            Ok(found)
        })
        .await
    }

    async fn pending(&self, name: &str) -> io::Result<Vec<PathBuf>> {
        self.runtime
            .pending_data(name)
            .await
            .map_err(io::Error::other)
    }

    /// Refuses staged files without the data of an image's `VOLUME`, if the volume has some.
    async fn check_complete(&self, request: &VolumeRequest) -> io::Result<()> {
        let (name, paths) = (request.volume.clone(), request.inner_paths.clone());
        if paths.is_empty() {
            return Ok(());
        }
        let Some(present) = self.find(&name).await?.and_then(|volume| volume.directory) else {
            return Ok(());
        };
        let staging = self.staging(request).await?.ok_or_else(unstaged)?.1;
        let has_pending = !self.pending(&name).await?.is_empty();
        let check = move |staged: &Path| {
            let has = |top: &Path, path: &str| {
                has_files_below(top, path) || has_files_below(top, OF_TASKS)
            };
            let is_lost =
                |path: &&String| !has(staged, path) && (has_pending || has(&present, path));
            paths.iter().find(is_lost).map_or(Ok(()), |path| {
                Err(io::Error::other(format!(
                    "this backup has no file in directory {path} of volume {name}, which is a VOLUME of the image \
                     (backups made by version 0.3.0 omit that data): choose another backup; to restore anyway and \
                     delete that data, pass --allow-empty"
                )))
            })
        };
        blocking(move || staging.read(check)).await
    }

    async fn pack(
        &mut self,
        request: &VolumeRequest,
        source: Source,
        link: &mut Link,
    ) -> io::Result<VolumeReply> {
        let directory = directory(&self.recorded(request).await?)?;
        if source == Source::Stopped {
            self.check_unused(&request.volume).await?;
        }
        let (since, mut body) = (self.sent.remove(&request.volume), link.output.writer());
        let packed = blocking(move || {
            let packed = tree::pack(&directory, source, since.as_ref(), &mut body);
            let packed = packed.map_err(io::Error::other)?;
            body.finish().map(|_| packed)
        });
        let packed = packed.await?;
        let reply = described(&packed.listing);
        self.sent.insert(request.volume.clone(), packed.listing);
        Ok(VolumeReply {
            bytes: packed.totals.bytes,
            ..reply
        })
    }

    async fn spool(&mut self, request: &VolumeRequest, source: Source) -> io::Result<VolumeReply> {
        let directory = directory(&self.recorded(request).await?)?;
        if source == Source::Stopped {
            self.check_unused(&request.volume).await?;
        }
        let earlier = self.copy.take();
        self.copy = blocking(move || Spool::pass(&directory, source, earlier)).await?;
        Ok(self
            .copy
            .as_ref()
            .map(|copy| described(&copy.listing))
            .unwrap_or_default())
    }

    async fn unspool(&mut self, link: &mut Link) -> io::Result<u64> {
        let (spool, mut body) = (
            self.copy.take().ok_or(io::ErrorKind::NotFound)?,
            link.output.writer(),
        );
        let sent = blocking(move || {
            io::copy(
                &mut BufReader::with_capacity(256 << 10, spool.content()),
                &mut body,
            )?;
            body.finish()
        });
        sent.await
    }

    async fn stage(&self, request: &VolumeRequest) -> io::Result<VolumeReply> {
        let present = self
            .find(&request.volume)
            .await?
            .filter(|_| request.replaces);
        let present = present.and_then(|volume| volume.directory);
        let created = self
            .runtime
            .create_volume(&staging_name(request)?, &request.labels)
            .await;
        let staging = Staging(directory(&created.map_err(io::Error::other)?)?);
        let request = request.clone();
        blocking(move || {
            if let Some(present) = &present {
                check_no_mounts(&request.volume, present)?;
            }
            staging.prepare(present.as_deref(), &request.operation)?;
            if let Some(present) = present.filter(|_| request.keeps_replaced)
                && staging.is_in_place()?
                && usage(present)?.bytes > spare_bytes(&staging.0)?
            {
                return Err(io::Error::other(format!(
                    "volume {} has its own disk, and Docker's disk has no room to keep its present data: free some space \
                     there; to restore files without keeping it, pass --allow-data-loss; to load a dump into the running task, \
                     pass --load COMMAND",
                    request.volume
                )));
            }
            Ok(VolumeReply {
                free_bytes: staging.read(free_bytes)?,
                ..VolumeReply::default()
            })
        })
        .await
    }

    /// An error means that the state of the volume is unknown, and a refusal that it is unchanged.
    async fn install(&self, request: &VolumeRequest) -> io::Result<VolumeReply> {
        let refused = |error: io::Error| VolumeReply {
            refusal: error.to_string(),
            ..VolumeReply::default()
        };
        let Some((staged, staging)) = self.staging(request).await? else {
            return Ok(refused(unstaged()));
        };
        let name = &request.volume;
        let volume = match self.find(name).await? {
            Some(volume) => volume,
            // A user has removed it with the installed data.
            None if staging.has_begun()? => return Ok(refused(unstaged())),
            None => {
                staging.note_creation()?;
                let created = self.runtime.create_volume(name, &staged.labels).await;
                created.map_err(io::Error::other)?
            }
        };
        let installed = async {
            if !staging.has_begun()? {
                self.check_unused(name).await?;
            }
            let (staging, directory, name) = (staging.clone(), directory(&volume)?, name.clone());
            let install = move || {
                if !staging.has_begun()? {
                    check_no_mounts(&name, &directory)?;
                }
                staging.install(&directory)
            };
            blocking(install).await
        };
        match installed.await {
            Ok(()) => Ok(VolumeReply {
                identity: volume.reported.identity,
                ..VolumeReply::default()
            }),
            Err(error) => self.undo(name, &staging).await.map(|()| refused(error)),
        }
    }

    /// Returns a volume to its state before the operation.
    async fn undo(&self, name: &str, staging: &Staging) -> io::Result<()> {
        let Some(volume) = self.find(name).await? else {
            return Ok(());
        };
        if staging.has_begun()? {
            self.check_unused(name).await?;
            let (staging, directory) = (staging.clone(), directory(&volume)?);
            blocking(move || staging.undo(&directory)).await?;
        }
        if staging.has_created()? && fs::read_dir(directory(&volume)?)?.next().is_none() {
            self.remove(&volume).await?;
        }
        Ok(())
    }

    async fn find(&self, name: &str) -> io::Result<Option<HostVolume>> {
        self.runtime.volume(name).await.map_err(io::Error::other)
    }

    async fn remove(&self, volume: &HostVolume) -> io::Result<()> {
        let (name, identity) = (&volume.reported.name, &volume.reported.identity);
        let removed = self.runtime.remove_volume(name, identity).await;
        removed.map_err(io::Error::other)
    }

    /// The volume that the cluster knows as the one with the data.
    async fn recorded(&self, request: &VolumeRequest) -> io::Result<HostVolume> {
        let (name, identity) = (&request.volume, request.identity());
        let found = self.find(name).await?;
        found.filter(|it| it.reported.is(identity)).ok_or_else(|| {
            io::Error::other(format!(
                "the data of volume {name} is missing: see `swarmlet volume inspect {name}`"
            ))
        })
    }

    async fn staging(&self, request: &VolumeRequest) -> io::Result<Option<(HostVolume, Staging)>> {
        let Some(volume) = self.find(&staging_name(request)?).await? else {
            return Ok(None);
        };
        let staging = Staging(directory(&volume)?);
        Ok(Some((volume, staging)))
    }

    /// The state knows only tasks, and only what their nodes have reported. The engine knows every container.
    /// Once none runs, the volume also gets the data that they had below it.
    async fn check_unused(&self, name: &str) -> io::Result<()> {
        let mut users = Vec::new();
        for _ in 0..UNUSED_WAIT.0 {
            users = self
                .runtime
                .volume_users(name)
                .await
                .map_err(io::Error::other)?;
            if users.is_empty() {
                let completed = self.runtime.complete_volume(name).await;
                return completed.map_err(io::Error::other);
            }
            tokio::time::sleep(UNUSED_WAIT.1).await;
        }
        Err(io::Error::other(format!(
            "container {} still uses volume {name}: stop it, and try again",
            users.join(", ")
        )))
    }
}

fn check_no_mounts(name: &str, directory: &Path) -> io::Result<()> {
    inner_mounts(directory)?.first().map_or(Ok(()), |mount| {
        Err(io::Error::other(format!(
            "{mount} is a mount point inside volume {name}, so nothing has changed: unmount \
             it on that node and try again, or restore into the present directories with `--path .`"
        )))
    })
}

fn note_clearing(staging: &str, error: Option<&io::Error>) {
    let mut uncleared = UNCLEARED.lock().unwrap_or_else(PoisonError::into_inner);
    match error {
        Some(error) => uncleared
            .entry(staging.to_owned())
            .or_insert_with(|| Alarm::new(Duty::RemoveReplaced))
            .raise(error),
        None => drop(uncleared.remove(staging)),
    }
}

fn staging_name(request: &VolumeRequest) -> io::Result<String> {
    let operation = OperationId::parse(&request.operation).map_err(io::Error::other)?;
    Ok(format!(
        "swarmlet-staging-{}-{}",
        operation.short(),
        request.volume
    ))
}

fn unstaged() -> io::Error {
    io::Error::other("the copied data was removed before it could be used")
}

fn directory(volume: &HostVolume) -> io::Result<PathBuf> {
    let name = &volume.reported.name;
    volume.directory.clone().ok_or_else(|| {
        io::Error::other(match volume.reported.driver {
            0 => format!(
                "the daemon cannot see the directory of volume {name}: run the daemon on the same host as Docker, with \
                 access to Docker's data directory"
            ),
            _ => format!(
                "volume {name} has a driver or options, so its files are not in Docker's data directory: copy the \
                 files with the tools of that storage, or back them up with --live or `x-backup: live`"
            ),
        })
    })
}

fn counted(totals: Totals) -> VolumeReply {
    VolumeReply {
        exists: true,
        files: totals.files,
        bytes: totals.bytes,
        ..VolumeReply::default()
    }
}

/// All files that a copy has after its last pass.
fn described(listing: &Listing) -> VolumeReply {
    VolumeReply {
        exists: true,
        files: listing.files(),
        length: Some(listing.length()),
        ..VolumeReply::default()
    }
}

/// Writes the next body into a temporary file.
async fn receive(link: &mut Link, volume: PathBuf) -> io::Result<File> {
    let received = link.input.read_with(move |body| {
        let mut file = temporary(&volume)?;
        io::copy(&mut BufReader::with_capacity(256 << 10, body), &mut file)?;
        file.rewind().map(|()| file)
    });
    received.await
}
