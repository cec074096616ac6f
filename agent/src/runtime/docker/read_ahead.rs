//! Takes the last output of a process from the engine, also if its reader is slow.
//!
//! The engine buffers about 1 MiB. A few seconds after the process has ended, it drops what has not reached that buffer,
//! and reports no error: a dump would lose its end. The engine reports the end of the process only afterwards, so the
//! kernel is asked.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use futures_util::stream::StreamExt;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;

use super::attach::Output;
use crate::runtime::RuntimeError;
use crate::runtime::exec::Written;

/// The memory for output while the process runs. With the engine's buffer, it holds all output of a process that ends
/// before its identifier is known.
const WHILE_RUNNING: usize = 2 << 20;

/// The same after its end. Children of a process may continue to write.
const AFTER_END: usize = 16 << 20;

/// Far less than the 2 s that the engine waits.
const POLL: Duration = Duration::from_millis(100);

type Part = Result<Written, RuntimeError>;

/// Passes `output` on. Once `ended` has returned, the rest is read at once.
pub(super) fn until(
    mut output: Output,
    ended: impl Future<Output = ()> + Send + 'static,
) -> Output {
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        let mut ended = pin!(ended);
        let mut queue: VecDeque<Part> = VecDeque::new();
        let (mut held, mut limit, mut is_open) = (0, WHILE_RUNNING, true);
        while is_open || !queue.is_empty() {
            tokio::select! {
                part = output.next(), if is_open && held < limit => {
                    is_open = part.is_some();
                    held += part.as_ref().map_or(0, size);
                    queue.extend(part);
                }
                Ok(place) = sender.reserve(), if !queue.is_empty() => {
                    if let Some(part) = queue.pop_front() {
                        held -= size(&part);
                        place.send(part);
                    }
                }
                () = &mut ended, if limit < AFTER_END => limit = AFTER_END,
                () = sender.closed() => return,
            }
        }
    });
    ReceiverStream::new(receiver).boxed()
}

/// Returns once this host has no process with this identifier.
pub(super) async fn end_of(pid: i64) {
    let path = PathBuf::from(format!("/proc/{pid}"));
    while path.exists() {
        sleep(POLL).await;
    }
}

fn size(part: &Part) -> usize {
    size_of::<Part>() + part.as_ref().map_or(0, |written| written.data.len())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::stream;

    use super::*;
    use crate::runtime::log::LogStream;

    #[tokio::test(start_paused = true)]
    async fn a_stalled_reader_holds_a_process_back_until_its_end_and_loses_nothing() {
        let part = |number: u8| Written {
            stream: LogStream::Stdout,
            data: vec![number; 1 << 20].into(),
        };
        let taken = Arc::new(AtomicUsize::new(0));
        let count = taken.clone();
        let engine = stream::iter(0..30).map(move |number| {
            count.fetch_add(1, Ordering::Relaxed);
            Ok(part(number))
        });
        let output = until(engine.boxed(), sleep(POLL * 2));
        // One part waits in the channel.
        sleep(POLL).await;
        assert_eq!(taken.load(Ordering::Relaxed), 1 + 2);
        sleep(POLL * 2).await;
        assert_eq!(taken.load(Ordering::Relaxed), 1 + 16);
        let numbers: Vec<u8> = output.map(|part| part.unwrap().data[0]).collect().await;
        assert_eq!(numbers, Vec::from_iter(0..30));
    }
}
