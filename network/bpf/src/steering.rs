//! The attached program and its maps.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use aya::maps::{HashMap, MapData, MapError};
use rustix::fs::statfs;
use rustix::mount::{MountFlags, mount};

use crate::BpfError;
use crate::address::{Open, Protocol, Range};
use crate::attempts::admit_only_loopback;
use crate::layout::{THIS_HOST, UNLISTED_SOCKET, address_key, open_key, range_key, socket_key};
use crate::program::{LINK, OPEN, Program, RANGES, SOCKETS, map_error, pinned_map, version};
use crate::syscall;

/// Where systemd mounts the BPF file system.
pub const FILE_SYSTEM: &str = "/sys/fs/bpf";

/// `f_type` of a BPF file system: linux/magic.h.
const BPF_FS_MAGIC: u32 = 0xcafe_4a11;

/// The program that is attached to this network namespace.
///
/// Program and maps are pinned in a BPF file system. They therefore stay in force when this value
/// is dropped and when its process ends, until [`Steering::detach`].
#[derive(Debug)]
pub struct Steering {
    /// The pins of all programs for this network namespace: a directory for each program.
    pins: PathBuf,
    ranges: Mirror<8, 4>,
    open: Mirror<8, 1>,
    sockets: Mutex<HashMap<MapData, u32, u64>>,
}

impl Steering {
    /// Whether this process can load the program.
    ///
    /// # Errors
    ///
    /// The reason that the container network cannot run on this host.
    pub fn check() -> Result<(), BpfError> {
        Program::load().map(drop)
    }

    /// The pins of the programs that are attached to this network namespace.
    ///
    /// # Errors
    ///
    /// If the file system cannot be read, usually because only root may do this.
    pub fn pinned(file_system: &Path) -> Result<Vec<PathBuf>, BpfError> {
        let pins = file_system.join(directory_of(&own_namespace()?)?);
        let entries = match fs::read_dir(pins) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries,
        };
        entries
            .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect())
            .map_err(BpfError::system("list the pinned programs"))
    }

    /// Continues with the program of an earlier process, or attaches a new one, which drops every
    /// connection for a range until it has sockets.
    ///
    /// A program of another version stays attached. It decides until the new one has the same
    /// ranges and sockets. Then, call [`Steering::detach_others`].
    ///
    /// `file_system` is normally [`FILE_SYSTEM`]. If it is no BPF file system, one is mounted there.
    ///
    /// # Errors
    ///
    /// If the kernel does not support the program or does not permit it.
    pub fn attach(file_system: &Path) -> Result<Self, BpfError> {
        mount_file_system(file_system)?;
        let network = own_namespace()?;
        let pins = file_system.join(directory_of(&network)?);
        let own = pins.join(version());
        if !is_attached(&own) {
            // Left by a process that ended in the middle of this function, or by a network
            // namespace that had the same number.
            remove(&own)?;
            let mut program = Program::load()?;
            let link = program.attach(&network).map_err(BpfError::system(
                "attach the program to the network namespace",
            ))?;
            program
                .pin(&own, link)
                .map_err(BpfError::system("pin the program"))?;
        }
        let open = || {
            Ok(Self {
                pins,
                ranges: Mirror::read(&own.join(RANGES))?,
                open: Mirror::read(&own.join(OPEN))?,
                sockets: Mutex::new(pinned_map(&own.join(SOCKETS))?),
            })
        };
        open().map_err(BpfError::system("read the maps of the container network"))
    }

    /// Sets the ranges of this host's networks, and the addresses of the host itself in them:
    /// connections to these are not steered. Others must come from the range that they are for.
    ///
    /// # Errors
    ///
    /// If the kernel refuses an entry. Another call continues where this one stopped.
    pub fn set_ranges(
        &mut self,
        ranges: &BTreeSet<Range>,
        own: &BTreeSet<Ipv4Addr>,
    ) -> Result<(), BpfError> {
        let ranges = ranges
            .iter()
            .map(|&range| (range_key(range), range.base.octets()));
        let own = own.iter().map(|&address| (address_key(address), THIS_HOST));
        self.ranges
            .replace(ranges.chain(own).collect())
            .map_err(BpfError::system("set the ranges of the container networks"))
    }

    /// Sets which ports the sockets serve. Connections to all others are dropped.
    ///
    /// # Errors
    ///
    /// As for [`Steering::set_ranges`].
    pub fn set_open(&mut self, open: &BTreeSet<Open>) -> Result<(), BpfError> {
        self.open
            .replace(open.iter().map(|open| (open_key(open), [1])).collect())
            .map_err(BpfError::system(
                "set the open ports of the container networks",
            ))
    }

    /// Sets the socket that gets the connections or datagrams: a listening or an unconnected one,
    /// with `IP_TRANSPARENT`. It is removed when its last descriptor is closed.
    ///
    /// # Errors
    ///
    /// If the kernel refuses the socket.
    pub fn set_socket(&self, protocol: Protocol, socket: BorrowedFd<'_>) -> Result<(), BpfError> {
        self.assign(socket_key(protocol), socket)
    }

    /// Sets the socket that gets connections to all other TCP ports. From then on, it accepts only SYNs that this
    /// host has repeated through loopback.
    ///
    /// # Errors
    ///
    /// If the kernel refuses the socket.
    pub fn set_unlisted_socket(&self, socket: BorrowedFd<'_>) -> Result<(), BpfError> {
        admit_only_loopback(socket)
            .map_err(BpfError::system("filter connections to unlisted ports"))?;
        self.assign(UNLISTED_SOCKET, socket)
    }

    fn assign(&self, key: u32, socket: BorrowedFd<'_>) -> Result<(), BpfError> {
        let descriptor = u64::from(socket.as_raw_fd().cast_unsigned());
        self.sockets()
            .insert(key, descriptor, 0)
            .map_err(map_error)
            .map_err(BpfError::system("steer connections to the relay"))
    }

    fn sockets(&self) -> MutexGuard<'_, HashMap<MapData, u32, u64>> {
        self.sockets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the protocol has a socket that is still open.
    ///
    /// # Errors
    ///
    /// If the kernel does not tell.
    pub fn has_socket(&self, protocol: Protocol) -> Result<bool, BpfError> {
        let socket = self.sockets().get(&socket_key(protocol), 0);
        match socket {
            Ok(_) => Ok(true),
            Err(MapError::KeyNotFound) => Ok(false),
            Err(error) => Err(map_error(error)),
        }
        .map_err(BpfError::system(
            "read the sockets of the container networks",
        ))
    }

    /// Detaches programs of other versions from this network namespace.
    ///
    /// # Errors
    ///
    /// If a pin cannot be removed.
    pub fn detach_others(&self) -> Result<(), BpfError> {
        let own = version();
        let failed = BpfError::system("list the pinned programs");
        let entries = fs::read_dir(&self.pins).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        for entry in entries.map_err(failed)? {
            if entry.file_name() != *own {
                remove(&entry.path())?;
            }
        }
        Ok(())
    }

    /// Detaches the program. Connections for container addresses then find no socket, unless a
    /// program of the host listens on all addresses with `IP_TRANSPARENT`.
    ///
    /// # Errors
    ///
    /// If a pin cannot be removed.
    pub fn detach(self) -> Result<(), BpfError> {
        self.detach_others()?;
        remove(&self.pins.join(version()))?;
        fs::remove_dir(&self.pins).map_err(BpfError::system("remove the directory of the pins"))
    }
}

