//! The calls of S3, for AWS and for compatible servers.
//!
//! Large objects travel in pieces, each in one request that is signed with its hash and can be repeated. Memory is
//! therefore bounded, credentials may change during a transfer, and a broken connection costs one piece.
//!
//! | failure | what happens |
//! |---|---|
//! | no answer, 5xx, `SlowDown`, an error inside an answer 200 | the request is repeated, five times at most |
//! | the bucket is in another region | the answer names the region, which all further requests use |
//! | the writer fails or is dropped | the upload is aborted; an older object of that name stays |
//! | the process is killed during an upload | the parts stay until [`Bucket::abort_uploads`] or a lifecycle rule |
//! | the answer to the completion is lost | the upload is unknown at the repeat; a mark on the object decides |
//! | the object is replaced during a download | the download fails, and never mixes two objects |

mod download;
pub(crate) mod part_sizes;
mod request;
mod upload;

use hyper::Method;
use percent_encoding::percent_decode_str;
use swarmlet_core::backup_sets::Entry;

pub(crate) use download::Ranges;
pub(crate) use request::Bucket;
use request::Call;
pub(crate) use upload::Parts;

use crate::error::{AwsError, Result};
use crate::xml::Xml;

impl Bucket {
    /// Passes on all objects whose keys begin with `prefix`, without the prefix. A page has 1,000 of them.
    pub(crate) async fn list(
        &self,
        prefix: &str,
        mut skipped: Option<&str>,
        max_pages: usize,
        mut visit: impl FnMut(Entry),
    ) -> Result<()> {
        let mut next = None::<(&str, String)>;
        for _ in 0..max_pages {
            let mut call = Call::new(Method::GET, "", "s3:ListBucket")
                .with("list-type", "2")
                .with("encoding-type", "url")
                .with("prefix", prefix);
            if let Some((parameter, value)) = &next {
                call = call.with(parameter, value);
            }
            let page = Xml::parse(self.send(&call).await?.body())?;
            // Another kind of server may answer 200 to everything, which must not look like an empty bucket.
            let is_truncated = page.one("ListBucketResult/IsTruncated")? == "true";
            let (keys, sizes) = (keys(&page, "Contents/Key"), page.all("Contents/Size"));
            if keys.len() != sizes.len() {
                return Err(AwsError::malformed("list of objects"));
            }
            for (key, size) in keys.iter().zip(sizes) {
                let bytes = size.parse().map_err(|_| AwsError::malformed("Size"))?;
                if let Some(name) = key.strip_prefix(prefix).map(str::to_owned) {
                    visit(Entry { name, bytes });
                }
            }
            if !is_truncated {
                return Ok(());
            }
            let folder = keys
                .last()
                .and_then(|key| key.strip_prefix(prefix)?.split_once('/'));
            next = Some(
                match skipped.take_if(|name| folder.is_some_and(|(own, _)| own == *name)) {
                    // This character follows the slash.
                    Some(name) => ("start-after", format!("{prefix}{name}0")),
                    None => ("continuation-token", page.one("NextContinuationToken")?),
                },
            );
        }
        Err(AwsError::malformed("end of the list of objects"))
    }

    /// Succeeds also if there is no such object.
    pub(crate) async fn delete(&self, key: &str) -> Result<()> {
        let call = Call::new(Method::DELETE, key, "s3:DeleteObject");
        match self.send(&call).await {
            Err(error) if !error.is("NoSuchKey") => Err(error),
            _ => Ok(()),
        }
    }

    /// Aborts the unfinished uploads whose keys begin with `prefix`, up to 1,000 of them. S3 bills their parts.
    pub(crate) async fn abort_uploads(&self, prefix: &str) -> Result<()> {
        let call = Call::new(Method::GET, "", "s3:ListBucketMultipartUploads")
            .with("uploads", "")
            .with("prefix", prefix);
        let page = Xml::parse(self.send(&call).await?.body())?;
        let uploads = keys(&page, "Upload/Key").into_iter();
        for (key, id) in uploads.zip(page.all("Upload/UploadId")) {
            // Some servers ignore the prefix.
            if key.starts_with(prefix) {
                self.abort(&key, &id).await?;
            }
        }
        Ok(())
    }
}

/// The keys in a list. Not every server encodes them on request, so the answer says whether it did.
fn keys(page: &Xml, path: &str) -> Vec<String> {
    let keys = page.all(path);
    if page.one("EncodingType").is_err() {
        return keys;
    }
    let decode = |key: &String| {
        let key = key.replace('+', " ");
        percent_decode_str(&key).decode_utf8_lossy().into_owned()
    };
    keys.iter().map(decode).collect()
}
