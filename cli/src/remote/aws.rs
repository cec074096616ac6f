//! `aws://NAME`: SSH through Systems Manager, with the user's own `aws` program, so that its profiles and logins apply.
//!
//! 1. `aws ssm get-parameter` names the instances of the present managers. Each new connection asks again.
//! 2. EC2 Instance Connect lets an instance accept a new key for 60 s.
//! 3. `aws ssm start-session` carries the bytes of `ssh`. AWS connects it to the named instance, which authenticates the
//!    host. Host keys are therefore not remembered.

use std::io::{self, ErrorKind};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;
use tokio::time::timeout;

use super::host::is_instance;
use super::{Failure, SshHost};
use crate::waiting::Wait;

/// The user of Amazon Linux.
pub(super) const USER: &str = "ec2-user";

/// A profile may ask for a code.
const LOOKUP: Duration = Duration::from_secs(120);

/// `ssh` takes the first value of an option. Its limit for connecting includes both starts of `aws`.
const OPTIONS: [&str; 6] = [
    "ConnectTimeout=45",
    "IdentitiesOnly=yes",
    "StrictHostKeyChecking=accept-new",
    "UserKnownHostsFile=/dev/null",
    "LogLevel=ERROR",
    "ProxyCommand=sh -c 'aws ec2-instance-connect send-ssh-public-key --instance-id %h --instance-os-user %r \
     --ssh-public-key \"$SWARMLET_SSH_KEY\" </dev/null >/dev/null && exec aws ssm start-session --target %h \
     --document-name AWS-StartSSHSession --parameters portNumber=%p'",
];

/// Replaces each cluster by its managers.
///
/// # Errors
/// The first cluster that cannot be found, if no host remains.
pub(crate) async fn managers(hosts: &[SshHost]) -> Result<Vec<SshHost>, (SshHost, Failure)> {
    let (mut found, mut failure) = (Vec::new(), None);
    for host in hosts {
        let Some(cluster) = host.cluster.as_ref().filter(|_| host.name.is_empty()) else {
            found.push(host.clone());
            continue;
        };
        match instances(cluster).await {
            Ok(all) => found.extend(all.into_iter().map(|name| SshHost {
                name,
                ..host.clone()
            })),
            Err(reason) => failure = failure.or(Some((host.clone(), reason))),
        }
    }
    failure.filter(|_| found.is_empty()).map_or(Ok(found), Err)
}

/// Prepares `ssh` for an instance. The directory has the key, and must exist until the login.
pub(super) fn prepare(ssh: &mut Command) -> Result<TempDir, Failure> {
    let mut attempt = || {
        let directory = tempfile::tempdir()?;
        let key = directory.path().join("key");
        let made = Command::new("ssh-keygen")
            .args(["-q", "-t", "ed25519", "-N", "", "-C", "swarmlet", "-f"])
            .arg(&key)
            .output()?;
        if !made.status.success() {
            return Err(io::Error::other(
                String::from_utf8_lossy(&made.stderr).trim().to_owned(),
            ));
        }
        // The user's configuration is for other hosts. `SHELL` runs the proxy, and may refuse logins in CI.
        ssh.args(["-F", "/dev/null", "-i"])
            .arg(&key)
            .args(OPTIONS.iter().flat_map(|option| ["-o", option]));
        ssh.env(
            "SWARMLET_SSH_KEY",
            std::fs::read_to_string(key.with_extension("pub"))?.trim(),
        );
        ssh.env("SHELL", "/bin/sh").envs(environment());
        Ok(directory)
    };
    attempt().map_err(|error| {
        Failure::new(
            format!("cannot create an SSH key with ssh-keygen: {error}"),
            "install an OpenSSH client, and check TMPDIR",
        )
    })
}

/// Explains what `aws` and `ssh` have written. The texts name no instance, so that all managers give one error.
pub(super) fn explain(cluster: &str, said: &str) -> Option<Failure> {
    let has = |texts: &[&str]| texts.iter().any(|text| said.contains(text));
    let actions = [
        ("GetParameter", "ssm"),
        ("SendSSHPublicKey", "ec2-instance-connect"),
        ("StartSession", "ssm"),
        ("AssumeRole", "sts"),
    ];
    let action = actions
        .iter()
        .find(|(name, _)| said.contains(&format!("the {name} operation")));
    let action = action.map(|(name, service)| format!("{service}:{name}"));
    Some(match action {
        _ if has(&["SessionManagerPlugin is not found"]) => Failure::new(
            "the Session Manager plugin of the AWS CLI is missing",
            "install session-manager-plugin (https://docs.aws.amazon.com/console/systems-manager/session-manager-plugin-not-found)",
        ),
        _ if has(&["aws: not found", "aws: command not found"]) => not_installed(),
        _ if has(&[
            "ExpiredToken",
            "has expired",
            "SSO Token",
            "token from sso",
            "UnrecognizedClient",
            "InvalidClientTokenId",
        ]) =>
        {
            Failure::new(
                "your login to AWS has expired or is invalid",
                "run `aws sso login`, or renew the credentials of your profile",
            )
        }
        _ if has(&["Unable to locate credentials"]) => Failure::new(
            "you are not logged in to AWS",
            "set AWS_PROFILE, or run `aws configure`",
        ),
        _ if has(&["must specify a region"]) => Failure::new(
            "the AWS region is not set",
            "set AWS_REGION, or run `aws configure`",
        ),
        _ if has(&["ParameterNotFound"]) => Failure::new(
            format!("this account and region have no SSM parameter /swarmlet/{cluster}"),
            "check the cluster name, AWS_PROFILE and AWS_REGION; a new cluster needs a few minutes",
        ),
        _ if has(&[
            "TargetNotConnected",
            "EC2InstanceNotFound",
            "EC2InstanceStateInvalid",
        ]) =>
        {
            Failure::new(
                "the instance is not connected to Systems Manager",
                "check that the instance is running, and that `aws ssm describe-instance-information` lists it",
            )
        }
        _ if has(&["Permission denied ("]) => Failure::new(
            "the host rejects the SSH key of EC2 Instance Connect",
            format!(
                "install the package ec2-instance-connect on the host, or specify the login user, as in \
                 aws://ubuntu@{cluster}"
            ),
        ),
        Some(action) if has(&["Throttling", "TooManyRequests"]) => {
            Failure::new(format!("AWS throttles {action}"), "try again in a minute")
        }
        Some(action) if has(&["AccessDenied"]) && action != "sts:AssumeRole" => Failure::new(
            format!("you do not have the permission {action}"),
            format!(
                "attach the policy swarmlet-{cluster}-admin to your role; it allows only this cluster and the user {USER}"
            ),
        ),
        // `ssh` adds lines about the closed connection.
        _ if has(&[
            "kex_exchange_identification",
            "Connection closed by UNKNOWN",
        ]) =>
        {
            let is_of_aws =
                |line: &&str| !line.trim().is_empty() && !line.contains("Connection closed");
            other(&format!(
                "the tunnel has failed: {}",
                said.lines().rfind(is_of_aws)?
            ))
        }
        _ => return None,
    })
}

