//! The system calls for which aya and rustix have no functions.

use std::ffi::c_int;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::thread;
use std::time::Duration;

use aya::Pod;
use aya::maps::{HashMap, IterableMap, MapData};
use rustix::thread::{MembarrierCommand, membarrier};
use swarmlet_netlink::Netlink;

// linux/bpf.h, asm-generic/socket.h and linux/netlink.h
const MAP_LOOKUP_BATCH: c_int = 24;
const SO_NETNS_COOKIE: c_int = 71;
const SOL_NETLINK: c_int = 270;
const NETLINK_GET_STRICT_CHK: c_int = 12;

/// Entries for each call. It must exceed the longest chain of a hash table.
const BATCH: usize = 512;

#[repr(C)]
#[derive(Default)]
struct Batch {
    from: u64,
    next: u64,
    keys: u64,
    values: u64,
    count: u32,
    map: u32,
    element_flags: u64,
    flags: u64,
}

/// All entries of a map. Each entry that exists all the time is read exactly once. Reading key by key would begin
/// again whenever the program has deleted the last key.
pub(crate) fn entries<K: Pod + Default, V: Pod + Default>(
    map: &HashMap<MapData, K, V>,
) -> io::Result<Vec<(K, V)>> {
    let (mut keys, mut values) = (vec![K::default(); BATCH], vec![V::default(); BATCH]);
    // A position is the number of a bucket, or a key.
    let mut next = vec![0_u8; size_of::<K>().max(4)];
    let mut from: Option<Vec<u8>> = None;
    let mut entries = Vec::new();
    loop {
        let mut batch = Batch {
            from: from.as_ref().map_or(0, |from| from.as_ptr() as u64),
            next: next.as_mut_ptr() as u64,
            keys: keys.as_mut_ptr() as u64,
            values: values.as_mut_ptr() as u64,
            count: BATCH as u32,
            map: map.map().fd().as_fd().as_raw_fd().cast_unsigned(),
            ..Batch::default()
        };
        // SAFETY: aya has checked that K and V have the map's sizes, and `Map::new` accepts no map with a value for each
        // processor. The buffers have room for `count` entries and a position, and all bytes are valid for `Pod`.
        let result = unsafe {
            libc::syscall(
                libc::SYS_bpf,
                MAP_LOOKUP_BATCH,
                &raw mut batch,
                size_of::<Batch>(),
            )
        };
        let is_last = match checked(result as c_int) {
            Ok(()) => false,
            Err(error) if error.kind() == io::ErrorKind::NotFound => true,
            Err(error) => return Err(error),
        };
        let read = keys.iter().copied().zip(values.iter().copied());
        entries.extend(read.take(batch.count as usize));
        if is_last {
            return Ok(entries);
        }
        from = Some(next.clone());
    }
}

/// Sends a frame through a packet socket. Filters of the device see `protocol` instead of the frame's type.
pub(crate) fn send_frame(
    socket: BorrowedFd<'_>,
    device: u32,
    protocol: u16,
    frame: &[u8],
) -> io::Result<()> {
    let to = libc::sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: protocol.to_be(),
        sll_ifindex: device.cast_signed(),
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 0,
        sll_addr: [0; 8],
    };
    let (socket, bytes, len) = (
        socket.as_raw_fd(),
        frame.as_ptr().cast(),
        size_of_val(&to) as libc::socklen_t,
    );
    // SAFETY: the frame and the address are readable for their lengths.
    checked(unsafe {
        libc::sendto(
            socket,
            bytes,
            frame.len(),
            libc::MSG_DONTWAIT,
            (&raw const to).cast(),
            len,
        )
    } as c_int)
}

/// Identifies the socket's network namespace. Unlike its inode, the number is never used again.
pub(crate) fn namespace_cookie(socket: BorrowedFd<'_>) -> io::Result<u64> {
    let mut cookie = 0_u64;
    let mut len = size_of::<u64>() as libc::socklen_t;
    let (socket, value) = (socket.as_raw_fd(), (&raw mut cookie).cast());
    // SAFETY: `value` is writable for `len` bytes.
    let result = unsafe {
        libc::getsockopt(
            socket,
            libc::SOL_SOCKET,
            SO_NETNS_COOKIE,
            value,
            &raw mut len,
        )
    };
    checked(result).map(|()| cookie)
}

/// A socket for routes with strict checks. Without them, the kernel ignores the attributes of a request for a list.
pub(crate) fn strict_netlink() -> io::Result<Netlink> {
    let netlink = Netlink::route()?;
    let on: c_int = 1;
    let (socket, value) = (netlink.as_fd().as_raw_fd(), (&raw const on).cast());
    let len = size_of::<c_int>() as libc::socklen_t;
    // SAFETY: `value` is readable for `len` bytes.
    checked(unsafe { libc::setsockopt(socket, SOL_NETLINK, NETLINK_GET_STRICT_CHK, value, len) })?;
    Ok(netlink)
}

/// Returns when the program has finished all packets that it is handling now.
pub(crate) fn wait_for_packets() {
    // It waits for a grace period of RCU. Kernels with `nohz_full` refuse it. A packet takes microseconds.
    if membarrier(MembarrierCommand::Global).is_err() {
        thread::sleep(Duration::from_millis(20));
    }
}

fn checked(result: c_int) -> io::Result<()> {
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}
