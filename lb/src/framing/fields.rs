//! The headers or trailers of a message, stored as the lines that HTTP/1.1 sends.
//!
//! A hash map would cost more than all other work on a request. Here, each name is recognized once, and one bit then
//! answers the usual question: whether the message has a certain header at all.

use std::{cell::RefCell, mem::take, ops::Range};

use bytes::Bytes;
use hyper::{
    HeaderMap,
    header::{HeaderName, HeaderValue},
};

use super::{
    FramingError, Name,
    name::{WORD_LEN, capitalize},
};

/// A thread keeps the memory of this many heads, if it is no larger than this: at most 384 KiB.
const MAX_RECYCLED: usize = 64;
const MAX_RECYCLED_LEN: usize = 4096;
const MAX_RECYCLED_LINES: usize = 64;

thread_local! {
    static RECYCLED: RefCell<Vec<(Vec<u8>, Vec<Line>)>> = const { RefCell::new(Vec::new()) };
}

/// Fields in the order of their arrival. Names keep their spelling in HTTP/1.1, and no value has a line break.
#[derive(Debug, Clone, Default)]
pub(crate) struct Fields {
    /// Includes the lines that were removed.
    text: Vec<u8>,
    lines: Vec<Line>,
    /// One bit for each [`Name`] among the lines.
    present: u32,
    /// One bit for each [`Name`] that has several lines.
    repeated: u32,
}

/// The positions of `NAME: VALUE\r\n`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Line {
    name: Name,
    start: usize,
    colon: usize,
    end: usize,
}