async fn instances(cluster: &str) -> Result<Vec<String>, Failure> {
    let parameter = format!("/swarmlet/{cluster}");
    let mut command = tokio::process::Command::new("aws");
    command.args([
        "ssm",
        "get-parameter",
        "--name",
        &parameter,
        "--query",
        "Parameter.Value",
        "--output",
        "text",
    ]);
    command
        .envs(environment())
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let _wait = Wait::at_most(LOOKUP, "`aws ssm get-parameter`");
    let output = match timeout(LOOKUP, command.output()).await {
        Ok(Ok(output)) => output,
        Ok(Err(error)) if error.kind() == ErrorKind::NotFound => return Err(not_installed()),
        Ok(Err(error)) => return Err(other(&format!("cannot run aws: {error}"))),
        Err(_) => return Err(other("the AWS CLI is not responding")),
    };
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        return Err(explain(cluster, &said)
            .unwrap_or_else(|| other(said.trim().lines().last().unwrap_or("aws has failed"))));
    }
    let record: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let named = record["managers"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|it| it["instance"].as_str());
    // Hosts write the parameter, and the names become part of a shell command on this computer.
    let instances: Vec<String> = named
        .filter(|it| is_instance(it))
        .map(str::to_owned)
        .collect();
    match instances.is_empty() {
        true => Err(Failure::new(
            format!("the SSM parameter {parameter} lists no instance"),
            "use the cluster name that was passed to `swarmlet join --aws`",
        )),
        false => Ok(instances),
    }
}

/// Version 1 of `aws` does not read `AWS_REGION`.
fn environment() -> impl Iterator<Item = (&'static str, String)> {
    let region = std::env::var("AWS_REGION").ok().filter(|it| !it.is_empty());
    let quiet = [
        ("AWS_PAGER", String::new()),
        ("AWS_CLI_AUTO_PROMPT", "off".to_owned()),
    ];
    quiet
        .into_iter()
        .chain(region.map(|it| ("AWS_DEFAULT_REGION", it)))
}

fn not_installed() -> Failure {
    Failure::new(
        "the AWS CLI is not installed",
        "install the AWS CLI and its Session Manager plugin",
    )
}

fn other(line: &str) -> Failure {
    Failure::new(
        line.trim().trim_end_matches('.'),
        "check your access with `aws sts get-caller-identity`",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_error_of_aws_names_what_is_needed() {
        let failed = |code, call| {
            format!(
                "\nAn error occurred ({code}) when calling the {call} operation: no\nConnection closed by UNKNOWN"
            )
        };
        for (said, expected) in [
            (
                failed("AccessDeniedException", "StartSession"),
                "permission ssm:StartSession",
            ),
            (
                failed("AccessDeniedException", "SendSSHPublicKey"),
                "swarmlet-prod-admin",
            ),
            (
                failed("AccessDenied", "AssumeRole"),
                "AssumeRole operation: no: check",
            ),
            (
                failed("ThrottlingException", "GetParameter"),
                "throttles ssm:GetParameter",
            ),
            (
                failed("ExpiredTokenException", "GetParameter"),
                "aws sso login",
            ),
            (
                "Error when retrieving token from sso: Token has expired and refresh failed"
                    .to_owned(),
                "aws sso login",
            ),
            (
                "SessionManagerPlugin is not found. Please refer to".to_owned(),
                "install session-manager-plugin",
            ),
        ] {
            let found = explain("prod", &said).unwrap().to_string();
            assert!(found.contains(expected), "{found}");
        }
        assert_eq!(explain("prod", "swarmlet is not installed"), None);
    }

    #[test]
    fn an_address_has_nothing_that_a_shell_would_read() {
        for text in [
            "aws://prod",
            "aws://ubuntu@a.b",
            "aws://prod/i-0123456789abcdef0",
        ] {
            assert_eq!(text.parse::<SshHost>().unwrap().url(), text);
        }
        for text in [
            "aws://",
            "aws://a b",
            "aws://prod:22",
            "aws://$(id)@prod",
            "aws://-o@prod",
            "aws://prod/i-1;id",
            "aws://prod/backup-key",
        ] {
            assert!(text.parse::<SshHost>().is_err(), "{text}");
        }
    }
}
