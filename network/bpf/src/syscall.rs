//! The system call bpf(2), and options of sockets, for which rustix has no functions. All `unsafe`
//! of this crate is here.

use std::ffi::{CString, c_int, c_void};
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

// Commands, types and flags of linux/bpf.h.
const MAP_CREATE: c_int = 0;
const MAP_LOOKUP_ELEM: c_int = 1;
const MAP_UPDATE_ELEM: c_int = 2;
const MAP_DELETE_ELEM: c_int = 3;
const MAP_GET_NEXT_KEY: c_int = 4;
const PROG_LOAD: c_int = 5;
const OBJ_PIN: c_int = 6;
const OBJ_GET: c_int = 7;
const OBJ_GET_INFO_BY_FD: c_int = 15;
const LINK_CREATE: c_int = 28;
const LINK_DETACH: c_int = 34;
const PROG_TYPE_SK_LOOKUP: u32 = 30;
const SK_LOOKUP: u32 = 36;
const NO_PREALLOC: u32 = 1;

/// Room for the verifier's explanation of a refused program.
const LOG_LEN: usize = 64 * 1024;

/// The kinds of maps that the program uses.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Kind {
    Hash = 1,
    LongestPrefix = 11,
    Sockets = 15,
}

/// A map whose keys and values have these lengths in the kernel, too: it would otherwise write
/// past the end of our buffers.
#[derive(Debug)]
pub(crate) struct Map<const KEY: usize, const VALUE: usize>(OwnedFd);

#[repr(C)]
#[derive(Default)]
struct MapCreate {
    kind: u32,
    key_len: u32,
    value_len: u32,
    max_entries: u32,
    flags: u32,
    inner_map: u32,
    numa_node: u32,
    name: [u8; 16],
}

#[repr(C)]
#[derive(Default)]
struct Element {
    map: u32,
    padding: u32,
    key: u64,
    value_or_next_key: u64,
    flags: u64,
}

#[repr(C)]
#[derive(Default)]
struct ProgramLoad {
    kind: u32,
    instruction_count: u32,
    instructions: u64,
    license: u64,
    log_level: u32,
    log_len: u32,
    log: u64,
    kernel_version: u32,
    flags: u32,
    name: [u8; 16],
    interface: u32,
    attach_type: u32,
}

#[repr(C)]
struct Object {
    path: u64,
    descriptor: u32,
    flags: u32,
}

#[repr(C)]
struct Info {
    descriptor: u32,
    len: u32,
    info: u64,
}

#[repr(C)]
struct LinkCreate {
    program: u32,
    target: u32,
    attach_type: u32,
    flags: u32,
}

impl<const KEY: usize, const VALUE: usize> Map<KEY, VALUE> {
    pub(crate) fn create(kind: Kind, label: &str, max_entries: u32) -> io::Result<Self> {
        let attributes = MapCreate {
            kind: kind as u32,
            key_len: KEY as u32,
            value_len: VALUE as u32,
            max_entries,
            // Without it, the kernel reserves the memory for all entries now.
            flags: match kind {
                Kind::Hash | Kind::LongestPrefix => NO_PREALLOC,
                Kind::Sockets => 0,
            },
            name: name(label),
            ..MapCreate::default()
        };
        // SAFETY: the attributes contain no pointers.
        unsafe { new_descriptor(MAP_CREATE, &attributes) }.map(Self)
    }

    /// Opens a pinned map. A map of another kind of program, with other lengths, is an error.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let map = open(path)?;
        // linux/bpf.h: type, id, key_size, value_size
        let [_, _, key_len, value_len, ..] = info(&map)?;
        if (key_len, value_len) != (KEY as u32, VALUE as u32) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        Ok(Self(map))
    }

    pub(crate) fn get(&self, key: &[u8; KEY]) -> io::Result<Option<[u8; VALUE]>> {
        let mut value = [0; VALUE];
        let attributes = self.element(Some(key), value.as_mut_ptr() as u64);
        // SAFETY: `key` is readable and `value` writable for the lengths of the map.
        found(unsafe { call(MAP_LOOKUP_ELEM, &attributes) }).map(|found| found.then_some(value))
    }

    pub(crate) fn set(&self, key: &[u8; KEY], value: &[u8; VALUE]) -> io::Result<()> {
        let attributes = self.element(Some(key), value.as_ptr() as u64);
        // SAFETY: `key` and `value` are readable for the lengths of the map.
        unsafe { call(MAP_UPDATE_ELEM, &attributes) }.map(|_| ())
    }

    /// Removes the key if it is in the map.
    pub(crate) fn remove(&self, key: &[u8; KEY]) -> io::Result<()> {
        let attributes = self.element(Some(key), 0);
        // SAFETY: `key` is readable for the length of the map's keys.
        found(unsafe { call(MAP_DELETE_ELEM, &attributes) }).map(|_| ())
    }

    /// The key after `key`, or the first one.
    pub(crate) fn next_key(&self, key: Option<&[u8; KEY]>) -> io::Result<Option<[u8; KEY]>> {
        let mut next = [0; KEY];
        let attributes = self.element(key, next.as_mut_ptr() as u64);
        // SAFETY: `key` is null or readable, and `next` writable, for the length of the map's keys.
        found(unsafe { call(MAP_GET_NEXT_KEY, &attributes) }).map(|found| found.then_some(next))
    }

    pub(crate) fn descriptor(&self) -> &OwnedFd {
        &self.0
    }

    fn element(&self, key: Option<&[u8; KEY]>, value_or_next_key: u64) -> Element {
        Element {
            map: number(&self.0),
            key: key.map_or(0, |key| key.as_ptr() as u64),
            value_or_next_key,
            ..Element::default()
        }
    }
}

