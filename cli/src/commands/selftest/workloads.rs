//! Checks an update and a crash under load, and the move of a volume.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use swarmlet_core::model::{Node, Task};
use swarmlet_proto::bulk::{self, Link};
use swarmlet_proto::v1;
use tokio::time::{sleep, timeout};

use super::probe::{self, Probe};
use super::protocol::{Measurement, Outcome, PORT, Server, Step, VOLUME_PATH};
use super::report::{Advice, Check, Subject};
use super::site::Site;
use super::stack::{OTHER_NETWORK, Stack};
use crate::client::call;
use crate::commands::volume_data::{Ended, follow};

/// The replicated service.
pub(super) const WEB: &str = "web";
const STORE: &str = "store";

/// How many hosts send requests.
const LOAD_HOSTS: usize = 4;

/// A client has one request open when a task dies. Until the engine has noticed the death, its proxy may accept and
/// close a few more.
const CRASH_TOLERANCE: u64 = 5;

/// The load goes on for this long after a change, so that it meets the final table of every balancer.
const AFTERMATH: Duration = Duration::from_secs(1);

/// A service with a task on each tested host, behind a published port.
pub(super) struct Web<'a> {
    pub(super) stack: &'a Stack<'a>,
    pub(super) tested: &'a [Site],
    pub(super) port: u16,
    pub(super) placement: &'a Value,
}

impl Web<'_> {
    pub(super) async fn start(&self) -> Result<Vec<Task>> {
        self.stack.start(WEB, self.keys(1)).await
    }

    fn keys(&self, version: u8) -> Value {
        let replicas = self.tested.len().max(3);
        json!({
            "networks": [OTHER_NETWORK], "ports": [format!("{}:{PORT}", self.port)], "restart": "always",
            "labels": {"version": version.to_string()},
            "deploy": {
                "replicas": replicas, "placement": self.placement,
                "update_config": {"order": "start-first", "parallelism": replicas.div_ceil(2), "monitor": "1s"},
            },
        })
    }

    fn server(&self) -> Server {
        Server {
            address: None,
            port: self.port,
            task: None,
        }
    }

    pub(super) async fn check_update(&self) -> Vec<Check> {
        let update = async { self.stack.update(WEB, self.keys(2)).await.map(drop) };
        self.under_load(
            Subject::Update,
            0,
            "no request fails during a rolling update",
            update,
        )
        .await
    }

    pub(super) async fn check_crash(&self) -> Vec<Check> {
        let crash = async {
            let outcome = probe::one(
                self.stack,
                &self.tested[0].client,
                Step::Crash(self.server()),
            )
            .await?;
            let Ok(Measurement::Task(victim)) = outcome else {
                bail!("no task responds")
            };
            self.stack
                .running(WEB, |task| task.id.as_str() != victim)
                .await
                .map(drop)
        };
        let passed = "a killed task is replaced, and only requests at that moment fail";
        self.under_load(Subject::Crash, CRASH_TOLERANCE, passed, crash)
            .await
    }

    async fn under_load(
        &self,
        subject: Subject,
        tolerance: u64,
        passed: &str,
        change: impl Future<Output = Result<()>>,
    ) -> Vec<Check> {
        let sites = &self.tested[..self.tested.len().min(LOAD_HOSTS)];
        let (stack, ready, load) = (
            self.stack,
            &Step::Stream(self.server()),
            &[Step::Load(self.server(), self.stack.timeout * 5)],
        );
        let work = async {
            // The first of these waits until the host's balancer has the port.
            let probes = try_join_all(sites.iter().map(|site| async move {
                drop(probe::one(stack, &site.client, ready.clone()).await?);
                Probe::start(stack, &site.client, load).await
            }));
            let probes = probes.await?;
            change.await?;
            sleep(AFTERMATH).await;
            try_join_all(probes.into_iter().map(|probe| probe.finish(Duration::ZERO))).await
        };
        match work.await {
            Ok(outcomes) => {
                let results = sites.iter().zip(outcomes.concat());
                results
                    .map(|(site, outcome)| {
                        judge_load(subject, &site.node, &outcome, tolerance, passed)
                    })
                    .collect()
            }
            Err(error) => vec![subject.failed(&[], format!("{error:#}"), Advice::unexplained())],
        }
    }
}

