//! The files from which credentials are served, in the node's directory in memory.
//!
//! A file is named `TASK.CONTAINER.RANDOM`. The name stays through renewals, because the container has it in a variable.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::{fs, io};

use ring::rand::{SystemRandom, generate};
use swarmlet_core::model::TaskId;
use swarmlet_proto::durable;

use crate::runtime::{Scope, plain_files};

/// A task, and the position of one of its containers.
pub(super) type Holder = (TaskId, usize);

pub(super) struct Shelf(pub(super) PathBuf);

/// `None` if the host has no directory in memory.
pub(crate) fn directory(scope: &Scope) -> Option<PathBuf> {
    Some(scope.files.as_ref()?.join("aws-roles"))
}

impl Shelf {
    pub(super) fn names(&self) -> BTreeMap<Holder, String> {
        let read = |entry: fs::DirEntry| {
            let name = entry.file_name().into_string().ok()?;
            let [task, container, _] = name.split('.').collect::<Vec<_>>()[..] else {
                return None;
            };
            Some(((TaskId::parse(task).ok()?, container.parse().ok()?), name))
        };
        fs::read_dir(&self.0)
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(read)
            .collect()
    }

    /// Writes or replaces a file in one step, and returns its name.
    pub(super) fn put(&self, holder: &Holder, document: &str) -> io::Result<String> {
        self.0.parent().map_or(Ok(()), plain_files::own)?;
        durable::private_directory(&self.0)?;
        let random = generate::<[u8; 16]>(&SystemRandom::new())
            .map_err(|_| io::Error::other("the system has no random numbers"))?;
        let (random, (task, container)) = (u128::from_le_bytes(random.expose()), holder);
        let name = self
            .names()
            .remove(holder)
            .unwrap_or_else(|| format!("{task}.{container}.{random:032x}"));
        let partial = self.0.join(format!("{task}-{container}"));
        fs::write(&partial, document)?;
        fs::rename(partial, self.0.join(&name))?;
        Ok(name)
    }

    pub(super) fn region(&self, name: &str) -> io::Result<String> {
        let document: serde_json::Value = serde_json::from_slice(&fs::read(self.0.join(name))?)?;
        Ok(document["Region"].as_str().unwrap_or_default().to_owned())
    }

    /// Removes the files of all other tasks. With the last task, the directory goes, which ends the server for loopback.
    pub(super) fn keep(&self, tasks: &BTreeSet<TaskId>) -> io::Result<()> {
        if tasks.is_empty() {
            return swarmlet_removal::remove_tree(&self.0);
        }
        let mut others = self
            .names()
            .into_iter()
            .filter(|((task, _), _)| !tasks.contains(task));
        others.try_for_each(|(_, name)| fs::remove_file(self.0.join(name)))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn a_file_is_private_keeps_its_name_and_goes_with_its_task() {
        let top = tempfile::tempdir().unwrap();
        let shelf = Shelf(top.path().join("node/aws-roles"));
        let [web, job] = [1, 2].map(|number| (TaskId::from_random(number), 0));
        let name = shelf.put(&web, "{}").unwrap();
        shelf.put(&job, "{}").unwrap();
        assert_eq!(shelf.put(&web, r#"{"Region": "b"}"#).unwrap(), name);
        assert_eq!(shelf.region(&name).unwrap(), "b");
        assert_eq!(shelf.0.metadata().unwrap().mode() & 0o777, 0o700);
        shelf.keep(&[web.0.clone()].into()).unwrap();
        assert_eq!(shelf.names(), [(web, name)].into());
        shelf.keep(&BTreeSet::new()).unwrap();
        assert!(!shelf.0.exists());
    }
}
