//! Uploads an object of unknown size. One part is sent while the next one fills.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use hyper::header::ETAG;
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

use super::part_sizes::{MAX_PARTS, PartSizes, too_small};
use super::request::{Bucket, Call};
use crate::error::{AwsError, Result};
use crate::xml::Xml;

/// S3 may take minutes to join the parts.
const COMPLETION_DEADLINE: Duration = Duration::from_secs(300);

/// Metadata that tells the object of this upload from an older one with its name.
const MARK: &str = "x-amz-meta-upload";

/// An upload. The object appears with [`finish`](Self::finish).
pub(crate) struct Parts {
    bucket: Bucket,
    key: String,
    sizes: PartSizes,
    /// Present from the first part until the upload is completed or aborted.
    id: Option<String>,
    /// The value of [`MARK`].
    mark: String,
    filling: Vec<u8>,
    sending: Option<AbortOnDropHandle<Result<String>>>,
    /// The tags of the stored parts.
    tags: Vec<String>,
}

impl Parts {
    pub(crate) fn new(bucket: Bucket, key: &str, sizes: PartSizes) -> Self {
        Self {
            bucket,
            key: key.to_owned(),
            sizes,
            id: None,
            mark: format!("{:016x}", RandomState::new().hash_one(())),
            filling: Vec::new(),
            sending: None,
            tags: Vec::new(),
        }
    }

    pub(crate) async fn write(&mut self, mut bytes: &[u8]) -> Result<()> {
        while !bytes.is_empty() {
            let size = self
                .sizes
                .after(self.tags.len() + usize::from(self.sending.is_some()));
            let room = size - self.filling.len();
            if room == 0 {
                self.send_part().await?;
                continue;
            }
            let (now, later) = bytes.split_at(room.min(bytes.len()));
            self.filling.reserve_exact(room);
            self.filling.extend_from_slice(now);
            bytes = later;
        }
        Ok(())
    }

    pub(crate) async fn finish(&mut self) -> Result<()> {
        let Some(id) = self.id.clone() else {
            let mut call = Call::new(Method::PUT, &self.key, "s3:PutObject");
            call.body = std::mem::take(&mut self.filling).into();
            return self.bucket.send(&call).await.map(drop);
        };
        self.send_part().await?;
        self.wait_for_part().await?;
        let mut call = Call::new(Method::POST, &self.key, "s3:PutObject").with("uploadId", &id);
        call.headers
            .insert("content-type", "application/xml".to_owned());
        call.body = completion(&self.tags);
        call.deadline = COMPLETION_DEADLINE;
        match self.bucket.send(&call).await {
            Ok(answer) => {
                drop(Xml::parse(answer.body())?.one("CompleteMultipartUploadResult/Key")?)
            }
            // An earlier attempt may have succeeded without an answer.
            Err(error) if error.is("NoSuchUpload") && self.is_stored().await => {}
            Err(error) if error.is("InvalidPart") && self.have_grown() => {
                return Err(too_small("the server refuses parts of different sizes"));
            }
            Err(error) => return Err(error),
        }
        self.id = None;
        Ok(())
    }

    pub(crate) async fn abort(&mut self) {
        self.sending = None;
        if let Some(id) = self.id.take() {
            abort_or_warn(self.bucket.clone(), self.key.clone(), id).await;
        }
    }

    async fn send_part(&mut self) -> Result<()> {
        self.wait_for_part().await?;
        if self.tags.len() == MAX_PARTS {
            return Err(too_small(&format!(
                "an object has at most {MAX_PARTS} parts"
            )));
        }
        let id = match self.id.clone() {
            Some(id) => id,
            None => self.begin().await?,
        };
        let mut call = Call::new(Method::PUT, &self.key, "s3:PutObject")
            .with("partNumber", &(self.tags.len() + 1).to_string())
            .with("uploadId", &id);
        call.body = std::mem::take(&mut self.filling).into();
        let bucket = self.bucket.clone();
        self.sending = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            let answer = bucket.send(&call).await?;
            let tag = answer.headers().get(ETAG).and_then(|tag| tag.to_str().ok());
            tag.map(str::to_owned)
                .ok_or_else(|| AwsError::malformed("ETag"))
        })));
        Ok(())
    }

    /// Sends one byte. Only a part shows whether the bucket's KMS key and its Object Lock admit data.
    pub(crate) async fn probe(&mut self) -> Result<()> {
        self.write(&[0]).await?;
        self.send_part().await?;
        self.wait_for_part().await
    }

    fn have_grown(&self) -> bool {
        self.sizes.after(self.tags.len().saturating_sub(1)) > self.sizes.after(0)
    }

    async fn begin(&mut self) -> Result<String> {
        let mut call = Call::new(Method::POST, &self.key, "s3:PutObject").with("uploads", "");
        call.headers.insert(MARK, self.mark.clone());
        let id = Xml::parse(self.bucket.send(&call).await?.body())?.one("UploadId")?;
        self.id = Some(id.clone());
        Ok(id)
    }

    async fn is_stored(&self) -> bool {
        let call = Call::new(Method::HEAD, &self.key, "s3:GetObject");
        let answer = self.bucket.send(&call).await;
        answer.is_ok_and(|answer| {
            answer
                .headers()
                .get(MARK)
                .is_some_and(|mark| mark == self.mark.as_str())
        })
    }

    async fn wait_for_part(&mut self) -> Result<()> {
        if let Some(sending) = self.sending.take() {
            let tag = sending
                .await
                .map_err(|error| AwsError::Request(error.to_string()))?;
            self.tags.push(tag?);
        }
        Ok(())
    }
}

impl Drop for Parts {
    fn drop(&mut self) {
        if let (Some(id), Ok(runtime)) = (self.id.take(), Handle::try_current()) {
            runtime.spawn(abort_or_warn(self.bucket.clone(), self.key.clone(), id));
        }
    }
}

impl Bucket {
    pub(super) async fn abort(&self, key: &str, id: &str) -> Result<()> {
        let call = Call::new(Method::DELETE, key, "s3:AbortMultipartUpload").with("uploadId", id);
        match self.send(&call).await {
            Err(error) if !error.is("NoSuchUpload") => Err(error),
            _ => Ok(()),
        }
    }
}

async fn abort_or_warn(bucket: Bucket, key: String, id: String) {
    if let Err(error) = bucket.abort(&key, &id).await {
        tracing::warn!(%error, key, "cannot abort an upload: its parts stay in the bucket");
    }
}

fn completion(tags: &[String]) -> Bytes {
    let part = |(index, tag): (usize, &String)| {
        let tag = tag.replace('&', "&amp;").replace('<', "&lt;");
        format!(
            "<Part><PartNumber>{}</PartNumber><ETag>{tag}</ETag></Part>",
            index + 1
        )
    };
    let parts: String = tags.iter().enumerate().map(part).collect();
    format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>").into()
}