pub(super) fn judge_load(
    subject: Subject,
    node: &Node,
    outcome: &Outcome,
    tolerance: u64,
    passed: &str,
) -> Check {
    let found = match outcome {
        Ok(Measurement::Requests {
            answered, failed, ..
        }) if *answered > 0 && *failed <= tolerance => {
            return subject.passed(&[node], passed);
        }
        Ok(Measurement::Requests {
            answered,
            failed,
            first_fault: Some(fault),
        }) => {
            format!(
                "{failed} of {} requests through this host have failed: {}",
                answered + failed,
                fault.text
            )
        }
        Ok(_) => "no request was sent".to_owned(),
        Err(fault) => fault.text.clone(),
    };
    let mut advice = Advice::unexplained();
    advice
        .cause
        .insert_str(0, "a --lb-max-rate-per-source below 50, ");
    subject.failed(&[node], found, advice)
}

/// Writes to a volume, moves it to another host, and reads it there.
pub(super) async fn check_volume(stack: &Stack<'_>, tested: &[Site], placement: &Value) -> Check {
    if tested.len() < 2 {
        return Subject::Volume.skipped(&[], "a move needs two hosts", "");
    }
    let mut ends = Vec::new();
    match move_volume(stack, tested, placement, &mut ends).await {
        Ok(()) => Subject::Volume.passed(&ends, "a volume moves to another host with its data"),
        Err(error) => {
            let advice = Advice::new(
                "a host cannot write to Docker's volumes, or its connection to this manager has failed",
                "fix the other failures; then run `swarmlet doctor` on these hosts, and check their free disk space",
            );
            Subject::Volume.failed(&ends, format!("{error:#}"), advice)
        }
    }
}

async fn move_volume<'a>(
    stack: &Stack<'_>,
    tested: &'a [Site],
    placement: &Value,
    ends: &mut Vec<&'a Node>,
) -> Result<()> {
    let keys = json!({
        "networks": [OTHER_NETWORK], "restart": "always",
        "volumes": [{"type": "volume", "source": "data", "target": VOLUME_PATH, "x-backup": false}],
        "deploy": {"placement": placement},
    });
    let writer = stack
        .start(STORE, keys)
        .await?
        .pop()
        .context("the service has no task")?;
    let nodes = tested.iter().map(|site| &site.node);
    let (source, others): (Vec<&Node>, Vec<&Node>) =
        nodes.partition(|node| writer.node.as_ref() == Some(&node.id));
    let target = others[0];
    ends.extend(source.into_iter().chain([target]));
    let written = file_digest(stack, &writer, Step::WriteVolume)
        .await
        .context("cannot write to a volume")?;
    let request = v1::MoveVolumeRequest {
        name: stack.full_name("data"),
        node: target.id.to_string(),
        replace: false,
        max_stop_ms: u64::try_from(stack.timeout.as_millis())?,
        max_wait_ms: None,
        is_answered: false,
    };
    let moving = async {
        let (output, frames) = bulk::outlet();
        output.send(&request).await?;
        let mut link = Link::new(
            output,
            call(stack.client.volume_data().relocate(frames)).await?,
        );
        follow(&mut link.input, &link.output, None, true).await
    };
    let ended = timeout(stack.timeout, moving)
        .await
        .context("the move takes too long")?;
    ensure!(
        matches!(ended.context("cannot move a volume")?, Ended::Done(_)),
        "the target host already has the volume"
    );
    let readers = stack.running(STORE, |task| task.id != writer.id).await?;
    let reader = readers
        .iter()
        .find(|task| task.node.as_ref() == Some(&target.id))
        .context("the task has not followed its volume")?;
    let read = file_digest(stack, reader, Step::ReadVolume)
        .await
        .context("cannot read the moved volume")?;
    ensure!(read == written, "the moved volume has the wrong contents");
    Ok(())
}

async fn file_digest(stack: &Stack<'_>, task: &Task, step: Step) -> Result<Measurement> {
    probe::one(stack, task, step)
        .await?
        .map_err(|fault| anyhow::anyhow!(fault.text))
}
