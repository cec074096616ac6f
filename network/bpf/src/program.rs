//! Loads the compiled program, and pins it with its maps.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::Path;

use aya::maps::{HashMap, Map, MapData, MapError};
use aya::programs::links::FdLink;
use aya::programs::{ProgramError, SkLookup};
use aya::{Ebpf, EbpfError, Pod, include_bytes_aligned};

use crate::{BpfError, verifier_reason, with_loader};

const OBJECT: &[u8] = include_bytes_aligned!("../program/steer.o");

// Every release removes the pins of other releases by these names.
pub(crate) const LINK: &str = "link";
pub(crate) const RANGES: &str = "ranges";
pub(crate) const OPEN: &str = "open";
pub(crate) const SOCKETS: &str = "sockets";

/// The program and its empty maps, in the kernel but not attached.
pub(crate) struct Program(Ebpf);

impl Program {
    pub(crate) fn load() -> Result<Self, BpfError> {
        let object = with_loader(|mut loader| loader.load(OBJECT)).map_err(|error| match error {
            EbpfError::MapError(error) => map_error(error),
            error => io::Error::other(error),
        });
        let mut program =
            Self(object.map_err(BpfError::system("create the maps of the container network"))?);
        match program.lookup().load() {
            Ok(()) => Ok(program),
            Err(ProgramError::LoadError {
                io_error,
                verifier_log,
            }) => Err(rejection(io_error, verifier_log.to_string().trim())),
            Err(error) => Err(rejection(io::Error::other(error), "")),
        }
    }

    /// Attaches the program to a network namespace, for as long as the link exists.
    pub(crate) fn attach(&mut self, network: &File) -> io::Result<FdLink> {
        let lookup = self.lookup();
        match lookup.attach(network).and_then(|id| lookup.take_link(id)) {
            Ok(link) => Ok(link.into()),
            Err(ProgramError::SyscallError(error)) => Err(error.io_error),
            Err(error) => Err(io::Error::other(error)),
        }
    }

    /// The link comes last: its pin shows that the others are complete.
    pub(crate) fn pin(&self, pins: &Path, link: FdLink) -> io::Result<()> {
        fs::create_dir_all(pins)?;
        let maps = [
            ("swarmlet_ranges", RANGES),
            ("swarmlet_open", OPEN),
            ("swarmlet_socks", SOCKETS),
        ];
        for (name, pin) in maps {
            let map = self.0.map(name).expect("steer.c defines the map");
            map.pin(pins.join(pin)).map_err(io::Error::other)?;
        }
        link.pin(pins.join(LINK))
            .map(drop)
            .map_err(io::Error::other)
    }

    fn lookup(&mut self) -> &mut SkLookup {
        let program = self.0.program_mut("swarmlet_steer");
        program
            .and_then(|program| program.try_into().ok())
            .expect("steer.c defines the program")
    }
}

/// Identifies the program and the layout of its maps. A release with another program does not
/// continue with the maps of this one.
pub(crate) fn version() -> String {
    let mut hasher = DefaultHasher::new();
    OBJECT.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

/// Opens a pinned map as a hash map. The system calls are the same for all kinds, and aya's `SockMap` cannot read.
pub(crate) fn pinned_map<K: Pod, V: Pod>(pin: &Path) -> io::Result<HashMap<MapData, K, V>> {
    MapData::from_pin(pin)
        .and_then(|map| Map::HashMap(map).try_into())
        .map_err(map_error)
}

/// The error of the system call, if there is one.
#[must_use]
pub fn map_error(error: MapError) -> io::Error {
    match error {
        MapError::SyscallError(error) => error.io_error,
        MapError::CreateError { io_error, .. } => io_error,
        error => io::Error::other(error),
    }
}

/// `log` is empty if the program did not get as far as the verifier.
fn rejection(source: io::Error, log: &str) -> BpfError {
    let release = rustix::system::uname()
        .release()
        .to_string_lossy()
        .into_owned();
    match source.kind() {
        io::ErrorKind::PermissionDenied if log.is_empty() => BpfError::Forbidden(source),
        // By the error and not by the release alone: distributions add newer parts to old kernels.
        io::ErrorKind::InvalidInput if log.is_empty() && is_before_5_9(&release) => {
            BpfError::TooOld { release }
        }
        _ => BpfError::Refused {
            reason: verifier_reason(log).to_owned(),
            source,
        },
    }
}

fn is_before_5_9(release: &str) -> bool {
    let mut numbers = release
        .split(|c: char| !c.is_ascii_digit())
        .map(|number| number.parse().unwrap_or(0));
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)) < (5, 9)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_are_compared_by_number() {
        for old in ["4.19.0-26-amd64", "5.8.18", "5.4.0-1103-aws"] {
            assert!(is_before_5_9(old), "{old}");
        }
        for new in ["5.9.0", "5.10.0-32-cloud-amd64", "6.1", "10.0.1"] {
            assert!(!is_before_5_9(new), "{new}");
        }
    }
}
