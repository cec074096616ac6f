//! `network create/ls/inspect/rm`.

use anyhow::Result;
use swarmlet_core::model::{Forward, Network, NetworkSpec};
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
    let spec = NetworkSpec {
        name: args.name,
        labels: args.label.into_iter().collect(),
        internal: args.internal,
        subnet: args.subnet,
        mtu: None,
        forward: args.forward,
    };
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
            "network {} uses the kernel path: its traffic between nodes is not encrypted (see docs/kernel-path.md)",
            spec.name
        )
    })
}

async fn ls(args: &NetworkLsArgs, client: &Client) -> Result<()> {
    check_filters(&args.filter, &["id", "name", "label"])?;
    let mut networks = client.networks(None).await?;
    networks.retain(|network: &Network| {
        passes(&args.filter, |key, value| match key {
            "id" => network.id.as_str().starts_with(value),
            "name" => network.spec.name.contains(value),
            _ => label_matches(&network.spec.labels, value),
        })
    });
    let rows = network_rows(&networks, &client.services().await?);
    print(&list(&rows, Style::of(&args.printed))?)?;
    Ok(())
}

async fn inspect(args: &NetworkInspectArgs, client: &Client) -> Result<()> {
    let (services, tasks) = (client.services().await?, client.tasks("", "").await?);
    let nodes = client.nodes_by_id().await?;
    let mut found = Vec::new();
    let mut failures = Failures::default();
    for name in &args.networks {
        match client.networks(Some(name.clone())).await {
            Ok(networks) => {
                let networks = networks.into_iter();
                found.extend(
                    networks.map(|one| InspectedNetwork::new(one, &services, &tasks, &nodes)),
                );
            }
            Err(error) => failures.note(&error),
        }
    }
    print_inspected(&found, &args.printed)?;
    failures.result()
}

async fn rm(args: &NetworkRmArgs, client: &Client) -> Result<()> {
    let mut failures = Failures::default();
    for name in &args.networks {
        let request = v1::RemoveNetworkRequest { id: name.clone() };
        match call(client.control().remove_network(request)).await {
            Ok(_) => print(&format!("{name}\n"))?,
            Err(error) => failures.note(&error),
        }
    }
    failures.result()
}
