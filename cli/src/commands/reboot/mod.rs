//! `reboot`: drains and reboots one host after the other, with `ssh`.
//!
//! [`swarmlet_core::reboot`] decides every step, and has the invariants and the table of failures.

mod connection;
mod host;
mod plan;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use futures_util::future::join_all;
use ring::rand::{SystemRandom, generate};
use swarmlet_core::model::{Node, NodeId, NodeSpec};
use swarmlet_core::reboot::{Obstacle, Phase, RebootError, RebootOptions, Run, Step, Turn};
use swarmlet_proto::v1;
use tokio::time::{Instant, sleep};

use super::up::{distinct, report};
use super::{now, rebalance};
use crate::args::{RebootArgs, WaitFlags};
use crate::client::{Client, call};
use crate::output::{counted, print};
use crate::remote::{Failure, SshHost, Target, managers};
use crate::terminal::confirmed;
use crate::values::shown_duration;
use crate::waiting::Wait;
use connection::Connection;
use host::InspectedHost;

/// Each look reads all tasks of the cluster.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Firewalls block clients that connect more often: `ufw limit` allows five logins in 30 s.
const LOGIN_INTERVAL: Duration = Duration::from_secs(7);

const STOPPED: &str = "Stopped. A drained host stays drained until you repeat this command, which reboots no host twice.";

type Hosts = BTreeMap<NodeId, InspectedHost>;

/// `swarmlet reboot`.
///
/// # Errors
/// An error for the user.
pub(crate) async fn run(args: &RebootArgs, target: &Target) -> Result<ExitCode> {
    let named = if args.hosts.is_empty() {
        target.chosen_hosts()?
    } else {
        host::resolve(&args.hosts, target).await?
    };
    ensure!(
        !named.is_empty(),
        "no hosts were specified, and none are saved: list the hosts to reboot, as for ssh"
    );
    let named = managers(&named)
        .await
        .map_err(|(host, failure)| anyhow!("cannot find the managers of {host}: {failure}"))?;
    let Some((hosts, mut connection)) = inspect_all(&named, target, args.timeout).await? else {
        eprintln!(
            "Nothing was changed. If a host is still booting, repeat this command later. To skip a host, list only the others."
        );
        return Ok(ExitCode::FAILURE);
    };
    let (view, _) = connection.view().await?;
    // A computer without this file is none of the hosts.
    let own_boot_id =
        std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let options = RebootOptions {
        command: args.run.clone(),
        if_required: args.if_required,
        balancer_delay: args.balancer_delay,
        own_boot_id: own_boot_id.trim().to_owned(),
    };
    let id = generate(&SystemRandom::new())
        .map_err(|_| anyhow!("the system random number generator failed"))?;
    let facts = hosts.iter().map(|host| host.facts.clone()).collect();
    let mut run = Run::new(
        u64::from_le_bytes(id.expose()),
        options.clone(),
        facts,
        &view,
        now(),
    );
    let hosts: Hosts = hosts
        .into_iter()
        .map(|host| (host.facts.node.clone(), host))
        .collect();
    print(&plan::text(&run, &view.state, &hosts, &options))?;
    plan::check(&run, &view)?;
    plan::check_groups(&run, &view.state, &hosts).await?;
    if run.clone().next(&view, now())? == Step::Finish {
        eprintln!("No host needs a reboot.");
        return Ok(ExitCode::SUCCESS);
    }
    // The connection must answer pings meanwhile.
    if !args.yes && !tokio::task::spawn_blocking(confirmed).await?? {
        eprintln!("Nothing was changed.");
        return Ok(ExitCode::FAILURE);
    }
    let result = tokio::select! {
        result = carry_out(&mut run, &hosts, &mut connection, args) => result,
        Ok(()) = tokio::signal::ctrl_c() => {
            eprintln!("{STOPPED}");
            if args.run.is_some() {
                eprintln!("A --run command that has started continues on its host.");
            }
            return Ok(ExitCode::from(130));
        }
    };
    if let Err(error) = result {
        if !error.is::<RebootError>() {
            eprintln!("{STOPPED}");
        }
        return Err(error);
    }
    let rebooted: Vec<_> = run
        .hosts()
        .iter()
        .filter(|host| run.has_rebooted(host))
        .collect();
    for host in rebooted
        .iter()
        .filter(|host| host.requires_reboot && args.run.is_some())
    {
        eprintln!(
            "WARNING: {} may require another reboot",
            hosts[&host.node].ssh
        );
    }
    print(&format!(
        "Rebooted {} of {}.\n",
        rebooted.len(),
        counted(hosts.len(), "host")
    ))?;
    Ok(ExitCode::SUCCESS)
}

/// Waits for a host that an interrupted run has rebooted. `None` after it has reported hosts that cannot be used.
async fn inspect_all(
    named: &[SshHost],
    target: &Target,
    limit: Duration,
) -> Result<Option<(Vec<InspectedHost>, Connection)>> {
    let (unique, began) = (distinct(named), Instant::now());
    eprintln!("Checking {}.", counted(unique.len(), "host"));
    let mut results = join_all(unique.iter().map(|ssh| host::inspect(ssh))).await;
    let cluster = results
        .iter()
        .flatten()
        .next()
        .map(|host| host.cluster.clone())
        .unwrap_or_default();
    let mut connection = Connection::new(&cluster, named, target)?;
    let failed: Vec<_> = (0..results.len())
        .filter(|index| results[*index].is_err())
        .collect();
    if let [index] = failed[..]
        && !cluster.is_empty()
        && let Ok((view, _)) = connection.view().await
        && let Some(node) = view
            .state
            .nodes()
            .find(|node| Turn::of(node).is_some_and(|turn| turn.phase == Phase::Rebooting))
        && results
            .iter()
            .flatten()
            .all(|host| host.facts.node != node.id)
    {
        let _wait = Wait::at_most(limit, format!("{} to boot", unique[index]));
        while results[index].is_err() && began.elapsed() < limit {
            sleep(LOGIN_INTERVAL).await;
            results[index] = host::inspect(unique[index]).await;
        }
    }
    let failures = unique
        .iter()
        .zip(&results)
        .filter_map(|(ssh, result)| Some((*ssh, result.as_ref().err()?.clone())));
    let failures: Vec<_> = failures.collect();
    report(&failures);
    let hosts: Vec<_> = results.into_iter().flatten().collect();
    ensure!(
        hosts.iter().all(|host| host.cluster == cluster),
        "the hosts belong to different clusters: reboot the hosts of one cluster at a time"
    );
    Ok(failures.is_empty().then_some((hosts, connection)))
}