/// Loads an `sk_lookup` program. On failure, the text is the verifier's explanation; it is empty
/// if the program did not get as far as the verifier.
pub(crate) fn load(instructions: &[[u8; 8]], label: &str) -> Result<OwnedFd, (io::Error, String)> {
    let mut attributes = ProgramLoad {
        kind: PROG_TYPE_SK_LOOKUP,
        instruction_count: instructions.len() as u32,
        instructions: instructions.as_ptr() as u64,
        // Only programs that are compatible with the GPL may look up sockets.
        license: c"GPL".as_ptr() as u64,
        name: name(label),
        attach_type: SK_LOOKUP,
        ..ProgramLoad::default()
    };
    // SAFETY: `instructions` is readable for its length, and the licence ends with a null byte.
    let error = match unsafe { new_descriptor(PROG_LOAD, &attributes) } {
        Ok(program) => return Ok(program),
        Err(error) => error,
    };
    // Not at once: a log that is too long for its buffer is an error, even if the program is correct.
    let mut log = vec![0; LOG_LEN];
    attributes.log_level = 1;
    attributes.log_len = LOG_LEN as u32;
    attributes.log = log.as_mut_ptr() as u64;
    // SAFETY: as above, and `log` is writable for its length.
    match unsafe { new_descriptor(PROG_LOAD, &attributes) } {
        Ok(program) => Ok(program),
        Err(_) => {
            let text = log.split(|&byte| byte == 0).next().unwrap_or_default();
            Err((error, String::from_utf8_lossy(text).trim().to_owned()))
        }
    }
}

/// Attaches a program to a network namespace, for as long as the link exists.
pub(crate) fn attach(program: &OwnedFd, network: BorrowedFd<'_>) -> io::Result<OwnedFd> {
    let attributes = LinkCreate {
        program: number(program),
        target: number(&network),
        attach_type: SK_LOOKUP,
        flags: 0,
    };
    // SAFETY: the attributes contain no pointers.
    unsafe { new_descriptor(LINK_CREATE, &attributes) }
}

/// Detaches the program of a link at once. Closing its last descriptor has the same effect, but
/// some time later.
pub(crate) fn detach(link: &OwnedFd) -> io::Result<()> {
    // SAFETY: the attributes contain no pointers.
    unsafe { call(LINK_DETACH, &number(link)) }.map(|_| ())
}

/// The inode of the network namespace that a link belongs to; 0 if the namespace has vanished.
pub(crate) fn network_of(link: &OwnedFd) -> io::Result<u32> {
    // linux/bpf.h: type, id, prog_id, padding, netns_ino, attach_type
    info(link).map(|[_, _, _, _, network, ..]| network)
}

/// Keeps a map or a link in a BPF file system, after the end of this process as well.
pub(crate) fn pin(object: &OwnedFd, path: &Path) -> io::Result<()> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let attributes = Object {
        path: path.as_ptr() as u64,
        descriptor: number(object),
        flags: 0,
    };
    // SAFETY: `path` ends with a null byte.
    unsafe { call(OBJ_PIN, &attributes) }.map(|_| ())
}

/// Opens a pinned object.
pub(crate) fn open(path: &Path) -> io::Result<OwnedFd> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let attributes = Object {
        path: path.as_ptr() as u64,
        descriptor: 0,
        flags: 0,
    };
    // SAFETY: `path` ends with a null byte.
    unsafe { new_descriptor(OBJ_GET, &attributes) }
}

/// The first numbers of what the kernel tells about an object. The structure depends on the
/// object's type, which it begins with.
fn info(object: &OwnedFd) -> io::Result<[u32; 8]> {
    let mut info = [0_u32; 8];
    let attributes = Info {
        descriptor: number(object),
        len: size_of_val(&info) as u32,
        info: info.as_mut_ptr() as u64,
    };
    // SAFETY: `info` is writable for `len` bytes, and the kernel writes no more than these.
    unsafe { call(OBJ_GET_INFO_BY_FD, &attributes) }?;
    Ok(info)
}

