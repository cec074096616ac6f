//! `up`: installs swarmlet on hosts with `ssh`, and makes them one cluster.
//!
//! ```text
//! inspect all hosts ─→ obstacles, or a plan ─→ install on all hosts ─→ init ─→ join ─→ save the hosts
//! ```
//!
//! [`inspect`] looks at a host, [`plan`] decides, and [`carry_out`] changes the hosts. Until then, a host has only a
//! temporary file, which is removed when the connection ends. Each step leads to a state that the next call
//! recognises, so a call that was cut off is completed by repeating it.
//!
//! There is one `ssh` process for each host. It runs the script `remote/host.sh`, which reads tasks from its input.
//! `down` uses the same script.
//!
//! 1. A host reports its processor, its program and its node. It gets the program as a temporary file if it needs it,
//!    and this file runs `swarmlet doctor`.
//! 2. `plan.rs` decides from all reports: to which cluster the hosts belong, and in which role. It is a pure function,
//!    and so is the choice of the program (`program.rs`).
//! 3. `swarmlet install`, `init` and `join` do the work, as for a user on the host. Members of a cluster are upgraded
//!    one after the other.
//!
//! # Invariants
//!
//! - Nothing is installed anywhere while any host has an obstacle. All obstacles are reported together.
//! - A repeated call changes nothing if all is done. It never changes the role of a member, unless a new host completes
//!   the three managers.
//! - A host never moves from one cluster to another.
//! - No token is in the arguments of a process, and no call waits for a question of `ssh` or `sudo`.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | a host cannot be reached, its key is unknown, or `sudo` asks for a password | nothing is changed, and the message says what to do |
//! | the connection to a host breaks, or the user presses Ctrl-C | the host completes its current task. The other hosts complete theirs, and the next step does not begin. |
//! | with `--docker`, the packages of a host cannot be installed | no host joins, and a repeated call continues |
//! | a host belongs to another cluster | nothing is changed |
//! | a host has an older version | it is upgraded, unless it has a package |
//! | a host has a newer version | nothing is changed: this computer needs the newer version |
//! | two calls at the same time | each has its own temporary files. A host that has joined a cluster in the meantime refuses the second one. |
//! | a manager is lost later | commands use the next saved host, after 2 s |

mod carry_out;
pub(super) mod facts;
mod inspect;
mod plan;
mod program;

use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use futures_util::future::join_all;
use swarmlet_core::model::{Cidr, Role};

use crate::args::UpArgs;
use crate::client::Client;
use crate::output::{columns, counted, print};
use crate::remote::{Chosen, Failure, SavedCluster, SavedFile, SshHost, Target, connect};
use crate::version::OWN_VERSION;
use carry_out::{Done, Work, carry_out};
use inspect::{Inspected, MissingEngine, inspect};
use plan::{Change, Home, Wish, changes, home};
use program::{Delivery, Program, offered};

/// Hosts with what went wrong there.
pub(super) type Failures<'a> = Vec<(&'a SshHost, Failure)>;

/// `swarmlet up`.
///
/// # Errors
/// An error for the user.
pub(crate) async fn run(args: &UpArgs, target: &Target) -> Result<ExitCode> {
    let programs = offered(&args.binary)?;
    let file = SavedFile::of_user()?;
    let saved = file.load()?;
    let wish = Wish {
        saved: saved.as_ref().and_then(|saved| saved.cluster.as_deref()),
        has_default: has_cluster(target).await?,
        new: args.new_cluster,
    };
    let hosts = distinct(&args.hosts);
    eprintln!("Checking {}.", counted(hosts.len(), "host"));
    let (ready, mut obstacles) = look(&hosts, &programs, args).await;
    let seen: Vec<_> = ready
        .iter()
        .map(|one| (one.host, one.facts.member.as_ref()))
        .collect();
    let home = match home(&seen, &wish) {
        Ok(home) if obstacles.is_empty() => home,
        found => {
            obstacles.extend(found.err().into_iter().flatten());
            report(&obstacles);
            eprintln!("Nothing was changed.");
            return Ok(ExitCode::FAILURE);
        }
    };
    let client = match home {
        Home::New => None,
        Home::OfHosts | Home::Default => Some(client_of(&ready, target).await?),
    };
    if let Some((client, pool)) = client.as_ref().zip(args.default_addr_pool) {
        check_pool(client, pool).await?;
    }
    let managers = match &client {
        Some(client) => managers(client).await?,
        None => 0,
    };
    let roles = ready
        .iter()
        .map(|one| Some(one.facts.member.as_ref()?.role));
    let changes = changes(&roles.collect::<Vec<_>>(), managers);
    print(&shown(&ready, &changes))?;
    let work = ready.into_iter().zip(&changes);
    let work = work.map(|(host, change)| Work {
        host,
        change: *change,
        args,
    });
    let Done { client, failures } = carry_out(work.collect(), client).await;
    report(&failures);
    if let Some(client) = client {
        let cluster = client.info().await?.cluster_id;
        let known = known(home, target.choose()?, saved, &cluster);
        let has_manager = changes.iter().any(|change| change.is_manager());
        // Commands need a manager among the saved hosts.
        if (has_manager || !known.is_empty()) && file.save(&together(known, &hosts, cluster))? {
            let path = file.0.display();
            print(&format!(
                "Saved the hosts in {path}: commands on this computer now use this cluster.\n"
            ))?;
            crate::remote::warn_of_overrides();
        }
        if failures.is_empty() {
            print(&summary(&client).await?)?;
        }
    }
    if failures.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    eprintln!("The other hosts are not affected. To continue, run the same command again.");
    Ok(ExitCode::FAILURE)
}

