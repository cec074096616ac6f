//! The round robin of the sessions of one service.

use std::net::Ipv4Addr;

use swarmlet_primitives::{RingRestarts, RingStart};

use crate::table::Task;

#[derive(Debug, Default)]
pub(super) struct Ring {
    /// The addresses of the tasks at the last turn.
    members: Vec<Ipv4Addr>,
    next: usize,
    /// The turns since the members last changed.
    turns: u64,
    restarts: RingRestarts,
}

impl Ring {
    pub(super) fn take_turn<'a>(
        &mut self,
        tasks: &[&'a Task],
        start: Option<RingStart>,
    ) -> Option<&'a Task> {
        let addresses = || tasks.iter().map(|task| task.address);
        if !addresses().eq(self.members.iter().copied()) {
            let turns = std::mem::take(&mut self.turns);
            let endpoints = addresses().map(|address| address.to_bits().into());
            let may_restart = self
                .restarts
                .admit(turns, self.members.len() as u64, endpoints);
            self.next = match start.filter(|_| may_restart) {
                Some(start) => start.position(tasks.len()),
                None => self.successor(tasks),
            };
            self.members = addresses().collect();
        }
        let task = tasks.get(self.next)?;
        self.next = (self.next + 1) % tasks.len();
        self.turns += 1;
        Some(task)
    }

    /// The new position of the next member that has stayed.
    fn successor(&self, tasks: &[&Task]) -> usize {
        let (before, after) = self.members.split_at(self.next.min(self.members.len()));
        let position = |member: &Ipv4Addr| tasks.iter().position(|task| task.address == *member);
        after.iter().chain(before).find_map(position).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example;

    /// Takes one turn among each of these sets of tasks, which are the last bytes of their addresses.
    fn turns(rank: u32, tables: &[&[u8]]) -> Vec<u8> {
        let model = example::table("a").networks[0].services[0].tasks[0].clone();
        let mut ring = Ring::default();
        let turn = |table: &&[u8]| {
            let tasks = Vec::from_iter(table.iter().map(|&last| Task {
                address: [10, 208, 0, last].into(),
                ..model.clone()
            }));
            let start = Some(RingStart { rank, nodes: 3 });
            let task = ring.take_turn(&Vec::from_iter(&tasks), start);
            task.map_or(0, |task| task.address.octets()[3])
        };
        tables.iter().map(turn).collect()
    }

    #[test]
    fn nodes_begin_at_different_tasks_after_each_change() {
        let tables: [&[u8]; 5] = [&[1], &[1, 2, 3], &[1, 2, 3], &[], &[1, 2, 3, 4, 5, 6]];
        assert_eq!(turns(0, &tables), [1, 1, 2, 0, 1]);
        assert_eq!(turns(1, &tables), [1, 2, 3, 0, 3]);
        assert_eq!(turns(2, &tables), [1, 3, 1, 0, 5]);
    }

    #[test]
    fn a_task_that_comes_and_goes_starves_no_other() {
        let tables: [&[u8]; 2] = [&[1, 2, 3, 4], &[1, 9, 2, 3, 4]];
        let chosen = turns(0, &tables.repeat(100));
        for task in 1..=4 {
            assert!(
                chosen.iter().filter(|last| **last == task).count() >= 30,
                "{chosen:?}"
            );
        }
    }
}
