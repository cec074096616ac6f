//! A network for measuring balancers. Client, balancer and server are each in a separate namespace,
//! connected in a row; or all of them use the loopback interface of the middle namespace.

use std::net::Ipv4Addr;

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Namespace, Pid, Run, cleanup};

use crate::{client::enter, peers::output};

/// How client, balancer and server are connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// All use the same loopback interface.
    Loopback,
    /// Like separate machines: packets between client and server pass through the balancer's
    /// namespace.
    Hosts,
}

/// The namespaces. Dropping this removes them and all processes in them.
#[derive(Debug)]
pub(crate) struct Testbed {
    // Dropped first, while the processes that hold the namespaces are alive. The cleanup finds
    // processes by their namespaces, and it has no other way to find nginx's workers.
    run: Run,
    client: Namespace,
    middle: Namespace,
    server: Namespace,
}

impl Testbed {
    /// Creates the namespaces.
    pub(crate) fn start() -> Result<Self> {
        ensure!(
            rustix::process::geteuid().is_root(),
            "the benchmark creates network namespaces: run it as root"
        );
        cleanup::remove_dead_runs()?;
        let run = Run::begin()?;
        let namespace = |name: &str| {
            let namespace = run.namespace(name)?;
            shell(&namespace, TUNING)?;
            tune_network(namespace.holder())?;
            Ok::<_, anyhow::Error>(namespace)
        };
        let (client, middle, server) = (
            namespace("client")?,
            namespace("middle")?,
            namespace("server")?,
        );
        cable(&middle, "to-client", &client)?;
        cable(&middle, "to-server", &server)?;
        shell(
            &middle,
            "ip address add 10.76.1.2/24 dev to-client && ip address add 10.76.2.2/24 dev to-server \
             && ip link set to-client up && ip link set to-server up \
             && ip route add local 10.77.0.0/16 dev lo && ip route add 10.78.0.0/16 via 10.76.2.1 \
             && echo 1 >/proc/sys/net/ipv4/ip_forward",
        )?;
        shell(
            &client,
            "ip address add 10.76.1.1/24 dev eth0 && ip link set eth0 up \
             && ip route add default via 10.76.1.2",
        )?;
        shell(
            &server,
            "ip address add 10.76.2.1/24 dev eth0 && ip link set eth0 up \
             && ip route add default via 10.76.2.2 && ip route add local 10.78.0.0/16 dev lo",
        )?;
        Ok(Self {
            run,
            client,
            middle,
            server,
        })
    }

    /// The client's namespace.
    pub(crate) fn client(&self, route: Route) -> &Namespace {
        match route {
            Route::Loopback => &self.middle,
            Route::Hosts => &self.client,
        }
    }

    /// The balancer's namespace.
    pub(crate) fn balancer(&self) -> &Namespace {
        &self.middle
    }

    /// The server's namespace.
    pub(crate) fn server(&self, route: Route) -> &Namespace {
        match route {
            Route::Loopback => &self.middle,
            Route::Hosts => &self.server,
        }
    }

    /// Addresses of the balancer and of the server for the measurement with this number. Each
    /// measurement has its own addresses, so that ports left in TIME_WAIT do not affect the next
    /// one.
    pub(crate) fn addresses(&self, route: Route, number: u16) -> (Ipv4Addr, Ipv4Addr) {
        let [high, low] = number.to_be_bytes();
        match route {
            Route::Loopback => (
                Ipv4Addr::new(127, 77, high, low),
                Ipv4Addr::new(127, 78, high, low),
            ),
            Route::Hosts => (
                Ipv4Addr::new(10, 77, high, low),
                Ipv4Addr::new(10, 78, high, low),
            ),
        }
    }

    /// The directory for files of the measurements.
    pub(crate) fn directory(&self) -> &std::path::Path {
        self.run.directory()
    }
}

/// Raises limits that a benchmark would reach: the ports of outgoing connections, and the
/// connections that wait to be accepted. Outgoing connections do not use the endpoints' ports, like
/// on a node. Otherwise a balancer that checks for connections to itself would have to do so each
/// time.
const TUNING: &str = "echo 10000 65535 >/proc/sys/net/ipv4/ip_local_port_range \
    && echo 1 >/proc/sys/net/ipv4/tcp_tw_reuse \
    && echo 65535 >/proc/sys/net/core/somaxconn \
    && echo 65535 >/proc/sys/net/ipv4/tcp_max_syn_backlog";

/// The congestion control of all benchmarks. It has no pacing, like CUBIC, the default of most distributions. Unlike
/// CUBIC, every namespace may choose it.
pub(crate) const CONGESTION_CONTROL: &str = "reno";

/// Sets the congestion control of new connections in the network of a process.
pub(crate) fn set_congestion_control(process: Pid, name: &str) -> Result<()> {
    let script = format!("echo {name} >/proc/sys/net/ipv4/tcp_congestion_control");
    output(enter(process).args(["sh", "-c", &script]))
        .with_context(|| {
            format!("cannot choose {name}: add it to net.ipv4.tcp_allowed_congestion_control")
        })
        .map(drop)
}

/// Gives the network of a process the [`CONGESTION_CONTROL`], and makes it forget closed connections soon. A benchmark
/// would otherwise run out of ports in TIME_WAIT, and of entries for address translation.
pub(crate) fn tune_network(process: Pid) -> Result<()> {
    set_congestion_control(process, CONGESTION_CONTROL)?;
    let script = "echo 2000 >/proc/sys/net/ipv4/tcp_max_tw_buckets && \
        for timeout in time_wait close fin_wait close_wait last_ack; do \
        file=/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_$timeout; \
        [ ! -e $file ] || echo 2 >$file || exit 1; done";
    output(enter(process).args(["sh", "-c", script])).map(drop)
}

/// Gives the clients in the network of a process the ports that the client of `Hosts` has.
pub(crate) fn use_all_ports(process: Pid) -> Result<()> {
    let script = "echo 1024 65535 >/proc/sys/net/ipv4/ip_local_port_range && echo 1 >/proc/sys/net/ipv4/tcp_tw_reuse";
    output(enter(process).args(["sh", "-c", script])).map(drop)
}

pub(crate) fn shell(namespace: &Namespace, script: &str) -> Result<()> {
    namespace
        .run("sh", &["-c", script])?
        .success()
        .map(drop)
        .with_context(|| format!("cannot set the network of {} up", namespace.name()))
}

/// Connects a namespace to another one, in which the interface is `eth0`.
fn cable(from: &Namespace, name: &str, to: &Namespace) -> Result<()> {
    let holder = to.holder().as_raw_nonzero().to_string();
    let link = [
        "link", "add", name, "type", "veth", "peer", "name", "eth0", "netns", &holder,
    ];
    from.run("ip", &link)?.success().map(drop)
}
