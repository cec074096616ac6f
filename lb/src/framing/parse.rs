//! Reads heads, and decides where their bodies end (RFC 9112, section 6.3).

use std::mem::MaybeUninit;

use bytes::{Buf, BytesMut};
use httparse::{ParserConfig, Status};
use hyper::{Method, StatusCode, Uri, Version};

use super::{
    BodyLength, Fields,
    FramingError::{self, Ambiguous, Invalid},
    MAX_HEAD_LEN, MAX_REQUEST_FIELDS, MAX_RESPONSE_FIELDS, Name, RequestHead, ResponseHead, usual,
};

/// Takes a head from the start of the input once it is complete.
#[derive(Debug, Default)]
pub(crate) struct HeadParser {
    /// The length of the input when it was last found incomplete.
    searched: usize,
}

/// A request's head before its parts are interpreted.
struct RequestParts<'a> {
    method: &'a [u8],
    target: &'a [u8],
    version: Version,
    fields: Fields,
    len: usize,
}

impl HeadParser {
    pub(crate) fn request(
        &mut self,
        input: &mut BytesMut,
    ) -> Result<Option<RequestHead>, FramingError> {
        if !self.may_be_complete(input) {
            return self.incomplete(input);
        }
        let input_head = limited(input);
        let usual = usual::request_line(input_head).and_then(|(method, target, start)| {
            let (fields, len) = usual::fields(input_head, start, MAX_REQUEST_FIELDS)?;
            Some(RequestParts {
                method,
                target,
                version: Version::HTTP_11,
                fields,
                len,
            })
        });
        let parts = if usual.is_some() {
            usual
        } else {
            any_request(input_head)?
        };
        let Some(RequestParts {
            method,
            target,
            version,
            fields,
            len,
        }) = parts
        else {
            return self.incomplete(input);
        };
        let head = RequestHead {
            method: Method::from_bytes(method).or(Err(Invalid("method")))?,
            uri: uri(target)?,
            version,
            body: request_body(&fields, version)?,
            is_persistent: is_persistent(&fields, version),
            fields,
        };
        self.consume(input, len);
        Ok(Some(head))
    }

    /// `method` is that of the request. The head has at most one `Content-Length`, which is a plain number.
    pub(crate) fn response(
        &mut self,
        input: &mut BytesMut,
        method: &Method,
    ) -> Result<Option<ResponseHead>, FramingError> {
        if !self.may_be_complete(input) {
            return self.incomplete(input);
        }
        let input_head = limited(input);
        let usual = usual::status_line(input_head).and_then(|(status, start)| {
            let (fields, len) = usual::fields(input_head, start, MAX_RESPONSE_FIELDS)?;
            Some((
                ResponseHead::new(status, fields, BodyLength::Absent),
                Version::HTTP_11,
                len,
            ))
        });
        let parts = if usual.is_some() {
            usual
        } else {
            any_response(input_head)?
        };
        let Some((mut head, version, len)) = parts else {
            return self.incomplete(input);
        };
        head.is_persistent = is_persistent(&head.fields, version);
        frame_response(&mut head, method, version)?;
        self.consume(input, len);
        Ok(Some(head))
    }

    fn consume(&mut self, input: &mut BytesMut, len: usize) {
        // A cleared buffer keeps its room.
        if len == input.len() {
            input.clear();
        } else {
            input.advance(len);
        }
        self.searched = 0;
    }

    /// Parsing a head again for each byte that arrives would take quadratic time. Drops empty lines before the head.
    #[inline]
    fn may_be_complete(&mut self, input: &mut BytesMut) -> bool {
        while let [b'\n', rest @ ..] | [b'\r', b'\n', rest @ ..] = &input[..] {
            input.advance(input.len() - rest.len());
            self.searched = 0;
        }
        if self.searched == 0 {
            return !input.is_empty();
        }
        let new = &input[self.searched.saturating_sub(2)..];
        (0..new.len()).any(|at| matches!(new[at..], [b'\n', b'\n', ..] | [b'\n', b'\r', b'\n', ..]))
    }

    fn incomplete<T>(&mut self, input: &[u8]) -> Result<Option<T>, FramingError> {
        self.searched = input.len();
        if input.len() < MAX_HEAD_LEN {
            Ok(None)
        } else {
            Err(FramingError::TooLarge)
        }
    }
}

/// The number that all values state; `None` if there are none. Many servers would read a larger one as negative.
pub(crate) fn content_length<'a>(
    values: impl Iterator<Item = &'a [u8]>,
) -> Result<Option<u64>, FramingError> {
    let mut length = None;
    for value in values {
        let number = value.iter().try_fold(0_i64, |number, digit| {
            number
                .checked_mul(10)?
                .checked_add(char::from(*digit).to_digit(10)?.into())
        });
        let number = number.filter(|_| !value.is_empty()).map(i64::cast_unsigned);
        if number.is_none() || (length.is_some() && length != number) {
            return Err(Ambiguous("Content-Length"));
        }
        length = number;
    }
    Ok(length)
}

/// `None` if the head is incomplete.
#[inline(never)]
fn any_request(input: &[u8]) -> Result<Option<RequestParts<'_>>, FramingError> {
    let mut room = [MaybeUninit::uninit(); MAX_REQUEST_FIELDS];
    let mut parsed = httparse::Request::new(&mut []);
    let Status::Complete(len) = parsed.parse_with_uninit_headers(input, &mut room)? else {
        return Ok(None);
    };
    Ok(Some(RequestParts {
        method: parsed.method.unwrap_or_default().as_bytes(),
        target: parsed.path.unwrap_or_default().as_bytes(),
        version: version(parsed.version),
        fields: Fields::parsed(parsed.headers, &input[..len]),
        len,
    }))
}

