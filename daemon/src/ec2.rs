//! Watches for the notices of an EC2 instance, and takes the host out of service in time.
//!
//! Three loops run concurrently, so that calls to AWS and calls to the managers cannot delay each other. The loops
//! outlive changes of the node's role.

use std::future::pending;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use swarmlet_agent::{Alarm, Duty};
use swarmlet_aws::{Client, Departure, Metadata};
use swarmlet_core::model::{Notice, NoticeKind, Role};
use swarmlet_proto::transport::channel;
use swarmlet_proto::v1;
use swarmlet_proto::v1::notices_client::NoticesClient;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::layout::Layout;
use crate::view::{Active, Phase, Views};

/// A spot notice leaves two minutes, and the metadata service is local.
const POLL: Duration = Duration::from_secs(2);

/// Pause between calls of the APIs, whose limits apply to the whole account.
const API_POLL: Duration = Duration::from_secs(5);

/// Pause between two extensions of the termination hook. Its shortest timeout is 30 s.
const HEARTBEAT: Duration = Duration::from_secs(15);

/// How often a node without managers reads the cluster's parameter.
const SEARCH: Duration = Duration::from_secs(10);

/// Limit for the leader's answer; longer than an election.
const DEADLINE: Duration = Duration::from_secs(5);

struct Instance<'a> {
    client: &'a Client,
    metadata: &'a Metadata,
    views: &'a Views,
    /// Set once the instance is certain to be terminated.
    termination: watch::Sender<Option<Notice>>,
    /// Whether the cluster no longer needs the node.
    vacant: watch::Sender<bool>,
    /// Changes each time that the leader says that a volume of the node is being copied.
    copying: watch::Sender<()>,
}

/// Never ends. Does nothing outside EC2.
pub(crate) async fn run(views: &Views, layout: &Layout) {
    if let Some((client, metadata)) = Client::of_instance() {
        let instance = Instance {
            client,
            metadata,
            views,
            termination: watch::Sender::default(),
            vacant: watch::Sender::default(),
            copying: watch::Sender::default(),
        };
        tokio::join!(
            instance.announce(),
            instance.depart(layout),
            instance.search(layout)
        );
    }
    pending().await
}

