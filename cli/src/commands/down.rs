//! `down`: removes swarmlet, its state and its containers from hosts, with `ssh`.
//!
//! If the whole cluster goes, all hosts work at once. If nodes remain, each host first leaves the cluster, one after
//! the other, so that the managers keep their majority.

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::{Result, bail, ensure};
use futures_util::future::join_all;
use swarmlet_core::model::Role;
use swarmlet_proto::v1::{self, AssessedAction};

use super::losses;
use super::up::facts::Facts;
use super::up::{distinct, report};
use crate::args::DownArgs;
use crate::client::{Client, call};
use crate::output::{columns, counted, print};
use crate::remote::{Chosen, Failure, SavedCluster, SavedFile, Session, SshHost, Target, connect};
use crate::terminal::confirmed;

/// A host with swarmlet.
struct Leaving<'a> {
    host: &'a SshHost,
    session: Session,
    facts: Facts,
}

/// A node of the cluster: its identifier, host name and role.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Known {
    id: String,
    hostname: String,
    role: Role,
}

/// `swarmlet down`.
///
/// # Errors
/// An error for the user.
pub(crate) async fn run(args: DownArgs, target: &Target) -> Result<ExitCode> {
    let file = SavedFile::of_user()?;
    let saved = file.load()?;
    let named = match (args.hosts.is_empty(), target.choose()?) {
        (false, _) => args.hosts,
        (true, Chosen::Saved(saved)) => saved.hosts,
        // Hosts that were chosen for other commands may be only a part of the cluster.
        (true, _) => bail!("no hosts were specified: list the hosts to remove swarmlet from"),
    };
    let hosts = distinct(&named);
    eprintln!("Checking {}.", counted(hosts.len(), "host"));
    let looked = join_all(hosts.iter().map(|host| look(host))).await;
    let (found, failures): (Vec<_>, Vec<_>) = looked.into_iter().partition(Result::is_ok);
    let failures: Vec<_> = failures.into_iter().filter_map(Result::err).collect();
    if !failures.is_empty() {
        report(&failures);
        eprintln!("Nothing was changed. To skip an unreachable host, list only the other hosts.");
        return Ok(ExitCode::FAILURE);
    }
    let mut found: Vec<_> = found.into_iter().filter_map(Result::ok).flatten().collect();
    let cluster = cluster(&found)?;
    let client = match &cluster {
        Some(cluster) => client_of(&found, cluster, saved.as_ref()).await,
        None => None,
    };
    let rest = match &client {
        Some(client) => rest(&nodes(client).await?, &found)?,
        None => Vec::new(),
    };
    if !found.is_empty() {
        print(&plan(&found, &rest))?;
        if let Some(client) = &client {
            let action = match rest[..] {
                [] => AssessedAction::EndCluster,
                _ if args.yes => AssessedAction::LeaveAtOnce,
                _ => AssessedAction::Leave,
            };
            warn_of_data(&found, action, client).await?;
        }
        if !args.yes && !confirmed()? {
            eprintln!("Nothing was changed.");
            return Ok(ExitCode::FAILURE);
        }
    }
    let ends_cluster = client.is_some() && rest.is_empty();
    let failures = match client {
        Some(client) if !rest.is_empty() => leave(&mut found, &client).await,
        _ => {
            let removed = join_all(found.iter_mut().map(|one| one.remove("--force"))).await;
            removed.into_iter().filter_map(Result::err).collect()
        }
    };
    let failed = |host: &SshHost| failures.iter().any(|(failed, _)| *failed == host);
    let gone = hosts.iter().copied().filter(|host| !failed(host));
    let is_saved = saved.as_ref().is_some_and(|saved| saved.cluster == cluster);
    if ends_cluster && is_saved && failures.is_empty() {
        // The other saved hosts were removed from the cluster earlier.
        file.remove()?;
    } else {
        forget(&file, saved, &gone.collect::<Vec<_>>())?;
    }
    if failures.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    report(&failures);
    Ok(ExitCode::FAILURE)
}

