//! Writes the sealed backup of a volume.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::time::{Duration, SystemTime};

use swarmlet_archive::sealed::{self, Header, Key};
use swarmlet_aws::store::Store;
use swarmlet_core::backup_sets::BackupSet;
use swarmlet_core::model::{
    BackupNote, Dump, EngineNetwork, LastBackup, Location, Operation, OperationAction as Action,
    OperationPhase as Phase, Task, Timestamp, Volume,
};
use swarmlet_core::operations::live::can_copy_live;
use swarmlet_core::operations::members::{
    MemberVolumes, backup_name, backup_record, check_dump, dump_source,
};
use swarmlet_core::operations::plan_backup;
use swarmlet_core::schema;
use swarmlet_core::state::State;
use swarmlet_proto::v1;
use swarmlet_proto::v1::volume_request::Kind;

use super::driver::new_operation;
use super::node::{NOTHING, NodeLink, blame, has_room, mount_warning, program, recorded};
use super::{
    Result, VolumeDone, VolumeError, Volumes, blocking, failed, file_count, planned, seconds, size,
};

/// Labels of a header: the space that the files need, the command of a dump, and the prefix of the volume's labels.
pub(super) const BYTES: &str = "bytes";
pub(super) const DUMP: &str = "dump";
pub(super) const LABEL: &str = "label.";

/// Labels since version 0.3: the [data](Volume::data), the command that loads a dump, the service that made the dump,
/// and where its container listened.
pub(super) const DATA: &str = "data";
pub(super) const LOAD: &str = "load";
pub(super) const SERVICE: &str = "service";
pub(super) const LISTENER: &str = "listener";

/// Only in memory: the dump comes from a replay of WAL.
pub(super) const REPLAYED: &str = "replayed";

/// What the headers and the padding of a tar archive add to each file.
const TAR_BYTES_PER_FILE: u64 = 2048;

/// What to back up.
#[derive(Debug, Clone)]
pub struct VolumeBackup {
    /// The volume's name.
    pub name: String,
    /// A command for `sh -c` in a task of the volume. Its output is stored instead of the files, and no task stops.
    pub dump: Option<Dump>,
    /// Whether the files are copied while the tasks run.
    pub is_live: bool,
    /// A dump or a live copy is ended if it makes no progress for so long.
    pub stall: Duration,
    /// The backup fails if it needs to hold the tasks for longer.
    pub max_stop: Duration,
}

/// The set of the schedule that gets a backup. Only there can it be a difference or a base.
pub(crate) struct ScheduledSet<'a> {
    pub(crate) store: &'a Store,
    pub(crate) location: Location,
    pub(crate) time: Timestamp,
    /// The sets of this cluster from before the attempt.
    pub(crate) earlier: &'a [BackupSet],
}

/// A backup that lacks only its end.
pub(super) struct Copied<W: Write> {
    pub(super) writer: sealed::Writer<W>,
    pub(super) done: VolumeDone,
    pub(super) restored_bytes: Option<u64>,
    pub(super) database_files: Option<String>,
    pub(super) rewritten_files: Option<String>,
}

/// Where and how a dump is made.
pub(super) struct DumpSource<'a> {
    pub(super) task: &'a Task,
    pub(super) volume: String,
    pub(super) script: &'a str,
}

impl VolumeBackup {
    /// The default of [`stall`](Self::stall). A dump may wait for the lock of a migration.
    pub const STALL: Duration = Duration::from_secs(600);

    /// A backup of the files, with the default time limit.
    #[must_use]
    pub fn of(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            dump: None,
            is_live: false,
            stall: Self::STALL,
            max_stop: Operation::MAX_STOP,
        }
    }
}

