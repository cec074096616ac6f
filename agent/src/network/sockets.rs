//! Reads the listening TCP sockets of a container, and its UDP sockets.
//!
//! `/proc/PID/net/tcp` lists them, too. However, each read of it walks the host's whole table of connections, which takes
//! milliseconds even if the table is empty. A query for listening sockets takes microseconds, but it must come from the
//! container's network namespace.

use std::collections::BTreeSet;
use std::fs::{File, read_dir, read_link};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsFd;
use std::thread;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use swarmlet_netlink::{DUMP, Netlink, number};

use crate::task_use;

// linux/sock_diag.h, linux/inet_diag.h, net/tcp_states.h
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const IPPROTO_TCP: u8 = 6;
const TCP_LISTEN: u32 = 10;

/// Limits the search for a task's sockets. Programs open their listening sockets first.
const MAX_DESCRIPTORS: usize = 256;

/// A listening TCP socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Socket {
    pub(crate) address: SocketAddr,
    inode: u32,
}

/// The listening sockets in the network namespace of a process.
#[derive(Debug)]
pub(crate) struct Sockets {
    netlink: Netlink,
}

impl Sockets {
    /// Opens the namespace. The namespace exists until this value is dropped.
    ///
    /// # Errors
    ///
    /// If the process has ended, or if the daemon may not enter namespaces.
    pub(crate) fn of(pid: u32) -> io::Result<Self> {
        in_namespace_of(pid, Self::of_host)
    }

    /// Opens the namespace of this thread, which needs no privilege.
    ///
    /// # Errors
    ///
    /// If the kernel does not support the query.
    pub(super) fn of_host() -> io::Result<Self> {
        let netlink = Netlink::socket_diagnosis()?;
        Ok(Self { netlink })
    }

    /// All listening sockets of the namespace.
    ///
    /// # Errors
    ///
    /// If the kernel does not support the query.
    pub(crate) fn listening(&self) -> io::Result<Vec<Socket>> {
        let mut sockets = Vec::new();
        for family in [AF_INET, AF_INET6] {
            sockets.extend(self.netlink.query(
                SOCK_DIAG_BY_FAMILY,
                DUMP,
                &request(family),
                socket,
            )?);
        }
        Ok(sockets)
    }
}

/// Opens sockets in the network namespace of a process. They stay in that namespace.
pub(crate) fn in_namespace_of<T: Send + 'static>(
    pid: u32,
    open: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let namespace = File::open(format!("/proc/{pid}/ns/net"))?;
    // Only this thread enters the namespace, and it ends at once.
    let opened = thread::Builder::new().spawn(move || {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
        open()
    })?;
    opened
        .join()
        .unwrap_or_else(|_| Err(io::Error::other("a thread panicked")))
}

/// The ports that other hosts and containers can reach.
pub(super) fn open_ports(sockets: &[Socket]) -> BTreeSet<u16> {
    let addresses = sockets.iter().map(|socket| socket.address);
    let reachable = addresses.filter(|address| !address.ip().is_loopback());
    reachable.map(|address| address.port()).collect()
}

/// The addresses of those sockets that a process or one of its descendants has open. This blocks.
pub(super) fn held_by(pid: u32, sockets: &[Socket]) -> Vec<SocketAddr> {
    let inode = |link: &str| {
        link.strip_prefix("socket:[")?
            .strip_suffix(']')?
            .parse()
            .ok()
    };
    let inodes: BTreeSet<u32> = task_use::family(pid)
        .into_iter()
        .filter_map(|pid| read_dir(format!("/proc/{pid}/fd")).ok())
        .flat_map(|descriptors| descriptors.flatten().take(MAX_DESCRIPTORS))
        .filter_map(|descriptor| inode(read_link(descriptor.path()).ok()?.to_str()?))
        .collect();
    let held = sockets.iter().filter(|one| inodes.contains(&one.inode));
    held.map(|socket| socket.address).collect()
}

