//! Downloads an object in ranges. One range arrives while the previous one is read.

use bytes::Bytes;
use hyper::header::{CONTENT_RANGE, ETAG, HeaderName};
use hyper::{Method, StatusCode};
use tokio_util::task::AbortOnDropHandle;

use super::request::{Bucket, Call};
use crate::error::{AwsError, Result};

/// Large enough that the new connection for each range costs little.
const RANGE_BYTES: usize = 8 << 20;

/// A download.
pub(crate) struct Ranges {
    bucket: Bucket,
    key: String,
    tag: Option<String>,
    pub(crate) total_bytes: u64,
    /// Where the next range begins.
    offset: u64,
    first: Option<Bytes>,
    arriving: Option<AbortOnDropHandle<Result<Range>>>,
}

#[derive(Default)]
struct Range {
    bytes: Bytes,
    total_bytes: u64,
    tag: Option<String>,
}

impl Ranges {
    /// Fetches the first range, so that a missing object or permission shows at once.
    pub(crate) async fn open(bucket: Bucket, key: &str) -> Result<Self> {
        let first = match fetch(bucket.clone(), key.to_owned(), 0, None).await {
            // An empty object has no first byte.
            Err(AwsError::Refused { status: 416, .. }) => Range::default(),
            first => first?,
        };
        Ok(Self {
            bucket,
            key: key.to_owned(),
            tag: first.tag,
            total_bytes: first.total_bytes,
            offset: 0,
            first: Some(first.bytes),
            arriving: None,
        })
    }

    /// The next range; `None` after the last one.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>> {
        if self.offset >= self.total_bytes {
            return Ok(None);
        }
        let bytes = match self.first.take() {
            Some(bytes) => bytes,
            None => self.arrived().await?,
        };
        self.offset += bytes.len() as u64;
        if self.offset < self.total_bytes {
            self.arriving = Some(self.ask());
        }
        Ok(Some(bytes))
    }

    async fn arrived(&mut self) -> Result<Bytes> {
        let arriving = self.arriving.take().unwrap_or_else(|| self.ask());
        let range = arriving
            .await
            .map_err(|error| AwsError::Request(error.to_string()))??;
        // Not every server evaluates `If-Match`.
        if (&range.tag, range.total_bytes) != (&self.tag, self.total_bytes) {
            return Err(AwsError::Refused {
                action: "s3:GetObject".to_owned(),
                status: 412,
                code: "PreconditionFailed".to_owned(),
                message: "the object has changed".to_owned(),
            });
        }
        Ok(range.bytes)
    }

    fn ask(&self) -> AbortOnDropHandle<Result<Range>> {
        let (bucket, key) = (self.bucket.clone(), self.key.clone());
        AbortOnDropHandle::new(tokio::spawn(fetch(
            bucket,
            key,
            self.offset,
            self.tag.clone(),
        )))
    }
}

async fn fetch(bucket: Bucket, key: String, offset: u64, tag: Option<String>) -> Result<Range> {
    let mut call = Call::new(Method::GET, &key, "s3:GetObject");
    let last = offset + RANGE_BYTES as u64 - 1;
    call.headers
        .insert("range", format!("bytes={offset}-{last}"));
    call.headers.extend(tag.map(|tag| ("if-match", tag)));
    call.expected_bytes = RANGE_BYTES;
    let answer = bucket.send(&call).await?;
    let header = |name: HeaderName| {
        answer
            .headers()
            .get(name)
            .and_then(|value| value.to_str().ok())
    };
    let length = answer.body().len() as u64;
    let total_bytes = match answer.status() {
        StatusCode::PARTIAL_CONTENT if length > 0 => {
            let expected = format!("bytes {offset}-{}/", offset + length - 1);
            header(CONTENT_RANGE)
                .and_then(|range| range.strip_prefix(expected.as_str())?.parse().ok())
        }
        // A server may answer with the whole object if the range covers it.
        _ => (offset == 0).then_some(length),
    };
    Ok(Range {
        bytes: answer.body().clone(),
        total_bytes: total_bytes.ok_or_else(|| AwsError::malformed("Content-Range"))?,
        tag: header(ETAG).map(str::to_owned),
    })
}
