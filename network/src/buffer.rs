//! Memory for bytes in transit.
//!
//! Most connections are idle most of the time. They hold no buffer then: ten thousand of them
//! would need hundreds of megabytes.

use std::cell::RefCell;
use std::ops::{Deref, DerefMut};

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
