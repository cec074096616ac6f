//! Checks the connection to a cluster that this host is about to join.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use swarmlet_core::model::Closed;
use swarmlet_daemon::resolve::resolve;
use swarmlet_proto::clock::now;
use swarmlet_proto::own_address::is_own;
use swarmlet_proto::token::JoinToken;
use swarmlet_proto::transport::{JoinError, pinned_channel};
use swarmlet_proto::v1;
use swarmlet_proto::v1::ca_client::CaClient;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tonic::Code;

use super::{Case, Finding};

const MANAGER: &str = "manager";

const CLUSTER_PORT: &str = "cluster port from outside";

/// Time for a connect: a lost packet is sent again after a second.
const CONNECT: Duration = Duration::from_secs(3);

/// Time for the manager's reply: it tries this host's ports for two seconds.
const CHECK: Duration = Duration::from_secs(8);

/// Clock difference that certificates tolerate but users notice in logs.
const CLOCK_LIMIT_MS: u64 = 1000;

/// Tries all given managers. The first one that answers is used for the other checks.
pub(super) async fn look(
    case: &Case,
    remotes: &[String],
    token: Option<&JoinToken>,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut reached = None;
    for remote in remotes {
        match resolve(remote).await {
            Err(error) => {
                findings.push(Finding::problem(MANAGER, error.to_string(), error.remedy()));
            }
            Ok(addresses) => {
                for address in addresses {
                    let found = connect(case, address).await;
                    if found.level == super::Level::Ok {
                        reached = reached.or(Some(address));
                    }
                    findings.push(found);
                }
            }
        }
    }
    match (reached, token) {
        (Some(address), Some(token)) => findings.extend(ask(case, address, token).await),
        (Some(_), None) => findings.push(Finding::warning(
            "token",
            "no token was passed, so the clock and the managers' access to this host's ports were not checked",
            "pass the join token with --token-file; to print the token on a manager, run `swarmlet join-token worker`",
        )),
        (None, _) => {}
    }
    findings
}

async fn connect(case: &Case, address: SocketAddr) -> Finding {
    let closed = match timeout(CONNECT, TcpStream::connect(address)).await {
        Ok(Ok(_)) => return Finding::ok(MANAGER, format!("{address} is reachable")),
        Err(_) => Closed::Dropped,
        Ok(Err(error)) => match error.kind() {
            ErrorKind::ConnectionRefused => Closed::Refused,
            ErrorKind::TimedOut => Closed::Dropped,
            _ => Closed::Unreachable,
        },
    };
    let own = case.address(address);
    let own = own.map_or_else(|_| "this host".to_owned(), |own| own.ip().to_string());
    let open = format!(
        "open TCP {} from {own} to {} (security group, firewall)",
        address.port(),
        address.ip()
    );
    let remedy = match closed {
        Closed::Refused => format!("check that a manager runs there; {open}"),
        Closed::Dropped | Closed::Unreachable => open,
    };
    Finding::problem(
        MANAGER,
        format!("cannot connect to {address}: {closed}"),
        remedy,
    )
}

