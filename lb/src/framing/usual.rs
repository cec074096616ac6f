//! Reads a complete head in its usual form, a word at a time. Any other input is left to httparse, which takes
//! longer: this module refuses nothing, and accepts only what httparse reads in the same way.

use hyper::StatusCode;

use super::{Fields, fields::Line};

const WORD_LEN: usize = size_of::<u64>();
const TOP_BITS: u64 = each(0x80);

/// The method, the target and the length of a request line of HTTP/1.1.
pub(super) fn request_line(input: &[u8]) -> Option<(&[u8], &[u8], usize)> {
    let method_len = input.iter().position(|byte| !byte.is_ascii_uppercase())?;
    let (method, rest) = input.split_at(method_len);
    let rest = rest.strip_prefix(b" ")?;
    let (target, rest) = rest.split_at_checked(visible_len(rest, b'!'))?;
    let rest = rest.strip_prefix(b" HTTP/1.1\r\n")?;
    (!method.is_empty() && !target.is_empty()).then_some((method, target, input.len() - rest.len()))
}

/// The status and the length of a status line of HTTP/1.1 that has the usual reason.
pub(super) fn status_line(input: &[u8]) -> Option<(StatusCode, usize)> {
    let rest = input.strip_prefix(b"HTTP/1.1 ")?;
    if rest.starts_with(b"200 OK\r\n") {
        return Some((StatusCode::OK, 17));
    }
    let (code, rest) = rest.split_at_checked(3)?;
    let status = StatusCode::from_bytes(code).ok()?;
    let rest = rest
        .strip_prefix(b" ")?
        .strip_prefix(status.canonical_reason()?.as_bytes())?
        .strip_prefix(b"\r\n")?;
    Some((status, input.len() - rest.len()))
}

/// The fields that begin at `start`, and the length of the head. Each line must be `NAME: VALUE\r\n` in ASCII.
pub(super) fn fields(input: &[u8], start: usize, limit: usize) -> Option<(Fields, usize)> {
    let (mut fields, mut line) = (Fields::recycled(), input.get(start..)?);
    for _ in 0..=limit {
        let start = input.len() - line.len();
        if line.starts_with(b"\r\n") {
            return Some((fields.with_text(&input[..start]), start + 2));
        }
        let (name @ [_, ..], [b':', b' ', value @ ..]) = line.split_at_checked(name_len(line))?
        else {
            return None;
        };
        let ([b'!'..=b'~', .., b'!'..=b'~'] | [b'!'..=b'~'], [b'\r', b'\n', rest @ ..]) =
            value.split_at_checked(visible_len(value, b' '))?
        else {
            return None;
        };
        fields.push(Line::named(name, start, input.len() - rest.len()));
        line = rest;
    }
    None
}

/// The number of letters, digits and hyphens at the start.
#[inline(always)]
fn name_len(text: &[u8]) -> usize {
    let mut rest = text;
    while let Some((bytes, after)) = rest.split_first_chunk() {
        let word = u64::from_le_bytes(*bytes);
        let lower = word | each(0x20);
        // Only the first mark is certain, because its byte may cause a carry.
        let marks = lower.wrapping_sub(each(b'a')) | lower.wrapping_add(each(0x7f - b'z')) | word;
        if marks & TOP_BITS == 0 {
            rest = after;
            continue;
        }
        let at = first_mark(marks);
        if !matches!(bytes[at], b'-' | b'0'..=b'9') {
            return text.len() - rest.len() + at;
        }
        rest = &rest[at + 1..];
    }
    let is_in_name = |byte: &&u8| byte.is_ascii_alphanumeric() || **byte == b'-';
    text.len() - rest.len() + rest.iter().take_while(is_in_name).count()
}

/// The number of bytes at the start that are between `first` and `~`.
#[inline(always)]
fn visible_len(text: &[u8], first: u8) -> usize {
    let mut rest = text;
    while let Some((bytes, after)) = rest.split_first_chunk() {
        let word = u64::from_le_bytes(*bytes);
        let marks = word.wrapping_sub(each(first)) | word.wrapping_add(each(0x7f - b'~'));
        if marks & TOP_BITS != 0 {
            return text.len() - rest.len() + first_mark(marks);
        }
        rest = after;
    }
    let is_visible = |byte: &&u8| (first..=b'~').contains(*byte);
    text.len() - rest.len() + rest.iter().take_while(is_visible).count()
}

/// The position of the first byte whose top bit is set.
fn first_mark(marks: u64) -> usize {
    (marks & TOP_BITS).trailing_zeros() as usize / 8 % WORD_LEN
}

pub(super) const fn each(byte: u8) -> u64 {
    u64::from_le_bytes([byte; WORD_LEN])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const FIELDS: &str = "Host: a.test\r\nX-B3: a b\r\nte: ~\r\n\r\n";

    /// The length of the head, and its lines without the framing.
    fn written((fields, len): (Fields, usize)) -> (Vec<u8>, usize) {
        let mut lines = Vec::new();
        fields.write(&mut lines);
        (lines, len)
    }

    /// Returns whether the input is usual. If so, httparse must agree.
    fn check(input: &[u8]) -> bool {
        let mut room = [httparse::EMPTY_HEADER; 3];
        let (start, len, headers) = if let Some((method, target, start)) = request_line(input)
            && fields(input, start, 3).is_some()
        {
            let mut parsed = httparse::Request::new(&mut room);
            let len = parsed.parse(input).unwrap().unwrap();
            assert_eq!(
                (
                    parsed.method.unwrap().as_bytes(),
                    parsed.path.unwrap().as_bytes()
                ),
                (method, target)
            );
            (start, len, parsed.headers)
        } else if let Some((status, start)) = status_line(input)
            && fields(input, start, 3).is_some()
        {
            let mut parsed = httparse::Response::new(&mut room);
            let len = parsed.parse(input).unwrap().unwrap();
            assert_eq!(
                (parsed.code, parsed.reason),
                (Some(status.as_u16()), status.canonical_reason())
            );
            (start, len, parsed.headers)
        } else {
            return false;
        };
        let expected = (Fields::parsed(headers, &input[..len]), len);
        assert_eq!(
            fields(input, start, 3).map(written),
            Some(written(expected))
        );
        true
    }

    #[test]
    fn each_byte_at_each_position_is_read_as_by_httparse_or_left_to_it() {
        for start in [
            "GET /a?b HTTP/1.1",
            "HTTP/1.1 200 OK",
            "HTTP/1.1 404 Not Found",
        ] {
            let head = format!("{start}\r\n{FIELDS}").into_bytes();
            assert!(check(&head) && check(&[&head[..], b"body of any length"].concat()));
            assert!(!check(format!("{start}\r\nA: 4\r\n{FIELDS}").as_bytes()));
            for at in 0..head.len() {
                assert!(!check(&head[..at]));
                for byte in 0..=u8::MAX {
                    check(&[&head[..at], &[byte], &head[at..]].concat());
                    check(&[&head[..at], &[byte], &head[at + 1..]].concat());
                }
            }
        }
    }

    proptest! {
        #[test]
        fn random_lines_too(lines in "([a-bX_ -]{0,20}:[ \t]{0,2}[ -~é]{0,20}\r?\n){0,4}") {
            check(format!("GET / HTTP/1.1\r\n{lines}\r\n").as_bytes());
        }
    }
}
