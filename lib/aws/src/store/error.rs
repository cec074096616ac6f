//! Says what failed at which location, and what to do.

use std::io;

use swarmlet_core::model::Location;

use crate::error::AwsError;

/// Each text is complete, names the location, and contains no credentials.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The store answered, and has no such file, object or backup.
    #[error("{0}")]
    Missing(String),
    /// The credentials lack a permission. The backup may exist.
    #[error("{0}")]
    Denied(String),
    /// Every other failure. The backup may exist.
    #[error("{0}")]
    Failed(String),
}

impl StoreError {
    pub(super) fn of_file(verb: &str, location: &Location, error: &io::Error) -> Self {
        let text = format!("cannot {verb} {location}: {error}");
        match error.kind() {
            io::ErrorKind::NotFound if verb == "read" => Self::Missing(text),
            _ => Self::Failed(text),
        }
    }

    pub(super) fn of_bucket(verb: &str, location: &Location, error: &AwsError) -> Self {
        let bucket = match location {
            Location::Bucket { bucket, .. } => bucket.as_str(),
            Location::Path(_) => "",
        };
        let reason = match error {
            AwsError::Denied { message, .. } if message.contains("kms:") => format!(
                "access denied: allow kms:GenerateDataKey and kms:Decrypt on the KMS key of bucket {bucket}, in the policy of the role or user and in that of the key ({message})"
            ),
            AwsError::Denied { action, message } => {
                let objects = if action.starts_with("s3:ListBucket") {
                    ""
                } else {
                    "/*"
                };
                format!(
                    "access denied: allow {action} on arn:aws:s3:::{bucket}{objects} in the policy of the role or user ({message})"
                )
            }
            AwsError::Refused { code, .. } => match code.as_str() {
                "NoSuchKey" => {
                    return Self::Missing(format!(
                        "cannot {verb} {location}: there is no such object: check the name"
                    ));
                }
                "NoSuchBucket" => {
                    format!("bucket {bucket} does not exist: check the name, or create the bucket")
                }
                "InvalidAccessKeyId" | "SignatureDoesNotMatch" => format!(
                    "the server rejects the credentials with {code}: check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
                ),
                "PreconditionFailed" => {
                    "the object was replaced during the download: try again".to_owned()
                }
                _ => error.to_string(),
            },
            _ => error.to_string(),
        };
        let text = format!("cannot {verb} {location}: {reason}");
        match error {
            AwsError::Denied { .. } => Self::Denied(text),
            _ => Self::Failed(text),
        }
    }
}
