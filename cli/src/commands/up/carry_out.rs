//! Changes the hosts as planned.

use std::slice;
use std::time::Duration;

use futures_util::future::join_all;
use swarmlet_core::model::{NodeState, Role};
use swarmlet_proto::v1;
use tokio::time::{Instant, sleep};

use super::Failures;
use super::facts::Facts;
use super::inspect::{Inspected, flag, problems};
use super::plan::Change;
use super::program::Delivery;
use crate::args::{NodeRoleArgs, UpArgs};
use crate::client::{Client, call};
use crate::commands::role;
use crate::remote::{Failure, SshHost, connect};
use crate::waiting::Wait;

/// Time for a node to be ready after it has joined or restarted. This takes about a second.
const READY: Duration = Duration::from_secs(60);

/// Interval between two checks of a node.
const POLL: Duration = Duration::from_millis(200);

/// What to do after a failure that does not name a remedy.
const AGAIN: &str = "fix this, then run the same command again";

/// A host and what becomes of it.
pub(super) struct Work<'a> {
    pub(super) host: Inspected<'a>,
    pub(super) change: Change,
    pub(super) args: &'a UpArgs,
}

/// The result of all work.
pub(super) struct Done<'a> {
    /// The cluster, if there is one.
    pub(super) client: Option<Client>,
    pub(super) failures: Failures<'a>,
}

/// Installs the programs, and then creates the cluster or adds the hosts to it. `client` is for an existing cluster.
///
/// After a failure, the next step does not begin. Each step leaves the hosts in a state that a repeated call
/// continues.
pub(super) async fn carry_out<'a>(mut work: Vec<Work<'a>>, client: Option<Client>) -> Done<'a> {
    let mut client = client;
    let newcomers = work.iter_mut().filter(|one| one.change.is_new());
    let mut result = all(newcomers.map(Work::install)).await;
    if result.is_ok() {
        result = change_nodes(&mut work, &mut client).await;
    }
    Done {
        client,
        failures: result.err().unwrap_or_default(),
    }
}

/// Works on several hosts at once.
async fn all<'a>(
    work: impl Iterator<Item = impl Future<Output = Result<(), Failures<'a>>>>,
) -> Result<(), Failures<'a>> {
    let results = join_all(work).await.into_iter();
    let failures: Failures<'a> = results.filter_map(Result::err).flatten().collect();
    if failures.is_empty() {
        return Ok(());
    }
    Err(failures)
}

async fn change_nodes<'a>(
    work: &mut [Work<'a>],
    client: &mut Option<Client>,
) -> Result<(), Failures<'a>> {
    if let Some(first) = work.iter_mut().find(|one| one.change == Change::Create) {
        let of_ssh = first.host.facts.advertised().map(|it| it.to_string());
        let address = first.args.advertise_addr.clone().or(of_ssh);
        let pool = flag("default-addr-pool", first.args.default_addr_pool);
        let task = format!("init{}{pool}", flag("advertise-addr", address));
        first.run(&task, "created the cluster").await?;
        let host = first.host.host;
        let connected = connect(slice::from_ref(host)).await;
        *client = Some(connected.map_err(|error| failed(host, &error))?);
    }
    let Some(client) = client else {
        return Ok(());
    };
    // One after the other, so that the cluster keeps a majority of managers.
    for one in work.iter_mut().filter(|one| one.is_upgrade()) {
        one.install().await?;
        one.wait(client).await?;
    }
    for one in work.iter_mut() {
        match one.change {
            Change::Promote => one.promote(client).await?,
            Change::Join(Role::Manager) => one.join(Role::Manager, client).await?,
            _ => {}
        }
    }
    let workers = work.iter_mut();
    let workers = workers.filter(|one| one.change == Change::Join(Role::Worker));
    all(workers.map(|one| one.join(Role::Worker, client))).await?;
    let newcomers = work.iter_mut().filter(|one| one.change.is_new());
    all(newcomers.map(|one| one.wait(client))).await
}

fn failed<'a>(host: &'a SshHost, error: &anyhow::Error) -> Failures<'a> {
    vec![(host, Failure::new(format!("{error:#}"), AGAIN))]
}

