//! Encodes characters that clients send in request lines, but that hyper refuses: `"`, `<` and `>`
//! in a query; `<`, `>` and the backtick in a path.
//!
//! hyper has no setting for this, so the bytes change before it reads them. To find the request
//! lines, this module follows the framing of HTTP/1.1. It decides nothing else: hyper parses the
//! result, so a mistake here cannot give a request two meanings.

use std::io::BufRead;

/// The start of each line is kept, up to this length. It is enough for the framing headers.
const KEPT: usize = 128;

/// Follows the bytes of one client.
#[derive(Debug, Default)]
pub(crate) struct Escaper {
    state: State,
    /// What follows the present head, by its headers so far.
    after_head: State,
    line: Vec<u8>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Method,
    Path,
    Query,
    Header,
    /// With the number of bytes that remain.
    Body(u64),
    ChunkSize,
    /// With the number of bytes that remain, including the line break.
    Chunk(u64),
    Trailer,
    /// After a request for an upgrade, or unclear framing. Nothing changes any more.
    Opaque,
}

impl Escaper {
    /// Takes the next bytes. Returns their replacement; `None` if they stay as they are.
    pub(crate) fn escape(&mut self, input: &[u8]) -> Option<Vec<u8>> {
        let (mut output, mut copied, mut at) = (Vec::new(), 0, 0);
        while at < input.len() {
            let rest = &input[at..];
            at += match self.state {
                State::Opaque => rest.len(),
                State::Body(left) => self.skip(rest, left, State::Body, State::Method),
                State::Chunk(left) => self.skip(rest, left, State::Chunk, State::ChunkSize),
                State::Header | State::ChunkSize | State::Trailer => self.take_line(rest),
                // The usual bytes of a request line are above all that `take_request_line` looks for.
                _ if rest[0] > b'`' => rest.iter().take_while(|byte| **byte > b'`').count(),
                State::Method | State::Path | State::Query => {
                    if let Some(escaped) = self.take_request_line(rest[0]) {
                        output.extend_from_slice(&input[copied..at]);
                        output.extend_from_slice(escaped);
                        copied = at + 1;
                    }
                    1
                }
            };
        }
        (copied > 0).then(|| [&output[..], &input[copied..]].concat())
    }

    fn take_request_line(&mut self, byte: u8) -> Option<&'static [u8]> {
        match (self.state, byte) {
            (State::Method, b' ') => self.state = State::Path,
            (State::Method, _) => {}
            (_, b'\n') => self.state = State::Header,
            (_, b'?') => self.state = State::Query,
            (_, b'<') => return Some(b"%3C"),
            (_, b'>') => return Some(b"%3E"),
            (State::Path, b'`') => return Some(b"%60"),
            (State::Query, b'"') => return Some(b"%22"),
            _ => {}
        }
        None
    }

    /// Passes over the bytes of a body. Returns their number.
    fn skip(&mut self, rest: &[u8], left: u64, same: fn(u64) -> State, next: State) -> usize {
        let len = usize::try_from(left).map_or(rest.len(), |left| left.min(rest.len()));
        self.state = match left - len as u64 {
            0 => next,
            left => same(left),
        };
        len
    }

    /// Takes the bytes up to the end of a line. Returns their number.
    fn take_line(&mut self, rest: &[u8]) -> usize {
        // This searches a word at a time, and cannot fail for a slice.
        let len = { rest }.skip_until(b'\n').unwrap_or(rest.len());
        let room = KEPT - self.line.len();
        self.line.extend_from_slice(&rest[..len.min(room)]);
        if rest[..len].ends_with(b"\n") {
            self.end_line();
            self.line.clear();
        }
        len
    }

    fn end_line(&mut self) {
        let is_empty = matches!(&self.line[..], b"\n" | b"\r\n");
        match self.state {
            State::Header if is_empty => self.state = std::mem::take(&mut self.after_head),
            State::Header => self.after_head = framing(&self.line, self.after_head),
            State::ChunkSize => self.state = chunk(&self.line).unwrap_or(State::Opaque),
            State::Trailer if is_empty => self.state = State::Method,
            _ => {}
        }
    }
}

/// What follows a head with this header, if `known` follows by the earlier ones.
fn framing(line: &[u8], known: State) -> State {
    let value = |name: &[u8]| {
        let (start, value) = line.split_at_checked(name.len())?;
        start.eq_ignore_ascii_case(name).then_some(value)
    };
    // The balancer never agrees to h2c, which some clients offer with every request.
    let may_upgrade = value(b"upgrade:").is_some_and(|to| to.trim_ascii() != b"h2c");
    if known == State::Opaque || may_upgrade {
        State::Opaque
    } else if known == State::ChunkSize || value(b"transfer-encoding:").is_some() {
        State::ChunkSize
    } else if let Some(length) = value(b"content-length:") {
        let whole = length.strip_suffix(b"\n");
        let length = whole.and_then(|digits| number(digits.trim_ascii(), 10));
        length.map_or(State::Opaque, State::Body)
    } else {
        known
    }
}

/// What follows the line with the size of a chunk.
fn chunk(line: &[u8]) -> Option<State> {
    let end = line.iter().position(|byte| !byte.is_ascii_hexdigit())?;
    Some(match number(&line[..end], 16)? {
        0 => State::Trailer,
        len => State::Chunk(len.checked_add(2)?),
    })
}

fn number(digits: &[u8], radix: u32) -> Option<u64> {
    u64::from_str_radix(std::str::from_utf8(digits).ok()?, radix).ok()
}