impl Volumes {
    /// Writes one sealed backup to `output`, from a thread that may block. After an error, what was written lacks its
    /// end, so no restore accepts it.
    ///
    /// # Errors
    /// The reason, for the user. The tasks start again in any case.
    pub async fn back_up<W: Write + Send + 'static>(
        &self,
        request: &VolumeBackup,
        key: &Key,
        output: W,
    ) -> Result<(W, BackupNote, VolumeDone)> {
        self.back_up_in(request, key, None, output).await
    }

    pub(super) async fn back_up_in<W: Write + Send + 'static>(
        &self,
        request: &VolumeBackup,
        key: &Key,
        set: Option<&ScheduledSet<'_>>,
        output: W,
    ) -> Result<(W, BackupNote, VolumeDone)> {
        let (state, at) = (self.free(&request.name).await?, self.raft.now());
        let lease = self.lease_for_backup(&state, &request.name).await?;
        let copied = match &request.dump {
            Some(dump) => {
                let (task, volume) = dump_source(&state, &request.name)?;
                let script = if state
                    .service(&task.service)
                    .is_some_and(|service| service.spec.has_primary())
                {
                    Dump::primary_script(&dump.command)
                } else {
                    Dump::dump_script(&dump.command)
                };
                let source = DumpSource {
                    task,
                    volume,
                    script,
                };
                let dumped = self
                    .dump(&state, &source, dump, request.stall, key, output)
                    .await;
                check_dump(&state, &*self.current().await, &request.name)?;
                let (writer, done) = dumped?;
                Copied {
                    writer,
                    done,
                    restored_bytes: None,
                    database_files: None,
                    rewritten_files: None,
                }
            }
            None if request.is_live => {
                Box::pin(self.live_files(&state, request, key, set, output)).await?
            }
            None => self.files(&state, request, key, output).await?,
        };
        let (writer, mut done) = (copied.writer, copied.done);
        let (output, summary) = blocking(move || writer.finish().map_err(failed)).await?;
        if let Some(lease) = lease {
            lease.end().await;
        }
        let (name, stored) = (&request.name, size(summary.bytes));
        done.summary = format!(
            "Backed up volume {name}: {}; {stored} with SHA-256 {}.",
            done.summary, summary.sha256
        );
        let note = BackupNote {
            volume: name.clone(),
            data: backup_record(&state, name)
                .map(Volume::data)
                .unwrap_or_default(),
            backup: LastBackup {
                at,
                bytes: summary.bytes,
                is_dump: request.dump.is_some(),
                restored_bytes: copied.restored_bytes,
                database_files: copied.database_files,
                rewritten_files: copied.rewritten_files,
                ..LastBackup::default()
            },
        };
        Ok((output, note, done))
    }

    pub(super) async fn dump<W: Write + Send + 'static>(
        &self,
        state: &State,
        source: &DumpSource<'_>,
        dump: &Dump,
        stall: Duration,
        key: &Key,
        output: W,
    ) -> Result<(sealed::Writer<W>, VolumeDone)> {
        let (name, task) = (&source.volume, source.task);
        let home = planned(task.node.as_ref())?;
        let mut node = self.connect(&home).await?;
        let place = format!("{} on {}", task.name(), node.hostname);
        self.note(format!("making a dump of volume {name} in task {place}"));
        let program = v1::VolumeProgram {
            stall_ms: u64::try_from(stall.as_millis()).unwrap_or(u64::MAX),
            ..program(task, name, source.script)
        };
        let (mut all, warnings) = dump_labels(state, task, name, &mut node).await?;
        all.insert(DUMP.to_owned(), dump.command.clone());
        all.extend(dump.load.clone().map(|load| (LOAD.to_owned(), load)));
        let header = header(state, sealed::Kind::Dump, &backup_name(state, name), all);
        node.send(recorded(state, name, Kind::Dump(program)))
            .await?;
        let writer = seal(&mut node, header, key.clone(), output).await?;
        let dumped = node.reply().await?;
        let done = VolumeDone {
            summary: format!("a dump of {}", size(dumped.bytes)),
            warnings: [dumped.warnings, warnings].concat(),
            ..VolumeDone::default()
        };
        Ok((writer, done))
    }

    async fn files<W: Write + Send + 'static>(
        &self,
        state: &State,
        request: &VolumeBackup,
        key: &Key,
        output: W,
    ) -> Result<Copied<W>> {
        let name = &request.name;
        let plan = plan_backup(state, name)?;
        let source = plan.source.as_ref().and_then(|id| state.node(id));
        let is_upgraded = source.is_some_and(|node| can_copy_live(state, node));
        let mut node = self.connect(&planned(plan.source.as_ref())?).await?;
        let found = node
            .ask(recorded(state, name, Kind::Measure(NOTHING)))
            .await?;
        let header = header(state, sealed::Kind::Volume, name, labels(&found));
        let driven = self.begin(new_operation(plan, request.max_stop)?).await?;
        let mut has_room = has_room(&found, found.bytes + found.files * TAR_BYTES_PER_FILE);
        if has_room && is_upgraded {
            has_room = driven.run(self.first_pass(state, name, &mut node)).await?;
        }
        let services = driven.run(driven.hold()).await?;
        let spool = recorded(state, name, Kind::Spool(NOTHING));
        let mut copy = if has_room {
            driven.run(node.ask(spool)).await?
        } else {
            v1::VolumeReply::default()
        };
        // If this step is accepted, no task ran while the files were read.
        let release = driven.take(Action::Succeed, Phase::Succeeded);
        let (writer, held);
        if copy.exists {
            driven.run(release).await?;
            held = driven.held_for();
            self.note(format!(
                "the tasks of volume {name} can start again; storing the copy"
            ));
            node.send(recorded(state, name, Kind::Unspool(NOTHING)))
                .await?;
            writer = seal(&mut node, header, key.clone(), output).await?;
        } else {
            self.note(format!(
                "{} has too little disk space for a temporary copy of volume {name}, so the volume's tasks stay \
                 stopped until the backup is stored",
                node.hostname
            ));
            let pack = recorded(state, name, Kind::Pack(v1::VolumePack { stopped: true }));
            driven.run(node.send(pack)).await?;
            writer = driven
                .run(seal(&mut node, header, key.clone(), output))
                .await?;
            copy = driven.run(node.reply()).await?;
            driven.run(release).await?;
            held = driven.held_for();
        }
        // A program that stops may remove large files, such as a write-ahead log.
        let (files, bytes) = copy
            .length
            .map_or((found.files, found.bytes), |length| (copy.files, length));
        let summary = format!(
            "{}, {}, tasks stopped for {}",
            file_count(files),
            size(bytes),
            seconds(held)
        );
        Ok(Copied {
            writer,
            done: VolumeDone {
                warnings: Vec::from_iter(mount_warning(name, &found)),
                ..VolumeDone::new(summary, services)
            },
            restored_bytes: copy.length.filter(|_| is_upgraded),
            database_files: None,
            rewritten_files: None,
        })
    }

    /// Returns whether the node has room for the copy.
    async fn first_pass(&self, state: &State, name: &str, node: &mut NodeLink) -> Result<bool> {
        self.note(format!(
            "copying volume {name} on {}; its tasks stop afterwards, for the last changes",
            node.hostname
        ));
        let copied = node
            .ask(recorded(state, name, Kind::SpoolLive(NOTHING)))
            .await?;
        // If the node was drained meanwhile, its tasks would not start again.
        plan_backup(&self.raft.state(), name)?;
        Ok(copied.exists)
    }
}