/// A map, and what it contains. Its only writer is this process: reading a large map takes a
/// system call for each entry.
#[derive(Debug)]
struct Mirror<const KEY: usize, const VALUE: usize> {
    map: HashMap<MapData, [u8; KEY], [u8; VALUE]>,
    entries: BTreeMap<[u8; KEY], [u8; VALUE]>,
}

impl<const KEY: usize, const VALUE: usize> Mirror<KEY, VALUE> {
    fn read(pin: &Path) -> io::Result<Self> {
        let map = pinned_map(pin)?;
        let entries = map.iter().collect::<Result<_, _>>().map_err(map_error)?;
        Ok(Self { map, entries })
    }

    fn replace(&mut self, wanted: BTreeMap<[u8; KEY], [u8; VALUE]>) -> io::Result<()> {
        // Keys of ranges begin with the length of the prefix. An address of the host must be known
        // before its network, and as long: it would be taken for a container's in between.
        for (key, value) in wanted.iter().rev() {
            if self.entries.get(key) != Some(value) {
                self.map.insert(key, value, 0).map_err(map_error)?;
                self.entries.insert(*key, *value);
            }
        }
        let old: Vec<_> = self.entries.keys().copied().collect();
        for key in old.iter().filter(|key| !wanted.contains_key(*key)) {
            existing(self.map.remove(key).map_err(map_error))?;
            self.entries.remove(key);
        }
        Ok(())
    }
}

fn own_namespace() -> Result<File, BpfError> {
    File::open("/proc/thread-self/ns/net").map_err(BpfError::system("open the network namespace"))
}

/// The name of the directory with the pins for a network namespace. Namespaces may share a file
/// system.
fn directory_of(network: &File) -> Result<String, BpfError> {
    let metadata = network
        .metadata()
        .map_err(BpfError::system("identify the network namespace"))?;
    Ok(format!("swarmlet-{}", metadata.ino()))
}

/// Whether a pinned link is in force. The kernel detaches it when its network namespace vanishes,
/// but the pin stays, and the next namespace may get the same number.
fn is_attached(pins: &Path) -> bool {
    syscall::open(&pins.join(LINK))
        .and_then(|link| syscall::network_of(&link))
        .is_ok_and(|network| network != 0)
}

/// Detaches a program and removes its pins, as far as they exist.
fn remove(pins: &Path) -> Result<(), BpfError> {
    let remove = || {
        existing(syscall::open(&pins.join(LINK)).and_then(|link| syscall::detach(&link)))?;
        for name in [LINK, SOCKETS, OPEN, RANGES] {
            existing(fs::remove_file(pins.join(name)))?;
        }
        existing(fs::remove_dir(pins))
    };
    remove().map_err(BpfError::system("remove a pinned program"))
}

fn existing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

fn mount_file_system(path: &Path) -> Result<(), BpfError> {
    let failed = |error: rustix::io::Errno| BpfError::FileSystem {
        path: path.to_owned(),
        source: error.into(),
    };
    if statfs(path).map_err(failed)?.f_type as u32 == BPF_FS_MAGIC {
        return Ok(());
    }
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    mount("bpf", path, "bpf", flags, Some(c"mode=700")).map_err(failed)
}
