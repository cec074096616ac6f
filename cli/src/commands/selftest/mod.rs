//! `selftest`: runs containers on the user's hosts, and moves real payloads between them.
//!
//! ```text
//! admit hosts ─▶ client and server on each ─▶ paths ─▶ names, separation ─▶ update, crash, volume ─▶ give up the lease
//! ```
//!
//! Everything uses the control API, as any user could. [`swarmlet_core::selftest`] describes the lease and the removal,
//! [`site`] the containers, and [`protocol`] what they do. `host::selftest_task` is their program.
//!
//! # Invariants
//!
//! - A check passes only on an observation. One that could not run is skipped or failed.
//! - A failure on one host ends only the checks that need this host.
//! - No port is published before the hosts have shown that it is free.
//! - Every wait and every transfer has a limit.

mod containers;
mod diagnosis;
mod hosts;
mod optional;
mod outside;
mod paths;
mod probe;
pub(crate) mod protocol;
mod report;
mod site;
mod stack;
#[cfg(test)]
mod tests;
mod workloads;

use std::process::ExitCode;

use anyhow::{Context, Result, anyhow, ensure};
use futures_util::future::join_all;
use swarmlet_core::model::{Forward, Node, Role};
use swarmlet_core::selftest::{LEASE, SCHEMA};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::args::{Format, SelftestArgs};
use crate::client::Client;
use crate::output::{natural, print};
use crate::remote::{Target, network_name};
use crate::waiting::Wait;
use diagnosis::PublicUdp;
use optional::IdleConnections;
use report::{Advice, Check, Status, Subject};
use site::{Site, Sites};
use stack::{KERNEL_NETWORK, MAIN_NETWORK, OTHER_NETWORK, Stack};
use workloads::{WEB, Web};

/// What every complete run checks.
const ALWAYS: [Subject; 19] = {
    use Subject::*;
    [
        Containers,
        Secret,
        Ports,
        Mtu,
        Forwarding,
        ProxyTcp,
        ProxyUdp,
        RelayTcp,
        RelayUdp,
        TaskAddress,
        Names,
        OutsideNames,
        Separation,
        Update,
        Crash,
        Volume,
        ThisComputer,
        Exposure,
        CleanUp,
    ]
};

struct Run<'a> {
    args: &'a SelftestArgs,
    stack: &'a Stack<'a>,
    nodes: &'a [Node],
    /// The user's SSH hosts. `None` stands for one that only Systems Manager reaches.
    entry_points: &'a [Option<String>],
}

/// Runs the self-test, and prints its report.
///
/// # Errors
/// The test cannot begin, or loses its stack. Any other failure is in the report and in the exit code.
pub(crate) async fn run(args: &SelftestArgs, target: &Target) -> Result<ExitCode> {
    let client = target.connect().await?;
    let mut nodes = Vec::from_iter(client.nodes_by_id().await?.into_values());
    nodes.sort_by(|one, other| natural(&one.description.hostname, &other.description.hostname));
    for node in nodes.iter().filter(|node| node.spec.role == Role::Manager) {
        let facts = &node.description;
        ensure!(
            facts.schema >= SCHEMA,
            "manager {} has swarmlet {}, which cannot remove a self-test: upgrade all managers first",
            facts.hostname,
            facts.program_version
        );
    }
    let entry_points = join_all(target.chosen_hosts()?.iter().map(network_name)).await;
    let mut signals = [
        signal(SignalKind::interrupt())?,
        signal(SignalKind::terminate())?,
    ];
    let stack = Stack::new(&client, args.timeout)?;
    stack.renew().await.context("cannot start the test")?;
    eprintln!("Starting the temporary stack {}.", stack.name);
    let run = Run {
        args,
        stack: &stack,
        nodes: &nodes,
        entry_points: &entry_points,
    };
    let mut checks = Vec::new();
    let mut loss = None;
    let result = tokio::select! {
        biased;
        () = interrupted(&mut signals) => None,
        error = stack.keep_alive() => {
            loss = Some(error);
            Some(Ok(()))
        }
        result = run.check_all(&mut checks) => Some(result),
    };
    if result.is_some() && loss.is_none() && stack.is_removed().await {
        loss = Some(anyhow!(stack::REMOVED));
    }
    eprintln!("Removing the test.");
    let removal = tokio::select! {
        () = interrupted(&mut signals) => None,
        removal = stack.remove() => Some(removal),
    };
    let (Some(result), Some(removal)) = (result, &removal) else {
        let rest = match removal {
            Some(Ok(())) => "The temporary stack was removed.".to_owned(),
            _ => format!(
                "The leader removes the rest of the temporary stack within {} s.",
                LEASE.as_secs()
            ),
        };
        eprintln!("The test was interrupted, and has no result. {rest}");
        return Err(crate::progress::Interrupted.into());
    };
    if let Some(error) = loss {
        return Err(error.context("the test has no result"));
    }
    checks.extend(result.err().map(|error| {
        Subject::Run.failed(
            &[],
            format!("the test stopped early: {error:#}"),
            Advice::unexplained(),
        )
    }));
    checks.push(clean_up(removal));
    run.report(checks)
}