/// The UDP ports that the container of a process has bound, except on loopback addresses. They are read from `/proc`,
/// because many kernels lack the query for UDP, and they are needed only while a container starts.
///
/// # Errors
///
/// If the process has ended, or is not visible.
pub(super) async fn bound_udp(pid: u32) -> io::Result<BTreeSet<u16>> {
    let v4 = tokio::fs::read_to_string(format!("/proc/{pid}/net/udp")).await?;
    // The file is missing on a machine without IPv6.
    let v6 = tokio::fs::read_to_string(format!("/proc/{pid}/net/udp6")).await;
    let v6 = v6.unwrap_or_default();
    let bound = v4.lines().chain(v6.lines()).filter_map(local_of_line);
    let reachable = bound.filter(|(address, _)| !address.is_loopback());
    Ok(reachable.map(|(_, port)| port).collect())
}

/// The local address in a line such as `7: 0100007F:0035 …`. The address consists of 32-bit words in the machine's byte
/// order.
fn local_of_line(line: &str) -> Option<(IpAddr, u16)> {
    let (address, port) = line.split_whitespace().nth(1)?.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..address.len()).step_by(8) {
        let word = u32::from_str_radix(address.get(start..start + 8)?, 16).ok()?;
        bytes.extend(word.to_ne_bytes());
    }
    let address = match <[u8; 4]>::try_from(bytes) {
        Ok(v4) => IpAddr::from(v4),
        Err(bytes) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_canonical(),
    };
    Some((address, u16::from_str_radix(port, 16).ok()?))
}

/// Builds an `inet_diag_req_v2` for all listening TCP sockets.
fn request(family: u8) -> Vec<u8> {
    let mut bytes = vec![family, IPPROTO_TCP, 0, 0];
    bytes.extend((1_u32 << TCP_LISTEN).to_ne_bytes());
    bytes.extend([0; 48]); // no particular socket
    bytes
}

/// Reads an `inet_diag_msg`.
fn socket(message: &[u8]) -> Option<Socket> {
    let port = u16::from_be_bytes(*message.get(4..)?.first_chunk()?);
    let address: [u8; 16] = *message.get(8..)?.first_chunk()?;
    let address = match *message.first()? {
        AF_INET => Ipv4Addr::from(*address.first_chunk()?).into(),
        _ => Ipv6Addr::from(address).to_canonical(),
    };
    Some(Socket {
        address: SocketAddr::new(address, port),
        inode: number(message, 68)?,
    })
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn ports_that_others_reach_are_found() {
        let open = |address: &str| TcpListener::bind(address).unwrap();
        let port = |listener: &TcpListener| listener.local_addr().unwrap().port();
        let [any, any6, loopback] = [open("0.0.0.0:0"), open("[::]:0"), open("127.0.0.1:0")];
        // This process's own namespace: only root may enter others.
        let sockets = Sockets::of_host().unwrap().listening().unwrap();
        let ports = open_ports(&sockets);
        assert!(ports.contains(&port(&any)) && ports.contains(&port(&any6)));
        assert!(!ports.contains(&port(&loopback)), "{ports:?}");
        let own = held_by(std::process::id(), &sockets);
        assert!(own.contains(&loopback.local_addr().unwrap()), "{own:?}");
        assert_eq!(held_by(u32::MAX, &sockets), []);
    }

    #[tokio::test]
    async fn udp_ports_count_unless_they_are_on_loopback() {
        let bind = |ip| std::net::UdpSocket::bind((ip, 0)).unwrap();
        let sockets = [Ipv4Addr::UNSPECIFIED, Ipv4Addr::LOCALHOST].map(bind);
        let bound = bound_udp(std::process::id()).await.unwrap();
        let counts =
            |socket: &std::net::UdpSocket| bound.contains(&socket.local_addr().unwrap().port());
        assert_eq!(sockets.each_ref().map(counts), [true, false]);
        let v6 = local_of_line(" 9: 00000000000000000000000000000000:14E9 0:0 07");
        assert_eq!(v6, Some((Ipv6Addr::UNSPECIFIED.into(), 5353)));
    }
}