/// A head without its framing, with its version and its length; `None` if it is incomplete.
#[inline(never)]
fn any_response(input: &[u8]) -> Result<Option<(ResponseHead, Version, usize)>, FramingError> {
    let mut room = [MaybeUninit::uninit(); MAX_RESPONSE_FIELDS];
    let mut parsed = httparse::Response::new(&mut []);
    let mut config = ParserConfig::default();
    // A proxy must remove them (RFC 9112, section 5.1).
    config.allow_spaces_after_header_name_in_responses(true);
    let Status::Complete(len) =
        config.parse_response_with_uninit_headers(&mut parsed, input, &mut room)?
    else {
        return Ok(None);
    };
    let status =
        StatusCode::from_u16(parsed.code.unwrap_or_default()).or(Err(Invalid("status")))?;
    let reason = parsed
        .reason
        .filter(|reason| Some(*reason) != status.canonical_reason());
    let fields = Fields::parsed(parsed.headers, &input[..len]);
    let mut head = ResponseHead::new(status, fields, BodyLength::Absent);
    head.reason = reason.map(Box::from);
    Ok(Some((head, version(parsed.version), len)))
}

fn limited(input: &[u8]) -> &[u8] {
    &input[..input.len().min(MAX_HEAD_LEN)]
}

fn version(minor: Option<u8>) -> Version {
    if minor == Some(1) {
        Version::HTTP_11
    } else {
        Version::HTTP_10
    }
}

/// Encodes the characters that clients send, but that a URI must not have.
fn uri(target: &[u8]) -> Result<Uri, FramingError> {
    let parsed = Uri::try_from(target).or_else(|_| {
        let text = String::from_utf8_lossy(target)
            .replace('<', "%3C")
            .replace('>', "%3E");
        let (path, query) = text.split_at(text.find('?').unwrap_or(text.len()));
        Uri::try_from(path.replace('`', "%60") + &query.replace('"', "%22"))
    });
    parsed.or(Err(Invalid("URL")))
}

fn is_persistent(fields: &Fields, version: Version) -> bool {
    let is_framed_twice = fields.has(Name::TransferEncoding) && fields.has(Name::ContentLength);
    if !fields.has_connection_options() {
        return !is_framed_twice && (version == Version::HTTP_11 || fields.has(Name::Connection));
    }
    !is_framed_twice
        && !fields.lists(Name::Connection, "close")
        && (version == Version::HTTP_11 || fields.lists(Name::Connection, "keep-alive"))
        && fields.all(Name::Connection).all(<[u8]>::is_ascii)
}

#[inline]
fn is_chunked(fields: &Fields) -> Result<bool, FramingError> {
    if !fields.has(Name::TransferEncoding) {
        return Ok(false);
    }
    let mut codings = fields.elements(Name::TransferEncoding);
    match codings.next_back() {
        None => Ok(false),
        Some(last) if !last.eq_ignore_ascii_case(b"chunked") => Err(Invalid("Transfer-Encoding")),
        Some(_) if codings.next().is_some() => Err(FramingError::OtherCoding),
        Some(_) => Ok(true),
    }
}

fn chunked_body(version: Version) -> Result<BodyLength, FramingError> {
    (version == Version::HTTP_11)
        .then_some(BodyLength::Chunked)
        .ok_or(Invalid("Transfer-Encoding in HTTP/1.0"))
}

fn request_body(fields: &Fields, version: Version) -> Result<BodyLength, FramingError> {
    let length = content_length(fields.all(Name::ContentLength))?;
    if is_chunked(fields)? {
        return chunked_body(version);
    }
    Ok(length.map_or(BodyLength::Absent, BodyLength::Exact))
}

fn frame_response(
    head: &mut ResponseHead,
    method: &Method,
    version: Version,
) -> Result<(), FramingError> {
    let is_chunked = !head.is_interim() && is_chunked(&head.fields)?;
    let plain = content_length(head.fields.all(Name::ContentLength));
    let length = plain.or_else(|_| content_length(head.fields.elements(Name::ContentLength)));
    let mut stated = length.ok().flatten().filter(|_| !is_chunked);
    if matches!(head.status.as_u16(), 100..=199 | 204 | 304) {
        // Clients of HTTP/2 refuse a length without its body.
        stated = None;
    } else if method != Method::HEAD {
        head.body = if is_chunked {
            chunked_body(version)?
        } else {
            length?.map_or(BodyLength::UntilClose, BodyLength::Exact)
        };
    }
    head.is_persistent &= match head.status {
        StatusCode::SWITCHING_PROTOCOLS => false,
        // A body that follows later would be taken for the next response.
        StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED => {
            !is_chunked && matches!(length, Ok(None | Some(0)))
        }
        _ => {
            head.body != BodyLength::UntilClose
                && length.is_ok()
                && !(is_chunked && version == Version::HTTP_10)
        }
    };
    match stated {
        Some(_) if plain.is_ok() && !head.fields.is_repeated(Name::ContentLength) => {}
        Some(length) => head
            .fields
            .set(Name::ContentLength, length.to_string().as_bytes()),
        None => head.fields.remove(Name::ContentLength),
    }
    Ok(())
}
