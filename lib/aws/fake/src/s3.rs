//! Buckets of S3, addressed by path.
//!
//! Each one has the rules of the strictest real ones: it wants checksums as with Object Lock, the permissions for its own
//! KMS key, and parts of one size as at Cloudflare R2.

use std::collections::BTreeMap;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use base64::prelude::*;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::Shared;
use crate::account::Account;
use crate::bucket::{Bucket, Fault, Unfinished};
use crate::gate::{date, hash, is_timely, signer_of};

const POLICY: &str = include_str!("../../../../docs/aws/backup-policy.json");

/// Every part but the last one must have this size.
const MIN_PART_BYTES: usize = 5 << 20;

const MARK: &str = "x-amz-meta-upload";

/// An error has a status, and a code or the permission that KMS has denied.
type Answer = Result<Response, (u16, &'static str)>;

struct Call {
    method: Method,
    bucket: String,
    key: String,
    query: BTreeMap<String, String>,
    headers: HeaderMap,
    body: Bytes,
}

pub(crate) async fn call(
    State(account): State<Shared>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let path = percent_decode_str(&uri.path()[1..]).decode_utf8_lossy();
    let (bucket, key) = path.split_once('/').unwrap_or((&*path, ""));
    let query = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
    let call = Call {
        method,
        bucket: bucket.to_owned(),
        key: key.to_owned(),
        query: query.into_owned().collect(),
        headers,
        body,
    };
    let mut account = account.lock().unwrap();
    let mut response = answer(&mut account, &call, &path).unwrap_or_else(|(status, code)| {
        let (code, message) = match code.starts_with("kms:") {
            true => (
                "AccessDenied",
                format!("User is not authorized to perform: {code} on this resource"),
            ),
            false => (code, "it&apos;s refused".to_owned()),
        };
        let text = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
        (StatusCode::from_u16(status).unwrap(), text).into_response()
    });
    let headers = response.headers_mut();
    headers.insert("date", date(&account).parse().unwrap());
    if let Some(bucket) = account.buckets.get(&call.bucket) {
        headers.insert("x-amz-bucket-region", bucket.region.parse().unwrap());
    }
    response
}

fn answer(account: &mut Account, call: &Call, path: &str) -> Answer {
    let payload = hash(&call.body);
    let pairs = call
        .query
        .iter()
        .map(|(name, value)| format!("{name}={}", encoded(value)));
    let path = format!("/{}", encoded(path).replace("%2F", "/"));
    let query = pairs.collect::<Vec<_>>().join("&");
    let signer = signer_of(
        &call.headers,
        [call.method.as_str(), &path, &query],
        &payload,
    );
    let [_, _, region, _, _] = signer.ok_or((403, "SignatureDoesNotMatch"))?;
    if call.header("x-amz-content-sha256") != Some(payload.as_str()) {
        return Err((400, "XAmzContentSHA256Mismatch"));
    }
    if !is_timely(account, &call.headers) {
        return Err((403, "RequestTimeTooSkewed"));
    }
    let (name, action) = call.kind().ok_or((501, "NotImplemented"))?;
    let bucket = account
        .buckets
        .get_mut(&call.bucket)
        .ok_or((404, "NoSuchBucket"))?;
    if bucket.region != region {
        return Err((301, "PermanentRedirect"));
    }
    let lacks = |action: &str| {
        !POLICY.contains(&format!("\"{action}\"")) || account.denied.contains(action)
    };
    // Other buckets stand for those with a policy of the user's own.
    let resource = format!("arn:aws:s3:::{}/{}", call.bucket, call.key);
    let is_outside = call.bucket == "example-backups"
        && !crate::policy::allows(
            POLICY,
            action,
            resource.trim_end_matches('/'),
            &serde_json::Value::Null,
        );
    if lacks(action) || is_outside {
        return Err((403, "AccessDenied"));
    }
    let of_kms = match name {
        "PutObject" | "CreateMultipartUpload" => Some("kms:GenerateDataKey"),
        "GetObject" | "UploadPart" => Some("kms:Decrypt"),
        _ => None,
    };
    if let Some(action) = of_kms.filter(|action| lacks(action)) {
        return Err((403, action));
    }
    if call.method == Method::PUT {
        let given = call.header("content-md5").ok_or((400, "InvalidRequest"))?;
        if given != BASE64_STANDARD.encode(md5::compute(&call.body).0) {
            return Err((400, "BadDigest"));
        }
    }
    account.calls.push(format!("{region} s3:{name}"));
    let fault = bucket.faults.iter().position(|(wanted, _)| *wanted == name);
    match fault.map(|position| bucket.faults.remove(position).1) {
        Some(Fault::Refuse(status, code)) => Err((status, code)),
        Some(Fault::LoseAnswer) => carry_out(bucket, name, call).and(Err((504, "GatewayTimeout"))),
        None => carry_out(bucket, name, call),
    }
}

impl Call {
    /// The name of the operation, and the permission that it needs.
    fn kind(&self) -> Option<(&'static str, &'static str)> {
        let has = |name: &str| self.query.contains_key(name);
        Some(match self.method.as_str() {
            "GET" if has("uploads") => ("ListMultipartUploads", "s3:ListBucketMultipartUploads"),
            "GET" if has("list-type") => ("ListObjectsV2", "s3:ListBucket"),
            "GET" => ("GetObject", "s3:GetObject"),
            "HEAD" => ("HeadObject", "s3:GetObject"),
            "PUT" if has("uploadId") => ("UploadPart", "s3:PutObject"),
            "PUT" => ("PutObject", "s3:PutObject"),
            "POST" if has("uploads") => ("CreateMultipartUpload", "s3:PutObject"),
            "POST" => ("CompleteMultipartUpload", "s3:PutObject"),
            "DELETE" if has("uploadId") => ("AbortMultipartUpload", "s3:AbortMultipartUpload"),
            "DELETE" => ("DeleteObject", "s3:DeleteObject"),
            _ => return None,
        })
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    fn value(&self, name: &str) -> &str {
        self.query.get(name).map_or("", String::as_str)
    }
}

fn carry_out(bucket: &mut Bucket, name: &str, call: &Call) -> Answer {
    const NO_UPLOAD: (u16, &str) = (404, "NoSuchUpload");
    let (key, id) = (call.key.clone(), call.value("uploadId"));
    let text = match name {
        "GetObject" => return get(bucket, call),
        "HeadObject" => {
            let mark = bucket.marks.get(&key).ok_or((404, "NoSuchKey"))?;
            return Ok([(MARK, mark.clone())].into_response());
        }
        "PutObject" => {
            call.header("content-length")
                .ok_or((411, "MissingContentLength"))?;
            bucket.marks.remove(&key);
            bucket.objects.insert(key, call.body.to_vec());
            String::new()
        }
        "DeleteObject" => {
            bucket.objects.remove(&key);
            String::new()
        }
        "ListObjectsV2" => list(bucket, call),
        "CreateMultipartUpload" => {
            bucket.begun += 1;
            // The ids of AWS need encoding, too.
            let id = format!("id+/{}=", bucket.begun);
            let mark = call.header(MARK).unwrap_or_default().to_owned();
            let parts = BTreeMap::new();
            bucket
                .uploads
                .insert(id.clone(), Unfinished { key, mark, parts });
            format!(
                "<InitiateMultipartUploadResult><UploadId>{id}</UploadId></InitiateMultipartUploadResult>"
            )
        }
        "UploadPart" => {
            let upload = bucket.uploads.get_mut(id).ok_or(NO_UPLOAD)?;
            upload.parts.insert(
                call.value("partNumber").parse().unwrap(),
                call.body.to_vec(),
            );
            return Ok([("etag", tag(&call.body))].into_response());
        }
        "CompleteMultipartUpload" => {
            let content = joined(bucket.uploads.get(id).ok_or(NO_UPLOAD)?, &call.body)?;
            bucket
                .marks
                .insert(key.clone(), bucket.uploads.remove(id).unwrap().mark);
            bucket.objects.insert(key, content);
            format!(
                "\n <CompleteMultipartUploadResult><Key>{}</Key></CompleteMultipartUploadResult>",
                escaped(&call.key)
            )
        }
        "AbortMultipartUpload" => bucket
            .uploads
            .remove(id)
            .map(|_| String::new())
            .ok_or(NO_UPLOAD)?,
        _ => {
            let uploads = bucket
                .uploads
                .iter()
                .filter(|(_, one)| one.key.starts_with(call.value("prefix")));
            let uploads = uploads.map(|(id, one)| {
                format!(
                    "<Upload><Key>{}</Key><UploadId>{id}</UploadId></Upload>",
                    escaped(&one.key)
                )
            });
            format!(
                "<ListMultipartUploadsResult>{}</ListMultipartUploadsResult>",
                uploads.collect::<String>()
            )
        }
    };
    Ok(text.into_response())
}

fn joined(upload: &Unfinished, request: &[u8]) -> Result<Vec<u8>, (u16, &'static str)> {
    let (request, mut content) = (String::from_utf8_lossy(request), Vec::new());
    for (index, (number, part)) in upload.parts.iter().enumerate() {
        if !request.contains(&format!(
            "<PartNumber>{number}</PartNumber><ETag>{}</ETag>",
            tag(part)
        )) {
            return Err((400, "InvalidPart"));
        }
        let is_last = index + 1 == upload.parts.len();
        let first_bytes = upload.parts.values().next().map_or(0, Vec::len);
        if part.len() > first_bytes || (part.len() < first_bytes && !is_last) {
            return Err((400, "InvalidPart"));
        }
        if part.len() < MIN_PART_BYTES && !is_last {
            return Err((400, "EntityTooSmall"));
        }
        content.extend_from_slice(part);
    }
    Ok(content)
}

fn get(bucket: &Bucket, call: &Call) -> Answer {
    let content = bucket.objects.get(&call.key).ok_or((404, "NoSuchKey"))?;
    let tag = tag(content);
    if call.header("if-match").is_some_and(|wanted| wanted != tag) {
        return Err((412, "PreconditionFailed"));
    }
    let range = call
        .header("range")
        .unwrap()
        .strip_prefix("bytes=")
        .unwrap();
    let (first, last) = range.split_once('-').unwrap();
    let [first, last] = [first, last].map(|number| number.parse::<usize>().unwrap());
    if first >= content.len() {
        return Err((416, "InvalidRange"));
    }
    let last = last.min(content.len() - 1);
    let range = format!("bytes {first}-{last}/{}", content.len());
    let headers = [("etag", tag), ("content-range", range)];
    Ok((
        StatusCode::PARTIAL_CONTENT,
        headers,
        content[first..=last].to_vec(),
    )
        .into_response())
}

fn list(bucket: &Bucket, call: &Call) -> String {
    let after = percent_decode_str(call.value("continuation-token")).decode_utf8_lossy();
    let objects = bucket.objects.iter();
    let mut objects =
        objects.filter(|(key, _)| key.starts_with(call.value("prefix")) && key.as_str() > &*after);
    let (mut page, mut last) = (String::new(), "");
    for (key, content) in objects.by_ref().take(bucket.page_keys) {
        let (shown, size) = (encoded(key).replace("%20", "+"), content.len());
        page += &format!("<Contents><Key>{shown}</Key><Size>{size}</Size></Contents>");
        last = key;
    }
    let is_truncated = objects.next().is_some();
    if is_truncated {
        page += &format!(
            "<NextContinuationToken>{}</NextContinuationToken>",
            encoded(last)
        );
    }
    format!(
        "<ListBucketResult><EncodingType>url</EncodingType><IsTruncated>{is_truncated}</IsTruncated>{page}</ListBucketResult>"
    )
}

fn tag(content: &[u8]) -> String {
    format!("\"{}\"", &hash(content)[..32])
}

fn encoded(text: &str) -> String {
    let all = utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    all.replace("%2D", "-")
        .replace("%2E", ".")
        .replace("%5F", "_")
        .replace("%7E", "~")
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}