/// Only a new cluster takes its pool from this command. A repeated command has the same one.
async fn check_pool(client: &Client, wanted: Cidr) -> Result<()> {
    let (_, spec) = client.cluster().await?;
    ensure!(
        spec.address_pool == wanted,
        "the cluster already has the address pool {}: remove --default-addr-pool; to change the pool, first run \
         `swarmlet cluster update --default-addr-pool {wanted}`",
        spec.address_pool
    );
    Ok(())
}

/// Whether commands use a cluster already, to which the hosts can be added.
async fn has_cluster(target: &Target) -> Result<bool> {
    Ok(match target.choose()? {
        Chosen::Hosts(_) | Chosen::Saved(_) => true,
        Chosen::Socket(path) => match Client::connect(&path).await {
            Ok(client) => client.info().await?.role == Role::Manager.to_string(),
            // Most computers have no daemon.
            Err(_) => false,
        },
    })
}

/// Inspects all hosts at once. Returns those that can be used, and the obstacles of all others.
async fn look<'a>(
    hosts: &[&'a SshHost],
    programs: &[Program],
    args: &UpArgs,
) -> (Vec<Inspected<'a>>, Failures<'a>) {
    let missing = match args.docker {
        true => MissingEngine::Install,
        false => MissingEngine::Refuse,
    };
    let advertise = args.advertise_addr.as_deref();
    let inspect = |host: &&'a SshHost| inspect(host, programs, missing, advertise);
    let inspected = join_all(hosts.iter().map(inspect)).await;
    let (mut ready, mut obstacles) = (Vec::new(), Vec::new());
    for (host, found) in hosts.iter().zip(inspected) {
        match found {
            Ok(found) => ready.push(found),
            Err(reasons) => obstacles.extend(reasons.into_iter().map(|reason| (*host, reason))),
        }
    }
    (ready, obstacles)
}

