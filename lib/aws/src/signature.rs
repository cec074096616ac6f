//! Signature Version 4.
//!
//! Source: <https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_sigv-create-signed-request.html>

use std::collections::BTreeMap;

use ring::{digest, hmac};
use time::OffsetDateTime;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";

/// Everything that a signature covers.
pub(crate) struct Signable {
    pub(crate) region: String,
    pub(crate) service: &'static str,
    /// As [`stamp`] returns it.
    pub(crate) stamp: String,
    /// Names are in lower case, and values have no superfluous spaces.
    pub(crate) headers: BTreeMap<&'static str, String>,
    pub(crate) body: String,
}

impl Signable {
    /// The signature of `POST /` with the body.
    pub(crate) fn signature(&self, secret: &str) -> String {
        self.signature_of(["POST", "/", ""], &sha256(self.body.as_bytes()), secret)
    }

    /// The signature of a request with this method, path and query, whose body has the hash `payload`. Path and query
    /// are encoded, and the query is sorted.
    pub(crate) fn signature_of(
        &self,
        [method, path, query]: [&str; 3],
        payload: &str,
        secret: &str,
    ) -> String {
        let headers = self
            .headers
            .iter()
            .map(|(name, value)| format!("{name}:{value}\n"));
        let headers: String = headers.collect();
        let canonical = format!(
            "{method}\n{path}\n{query}\n{headers}\n{}\n{payload}",
            self.names()
        );
        let scope = self.scope();
        let text = format!(
            "{ALGORITHM}\n{}\n{scope}\n{}",
            self.stamp,
            sha256(canonical.as_bytes())
        );
        let mut key = format!("AWS4{secret}").into_bytes();
        for part in scope.split('/').chain([text.as_str()]) {
            key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes())
                .as_ref()
                .to_vec();
        }
        hex(&key)
    }

    /// The value of the header `Authorization`.
    pub(crate) fn authorization(&self, key_id: &str, signature: &str) -> String {
        let (scope, names) = (self.scope(), self.names());
        format!(
            "{ALGORITHM} Credential={key_id}/{scope}, SignedHeaders={names}, Signature={signature}"
        )
    }

    fn scope(&self) -> String {
        let day = self.stamp.split('T').next().unwrap_or_default();
        format!("{day}/{}/{}/aws4_request", self.region, self.service)
    }

    fn names(&self) -> String {
        self.headers.keys().copied().collect::<Vec<_>>().join(";")
    }
}

/// A time in UTC, as in `20150830T123600Z`.
pub(crate) fn stamp(at: OffsetDateTime) -> String {
    let ((year, month, day), (hour, minute, second)) = (at.to_calendar_date(), at.to_hms());
    format!(
        "{year:04}{:02}{day:02}T{hour:02}{minute:02}{second:02}Z",
        u8::from(month)
    )
}

pub(crate) fn sha256(bytes: &[u8]) -> String {
    hex(digest::digest(&digest::SHA256, bytes).as_ref())
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    /// `post-vanilla`, `post-header-key-sort`, `post-header-value-case` and `post-x-www-form-urlencoded`.
    #[test]
    fn signatures_are_those_of_the_test_suite_of_aws() {
        let form = ("content-type", "application/x-www-form-urlencoded");
        for (header, body, expected) in [
            (
                None,
                "",
                "5da7c1a2acd57cee7505fc6676e4e544621c30862966e37dddb68e92efbe5d6b",
            ),
            (
                Some(("my-header1", "value1")),
                "",
                "c5410059b04c1ee005303aed430f6e6645f61f4dc9e1461ec8f8916fdf18852c",
            ),
            (
                Some(("my-header1", "VALUE1")),
                "",
                "cdbc9802e29d2942e5e10b5bccfdd67c5f22c7c4e8ae67b53629efa58b974b7d",
            ),
            (
                Some(form),
                "Param1=value1",
                "ff11897932ad3f4e8b18135d722051e5ac45fc38421b1da7b9d196a0fe09473a",
            ),
        ] {
            let stamp = stamp(datetime!(2015-08-30 12:36 UTC));
            let headers = [("host", "example.amazonaws.com"), ("x-amz-date", &stamp)]
                .into_iter()
                .chain(header);
            let request = Signable {
                headers: headers
                    .map(|(name, value)| (name, value.to_owned()))
                    .collect(),
                region: "us-east-1".to_owned(),
                service: "service",
                stamp,
                body: body.to_owned(),
            };
            assert_eq!(
                request.signature("wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY"),
                expected
            );
        }
    }
}
