//! The headers or trailers of a message, stored as the lines that HTTP/1.1 sends.
//!
//! A hash map would cost more than all other work on a request. Here, each name is recognized once, and one bit then
//! answers the usual question: whether the message has a certain header at all.

use std::ops::Range;

use bytes::Bytes;
use hyper::{
    HeaderMap,
    header::{HeaderName, HeaderValue},
};

use super::FramingError;

/// Room for the headers that the balancer adds.
const ADDED_FIELDS: usize = 4;
const ADDED_LEN: usize = 160;
const WORD_LEN: usize = size_of::<u64>();

macro_rules! names {
    ($($name:ident $text:literal)+) => {
        /// The headers that the balancer reads or writes.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Name {
            $($name,)+
            Other,
        }

        impl Name {
            fn of(capitalized: &[u8]) -> Self {
                $(if capitalized == $text.as_bytes() {
                    return Self::$name;
                })+
                Self::Other
            }

            fn text(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)+
                    Self::Other => "Other",
                }
            }
        }
    };
}

names! {
    Accept "Accept"
    Authorization "Authorization"
    CacheControl "Cache-Control"
    Connection "Connection"
    ContentLength "Content-Length"
    ContentType "Content-Type"
    Cookie "Cookie"
    Date "Date"
    Expect "Expect"
    Forwarded "Forwarded"
    ForwardedFor "X-Forwarded-For"
    ForwardedHost "X-Forwarded-Host"
    ForwardedPrefix "X-Forwarded-Prefix"
    ForwardedProto "X-Forwarded-Proto"
    GrpcMessage "Grpc-Message"
    GrpcStatus "Grpc-Status"
    Host "Host"
    KeepAlive "Keep-Alive"
    Location "Location"
    ProxyAuthorization "Proxy-Authorization"
    ProxyConnection "Proxy-Connection"
    SetCookie "Set-Cookie"
    Te "Te"
    Trailer "Trailer"
    TransferEncoding "Transfer-Encoding"
    Upgrade "Upgrade"
    WwwAuthenticate "Www-Authenticate"
}

/// Fields in the order of their arrival. Names are capitalized, and no value has a line break.
#[derive(Debug, Clone, Default)]
pub(crate) struct Fields {
    /// Includes the lines that were removed.
    text: Vec<u8>,
    lines: Vec<Line>,
    /// One bit for each [`Name`] among the lines.
    present: u32,
}

/// The positions of `NAME: VALUE\r\n`.
#[derive(Debug, Clone, Copy)]
struct Line {
    name: Name,
    start: usize,
    colon: usize,
    end: usize,
}

impl Fields {
    /// `headers` are slices of `head`. A line that already has the usual form is not copied again.
    pub(super) fn parsed(headers: &[httparse::Header<'_>], head: &[u8]) -> Self {
        let mut fields = Self::with_capacity(headers.len(), head.len());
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
            fields.lines.push(line);
        }
        fields.with_names()
    }

    /// Leaves out names with a quotation mark: h2 accepts them, although no version of HTTP does.
    pub(crate) fn from_map(map: &HeaderMap) -> Self {
        let mut fields = Self::with_capacity(map.len(), 64 * map.len());
        for (name, value) in map {
            if !name.as_str().contains('"') {
                let line = fields.write_line(name.as_str(), value.as_bytes());
                fields.lines.push(line);
            }
        }
        fields.with_names()
    }

    /// The values share one allocation.
    pub(crate) fn into_map(self) -> Result<HeaderMap, FramingError> {
        let text = Bytes::from(self.text);
        let mut map =
            HeaderMap::try_with_capacity(self.lines.len()).or(Err(FramingError::TooLarge))?;
        for line in self.lines {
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
    pub(crate) fn append(&mut self, name: Name, value: &[u8]) {
        let line = self.write_line(name.text(), value);
        self.lines.push(Line { name, ..line });
        self.present |= name.bit();
        for byte in &mut self.text[line.value()] {
            *byte = if matches!(*byte, b'\r' | b'\n') {
                b' '
            } else {
                *byte
            };
        }
    }

    /// Replaces all lines of a name.
    pub(crate) fn set(&mut self, name: Name, value: &[u8]) {
        self.remove(name);
        self.append(name, value);
    }

    pub(crate) fn remove(&mut self, name: Name) {
        if self.has(name) {
            self.remove_if(|found, _| found == name);
        }
    }

    /// The test gets each name, also as text.
    pub(crate) fn remove_if(&mut self, is_removed: impl Fn(Name, &[u8]) -> bool) {
        self.present = 0;
        self.lines.retain(|line| {
            let stays = !is_removed(line.name, &self.text[line.start..line.colon]);
            self.present |= if stays { line.name.bit() } else { 0 };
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

    fn with_capacity(count: usize, len: usize) -> Self {
        Self {
            text: Vec::with_capacity(len + ADDED_LEN),
            lines: Vec::with_capacity(count + ADDED_FIELDS),
            present: 0,
        }
    }

    /// Capitalizes and recognizes the names of all lines.
    fn with_names(mut self) -> Self {
        let len = self.text.len();
        self.text.extend_from_slice(&[0; WORD_LEN]);
        for line in &mut self.lines {
            capitalize(&mut self.text[line.start..], line.colon - line.start);
            let name = &mut self.text[line.start..line.colon];
            // Some WebSocket peers know only the spelling of RFC 6455.
            if name.starts_with(b"Sec-Websocket-") {
                name["Sec-Web".len()] = b'S';
            }
            line.name = Name::of(name);
            self.present |= line.name.bit();
        }
        self.text.truncate(len);
        self
    }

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

impl Name {
    fn bit(self) -> u32 {
        const { assert!((Self::Other as u32) < u32::BITS) };
        1 << self as u32
    }
}

impl Line {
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

/// Capitalizes the first `len` bytes, which are ASCII, a word at a time. The text must be a word longer.
fn capitalize(text: &mut [u8], mut len: usize) {
    let each = |byte: u8| u64::from_le_bytes([byte; WORD_LEN]);
    // The top bit of each byte says whether the byte is in the range.
    let within = |word: u64, first: u8, last: u8| {
        (word + each(0x80 - first)) & !(word + each(0x7f - last)) & each(0x80)
    };
    let mut initial = 0x80;
    for bytes in text.as_chunks_mut::<WORD_LEN>().0 {
        let word = u64::from_le_bytes(*bytes);
        let name = word & each(0x7f).unbounded_shr(8 * WORD_LEN.saturating_sub(len) as u32);
        let (letters, hyphens) = (
            within(name | each(0x20), b'a', b'z'),
            within(name, b'-', b'-'),
        );
        let initials = letters & (hyphens << 8 | initial);
        *bytes = ((word | letters >> 2) ^ initials >> 2).to_le_bytes();
        if len <= WORD_LEN {
            return;
        }
        (initial, len) = (hyphens >> 56, len - WORD_LEN);
    }
}

#[cfg(test)]
mod tests {
    proptest::proptest! {
        #[test]
        fn only_the_letters_of_the_name_change(name in "([!-~]|-){0,40}", rest: [u8; 8]) {
            let mut text = [name.as_bytes(), &rest].concat();
            super::capitalize(&mut text, name.len());
            let words = name.split_inclusive('-').map(|word| word[..1].to_uppercase() + &word[1..].to_lowercase());
            assert_eq!(text, [words.collect::<String>().as_bytes(), &rest].concat());
        }
    }
}
