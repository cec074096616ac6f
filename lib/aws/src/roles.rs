//! Credentials for the IAM roles of tasks.

use std::sync::PoisonError;
use std::time::{Duration, Instant};

use serde_json::json;
use swarmlet_core::model::RoleArn;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::client::{Call, Client};
use crate::error::{AwsError, Result};
use crate::proof::STS;
use crate::xml::Xml;

/// As on ECS. The role's `MaxSessionDuration` must allow it, and STS must not count the call as a chain of roles.
const LONG_S: &str = "21600";
/// Every role allows this.
const SHORT_S: &str = "3600";
/// How long a refusal of [`LONG_S`] is remembered. Each one is an error in the user's CloudTrail.
const REMEMBERED: Duration = Duration::from_secs(3600);

/// Without `Debug`, so that no log can show them.
pub struct RoleCredentials {
    /// JSON, as ECS serves it, with the further field `Region`.
    pub document: String,
    /// By the clock of AWS.
    pub lifetime: Duration,
}

impl Client {
    /// Gets credentials for six hours if the role allows that, and otherwise for one.
    pub async fn assume_role(&self, role: &str, session: &str) -> Result<RoleCredentials> {
        let answer = match self.longest_session(role, session).await {
            Err(AwsError::Denied { .. }) => return Err(self.untrusted(role).await?),
            answer => answer?,
        };
        let malformed = || AwsError::malformed("Expiration");
        let end = OffsetDateTime::parse(&answer.one("Credentials/Expiration")?, &Rfc3339)
            .map_err(|_| malformed())?;
        // Some SDKs read no fractions of a second.
        let shown = end
            .replace_nanosecond(0)
            .ok()
            .and_then(|end| end.format(&Rfc3339).ok());
        let document = json!({
            "RoleArn": role,
            "AccessKeyId": answer.one("Credentials/AccessKeyId")?,
            "SecretAccessKey": answer.one("Credentials/SecretAccessKey")?,
            "Token": answer.one("Credentials/SessionToken")?,
            "Expiration": shown.ok_or_else(malformed)?,
            "Region": self.region().await?,
        });
        let lifetime = (end - self.now()).try_into().map_err(|_| malformed())?;
        Ok(RoleCredentials {
            document: document.to_string(),
            lifetime,
        })
    }

    async fn longest_session(&self, role: &str, session: &str) -> Result<Xml> {
        let ask = |seconds| {
            let values = [
                ("RoleArn", role),
                ("RoleSessionName", session),
                ("DurationSeconds", seconds),
            ];
            self.xml(Call::query(STS, "AssumeRole", &values))
        };
        let short = || {
            self.short_roles
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        short().retain(|_, since| since.elapsed() < REMEMBERED);
        let is_short = short().contains_key(role);
        if !is_short {
            match ask(LONG_S).await {
                Err(error) if error.is("ValidationError") => {
                    short().insert(role.to_owned(), Instant::now())
                }
                answer => return answer,
            };
        }
        ask(SHORT_S).await
    }

    /// STS gives the same answer for a missing role, a missing trust and a missing permission.
    async fn untrusted(&self, role: &str) -> Result<AwsError> {
        let own = self.identity().await?;
        let partition = RoleArn::parse(role).map_or("aws", |it| it.partition);
        Ok(AwsError::Untrusted {
            role: role.to_owned(),
            account: format!("arn:{partition}:iam::{}", own.account),
            caller: own.role,
        })
    }
}
