//! Shows what a deployment has changed, and its verdict.

use std::fmt::Display;
use std::process::ExitCode;

use anyhow::{Result, bail};
use swarmlet_core::model::{
    Applied, AppliedAction, Deployment, DeploymentId, DeploymentState, Failure, PortRange,
    PortRoute, PortSpec, PortTls, Protocol,
};
use swarmlet_core::safe_rollback;
use swarmlet_core::verdict::{Report, ServedPort};
use swarmlet_proto::v1;

use crate::args::WaitFlags;
use crate::client::{Client, ClientError, call};
use crate::commands::{certificate, guards};
use crate::output::{print, title};
use crate::progress::{self, Ended, Failed};

/// Prints the changes of a deployment that has started, and waits for its verdict. `services` are the names in the files.
///
/// # Errors
/// The deployment has failed, or its verdict is unknown.
pub(crate) async fn follow(
    id: &DeploymentId,
    services: &[&str],
    flags: &WaitFlags,
    client: &Client,
) -> Result<ExitCode> {
    let deployment = progress::look(client, id).await?;
    report_changes(&deployment, services, client).await?;
    wait(&deployment, flags, client).await
}

/// Waits for the verdict on a deployment, and for the rollback that follows it.
///
/// # Errors
/// As [`follow`].
pub(crate) async fn wait(
    deployment: &Deployment,
    flags: &WaitFlags,
    client: &Client,
) -> Result<ExitCode> {
    if flags.detach {
        return Ok(ExitCode::SUCCESS);
    }
    let Ended {
        deployment,
        reports,
        rollback,
    } = progress::follow_deployment(client, deployment, flags).await?;
    let Deployment { stack, number, .. } = &deployment;
    let Some(failure) = &deployment.failure else {
        let scope = v1::GuardScope {
            stack: Some(stack.clone()),
            service_id: None,
        };
        guards::wait_for_nodes(scope, flags, client).await?;
        report_ports(&reports, flags, client).await?;
        if !flags.quiet {
            eprintln!("Deployment {number} of stack {stack} succeeded.");
        }
        return Ok(ExitCode::SUCCESS);
    };
    let mut failed = Failed::of(failure, &reports);
    let removes_it =
        |one: &Applied| one.name == failure.service && one.action == AppliedAction::Removed;
    if rollback.iter().flat_map(|one| &one.applied).any(removes_it) {
        failed.advice.pop();
    }
    match rollback {
        Some(rollback) => failed
            .advice
            .insert(0, roll_back(&rollback, failure, flags, client).await?),
        None => failed.advice.extend(way_back(&deployment, client).await),
    }
    bail!(failed)
}

async fn report_changes(deployment: &Deployment, services: &[&str], client: &Client) -> Result<()> {
    if let Some(target) = deployment.restores {
        print(&format!(
            "Stack    {}  rolling back to deployment {target}\n",
            deployment.stack
        ))?;
    }
    let is_named = |kind: &str, name: &str| kind == "service" && services.contains(&name);
    let applied = || deployment.applied.iter();
    for one in applied().filter(|one| !is_named(&one.kind, &one.name)) {
        let stays = (one.kind.as_str(), one.action) == ("service", AppliedAction::Removed)
            && client
                .service(&one.name)
                .await
                .is_ok_and(|it| it.gate.is_some() && !it.removing);
        match stays {
            true => report(&one.kind, &one.name, &"removed once its ports have moved")?,
            false => report(&one.kind, &one.name, &one.action)?,
        }
    }
    for name in services {
        match applied().rfind(|one| one.kind == "service" && one.name == *name) {
            Some(one) => report("service", name, &one.action)?,
            None => report("service", name, &"unchanged")?,
        }
    }
    Ok(())
}

/// Prints what has happened to an object of a stack.
///
/// # Errors
/// The output cannot be written.
pub(crate) fn report(kind: &str, name: &str, what: &dyn Display) -> Result<()> {
    Ok(print(&format!("{:<7}  {name}  {what}\n", title(kind)))?)
}

/// Follows the rollback after a failure, and describes its result.
async fn roll_back(
    rollback: &Deployment,
    cause: &Failure,
    flags: &WaitFlags,
    client: &Client,
) -> Result<String> {
    eprintln!("The deployment failed: {}", cause.reason);
    report_changes(rollback, &[], client).await?;
    let ended = progress::follow_deployment(client, rollback, flags).await?;
    let (stack, target) = (&rollback.stack, rollback.restores.unwrap_or_default());
    Ok(match ended.deployment.failure {
        None => format!("Stack {stack} was rolled back to deployment {target}."),
        Some(failure) => format!(
            "The rollback to deployment {target} also failed: {}",
            failure.reason
        ),
    })
}

