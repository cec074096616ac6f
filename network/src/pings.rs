//! Answers pings to services and to tasks on other hosts.
//!
//! The kernel accepts such a ping, but finds no route for a reply from an address that no interface has. The relay
//! replies instead, once a task has shown that it is there: it connects to the task's port 0, which no program can
//! open, and the container's kernel refuses. A table alone would also answer for the tasks of a lost host.
//!
//! | ping to | reply |
//! |---|---|
//! | a service | while the container of one of its tasks runs, healthy or not |
//! | a task on another host | while its container runs, and the relays reach each other |
//! | a task on this host, or the bridge | from their kernel |
//! | the resolver | always |
//! | another network, or an unused address | none |

use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use rustix::net::{RecvFlags, recv};
use socket2::{Domain, Protocol, Socket, Type};
use swarmlet_lb::choice::Failure;
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::task::JoinSet;

use crate::index::{Holder, Index};
use crate::outbound::Outbound;
use crate::packet::{MAX_PACKET, Sender, checksum};
use crate::table::{Task, TaskState};
use crate::tables::Tables;

/// The pings of one bridge that may wait for a task. Each may occupy a link, which connections need more.
const MAX_WAITING: usize = 16;

/// The tasks that are tried for one ping. A client has given up before a further one could answer.
const MAX_TASKS: usize = 3;

const ICMP: u8 = 1;
const ICMP_HEADER_LEN: usize = 8;
const ECHO_REQUEST: u8 = 8;
const ECHO_REPLY: u8 = 0;

/// Answers the pings that arrive at a bridge. It does not notice if the bridge vanishes.
pub(crate) async fn answer(
    bridge: &str,
    tables: &Tables,
    outbound: &Arc<Outbound>,
) -> io::Result<Infallible> {
    // Unlike a packet socket, this one gets a long ping in one piece.
    let socket = Socket::new(
        Domain::IPV4,
        Type::RAW.nonblocking(),
        Some(Protocol::ICMPV4),
    )?;
    socket.bind_device(Some(bridge.as_bytes()))?;
    // tokio has no type for raw sockets. This one waits for any socket.
    let socket = UdpSocket::from_std(socket.into())?;
    let sender = Arc::new(Sender::open()?);
    let mut waiting = JoinSet::new();
    let mut packet = vec![0; MAX_PACKET];
    loop {
        let receive = || {
            let (len, _) = recv(&socket, &mut packet[..], RecvFlags::empty())?;
            Ok(len)
        };
        let received = socket.async_io(Interest::READABLE, receive).await?;
        while waiting.try_join_next().is_some() {}
        let Some(ping) = Ping::parse(&packet[..received]) else {
            continue;
        };
        match witness(&tables.current(), bridge, ping.source, ping.destination) {
            Some(Witness::Relay) => ping.reply(&sender),
            Some(Witness::Tasks(tasks)) if waiting.len() < MAX_WAITING => {
                let (outbound, sender) = (Arc::clone(outbound), Arc::clone(&sender));
                waiting.spawn(async move {
                    if is_there(&outbound, &tasks).await {
                        ping.reply(&sender);
                    }
                });
            }
            Some(Witness::Tasks(_)) | None => {}
        }
    }
}

/// What shows that a pinged address is in use.
#[derive(Debug, PartialEq, Eq)]
enum Witness {
    /// The address belongs to this relay.
    Relay,
    /// One of these tasks, each with its id, in the order in which they are tried.
    Tasks(Vec<(String, Ipv4Addr)>),
}

/// Judges a ping that arrived at `bridge`; `None` if the relay must not reply.
fn witness(index: &Index, bridge: &str, from: Ipv4Addr, to: Ipv4Addr) -> Option<Witness> {
    let is_here = |task: &Task| task.node == index.table().node;
    let (network, holder) = index.holder(to)?;
    let is_own = matches!(index.holder(from)?, (_, Holder::Task(_, task)) if is_here(task));
    if !is_own || !network.range.contains(from) || network.bridge.as_deref() != Some(bridge) {
        return None;
    }
    let mut tasks: Vec<&Task> = match holder {
        Holder::Resolver => return Some(Witness::Relay),
        Holder::Service(service) => service.tasks.iter().collect(),
        Holder::Task(_, task) if !is_here(task) => vec![task],
        Holder::Bridge | Holder::Task(..) => return None,
    };
    tasks.retain(|task| task.state != TaskState::Placed);
    tasks.sort_by_key(|task| (task.state != TaskState::Ready, !is_here(task)));
    let tasks = tasks.into_iter().take(MAX_TASKS);
    let tasks: Vec<_> = tasks.map(|task| (task.id.clone(), task.address)).collect();
    (!tasks.is_empty()).then_some(Witness::Tasks(tasks))
}