/// What the load of a task's dump must know about its container and its volume, and the warnings about that volume.
pub(super) async fn dump_labels(
    state: &State,
    task: &Task,
    name: &str,
    node: &mut NodeLink,
) -> Result<(BTreeMap<String, String>, Vec<String>)> {
    let mut all = BTreeMap::from([(SERVICE.to_owned(), task.service_name.clone())]);
    let home = task.node.as_ref().and_then(|id| state.node(id));
    if !home.is_some_and(|home| schema::can_load(state, home)) {
        return Ok((all, Vec::new()));
    }
    let observe = Kind::Observe(program(task, name, "").task_id);
    let seen = node.ask(recorded(state, name, observe)).await?;
    all.extend(labels(&seen));
    // Otherwise the sockets may be those of other programs.
    if !task.spec.has_sidecars() && task.spec.engine_network() != Some(EngineNetwork::Host) {
        all.insert(LISTENER.to_owned(), seen.listener.to_string());
    }
    // A restore through a primary replaces no directory.
    let warning = mount_warning(name, &seen).filter(|_| MemberVolumes::of(state, name).is_none());
    Ok((all, Vec::from_iter(warning)))
}

pub(super) fn labels(found: &v1::VolumeReply) -> BTreeMap<String, String> {
    let own = found.labels.iter();
    let own = own.map(|(name, value)| (format!("{LABEL}{name}"), value.clone()));
    own.chain([(BYTES.to_owned(), found.bytes.to_string())])
        .collect()
}

pub(super) fn header(
    state: &State,
    kind: sealed::Kind,
    name: &str,
    mut labels: BTreeMap<String, String>,
) -> Header {
    let data = backup_record(state, name).map(|it| it.data().0.to_string());
    labels.extend(data.map(|data| (DATA.to_owned(), data)));
    Header {
        kind,
        cluster: state
            .cluster()
            .map(|it| it.id.to_string())
            .unwrap_or_default(),
        name: name.to_owned(),
        time: SystemTime::now(),
        labels,
    }
}

/// Writes the next body of a node into a backup, which is not finished yet.
pub(super) async fn seal<W: Write + Send + 'static>(
    node: &mut NodeLink,
    header: Header,
    key: Key,
    output: W,
) -> Result<sealed::Writer<W>> {
    let hostname = node.hostname.clone();
    let copy = move |body: &mut (dyn Read + Send)| {
        let mut writer = sealed::Writer::new(output, &key, &header).map_err(failed)?;
        writer
            .copy_from(&mut Blamed(body, &hostname))
            .map_err(failed)?;
        Ok::<_, VolumeError>(writer)
    };
    let sealed = node
        .link
        .input
        .read_with(move |body| copy(body).map_err(io::Error::other));
    sealed.await.map_err(failed)
}

/// A body whose errors name the node that sends it.
struct Blamed<'a>(&'a mut (dyn Read + Send), &'a str);

impl Read for Blamed<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0
            .read(buffer)
            .map_err(|error| io::Error::other(blame(self.1, &error)))
    }
}
