//! Opens a backup or a tar archive, and sends its content to a node.

use std::collections::BTreeMap;
use std::io::{Cursor, Read, Write};
use std::time::UNIX_EPOCH;

use swarmlet_archive::sealed::{self, Header, Key};
use swarmlet_core::backup_sets::presumed_data;
use swarmlet_core::model::{Dump, Timestamp, Volume};
use swarmlet_core::operations::loader::Loader;
use swarmlet_core::operations::members::MemberVolumes;
use swarmlet_core::state::State;
use swarmlet_proto::v1;

use super::backup::{DATA, LABEL, LOAD, REPLAYED, SERVICE};
use super::node::NodeLink;
use super::{Result, blocking, failed};

/// What a user has given.
pub(crate) struct Opened {
    /// `None` for a plain tar archive.
    pub(super) header: Option<Header>,
    /// A backup's content ends only if the whole backup is intact.
    pub(super) content: Box<dyn Read + Send>,
}

impl Opened {
    pub(super) fn label(&self, name: &str) -> Option<&str> {
        Some(self.header.as_ref()?.labels.get(name)?)
    }

    pub(super) fn volume_labels(&self) -> BTreeMap<String, String> {
        let all = self.header.iter().flat_map(|header| &header.labels);
        all.filter_map(|(name, value)| Some((name.strip_prefix(LABEL)?.to_owned(), value.clone())))
            .collect()
    }

    pub(super) fn origin(&self) -> String {
        let Some(header) = &self.header else {
            return "a tar archive".to_owned();
        };
        if self.is_replayed() {
            return format!("the state of {} at {} (UTC)", header.name, time(header));
        }
        format!("the backup of {} from {}", header.name, time(header))
    }

    /// Whether its content is made only when it is read, from a base and WAL.
    pub(super) fn is_replayed(&self) -> bool {
        self.label(REPLAYED).is_some()
    }

    /// A tar archive has no time, and counts as older. The clocks of the cluster and of a host may differ a little.
    pub(super) fn is_older_than(&self, other: Timestamp) -> bool {
        let header = self.header.as_ref();
        header.is_none_or(|it| other.since(time(it)).as_secs() > 1)
    }

    pub(super) fn is_dump(&self) -> bool {
        let header = self.header.as_ref();
        header.is_some_and(|it| it.kind == sealed::Kind::Dump)
    }

    /// Its [data](Volume::data), if it is a backup of this volume of this cluster.
    pub(super) fn data(&self, state: &State, name: &str) -> Option<Timestamp> {
        let (header, cluster) = (self.header.as_ref()?, state.cluster()?);
        let named = self.label(DATA).and_then(|it| it.parse().ok());
        let presumed = presumed_data(&state.volume(name).map(Volume::data), time(header));
        let is_own = header.name == name && header.cluster == cluster.id.as_str();
        is_own.then(|| named.map_or(presumed, Timestamp))
    }
}

/// Whether a backup is a dump that no service of the state can load without a user.
pub(crate) fn lacks_load(state: &State, header: &Header) -> bool {
    if let Some(members) = MemberVolumes::of(state, &header.name) {
        let load = MemberVolumes::emptied_with(state, &header.name).and_then(|_| {
            header
                .labels
                .get(LOAD)
                .cloned()
                .or_else(|| members.dump()?.load)
        });
        return header.kind != sealed::Kind::Dump || load.as_deref() != Some(Dump::POSTGRES);
    }
    let dumped_by = header.labels.get(SERVICE).map(String::as_str);
    let can_load = |loader: Loader| header.labels.contains_key(LOAD) || loader.command().is_some();
    header.kind == sealed::Kind::Dump
        && !Loader::of(state, &header.name, dumped_by).is_ok_and(can_load)
}

fn time(header: &Header) -> Timestamp {
    Timestamp(0).after(header.time.duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// Recognises the format by the first block.
pub(super) fn open(mut input: impl Read + Send + 'static, key: &Key) -> Result<Opened> {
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
             `gunzip -c FILE | swarmlet volume restore VOLUME -`. To load a plain dump, pipe it into the database's \
             client with `swarmlet exec`; to restore the backup of another volume, use --from",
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
pub(super) async fn send(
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
    pub(super) fn only_backups_and_tar_archives_are_opened() {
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
