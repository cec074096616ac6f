//! `network create/ls/inspect/rm`.

use anyhow::{Result, anyhow, ensure};
use swarmlet_core::model::{Forward, Network, NetworkSpec};
use swarmlet_docker_api::View;
use swarmlet_proto::v1;

use super::{Failures, check_filters, label_matches, passes, print_inspected};
use crate::args::{
    NetworkCommand, NetworkCreateArgs, NetworkInspectArgs, NetworkLsArgs, NetworkRmArgs,
};
use crate::client::{Client, call};
use crate::output::{InspectedNetwork, Style, list, network_rows, print};

/// Runs a `network` command.
///
/// # Errors
/// An error for the user.
pub(crate) async fn run(command: NetworkCommand, client: &Client) -> Result<()> {
    match command {
        NetworkCommand::Create(args) => create(args, client).await,
        NetworkCommand::Ls(args) => ls(&args, client).await,
        NetworkCommand::Inspect(args) => inspect(&args, client).await,
        NetworkCommand::Rm(args) => rm(&args, client).await,
    }
}

async fn create(args: NetworkCreateArgs, client: &Client) -> Result<()> {
    let mut spec = NetworkSpec {
        name: args.name,
        labels: args.label.into_iter().collect(),
        internal: args.internal,
        subnet: args.subnet,
        mtu: None,
        forward: args.forward,
    };
    for option in &args.opt {
        match option.split_once('=').unwrap_or((option, "")) {
            (NetworkSpec::MTU_OPTION, value) => {
                spec.mtu = Some(NetworkSpec::parse_mtu(value).map_err(|error| anyhow!("{error}"))?)
            }
            ("encrypted", _) => ensure!(
                spec.forward != Forward::Kernel,
                "--forward kernel is not encrypted between nodes: remove either --forward kernel or --opt encrypted"
            ),
            (key, _) => eprintln!(
                "note: --opt {key} has no effect: the only supported driver option is the MTU"
            ),
        }
    }
    spec.validate()?;
    let warning = unencrypted(&spec);
    let spec = Some((&spec).into());
    let answer = call(
        client
            .control()
            .create_network(v1::CreateNetworkRequest { spec }),
    )
    .await?;
    if let Some(warning) = warning {
        eprintln!("warning: {warning}");
    }
    print(&format!("{}\n", answer.id))?;
    Ok(())
}

/// The warning for a network that begins to use the kernel path.
pub(super) fn unencrypted(spec: &NetworkSpec) -> Option<String> {
    (spec.forward == Forward::Kernel).then(|| {
        format!(
            "network {} uses the kernel path: its traffic between nodes is not encrypted (see docs/guides/kernel-path.md)",
            spec.name
        )
    })
}

async fn ls(args: &NetworkLsArgs, client: &Client) -> Result<()> {
    check_filters(
        &args.filter,
        &["id", "name", "label", "driver", "scope", "type", "dangling"],
    )?;
    let (mut networks, services) = (client.networks(None).await?, client.services().await?);
    let is_unused = |name: &str| {
        services
            .iter()
            .flat_map(|service| service.spec.task.attachments())
            .all(|(used, _)| used != name)
    };
    networks.retain(|network: &Network| {
        passes(&args.filter, |key, value| match key {
            "id" => network.id.as_str().starts_with(value),
            "name" => network.spec.name.contains(value),
            "driver" => value == "overlay",
            "scope" => value == "swarm",
            "type" => value == "custom",
            "dangling" => is_unused(&network.spec.name) == ["true", "1"].contains(&value),
            _ => label_matches(&network.spec.labels, value),
        })
    });
    let mut rows = network_rows(&networks, &services);
    rows.iter_mut()
        .filter(|_| args.no_trunc)
        .for_each(|row| row.show_whole_id());
    print(&list(&rows, Style::of(&args.printed))?)?;
    Ok(())
}

async fn inspect(args: &NetworkInspectArgs, client: &Client) -> Result<()> {
    let (services, tasks) = (client.services().await?, client.tasks("", "").await?);
    let nodes = client.nodes_by_id().await?;
    let (mut found, mut views) = (Vec::new(), Vec::new());
    let mut failures = Failures::default();
    for name in &args.networks {
        match client.networks(Some(name.clone())).await {
            Ok(networks) => {
                views.extend(networks.iter().map(View::of_network));
                let networks = networks.into_iter();
                found.extend(
                    networks.map(|one| InspectedNetwork::new(one, &services, &tasks, &nodes)),
                );
            }
            Err(error) => failures.note(&error),
        }
    }
    print_inspected(&found, views, &args.printed)?;
    failures.result()
}

async fn rm(args: &NetworkRmArgs, client: &Client) -> Result<()> {
    let mut failures = Failures::default();
    for name in &args.networks {
        let is_named = |network: &Network| {
            network.spec.name == *name || network.id.as_str().starts_with(name.as_str())
        };
        if args.force && !client.networks(None).await?.iter().any(is_named) {
            continue;
        }
        let request = v1::RemoveNetworkRequest { id: name.clone() };
        match call(client.control().remove_network(request)).await {
            Ok(_) => print(&format!("{name}\n"))?,
            Err(error) => failures.note(&error),
        }
    }
    failures.result()
}