/// Names are for people who list maps and programs. The kernel wants a null byte at the end.
fn name(label: &str) -> [u8; 16] {
    let mut name = [0; 16];
    let len = label.len().min(15);
    name[..len].copy_from_slice(&label.as_bytes()[..len]);
    name
}

fn number(descriptor: &impl AsRawFd) -> u32 {
    descriptor.as_raw_fd().cast_unsigned()
}

/// Whether an element exists, from the result of a command that looks for it.
fn found(result: io::Result<c_int>) -> io::Result<bool> {
    match result {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// # Safety
///
/// As for [`call`], and `command` is one that returns a new descriptor.
unsafe fn new_descriptor<T>(command: c_int, attributes: &T) -> io::Result<OwnedFd> {
    // SAFETY: the caller ensures that the pointers are valid.
    let descriptor = unsafe { call(command, attributes) }?;
    // SAFETY: the command has returned a descriptor, which nothing else owns.
    Ok(unsafe { OwnedFd::from_raw_fd(descriptor) })
}

/// # Safety
///
/// `attributes` is the structure of this command, without padding. Its pointers are valid for what
/// the command reads and writes.
unsafe fn call<T>(command: c_int, attributes: &T) -> io::Result<c_int> {
    let pointer: *const T = attributes;
    // SAFETY: the kernel reads `size_of::<T>()` bytes at `pointer`; the caller ensures the rest.
    let result = unsafe {
        libc::syscall(
            libc::SYS_bpf,
            command,
            pointer.cast::<c_void>(),
            size_of::<T>(),
        )
    };
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    // Results are 0 or descriptors.
    Ok(result as c_int)
}

/// Binds a packet socket to one interface, and lets it receive IPv4. rustix and socket2 have no
/// addresses of this family.
pub(crate) fn bind_to_interface(socket: &OwnedFd, index: u32) -> io::Result<()> {
    let address = libc::sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: (libc::ETH_P_IP as u16).to_be(),
        sll_ifindex: index.cast_signed(),
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 0,
        sll_addr: [0; 8],
    };
    let pointer: *const libc::sockaddr_ll = &raw const address;
    // SAFETY: `pointer` is readable for the length that is given.
    let result = unsafe {
        libc::bind(
            socket.as_raw_fd(),
            pointer.cast(),
            size_of_val(&address) as libc::socklen_t,
        )
    };
    match result {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// What recvmsg(2) writes if the only option is `IP_RECVORIGDSTADDR`.
#[repr(C)]
struct Destination {
    header: libc::cmsghdr,
    address: libc::sockaddr_in,
}

/// Lets an IPv4 socket report the destination of each datagram. socket2 and rustix do not have this
/// option.
pub(crate) fn report_destinations(socket: BorrowedFd<'_>) -> io::Result<()> {
    let on: c_int = 1;
    let pointer: *const c_int = &raw const on;
    // SAFETY: `pointer` is readable for the length that is given.
    let result = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_IP,
            libc::IP_RECVORIGDSTADDR,
            pointer.cast(),
            size_of_val(&on) as libc::socklen_t,
        )
    };
    match result {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Receives a datagram from a socket with [`report_destinations`]: its length, source and
/// destination.
pub(crate) fn receive(
    socket: BorrowedFd<'_>,
    buffer: &mut [u8],
) -> io::Result<(usize, libc::sockaddr_in, libc::sockaddr_in)> {
    // SAFETY: all fields are numbers, for which 0 is valid.
    let mut source: libc::sockaddr_in = unsafe { std::mem::zeroed() };
    // SAFETY: as above.
    let mut destination: Destination = unsafe { std::mem::zeroed() };
    // SAFETY: all fields are numbers and pointers, for which 0 is valid.
    let mut message: libc::msghdr = unsafe { std::mem::zeroed() };
    let mut bytes = libc::iovec {
        iov_base: buffer.as_mut_ptr().cast(),
        iov_len: buffer.len(),
    };
    message.msg_name = (&raw mut source).cast();
    message.msg_namelen = size_of_val(&source) as libc::socklen_t;
    message.msg_iov = &raw mut bytes;
    message.msg_iovlen = 1;
    message.msg_control = (&raw mut destination).cast();
    // The type depends on the C library.
    message.msg_controllen = size_of_val(&destination) as _;
    // SAFETY: all pointers are writable for the lengths that are given.
    let received = unsafe { libc::recvmsg(socket.as_raw_fd(), &raw mut message, 0) };
    let Ok(len) = usize::try_from(received) else {
        return Err(io::Error::last_os_error());
    };
    let kind = (destination.header.cmsg_level, destination.header.cmsg_type);
    if kind != (libc::IPPROTO_IP, libc::IP_ORIGDSTADDR) {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the kernel did not report the destination of a datagram",
        ));
    }
    Ok((len, source, destination.address))
}
