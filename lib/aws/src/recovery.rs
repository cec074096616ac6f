//! The SSM parameters by which a group that has lost all hosts comes back: the backup key, and the claims to restore.
//!
//! `cli/src/host/aws/recover.rs` has the design.

use serde_json::json;
use time::OffsetDateTime;

use crate::client::{Call, Client, text};
use crate::error::{AwsError, Result};
use crate::record::{ClusterName, ClusterRecord, SSM};

/// Each claim stands for one terminated host, and a group replaces a host that does not join once an hour.
const MAX_CLAIMS: u32 = 1000;

/// EC2 is eventually consistent, and may deny a new instance for a few minutes. It forgets one an hour after its end.
const KNOWN_AFTER_S: f64 = 300.0;

impl Client {
    /// Whether EC2 confirms that all managers of a record have ended. A manager outside EC2 may still run.
    pub async fn has_lost_all(&self, name: &ClusterName, record: &ClusterRecord) -> Result<bool> {
        for manager in &record.managers {
            match &manager.instance {
                Some(instance) if self.is_gone(instance, &name.parameter()).await? => {}
                _ => return Ok(false),
            }
        }
        Ok(!record.managers.is_empty())
    }

    /// Returns the instance that may restore the cluster of this record. Of several callers, all get the same answer
    /// until that instance has ended.
    pub async fn claim_restore(
        &self,
        name: &ClusterName,
        record: &ClusterRecord,
        own: &str,
    ) -> Result<String> {
        let claims = format!("{}/restores/{}", name.parameter(), record.epoch());
        for number in 1..=MAX_CLAIMS {
            let claim = format!("{claims}-{number}");
            let holder = self.claim(&claim, own).await?;
            if holder == own || !self.is_gone(&holder, &claim).await? {
                return Ok(holder);
            }
        }
        Err(AwsError::malformed("list of claims"))
    }

    /// Whether an instance that this parameter names has ended.
    async fn is_gone(&self, instance: &str, parameter: &str) -> Result<bool> {
        if let Some(state) = self.state_of(instance).await? {
            return Ok(state == "terminated");
        }
        let body = json!({"Name": parameter});
        let answer = self.json(Call::json(SSM, "GetParameter", &body)).await?;
        let written_s = answer["Parameter"]["LastModifiedDate"].as_f64();
        let written_s = written_s.ok_or_else(|| AwsError::malformed("LastModifiedDate"))?;
        let now_s = (self.now() - OffsetDateTime::UNIX_EPOCH).as_seconds_f64();
        Ok(now_s - written_s >= KNOWN_AFTER_S)
    }

    /// Creates a parameter unless it exists, and returns its value.
    async fn claim(&self, parameter: &str, own: &str) -> Result<String> {
        match self.read(parameter).await {
            Err(error) if error.is("ParameterNotFound") => {}
            known => return known,
        }
        let body = json!({"Name": parameter, "Type": "String", "Value": own, "Overwrite": false});
        match self.json(Call::json(SSM, "PutParameter", &body)).await {
            Err(error) if !error.is("ParameterAlreadyExists") => Err(error),
            // A repeated call cannot tell who has won.
            _ => self.read(parameter).await,
        }
    }

    /// Reads the backup key; `None` if no host has stored it.
    pub async fn backup_key(&self, name: &ClusterName) -> Result<Option<String>> {
        match self.read(&name.key_parameter()).await {
            Err(error) if error.is("ParameterNotFound") => Ok(None),
            key => key.map(Some),
        }
    }

    /// Stores the backup key under the cluster's KMS key. The default key of SSM would not do: it decrypts for every
    /// role that may read parameters. SSM keeps the key of an earlier cluster as an earlier version.
    pub async fn store_backup_key(&self, name: &ClusterName, key: &str) -> Result<()> {
        let put = |tier: &str| {
            let body = json!({
                "Name": name.key_parameter(), "Type": "SecureString", "KeyId": name.kms_alias(),
                "Value": key, "Overwrite": true, "Tier": tier,
            });
            Call::json(SSM, "PutParameter", &body)
        };
        // The account's default may be the advanced tier, which is billed and needs another permission.
        match self.json(put("Standard")).await {
            // A user has created the parameter in that tier, from which there is no way back.
            Err(error) if error.is("ValidationException") => {
                self.json(put("Advanced")).await.map(drop)
            }
            stored => stored.map(drop),
        }
    }

    async fn read(&self, parameter: &str) -> Result<String> {
        let body = json!({"Name": parameter, "WithDecryption": true});
        let answer = self.json(Call::json(SSM, "GetParameter", &body)).await?;
        Ok(text(&answer, "/Parameter/Value")?.to_owned())
    }
}

impl ClusterName {
    /// The path of the parameter with its backup key.
    #[must_use]
    pub fn key_parameter(&self) -> String {
        format!("{}/backup-key", self.parameter())
    }

    /// The KMS key that encrypts this parameter. An alias cannot contain dots.
    #[must_use]
    pub fn kms_alias(&self) -> String {
        format!("alias/swarmlet-{self}").replace('.', "-")
    }
}
