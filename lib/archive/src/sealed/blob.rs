//! The blobs of images, in a bucket or next to the file of a backup.

use std::io::{self, Read, Write};
use std::time::SystemTime;

use super::{Header, Key, Kind, Writer};

/// The label for [`Header::disk_bytes`].
const DISK_BYTES: &str = "disk-bytes";

/// Seals the uncompressed content of a blob, and returns the flushed output.
pub fn write_blob<W: Write>(
    mut content: impl Read,
    disk_bytes: Option<u64>,
    key: &Key,
    time: SystemTime,
    output: W,
) -> io::Result<W> {
    let label = disk_bytes.map(|bytes| (DISK_BYTES.to_owned(), bytes.to_string()));
    let header = Header {
        kind: Kind::Images,
        cluster: String::new(),
        name: String::new(),
        time,
        labels: label.into_iter().collect(),
    };
    let mut writer = Writer::new(output, key, &header)?;
    io::copy(&mut content, &mut writer)?;
    Ok(writer.finish()?.0)
}

impl Header {
    /// The size of a blob on a node, if its writer knew it. A node asks for the size before it takes the content.
    pub fn disk_bytes(&self) -> Option<u64> {
        self.labels.get(DISK_BYTES)?.parse().ok()
    }
}