/// Looks at a host; `None` if it has no swarmlet.
async fn look(host: &SshHost) -> Result<Option<Leaving<'_>>, (&SshHost, Failure)> {
    let facts = async {
        let mut session = Session::start(host)?;
        let facts = Facts::parse(&session.done("facts").await?);
        Ok::<_, Failure>((session, facts))
    };
    let (session, facts) = facts.await.map_err(|failure| (host, failure))?;
    if !facts.has_program() {
        eprintln!("{host}: swarmlet is not installed");
        return Ok(None);
    }
    // Its membership is unknown, so it would be removed without leaving its cluster.
    facts.require_started().map_err(|failure| (host, failure))?;
    Ok(Some(Leaving {
        host,
        session,
        facts,
    }))
}

/// The cluster of the hosts, if any of them belongs to one.
fn cluster(hosts: &[Leaving<'_>]) -> Result<Option<String>> {
    let members = hosts.iter().filter_map(|one| one.facts.member.as_ref());
    let mut clusters: BTreeSet<_> = members.map(|member| member.cluster.clone()).collect();
    ensure!(
        clusters.len() <= 1,
        "the hosts belong to different clusters: remove the hosts of one cluster at a time"
    );
    Ok(clusters.pop_first())
}

/// Connects to the cluster, preferably through hosts that remain. A cluster that does not respond cannot be told.
async fn client_of(
    hosts: &[Leaving<'_>],
    cluster: &str,
    saved: Option<&SavedCluster>,
) -> Option<Client> {
    let saved = saved.filter(|saved| saved.cluster.as_deref() == Some(cluster));
    let mut known = saved.map_or_else(Vec::new, |saved| saved.hosts.clone());
    known.extend(hosts.iter().map(|one| one.host.clone()));
    let is_leaving = |host: &SshHost| hosts.iter().any(|one| one.host == host);
    known.sort_by_key(is_leaving);
    let known: Vec<SshHost> = distinct(&known).into_iter().cloned().collect();
    match connect(&known).await {
        Ok(client) => Some(client),
        Err(error) => {
            eprintln!("WARNING: the other nodes of the cluster are unknown: {error:#}");
            None
        }
    }
}

async fn nodes(client: &Client) -> Result<Vec<Known>> {
    let nodes = client.nodes().await?.into_iter();
    let nodes = nodes.map(|(node, _)| Known {
        id: node.id.to_string(),
        hostname: node.description.hostname,
        role: node.spec.role,
    });
    Ok(nodes.collect())
}

/// The nodes that remain.
///
/// # Errors
/// They would have no manager.
fn rest(nodes: &[Known], leaving: &[Leaving<'_>]) -> Result<Vec<Known>> {
    let leaving = leaving.iter().filter_map(|one| one.facts.member.as_ref());
    let leaving: Vec<&str> = leaving.map(|member| member.node.as_str()).collect();
    remaining(nodes, &leaving)
}

fn remaining(nodes: &[Known], leaving: &[&str]) -> Result<Vec<Known>> {
    let rest = nodes
        .iter()
        .filter(|node| !leaving.contains(&node.id.as_str()));
    let rest: Vec<Known> = rest.cloned().collect();
    let names: Vec<&str> = rest.iter().map(|node| node.hostname.as_str()).collect();
    ensure!(
        rest.is_empty() || rest.iter().any(|node| node.role == Role::Manager),
        "the cluster would lose its last manager, but {} would remain: list all hosts; to keep the cluster, first run \
         `swarmlet node promote NODE`",
        names.join(", ")
    );
    Ok(rest)
}

/// What is about to happen.
fn plan(hosts: &[Leaving<'_>], rest: &[Known]) -> String {
    let rows = hosts.iter().map(|one| {
        let text = match one.facts.is_packaged {
            true => "remove the node with its state and containers; keep the package",
            false => "remove swarmlet with its state and containers",
        };
        vec![one.host.to_string(), text.to_owned()]
    });
    let table = columns(&["HOST", "PLAN"], &rows.collect::<Vec<_>>());
    let effect = match rest {
        [] => "The cluster is deleted, with its services, secrets and configs.".to_owned(),
        rest => format!(
            "The cluster continues with {}.",
            counted(rest.len(), "node")
        ),
    };
    format!("{table}\n{effect} Docker volumes are kept.\n")
}

/// Names the volumes whose data is only on the hosts.
async fn warn_of_data(
    hosts: &[Leaving<'_>],
    action: AssessedAction,
    client: &Client,
) -> Result<()> {
    let members = hosts.iter().filter_map(|one| one.facts.member.as_ref());
    let nodes: Vec<&str> = members.map(|member| member.node.as_str()).collect();
    losses::assess(action, &nodes, client)
        .await?
        .print("WARNING: ");
    Ok(())
}

/// Removes hosts from a cluster that continues.
async fn leave<'a>(hosts: &mut [Leaving<'a>], client: &Client) -> Vec<(&'a SshHost, Failure)> {
    for one in hosts {
        let node = one.facts.member.as_ref().map(|member| member.node.clone());
        if let Err(failure) = one.remove("").await {
            return vec![failure];
        }
        let Some(id) = node else { continue };
        let request = v1::RemoveNodeRequest {
            id,
            ..Default::default()
        };
        if let Err(error) = call(client.control().remove_node(request)).await {
            eprintln!(
                "WARNING: `swarmlet node ls` still shows the node of {}: {error}",
                one.host
            );
        }
    }
    Vec::new()
}

impl<'a> Leaving<'a> {
    /// Removes the node, and swarmlet unless a package has installed it. `how` is for `swarmlet leave`.
    async fn remove(&mut self, how: &str) -> Result<(), (&'a SshHost, Failure)> {
        let mut tasks = Vec::new();
        // With --force, the removal of the program ends the node as well, and asks no other manager.
        if self.facts.member.is_some() && (how.is_empty() || self.facts.is_packaged) {
            tasks.push(format!("leave {how}"));
        }
        if !self.facts.is_packaged {
            tasks.push("uninstall".to_owned());
        }
        for task in tasks {
            let result = self.session.done(task.trim()).await;
            result.map_err(|failure| (self.host, failure))?;
        }
        eprintln!("{}: removed", self.host);
        Ok(())
    }
}

/// Removes hosts from the saved cluster.
fn forget(file: &SavedFile, saved: Option<SavedCluster>, gone: &[&SshHost]) -> Result<()> {
    let Some(mut saved) = saved else {
        return Ok(());
    };
    saved.hosts.retain(|host| !gone.contains(&host));
    if saved.hosts.is_empty() {
        file.remove()?;
    } else {
        file.save(&saved)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_that_remains_has_a_manager() {
        let node = |id: &str, role| Known {
            id: id.to_owned(),
            hostname: format!("host-{id}"),
            role,
        };
        let nodes = [
            node("1", Role::Manager),
            node("2", Role::Worker),
            node("3", Role::Worker),
        ];
        let check = |leaving: &[&str], expected: Result<&[&str], &str>| {
            let found = remaining(&nodes, leaving);
            let found = found
                .as_ref()
                .map(|rest| rest.iter().map(|node| &*node.id).collect::<Vec<_>>());
            match expected {
                Ok(expected) => assert_eq!(found.unwrap(), expected),
                Err(expected) => assert!(found.unwrap_err().to_string().contains(expected)),
            }
        };
        check(&["3"], Ok(&["1", "2"]));
        check(&["1", "2", "3"], Ok(&[]));
        check(&["1"], Err("but host-2, host-3 would remain"));
    }

    #[test]
    fn removed_hosts_are_forgotten() {
        let dir = tempfile::tempdir().unwrap();
        let file = SavedFile(dir.path().join("context.json"));
        let [a, b] = ["a", "b"].map(|name| name.parse::<SshHost>().unwrap());
        let saved = SavedCluster {
            hosts: vec![a.clone(), b.clone()],
            cluster: None,
        };
        file.save(&saved).unwrap();
        forget(&file, Some(saved.clone()), &[&a]).unwrap();
        assert_eq!(
            file.load().unwrap().unwrap().hosts,
            std::slice::from_ref(&b)
        );
        forget(&file, Some(saved), &[&a, &b]).unwrap();
        assert_eq!(file.load().unwrap(), None);
    }
}
