//! Standard output for bytes that are no lines, such as an archive or the output of a command.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;

/// What a pipe holds by default.
const DEFAULT_PIPE_BYTES: usize = 64 << 10;

/// Two messages. With less, this process and the pipe's reader take turns instead of working at the same time.
#[cfg(target_os = "linux")]
const LARGE_PIPE_BYTES: usize = 512 << 10;

/// Writes each buffer with one system call. The standard library would cut it at its last newline, and hold the rest back.
pub(crate) struct BulkOutput {
    stream: File,
    has_written_much: bool,
}

impl BulkOutput {
    pub(crate) fn new(stream: impl AsFd) -> io::Result<Self> {
        Ok(Self {
            stream: stream.as_fd().try_clone_to_owned()?.into(),
            has_written_much: false,
        })
    }
}

impl Write for BulkOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.len() > DEFAULT_PIPE_BYTES && !std::mem::replace(&mut self.has_written_much, true)
        {
            #[cfg(target_os = "linux")]
            if rustix::pipe::fcntl_getpipe_size(&self.stream)
                .is_ok_and(|len| len < LARGE_PIPE_BYTES)
            {
                // A user who has many large pipes gets no further one, which costs only speed.
                let _refused = rustix::pipe::fcntl_setpipe_size(&self.stream, LARGE_PIPE_BYTES);
            }
        }
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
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
}
