//! Runs two steps of a stream on two processors. Compression and encryption take about the same time.

use std::io::{self, BufRead, Cursor, Read};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;

/// What passes between the steps at a time.
pub(super) const PART_BYTES: usize = 256 << 10;

/// The parts of the first step. It ends with the last one, also after a failure.
pub(super) struct Parts {
    parts: Receiver<Vec<u8>>,
    part: Cursor<Vec<u8>>,
}

/// Calls `next_part` in another thread until it returns `None`, and lets `consume` read the parts. The first step ends with
/// its next part once `consume` has returned. If both fail, the error of the first step is the cause.
pub(super) fn run<T>(
    mut next_part: impl FnMut() -> io::Result<Option<Vec<u8>>> + Send,
    consume: impl FnOnce(Parts) -> io::Result<T>,
) -> io::Result<T> {
    let (sender, parts) = sync_channel(2);
    thread::scope(|scope| {
        let producer = thread::Builder::new().spawn_scoped(scope, move || {
            while let Some(part) = next_part()?
                && sender.send(part).is_ok()
            {}
            io::Result::Ok(())
        })?;
        let consumed = consume(Parts {
            parts,
            part: Cursor::default(),
        });
        let produced = producer
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        produced.and(consumed)
    })
}

impl BufRead for Parts {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.part.fill_buf()?.is_empty()
            && let Ok(part) = self.parts.recv()
        {
            self.part = Cursor::new(part);
        }
        self.part.fill_buf()
    }

    fn consume(&mut self, amount: usize) {
        self.part.consume(amount);
    }
}

impl Read for Parts {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.fill_buf()?;
        self.part.read(buffer)
    }
}
