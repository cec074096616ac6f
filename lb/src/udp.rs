//! Published UDP ports. One thread forwards the datagrams of all of them.
//!
//! `forwarder` moves the datagrams, `flows` remembers which client uses which endpoint, and `socket` has the system
//! calls. The thread starts with the first UDP port.
//!
//! ```text
//! client ─▶ published socket ─▶ flow ─▶ the flow's socket ─▶ task port or container
//!        ◀─ from the address that the client used ◀─ answers
//! ```
//!
//! A *flow* consists of all datagrams between one client address and one address of the node. A new flow chooses an
//! endpoint by the port's policy, and counts there like a connection. It ends after 60 s of silence.
//!
//! If a task answers from another socket, as TFTP does, the flow gets a *branch*: a new port of the node that stands
//! for that socket, in both directions. A flow has only its latest branch.
//!
//! # Invariants
//!
//! - After a table is acknowledged, no datagram goes to a draining endpoint. A flow whose endpoint is draining or lost
//!   is *retired*: it still passes answers on until 2 s of silence (60 s at most), and the client's next datagram
//!   starts a new flow.
//! - A task in a container network gets datagrams once it has bound the port, or after 60 s. An update waits for this,
//!   as for TCP ports.
//! - A datagram is forwarded whole or not at all. The balancer has no queue: it keeps only a small first datagram.
//! - Flows are bounded, because source addresses can be forged. They take at most a quarter of the balancer's
//!   connections, and at most 8,192.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | rolling update | flows move to other tasks; answers that take less than 2 s arrive |
//! | a task does not listen | ICMP says so. The endpoint is ejected for 2 s, and the flow's first datagram goes to another one. |
//! | a host is lost | its flows are retired within half a second after its probes have failed |
//! | the primary changes | the flows of the former one end at once, and its answers are dropped |
//! | too many flows | a new flow replaces those that were silent for longest, single datagrams first |
//! | the balancer is replaced | the old process stops reading, and the new one gets the sockets of its flows before the first table. Flows with a branch, and all of version 0.3, are retired instead. |
//! | the new process fails | the old one reads again after 3 s, without the flows |
//! | the balancer crashes | datagrams wait in the socket, which the daemon holds; answers under way are lost |
//! | the task ports are closed for UDP | datagrams for other hosts are lost. The relay carries only those of private endpoints, and no probe notices it. With several nodes, publishing the first UDP port prints a warning. |
//! | another program has the port | the node reports it, but its health page stays at 200 |

mod buffers;
mod flows;
mod forwarder;
pub(crate) mod socket;

use std::{
    io,
    net::SocketAddr,
    os::fd::OwnedFd,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, mpsc},
};

use rustix::event::{EventfdFlags, eventfd};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use self::forwarder::Forwarder;
use crate::{engine::Listening, shared::Shared};

/// Describes a flow to the next balancer, which may be of a later version.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct FlowLabel {
    published: SocketAddr,
    ends: socket::Ends,
    /// The endpoint's name in cookies, which no version changes.
    endpoint: u64,
}

/// Flows with their sockets, on the way to another process.
pub(crate) type HandedFlows = Vec<(FlowLabel, OwnedFd)>;

/// The handle of the thread. The thread ends with the balancer.
#[derive(Debug)]
pub(crate) struct Udp {
    shared: Arc<Shared>,
    /// Empty before the first UDP port.
    mailbox: OnceLock<Mailbox>,
    /// Flows that wait for the first table.
    inherited: Mutex<HandedFlows>,
}

/// Each sender waits for its answer, so few commands are queued.
#[derive(Debug, Clone)]
struct Mailbox {
    commands: mpsc::Sender<(Command, oneshot::Sender<()>)>,
    /// An eventfd that ends the thread's wait for datagrams.
    bell: Arc<OwnedFd>,
}

#[derive(Debug)]
enum Command {
    Listen(Vec<Arc<Listening>>, HandedFlows),
    Release(usize, oneshot::Sender<HandedFlows>),
    Part,
    End,
}

impl Udp {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            mailbox: OnceLock::new(),
            inherited: Mutex::default(),
        }
    }

    /// Starts the thread, unless it runs.
    ///
    /// # Errors
    ///
    /// The machine lacks threads, descriptors or memory.
    pub(crate) fn start(&self) -> io::Result<()> {
        if self.mailbox.get().is_some() {
            return Ok(());
        }
        let bell = Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?);
        let forwarder = Forwarder::new(Arc::clone(&self.shared), Arc::clone(&bell))?;
        let (commands, received) = mpsc::channel();
        let running = self.shared.tasks.token();
        let thread = std::thread::Builder::new().name("udp".to_owned());
        thread.spawn(move || {
            run(forwarder, &received);
            drop(running);
        })?;
        let mailbox = self
            .mailbox
            .get_or_init(|| Mailbox { commands, bell })
            .clone();
        let ended = self.shared.abort.clone();
        self.shared.runtime.spawn(async move {
            ended.cancelled().await;
            mailbox.ask(Command::End).await;
        });
        Ok(())
    }

    /// Reads from exactly these sockets. Once this returns, the other ones and their flows are closed, and no datagram
    /// follows a choice of an earlier table.
    pub(crate) async fn publish(&self, sockets: Vec<Arc<Listening>>) {
        let flows = std::mem::take(&mut *self.inherited());
        if let Some(mailbox) = self.mailbox.get() {
            mailbox.ask(Command::Listen(sockets, flows)).await;
        }
    }

    /// The flows that the next table continues.
    pub(crate) fn inherited(&self) -> MutexGuard<'_, HandedFlows> {
        self.inherited
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives at most `limit` flows to a successor, and leaves the datagrams of clients to it.
    pub(crate) async fn release(&self, limit: usize) -> Option<HandedFlows> {
        let (reply, flows) = oneshot::channel();
        self.mailbox
            .get()?
            .ask(Command::Release(limit, reply))
            .await;
        flows.await.ok()
    }

    /// Leaves the sockets to a successor. Answers that are under way still reach their clients.
    pub(crate) async fn part(&self) {
        if let Some(mailbox) = self.mailbox.get() {
            mailbox.ask(Command::Part).await;
        }
    }
}

impl Mailbox {
    /// Returns once the thread has carried out the command, or has ended.
    async fn ask(&self, command: Command) {
        let (reply, done) = oneshot::channel();
        let _ = self.commands.send((command, reply));
        // This fails only if the counter is full, and then the thread wakes anyway.
        let _ = rustix::io::write(&self.bell, &1_u64.to_ne_bytes());
        let _ = done.await;
    }
}

fn run(mut forwarder: Forwarder, commands: &mpsc::Receiver<(Command, oneshot::Sender<()>)>) {
    loop {
        forwarder.round();
        for (command, reply) in commands.try_iter() {
            match command {
                Command::Listen(sockets, flows) => {
                    forwarder.listen(sockets);
                    for (label, socket) in flows {
                        forwarder.adopt(label, socket);
                    }
                }
                Command::Release(limit, flows) => _ = flows.send(forwarder.release(limit)),
                Command::Part => forwarder.part(),
                Command::End => return,
            }
            // The balancer's task may have ended.
            let _ = reply.send(());
        }
    }
}
