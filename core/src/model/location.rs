//! Where backups are stored: a path, or a place in an S3 bucket.

use std::fmt;
use std::str::FromStr;

use serde::{Serialize, Serializer};

/// The limit of S3.
const MAX_KEY_BYTES: usize = 1024;

/// One file or object, or the directory or prefix above several.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// A path on the computer that opens it.
    Path(String),
    /// `s3://BUCKET/KEY`.
    Bucket {
        /// The name of the bucket.
        bucket: String,
        /// Not encoded, and without a slash at either end. Empty for the whole bucket.
        key: String,
    },
}

/// A text is neither a path nor a place in a bucket.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid location {text:?}: {reason}")]
pub struct InvalidLocation {
    text: String,
    reason: &'static str,
}

impl Location {
    /// The location of `name` below this one. The name may contain slashes.
    #[must_use]
    pub fn join(&self, name: &str) -> Self {
        match self {
            Self::Path(path) => Self::Path(format!("{}/{name}", path.trim_end_matches('/'))),
            Self::Bucket { bucket, key } => Self::Bucket {
                bucket: bucket.clone(),
                key: match key.is_empty() {
                    true => name.to_owned(),
                    false => format!("{key}/{name}"),
                },
            },
        }
    }

    /// The path, or the key in the bucket.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Path(name) | Self::Bucket { key: name, .. } => name,
        }
    }

    /// Whether it begins with `s3://`.
    #[must_use]
    pub fn is_bucket(&self) -> bool {
        matches!(self, Self::Bucket { .. })
    }
}

impl FromStr for Location {
    type Err = InvalidLocation;

    fn from_str(text: &str) -> Result<Self, InvalidLocation> {
        let invalid = |reason| {
            Err(InvalidLocation {
                text: text.to_owned(),
                reason,
            })
        };
        if text.is_empty() || text.contains(char::is_control) {
            return invalid("expected a path or s3://BUCKET/PREFIX");
        }
        let Some(rest) = text.strip_prefix("s3://") else {
            // A mistyped address must not become a local file that is lost with its host.
            let is_address = text.contains("://") || text.to_lowercase().starts_with("s3:");
            return match is_address {
                true => invalid(
                    "expected a path or s3://BUCKET/PREFIX; AWS_ENDPOINT_URL_S3 names another server than AWS",
                ),
                false => Ok(Self::Path(text.to_owned())),
            };
        };
        let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
        let key = key.trim_end_matches('/');
        if !is_bucket_name(bucket) {
            return invalid(
                "the name of a bucket has 3 to 63 lower-case letters, digits, dots and hyphens",
            );
        }
        // Servers and proxies disagree on what such keys mean.
        if !key.is_empty() && key.split('/').any(|part| matches!(part, "" | "." | "..")) {
            return invalid("remove \"//\", \".\" and \"..\" from the prefix");
        }
        if key.len() > MAX_KEY_BYTES {
            return invalid("a key in a bucket has at most 1024 bytes");
        }
        Ok(Self::Bucket {
            bucket: bucket.to_owned(),
            key: key.to_owned(),
        })
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path(path) => f.write_str(path),
            Self::Bucket { bucket, key } if key.is_empty() => write!(f, "s3://{bucket}"),
            Self::Bucket { bucket, key } => write!(f, "s3://{bucket}/{key}"),
        }
    }
}

impl Serialize for Location {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

fn is_bucket_name(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    (3..=63).contains(&name.len())
        && name.starts_with(is_plain)
        && name.ends_with(is_plain)
        && name.chars().all(|c| is_plain(c) || matches!(c, '.' | '-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locations_are_read_and_joined() {
        for (text, shown, joined) in [
            ("s3://shop", "s3://shop", "s3://shop/x"),
            ("s3://shop/", "s3://shop", "s3://shop/x"),
            (
                "s3://a.b-c/d e/ü/",
                "s3://a.b-c/d e/ü",
                "s3://a.b-c/d e/ü/x",
            ),
            ("/mnt/backups/", "/mnt/backups/", "/mnt/backups/x"),
            ("/", "/", "/x"),
            ("db.backup", "db.backup", "db.backup/x"),
        ] {
            let location: Location = text.parse().unwrap();
            assert_eq!(location.to_string(), shown);
            assert_eq!(location.join("x").to_string(), joined);
            assert_eq!(location.is_bucket(), text.starts_with("s3:"));
        }
    }

    #[test]
    fn a_mistyped_address_is_not_a_path() {
        for text in [
            "",
            "s3://",
            "s3:/shop",
            "S3://shop",
            "s3://Shop",
            "s3://shop:9000/x",
            "s3://shop//x",
            "s3://shop/a/../b",
            "https://shop.s3.amazonaws.com/x",
            "a\nb",
        ] {
            assert!(text.parse::<Location>().is_err(), "{text}");
        }
    }
}
