//! Chooses the daemon that a command talks to.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use super::saved::{SavedCluster, SavedFile};
use super::{SshHost, dial};
use crate::client::{Client, ClientError};

/// The variable with hosts, separated by commas.
const VARIABLE: &str = "SWARMLET_HOST";

/// The variable behind `--socket`.
const SOCKET_VARIABLE: &str = "SWARMLET_SOCKET";

/// How the socket of this machine's daemon was chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum SocketFrom {
    /// By `--socket`.
    Flag,
    /// By `SWARMLET_SOCKET`.
    Variable,
    /// Not by the user.
    #[default]
    Default,
}

/// What the command line says about the daemon to use.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    /// The values of `--host`.
    pub(crate) hosts: Vec<SshHost>,
    pub(crate) socket: PathBuf,
    pub(crate) socket_from: SocketFrom,
}

/// The daemon to use.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Chosen {
    /// The daemon of this machine.
    Socket(PathBuf),
    /// The daemon of any of these hosts.
    Hosts(Vec<SshHost>),
    /// The daemon of any host of the saved cluster.
    Saved(SavedCluster),
}

impl Target {
    /// Connects to the daemon.
    ///
    /// # Errors
    /// The choice is invalid, or no daemon can be reached.
    pub(crate) async fn connect(&self) -> Result<Client> {
        match self.choose()? {
            Chosen::Socket(path) => match Client::connect(&path).await {
                Err(ClientError::NoDaemon(_))
                    if self.socket_from == SocketFrom::Default && !is_host() =>
                {
                    bail!(
                        "Cannot connect to the swarmlet daemon at unix://{}, and no remote cluster is selected: to create a \
                     cluster, run `swarmlet up HOST...`; to use an existing one, run `swarmlet context use HOST...`",
                        path.display()
                    )
                }
                connected => Ok(connected?),
            },
            Chosen::Hosts(hosts) => connect(&hosts).await,
            Chosen::Saved(cluster) => connect(&cluster.hosts).await.context(
                "the saved hosts cannot be used (to change them, run `swarmlet context use`)",
            ),
        }
    }

    /// The hosts that commands use; empty if they use this machine.
    ///
    /// # Errors
    /// Same as [`choose`](Self::choose).
    pub(crate) fn chosen_hosts(&self) -> Result<Vec<SshHost>> {
        Ok(match self.choose()? {
            Chosen::Socket(_) => Vec::new(),
            Chosen::Hosts(hosts) => hosts,
            Chosen::Saved(cluster) => cluster.hosts,
        })
    }

    /// Chooses the daemon.
    ///
    /// # Errors
    /// The variable or the file with the saved cluster is invalid.
    pub(crate) fn choose(&self) -> Result<Chosen> {
        let variable = std::env::var(VARIABLE).unwrap_or_default();
        // Without a home directory, nothing is saved.
        let saved = || SavedFile::of_user().map_or(Ok(None), |file| file.load());
        choose(self, &variable, saved)
    }
}

/// Connects to the daemon of one of the hosts.
///
/// # Errors
/// No host can be used. The error names each of them.
pub(crate) async fn connect(hosts: &[SshHost]) -> Result<Client> {
    Ok(Client::over(dial::channel(hosts).await?))
}

/// Warns of each variable that sends commands to another place than the cluster that was just saved.
pub(crate) fn warn_of_overrides() {
    for name in [VARIABLE, SOCKET_VARIABLE] {
        let value = std::env::var(name).unwrap_or_default();
        if !value.trim_matches([',', ' ']).is_empty() {
            eprintln!(
                "warning: {name}={value} overrides the saved hosts: to use the saved hosts in this shell, run `unset \
                 {name}`"
            );
        }
    }
}

/// Whether this machine has the files of a daemon, unlike a user's computer.
fn is_host() -> bool {
    ["/var/lib/swarmlet", "/etc/swarmlet"]
        .iter()
        .any(|path| Path::new(path).exists())
}

/// Flags come before variables, and both come before the saved cluster.
fn choose(
    target: &Target,
    variable: &str,
    saved: impl FnOnce() -> Result<Option<SavedCluster>>,
) -> Result<Chosen> {
    let socket = |path: &Path| Ok(Chosen::Socket(path.to_owned()));
    if !target.hosts.is_empty() {
        return Ok(Chosen::Hosts(target.hosts.clone()));
    }
    if target.socket_from == SocketFrom::Flag {
        return socket(&target.socket);
    }
    let hosts = variable.split(',').map(str::trim);
    let hosts = hosts.filter(|text| !text.is_empty()).map(|text| {
        let host = text.parse::<SshHost>().map_err(anyhow::Error::msg);
        host.with_context(|| format!("invalid {VARIABLE}: '{text}'"))
    });
    let hosts: Vec<SshHost> = hosts.collect::<Result<_>>()?;
    if !hosts.is_empty() {
        return Ok(Chosen::Hosts(hosts));
    }
    if target.socket_from == SocketFrom::Variable {
        return socket(&target.socket);
    }
    match saved()? {
        Some(cluster) if !cluster.hosts.is_empty() => Ok(Chosen::Saved(cluster)),
        _ => socket(&target.socket),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(text: &str) -> Vec<SshHost> {
        text.split_whitespace()
            .map(|one| one.parse().unwrap())
            .collect()
    }

    #[test]
    fn flags_come_before_variables_and_these_before_the_saved_cluster() {
        use SocketFrom::{Default, Flag, Variable};

        let check =
            |flag: &str, from: SocketFrom, variable: &str, saved: &str, expected: Chosen| {
                let target = Target {
                    hosts: hosts(flag),
                    socket: "/s".into(),
                    socket_from: from,
                };
                let saved = SavedCluster {
                    hosts: hosts(saved),
                    cluster: None,
                };
                let chosen = choose(&target, variable, || Ok(Some(saved)));
                assert_eq!(chosen.unwrap(), expected);
            };
        let socket = || Chosen::Socket("/s".into());
        check("a b", Flag, "c", "d", Chosen::Hosts(hosts("a b")));
        check("", Flag, "c", "d", socket());
        check("", Variable, "c, x@d", "d", Chosen::Hosts(hosts("c x@d")));
        check("", Variable, "", "d", socket());
        let saved = SavedCluster {
            hosts: hosts("d"),
            cluster: None,
        };
        check("", Default, "", "d", Chosen::Saved(saved));
        check("", Default, ",", "", socket());
    }

    #[test]
    fn an_invalid_variable_is_an_error() {
        let target = Target {
            hosts: Vec::new(),
            socket: "/s".into(),
            socket_from: SocketFrom::Default,
        };
        let error = choose(&target, "tcp://h", || Ok(None)).unwrap_err();
        assert_eq!(
            format!("{error:#}"),
            "invalid SWARMLET_HOST: 'tcp://h': expected ssh://[USER@]HOST[:PORT] or aws://CLUSTER"
        );
    }
}
