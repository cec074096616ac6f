//! Passwords for Amazon ECR, from the role of the instance.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use tokio::sync::Mutex;

use crate::client::{Call, Client, text};
use crate::error::{AwsError, Result};

const ECR: (&str, &str) = ("ecr", "AmazonEC2ContainerRegistry_V20150921");

/// The user name that belongs to every password.
pub const USER: &str = "AWS";

/// A password lasts for 12 hours. It must outlast the slowest pull.
const RENEW_BEFORE_S: i64 = 3600;

/// A private registry of ECR.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registry {
    account: String,
    region: String,
}

impl Registry {
    /// Recognises `HOST[:PORT]`. This is strict, because the host will receive a password.
    #[must_use]
    pub fn at(host: &str) -> Option<Self> {
        let labels: Vec<_> = host.split(':').next()?.split('.').collect();
        let (account, region) = match labels[..] {
            [
                account,
                "dkr",
                "ecr" | "ecr-fips",
                region,
                "amazonaws",
                "com" | "eu",
            ]
            | [account, "dkr", "ecr", region, "amazonaws", "com", "cn"]
            | [account, "dkr-ecr" | "dkr-ecr-fips", region, "on", "aws"] => (account, region),
            _ => return None,
        };
        let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        // Anyone can name a bucket so that its host has this form, with `s3` or `s3-eu-west-1` as the region.
        let (place, number) = region.rsplit_once('-')?;
        let is_region = is_number(number)
            && place
                .bytes()
                .all(|byte| byte.is_ascii_lowercase() || byte == b'-');
        (account.len() == 12 && is_number(account) && is_region).then(|| Self {
            account: account.to_owned(),
            region: region.to_owned(),
        })
    }

    /// What to do about the engine's reason for a failed pull, if it is a matter of permissions.
    #[must_use]
    pub fn remedy(&self, reason: &str) -> Option<String> {
        let reason = reason.to_lowercase();
        ["denied", "forbidden", "authorized"].iter().any(|word| reason.contains(word)).then(|| {
            format!(
                "the instance's IAM role needs ecr:BatchGetImage and ecr:GetDownloadUrlForLayer. If {} is another \
                 account, the repository's policy must allow them as well",
                self.account
            )
        })
    }
}

/// Completes the engine's reason for a failed pull from ECR. A pull-through cache does not deny access if a permission
/// is missing: it says that the repository or the image does not exist.
#[must_use]
pub fn with_cache_remedy(reason: String) -> String {
    if !reason.contains("not found") {
        return reason;
    }
    format!(
        "{reason}. If the image comes from a pull-through cache, the instance's IAM role needs \
         ecr:BatchImportUpstreamImage, and ecr:CreateRepository for the first pull"
    )
}

/// The password of each region, with the second at which it expires.
#[derive(Default)]
pub struct Passwords(Mutex<BTreeMap<String, (String, i64)>>);

impl Passwords {
    /// A password that lasts for an hour or more. If ECR does not answer, any password that is still valid.
    pub async fn get(&self, client: &Client, registry: &Registry) -> Result<String> {
        // Held during the call, so that tasks that start together share it.
        let mut passwords = self.0.lock().await;
        let lasting = |seconds| {
            let (password, end) = passwords.get(&registry.region)?;
            (client.now().unix_timestamp() + seconds < *end).then(|| password.clone())
        };
        if let Some(password) = lasting(RENEW_BEFORE_S) {
            return Ok(password);
        }
        match ask(client, &registry.region).await {
            Ok((password, end)) => {
                passwords.insert(registry.region.clone(), (password.clone(), end));
                Ok(password)
            }
            Err(error) => lasting(0).ok_or(error),
        }
    }

    /// Forgets a password that the registry has refused.
    pub async fn forget(&self, registry: &Registry) {
        self.0.lock().await.remove(&registry.region);
    }
}

impl fmt::Debug for Passwords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Passwords(…)")
    }
}

async fn ask(client: &Client, region: &str) -> Result<(String, i64)> {
    let mut call = Call::json(ECR, "GetAuthorizationToken", &json!({}));
    call.region = Some(region.to_owned());
    let answer = client.json(call).await?;
    let token = text(&answer, "/authorizationData/0/authorizationToken")?;
    let read = || {
        let token = String::from_utf8(STANDARD.decode(token).ok()?).ok()?;
        let end = answer["authorizationData"][0]["expiresAt"].as_f64()?;
        Some((token.split_once(':')?.1.to_owned(), end as i64))
    };
    read().ok_or_else(|| AwsError::malformed("token for ECR"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_image_may_be_a_missing_permission() {
        for (reason, has_remedy) in [
            ("repository R/hub/nginx not found: name unknown", true),
            (
                "manifest for R/hub/nginx:1 not found: manifest unknown",
                true,
            ),
            ("no space left on device", false),
        ] {
            let told = with_cache_remedy(reason.to_owned());
            assert!(told.starts_with(reason), "{told}");
            for permission in ["ecr:BatchImportUpstreamImage", "ecr:CreateRepository"] {
                assert_eq!(told.contains(permission), has_remedy, "{told}");
            }
        }
    }
}
