//! The system calls for which aya and rustix have no functions. All `unsafe` of this crate is here.

use std::ffi::{CString, c_int, c_void};
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

// Commands of linux/bpf.h.
const OBJ_GET: c_int = 7;
const OBJ_GET_INFO_BY_FD: c_int = 15;
const LINK_DETACH: c_int = 34;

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

/// Opens a pinned object.
pub(crate) fn open(path: &Path) -> io::Result<OwnedFd> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let attributes = Object {
        path: path.as_ptr() as u64,
        descriptor: 0,
        flags: 0,
    };
    // SAFETY: `path` ends with a null byte.
    let descriptor = unsafe { call(OBJ_GET, &attributes) }?;
    // SAFETY: the command has returned a descriptor, which nothing else owns.
    Ok(unsafe { OwnedFd::from_raw_fd(descriptor) })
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

fn number(descriptor: &impl AsRawFd) -> u32 {
    descriptor.as_raw_fd().cast_unsigned()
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

/// Stops glibc from adapting its thresholds, for the rest of the process.
///
/// Once it has freed a large block, it would take blocks of that size from its heaps, and let each thread's heap keep
/// twice as much free memory. [`release_free_memory`] does not reach that memory.
pub(crate) fn pin_allocator_thresholds() {
    #[cfg(target_env = "gnu")]
    for (parameter, bytes) in [
        // Buffers of a megabyte are frequent, and a mapping for each would be slow.
        (libc::M_MMAP_THRESHOLD, 2 << 20),
        (libc::M_TRIM_THRESHOLD, 4 << 20),
    ] {
        // SAFETY: The call has no preconditions, and takes the allocator's lock.
        unsafe {
            libc::mallopt(parameter, bytes);
        }
    }
}

/// Returns the allocator's free pages to the kernel.
pub(crate) fn release_free_memory() {
    #[cfg(target_env = "gnu")]
    // SAFETY: The call has no preconditions, and takes the allocator's locks.
    unsafe {
        libc::malloc_trim(0);
    }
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
