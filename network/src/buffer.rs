//! Memory for bytes in transit.
//!
//! Most connections are idle most of the time. They hold no buffer then: ten thousand of them
//! would need hundreds of megabytes.

use std::cell::RefCell;
use std::io;
use std::ops::{Deref, DerefMut, Range};

/// Maximum number of bytes that a thread keeps in free buffers of each size. More are in use at the
/// same time only while connections are blocked.
const MAX_FREE_BYTES: usize = 1 << 20;

thread_local! {
    static FREE: RefCell<[Vec<Vec<u8>>; 3]> = RefCell::default();
}

/// The length of a buffer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Size {
    /// As much as one TLS record can carry.
    #[default]
    Small,
    /// As much as one datagram can carry.
    Large,
    /// For connections that move bulk data: fewer system calls and wake-ups.
    Bulk,
}

impl Size {
    pub(crate) const fn bytes(self) -> usize {
        match self {
            Self::Small => 16 * 1024,
            Self::Large => 64 * 1024,
            Self::Bulk => 256 * 1024,
        }
    }

    /// The smallest size for `len` bytes, or the largest one.
    pub(crate) fn fitting(len: usize) -> Self {
        let mut sizes = [Self::Small, Self::Large].into_iter();
        sizes.find(|size| len <= size.bytes()).unwrap_or(Self::Bulk)
    }

    /// The size for the next read, after one that received `len` bytes.
    pub(crate) fn after(len: usize) -> Self {
        Self::fitting(2 * len)
    }
}

/// A buffer from the thread's free ones, which returns there when dropped. Its contents are
/// arbitrary.
#[derive(Debug)]
pub(crate) struct Buffer {
    bytes: Vec<u8>,
    size: Size,
}

impl Buffer {
    pub(crate) fn take(size: Size) -> Self {
        let free = FREE.with_borrow_mut(|free| free[size as usize].pop());
        Self {
            bytes: free.unwrap_or_else(|| vec![0; size.bytes()]),
            size,
        }
    }
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.bytes
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let bytes = std::mem::take(&mut self.bytes);
        // Fails only while the thread ends: then the memory is simply released.
        let _ = FREE.try_with(|free| {
            let free = &mut free.borrow_mut()[self.size as usize];
            if free.len() < MAX_FREE_BYTES / self.size.bytes() {
                free.push(bytes);
            }
        });
    }
}

/// Bytes that wait for their next step. They have a buffer only while there are any.
#[derive(Debug, Default)]
pub(crate) struct Backlog(Option<(Buffer, Range<usize>)>);

impl Backlog {
    /// Lets `fill` write into at least `least` bytes of room behind the present ones. Both return how many it wrote.
    ///
    /// # Errors
    ///
    /// The largest buffer is too small.
    pub(crate) fn append(
        &mut self,
        least: usize,
        fill: impl FnOnce(&mut [u8]) -> usize,
    ) -> io::Result<usize> {
        let len = self.len();
        if len + least > Size::Bulk.bytes() {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        let (mut buffer, mut held) = match self.0.take() {
            Some((buffer, held)) if held.end + least <= buffer.len() => (buffer, held),
            before => {
                let mut buffer = Buffer::take(Size::fitting(len + least));
                if let Some((before, held)) = before {
                    buffer[..len].copy_from_slice(&before[held]);
                }
                (buffer, 0..len)
            }
        };
        let filled = fill(&mut buffer[held.end..]);
        held.end += filled;
        self.0 = (!held.is_empty()).then_some((buffer, held));
        Ok(filled)
    }

    /// Appends a copy. Fails like [`Backlog::append`].
    pub(crate) fn extend(&mut self, bytes: &[u8]) -> io::Result<()> {
        if !bytes.is_empty() {
            self.append(bytes.len(), |room| {
                room[..bytes.len()].copy_from_slice(bytes);
                bytes.len()
            })?;
        }
        Ok(())
    }

    /// Removes the first bytes.
    pub(crate) fn consume(&mut self, len: usize) {
        match &mut self.0 {
            Some((_, held)) if len < held.len() => held.start += len,
            _ => self.0 = None,
        }
    }

    #[cfg(test)]
    pub(crate) fn has_buffer(&self) -> bool {
        self.0.is_some()
    }
}

impl Deref for Backlog {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.0 {
            Some((buffer, held)) => &buffer[held.clone()],
            None => &[],
        }
    }
}

impl DerefMut for Backlog {
    fn deref_mut(&mut self) -> &mut [u8] {
        match &mut self.0 {
            Some((buffer, held)) => &mut buffer[held.clone()],
            None => &mut [],
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn a_backlog_is_a_bounded_queue(
            steps in prop::collection::vec((0..90_000_usize, 0..90_000_usize), 1..30),
        ) {
            let bytes: Vec<u8> = (0..=250).collect::<Vec<_>>().repeat(400);
            let (mut backlog, mut expected) = (Backlog::default(), Vec::new());
            for (added, taken) in steps {
                let fits = expected.len() + added <= Size::Bulk.bytes();
                prop_assert_eq!(backlog.extend(&bytes[..added]).is_ok(), fits);
                if fits {
                    expected.extend_from_slice(&bytes[..added]);
                }
                let taken = taken.min(expected.len());
                backlog.consume(taken);
                expected.drain(..taken);
                prop_assert!(*backlog == *expected);
                prop_assert_eq!(backlog.has_buffer(), !expected.is_empty());
            }
        }
    }
}
