//! What commands do about guards: check a change or a removal before it, and wait for all nodes after it.

use std::time::Duration;

use anyhow::{Error, Result, bail};
use swarmlet_core::guards;
use swarmlet_core::model::{Service, ServiceSpec};
use swarmlet_proto::v1;
use tokio::time::{Instant, timeout};

use super::warn;
use crate::args::{UnguardedFlag, WaitFlags};
use crate::client::{Client, ClientError, call, repeat};
use crate::progress::{Failed, Interrupted};
use crate::waiting::Wait;

/// Long enough for a daemon to restart, and for the other nodes to find that a host is off.
const DELIVER_WITHIN: Duration = Duration::from_secs(15);

const POLL: Duration = Duration::from_millis(200);

/// The services for the checks below. If the cluster does not answer, the change itself reports that.
pub(super) async fn services(client: &Client) -> Vec<Service> {
    client.services().await.unwrap_or_default()
}

/// Warns of the routes that a change makes public. Refuses a [`guards::gap`], and a removal that opens a route.
pub(super) fn check_opened_routes(
    services: &[Service],
    changed: &[&ServiceSpec],
    is_removed: impl Fn(&Service) -> bool,
    flag: &UnguardedFlag,
) -> Result<()> {
    if let Some(gap) = guards::gap(services, changed, &is_removed) {
        bail!(gap);
    }
    guards::check_removal(services, changed, &is_removed, |_| flag.allow_unguarded)
        .map_err(Error::msg)?;
    for warning in guards::opened(services, changed, is_removed) {
        eprintln!("warning: {warning}");
    }
    Ok(())
}

/// One of the stacks or services that a command removes.
pub(super) struct Removal<'a> {
    pub(super) name: &'a str,
    /// Whether it opens a route: with the user's consent, or because no order of the removals avoids that.
    pub(super) allow_unguarded: bool,
}

/// Checks the removal of all `names` as a whole, and orders them so that a route goes before the guard that it relies on.
pub(super) fn plan_removals<'a>(
    services: &[Service],
    names: &'a [String],
    is_part_of: impl Fn(&Service, &str) -> bool,
    flag: &UnguardedFlag,
) -> Result<Vec<Removal<'a>>> {
    let is_removed = |service: &Service| names.iter().any(|name| is_part_of(service, name));
    check_opened_routes(services, &[], is_removed, flag)?;
    let mut services = Vec::from_iter(services);
    let (mut left, mut removals) = (Vec::from_iter(names), Vec::new());
    while !left.is_empty() {
        let harmless = left.iter().position(|name| {
            guards::opened(services.iter().copied(), &[], |service| {
                is_part_of(service, name)
            })
            .is_empty()
        });
        let name = left.remove(harmless.unwrap_or(0));
        services.retain(|service| !is_part_of(service, name));
        removals.push(Removal {
            name,
            allow_unguarded: flag.allow_unguarded || harmless.is_none(),
        });
    }
    Ok(removals)
}

/// Waits until every node has the guards of a service.
pub(super) async fn wait_for_service(id: &str, flags: &WaitFlags, client: &Client) -> Result<()> {
    let scope = v1::GuardScope {
        service_id: Some(id.to_owned()),
        stack: None,
    };
    wait_for_nodes(scope, flags, client).await
}

/// Waits until every node has the guards of some services. `core/src/traffic/guard_delivery.rs` has the design.
///
/// # Errors
/// A host that may serve clients lacks one.
pub(super) async fn wait_for_nodes(
    scope: v1::GuardScope,
    flags: &WaitFlags,
    client: &Client,
) -> Result<()> {
    let request = v1::JudgeRequest {
        guards: Some(scope),
        ..v1::JudgeRequest::default()
    };
    let limit = flags.wait_timeout.unwrap_or(DELIVER_WITHIN);
    let (began, _wait) = (
        Instant::now(),
        Wait::at_most(
            limit,
            "all nodes to apply the route guards (passwords and IP allowlists)",
        ),
    );
    let mut interrupted = std::pin::pin!(tokio::signal::ctrl_c());
    let mut answer = loop {
        let answer =
            match repeat(async || call(client.control().judge(request.clone())).await).await {
                // A leader of version 0.1 has no guards.
                Err(ClientError::Unsupported(_)) => return Ok(()),
                answer => answer?,
            };
        let is_over = answer.lacking_guards.is_empty() || began.elapsed() >= limit;
        if is_over {
            break answer;
        }
        if timeout(POLL, &mut interrupted).await.is_ok() {
            return Err(Interrupted::after_saying(
                "The change is in effect, but not all nodes have its guards yet.",
            ));
        }
    };
    warn(&answer.guard_warnings);
    if answer.lacking_guards.is_empty() {
        return Ok(());
    }
    let reason = answer.lacking_guards.remove(0);
    let mut advice = answer.lacking_guards;
    advice.push(
        "The change is in effect on the other nodes. To check again, deploy the same files, or run `swarmlet service \
         update SERVICE` without options."
            .to_owned(),
    );
    bail!(Failed { reason, advice })
}