/// Connects to the cluster of the hosts that belong to one, or to the one that commands use.
async fn client_of(hosts: &[Inspected<'_>], target: &Target) -> Result<Client> {
    let managers = hosts.iter().filter(|one| {
        let member = one.facts.member.as_ref();
        member.is_some_and(|member| member.role == Role::Manager)
    });
    let managers: Vec<SshHost> = managers.map(|one| one.host.clone()).collect();
    if !managers.is_empty() {
        return connect(&managers).await;
    }
    target.connect().await.context(
        "the hosts cannot be added to the current cluster (--new-cluster creates another one)",
    )
}

/// The number of managers in the cluster.
async fn managers(client: &Client) -> Result<usize> {
    let nodes = client.nodes().await?;
    let managers = nodes
        .iter()
        .filter(|(node, _)| node.spec.role == Role::Manager);
    Ok(managers.count())
}

/// Prints failures, each with the next step below it.
pub(super) fn report(failures: &Failures<'_>) {
    for (host, Failure { reason, remedy }) in failures {
        eprintln!("Error: {host}: {}", with_settings(reason));
        eprintln!("       -> {}", with_settings(remedy));
    }
}

/// Hosts advise flags of their daemon, which `up` lacks. Their settings file has a variable for each.
fn with_settings(text: &str) -> String {
    const FILE: &str = "in /etc/swarmlet/swarmlet.env";
    let runtime = format!("SWARMLET_RUNTIME=process {FILE}");
    let text = text.replace("--runtime process", &runtime);
    let text = text.replace("--docker-host", &format!("DOCKER_HOST {FILE}"));
    let flags = "listen-addr relay-addr http-addr task-ports data-dir".split(' ');
    flags.fold(text, |text, flag| {
        let variable = flag.to_uppercase().replace('-', "_");
        text.replace(&format!("--{flag}"), &format!("SWARMLET_{variable} {FILE}"))
    })
}

/// Each host once, in the order of the user.
pub(super) fn distinct(hosts: &[SshHost]) -> Vec<&SshHost> {
    let mut distinct: Vec<&SshHost> = Vec::new();
    for host in hosts {
        if !distinct.contains(&host) {
            distinct.push(host);
        }
    }
    distinct
}

/// The plan: a line for each host.
fn shown(hosts: &[Inspected<'_>], changes: &[Change]) -> String {
    let rows = hosts.iter().zip(changes).map(|(one, change)| {
        let installed = one.facts.program.as_ref();
        let installed = installed.map_or("", |program| program.version.as_str());
        let text = step(&one.delivery, installed, *change);
        let engine = match (one.needs_engine, one.facts.has_dockerd) {
            (false, _) => "",
            (true, false) => "install Docker, ",
            (true, true) => "start Docker, ",
        };
        vec![one.host.to_string(), format!("{engine}{text}")]
    });
    columns(&["HOST", "PLAN"], &rows.collect::<Vec<_>>()) + "\n"
}

fn step(delivery: &Delivery, installed: &str, change: Change) -> String {
    let program = match delivery {
        Delivery::Keep => None,
        Delivery::Install(_) => Some(format!("install swarmlet {OWN_VERSION}")),
        Delivery::Upgrade(_) if installed == OWN_VERSION => {
            Some(format!("install another build of swarmlet {OWN_VERSION}"))
        }
        Delivery::Upgrade(_) => Some(format!("upgrade swarmlet {installed} to {OWN_VERSION}")),
    };
    let change = match change {
        Change::Stay(role) => match program {
            Some(_) => None,
            None => Some(format!("no change ({role})")),
        },
        Change::Create => Some("create the cluster".to_owned()),
        Change::Join(role) => Some(format!("join as a {role}")),
        Change::Promote => Some("become a manager".to_owned()),
    };
    let both: Vec<String> = program.into_iter().chain(change).collect();
    both.join(", ")
}

/// The hosts of the cluster that are known without those that the user has named now.
fn known(home: Home, used: Chosen, saved: Option<SavedCluster>, cluster: &str) -> Vec<SshHost> {
    match (home, used) {
        (Home::Default, Chosen::Hosts(hosts)) => hosts,
        // The user may have saved it without its identifier.
        (Home::Default, Chosen::Saved(saved)) => saved.hosts,
        _ => {
            let same = saved.filter(|saved| saved.cluster.as_deref() == Some(cluster));
            same.map_or_else(Vec::new, |saved| saved.hosts)
        }
    }
}

fn together(mut known: Vec<SshHost>, hosts: &[&SshHost], cluster: String) -> SavedCluster {
    known.extend(hosts.iter().copied().cloned());
    SavedCluster {
        hosts: distinct(&known).into_iter().cloned().collect(),
        cluster: Some(cluster),
    }
}

async fn summary(client: &Client) -> Result<String> {
    let nodes = client.nodes().await?.len();
    let managers = managers(client).await?;
    let managers = counted(managers, "manager");
    Ok(format!(
        "The cluster has {}, with {managers}. Next, run `swarmlet selftest`, and then `swarmlet stack deploy`.\n",
        counted(nodes, "node")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plan_says_what_happens_to_a_host() {
        let check = |delivery, installed: &str, change, expected: &str| {
            let own = OWN_VERSION;
            let expected = expected.replace("OWN", own);
            assert_eq!(step(&delivery, installed, change), expected);
        };
        let join = Change::Join(Role::Manager);
        check(
            Delivery::Install(0),
            "",
            Change::Create,
            "install swarmlet OWN, create the cluster",
        );
        check(Delivery::Keep, OWN_VERSION, join, "join as a manager");
        let stay = Change::Stay(Role::Worker);
        check(Delivery::Keep, OWN_VERSION, stay, "no change (worker)");
        check(
            Delivery::Upgrade(0),
            "0.0.1",
            stay,
            "upgrade swarmlet 0.0.1 to OWN",
        );
        let other = "install another build of swarmlet OWN, become a manager";
        check(Delivery::Upgrade(0), OWN_VERSION, Change::Promote, other);
    }

    #[test]
    fn hosts_are_saved_with_those_of_the_same_cluster() {
        let hosts = |names: &str| -> Vec<SshHost> {
            let names = names.split_whitespace();
            names.map(|name| name.parse().unwrap()).collect()
        };
        let saved = |cluster: Option<&str>| SavedCluster {
            hosts: hosts("a b"),
            cluster: cluster.map(str::to_owned),
        };
        let check = |home, used, before: SavedCluster, expected: &str| {
            let known = known(home, used, Some(before), "x");
            let named = hosts("b c");
            let found = together(known, &distinct(&named), "x".to_owned());
            assert_eq!(found.hosts, hosts(expected));
        };
        let socket = || Chosen::Socket("/s".into());
        check(Home::New, socket(), saved(Some("y")), "b c");
        check(Home::OfHosts, socket(), saved(Some("y")), "b c");
        check(Home::OfHosts, socket(), saved(Some("x")), "a b c");
        let used = Chosen::Saved(saved(None));
        check(Home::Default, used, saved(None), "a b c");
        let used = Chosen::Hosts(hosts("d"));
        check(Home::Default, used, saved(Some("y")), "d b c");
    }
}
