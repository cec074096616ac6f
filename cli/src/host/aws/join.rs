//! `join --aws NAME`: joins the cluster that an SSM parameter describes, or creates it.
//!
//! The command runs unattended, often before a new role or route is in effect. It therefore tries again after any error.
//!
//! The SSM parameter `/swarmlet/NAME` contains the digest of the root certificate, and the list of managers. The
//! command repeats these steps:
//!
//! 1. If there is no parameter, the host makes an empty cluster and tries to create the parameter. SSM lets one host
//!    succeed. The others discard their clusters. No host holds a lock, so a host that dies leaves none behind.
//! 2. Otherwise the host connects to a manager with this root. It signs an STS request `GetCallerIdentity` that covers
//!    the cluster's name, its root and the host's certificate request, and sends only the signature.
//! 3. The leader builds the same request from its own values, and sends it to STS (`manager/src/ca/iam.rs`). The answer
//!    names account, role and instance. EC2 must confirm that the call came from an address of this instance, and names
//!    its zone.
//!
//! # Invariants
//!
//! - A caller chooses neither the address nor the content of the request to STS.
//! - `apply` accepts one node for each instance. An instance can join again only if its node is down and not a manager.
//! - The leader rewrites the parameter when managers change, unless it has another root or a later incarnation.
//! - While the parameter exists, no host starts another cluster.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | all managers were terminated | with --restore-from, see `recover.rs`; otherwise joining hosts say how to restore a backup or to start anew, and keep trying |
//! | the parameter is deleted | the leader creates it again within a minute |
//! | a host was off while all managers were replaced | it reads their addresses from the parameter |
//! | a clock is wrong | requests are signed with the time from the answers of AWS |

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use swarmlet_aws::{
    AwsError, Client as Aws, ClusterName, ClusterRecord, Metadata, RecordedManager,
};
use swarmlet_core::model::{Availability, AwsTrust, ClusterSpec, NoticeKind};
use swarmlet_primitives::Backoff;
use swarmlet_proto::token::{JoinToken, ca_digest};
use swarmlet_proto::v1;
use tokio::time::{Instant, sleep};

use super::recover::{self, Recovery};
use crate::args::host::JoinArgs;
use crate::client::{Client, call_within};
use crate::host::membership::{JOIN_DEADLINE, request_leave};
use crate::host::start;
use crate::output::print;
use crate::values::shown_duration;
use crate::waiting::Wait;

/// The first and the longest pause. Managers block a host after ten refusals in a minute.
const PAUSE: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(8));

/// A group with this hook counts an instance only once it has joined. Otherwise, a refresh with broken user data would
/// replace all managers by empty hosts.
const LAUNCH_HOOK: &str = "swarmlet-join";

/// The group may not wait for the hook yet, or AWS may throttle the call.
const HOOK_ATTEMPTS: u32 = 8;

/// KMS needs up to five minutes until a policy that names a new alias is in effect.
const BACKUP_SETUP_TIMEOUT: Duration = Duration::from_secs(600);

struct Joiner<'a> {
    name: &'a ClusterName,
    args: &'a JoinArgs,
    socket: &'a Path,
    aws: &'a Aws,
    metadata: &'a Metadata,
    spec: ClusterSpec,
    /// The empty cluster that this host has made. It counts only once it is in the parameter.
    offered: Option<ClusterRecord>,
    /// Whether the daemon was asked for a cluster. Its answer may have been lost.
    has_asked: bool,
}

pub(in crate::host) async fn run(name: &ClusterName, args: &JoinArgs, socket: &Path) -> Result<()> {
    let (aws, metadata) = Aws::of_instance()
        .context("--aws needs an EC2 instance: on other hosts, join with --token")?;
    let spec = ClusterSpec {
        managers: args.managers,
        address_pool: args.default_addr_pool,
        ..ClusterSpec::default()
    };
    spec.validate()?;
    recover::check_bucket("--restore-from", args.restore_from.as_ref())?;
    recover::check_bucket("--backup-to", args.backup_to.as_ref())?;
    let (client, _) = start::ensure(socket, &args.daemon).await?;
    let info = client.info().await?;
    if info.state == "inactive" {
        // Further attempts would not help, and a restore would keep other hosts waiting.
        let layout = swarmlet_daemon::Layout::new(info.data_dir.into());
        let settings = args.daemon.clone().settings()?;
        swarmlet_daemon::earlier_node::Search::new(&layout, &settings)?
            .refuse()
            .await?;
    } else if !manages(&client, aws, name).await.is_ok_and(|does| does) {
        // A host that was restored from a backup continues, because it still has to complete its launch hook.
        bail!(swarmlet_daemon::ACTIVE);
    }
    let mut joiner = Joiner {
        name,
        args,
        socket,
        aws,
        metadata,
        spec,
        offered: None,
        has_asked: false,
    };
    let _wait = Wait::at_most(args.wait_timeout, format!("the cluster {name}"));
    let (begun, mut pause, mut told) = (Instant::now(), PAUSE.first, String::new());
    loop {
        let reason = match joiner.attempt().await {
            Ok(verb) => {
                print(&format!("This node {verb} the cluster {name}.\n"))?;
                if let Err(error) = joiner.confirm().await {
                    eprintln!("WARNING: cannot complete the lifecycle hook {LAUNCH_HOOK}: {error}");
                }
                if joiner.offered.is_some() {
                    joiner.begin_backups().await?;
                }
                return Ok(());
            }
            Err(error) => format!("{error:#}"),
        };
        if begun.elapsed() + pause > args.wait_timeout {
            let rest = joiner.offered.map_or("", |_| "; if the cluster that this host created still has no services and no other nodes, discard it with `swarmlet leave --force`");
            bail!(
                "cannot join the cluster {name} within {}: {reason}{rest}",
                shown_duration(args.wait_timeout)
            );
        }
        if reason != told {
            eprintln!("Waiting for the cluster {name}: {reason}");
            told = reason;
        }
        sleep(pause).await;
        pause = PAUSE.after(pause);
    }
}

