//! The node's HTTP pages: `/healthz` for external load balancers, `/metrics` for
//! Prometheus.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use anyhow::{Context, Result};
use swarmlet_core::model::{Cidr, is_public};
use swarmlet_lb::pages::{self, Answer, Pages};
use tokio::net::{TcpListener, TcpSocket};
use tokio_util::sync::CancellationToken;

use crate::health::{UnreachablePorts, health, warnings};
use crate::interfaces::{self, Local};
use crate::metrics;
use crate::view::{Phase, Views};

/// Binds the port.
///
/// # Errors
/// The port is in use.
pub(crate) async fn bind(address: SocketAddr) -> Result<TcpListener> {
    TcpListener::bind(address).await.with_context(|| {
        format!(
            "cannot serve the health page on {address} (choose another address with --http-addr)"
        )
    })
}

/// Serves the pages until `end`.
pub(crate) async fn serve(listener: TcpListener, views: Views, end: CancellationToken) {
    let unreachable = UnreachablePorts::default();
    let node = Node { views, unreachable };
    let ipv6 = serve_ipv6(listener.local_addr().ok(), node.clone());
    let both = async { tokio::join!(pages::serve(listener, node), ipv6) };
    // Responses in progress do not delay the shutdown.
    end.run_until_cancelled(both).await;
}

/// Extends "all IPv4 addresses" to IPv6 once the node advertises such an address: other nodes probe this port there.
async fn serve_ipv6(bound: Option<SocketAddr>, node: Node) -> Option<()> {
    let port = bound.filter(|it| it.ip() == Ipv4Addr::UNSPECIFIED)?.port();
    let is_ipv6 = |phase: &Phase| phase.active().is_some_and(|it| it.address.is_ipv6());
    node.views.subscribe().wait_for(is_ipv6).await.ok()?;
    match bind_ipv6(port) {
        Ok(listener) => pages::serve(listener, node).await,
        Err(error) => tracing::error!(%error, port, "cannot serve the health page with IPv6"),
    }
    Some(())
}

fn bind_ipv6(port: u16) -> io::Result<TcpListener> {
    let socket = TcpSocket::new_v6()?;
    socket.set_reuseaddr(true)?;
    rustix::net::sockopt::set_ipv6_v6only(&socket, true)?;
    socket.bind((Ipv6Addr::UNSPECIFIED, port).into())?;
    socket.listen(1024)
}

#[derive(Clone)]
struct Node {
    views: Views,
    unreachable: UnreachablePorts,
}

impl Pages for Node {
    async fn page(&self, path: &str) -> Option<Answer> {
        let phase = self.views.now();
        match path {
            "/healthz" => {
                let mut warnings = warnings(&phase);
                warnings.extend(self.unreachable.lines(&phase).await);
                let reasons = health(&self.views).err().unwrap_or_default();
                Some(Answer::health(&reasons, &warnings))
            }
            "/metrics" => Some(Answer::metrics(&metrics::page(&phase).await)),
            _ => None,
        }
    }

    fn refusal(&self, path: &str, peer: IpAddr, local: IpAddr) -> Option<String> {
        let phase = (path == "/metrics").then(|| self.views.now())?;
        let active = phase.active()?;
        let table = active.agent.table();
        // Before its first table, a node does not know the setting.
        let readers = table
            .as_ref()
            .map_or(Some(&[][..]), |table| table.metrics_readers.as_deref())?;
        let peer = peer.to_canonical();
        (!may_read_metrics(peer, [local, active.address.ip()], readers, interfaces::all)).then(|| format!(
            "{peer} may not read the metrics: list its network, with those that are already allowed, in `swarmlet cluster update --metrics-allow`\n"
        ))
    }
}

/// A public client shows that the node has a public address, even if a gateway translates that, as on EC2.
fn may_read_metrics(
    peer: IpAddr,
    own: [IpAddr; 2],
    readers: &[Cidr],
    interfaces: impl FnOnce() -> Vec<Local>,
) -> bool {
    let is_on_host = |local: &Local| {
        local.address() == peer || (local.is_internal() && local.network.contains(peer))
    };
    !own.into_iter().chain([peer]).any(is_public)
        || readers.iter().any(|network| network.contains(peer))
        || interfaces().iter().any(is_on_host)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    async fn ask(address: SocketAddr, request: &str) -> String {
        let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }

    #[test]
    fn a_node_with_a_public_address_shows_metrics_only_to_the_cluster_and_its_readers() {
        let interfaces = || {
            let all = [
                ("lo", "127.0.0.1/8"),
                ("eth0", "192.0.2.1/24"),
                ("docker0", "172.17.0.1/16"),
            ];
            Vec::from(all.map(|(name, network)| Local {
                interface: name.to_owned(),
                network: network.parse().unwrap(),
            }))
        };
        let readers = ["192.0.2.2", "198.51.100.0/24"].map(|text| text.parse().unwrap());
        for (own, peer, expected) in [
            ("192.0.2.1", "192.0.2.2", true),
            ("192.0.2.1", "198.51.100.7", true),
            ("192.0.2.1", "127.0.0.1", true),
            ("192.0.2.1", "172.17.0.5", true),
            ("192.0.2.1", "192.0.2.3", false),
            ("192.0.2.1", "10.0.0.9", false),
            ("10.0.0.1", "10.0.0.9", true),
            ("10.0.0.1", "203.0.113.9", false),
        ] {
            let found = may_read_metrics(
                peer.parse().unwrap(),
                [own.parse().unwrap(); 2],
                &readers,
                interfaces,
            );
            assert_eq!(found, expected, "{peer} at {own}");
        }
    }

    #[tokio::test]
    async fn pages_need_no_host_header() {
        let listener = bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let address = listener.local_addr().unwrap();
        let end = CancellationToken::new();
        let serving = tokio::spawn(serve(listener, Views::new(Phase::Inactive), end.clone()));
        let answer = ask(address, "GET /healthz HTTP/1.0\r\n\r\n").await;
        assert!(answer.starts_with("HTTP/1.0 503"), "{answer}");
        assert!(
            answer.ends_with("the node is not part of a swarm\n"),
            "{answer}"
        );
        let answer = ask(
            address,
            "GET /healthz HTTP/1.1\r\nConnection: close\r\n\r\n",
        )
        .await;
        assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
        let answer = ask(address, "GET /metrics HTTP/1.0\r\n\r\n").await;
        assert!(answer.contains("swarmlet_node_active 0\n"), "{answer}");
        assert!(answer.ends_with("# EOF\n"), "{answer}");
        end.cancel();
        serving.await.unwrap();
    }
}
