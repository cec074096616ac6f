//! Writes an owner into a tar archive while it passes. The engine's own option looks for the user on the host.
//!
//! Only headers change, so long names, attributes and mistakes reach the engine as they are.

use std::io;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use tar::{EntryType, GnuHeader, Header};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio_util::io::StreamReader;

use crate::runtime::filling::User;

const BLOCK: u64 = 512;

/// The most that is read at once. The engine refuses longer PAX headers.
const PART: u64 = 1 << 20;

/// The byte in a block of a sparse file's map that announces another block.
const MAP_CONTINUES: usize = 504;

/// Also returns whether the archive still lacks the owner, because it is compressed.
pub(super) async fn set(
    archive: BoxStream<'static, Bytes>,
    user: User,
) -> (BoxStream<'static, Bytes>, bool) {
    let mut passing = Passing {
        input: StreamReader::new(archive.fuse().map(io::Result::Ok)),
        user,
        content: 0,
        is_in_map: false,
        next_size: None,
    };
    let first = passing.next().await;
    let lacks_owner = passing.content == u64::MAX;
    let rest = stream::unfold(passing, |mut passing| async move {
        let part = passing.next().await;
        (!part.is_empty()).then_some((part, passing))
    });
    (
        stream::iter([first]).chain(rest).map(Bytes::from).boxed(),
        lacks_owner,
    )
}

struct Passing<R> {
    input: R,
    user: User,
    /// The bytes before the next header; `u64::MAX` after a block that is no header.
    content: u64,
    is_in_map: bool,
    /// The size that a PAX header gives the next file.
    next_size: Option<u64>,
}

impl<R: AsyncRead + Unpin> Passing<R> {
    /// Empty at the end.
    async fn next(&mut self) -> Vec<u8> {
        if self.is_in_map {
            let block = self.read(BLOCK).await;
            self.is_in_map = block.get(MAP_CONTINUES).is_some_and(|flag| *flag != 0);
            return block;
        }
        if self.content > 0 {
            let length = self.content.min(PART);
            self.content -= length;
            return self.read(length).await;
        }
        let block = self.read(BLOCK).await;
        let Some((mut header, size)) = header(&block) else {
            self.content = u64::MAX;
            return block;
        };
        header.set_uid(self.user.uid.into());
        header.set_gid(self.user.gid.into());
        header.set_cksum();
        let mut part = header.as_bytes().to_vec();
        let padded = |size: u64| size.div_ceil(BLOCK).saturating_mul(BLOCK);
        match header.entry_type() {
            EntryType::XHeader if size <= PART => {
                let mut records = self.read(padded(size)).await;
                self.next_size = hide_owner(&mut records);
                part.extend(records);
            }
            EntryType::GNULongName | EntryType::GNULongLink => self.content = padded(size),
            EntryType::Directory | EntryType::Link | EntryType::Symlink => self.next_size = None,
            kind => {
                self.content = padded(self.next_size.take().unwrap_or(size));
                self.is_in_map =
                    kind.is_gnu_sparse() && header.as_gnu().is_some_and(GnuHeader::is_extended);
            }
        }
        part
    }

    async fn read(&mut self, length: u64) -> Vec<u8> {
        let mut part = Vec::new();
        // The stream has no errors, and the engine reports an early end.
        let _ = (&mut self.input).take(length).read_to_end(&mut part).await;
        part
    }
}

/// A header with a correct checksum, and the size of its content.
fn header(block: &[u8]) -> Option<(Header, u64)> {
    let mut header = Header::new_old();
    *header.as_mut_bytes() = block.try_into().ok()?;
    let (sum, size) = (header.cksum().ok()?, header.entry_size().ok()?);
    header.set_cksum();
    (header.cksum().ok()? == sum).then_some((header, size))
}

/// Gives unknown keys to the records `LENGTH KEY=VALUE` that would override the owner. Returns the value of `size`.
fn hide_owner(mut records: &mut [u8]) -> Option<u64> {
    let number = |text: &[u8]| str::from_utf8(text).ok()?.trim().parse::<u64>().ok();
    let mut size = None;
    while let Some(space) = records.iter().position(|byte| *byte == b' ') {
        let length = usize::try_from(number(&records[..space])?).ok()?;
        let (record, rest) = records.split_at_mut_checked(length)?;
        let pair = record.get_mut(space + 1..)?;
        if pair.starts_with(b"uid=") || pair.starts_with(b"gid=") {
            pair[0] = b'X';
        }
        size = pair.strip_prefix(b"size=").and_then(number).or(size);
        records = rest;
    }
    size
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;
    use std::process::Command;

    use super::*;

    #[tokio::test]
    async fn archives_of_tar_change_only_their_owner() {
        let dir = tempfile::tempdir().unwrap();
        let tar = |flags: &str| {
            let mut tar = Command::new("tar");
            let output = tar
                .args(flags.split(' '))
                .current_dir(&dir)
                .output()
                .unwrap();
            assert!(output.status.success(), "{flags}: {output:?}");
            output.stdout
        };
        let sparse = std::fs::File::create(dir.path().join("sparse")).unwrap();
        for place in 0..40 {
            sparse.write_all_at(b"data", place << 16).unwrap();
        }
        // The headers of an inner archive are content.
        let long = "n".repeat(150);
        tar(&format!("-cf {long} sparse"));
        for format in ["-Hgnu", "-Hpax", "-z"] {
            let given = tar(&format!(
                "{format} --owner=a:3000000 --group=a:3000000 -Scf - sparse {long}"
            ));
            let parts: Vec<_> = given.chunks(700).map(Bytes::copy_from_slice).collect();
            let (sent, lacks_owner) =
                set(stream::iter(parts).boxed(), User { uid: 7, gid: 8 }).await;
            std::fs::write(
                dir.path().join("sent"),
                sent.collect::<Vec<_>>().await.concat(),
            )
            .unwrap();
            let list = String::from_utf8(tar("--numeric-owner -tvf sent")).unwrap();
            let expected = if format == "-z" {
                (0, true)
            } else {
                (2, false)
            };
            assert_eq!(
                (list.matches(" 7/8 ").count(), lacks_owner),
                expected,
                "{list}"
            );
            let inner = std::fs::read(dir.path().join(&long)).unwrap();
            assert!(tar("-xOf sent").ends_with(&inner), "{format}");
        }
    }
}
