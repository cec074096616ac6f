//! Writes the sealed backup of a volume.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::time::{Duration, Instant, SystemTime};

use swarmlet_archive::sealed::{self, Header, Key, Summary};
use swarmlet_core::model::{Operation, OperationAction as Action, OperationPhase as Phase};
use swarmlet_core::operations::{plan_backup, running_user};
use swarmlet_core::state::State;
use swarmlet_proto::v1;
use swarmlet_proto::v1::volume_request::Kind;

use super::node::{NOTHING, NodeLink, blame, has_room, program, recorded};
use super::{Result, VolumeDone, Volumes, blocking, failed, planned, seconds, size};

/// Labels of a header: the space that the files need, the command of a dump, and the prefix of the volume's labels.
pub(super) const BYTES: &str = "bytes";
pub(super) const DUMP: &str = "dump";
pub(super) const LABEL: &str = "label.";

/// What the headers and the padding of a tar archive add to each file.
const TAR_BYTES_PER_FILE: u64 = 2048;

/// What to back up.
#[derive(Debug, Clone)]
pub struct VolumeBackup {
    /// The volume's name.
    pub name: String,
    /// A command for `sh -c` in a task of the volume. Its output is stored instead of the files, and no task stops.
    pub dump: Option<String>,
    /// The backup fails if it needs to hold the tasks for longer.
    pub max_stop: Duration,
}

impl VolumeBackup {
    /// A backup of the files, with the default time limit.
    #[must_use]
    pub fn of(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            dump: None,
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
    ) -> Result<(W, Summary, VolumeDone)> {
        let state = self.current().await;
        let (writer, mut done) = match &request.dump {
            Some(command) => {
                self.dump(&state, &request.name, command, key, output)
                    .await?
            }
            None => self.files(&state, request, key, output).await?,
        };
        let (output, summary) = blocking(move || writer.finish().map_err(failed)).await?;
        let (name, stored) = (&request.name, size(summary.bytes));
        done.summary = format!(
            "Backed up volume {name}: {}; {stored} with SHA-256 {}.",
            done.summary, summary.sha256
        );
        Ok((output, summary, done))
    }

    async fn dump<W: Write + Send + 'static>(
        &self,
        state: &State,
        name: &str,
        command: &str,
        key: &Key,
        output: W,
    ) -> Result<(sealed::Writer<W>, VolumeDone)> {
        let task = running_user(state, name)?;
        let mut node = self.connect(&planned(task.node.as_ref())?).await?;
        let place = format!("{} on {}", task.name(), node.hostname);
        self.note(format!("making a dump of volume {name} in task {place}"));
        let labels = BTreeMap::from([(DUMP.to_owned(), command.to_owned())]);
        let header = header(state, sealed::Kind::Dump, name, labels);
        let request = recorded(state, name, Kind::Dump(program(task, name, command)));
        node.send(request).await?;
        let (writer, bytes) = seal(node, header, key.clone(), output).await?;
        let done = VolumeDone {
            summary: format!("a dump of {}", size(bytes)),
            services: Vec::new(),
        };
        Ok((writer, done))
    }

    async fn files<W: Write + Send + 'static>(
        &self,
        state: &State,
        request: &VolumeBackup,
        key: &Key,
        output: W,
    ) -> Result<(sealed::Writer<W>, VolumeDone)> {
        let name = &request.name;
        let plan = plan_backup(state, name)?;
        let mut node = self.connect(&planned(plan.source.as_ref())?).await?;
        let found = node
            .ask(recorded(state, name, Kind::Measure(NOTHING)))
            .await?;
        let header = header(state, sealed::Kind::Volume, name, labels(&found));
        let driven = self.begin(plan, request.max_stop).await?;
        let began = Instant::now();
        let services = driven.run(driven.hold()).await?;
        let spool = recorded(state, name, Kind::Spool(NOTHING));
        let is_spooled = has_room(&found, found.bytes + found.files * TAR_BYTES_PER_FILE)
            && driven.run(node.ask(spool)).await?.exists;
        // If this step is accepted, no task ran while the files were read.
        let release = driven.take(Action::Succeed, Phase::Succeeded);
        let (writer, held);
        if is_spooled {
            driven.run(release).await?;
            held = began.elapsed();
            self.note(format!("volume {name} is released; storing the copy"));
            node.send(recorded(state, name, Kind::Unspool(NOTHING)))
                .await?;
            (writer, _) = seal(node, header, key.clone(), output).await?;
        } else {
            self.note(format!(
                "{} has no room for a temporary copy of volume {name}, so its tasks wait until the backup is stored",
                node.hostname
            ));
            let pack = recorded(state, name, Kind::Pack(v1::VolumePack { stopped: true }));
            driven.run(node.send(pack)).await?;
            (writer, _) = driven.run(seal(node, header, key.clone(), output)).await?;
            driven.run(release).await?;
            held = began.elapsed();
        }
        let (files, held) = (found.files, seconds(held));
        let summary = format!("{files} files, {}, held for {held}", size(found.bytes));
        Ok((writer, VolumeDone { summary, services }))
    }
}

fn labels(found: &v1::VolumeReply) -> BTreeMap<String, String> {
    let own = found.labels.iter();
    let own = own.map(|(name, value)| (format!("{LABEL}{name}"), value.clone()));
    own.chain([(BYTES.to_owned(), found.bytes.to_string())])
        .collect()
}

fn header(
    state: &State,
    kind: sealed::Kind,
    name: &str,
    labels: BTreeMap<String, String>,
) -> Header {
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

/// Writes the next body of a node into a backup, which is not finished yet. Also returns the length of the body.
async fn seal<W: Write + Send + 'static>(
    node: NodeLink,
    header: Header,
    key: Key,
    output: W,
) -> Result<(sealed::Writer<W>, u64)> {
    let NodeLink {
        hostname,
        link,
        guard: _guard,
    } = node;
    let mut body = link.input.reader();
    blocking(move || {
        let mut writer = sealed::Writer::new(output, &key, &header).map_err(failed)?;
        let (mut buffer, mut bytes) = (vec![0; 256 << 10], 0);
        loop {
            match body.read(&mut buffer).map_err(|it| blame(&hostname, &it))? {
                0 => return Ok((writer, bytes)),
                length => {
                    writer.write_all(&buffer[..length]).map_err(failed)?;
                    bytes += length as u64;
                }
            }
        }
    })
    .await
}