/// Asks a manager to check this host.
async fn ask(case: &Case, address: SocketAddr, token: &JoinToken) -> Vec<Finding> {
    let channel = match pinned_channel(address, token.ca_digest).await {
        Ok(channel) => channel,
        Err(error) => {
            let remedy = match error {
                JoinError::WrongDigest { .. } => "use a join token from a manager of that cluster",
                _ => "check that this is the address of a swarmlet manager",
            };
            return vec![Finding::problem("token", error.to_string(), remedy)];
        }
    };
    let own = match case.address(address) {
        Ok(own) => own,
        Err(error) => {
            let remedy = "set --advertise-addr to an address at which other nodes can reach this \
                          host";
            return vec![Finding::problem("address", format!("{error:#}"), remedy)];
        }
    };
    let listening = Listening::start(case, own).await;
    let request = v1::CheckRequest {
        secret: token.secret.to_string(),
        ports: listening
            .ports
            .iter()
            .map(|port| u32::from(port.number))
            .collect(),
        address: own.ip().to_string(),
    };
    let sent = now().0;
    let answer = timeout(CHECK, CaClient::new(channel).check(request)).await;
    let answer = match answer {
        Ok(Ok(answer)) => answer.into_inner(),
        Ok(Err(status)) => {
            let (subject, remedy) = match status.code() {
                Code::InvalidArgument => {
                    ("address", "choose another address with --advertise-addr")
                }
                _ => (
                    "token",
                    "to print a valid token on a manager, run `swarmlet join-token worker`",
                ),
            };
            return vec![Finding::problem(subject, status.message(), remedy)];
        }
        Err(_) => {
            let found = format!("the manager at {address} does not respond");
            return vec![Finding::problem("token", found, "check the manager's log")];
        }
    };
    let mut findings = vec![
        Finding::ok(
            "token",
            format!("valid: this host would join as a {}", answer.role),
        ),
        clock(sent, answer.now_ms, now().0),
    ];
    findings.extend(from_outside(&listening.ports, &answer, address));
    findings
}

/// Compares the clocks. The manager read its clock at some moment between request and reply, so
/// only a time outside of this interval is a difference.
fn clock(sent_ms: u64, theirs_ms: u64, received_ms: u64) -> Finding {
    const SUBJECT: &str = "clock";
    let (off, side) = if theirs_ms < sent_ms {
        (sent_ms - theirs_ms, "ahead of")
    } else {
        (theirs_ms.saturating_sub(received_ms), "behind")
    };
    if off <= CLOCK_LIMIT_MS {
        return Finding::ok(SUBJECT, "in sync with the manager's clock");
    }
    Finding::problem(
        SUBJECT,
        format!("{} s {side} the manager's clock", off.div_ceil(1000)),
        "set the clock, and enable a time service (chrony, or `timedatectl set-ntp true`)",
    )
}

/// A port of this host that the manager must try.
struct OwnPort {
    subject: &'static str,
    /// The range of ports to open in a firewall.
    range: String,
    number: u16,
}

/// Ports on which this host listens while the manager tries them.
struct Listening {
    ports: Vec<OwnPort>,
    _listeners: Vec<TcpListener>,
}

impl Listening {
    /// Listens on the cluster port and one of the ports for tasks, like a node with this
    /// address. The kernel completes the connections, so no accept is needed.
    async fn start(case: &Case, own: SocketAddr) -> Self {
        let stored = case.settings.stored.listening_for(own.ip());
        let (first, last) = stored.task_ports;
        let mut listening = Self {
            ports: Vec::new(),
            _listeners: Vec::new(),
        };
        for number in (first..=last).rev() {
            // If the address belongs to another device, either a router translates it to this
            // host, or it is wrong and the manager finds the port closed. In both cases, listen
            // on the daemon's own address.
            let ip = if is_own(own.ip()) {
                own.ip()
            } else {
                stored.listen.ip()
            };
            if let Ok(listener) = TcpListener::bind((ip, number)).await {
                let range = format!("{first}-{last}");
                listening.add("task ports from outside", range, number, Some(listener));
                break;
            }
        }
        // If the port is in use, the likely reason is a swarmlet daemon, which answers as well.
        let port = own.port();
        let listener = TcpListener::bind(stored.listen).await.ok();
        listening.add(CLUSTER_PORT, port.to_string(), port, listener);
        listening
    }

    fn add(
        &mut self,
        subject: &'static str,
        range: String,
        number: u16,
        listener: Option<TcpListener>,
    ) {
        self.ports.push(OwnPort {
            subject,
            range,
            number,
        });
        self._listeners.extend(listener);
    }
}

