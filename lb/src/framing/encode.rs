//! Writes heads, and the framing around the parts of their bodies.

use hyper::{StatusCode, Version};

use super::{BodyLength, Fields, FramingError, Name, Part, RequestHead, ResponseHead};

/// What remains of a body whose head is written.
#[derive(Debug)]
pub(crate) struct Encoder(BodyLength);

/// Writes a request in HTTP/1.1, with the path and query of its URI.
pub(crate) fn write_request(head: &RequestHead, output: &mut Vec<u8>) -> Encoder {
    output.extend_from_slice(head.method.as_str().as_bytes());
    output.push(b' ');
    output.extend_from_slice(head.uri.path().as_bytes());
    if let Some(query) = head.uri.query() {
        output.push(b'?');
        output.extend_from_slice(query.as_bytes());
    }
    output.extend_from_slice(b" HTTP/1.1\r\n");
    head.fields.write(output);
    end_head(head.body, &head.fields, output)
}

/// Writes a response for a client of this version. Clears `is_persistent` if only a close can end the body.
pub(crate) fn write_response(
    head: &mut ResponseHead,
    version: Version,
    output: &mut Vec<u8>,
) -> Encoder {
    let is_old = version == Version::HTTP_10;
    let body = match head.body {
        BodyLength::Chunked | BodyLength::UntilClose if is_old => BodyLength::UntilClose,
        BodyLength::UntilClose => BodyLength::Chunked,
        body => body,
    };
    head.is_persistent &= body != BodyLength::UntilClose;
    output.extend_from_slice(if is_old { b"HTTP/1.0 " } else { b"HTTP/1.1 " });
    output.extend_from_slice(head.status.as_str().as_bytes());
    output.push(b' ');
    let reason = head.reason.as_deref().or(head.status.canonical_reason());
    output.extend_from_slice(reason.unwrap_or_default().as_bytes());
    output.extend_from_slice(b"\r\n");
    head.fields.write(output);
    if !head.is_persistent && head.status != StatusCode::SWITCHING_PROTOCOLS {
        output.extend_from_slice(b"Connection: close\r\n");
    } else if is_old {
        output.extend_from_slice(b"Connection: keep-alive\r\n");
    }
    // The response to HEAD states the length of the body that it leaves out.
    if body == BodyLength::Absent
        && let Some(length) = head.fields.get(Name::ContentLength)
    {
        write_length(length, &head.fields, output);
    }
    end_head(body, &head.fields, output)
}

impl Encoder {
    pub(crate) const DONE: Self = Self(BodyLength::Absent);

    pub(crate) fn is_done(&self) -> bool {
        self.0.is_empty()
    }

    /// Writes what precedes the data of a part, and returns what follows it. Only chunks can have trailers.
    ///
    /// # Errors
    /// The body is longer or shorter than its head has said. Nothing is written then.
    pub(crate) fn frame(
        &mut self,
        part: &Part,
        output: &mut Vec<u8>,
    ) -> Result<&'static [u8], FramingError> {
        let len = part.data().len() as u64;
        let suffix: &[u8] = match (self.0, part) {
            (BodyLength::Exact(left), _) if len == left || (len < left && !part.is_end()) => {
                self.0 = BodyLength::Exact(left - len);
                b""
            }
            (BodyLength::Absent | BodyLength::Exact(_), _) => {
                return Err(FramingError::Invalid("length of the body"));
            }
            (BodyLength::UntilClose, _) => b"",
            (BodyLength::Chunked, Part::Trailers(fields)) => {
                output.extend_from_slice(b"0\r\n");
                fields.write(output);
                b"\r\n"
            }
            // An empty chunk would end the body.
            (BodyLength::Chunked, Part::Data(_)) if len == 0 => b"",
            (BodyLength::Chunked, _) if len == 0 => b"0\r\n\r\n",
            (BodyLength::Chunked, _) => {
                let digit = |place: u32| b"0123456789ABCDEF"[(len >> (4 * place)) as usize % 16];
                output.extend((0..=len.ilog2() / 4).rev().map(digit));
                output.extend_from_slice(b"\r\n");
                if part.is_end() {
                    b"\r\n0\r\n\r\n"
                } else {
                    b"\r\n"
                }
            }
        };
        if part.is_end() {
            *self = Self::DONE;
        }
        Ok(suffix)
    }
}

fn end_head(body: BodyLength, fields: &Fields, output: &mut Vec<u8>) -> Encoder {
    match body {
        BodyLength::Exact(length) => write_length(
            itoa::Buffer::new().format(length).as_bytes(),
            fields,
            output,
        ),
        BodyLength::Chunked => output.extend_from_slice(b"Transfer-Encoding: chunked\r\n"),
        BodyLength::Absent | BodyLength::UntilClose => {}
    }
    output.extend_from_slice(b"\r\n");
    Encoder(body)
}

fn write_length(digits: &[u8], fields: &Fields, output: &mut Vec<u8>) {
    output.extend_from_slice(fields.spelling(Name::ContentLength));
    output.extend_from_slice(b": ");
    output.extend_from_slice(digits);
    output.extend_from_slice(b"\r\n");
}
