//! The listed cases, and generated messages for the comparison with hyper.

use bytes::BytesMut;
use proptest::{collection::vec, prelude::*, sample::select};

use super::{BodyLength::*, FramingError::*, *};

/// The framing of a head whose lines `|` separates, and whether its connection stays.
fn framing(lines: &str) -> Result<(BodyLength, bool), FramingError> {
    let mut input = BytesMut::from(&*(lines.replace('|', "\r\n") + "\r\n\r\n"));
    Ok(if lines.starts_with("HTTP") {
        let head = HeadParser::default()
            .response(&mut input, &Method::GET)?
            .unwrap();
        (head.body, head.is_persistent)
    } else {
        let head = HeadParser::default().request(&mut input)?.unwrap();
        (head.body, head.is_persistent)
    })
}

#[test]
fn an_ambiguous_message_is_refused_or_the_last_of_its_connection() {
    let length = Err(Ambiguous("Content-Length"));
    for (lines, expected) in [
        ("Content-Length: 07|Content-Length: 7", Ok((Exact(7), true))),
        ("Transfer-Encoding: Chunked", Ok((Chunked, true))),
        (
            "Content-Length: 7|Transfer-Encoding: chunked",
            Ok((Chunked, false)),
        ),
        (
            "Content-Length: 7|Connection: é, close",
            Ok((Exact(7), false)),
        ),
        ("Content-Length: 7|Content-Length: 8", length),
        ("Content-Length: +7", length),
        ("Content-Length:", length),
        ("Content-Length: 9223372036854775808", length),
        (
            "Transfer-Encoding: chunked|Transfer-Encoding: chunked",
            Err(OtherCoding),
        ),
        (
            "Transfer-Encoding: chunked, identity",
            Err(Invalid("Transfer-Encoding")),
        ),
        (
            "A: b| Content-Length: 7",
            Err(Syntax(httparse::Error::HeaderName)),
        ),
    ] {
        for start in ["PUT / HTTP/1.1", "HTTP/1.1 200 OK"] {
            assert_eq!(
                framing(&format!("{start}|{lines}")),
                expected,
                "{start}|{lines}"
            );
        }
    }
    for (lines, expected) in [
        (
            "PUT / HTTP/1.0|Transfer-Encoding: chunked",
            Err(Invalid("Transfer-Encoding in HTTP/1.0")),
        ),
        (
            "PUT / HTTP/1.1|Transfer-Encoding: chunked|Content-Length: x",
            length,
        ),
        ("HTTP/1.1 200 OK|Content-Length: 7, 7", Ok((Exact(7), true))),
        ("HTTP/1.1 200 OK", Ok((UntilClose, false))),
        ("HTTP/1.1 204 OK|Content-Length: 7", Ok((Absent, false))),
        ("HTTP/1.1 304 OK|Content-Length: 7", Ok((Absent, false))),
        ("HTTP/1.1 304 OK|Etag: 7", Ok((Absent, true))),
    ] {
        assert_eq!(framing(lines), expected, "{lines}");
    }
}

#[test]
fn only_a_whole_line_break_ends_the_lines_of_chunks() {
    for body in [
        "1\na\r\n",
        "1;x\na\r\n",
        "1\r\na\n",
        "1\r\nab\r\n",
        "0\r\n\n",
        "0\r\nA: b\n\r\n\r\n",
        "10000000000000000\r\n",
    ] {
        let (mut decoder, mut input) = (Decoder::new(Chunked, 1), BytesMut::from(body));
        let mut parts = std::iter::from_fn(|| decoder.decode(&mut input).transpose());
        assert!(parts.any(|part| part.is_err()), "{body:?}");
    }
}

#[test]
fn a_head_has_limits() {
    let with_fields = |count| framing(&format!("GET / HTTP/1.1{}", "|A: b".repeat(count)));
    assert_eq!(
        [100, 101].map(with_fields),
        [Ok((Absent, true)), Err(TooLarge)]
    );
    let (mut parser, mut input) = (HeadParser::default(), BytesMut::from("GET /"));
    while parser.request(&mut input).is_ok() {
        input.extend(b"a");
    }
    assert_eq!(input.len(), MAX_HEAD_LEN);
}

#[test]
fn only_a_response_may_have_a_space_before_a_colon() {
    let refused = Err(Syntax(httparse::Error::HeaderName));
    assert_eq!(framing("PUT / HTTP/1.1|Content-Length : 7"), refused);
    assert_eq!(
        framing("HTTP/1.1 200 OK|Content-Length : 7"),
        Ok((Exact(7), true))
    );
}

#[test]
fn a_request_is_written_anew_and_its_body_must_have_its_length() {
    let mut input = BytesMut::from(
        "\r\nPUT /\"`<?\"`>#x HTTP/1.0\ncontent-LENGTH:  02\nsec-websocket-KEY:k \n\n",
    );
    let mut head = HeadParser::default().request(&mut input).unwrap().unwrap();
    head.fields.append(Name::Host, b"a\r\nB: c");
    let mut output = Vec::new();
    let mut encoder = write_request(&head, &mut output);
    for part in [Part::Data("abc".into()), Part::Last("a".into())] {
        encoder.frame(&part, &mut output).unwrap_err();
    }
    let expected = "PUT /\"%60%3C?%22`%3E HTTP/1.1\r\nsec-websocket-KEY: k\r\nHost: a  B: c\r\ncontent-LENGTH: 2\r\n\r\n";
    assert_eq!(str::from_utf8(&output).unwrap(), expected);
}

/// Headers and a body that mostly fit each other.
fn message(start: &'static str) -> impl Strategy<Value = String> {
    let odd = select(
        &[
            "Connection: close",
            "connection: Keep-Alive, a",
            "Content-Length: 3",
            "Transfer-Encoding: chunked",
            "Expect: 100-continue",
            "Upgrade: a",
            " a",
        ][..],
    );
    let line = prop_oneof![4 => "[a-cA-C_-]{1,5}:[ \ta,é]{0,6}", 1 => odd.prop_map(str::to_owned)];
    let chunks = vec(("[a0\r\n]{1,20}", "( ?;[a=\"]{0,3})?"), 0..3);
    (
        start,
        vec((line, "\r?\n"), 0..4),
        chunks,
        "(A: b\r\n){0,2}",
        0..3,
    )
        .prop_map(|(mut text, lines, chunks, trailers, framing)| {
            text.extend(lines.into_iter().map(|(line, end)| line + &end));
            let body: String = chunks
                .iter()
                .map(|(data, extension)| format!("{:02x}{extension}\r\n{data}\r\n", data.len()))
                .collect();
            text + &match framing {
                0 => format!("Transfer-Encoding: chunked\r\n\r\n{body}0\r\n{trailers}\r\n"),
                1 => format!("Content-Length: {}\r\n\r\n{body}", body.len()),
                _ => "\r\n".to_owned(),
            }
        })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn hyper_reads_the_same_requests(seed: u8, requests in vec(message("(GET|HEAD|PUT) (http://a)?/[a?#é]{0,3} HTTP/1\\.(0|1|1|1)\r\n"), 1..4)) {
        crate::fuzzing::http_messages(&[&[0, seed], requests.concat().as_bytes()].concat());
    }

    #[test]
    fn hyper_reads_the_same_responses(seed: u8, kind in 1..4_u8, responses in vec(message("HTTP/1\\.(0|1|1|1) (10[013]|200|200|[23]04|599)( OK| é)?\r\n"), 1..3)) {
        crate::fuzzing::http_messages(&[&[kind, seed], responses.concat().as_bytes()].concat());
    }
}
