//! Gives the sockets of flows as much room for answers as a published socket has for requests.
//!
//! Thousands of such buffers could take gigabytes of the kernel's memory. So only the flows that have most recently begun,
//! or have had a burst, keep one. Together they stay within the balancer's memory limit.

use std::{
    collections::VecDeque,
    io,
    net::UdpSocket,
    sync::{Arc, Weak},
};

use socket2::SockRef;

use super::socket::RECEIVE_BUFFER;

/// The kernel doubles it, which gives the usual default of 208 KiB.
const SMALL_BUFFER: usize = 104 * 1024;

/// The sockets with a large buffer, the next one to lose it first.
#[derive(Default)]
pub(super) struct LargeBuffers(VecDeque<Weak<UdpSocket>>);

impl LargeBuffers {
    pub(super) fn grant(&mut self, socket: &Arc<UdpSocket>, limit: usize) {
        let own = Arc::downgrade(socket);
        let known = (Arc::weak_count(socket) > 1)
            .then(|| self.0.iter().rposition(|other| other.ptr_eq(&own)));
        self.0.push_back(own);
        if let Some(index) = known.flatten() {
            self.0.remove(index);
        } else if let Err(error) = self.enlarge(socket, limit) {
            tracing::debug!(%error, "cannot change the buffer of a flow");
        }
    }

    fn enlarge(&mut self, socket: &UdpSocket, limit: usize) -> io::Result<()> {
        let socket = SockRef::from(socket);
        socket.set_recv_buffer_size(RECEIVE_BUFFER)?;
        let surplus = self
            .0
            .len()
            .saturating_sub(limit / socket.recv_buffer_size()?.max(1));
        let mut evicted = self
            .0
            .drain(..surplus)
            .filter_map(|socket| socket.upgrade());
        evicted.try_for_each(|socket| SockRef::from(&socket).set_recv_buffer_size(SMALL_BUFFER))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_flows_have_the_buffer_of_a_published_socket_within_the_limit() {
        let published = crate::udp::socket::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let large = SockRef::from(&published).recv_buffer_size().unwrap();
        let sockets = [(); 3].map(|()| Arc::new(UdpSocket::bind("127.0.0.1:0").unwrap()));
        let mut buffers = LargeBuffers::default();
        for flow in [0, 1, 0, 2] {
            buffers.grant(&sockets[flow], 2 * large);
        }
        let sizes = sockets.map(|socket| SockRef::from(&socket).recv_buffer_size().unwrap());
        assert_eq!(sizes, [large, 2 * SMALL_BUFFER, large]);
    }
}
