//! Standard output for bytes that are no lines, such as an archive or the output of a command.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::os::fd::AsFd;
use std::sync::Arc;

use prost::bytes::Bytes;
use rustix::event::{PollFd, PollFlags, poll};

/// What a pipe holds by default.
const DEFAULT_PIPE_BYTES: usize = 64 << 10;

/// Two messages. With less, this process and the pipe's reader take turns instead of working at the same time.
#[cfg(target_os = "linux")]
const LARGE_PIPE_BYTES: usize = 512 << 10;

/// Writes each buffer with one system call. The standard library would cut it at its last newline, and hold the rest back.
#[derive(Clone)]
pub(crate) struct BulkOutput {
    stream: Arc<File>,
    has_written_much: bool,
}

/// The reader of the output has gone, as in `… | head -1`. It is the inner error of an `io::Error`.
#[derive(Debug, thiserror::Error)]
#[error("the reader of the output has gone")]
pub(crate) struct ReaderGone;

impl ReaderGone {
    /// The exit code of a program that writes to a closed pipe.
    pub(crate) const EXIT_CODE: u8 = 128 + 13;

    pub(crate) fn is_cause_of(error: &anyhow::Error) -> bool {
        let inner = error.downcast_ref().and_then(io::Error::get_ref);
        inner.is_some_and(<dyn std::error::Error + Send + Sync>::is::<Self>)
    }
}

impl BulkOutput {
    pub(crate) fn new(stream: impl AsFd) -> io::Result<Self> {
        Ok(Self {
            stream: Arc::new(stream.as_fd().try_clone_to_owned()?.into()),
            has_written_much: false,
        })
    }

    /// Writes in another thread. A reader such as `less` may pause, and the daemon disconnects a client that does not answer
    /// its pings.
    pub(crate) async fn send(&mut self, data: Bytes) -> io::Result<()> {
        let mut output = self.clone();
        *self =
            tokio::task::spawn_blocking(move || output.write_all(&data).map(|()| output)).await??;
        Ok(())
    }
}

impl Write for BulkOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut stream = &*self.stream;
        if bytes.len() > DEFAULT_PIPE_BYTES && !std::mem::replace(&mut self.has_written_much, true)
        {
            #[cfg(target_os = "linux")]
            if rustix::pipe::fcntl_getpipe_size(stream).is_ok_and(|len| len < LARGE_PIPE_BYTES) {
                // A user who has many large pipes gets no further one, which costs only speed.
                let _refused = rustix::pipe::fcntl_setpipe_size(stream, LARGE_PIPE_BYTES);
            }
        }
        loop {
            match stream.write(bytes) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    wait_for(stream, PollFlags::OUT)
                }
                Err(error) if error.kind() == ErrorKind::BrokenPipe => {
                    return Err(io::Error::new(ErrorKind::BrokenPipe, ReaderGone));
                }
                written => return written,
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Waits until a standard stream is ready. Another process that shares it may have made it non-blocking.
pub(crate) fn wait_for(stream: impl AsFd, readiness: PollFlags) {
    // The next read or write reports an error.
    let _ = poll(&mut [PollFd::new(&stream, readiness)], None);
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use rustix::pipe::{fcntl_getpipe_size, fcntl_setpipe_size};

    use super::*;

    #[test]
    fn a_pipe_grows_only_for_much_output_and_never_shrinks() {
        let much = DEFAULT_PIPE_BYTES + 1;
        for (before, written, after) in [
            (128 << 10, 1000, 128 << 10),
            (128 << 10, much, LARGE_PIPE_BYTES),
            (1 << 20, much, 1 << 20),
        ] {
            let (reader, writer) = io::pipe().unwrap();
            fcntl_setpipe_size(&writer, before).unwrap();
            let mut output = BulkOutput::new(&writer).unwrap();
            output.write_all(&vec![7; written]).unwrap();
            assert_eq!(fcntl_getpipe_size(&writer).unwrap(), after);
            assert_eq!(rustix::io::ioctl_fionread(&reader).unwrap(), written as u64);
        }
    }

    #[tokio::test]
    async fn a_slow_reader_of_a_non_blocking_pipe_gets_all_bytes_until_it_leaves() {
        let (mut reader, writer) = io::pipe().unwrap();
        rustix::io::ioctl_fionbio(&writer, true).unwrap();
        let (mut output, data) = (
            BulkOutput::new(writer).unwrap(),
            Bytes::from_iter((0..251).cycle().take(3 << 20)),
        );
        let mut received = vec![0; data.len()];
        let slow = std::thread::spawn(move || {
            std::thread::sleep(std::time::Duration::from_millis(50));
            io::Read::read_exact(&mut reader, &mut received).map(|()| received)
        });
        output.send(data.clone()).await.unwrap();
        assert!(slow.join().unwrap().unwrap() == data);
        let gone = anyhow::Error::from(output.send(data).await.unwrap_err());
        assert!(ReaderGone::is_cause_of(&gone.context("cannot export")));
        assert!(!ReaderGone::is_cause_of(
            &io::Error::from(ErrorKind::BrokenPipe).into()
        ));
    }
}
