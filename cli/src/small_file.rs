//! Reads a file that a flag names. A wrong path, such as that of a disk image, must not fill the memory.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use anyhow::Context;

/// More than any part of a stack or a service may have.
pub(crate) const MAX_BYTES: u64 = 16 << 20;

pub(crate) fn text(path: impl AsRef<Path>) -> io::Result<String> {
    let text = String::from_utf8(bytes(File::open(path)?)?);
    text.map_err(|_| io::Error::other("it is not UTF-8: save it as UTF-8"))
}

/// Reads a token or a key. `name` says which, for the error.
pub(crate) fn credential(name: &str, path: &Path) -> anyhow::Result<String> {
    text(path).with_context(|| format!("cannot read the {name} from {}", path.display()))
}

pub(crate) fn bytes(input: impl Read) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    if input.take(MAX_BYTES + 1).read_to_end(&mut content)? as u64 > MAX_BYTES {
        return Err(too_large());
    }
    Ok(content)
}

pub(crate) fn too_large() -> io::Error {
    let text = format!("it is larger than {} MiB", MAX_BYTES >> 20);
    io::Error::new(io::ErrorKind::FileTooLarge, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endless_file_is_no_token() {
        let error = credential("token", Path::new("/dev/zero")).unwrap_err();
        let expected = "cannot read the token from /dev/zero: it is larger than 16 MiB";
        assert_eq!(format!("{error:#}"), expected);
    }
}
