//! Restores a volume from a sealed backup or from a tar archive.

use std::collections::BTreeMap;
use std::io::{Cursor, Read, Write};
use std::time::{Duration, UNIX_EPOCH};

use swarmlet_archive::sealed::{self, Header, Key};
use swarmlet_core::model::{
    Operation, OperationAction as Action, OperationPhase as Phase, Timestamp,
};
use swarmlet_core::operations::{Plan, plan_restore, running_user, unused_name};
use swarmlet_core::state::State;
use swarmlet_proto::v1;
use swarmlet_proto::v1::volume_request::Kind;

use super::backup::{BYTES, DUMP, LABEL};
use super::node::{NOTHING, NodeLink, any_copy, program, recorded, staged};
use super::{
    Result, VolumeDone, VolumeError, Volumes, blocking, failed, named_node, planned, size,
};

/// What to restore, and where.
#[derive(Debug, Clone)]
pub struct VolumeRestore {
    /// The volume's name. It may differ from the name in the backup.
    pub name: String,
    /// The name or the identifier of the node that gets the data; `None` lets [`plan_restore`] choose.
    pub node: Option<String>,
    /// A command for `sh -c` in a task of the volume. It is required for a dump, which it gets as its input.
    pub load: Option<String>,
    /// Whether existing data may be replaced.
    pub replace: bool,
    /// The restore fails if the tasks take longer to stop.
    pub max_stop: Duration,
}

impl VolumeRestore {
    /// A restore of files that replaces any data, with the default node and time limit.
    #[must_use]
    pub fn of(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            node: None,
            load: None,
            replace: true,
            max_stop: Operation::MAX_STOP,
        }
    }
}

/// What a user has given.
struct Opened {
    /// `None` for a plain tar archive.
    header: Option<Header>,
    /// A backup's content ends only if the whole backup is intact.
    content: Box<dyn Read + Send>,
}

impl Volumes {
    /// Restores a volume from `input`, which is read from a thread that may block. Nothing changes before all of it is on
    /// the node and verified.
    ///
    /// # Errors
    /// The reason, for the user. The volume is then unchanged, unless the text says otherwise.
    pub async fn restore(
        &self,
        request: &VolumeRestore,
        key: &Key,
        input: impl Read + Send + 'static,
    ) -> Result<VolumeDone> {
        let key = key.clone();
        let opened = blocking(move || open(input, &key)).await?;
        let state = self.current().await;
        let header = opened.header.as_ref();
        match (header.map(|it| it.kind), &request.load) {
            (Some(sealed::Kind::Cluster | sealed::Kind::Images), _) => Err(failed(
                "this is the backup of a cluster: use `swarmlet cluster restore`",
            )),
            (Some(sealed::Kind::Dump), Some(command)) => {
                self.load(&state, request, command, opened).await
            }
            (Some(sealed::Kind::Dump), None) => Err(failed(format_args!(
                "this backup is the output of `{}`: start the service of volume {}, then repeat the restore with \
                 --load COMMAND, which gets that output as its input",
                opened.label(DUMP).unwrap_or("a command"),
                request.name
            ))),
            (_, Some(_)) => Err(failed(
                "this backup contains files, not a dump: restore it without --load",
            )),
            (_, None) => self.replace(&state, request, opened).await,
        }
    }

    async fn load(
        &self,
        state: &State,
        request: &VolumeRestore,
        command: &str,
        opened: Opened,
    ) -> Result<VolumeDone> {
        let (name, origin) = (&request.name, opened.origin());
        let task = running_user(state, name)?;
        let mut node = self.connect(&planned(task.node.as_ref())?).await?;
        let place = format!("task {} on {}", task.name(), node.hostname);
        if !request.replace {
            return Err(VolumeError::Unconfirmed(format!(
                "This loads {origin} into {place}, which changes the data of volume {name}."
            )));
        }
        self.note(format!("loading {origin} into {place}"));
        let load = recorded(state, name, Kind::Load(program(task, name, command)));
        let bytes = size(send(&mut node, load, opened.content).await?.bytes);
        Ok(VolumeDone {
            summary: format!("Loaded {origin} into {place}: {bytes}."),
            services: Vec::new(),
        })
    }

    async fn replace(
        &self,
        state: &State,
        request: &VolumeRestore,
        opened: Opened,
    ) -> Result<VolumeDone> {
        let (name, origin) = (&request.name, opened.origin());
        let target = request.node.as_deref().map(|it| named_node(state, it));
        let plan = plan_restore(state, name, target.transpose()?)?;
        let mut node = self.connect(&planned(plan.target.as_ref())?).await?;
        let found = node.ask(any_copy(name, Kind::Measure(NOTHING))).await?;
        let hostname = node.hostname.clone();
        let unused = unused_name(state, name);
        // The name in the backup is not mistyped: its service may be deployed afterwards.
        let is_own_name = opened.header.as_ref().is_some_and(|it| it.name == *name);
        let doubt = unused.clone().filter(|_| !is_own_name);
        let reasons = loss(state, &plan, &hostname, &found).into_iter();
        let reasons: Vec<String> = reasons.chain(doubt).collect();
        if !reasons.is_empty() && !request.replace {
            return Err(VolumeError::Unconfirmed(format!(
                "This restores volume {name} on {hostname} from {origin}. {}",
                reasons.join(" ")
            )));
        }
        if let Some(unused) = unused {
            self.note(unused);
        }
        let needed = opened.label(BYTES).and_then(|bytes| bytes.parse().ok());
        let driven = self.begin(plan, request.max_stop).await?;
        let operation = &driven.operation;
        let stage = v1::VolumeRequest {
            labels: opened.volume_labels(),
            ..staged(operation, name, Kind::Stage(NOTHING))
        };
        let work = async {
            let disk = node.ask(stage).await?;
            node.check_room(&disk, needed.unwrap_or(0))?;
            self.note(format!("unpacking {origin} on {hostname}"));
            let unpack = staged(operation, name, Kind::Unpack(NOTHING));
            let unpacked = send(&mut node, unpack, opened.content).await?;
            let services = driven.hold().await?;
            driven.take(Action::Install, Phase::Installing).await?;
            Ok((unpacked, services))
        };
        let (unpacked, services) = driven.run(work).await?;
        driven.installed().await?;
        let (files, bytes) = (unpacked.files, size(unpacked.bytes));
        let summary =
            format!("Restored volume {name} on {hostname} from {origin}: {files} files, {bytes}.");
        let summary = driven.with_stranded(summary);
        Ok(VolumeDone { summary, services })
    }
}