async fn is_there(outbound: &Outbound, tasks: &[(String, Ipv4Addr)]) -> bool {
    for (id, address) in tasks {
        let answer = outbound.probe(id, SocketAddr::from((*address, 0))).await;
        if matches!(answer, Ok(()) | Err(Failure::Refused)) {
            return true;
        }
    }
    false
}

/// An echo request.
#[derive(Debug, PartialEq, Eq)]
struct Ping {
    source: Ipv4Addr,
    destination: Ipv4Addr,
    /// The ICMP message of the reply.
    echo: Vec<u8>,
}

impl Ping {
    fn parse(packet: &[u8]) -> Option<Self> {
        let header_len = usize::from(packet.first()? & 0x0f) * 4;
        let address = |at: usize| Some(Ipv4Addr::from(*packet.get(at..)?.first_chunk::<4>()?));
        let request = packet.get(header_len..)?;
        let [ECHO_REQUEST, 0, ..] = *request.first_chunk::<ICMP_HEADER_LEN>()? else {
            return None;
        };
        let mut echo = request.to_vec();
        echo[..4].copy_from_slice(&[ECHO_REPLY, 0, 0, 0]);
        let sum = checksum(&echo);
        echo[2..4].copy_from_slice(&sum.to_be_bytes());
        Some(Self {
            source: address(12)?,
            destination: address(16)?,
            echo,
        })
    }

    fn reply(&self, sender: &Sender) {
        if let Err(error) = sender.send_packet(ICMP, self.destination, self.source, &self.echo) {
            tracing::debug!(client = %self.source, %error, "cannot reply to a ping");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example;

    /// The tasks that node `a` asks about a ping, if those of `db` have these states.
    fn asked(states: [TaskState; 2], bridge: &str, from: &str, to: &str) -> Option<String> {
        let mut table = example::table("a");
        for (task, state) in table.networks[0].services[0].tasks.iter_mut().zip(states) {
            task.state = state;
        }
        let (from, to) = (from.parse().unwrap(), to.parse().unwrap());
        Some(match witness(&Index::new(table), bridge, from, to)? {
            Witness::Relay => "relay".to_owned(),
            Witness::Tasks(tasks) => Vec::from_iter(tasks.into_iter().map(|it| it.0)).join(" "),
        })
    }

    #[test]
    fn a_service_answers_while_a_task_has_a_container() {
        use TaskState::{Draining, Placed, Ready, Starting};
        for (states, expected) in [
            ([Ready, Ready], Some("db1 db2")),
            ([Draining, Ready], Some("db2 db1")),
            ([Placed, Starting], Some("db2")),
            ([Placed, Placed], None),
        ] {
            let found = asked(states, "swl-208", "10.208.0.20", "10.208.0.10");
            assert_eq!(found.as_deref(), expected, "{states:?}");
        }
    }

    #[test]
    fn only_tasks_of_this_host_get_replies_and_only_in_their_network() {
        for (bridge, from, to, expected) in [
            ("swl-208", "10.208.0.20", "10.208.0.32", Some("db2")),
            ("swl-208", "10.208.0.20", "10.208.0.1", Some("relay")),
            // Their kernels reply.
            ("swl-208", "10.208.0.20", "10.208.0.31", None),
            ("swl-208", "10.208.0.20", "10.208.0.2", None),
            ("swl-208", "10.208.0.20", "10.208.0.99", None),
            ("swl-208", "10.208.0.99", "10.208.0.10", None),
            ("swl-208", "10.208.0.32", "10.208.0.10", None),
            ("swl-209", "10.209.0.20", "10.208.0.10", None),
            ("swl-208", "10.209.0.20", "10.208.0.10", None),
            ("swl-209", "10.208.0.20", "10.208.0.10", None),
        ] {
            let found = asked([TaskState::Ready; 2], bridge, from, to);
            assert_eq!(found.as_deref(), expected, "{bridge}: {from} to {to}");
        }
    }

    #[test]
    fn a_reply_repeats_the_request() {
        let mut packet = vec![
            0x45, 0, 0, 29, 0, 0, 0x40, 0, 0x40, 1, 0, 0, 10, 208, 0, 20, 10, 208, 0, 10, 8, 0,
            0x96, 0xf7, 0, 7, 0, 1, 0x61,
        ];
        let expected = Ping {
            source: [10, 208, 0, 20].into(),
            destination: [10, 208, 0, 10].into(),
            echo: vec![0, 0, 0x9e, 0xf7, 0, 7, 0, 1, 0x61],
        };
        assert_eq!(Ping::parse(&packet), Some(expected));
        assert_eq!(Ping::parse(&packet[..27]), None);
        packet[20] = ECHO_REPLY;
        assert_eq!(Ping::parse(&packet), None);
    }
}