impl Fields {
    /// `headers` are slices of `head`. A line that already has the usual form is not copied again.
    pub(super) fn parsed(headers: &[httparse::Header<'_>], head: &[u8]) -> Self {
        let mut fields = Self::recycled();
        let base = head.as_ptr().addr();
        fields.text.extend_from_slice(head);
        for httparse::Header { name, value } in headers {
            let start = name.as_ptr().addr() - base;
            let line = Line::new(start, name.len(), value.len());
            let is_usual = value.as_ptr().addr() == base + line.value().start
                && fields.text[line.colon..].starts_with(b": ")
                && fields.text[line.value().end..].starts_with(b"\r\n");
            let line = if is_usual {
                line
            } else {
                fields.write_line(name, value)
            };
            fields.push(Line {
                name: Name::of(name.as_bytes()),
                ..line
            });
        }
        fields
    }

    /// Capitalizes the names, as older servers expect. Leaves out names with a quotation mark: h2 accepts them, although
    /// no version of HTTP does.
    pub(crate) fn from_map(map: &HeaderMap) -> Self {
        let mut fields = Self::recycled();
        for (name, value) in map {
            let text = name.as_str();
            let name = Name::of(text.as_bytes());
            if !matches!(name, Name::Other | Name::OtherX) || !text.bytes().any(|byte| byte == b'"')
            {
                let line = fields.write_line(text, value.as_bytes());
                fields.push(Line { name, ..line });
            }
        }
        fields.capitalized()
    }

    /// The values share one allocation.
    pub(crate) fn to_map(&self) -> Result<HeaderMap, FramingError> {
        let text = Bytes::copy_from_slice(&self.text);
        let mut map =
            HeaderMap::try_with_capacity(self.lines.len()).or(Err(FramingError::TooLarge))?;
        for line in &self.lines {
            let name = HeaderName::from_bytes(&text[line.start..line.colon]).ok();
            let value = HeaderValue::from_maybe_shared(text.slice(line.value())).ok();
            let (name, value) = name.zip(value).ok_or(FramingError::Invalid("header"))?;
            map.try_append(name, value)
                .or(Err(FramingError::TooLarge))?;
        }
        Ok(map)
    }

    pub(crate) fn has(&self, name: Name) -> bool {
        self.present & name.bit() != 0
    }

    #[inline(always)]
    pub(crate) fn has_any<const N: usize>(&self, names: [Name; N]) -> bool {
        self.present & bits(names) != 0
    }

    pub(crate) fn is_repeated(&self, name: Name) -> bool {
        self.repeated & name.bit() != 0
    }

    /// Whether `Connection` says more than the usual `keep-alive`.
    #[inline]
    pub(crate) fn has_connection_options(&self) -> bool {
        self.is_repeated(Name::Connection)
            || self
                .get(Name::Connection)
                .is_some_and(|value| value != b"keep-alive")
    }

    #[inline]
    pub(crate) fn get(&self, name: Name) -> Option<&[u8]> {
        self.all(name).next()
    }

    pub(crate) fn all(&self, name: Name) -> impl DoubleEndedIterator<Item = &[u8]> {
        let lines = if self.has(name) { &self.lines[..] } else { &[] };
        lines
            .iter()
            .filter(move |line| line.name == name)
            .map(|line| &self.text[line.value()])
    }

    /// The elements of a header that is a list.
    pub(crate) fn elements(&self, name: Name) -> impl DoubleEndedIterator<Item = &[u8]> {
        self.all(name)
            .flat_map(|line| line.split(|byte| *byte == b','))
            .map(<[u8]>::trim_ascii)
    }

    /// Whether a list has this element, in any case.
    #[inline]
    pub(crate) fn lists(&self, name: Name, element: &str) -> bool {
        self.has(name)
            && self
                .elements(name)
                .any(|found| found.eq_ignore_ascii_case(element.as_bytes()))
    }

    /// Line breaks in the value become spaces, so that no caller can add a line by accident.
    #[inline(always)]
    pub(crate) fn append(&mut self, name: Name, value: &[u8]) {
        let line = self.write_line(name.text(), value);
        self.push(Line { name, ..line });
        if value.iter().any(|byte| *byte <= b'\r') {
            let text = self.text[line.value()].iter_mut();
            text.filter(|byte| matches!(byte, b'\r' | b'\n'))
                .for_each(|byte| *byte = b' ');
        }
    }

    /// Replaces all lines of a name.
    #[inline(always)]
    pub(crate) fn set(&mut self, name: Name, value: &[u8]) {
        self.remove(name);
        self.append(name, value);
    }

    #[inline]
    pub(crate) fn remove(&mut self, name: Name) {
        self.remove_all([name]);
    }

    #[inline(always)]
    pub(crate) fn remove_all<const N: usize>(&mut self, names: [Name; N]) {
        if self.has_any(names) {
            self.remove_bits(bits(names));
        }
    }

    fn remove_bits(&mut self, bits: u32) {
        self.lines.retain(|line| line.name.bit() & bits == 0);
        self.present &= !bits;
        self.repeated &= !bits;
    }

    /// The test gets each name, also as text.
    pub(crate) fn remove_if(&mut self, is_removed: impl Fn(Name, &[u8]) -> bool) {
        (self.present, self.repeated) = (0, 0);
        self.lines.retain(|line| {
            let stays = !is_removed(line.name, &self.text[line.start..line.colon]);
            let bit = if stays { line.name.bit() } else { 0 };
            self.repeated |= self.present & bit;
            self.present |= bit;
            stays
        });
    }

    /// Writes the lines that do not describe the framing. Neighbours are copied together.
    pub(super) fn write(&self, output: &mut Vec<u8>) {
        let mut run = 0..0;
        let is_framing =
            |line: &Line| matches!(line.name, Name::ContentLength | Name::TransferEncoding);
        for line in self.lines.iter().filter(|line| !is_framing(line)) {
            if line.start != run.end {
                output.extend_from_slice(&self.text[run.clone()]);
                run.start = line.start;
            }
            run.end = line.end;
        }
        output.extend_from_slice(&self.text[run]);
    }

    /// No fields, in the memory of earlier ones if there is any.
    #[inline]
    pub(super) fn recycled() -> Self {
        let (mut text, mut lines) = RECYCLED.with_borrow_mut(Vec::pop).unwrap_or_else(|| {
            (
                Vec::with_capacity(MAX_RECYCLED_LEN / 4),
                Vec::with_capacity(MAX_RECYCLED_LINES / 4),
            )
        });
        text.clear();
        lines.clear();
        Self {
            text,
            lines,
            present: 0,
            repeated: 0,
        }
    }

    /// Sets the text that the pushed lines refer to.
    pub(super) fn with_text(mut self, head: &[u8]) -> Self {
        self.text.extend_from_slice(head);
        self
    }

    /// The first name of this kind as it was sent, or else its usual spelling.
    pub(super) fn spelling(&self, name: Name) -> &[u8] {
        let line = self.lines.iter().find(|line| line.name == name);
        line.map_or(name.text().as_bytes(), |line| {
            &self.text[line.start..line.colon]
        })
    }

    #[inline(always)]
    pub(super) fn push(&mut self, line: Line) {
        self.repeated |= self.present & line.name.bit();
        self.present |= line.name.bit();
        self.lines.push(line);
    }

    fn capitalized(mut self) -> Self {
        let len = self.text.len();
        self.text.extend_from_slice(&[0; WORD_LEN]);
        for line in &mut self.lines {
            capitalize(&mut self.text[line.start..], line.colon - line.start);
            let name = &mut self.text[line.start..line.colon];
            // Some WebSocket peers know only the spelling of RFC 6455.
            if name.starts_with(b"Sec-Websocket-") {
                name["Sec-Web".len()] = b'S';
            }
        }
        self.text.truncate(len);
        self
    }

    #[inline(always)]
    fn write_line(&mut self, name: &str, value: &[u8]) -> Line {
        let line = Line::new(self.text.len(), name.len(), value.len());
        self.text.extend_from_slice(name.as_bytes());
        self.text.extend_from_slice(b": ");
        self.text.extend_from_slice(value);
        self.text.extend_from_slice(b"\r\n");
        line
    }
}

impl<'a> FromIterator<(Name, &'a str)> for Fields {
    fn from_iter<T: IntoIterator<Item = (Name, &'a str)>>(lines: T) -> Self {
        let mut fields = Self::default();
        for (name, value) in lines {
            fields.append(name, value.as_bytes());
        }
        fields
    }
}

impl Drop for Fields {
    fn drop(&mut self) {
        if !(1..=MAX_RECYCLED_LEN).contains(&self.text.capacity())
            || self.lines.capacity() > MAX_RECYCLED_LINES
        {
            return;
        }
        // Fails only while the thread ends.
        let _ = RECYCLED.try_with(|recycled| {
            let mut recycled = recycled.borrow_mut();
            if recycled.len() < MAX_RECYCLED {
                recycled.push((take(&mut self.text), take(&mut self.lines)));
            }
        });
    }
}

impl Line {
    /// The line from `start` to `end`, which begins with this name.
    #[inline(always)]
    pub(super) fn named(name: &[u8], start: usize, end: usize) -> Self {
        Self {
            name: Name::of(name),
            start,
            colon: start + name.len(),
            end,
        }
    }

    fn new(start: usize, name_len: usize, value_len: usize) -> Self {
        Self {
            name: Name::Other,
            start,
            colon: start + name_len,
            end: start + name_len + value_len + 4,
        }
    }

    fn value(self) -> Range<usize> {
        self.colon + 2..self.end - 2
    }
}

#[inline(always)]
fn bits<const N: usize>(names: [Name; N]) -> u32 {
    names.iter().fold(0, |bits, name| bits | name.bit())
}
