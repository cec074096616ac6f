//! Gives the empty server for a PostgreSQL dump the libraries that the original has loaded by its own files.

use std::io::{self, Read};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use swarmlet_core::model::Dump;
use swarmlet_proto::v1::{self, volume_request::Kind};

use super::Result;
use super::node::{NodeLink, any_copy};
use super::opened::Opened;
use super::wal::assignments;

/// A dump has its settings within this many bytes.
const HEAD_BYTES: usize = 64 << 10;

/// The beginning of a dump, once it has been read.
#[derive(Clone, Default)]
pub(super) struct Head(Arc<Mutex<Vec<u8>>>);

struct Watched(Box<dyn Read + Send>, Head);

impl Read for Watched {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        let mut head = self.1.bytes();
        let room = HEAD_BYTES - head.len();
        head.extend(&buffer[..count.min(room)]);
        Ok(count)
    }
}

impl Head {
    /// Keeps the beginning of a dump on its way to the node.
    pub(super) fn watch(&self, opened: &mut Opened) {
        let dump = std::mem::replace(&mut opened.content, Box::new(io::empty()));
        opened.content = Box::new(Watched(dump, self.clone()));
    }

    /// Configures the server in a task, and returns whether it must start again.
    pub(super) async fn preload(&self, node: &mut NodeLink, task: &str) -> Result<bool> {
        let settings = self.settings();
        if settings.is_empty() {
            return Ok(false);
        }
        let variables = assignments(&[("settings", &settings)]);
        let program = v1::VolumeProgram {
            task_id: task.to_owned(),
            command: format!("{variables}\n{}", Dump::PRELOAD),
            stall_ms: 0,
        };
        node.send(any_copy("", Kind::Dump(program))).await?;
        Ok(node.short_output().await? == b"restart\n")
    }

    fn bytes(&self) -> MutexGuard<'_, Vec<u8>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The lines that `extension_settings` in `postgres.sh` has written. Later ones could be rows.
    fn settings(&self) -> String {
        let head = self.bytes();
        let text = String::from_utf8_lossy(&head);
        let lines = text.lines().take_while(|line| line.starts_with("--"));
        Vec::from_iter(lines.filter_map(|line| line.strip_prefix("-- setting: "))).join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_comments_of_a_dump_are_settings() {
        let dump = "--\n-- setting: a.b = 'c'\n-- setting: d.e = 1\n--\n\nCOPY t FROM stdin;\n-- setting: row\n".repeat(9000);
        let (head, mut passed) = (Head::default(), String::new());
        let mut watched = Watched(Box::new(io::Cursor::new(dump.clone())), head.clone());
        watched.read_to_string(&mut passed).unwrap();
        assert_eq!((passed, head.bytes().len()), (dump, HEAD_BYTES));
        assert_eq!(head.settings(), "a.b = 'c'\nd.e = 1");
    }
}
