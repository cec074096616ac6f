//! Decides which tasks are asked about a port that no table lists: a task may have just opened it, or redirect it. Pure.
//!
//! The news of an open port needs a second or more to reach all hosts, and an FTP client connects within a millisecond.
//! Accepting every connection would break scripts that wait for a port. So the tasks are asked before the handshake:
//!
//! 1. The steering program hands the SYN to the relay's socket for unlisted ports, whose filter drops it.
//! 2. The relay sees the SYN on the bridge, and probes the tasks. Their programs see no connection.
//! 3. If a task answers, the relay repeats the SYN through loopback, which the filter admits. Otherwise it sends a reset.
//! 4. The relay accepts the connection, and judges and carries it like any other.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddrV4};

use swarmlet_lb::choice::MAX_SEARCHED;

use super::Attempt;
use crate::index::{Holder, Index};
use crate::judge;
use crate::table::{Task, TaskState};

/// How often one attempt may stay without an answer, which takes 4 to 15 s. A daemon of version 0.3 admits none.
const MAX_DELAYS: usize = 4;

/// The attempts that are remembered. Forgetting one only delays its refusal.
const MAX_REMEMBERED: usize = 256;

/// The latest attempts about which tasks were asked, once for each time.
#[derive(Debug, Default)]
pub(super) struct Doubts(VecDeque<Attempt>);

impl Doubts {
    /// The tasks to ask about an attempt that the kernel has dropped, each with its id. None if it is refused at once.
    pub(super) fn tasks(&mut self, index: &Index, attempt: Attempt) -> Vec<(String, Ipv4Addr)> {
        let delays = self.0.iter().filter(|&&known| known == attempt).count();
        let tasks = candidates(index, attempt.source, attempt.destination);
        if tasks.is_empty() || delays >= MAX_DELAYS {
            return Vec::new();
        }
        if self.0.len() == MAX_REMEMBERED {
            self.0.pop_front();
        }
        self.0.push_back(attempt);
        let tasks = tasks.into_iter().take(MAX_SEARCHED);
        tasks.map(|task| (task.id.clone(), task.address)).collect()
    }
}

/// The tasks whose listening would open the port.
fn candidates(index: &Index, source: SocketAddrV4, destination: SocketAddrV4) -> Vec<&Task> {
    if judge::outgoing(index, source, destination).is_err() {
        return Vec::new();
    }
    match index.holder(*destination.ip()) {
        Some((_, Holder::Service(service))) => {
            let tasks = service.tasks.iter();
            tasks.filter(|task| service.sends_to(task)).collect()
        }
        Some((_, Holder::Task(_, task))) if task.state != TaskState::Placed => vec![task],
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example;

    fn attempt(source: &str, destination: &str) -> Attempt {
        Attempt {
            source: SocketAddrV4::new(source.parse().unwrap(), 999),
            destination: SocketAddrV4::new(destination.parse().unwrap(), 2888),
            sequence: 7,
        }
    }

    #[test]
    fn only_tasks_that_the_client_may_reach_are_asked() {
        use TaskState::{Draining, Placed, Ready, Starting};
        for (second, source, destination, expected) in [
            (Ready, "10.208.0.20", "10.208.0.10", "db1 db2"),
            (Starting, "10.208.0.20", "10.208.0.10", "db1"),
            (Draining, "10.208.0.20", "10.208.0.10", "db1"),
            (Starting, "10.208.0.20", "10.208.0.32", "db2"),
            (Placed, "10.208.0.20", "10.208.0.32", ""),
            (Ready, "10.209.0.20", "10.208.0.10", ""),
            (Ready, "10.208.0.99", "10.208.0.10", ""),
            (Ready, "10.208.0.20", "10.208.0.99", ""),
            (Ready, "10.208.0.20", "10.208.0.1", ""),
        ] {
            let mut table = example::table("a");
            table.networks[0].services[0].tasks[1].state = second;
            let tasks = Doubts::default().tasks(&Index::new(table), attempt(source, destination));
            let found = Vec::from_iter(tasks.into_iter().map(|task| task.0)).join(" ");
            assert_eq!(found, expected, "{source} to {destination}, {second:?}");
        }
    }

    #[test]
    fn a_client_is_refused_in_the_end() {
        let (index, mut doubts) = (Index::new(example::table("a")), Doubts::default());
        let first = attempt("10.208.0.20", "10.208.0.32");
        let mut asked = |attempt| doubts.tasks(&index, attempt).len();
        assert_eq!([first; 5].map(&mut asked), [1, 1, 1, 1, 0]);
        let next = Attempt {
            sequence: 8,
            ..first
        };
        assert_eq!(asked(next), 1);
    }
}
