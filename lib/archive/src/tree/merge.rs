//! Joins a complete stream and one difference to it into a complete stream, without a disk.
//!
//! Both are in the order of [`pack`](super::pack), except that a deletion may come early, and that an appendix may follow
//! (`moved.rs`). The result has no deletions, so every tar program extracts exactly the later state.

use std::cmp::Ordering;
use std::collections::HashSet;
use std::io::{self, BufReader, Cursor, Read};

use super::entry::{Entry, Kind};
use super::target::is_within;
use super::{BUFFER_BYTES, Error, decode, encode};

/// The joined stream. Its end marker appears only after both inputs were read to their ends.
pub struct Merged {
    base: Input,
    difference: Input,
    /// Deletions that the base has not reached yet.
    deleted: HashSet<Vec<u8>>,
    /// The base's entries at and below this path are left out.
    hidden: Option<Vec<u8>>,
    /// What precedes the data of the current entry.
    header: Cursor<Vec<u8>>,
    has_ended: bool,
}

struct Input {
    stream: BufReader<Box<dyn Read + Send>>,
    next: Option<Entry>,
    /// The bytes of the current entry that still have to be passed on.
    unread: u64,
    /// How often the top directory has appeared. From the second time on, the entries belong to an appendix.
    starts: usize,
    has_ended: bool,
}

impl Merged {
    /// The inputs need no buffers.
    pub fn new(base: Box<dyn Read + Send>, difference: Box<dyn Read + Send>) -> Self {
        Self {
            base: Input::new(base),
            difference: Input::new(difference),
            deleted: HashSet::new(),
            hidden: None,
            header: Cursor::default(),
            has_ended: false,
        }
    }

    /// Deals with one entry of one input.
    fn step(&mut self) -> Result<(), Error> {
        self.base.peek()?;
        self.difference.peek()?;
        if let Some(entry) = self.base.next.take_if(|_| self.base.starts > 1) {
            return decode::pass_on(&mut self.base.stream, entry.data_bytes(), &mut io::sink());
        }
        if let Some(deletion) = self
            .difference
            .next
            .take_if(|entry| entry.kind == Kind::Deleted)
        {
            self.deleted.insert(deletion.path);
            return Ok(());
        }
        let order = match (&self.base.next, &self.difference.next) {
            (Some(old), Some(new)) if self.difference.starts < 2 => {
                names(&old.path).cmp(names(&new.path))
            }
            (Some(_), _) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        let is_replaced = order.is_eq()
            && self
                .difference
                .next
                .iter()
                .any(|new| new.kind != Kind::Directory);
        let input = if order.is_gt() {
            &mut self.difference
        } else {
            &mut self.base
        };
        self.header = Cursor::default();
        let Some(entry) = input.next.take() else {
            self.has_ended = true;
            return encode::end(self.header.get_mut()).map_err(Error::Stream);
        };
        if order.is_le() {
            if self.deleted.remove(&entry.path) || is_replaced {
                self.hidden = Some(entry.path.clone());
            }
            if order.is_eq()
                || self
                    .hidden
                    .iter()
                    .any(|hidden| is_within(&entry.path, hidden))
            {
                return decode::pass_on(&mut input.stream, entry.data_bytes(), &mut io::sink());
            }
        }
        input.unread = entry.data_bytes();
        encode::entry(self.header.get_mut(), &entry).map_err(Error::Stream)
    }
}

impl Read for Merged {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let length = self.header.read(buffer)?;
            if length > 0 || buffer.is_empty() || self.has_ended {
                return Ok(length);
            }
            if let Some(input) = [&mut self.base, &mut self.difference]
                .into_iter()
                .find(|input| input.unread > 0)
            {
                let length = input.unread.min(buffer.len() as u64) as usize;
                decode::fill(&mut input.stream, &mut buffer[..length]).map_err(io::Error::other)?;
                input.unread -= length as u64;
                return Ok(length);
            }
            self.step().map_err(io::Error::other)?;
        }
    }
}

impl Input {
    fn new(stream: Box<dyn Read + Send>) -> Self {
        Self {
            stream: BufReader::with_capacity(BUFFER_BYTES, stream),
            next: None,
            unread: 0,
            starts: 0,
            has_ended: false,
        }
    }

    fn peek(&mut self) -> Result<(), Error> {
        if self.next.is_none() && !self.has_ended {
            self.next = decode::entry_inside(&mut self.stream)?;
            self.has_ended = self.next.is_none();
            self.starts += usize::from(
                self.next
                    .as_ref()
                    .is_some_and(|entry| entry.path.is_empty()),
            );
        }
        Ok(())
    }
}

fn names(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.split(|&byte| byte == b'/')
}
