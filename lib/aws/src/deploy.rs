//! Changes the image of a service with SSM Run Command, so that CI needs no open port.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::client::{Call, Client, text};
use crate::error::AwsError;
use crate::record::{ClusterName, SSM};

/// The document in docs/aws/deploy-document.json. A general one would be a root shell for everyone who can push.
const DOCUMENT: &str = "swarmlet-deploy";

const POLL: Duration = Duration::from_secs(1);

/// How long a command may wait for delivery; the least that SSM allows. SSM adds the document's limit to it, so the client
/// cancels the command itself.
const DELIVERY_S: u64 = if cfg!(test) { 2 } else { 30 };

/// The document's own limit is an hour.
const DEADLINE: Duration = Duration::from_secs(3900);

/// How long SSM may fail to report on a command. It does not know a new one at once.
const SILENCE: Duration = Duration::from_secs(120);

/// The end of `swarmlet service update` on a manager.
#[derive(Debug)]
pub struct Deployment {
    /// Whether all tasks run the image.
    pub succeeded: bool,
    /// SSM keeps the first 24,000 characters.
    pub stdout: String,
    /// SSM keeps the first 8,000 characters.
    pub stderr: String,
}

/// Why a deployment has no result.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the texts say it")]
pub enum DeployError {
    #[error(transparent)]
    Aws(#[from] AwsError),
    #[error("there is no cluster {0} in this account and region: the SSM parameter {parameter} does not exist", parameter = .0.parameter())]
    NoCluster(ClusterName),
    #[error(
        "the SSM document {DOCUMENT} does not exist: create it as docs/reference/aws-cli.md describes"
    )]
    NoDocument,
    #[error(
        "SSM reaches no manager ({0}): check that the SSM agent runs on the managers, and that their IAM role \
         allows it to connect"
    )]
    NoManager(String),
    #[error(
        "the result of SSM command {command} is unknown ({reason}): repeat the deployment to wait for it"
    )]
    Unknown { command: String, reason: String },
}

impl Client {
    /// Runs the update on the first manager that SSM reaches, and waits for its end.
    pub async fn deploy(
        &self,
        cluster: &ClusterName,
        service: &str,
        image: &str,
    ) -> Result<Deployment, DeployError> {
        let record = self.find_cluster(cluster).await?;
        let record = record.ok_or_else(|| DeployError::NoCluster(cluster.clone()))?;
        for instance in record.instances() {
            let body = json!({
                "DocumentName": DOCUMENT,
                "InstanceIds": [instance],
                "Parameters": {"Service": [service], "Image": [image]},
                "TimeoutSeconds": DELIVERY_S,
            });
            let answer = match self.json(Call::json(SSM, "SendCommand", &body)).await {
                Err(error) if error.is("InvalidInstanceId") => continue,
                Err(error) if error.is("InvalidDocument") => return Err(DeployError::NoDocument),
                answer => answer?,
            };
            let command = text(&answer, "/Command/CommandId")?;
            let unknown = |reason| DeployError::Unknown {
                command: command.to_owned(),
                reason,
            };
            let Some(end) = self.wait_for(command, instance).await.map_err(unknown)? else {
                // A late delivery could undo a later deployment.
                self.json(Call::json(
                    SSM,
                    "CancelCommand",
                    &json!({"CommandId": command}),
                ))
                .await?;
                continue;
            };
            let output = |name: &str| end[name].as_str().unwrap_or_default().to_owned();
            match (
                output("StatusDetails").replace(' ', "").as_str(),
                end["ResponseCode"].as_i64(),
            ) {
                ("DeliveryTimedOut" | "Undeliverable", _) => {}
                ("Success" | "Failed", Some(code @ 0..)) => {
                    return Ok(Deployment {
                        succeeded: code == 0 && end["Status"] == "Success",
                        stdout: output("StandardOutputContent"),
                        stderr: output("StandardErrorContent"),
                    });
                }
                (status, _) => return Err(unknown(format!("its status is {status}"))),
            }
        }
        Err(DeployError::NoManager(record.instances().join(", ")))
    }

    /// Returns `None` if the command is not delivered in time.
    async fn wait_for(&self, command: &str, instance: &str) -> Result<Option<Value>, String> {
        let body = json!({"CommandId": command, "InstanceId": instance});
        let (begun, mut heard) = (Instant::now(), Instant::now());
        while begun.elapsed() < DEADLINE {
            sleep(POLL).await;
            match self
                .json(Call::json(SSM, "GetCommandInvocation", &body))
                .await
            {
                Ok(answer)
                    if is_undelivered(&answer) && begun.elapsed().as_secs() >= DELIVERY_S =>
                {
                    return Ok(None);
                }
                Ok(answer) => match answer["Status"].as_str() {
                    Some("Pending" | "InProgress" | "Delayed" | "Cancelling") => {
                        heard = Instant::now()
                    }
                    _ => return Ok(Some(answer)),
                },
                Err(error)
                    if (error.is_transient() || error.is("InvocationDoesNotExist"))
                        && heard.elapsed() < SILENCE => {}
                Err(error) => return Err(error.to_string()),
            }
        }
        Err("it did not finish within an hour".to_owned())
    }
}

fn is_undelivered(invocation: &Value) -> bool {
    matches!(
        invocation["StatusDetails"].as_str(),
        Some("Pending" | "Delayed")
    )
}
