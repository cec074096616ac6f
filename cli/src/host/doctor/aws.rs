//! Checks the settings of an EC2 instance and of its Auto Scaling group.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use swarmlet_aws::{AwsError, Client, HOOK, Metadata};
use swarmlet_proto::identity::Identity;
use swarmlet_proto::token::ca_digest;
use tokio::time::timeout;

use super::{Case, Finding};
use crate::commands::backup_schedule;

const SUBJECT: &str = "aws";

/// Five calls take about a second.
const DEADLINE: Duration = Duration::from_secs(8);

/// Finds nothing outside EC2, and nothing on an instance without a role.
pub(super) async fn look(case: &Case) -> Vec<Finding> {
    let mut findings = Vec::new();
    let Some((client, metadata)) = Client::of_instance() else {
        return findings;
    };
    let reason = match timeout(DEADLINE, check(case, client, metadata, &mut findings)).await {
        Ok(Err(error)) if !matches!(error.downcast_ref(), Some(AwsError::NoRole)) => {
            error.to_string()
        }
        Ok(_) => return findings,
        Err(_) => "AWS is not responding".to_owned(),
    };
    findings.push(Finding::warning(
        SUBJECT,
        format!("cannot check the instance: {reason}"),
        "see docs/reference/aws-template.md#policies for the IAM policy",
    ));
    findings
}

/// A group can lose all its hosts, so the managers of `join --aws` need backups and a stored key.
pub(super) async fn backups(case: &Case, socket: &Path) -> Option<Vec<Finding>> {
    let record = case.record.as_ref().filter(|it| it.raft_id.is_some())?;
    let (name, (aws, _)) = (record.aws_cluster.as_ref()?, Client::of_instance()?);
    let schedule = async {
        let daemon = crate::client::Client::connect(socket).await?;
        backup_schedule::inspect(&daemon).await
    };
    let (schedule, key) = tokio::join!(
        timeout(super::node::DEADLINE, schedule),
        timeout(DEADLINE, aws.backup_key(name))
    );
    // Other checks report a daemon or an AWS that does not answer.
    let mut findings = Vec::new();
    if matches!(schedule, Ok(Ok(None))) {
        let found = format!("the cluster {name} has no scheduled backups");
        let remedy = "run `swarmlet cluster update --backup-to s3://BUCKET/PREFIX`";
        findings.push(Finding::warning("backups", found, remedy).elsewhere());
    }
    if matches!(key, Ok(Ok(None) | Err(AwsError::Denied { .. }))) {
        let found = format!(
            "{} is missing, or access to it is denied",
            name.key_parameter()
        );
        let remedy = "store the backup key in this SSM parameter, so that new hosts can restore the cluster (docs/reference/backups.md#automatic-restore-on-aws)";
        findings.push(Finding::warning("backups", found, remedy).elsewhere());
    }
    Some(findings)
}

async fn check(
    case: &Case,
    client: &Client,
    metadata: &Metadata,
    findings: &mut Vec<Finding>,
) -> Result<()> {
    let instance = metadata.instance_id().await?;
    findings.push(containers(&instance, client.hop_limit(&instance).await?));
    if let Some(group) = client.group(&instance).await? {
        let name = &group.name;
        if group.checks_targets {
            let finding = Finding::warning(
                SUBJECT,
                format!(
                    "the group {name} has the health check type ELB: it terminates hosts that are drained or cannot bind a port"
                ),
                format!(
                    "aws autoscaling update-auto-scaling-group --auto-scaling-group-name {name} --health-check-type EC2"
                ),
            );
            findings.push(Finding {
                terminates_drained: Some(!group.keeps_unhealthy),
                ..finding
            });
        }
        if !client.hooks(&group).await?.iter().any(|hook| hook == HOOK) {
            findings.push(Finding::warning(
                SUBJECT,
                format!("the group {name} has no lifecycle hook {HOOK}: AWS terminates its hosts before they are drained"),
                format!(
                    "aws autoscaling put-lifecycle-hook --auto-scaling-group-name {name} --lifecycle-hook-name {HOOK} \
                     --lifecycle-transition autoscaling:EC2_INSTANCE_TERMINATING --heartbeat-timeout 300 --default-result CONTINUE"
                ),
            ));
        }
    }
    if let Some(name) = case
        .record
        .as_ref()
        .and_then(|record| record.aws_cluster.as_ref())
        && let Some(identity) = Identity::load(&case.layout.certificates())?
        && let Some(record) = client.find_cluster(name).await?
        && record.root()? != ca_digest(&identity.root)
    {
        findings.push(Finding::problem(
            SUBJECT,
            format!(
                "the SSM parameter {} points new hosts to another cluster",
                name.parameter()
            ),
            "leave this cluster and join again; or stop the other cluster and delete the SSM parameter",
        ));
    }
    Ok(())
}

fn containers(instance: &str, hop_limit: Option<u8>) -> Finding {
    let cause = match hop_limit {
        Some(1) => {
            return Finding::ok(
                SUBJECT,
                format!("instance {instance}, with a metadata hop limit of 1"),
            );
        }
        Some(limit) => format!("the metadata hop limit is {limit}"),
        None => "the metadata service needs no token".to_owned(),
    };
    Finding::warning(
        SUBJECT,
        format!(
            "{cause}: containers other than tasks can use the IAM role of this host, and impersonate the host"
        ),
        format!(
            "aws ec2 modify-instance-metadata-options --instance-id {instance} --http-tokens required \
             --http-put-response-hop-limit 1; change the launch template as well"
        ),
    )
}