/// Names the command that returns to the last success, if the failure is the latest deployment and no rollback.
async fn way_back(failed: &Deployment, client: &Client) -> Option<String> {
    let stack = &failed.stack;
    let history = client.deployments(Some(stack)).await.ok()?;
    let mut history = history.into_iter().map(|(deployment, _)| deployment);
    history
        .next_back()
        .filter(|latest| latest.id == failed.id)?;
    let good = history.rfind(|one| one.state == DeploymentState::Succeeded)?;
    if failed.restores.is_some() {
        return None;
    }
    let request = v1::RollbackStackRequest {
        stack: stack.clone(),
        to: Some(good.number),
        ..v1::RollbackStackRequest::default()
    };
    // The leader refuses a rollback that does not fit the data of a volume.
    let plan = call(client.control().plan_stack_rollback(request)).await;
    (!matches!(plan, Err(ClientError::Refused(_)))).then(|| {
        let command = safe_rollback::stack_command(stack);
        format!("To roll back to deployment {}, run {command}", good.number)
    })
}

/// Says where the services can be reached.
pub(super) async fn report_ports(
    reports: &[Report],
    flags: &WaitFlags,
    client: &Client,
) -> Result<()> {
    for one in reports {
        // The service may have been removed meanwhile, and then has no address.
        let service = match one.ports.iter().find(|port| !port.has_tls) {
            Some(_) => client.service(&one.progress.name).await.ok(),
            None => None,
        };
        let ports = service.map_or(Vec::new(), |service| service.spec.ports);
        for line in address_lines(&one.ports, &ports) {
            report("service", &one.progress.name, &line)?;
        }
    }
    for one in reports {
        certificate::follow(one, flags, client).await?;
    }
    Ok(())
}

/// A route with a host name has a URL. Its port does not answer for other names.
fn address_lines(served: &[ServedPort], ports: &[PortSpec]) -> Vec<String> {
    let (mut plain, mut sites) = (Vec::new(), Vec::new());
    for one in served.iter().filter(|port| !port.has_tls) {
        let specs = ports
            .iter()
            .filter(|port| (port.published, port.protocol) == (one.published, one.protocol));
        let routes = Vec::from_iter(specs.map(|port| port.options.route.as_ref()));
        let is_named =
            |route: &Option<&PortRoute>| route.is_some_and(|route| !route.hosts.is_empty());
        if routes.is_empty() || !routes.iter().all(is_named) {
            plain.push(*one);
        }
        let verb = if one.answers {
            "responds"
        } else {
            "is published"
        };
        let port = match one.published {
            PortTls::HTTP_PORT => String::new(),
            number => format!(":{number}"),
        };
        for route in routes.into_iter().flatten() {
            for host in &route.hosts {
                let line = format!("{verb} at http://{host}{port}{}", route.prefix());
                if !sites.contains(&line) {
                    sites.push(line);
                }
            }
        }
    }
    [port_lines(&plain), sites].concat()
}

fn port_lines(ports: &[ServedPort]) -> Vec<String> {
    let mut lines = Vec::new();
    for (answers, verb) in [(true, "responds"), (false, "is published")] {
        for (is_local, clients) in [(false, ""), (true, ", for local clients only")] {
            let ports = ports.iter().filter(|port| !port.has_tls);
            let ports = ports.filter(|port| (port.answers, port.is_local) == (answers, is_local));
            let mut ports = Vec::from_iter(ports.map(|port| (port.published, port.protocol)));
            // Routes share a port.
            ports.dedup();
            let numbers: Vec<String> = ports
                .chunk_by(|one, next| PortRange::is_next(one.0, next.0) && one.1 == next.1)
                .map(|run| match (PortRange::of(run, |port| port.0), run[0].1) {
                    (range, Protocol::Tcp) => range.to_string(),
                    (range, Protocol::Udp) => format!("{range}/udp"),
                })
                .collect();
            if !numbers.is_empty() {
                lines.push(format!(
                    "{verb} on port {} of every node{clients}",
                    numbers.join(", ")
                ));
            }
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_port_that_was_connected_to_answers() {
        let port = |published, protocol, answers| ServedPort {
            published,
            protocol,
            is_local: published == 5432,
            has_tls: published == 443,
            answers,
        };
        let ports = [
            port(53, Protocol::Udp, false),
            port(80, Protocol::Tcp, true),
            port(81, Protocol::Tcp, true),
            port(443, Protocol::Tcp, true),
            port(5432, Protocol::Tcp, true),
        ];
        let expected = [
            "responds on port 80-81 of every node",
            "responds on port 5432 of every node, for local clients only",
            "is published on port 53/udp of every node",
        ];
        assert_eq!(address_lines(&ports, &[]), expected);

        let published = [
            "80,host=pr-1.example.com",
            "81,host=a.example.com,path=/api/",
            "81,path=/",
        ];
        let specs = published
            .map(|text| crate::values::port(&format!("target=80,published={text}")).unwrap());
        let expected = [
            "responds on port 81 of every node",
            "responds at http://pr-1.example.com",
            "responds at http://a.example.com:81/api",
        ];
        assert_eq!(address_lines(&ports[1..3], &specs), expected);
    }
}
