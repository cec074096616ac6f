//! Decides whether a port that the table does not list may have opened a moment ago. Pure.
//!
//! The news of an open port needs a second or two to reach all hosts. A program may tell its peers sooner: the new
//! leader of ZooKeeper opens a port, and its followers give up after half a second of refusals. So the task is asked
//! first. If it listens, the attempt gets no answer, and the client's kernel repeats it after a second.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddrV4};

use super::Attempt;
use crate::index::{Holder, Index};
use crate::judge;
use crate::table::{Task, TaskState};

/// The tasks of a service that are asked. Its replicas open the same ports.
const MAX_TASKS: usize = 3;

/// How often one attempt may stay without an answer, which takes 4 to 15 s. Without managers, the news never comes.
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
        let tasks = tasks.into_iter().take(MAX_TASKS);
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
