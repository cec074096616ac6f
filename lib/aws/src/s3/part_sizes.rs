//! The sizes of the parts of an object whose own size is unknown.
//!
//! Small parts need little memory, but only large ones let a large object fit into 10,000. AWS accepts parts that grow.
//! Cloudflare R2 does not, and says so only at the end. For other servers than AWS, parts therefore grow as late as they can.

use std::ops::RangeInclusive;

use crate::error::{AwsError, Result};

/// Gives all parts one size.
pub(crate) const VARIABLE: &str = "SWARMLET_S3_PART_MIB";

/// The limit of S3.
pub(super) const MAX_PARTS: usize = 10_000;

/// The limits of S3.
const ALLOWED_MIB: RangeInclusive<usize> = 5..=5120;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PartSizes {
    Aws,
    Compatible,
    Fixed { mib: usize },
}

impl PartSizes {
    /// `setting` is the value of [`VARIABLE`].
    pub(crate) fn choose(endpoint: Option<&str>, setting: Option<&str>) -> Result<Self> {
        let Some(text) = setting else {
            let is_aws = endpoint.is_none_or(|url| url.contains(".amazonaws.com"));
            return Ok(if is_aws { Self::Aws } else { Self::Compatible });
        };
        match text.parse() {
            Ok(mib) if ALLOWED_MIB.contains(&mib) => Ok(Self::Fixed { mib }),
            _ => Err(AwsError::PartSize(format!(
                "invalid {VARIABLE} {text:?}: expected a number from 5 to 5120"
            ))),
        }
    }

    /// The size in bytes of the part after `earlier` others.
    pub(super) fn after(self, earlier: usize) -> usize {
        let mib = match self {
            Self::Aws => 8 << (earlier / 1000).min(5),
            Self::Compatible if earlier < MAX_PARTS / 2 => 32,
            Self::Compatible => 256,
            Self::Fixed { mib } => mib,
        };
        mib << 20
    }
}

/// The error for an object that needs larger parts.
pub(super) fn too_small(reason: &str) -> AwsError {
    AwsError::PartSize(format!(
        "{reason}: on every manager, set {VARIABLE} to at least 1 for each 9 GiB of the backup"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terabyte_fits_and_other_servers_get_equal_parts_for_longer() {
        let r2 = Some("https://1.r2.cloudflarestorage.com");
        for (endpoint, setting, equal_gib, total_gib) in [
            (None, None, 7, 1492),
            (Some("https://s3.eu-west-1.amazonaws.com"), None, 7, 1492),
            (r2, None, 156, 1406),
            (r2, Some("128"), 1250, 1250),
        ] {
            let sizes = PartSizes::choose(endpoint, setting).unwrap();
            let parts = (0..MAX_PARTS).map(|earlier| sizes.after(earlier));
            let equal = parts.clone().take_while(|size| *size == sizes.after(0));
            assert_eq!(equal.sum::<usize>() >> 30, equal_gib);
            assert_eq!(parts.sum::<usize>() >> 30, total_gib);
        }
        for wrong in ["4", "5121", "64M", "-1"] {
            PartSizes::choose(r2, Some(wrong)).unwrap_err();
        }
    }
}
