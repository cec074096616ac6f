//! Where file systems are mounted, as this process sees it.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The mount points at one moment. Paths in questions must have no links.
#[derive(Debug, Clone)]
pub struct MountPoints(Vec<PathBuf>);

impl MountPoints {
    /// Asks the kernel. It touches no file system, so a file server that hangs does not block it.
    ///
    /// # Errors
    /// `/proc` is missing.
    pub fn read() -> io::Result<Self> {
        Ok(Self::parse(&fs::read("/proc/self/mountinfo")?))
    }

    pub(crate) fn parse(mountinfo: &[u8]) -> Self {
        let lines = mountinfo.split(|&byte| byte == b'\n');
        let fields = lines.filter_map(|line| line.split(|&byte| byte == b' ').nth(4));
        let mut points = Vec::from_iter(fields.map(unescape));
        points.sort();
        points.dedup();
        Self(points)
    }

    /// The mount points inside a directory, without the directory itself.
    pub fn below<'a>(&'a self, directory: &'a Path) -> impl Iterator<Item = &'a Path> {
        let points = self.0.iter().map(PathBuf::as_path);
        points.filter(move |point| point.starts_with(directory) && *point != directory)
    }

    /// The mount point of the file system that has a path. No rename leads from one to another.
    #[must_use]
    pub fn containing(&self, path: &Path) -> Option<&Path> {
        let mut points = self.0.iter().map(PathBuf::as_path);
        points.rfind(|point| path.starts_with(point))
    }
}

/// The kernel writes spaces, line ends and backslashes as three octal digits.
fn unescape(field: &[u8]) -> PathBuf {
    let mut parts = field.split(|&byte| byte == b'\\');
    let mut path = parts.next().unwrap_or_default().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at(part.len().min(3));
        path.extend(u8::from_str_radix(&String::from_utf8_lossy(digits), 8));
        path.extend(rest);
    }
    OsString::from_vec(path).into()
}