impl Instance<'_> {
    /// Repeats a notice to the leader for as long as it lasts, and says once that there is none.
    async fn announce(&self) {
        let alarm = Alarm::new(Duty::Notices);
        let (mut last, mut all_clear_for) = (None, None);
        loop {
            let round = async {
                let notice = self.notice().await?;
                if notice != last {
                    tracing::warn!(
                        notice = notice.as_ref().map(ToString::to_string),
                        "the notice of this host has changed"
                    );
                    (last, all_clear_for) = (notice.clone(), None);
                }
                let phase = self.views.now();
                let Some(active) = phase.active() else {
                    self.vacant.send_replace(matches!(phase, Phase::Inactive));
                    return Ok(());
                };
                let node = Some((active.node.clone(), active.role));
                if all_clear_for != node {
                    self.vacant.send_replace(
                        self.tell(active, notice.as_ref()).await? && notice.is_some(),
                    );
                    all_clear_for = node.filter(|_| notice.is_none());
                }
                anyhow::Ok(())
            };
            alarm.note(round.await);
            sleep(POLL).await;
        }
    }

    async fn notice(&self) -> Result<Option<Notice>> {
        let notice = self.metadata.notice(self.client.now()).await?;
        let is_final = notice
            .as_ref()
            .is_some_and(|notice| notice.kind == NoticeKind::Termination);
        if is_final && self.termination.borrow().is_none() {
            // Before the leader drains the node.
            self.views.hide_drain();
            self.vacant.send_replace(false);
            self.termination.send_replace(notice.clone());
        }
        Ok(notice)
    }

    /// Returns whether the node is vacant.
    async fn tell(&self, active: &Active, notice: Option<&Notice>) -> Result<bool> {
        let request = v1::AnnounceRequest {
            notice: notice.map(Into::into),
            instance: self.metadata.instance_id().await?,
            zone: self.metadata.zone().await?,
        };
        let manager = active
            .agent
            .connected()
            .borrow()
            .manager
            .context("the node has no session with a manager")?;
        let mut client = NoticesClient::new(channel(manager, &active.identities, Role::Manager));
        let answer = timeout(DEADLINE, client.announce(request))
            .await
            .context("the manager does not respond")?;
        let answer = answer.map_err(|status| anyhow!("{}", status.message()))?;
        if answer.get_ref().copying {
            self.copying.send_replace(());
        }
        Ok(answer.get_ref().vacant)
    }

    /// Waits for the termination, leaves the load balancers, and completes the lifecycle action.
    async fn depart(&self, layout: &Layout) -> Option<()> {
        let notice = self
            .termination
            .subscribe()
            .wait_for(Option::is_some)
            .await
            .ok()?
            .clone()?;
        let alarm = Alarm::new(Duty::Depart);
        // A host that has joined with a token may be behind balancers of which its group knows nothing.
        let is_managed = alarm
            .note(layout.load())
            .flatten()
            .is_some_and(|record| record.aws_cluster.is_some());
        let departure = loop {
            let begin = async {
                let instance = self.metadata.instance_id().await?;
                anyhow::Ok(Departure::begin(self.client, &instance, &notice, Instant::now()).await?)
            };
            let begun = alarm.note(begin.await);
            let is_deregistered = match &begun {
                Some(departure) => departure.as_ref().is_some_and(Departure::has_deregistered),
                None => is_managed && Departure::is_by_group(&notice),
            };
            match is_deregistered {
                true => self.views.hide_drain(),
                false => self.views.show_drain(),
            }
            match begun {
                Some(departure) => break departure?,
                None => sleep(API_POLL).await,
            }
        };
        tokio::select! {
            completed = self.complete(&departure, &alarm) => completed,
            ended = self.extend(&departure) => ended,
        }
    }

    /// Keeps the group waiting while volumes move. A host that loses the leader stops doing so.
    async fn extend(&self, departure: &Departure) -> Option<()> {
        let mut copying = self.copying.subscribe();
        loop {
            copying.changed().await.ok()?;
            if let Err(error) = departure.extend(self.client).await {
                tracing::error!(%error, "cannot extend the termination hook: the host may stop before its volumes have moved");
            }
            sleep(HEARTBEAT).await;
        }
    }

    async fn complete(&self, departure: &Departure, alarm: &Alarm) -> Option<()> {
        loop {
            self.vacant
                .subscribe()
                .wait_for(|vacant| *vacant)
                .await
                .ok()?;
            let completed = departure.complete(self.client, Instant::now()).await;
            if alarm.note(completed.map_err(anyhow::Error::from)) == Some(true) {
                tracing::info!("this host is drained, and has completed its lifecycle action");
                return Some(());
            }
            sleep(API_POLL).await;
        }
    }

    /// Finds the managers of a node that was off while all of them were replaced. Its own root still authenticates them.
    async fn search(&self, layout: &Layout) {
        let alarm = Alarm::new(Duty::FindManagers);
        loop {
            sleep(SEARCH).await;
            let phase = self.views.now();
            let Some(active) = phase
                .active()
                .filter(|active| active.agent.connected().borrow().manager.is_none())
            else {
                alarm.clear();
                continue;
            };
            let round = async {
                if let Some(name) = layout.load()?.and_then(|record| record.aws_cluster)
                    && let Some(record) = self.client.find_cluster(&name).await?
                {
                    active.agent.suggest(
                        record
                            .managers
                            .iter()
                            .map(|manager| manager.address)
                            .collect(),
                    );
                }
                anyhow::Ok(())
            };
            alarm.note(round.await);
        }
    }
}
