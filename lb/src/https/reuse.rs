//! Decides whether a connection to an endpoint is safe for another client's request. Pure.
//!
//! Simple servers send a body that the protocol forbids, or do not read the body of a request. These bytes would begin
//! the next response or request.

use hyper::Method;

use crate::framing::{Name, RequestHead, ResponseHead};

/// Whether stray bytes of this exchange are likely, although both messages look complete.
pub(super) fn may_leave_bytes(request: &RequestHead, response: &ResponseHead) -> bool {
    let may_send_body =
        request.method == Method::HEAD && response.fields.get(Name::ContentLength) != Some(b"0");
    let may_ignore_body = response.status.is_client_error()
        || matches!(
            request.method,
            Method::GET | Method::HEAD | Method::DELETE | Method::OPTIONS
        );
    may_send_body || (may_ignore_body && !request.body.is_empty())
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::framing::HeadParser;

    #[test]
    fn suspicious_exchanges() {
        for (method, sent_len, status, header, expected) in [
            ("GET", 0, 200, "Content-Length: 5", false),
            ("GET", 0, 404, "Content-Length: 5", false),
            ("POST", 9, 303, "Content-Length: 5", false),
            ("HEAD", 0, 200, "Content-Length: 0", false),
            ("HEAD", 0, 200, "Content-Length: 5", true),
            ("HEAD", 0, 200, "Server: without a length", true),
            ("GET", 9, 200, "Content-Length: 5", true),
            ("POST", 9, 401, "Content-Length: 5", true),
        ] {
            let bytes = |text: String| BytesMut::from(text.as_str());
            let mut parser = HeadParser::default();
            let mut sent = bytes(format!(
                "{method} / HTTP/1.1\r\nContent-Length: {sent_len}\r\n\r\n"
            ));
            let request = parser.request(&mut sent).unwrap().unwrap();
            let mut received = bytes(format!("HTTP/1.1 {status} X\r\n{header}\r\n\r\n"));
            let response = parser
                .response(&mut received, &request.method)
                .unwrap()
                .unwrap();
            assert_eq!(
                may_leave_bytes(&request, &response),
                expected,
                "{method} {status} {header}"
            );
        }
    }
}
