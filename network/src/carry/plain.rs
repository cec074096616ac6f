//! Carries a connection to a container of the client's own host: bytes without frames.

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use swarmlet_lb::DelayedReset;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::turn::{Quota, Turns, in_turns};
use crate::buffer::{Buffer, Size};
use crate::link::PATIENCE;

/// Carries a connection until both directions have ended. `moved` is told how many bytes went
/// from the first socket to the second, and back.
///
/// # Errors
///
/// One side has reset the connection, and the other side has its bytes. Both sockets must be reset.
pub(crate) fn forward<'a>(
    client: &'a mut TcpStream,
    server: &'a mut TcpStream,
    moved: impl FnMut(usize, usize),
) -> impl Future<Output = io::Result<()>> {
    in_turns(Forwarder {
        client,
        server,
        moved,
        out: Direction::default(),
        back: Direction::default(),
        reset: None,
    })
}

struct Forwarder<'a, M> {
    client: &'a mut TcpStream,
    server: &'a mut TcpStream,
    moved: M,
    out: Direction,
    back: Direction,
    /// Present once a side has failed.
    reset: Option<Box<DelayedReset>>,
}

/// The end of a direction whose socket has failed.
enum Failed {
    Sender,
    Receiver,
}

impl<M: FnMut(usize, usize)> Turns for Forwarder<'_, M> {
    type Output = io::Result<()>;

    fn quotas(&mut self) -> [&mut Quota; 2] {
        [&mut self.out.quota, &mut self.back.quota]
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let (client, server, moved) = (&mut *self.client, &mut *self.server, &mut self.moved);
        loop {
            let (out, back) = (&mut self.out, &mut self.back);
            if let Some(reset) = &mut self.reset {
                let (written, receiver) = if out.has_sender_failed {
                    (out.poll(cx, client, server, |len| moved(len, 0)), &*server)
                } else {
                    (back.poll(cx, server, client, |len| moved(0, len)), &*client)
                };
                ready!(reset.poll(cx, receiver, written.map(drop)));
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            // After an error, the other direction must not read: it would take the reset for an end.
            let failed = match out.poll(cx, client, server, |len| moved(len, 0)) {
                Poll::Ready(Err(Failed::Sender)) => out,
                Poll::Ready(Err(Failed::Receiver)) => back,
                sent => match ready!(back.poll(cx, server, client, |len| moved(0, len))) {
                    Err(Failed::Sender) => back,
                    Err(Failed::Receiver) => out,
                    Ok(()) => return sent.map(|_| Ok(())),
                },
            };
            failed.has_sender_failed = true;
            self.reset = Some(Box::new(DelayedReset::new(PATIENCE)));
        }
    }
}

#[derive(Default)]
struct Direction {
    /// Bytes that the receiver has not taken yet.
    pending: Option<(Buffer, Range<usize>)>,
    size: Size,
    quota: Quota,
    must_shut_down: bool,
    has_ended: bool,
    /// The sender was reset, so the receiver gets a reset after the last byte, and no FIN.
    has_sender_failed: bool,
}

impl Direction {
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut TcpStream,
        to: &mut TcpStream,
        mut moved: impl FnMut(usize),
    ) -> Poll<Result<(), Failed>> {
        loop {
            if let Some((buffer, left)) = &mut self.pending {
                while left.start < left.end {
                    let bytes = &buffer[left.clone()];
                    let Ok(written @ 1..) = ready!(Pin::new(&mut *to).poll_write(cx, bytes)) else {
                        return Poll::Ready(Err(Failed::Receiver));
                    };
                    left.start += written;
                    moved(written);
                }
                self.pending = None;
            }
            if self.must_shut_down {
                // Fails if the other end has gone completely: then no one waits for it.
                let _ = ready!(Pin::new(&mut *to).poll_shutdown(cx));
                self.must_shut_down = false;
            }
            if self.has_ended {
                return Poll::Ready(Ok(()));
            }
            ready!(self.quota.poll());
            // An error is reported by the read.
            let _ = ready!(from.poll_read_ready(cx));
            let mut buffer = Buffer::take(self.size);
            let mut free = ReadBuf::new(&mut buffer);
            if ready!(Pin::new(&mut *from).poll_read(cx, &mut free)).is_err() {
                self.has_ended = true;
                return Poll::Ready(Err(Failed::Sender));
            }
            let len = free.filled().len();
            if len == 0 {
                self.has_ended = true;
                self.must_shut_down = !self.has_sender_failed;
            } else {
                self.size = Size::after(len);
                self.quota.note(len);
                self.pending = Some((buffer, 0..len));
            }
        }
    }
}
