//! Identities, and the roles of tasks.

use std::time::Duration;

use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::account::{ACCOUNT, Account};
use crate::api::{Answer, xml};

/// An IAM role.
#[derive(Debug, Clone)]
pub struct Role {
    /// The ARN in its trust policy.
    pub trusts: String,
    /// Its `MaxSessionDuration`.
    pub max_session_s: u64,
    /// A shorter life for its credentials than the one that was asked for.
    pub lifetime: Option<Duration>,
}

impl Default for Role {
    fn default() -> Self {
        Self {
            trusts: format!("arn:aws:iam::{ACCOUNT}:role/host"),
            max_session_s: 3600,
            lifetime: None,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Session {
    arn: String,
    end: OffsetDateTime,
}

impl Account {
    pub(crate) fn identity(&self, caller: &str) -> Answer {
        let arn = match (self.instances.get(caller), self.sessions.get(caller)) {
            (Some(it), _) => format!(
                "arn:aws:sts::{}:assumed-role/{}/{caller}",
                it.account, it.role
            ),
            (_, Some(session)) if self.now() < session.end => session.arn.clone(),
            (_, Some(_)) => return Err("ExpiredToken"),
            (None, None) => format!("arn:aws:iam::{ACCOUNT}:user/{caller}"),
        };
        xml(&[("GetCallerIdentityResult/Arn", &arn)])
    }

    pub(crate) fn assume_role(&mut self, caller: &str, input: &Value) -> Answer {
        let text = |name: &str| input[name].as_str().ok_or("MissingParameter");
        let name = text("RoleArn")?.rsplit('/').next().unwrap();
        let own = format!(
            "arn:aws:iam::{ACCOUNT}:role/{}",
            self.instances[caller].role
        );
        let role = self
            .roles
            .get(name)
            .filter(|role| role.trusts == own)
            .ok_or("AccessDenied")?;
        let seconds = text("DurationSeconds")?.parse().unwrap();
        if seconds > role.max_session_s {
            return Err("ValidationError");
        }
        let end = self.now() + role.lifetime.unwrap_or(Duration::from_secs(seconds));
        let key = format!("TASK{}", self.sessions.len());
        let arn = format!(
            "arn:aws:sts::{ACCOUNT}:assumed-role/{name}/{}",
            text("RoleSessionName")?
        );
        self.sessions.insert(key.clone(), Session { arn, end });
        xml(&[
            ("Credentials/AccessKeyId", &key),
            ("Credentials/SecretAccessKey", &format!("secret/{key}")),
            ("Credentials/SessionToken", &format!("token+{key}=")),
            ("Credentials/Expiration", &end.format(&Rfc3339).unwrap()),
        ])
    }
}
