//! Takes the parts of a body from the bytes that follow its head (RFC 9112, section 7.1).
//!
//! ```text
//! ChunkStart ─▶ Size ─▶ (Space) ─▶ (Extension) ─▶ SizeEnd ─┬▶ Chunk ─▶ ChunkEnd ─▶ ChunkStart
//!                                                          └▶ Trailers ─▶ Done          if the size is 0
//! ```

use bytes::{Buf, Bytes, BytesMut};

use super::{
    BodyLength, Fields,
    FramingError::{self, Ambiguous, Invalid},
    Part,
};

/// Limits the trailers of a body, and all its chunk extensions, which are discarded.
const MAX_EXTRA_LEN: usize = 16 * 1024;

/// The position in one body. It must not be used after an error.
#[derive(Debug, Default)]
pub(crate) struct Decoder {
    state: State,
    extensions_len: usize,
    max_trailers: usize,
}

/// The numbers are the bytes that remain, or the size of the chunk as far as it is known.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Done,
    Exact(u64),
    UntilClose,
    ChunkStart,
    Size(u64),
    Space(u64),
    Extension(u64),
    SizeEnd(u64),
    Chunk(u64),
    ChunkEnd,
    /// The trailers stay in the input until they are complete.
    Trailers {
        searched: usize,
    },
}

impl Decoder {
    pub(crate) fn new(body: BodyLength, max_trailers: usize) -> Self {
        let state = match body {
            BodyLength::Absent | BodyLength::Exact(0) => State::Done,
            BodyLength::Exact(length) => State::Exact(length),
            BodyLength::Chunked => State::ChunkStart,
            BodyLength::UntilClose => State::UntilClose,
        };
        Self {
            state,
            extensions_len: 0,
            max_trailers,
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.state == State::Done
    }

    /// Takes the next part; `None` if that needs more input. Bytes after the body stay in the input.
    pub(crate) fn decode(&mut self, input: &mut BytesMut) -> Result<Option<Part>, FramingError> {
        while let Some(&byte) = input.first() {
            match self.state {
                State::Done => break,
                State::UntilClose => return Ok(Some(Part::Data(input.split().freeze()))),
                State::Exact(left) => {
                    let (data, left) = take(input, left);
                    self.state = if left == 0 {
                        State::Done
                    } else {
                        State::Exact(left)
                    };
                    return Ok(Some(if left == 0 {
                        Part::Last(data)
                    } else {
                        Part::Data(data)
                    }));
                }
                State::Chunk(left @ 1..) => {
                    let (data, left) = take(input, left);
                    self.state = State::Chunk(left);
                    return Ok(Some(Part::Data(data)));
                }
                State::Trailers { searched } => return self.trailers(input, searched),
                _ => self.state = self.after(byte).ok_or(Invalid("chunk"))?,
            }
            input.advance(1);
        }
        Ok(None)
    }

    /// The sender has closed the connection in order.
    pub(crate) fn close(&mut self) -> Result<Part, FramingError> {
        if self.state != State::UntilClose {
            return Err(FramingError::Incomplete);
        }
        self.state = State::Done;
        Ok(Part::Last(Bytes::new()))
    }

    /// The state after one byte of the framing around a chunk.
    fn after(&mut self, byte: u8) -> Option<State> {
        use State::{Chunk, ChunkEnd, ChunkStart, Extension, Size, SizeEnd, Space, Trailers};
        let digit = char::from(byte).to_digit(16).map(u64::from);
        Some(match (self.state, byte) {
            (ChunkStart, _) => Size(digit?),
            (Size(size) | Space(size) | Extension(size), b'\r') => SizeEnd(size),
            (Size(size) | Space(size), b' ' | b'\t') => Space(size),
            (Size(size) | Space(size), b';') => Extension(size),
            (Size(size), _) => Size(size.checked_mul(16)? + digit?),
            (Extension(size), _) if byte != b'\n' => {
                self.extensions_len += 1;
                (self.extensions_len < MAX_EXTRA_LEN).then_some(Extension(size))?
            }
            (SizeEnd(0), b'\n') => Trailers { searched: 0 },
            (SizeEnd(size), b'\n') => Chunk(size),
            (Chunk(0), b'\r') => ChunkEnd,
            (ChunkEnd, b'\n') => ChunkStart,
            _ => return None,
        })
    }

    fn trailers(
        &mut self,
        input: &mut BytesMut,
        searched: usize,
    ) -> Result<Option<Part>, FramingError> {
        for len in searched + 1..=input.len() {
            let part = match input[..len] {
                _ if len >= MAX_EXTRA_LEN => return Err(FramingError::TooLarge),
                [b'\r', b'\n'] => Part::Last(Bytes::new()),
                [.., b'\r', b'\n', b'\r', b'\n'] => {
                    let mut room = vec![httparse::EMPTY_HEADER; self.max_trailers];
                    let httparse::Status::Complete((_, found)) =
                        httparse::parse_headers(&input[..len], &mut room)?
                    else {
                        return Err(Invalid("trailer"));
                    };
                    Part::Trailers(Box::new(Fields::parsed(found, &input[..len])))
                }
                [.., b'\r', b'\n'] => continue,
                [.., b'\r', _] => return Err(Invalid("trailer")),
                [.., b'\n'] => return Err(Ambiguous("end of a trailer")),
                _ => continue,
            };
            input.advance(len);
            self.state = State::Done;
            return Ok(Some(part));
        }
        self.state = State::Trailers {
            searched: input.len(),
        };
        Ok(None)
    }
}

/// Takes at most `wanted` bytes, and returns how many are still wanted.
fn take(input: &mut BytesMut, wanted: u64) -> (Bytes, u64) {
    let len = usize::try_from(wanted).map_or(input.len(), |wanted| wanted.min(input.len()));
    (input.split_to(len).freeze(), wanted - len as u64)
}