impl<'a> Work<'a> {
    /// Whether the program of a member is replaced.
    fn is_upgrade(&self) -> bool {
        !self.change.is_new() && self.host.delivery != Delivery::Keep
    }

    /// Gives the host a task that must succeed, and reports its end.
    async fn run(&mut self, task: &str, done: &str) -> Result<(), Failures<'a>> {
        let host = self.host.host;
        let result = self.host.session.done(task).await;
        result.map_err(|failure| vec![(host, failure)])?;
        eprintln!("{host}: {done}");
        Ok(())
    }

    /// Installs the program if it is not the current one, and starts the daemon.
    async fn install(&mut self) -> Result<(), Failures<'a>> {
        if self.host.needs_engine {
            self.start_engine().await?;
        }
        let task = match self.host.facts.is_packaged {
            true => "start",
            false => "install",
        };
        self.run(task, "installed swarmlet").await
    }

    /// Installs Docker if it is missing, and starts it. Only now can `doctor` check its version and its disks.
    async fn start_engine(&mut self) -> Result<(), Failures<'a>> {
        let host = self.host.host;
        let one = |failure| vec![(host, failure)];
        if !self.host.facts.has_dockerd {
            eprintln!("{host}: installing Docker");
        }
        self.host.session.done("engine").await.map_err(one)?;
        let answer = self.host.session.run("doctor").await.map_err(one)?;
        let problems = problems(&answer.text);
        if !problems.is_empty() {
            return Err(problems.into_iter().flat_map(one).collect());
        }
        eprintln!("{host}: started Docker");
        Ok(())
    }

    async fn join(&mut self, role: Role, client: &Client) -> Result<(), Failures<'a>> {
        let request = v1::JoinTokenRequest {
            role: role.to_string(),
            rotate: false,
        };
        let answer = call(client.control().join_token(request)).await;
        let answer = answer.map_err(|error| failed(self.host.host, &error.into()))?;
        let address = flag("advertise-addr", self.args.advertise_addr.as_ref());
        let (token, managers) = (answer.token, answer.addresses.join(" "));
        let task = format!("join {token}{address} {managers}");
        self.run(&task, &format!("joined as a {role}")).await
    }

    async fn promote(&mut self, client: &Client) -> Result<(), Failures<'a>> {
        let node = self.host.facts.member.as_ref();
        let nodes = node.map(|member| member.node.clone()).into_iter().collect();
        let promoted = role::change(&NodeRoleArgs { nodes }, Role::Manager, client).await;
        promoted.map_err(|error| failed(self.host.host, &error))
    }

    /// Waits until the managers consider the node of the host ready.
    async fn wait(&mut self, client: &Client) -> Result<(), Failures<'a>> {
        let host = self.host.host;
        let _wait = Wait::at_most(READY, format!("the node of {host} to be ready"));
        let end = Instant::now() + READY;
        loop {
            let output = self.host.session.done("info").await;
            let output = output.map_err(|failure| vec![(host, failure)])?;
            let reason = match Facts::parse(&output).member {
                Some(member) => obstacle(client, &member.node).await,
                None => Some("its daemon is starting".to_owned()),
            };
            let Some(reason) = reason else {
                return Ok(());
            };
            if Instant::now() > end {
                let what = format!("the node is not ready: {reason}");
                let remedy = "on the host, run `swarmlet doctor`";
                return Err(vec![(host, Failure::new(what, remedy))]);
            }
            sleep(POLL).await;
        }
    }
}

/// Why a node is not ready yet.
async fn obstacle(client: &Client, id: &str) -> Option<String> {
    let nodes = match client.nodes().await {
        Ok(nodes) => nodes,
        Err(error) => return Some(error.to_string()),
    };
    let node = nodes.iter().find(|(node, _)| node.id.as_str() == id);
    let Some((node, manager_status)) = node else {
        return Some("it is not in the managers' list of nodes".to_owned());
    };
    if node.status.state != NodeState::Ready {
        return Some(format!("{}: {}", node.status.state, node.status.message));
    }
    (manager_status == "unreachable").then(|| "the leader cannot reach it".to_owned())
}