fn from_outside(
    ports: &[OwnPort],
    answer: &v1::CheckResponse,
    manager: SocketAddr,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    // Helps users who gave a wrong address to find the right one.
    let seen = match answer.source == answer.tried {
        true => String::new(),
        false => format!("; the manager sees this host as {}", answer.source),
    };
    for port in ports {
        let tried = answer
            .ports
            .iter()
            .find(|tried| tried.port == u32::from(port.number));
        let Some(tried) = tried else { continue };
        let Some(found) = tried.found else {
            let open = format!("open from the managers to {}", answer.tried);
            findings.push(Finding::ok(port.subject, open));
            continue;
        };
        let what = match v1::Closed::try_from(found) {
            Ok(v1::Closed::Refused) => Closed::Refused.to_string(),
            Ok(v1::Closed::Unreachable) => Closed::Unreachable.to_string(),
            Ok(v1::Closed::Dropped | v1::Closed::Unspecified) | Err(_) => {
                Closed::Dropped.to_string()
            }
        };
        let found = format!(
            "the managers cannot connect to TCP {} of {}: {what}{seen}",
            port.range, answer.tried
        );
        let remedy = format!(
            "open TCP {} from {} and all other nodes to {} (security group, firewall)",
            port.range,
            manager.ip(),
            answer.tried
        );
        // Only managers receive calls on the cluster port.
        let needed = port.subject != CLUSTER_PORT || answer.role == "manager";
        findings.push(if needed {
            Finding::problem(port.subject, found, remedy)
        } else {
            let found = format!("{found}; a worker does not need this port");
            Finding::ok(port.subject, found)
        });
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::super::Level;
    use super::*;

    #[test]
    fn the_way_of_the_answer_is_no_difference_of_clocks() {
        let check =
            |theirs, expected: &str| assert_eq!(clock(10_000, theirs, 14_000).found, expected);
        check(10_000, "in sync with the manager's clock");
        check(14_000, "in sync with the manager's clock");
        check(9_000, "in sync with the manager's clock");
        check(8_999, "2 s ahead of the manager's clock");
        check(15_000, "in sync with the manager's clock");
        check(75_000, "61 s behind the manager's clock");
    }

    #[test]
    fn closed_ports_name_both_ends() {
        let ports = [
            OwnPort {
                subject: "task ports from outside",
                range: "20000-29999".to_owned(),
                number: 29_999,
            },
            OwnPort {
                subject: "cluster port from outside",
                range: "2377".to_owned(),
                number: 2377,
            },
        ];
        let answer = |role: &str| v1::CheckResponse {
            now_ms: 1,
            role: role.to_owned(),
            source: "10.0.0.4".to_owned(),
            tried: "10.0.0.4".to_owned(),
            ports: [29_999, 2377]
                .map(|port| v1::PortCheck {
                    port,
                    found: Some(v1::Closed::Dropped.into()),
                })
                .to_vec(),
        };
        let manager = "10.0.0.1:2377".parse().unwrap();
        let found = from_outside(&ports, &answer("worker"), manager);
        assert_eq!(found[0].level, Level::Problem);
        assert_eq!(
            found[0].remedy,
            "open TCP 20000-29999 from 10.0.0.1 and all other nodes to 10.0.0.4 (security group, \
             firewall)"
        );
        assert_eq!(found[1].level, Level::Ok);
        let found = from_outside(&ports, &answer("manager"), manager);
        assert_eq!(found[1].level, Level::Problem);
        let mut elsewhere = answer("worker");
        elsewhere.tried = "10.1.0.4".to_owned();
        elsewhere.ports[1].found = None;
        let found = from_outside(&ports, &elsewhere, manager);
        assert_eq!(
            found[0].found,
            "the managers cannot connect to TCP 20000-29999 of 10.1.0.4: packets are dropped; the \
             manager sees this host as 10.0.0.4"
        );
        assert_eq!(found[1].found, "open from the managers to 10.1.0.4");
    }
}
