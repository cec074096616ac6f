//! Receives datagrams together with their destination, which one socket serves for many addresses.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::BorrowedFd;

use crate::syscall;

/// A received datagram. Its bytes are at the beginning of the buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Datagram {
    /// The number of bytes.
    pub len: usize,
    /// The sender.
    pub source: SocketAddrV4,
    /// The address and port to which the sender has sent it.
    pub destination: SocketAddrV4,
}

/// Prepares an IPv4 socket for [`receive`].
///
/// # Errors
///
/// If it is no IPv4 socket.
pub fn report_destinations(socket: BorrowedFd<'_>) -> io::Result<()> {
    syscall::report_destinations(socket)
}

/// Receives the next datagram. One that is longer than the buffer is cut off.
///
/// # Errors
///
/// As for recvmsg(2).
pub fn receive(socket: BorrowedFd<'_>, buffer: &mut [u8]) -> io::Result<Datagram> {
    let (len, source, destination) = syscall::receive(socket, buffer)?;
    Ok(Datagram {
        len,
        source: address(&source),
        destination: address(&destination),
    })
}

fn address(address: &libc::sockaddr_in) -> SocketAddrV4 {
    SocketAddrV4::new(
        Ipv4Addr::from_bits(u32::from_be(address.sin_addr.s_addr)),
        u16::from_be(address.sin_port),
    )
}

#[cfg(test)]
mod tests {
    use std::net::{SocketAddr, UdpSocket};
    use std::os::fd::AsFd;

    use super::*;

    #[test]
    fn both_ends_are_known() {
        let server = UdpSocket::bind("0.0.0.0:0").unwrap();
        report_destinations(server.as_fd()).unwrap();
        let client = UdpSocket::bind("127.0.0.7:0").unwrap();
        let SocketAddr::V4(source) = client.local_addr().unwrap() else {
            unreachable!("the client has an IPv4 address")
        };
        let port = server.local_addr().unwrap().port();
        let destination = SocketAddrV4::new([127, 0, 0, 9].into(), port);
        client.send_to(b"hello", destination).unwrap();

        let mut buffer = [0; 64];
        let datagram = receive(server.as_fd(), &mut buffer).unwrap();
        let expected = Datagram {
            len: 5,
            source,
            destination,
        };
        assert_eq!(datagram, expected);
        assert_eq!(buffer[..5], *b"hello");
    }

    #[test]
    fn without_a_destination_there_is_an_error() {
        let server = UdpSocket::bind("127.0.0.1:0").unwrap();
        let client = UdpSocket::bind("127.0.0.1:0").unwrap();
        client
            .send_to(b"hello", server.local_addr().unwrap())
            .unwrap();
        let error = receive(server.as_fd(), &mut [0; 64]).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}