/// Repeats an attempt to set up backups. Returns the last error.
async fn insist(limit: Duration, attempt: impl AsyncFn() -> Result<()>) -> Result<()> {
    let (wait, end) = (Wait::at_most(limit, "backups"), Instant::now() + limit);
    loop {
        match attempt().await {
            Err(error) if Instant::now() < end => wait.is_for(format!("backups: {error:#}")),
            result => return result,
        }
        sleep(PAUSE.longest).await;
    }
}

/// Whether the node is a manager of the named cluster.
async fn manages(client: &Client, aws: &Aws, name: &ClusterName) -> Result<bool> {
    let own = call_within(
        JOIN_DEADLINE,
        client
            .control()
            .inspect_cluster(v1::InspectClusterRequest {}),
    )
    .await?;
    let root = aws
        .find_cluster(name)
        .await?
        .map(|record| record.root())
        .transpose()?;
    Ok(root == Some(ca_digest(&own.root)))
}

impl Joiner<'_> {
    /// Returns what the host did.
    async fn attempt(&mut self) -> Result<&'static str> {
        if self.has_asked && self.offered.is_none() {
            self.discard().await?;
        }
        let record = match self.aws.find_cluster(self.name).await? {
            Some(record) => record,
            None => self.offer().await?,
        };
        match &self.offered {
            Some(own) if own.is_same_cluster(&record) => return Ok("created"),
            Some(_) => self.discard().await?,
            None => {}
        }
        let client = self.daemon().await?;
        // The answer to an earlier attempt may have been lost.
        if client.info().await?.state == "active" {
            return Ok("joined");
        }
        if let Some(from) = &self.args.restore_from
            // If EC2 does not answer, the managers may.
            && self.aws.has_lost_all(self.name, &record).await.is_ok_and(|has| has)
        {
            let recovery = Recovery {
                name: self.name,
                from,
                aws: self.aws,
                metadata: self.metadata,
                client: &client,
            };
            let restored = recovery.run(&record, self.first_node().await?).await;
            restored.context("all its managers were terminated")?;
            return Ok("restored");
        }
        let request = v1::LocalJoinRequest {
            aws_cluster: Some(self.name.to_string()),
            root_digest: record.root()?.to_vec(),
            token: String::new(),
            remotes: record
                .managers
                .iter()
                .map(|manager| manager.address.to_string())
                .collect(),
            advertise_addr: self.args.advertise_addr.clone().unwrap_or_default(),
            availability: Availability::from(self.args.availability).to_string(),
        };
        match call_within(JOIN_DEADLINE, client.local().join(request)).await {
            Ok(_) => Ok("joined"),
            Err(error) => Err(self.lost(&record).await.unwrap_or_else(|| error.into())),
        }
    }

    /// Stores the key of a new cluster, and then schedules its backups. A new policy may need a moment.
    async fn begin_backups(&self) -> Result<()> {
        if self.args.backup_to.is_none() && self.args.restore_from.is_none() {
            return Ok(());
        }
        let client = self.daemon().await?;
        let attempt = async || {
            recover::store_key(self.name, self.aws, &client).await?;
            if let Some(to) = &self.args.backup_to {
                let request = v1::ConfigureBackupsRequest {
                    destination: Some(to.to_string()),
                    ..Default::default()
                };
                let mut schedules = client.backup_schedules();
                call_within(JOIN_DEADLINE, schedules.configure_backups(request)).await?;
                print(&format!("The cluster is backed up to {to} every day.\n"))?;
            }
            Ok(())
        };
        let result = insist(BACKUP_SETUP_TIMEOUT.min(self.args.wait_timeout), attempt).await;
        let Some(to) = &self.args.backup_to else {
            return result;
        };
        result.with_context(|| format!("there are no backups yet (fix the cause, then run `swarmlet cluster update --backup-to {to}`)"))
    }

    /// Completes the launch hook, if the instance's group has one.
    async fn confirm(&self) -> Result<()> {
        let attempt = async || {
            let instance = self.metadata.instance_id().await?;
            match self.aws.group(&instance).await? {
                Some(group)
                    if self
                        .aws
                        .hooks(&group)
                        .await?
                        .iter()
                        .any(|hook| hook == LAUNCH_HOOK) =>
                {
                    self.aws.complete_hook(&group, LAUNCH_HOOK, &instance).await
                }
                _ => Ok(true),
            }
        };
        let _wait = Wait::at_most(
            PAUSE.longest * HOOK_ATTEMPTS,
            format!("the lifecycle hook {LAUNCH_HOOK}"),
        );
        for _ in 1..HOOK_ATTEMPTS {
            match attempt().await {
                Ok(true) => return Ok(()),
                Err(error) if !error.is_transient() => return Err(error.into()),
                _ => sleep(PAUSE.longest).await,
            }
        }
        attempt()
            .await?
            .then_some(())
            .context("the Auto Scaling group is not waiting for this hook")
    }

    /// Offers an empty cluster, and returns the one that has won.
    async fn offer(&mut self) -> Result<ClusterRecord> {
        let own = match self.offered.clone() {
            Some(own) => own,
            None => {
                self.has_asked = true;
                self.init().await?
            }
        };
        let claimed = self
            .aws
            .claim_cluster(self.name, self.offered.insert(own))
            .await;
        if let Err(AwsError::Denied { .. }) = claimed {
            // A host with the role of workers waits for another one.
            self.discard().await?;
        }
        claimed?;
        self.aws
            .find_cluster(self.name)
            .await?
            .context("SSM does not show the new parameter yet")
    }

    async fn init(&self) -> Result<ClusterRecord> {
        let notice = self.metadata.notice(self.aws.now()).await?;
        if let Some(notice) = notice.filter(|notice| notice.kind >= NoticeKind::Stop) {
            bail!("the cluster does not exist, and this host must not create it: {notice}");
        }
        let own = self.aws.identity().await?;
        let trust = AwsTrust {
            name: self.name.to_string(),
            account: own.account,
            manager_roles: vec![own.role],
            worker_roles: Vec::new(),
        };
        let spec = ClusterSpec {
            aws: Some(trust),
            ..self.spec.clone()
        };
        let request = v1::InitRequest {
            spec: Some((&spec).into()),
            ..self.first_node().await?
        };
        let answer = call_within(JOIN_DEADLINE, self.daemon().await?.local().init(request)).await?;
        let manager = RecordedManager {
            address: answer.address.parse()?,
            instance: Some(own.instance),
        };
        Ok(ClusterRecord::first(
            answer.worker_token.parse::<JoinToken>()?.ca_digest,
            manager,
        ))
    }

    /// The address and the availability of this host as the first manager.
    async fn first_node(&self) -> Result<v1::InitRequest> {
        let given = self.args.advertise_addr.clone();
        Ok(v1::InitRequest {
            advertise_addr: given.or(self.metadata.address().await?).unwrap_or_default(),
            availability: Availability::from(self.args.availability).to_string(),
            ..Default::default()
        })
    }

    async fn discard(&mut self) -> Result<()> {
        let client = self.daemon().await?;
        if client.info().await?.state != "inactive" {
            request_leave(v1::LeaveRequest { force: true }, &client, self.socket).await?;
        }
        (self.offered, self.has_asked) = (None, false);
        Ok(())
    }

    /// Without systemd, a daemon ends when it has no node.
    async fn daemon(&self) -> Result<Client> {
        match Client::connect(self.socket).await {
            Ok(client) => Ok(client),
            Err(_) => Ok(start::ensure(self.socket, &self.args.daemon).await?.0),
        }
    }

    /// What to do if EC2 confirms that the cluster has lost its quorum permanently.
    async fn lost(&self, record: &ClusterRecord) -> Option<anyhow::Error> {
        let (all, mut terminated) = (record.managers.len(), 0);
        for instance in record.instances() {
            terminated += usize::from(self.aws.is_terminated(instance).await.ok()?);
        }
        if terminated == all {
            return Some(anyhow!(
                "all its managers were terminated: to restore the services on one host, run `swarmlet cluster \
                 restore`; only if no host has restored them, to start with an empty cluster, run `aws ssm delete-parameter --name {}`",
                self.name.parameter()
            ));
        }
        (terminated * 2 >= all).then(|| anyhow!("{terminated} of its {all} managers were terminated: on the remaining manager with the highest AppliedIndex, run `swarmlet init \
             --force-new-cluster`"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn backups_begin_if_a_policy_takes_effect_within_ten_minutes() {
        for (minutes, succeeds) in [(9, true), (11, false)] {
            let allowed = Instant::now() + Duration::from_secs(60 * minutes);
            let attempt = async || (Instant::now() > allowed).then_some(()).context("denied");
            assert_eq!(
                insist(BACKUP_SETUP_TIMEOUT, attempt).await.is_ok(),
                succeeds
            );
        }
    }
}
