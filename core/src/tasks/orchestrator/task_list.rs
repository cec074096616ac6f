//! A list of tasks that usually has at most one entry.

use std::iter::Chain;
use std::{option, slice, vec};

use crate::model::Task;

/// Tasks in the order in which they were added. The first one needs no allocation. Each pass builds ten thousand
/// slots, most of which have one task, and would otherwise spend its time on allocations.
///
/// `SmallVec` would do the same, but it is invariant over the lifetime of its items. Functions that borrow slots would
/// then need named lifetimes.
#[derive(Debug, Clone, Default)]
pub(crate) struct TaskList<'a> {
    first: Option<&'a Task>,
    others: Vec<&'a Task>,
}

impl<'a> TaskList<'a> {
    pub(crate) fn push(&mut self, task: &'a Task) {
        match self.first {
            None => self.first = Some(task),
            Some(_) => self.others.push(task),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &&'a Task> {
        self.into_iter()
    }

    pub(crate) fn first(&self) -> Option<&'a Task> {
        self.first
    }

    pub(crate) fn len(&self) -> usize {
        usize::from(self.first.is_some()) + self.others.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.first.is_none()
    }
}

impl<'a> Extend<&'a Task> for TaskList<'a> {
    fn extend<I: IntoIterator<Item = &'a Task>>(&mut self, tasks: I) {
        tasks.into_iter().for_each(|task| self.push(task));
    }
}

impl<'a> FromIterator<&'a Task> for TaskList<'a> {
    fn from_iter<I: IntoIterator<Item = &'a Task>>(tasks: I) -> Self {
        let mut list = Self::default();
        list.extend(tasks);
        list
    }
}

impl<'a> IntoIterator for TaskList<'a> {
    type Item = &'a Task;
    type IntoIter = Chain<option::IntoIter<&'a Task>, vec::IntoIter<&'a Task>>;

    fn into_iter(self) -> Self::IntoIter {
        self.first.into_iter().chain(self.others)
    }
}

impl<'f, 'a> IntoIterator for &'f TaskList<'a> {
    type Item = &'f &'a Task;
    type IntoIter = Chain<option::Iter<'f, &'a Task>, slice::Iter<'f, &'a Task>>;

    fn into_iter(self) -> Self::IntoIter {
        self.first.iter().chain(&self.others)
    }
}