/// Ends the run with this stack as its own client would. Removing its objects one by one would race with the leader.
///
/// # Errors
/// The leader has not removed everything in time.
pub(super) async fn remove(client: &Client, name: &str) -> Result<()> {
    let mut stack = Stack::new(client, LEASE)?;
    name.clone_into(&mut stack.name);
    stack.remove().await
}

async fn interrupted([interrupt, terminate]: &mut [Signal; 2]) {
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
}

fn clean_up(removal: &Result<()>) -> Check {
    match removal {
        Ok(()) => Subject::CleanUp.passed(
            &[],
            "the stack is removed; Docker on each host removes the test's image and networks shortly",
        ),
        Err(error) => {
            let advice = Advice::new(
                "a host or the leader is not responding",
                "fix the other failures; the leader then removes the rest of the temporary stack",
            );
            Subject::CleanUp.failed(&[], format!("{error:#}"), advice)
        }
    }
}

impl Run<'_> {
    async fn check_all(&self, checks: &mut Vec<Check>) -> Result<()> {
        let (stack, nodes) = (self.stack, self.nodes);
        let _wait = Wait::open("the checks of this step, each of which has a timeout");
        let admissions = Vec::from_iter(nodes.iter().map(|node| (node, hosts::admit(node))));
        let with = |status| {
            Vec::from_iter(
                admissions
                    .iter()
                    .filter(|(_, check)| check.status == status)
                    .map(|(node, _)| *node),
            )
        };
        let (admitted, skipped) = (with(Status::Passed), with(Status::Skipped));
        checks.extend(admissions.iter().map(|(_, check)| check.clone()));
        checks.extend(admitted.iter().flat_map(|node| hosts::known_problems(node)));
        let Sites { tested, spare_port } = self.start(&admitted, checks).await?;
        if tested.is_empty() {
            let advice = Advice::new(
                "all hosts are skipped or have failed",
                "follow the advice for the hosts and their containers",
            );
            checks.push(Subject::Run.failed(&[], "no host can be tested", advice));
            return Ok(());
        }
        let is_known = |node: &Node| {
            tested
                .iter()
                .map(|site| &site.node)
                .chain(skipped.iter().copied())
                .any(|known| known.id == node.id)
        };
        let broken = Vec::from_iter(nodes.iter().filter(|node| !is_known(node)));
        let left_out = "the checks that need containers skip this host";
        checks.extend(
            broken
                .iter()
                .map(|node| Subject::Containers.skipped(&[node], left_out, "")),
        );
        eprintln!("Sending payloads between the hosts.");
        let paths = paths::collect(stack, &tested, &broken, checks).await;
        checks.extend(diagnosis::judge(&paths, self.public_udp().await?));
        checks.extend(outside::exposure(stack, nodes, &tested).await?);
        if paths.iter().all(|path| path.from.id == path.to.id) && broken.is_empty() {
            checks.extend(
                [Subject::Ports, Subject::Mtu, Subject::Forwarding]
                    .map(|subject| subject.skipped(&[], "needs two hosts", "")),
            );
        } else if tested
            .iter()
            .all(|site| site.node.description.address.is_ipv6())
        {
            checks.push(Subject::Forwarding.skipped(&[], "needs a host with an IPv4 address", ""));
        }
        if self.args.kernel_path {
            eprintln!("Trying the kernel path.");
            checks.extend(optional::kernel_path(stack, &tested).await);
        }
        let idle = match self.args.idle {
            Some(time) => Some(IdleConnections::open(stack, &tested, &paths, time).await),
            None => None,
        };
        self.check_services(&tested, spare_port, checks).await?;
        checks.extend(outside::bucket(stack.client, nodes).await?);
        if let Some(idle) = idle {
            checks.extend(idle.check().await);
        }
        Ok(())
    }

    async fn start(&self, admitted: &[&Node], checks: &mut Vec<Check>) -> Result<Sites> {
        // With `auto`, the connections within a host would bypass the relay.
        let mut networks = vec![(MAIN_NETWORK, Forward::Proxy)];
        networks.extend(
            self.args
                .kernel_path
                .then_some((KERNEL_NETWORK, Forward::Kernel)),
        );
        let of_servers = Vec::from_iter(networks.iter().map(|(name, _)| *name));
        networks.push((OTHER_NETWORK, Forward::Auto));
        self.stack.prepare(&networks).await?;
        site::start(self.stack, self.nodes, admitted, &of_servers, checks).await
    }

    async fn public_udp(&self) -> Result<PublicUdp> {
        let services = self.stack.client.services().await?;
        let of_users = services
            .iter()
            .filter(|service| swarmlet_core::selftest::run_of(&service.spec.name).is_none());
        let mut ports = of_users.flat_map(|service| &service.spec.ports);
        Ok(
            if ports.any(|port| port.is_ingress_udp() && port.address.is_none()) {
                PublicUdp::InUse
            } else {
                PublicUdp::Unused
            },
        )
    }

    async fn check_services(
        &self,
        tested: &[Site],
        port: u16,
        checks: &mut Vec<Check>,
    ) -> Result<()> {
        let (stack, placement) = (self.stack, &site::placement(self.nodes, tested));
        let web = Web {
            stack,
            tested,
            port,
            placement,
        };
        eprintln!("Checking names and networks.");
        let tasks = web.start().await.unwrap_or_else(|error| {
            checks.push(Subject::Update.failed(
                &[],
                format!("a service does not start: {error:#}"),
                Advice::unexplained(),
            ));
            Vec::new()
        });
        let mut of_containers = containers::check(stack, tested, &tasks).await;
        containers::discount_isolation(&mut of_containers, checks);
        checks.extend(of_containers);
        if !tasks.is_empty() {
            let names = Vec::from_iter(self.entry_points.iter().flatten().cloned());
            checks.extend(outside::reached_task_port(&names, tested, &stack.token).await);
            let is_tunnelled = self.entry_points.contains(&None);
            let addresses = tested
                .iter()
                .filter(|_| !is_tunnelled)
                .map(|site| site.node.description.address.to_string());
            checks.extend(
                outside::this_computer(
                    &names,
                    &Vec::from_iter(addresses),
                    port,
                    &stack.token,
                    &tasks,
                )
                .await,
            );
            eprintln!(
                "Updating service {} and killing one of its tasks, under load.",
                stack.full_name(WEB)
            );
            checks.extend(web.check_update().await);
            checks.extend(web.check_crash().await);
        }
        eprintln!("Moving a volume.");
        checks.push(workloads::check_volume(stack, tested, placement).await);
        Ok(())
    }

    fn report(&self, checks: Vec<Check>) -> Result<ExitCode> {
        let mut expected = ALWAYS.to_vec();
        expected.extend(self.args.kernel_path.then_some(Subject::KernelPath));
        expected.extend(self.args.idle.map(|_| Subject::Idle));
        let checks = report::complete(checks, &expected);
        match self.args.format {
            Format::Table => print(&format!("\n{}", report::table(&checks)))?,
            Format::Json => print(&report::json(
                &checks,
                self.nodes,
                &Vec::from_iter(self.entry_points.iter().flatten().cloned()),
            ))?,
        }
        let tolerated = if self.args.strict {
            Status::Passed
        } else {
            Status::Warning
        };
        Ok(if checks.iter().all(|check| check.status <= tolerated) {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        })
    }
}