impl Opened {
    fn label(&self, name: &str) -> Option<&str> {
        Some(self.header.as_ref()?.labels.get(name)?)
    }

    fn volume_labels(&self) -> BTreeMap<String, String> {
        let all = self.header.iter().flat_map(|header| &header.labels);
        all.filter_map(|(name, value)| Some((name.strip_prefix(LABEL)?.to_owned(), value.clone())))
            .collect()
    }

    fn origin(&self) -> String {
        let Some(header) = &self.header else {
            return "a tar archive".to_owned();
        };
        let age = header.time.duration_since(UNIX_EPOCH).unwrap_or_default();
        let time = Timestamp(0).after(age);
        format!("the backup of {} from {time}", header.name)
    }
}

/// The data that tasks lose by a restore; `None` if there is none.
fn loss(state: &State, plan: &Plan, hostname: &str, found: &v1::VolumeReply) -> Option<String> {
    let elsewhere = state.volume(&plan.volumes[0]);
    let elsewhere = elsewhere.filter(|_| plan.source != plan.target);
    let left = elsewhere.map(|it| format!("The data on {} is no longer used.", it.hostname));
    let deleted = (found.files > 0).then(|| {
        let (files, bytes) = (found.files, size(found.bytes));
        format!("The {files} files ({bytes}) that it has on {hostname} are deleted.")
    });
    let parts: Vec<String> = deleted.into_iter().chain(left).collect();
    (!parts.is_empty()).then(|| parts.join(" "))
}

/// Recognises the format by the first block.
fn open(mut input: impl Read + Send + 'static, key: &Key) -> Result<Opened> {
    let mut start = Vec::new();
    let read = input.by_ref().take(512).read_to_end(&mut start);
    read.map_err(failed)?;
    let is_tar = start.get(257..262) == Some(b"ustar".as_slice());
    if start.is_empty() {
        return Err(failed("the backup is empty: check the name of the file"));
    }
    if !is_tar && !start.starts_with(b"age-encryption.org/") {
        return Err(failed(
            "this is neither a swarmlet backup nor a tar archive. Unpack a compressed archive first, as in \
             `gunzip -c FILE | swarmlet volume restore --yes VOLUME -`",
        ));
    }
    let whole = Cursor::new(start).chain(input);
    if is_tar {
        return Ok(Opened {
            header: None,
            content: Box::new(whole),
        });
    }
    let reader = sealed::Reader::open(whole, key).map_err(|error| match error {
        sealed::Error::WrongKey => failed(format_args!("{error}, with --key-file")),
        _ => failed(error),
    })?;
    Ok(Opened {
        header: Some(reader.header().clone()),
        content: Box::new(reader),
    })
}

/// Sends a request with a body. The body gets its end only if all of `content` could be read.
async fn send(
    node: &mut NodeLink,
    request: v1::VolumeRequest,
    mut content: Box<dyn Read + Send>,
) -> Result<v1::VolumeReply> {
    node.send(request).await?;
    let mut body = node.link.output.writer();
    let sent = blocking(move || {
        let mut buffer = vec![0; 256 << 10];
        // If the node takes no more, its reply has the reason.
        loop {
            match content.read(&mut buffer).map_err(failed)? {
                0 => return Ok(body.finish().is_ok()),
                length if body.write_all(&buffer[..length]).is_err() => return Ok(false),
                _ => {}
            }
        }
    });
    Ok(tokio::try_join!(sent, node.reply())?.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_backups_and_tar_archives_are_opened() {
        let key = Key::generate();
        let check = |bytes: Vec<u8>| match open(Cursor::new(bytes), &key) {
            Ok(opened) => opened.origin(),
            Err(error) => error.to_string(),
        };
        let mut tar = vec![0; 1024];
        // Zeros are a valid archive without files, which would empty the volume.
        assert!(check(tar.clone()).starts_with("this is neither"));
        tar[257..262].copy_from_slice(b"ustar");
        assert_eq!(check(tar), "a tar archive");
        assert!(check(Vec::new()).starts_with("the backup is empty"));
        let header = Header {
            kind: sealed::Kind::Volume,
            cluster: String::new(),
            name: "data".to_owned(),
            time: UNIX_EPOCH,
            labels: BTreeMap::new(),
        };
        let backup = |key| {
            let writer = sealed::Writer::new(Vec::new(), key, &header).unwrap();
            writer.finish().unwrap().0
        };
        let expected = "the backup of data from 1970-01-01T00:00:00.000Z";
        assert_eq!(check(backup(&key)), expected);
        let other = Key::generate();
        assert!(check(backup(&other)).ends_with("with --key-file"));
    }
}