/// Why a step has made no progress.
struct Delay {
    /// Continues "waiting for".
    subject: String,
    /// The cause or the advice for a timeout; `None` if only time must pass.
    detail: Option<String>,
    pause: Duration,
}

impl Delay {
    fn of_cluster(error: &anyhow::Error) -> Self {
        Self {
            subject: "the managers".to_owned(),
            detail: Some(format!("{error:#}")),
            pause: LOGIN_INTERVAL,
        }
    }

    fn of_host(host: &SshHost, failure: &Failure) -> Self {
        Self {
            subject: format!("{host} to respond"),
            detail: Some(failure.to_string()),
            pause: LOGIN_INTERVAL,
        }
    }

    fn of_obstacle(obstacle: &Obstacle) -> Self {
        let asks_host = matches!(obstacle, Obstacle::Boot | Obstacle::Command);
        Self {
            subject: obstacle.to_string(),
            detail: obstacle.advice(),
            pause: if asks_host {
                LOGIN_INTERVAL
            } else {
                POLL_INTERVAL
            },
        }
    }
}

async fn carry_out(
    run: &mut Run,
    hosts: &Hosts,
    connection: &mut Connection,
    args: &RebootArgs,
) -> Result<()> {
    let (started_at, started) = (now(), Instant::now());
    let (mut progressed, mut wait) = (started, Wait::open("the cluster"));
    loop {
        let delay = match connection.view().await {
            Err(error) => Some(Delay::of_cluster(&error)),
            Ok((view, client)) => match run.next(&view, started_at.after(started.elapsed()))? {
                Step::Finish => return Ok(()),
                Step::Wait(obstacle) => Some(Delay::of_obstacle(&obstacle)),
                Step::Inspect(id) => match host::inspect(&hosts[&id].ssh).await {
                    Ok(host) => {
                        ensure!(
                            host.facts.node == id,
                            "{} now has another node: check its address",
                            host.ssh
                        );
                        run.note_facts(host.facts);
                        continue;
                    }
                    Err(failure) => Some(Delay::of_host(&hosts[&id].ssh, &failure)),
                },
                Step::Update(id, spec) => {
                    let node = view
                        .state
                        .node(&id)
                        .expect("a step names a node of its view");
                    let error = update(node, spec, &client).await.err();
                    error.map(|error| Delay {
                        pause: POLL_INTERVAL,
                        ..Delay::of_cluster(&error)
                    })
                }
                Step::Execute(id) => {
                    let ssh = &hosts[&id].ssh;
                    announce(view.state.node(&id), "running the command");
                    let result = host::execute(ssh, args.run.as_deref().unwrap_or_default()).await;
                    result.map_err(|failure| anyhow!("{ssh}: {failure}"))?;
                    None
                }
                Step::Reboot(id, boot_id) => {
                    let ssh = &hosts[&id].ssh;
                    announce(view.state.node(&id), "rebooting");
                    drop(client);
                    connection.avoid(ssh);
                    host::reboot(ssh, &boot_id)
                        .await
                        .map_err(|failure| anyhow!("{ssh}: {failure}"))?;
                    None
                }
                Step::Rebalance(services) => {
                    wait.is_for("the rebalance".to_owned());
                    let flags = WaitFlags {
                        wait_timeout: Some(args.timeout),
                        ..WaitFlags::default()
                    };
                    rebalance::move_tasks(
                        services.iter().map(ToString::to_string).collect(),
                        &flags,
                        &client,
                    )
                    .await?;
                    None
                }
            },
        };
        let Some(Delay {
            subject,
            detail,
            pause,
        }) = delay
        else {
            (progressed, wait) = (Instant::now(), Wait::open("the cluster"));
            continue;
        };
        if let Some(detail) = detail.filter(|_| progressed.elapsed() >= args.timeout) {
            bail!(
                "timed out after {} (--timeout) waiting for {subject}: {detail}",
                shown_duration(args.timeout)
            );
        }
        wait.is_for(subject);
        sleep(pause).await;
    }
}

async fn update(node: &Node, spec: NodeSpec, client: &Client) -> Result<()> {
    let request = v1::UpdateNodeRequest {
        id: node.id.to_string(),
        expected: node.version.0,
        spec: Some((&spec).into()),
    };
    call(client.control().update_node(request)).await?;
    let changed = Node {
        spec,
        ..node.clone()
    };
    let [before, after] = [node, &changed].map(|node| Turn::of(node).map(|turn| turn.phase));
    let availability = changed.spec.availability;
    if availability != node.spec.availability {
        announce(Some(node), &format!("availability set to {availability}"));
    }
    if (before, after) == (Some(Phase::Recovering), None) {
        announce(Some(node), "done");
    }
    Ok(())
}

fn announce(node: Option<&Node>, text: &str) {
    eprintln!(
        "{}: {text}",
        node.map_or("", |node| &node.description.hostname)
    );
}
