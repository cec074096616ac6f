//! Several hosts on one switch, and a separate client.

use std::{env, fs, net::Ipv4Addr, ops::Index, path::Path, slice, thread};

use anyhow::{Context, Result, anyhow, ensure};

use crate::{
    Host, Image, Namespace, Registry, cleanup,
    disk::Disk,
    host::ImportedFrom,
    run::{Clock, Run},
};

/// The programs that the harness runs. `integration-tests/install-prerequisites` installs them.
const PROGRAMS: [&str; 8] = [
    "containerd",
    "dockerd",
    "docker",
    "ip",
    "nft",
    "nsenter",
    "unshare",
    "mount",
];

/// Address of the client. The addresses of the hosts start at 10.99.0.1.
pub const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 99, 0, 254);

/// Hosts on one switch. Their indexes start at 0, their names and addresses at 1: `hosts[0]` is
/// `host1` at 10.99.0.1.
///
/// Dropping this removes everything.
pub struct Hosts {
    hosts: Vec<Host>,
    client: Namespace,
    switch: Namespace,
    run: Run,
}

impl Hosts {
    /// Starts `count` hosts with running engines, and imports `image` into them.
    ///
    /// # Errors
    ///
    /// Without root, if a program is missing, or if an engine does not start.
    pub fn start(count: u8, image: &Image) -> Result<Self> {
        Self::start_with(count, image, |_| Ok(None))
    }

    /// Like [`start`](Self::start), but a host loses what it has not synced when it [loses power](Host::pull_the_plug).
    ///
    /// # Errors
    ///
    /// Fails like [`Self::start`], and if the machine has no loop devices.
    pub fn start_with_disks(count: u8, image: &Image) -> Result<Self> {
        Self::start_with(count, image, |namespace| Disk::create(namespace).map(Some))
    }

    fn start_with(
        count: u8,
        image: &Image,
        disk: fn(&Namespace) -> Result<Option<Disk>>,
    ) -> Result<Self> {
        check_prerequisites()?;
        ensure!(
            (1..=200).contains(&count),
            "{count} hosts: there are addresses for 1 to 200"
        );
        cleanup::remove_dead_runs()?;
        let run = Run::begin()?;
        let mut clock = Clock::start();

        let switch = Namespace::create(&run.name, "switch", &run.directory.join("switch"))?;
        make_bridge(&switch)?;
        let client = Namespace::create(&run.name, "client", &run.directory.join("client"))?;
        plug(&switch, &client, CLIENT)?;
        make_ports_last(&client)?;
        clock.lap("switch and client");

        let archive = run.directory.join("image.tar");
        image.write_archive(&archive)?;
        clock.lap(&format!("archive of image {}", image.name));

        let image = ImportedFrom {
            image,
            archive: &archive,
        };
        let start = |number: u8| {
            let name = format!("host{number}");
            let address = Ipv4Addr::new(10, 99, 0, number);
            let namespace = Namespace::create(&run.name, &name, &run.directory.join(&name))?;
            plug(&switch, &namespace, address)?;
            let disk = disk(&namespace)?;
            Host::start(namespace, disk, address, &run.name, &image)
                .with_context(|| format!("cannot start {name}"))
        };
        let hosts = thread::scope(|scope| {
            let started: Vec<_> = (1..=count)
                .map(|number| scope.spawn(move || start(number)))
                .collect();
            let join = |thread: thread::ScopedJoinHandle<'_, Result<Host>>| {
                thread
                    .join()
                    .unwrap_or_else(|_| Err(anyhow!("the thread that starts a host panicked")))
            };
            // Wait for all threads before returning the first error.
            started
                .into_iter()
                .map(join)
                .collect::<Vec<_>>()
                .into_iter()
                .collect::<Result<Vec<_>>>()
        })?;
        clock.lap(&format!("{count} hosts with engines and image"));
        // Write pending data of an earlier build to disk first, because this would slow down the
        // measurements. `sync` would also save what the hosts of another test are about to lose.
        rustix::fs::syncfs(fs::File::open(&run.directory)?)?;
        clock.lap("disks at rest");
        Ok(Self {
            hosts,
            client,
            switch,
            run,
        })
    }

    /// Imports another image into the engines of all hosts, in parallel.
    ///
    /// # Errors
    ///
    /// If the image cannot be written, or an engine refuses it.
    pub fn import(&self, image: &Image) -> Result<()> {
        let mut clock = Clock::start();
        let archive = self.directory().join(format!("{}.tar", image.name));
        image.write_archive(&archive)?;
        let from = ImportedFrom {
            image,
            archive: &archive,
        };
        self.on_each(|host| host.import_from(&from))?;
        fs::remove_file(&archive)
            .with_context(|| format!("cannot remove {}", archive.display()))?;
        clock.lap(&format!("image {} on every host", image.name));
        Ok(())
    }

    /// Restores the initial state of all hosts, in parallel; see [`Host::reset`].
    ///
    /// # Errors
    ///
    /// If something on a host cannot be removed.
    pub fn reset(&self) -> Result<()> {
        let mut clock = Clock::start();
        self.open_ports()?;
        self.on_each(|host| self.connect(host).and_then(|()| host.reset()))?;
        clock.lap("reset");
        Ok(())
    }

    /// Takes the power from several hosts at the same moment. Their cables go first, so that no peer sees a connection
    /// close. [`connect`](Self::connect) and [`Host::restart_engine`] begin their boot.
    ///
    /// # Errors
    ///
    /// Like [`Host::pull_the_plug`].
    pub fn cut_power(&self, hosts: &[&Host]) -> Result<()> {
        Host::stop_processes(hosts)?;
        for host in hosts {
            self.disconnect(host)?;
        }
        Host::lose_power(hosts)
    }

    /// Does the same on all hosts in parallel. Waits for all of them before it returns the first error.
    fn on_each(&self, work: impl Fn(&Host) -> Result<()> + Sync) -> Result<()> {
        let work = &work;
        thread::scope(|scope| {
            let started: Vec<_> = self
                .iter()
                .map(|host| scope.spawn(move || work(host)))
                .collect();
            let ended: Vec<_> = started.into_iter().map(|one| one.join()).collect();
            ended.into_iter().try_for_each(|result| {
                result.unwrap_or_else(|_| Err(anyhow!("the thread of a host panicked")))
            })
        })
    }

    /// The hosts, in order.
    pub fn iter(&self) -> slice::Iter<'_, Host> {
        self.hosts.iter()
    }

    /// A machine on the same switch, without an engine and without swarmlet.
    #[must_use]
    pub fn client(&self) -> &Namespace {
        &self.client
    }

    /// Adds a machine without an engine, at 10.99.0.`number`.
    ///
    /// # Errors
    ///
    /// If the namespace cannot be made.
    pub fn add_bare(&self, number: u8) -> Result<Namespace> {
        let namespace = self.run.namespace(&format!("bare{number}"))?;
        plug(&self.switch, &namespace, Ipv4Addr::new(10, 99, 0, number))?;
        Ok(namespace)
    }

    /// Starts an image registry on the client at this port. Every engine can pull from it.
    ///
    /// # Errors
    ///
    /// If the registry cannot be started.
    pub fn registry(&self, port: u16) -> Result<Registry> {
        Registry::start(&self.client, CLIENT, port)
    }

    /// The name of this run, for [`cleanup::remaining`].
    #[must_use]
    pub fn run_name(&self) -> &str {
        &self.run.name
    }

    /// The directory with all files of this run.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.run.directory
    }

    /// Drops all packets between two hosts, in both directions.
    ///
    /// # Errors
    ///
    /// If nft fails.
    pub fn cut(&self, one: &Host, other: &Host) -> Result<()> {
        one.drop_from(other.address())?;
        other.drop_from(one.address())
    }

    /// Reverts [`cut`](Self::cut).
    ///
    /// # Errors
    ///
    /// If the hosts were not cut off from each other.
    pub fn heal(&self, one: &Host, other: &Host) -> Result<()> {
        one.accept_from(other.address())?;
        other.accept_from(one.address())
    }

    /// Drops new TCP connections to a port in the switch, as a security group does. The kernel path sees packets before
    /// the rules of a host.
    ///
    /// # Errors
    ///
    /// If nft fails.
    pub fn close_port(&self, number: u16) -> Result<()> {
        for host in self {
            let (device, chain) = (port(host.namespace()), host.name());
            let rules = format!(
                "add table netdev closed; \
                 add chain netdev closed {chain} {{ type filter hook ingress device \"{device}\" priority 0; }}; \
                 add rule netdev closed {chain} tcp dport {number} tcp flags & (syn | ack) == syn drop"
            );
            self.switch.run("nft", &[&rules])?.success()?;
        }
        Ok(())
    }

    /// Reverts every [`close_port`](Self::close_port).
    ///
    /// # Errors
    ///
    /// If nft fails.
    pub fn open_ports(&self) -> Result<()> {
        self.switch
            .run("nft", &["flush ruleset"])?
            .success()
            .map(drop)
    }

    /// Limits both directions of each host's cable to a rate such as `10mbit`, with a queue of 400 ms. `None` ends this.
    ///
    /// # Errors
    ///
    /// If `tc` fails.
    pub fn limit_rate(&self, rate: Option<&str>) -> Result<()> {
        let queue = rate.map_or("noqueue".to_owned(), |rate| {
            format!("tbf rate {rate} burst 32kb latency 400ms")
        });
        for host in self {
            for (side, device) in [
                (host.namespace(), "eth0"),
                (&self.switch, &port(host.namespace())),
            ] {
                side.run(
                    "sh",
                    &["-c", &format!("tc qdisc replace dev {device} root {queue}")],
                )?
                .success()?;
            }
        }
        Ok(())
    }

    /// Disconnects the host's network cable. The host keeps its addresses and routes.
    ///
    /// # Errors
    ///
    /// If `ip` fails.
    pub fn disconnect(&self, host: &Host) -> Result<()> {
        self.switch
            .run("ip", &["link", "set", &port(host.namespace()), "down"])?
            .success()
            .map(drop)
    }

    /// Reconnects the host's network cable.
    ///
    /// # Errors
    ///
    /// If `ip` fails.
    pub fn connect(&self, host: &Host) -> Result<()> {
        self.switch
            .run("ip", &["link", "set", &port(host.namespace()), "up"])?
            .success()
            .map(drop)
    }
}

impl Index<usize> for Hosts {
    type Output = Host;

    fn index(&self, index: usize) -> &Host {
        &self.hosts[index]
    }
}

impl<'a> IntoIterator for &'a Hosts {
    type Item = &'a Host;
    type IntoIter = slice::Iter<'a, Host>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

/// Creates the switch as a bridge without packet filters. By default, a machine filters the bridges
/// of its containers, which costs time for each packet; a real switch does not do this.
pub(crate) fn make_bridge(switch: &Namespace) -> Result<()> {
    let script = "ip link add br0 type bridge && ip link set br0 up || exit 1; \
        filter=/proc/sys/net/bridge/bridge-nf-call-iptables; [ ! -e $filter ] || echo 0 >$filter";
    switch.run("sh", &["-c", script])?.success().map(drop)
}

/// The switch's port of a host.
fn port(namespace: &Namespace) -> String {
    format!("to-{}", namespace.name())
}

/// Connects a namespace to the switch. The interface in the namespace is `eth0`.
fn plug(switch: &Namespace, namespace: &Namespace, address: Ipv4Addr) -> Result<()> {
    let port = port(namespace);
    let holder = namespace.holder().as_raw_nonzero().to_string();
    let cable = [
        "link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns", &holder,
    ];
    switch.run("ip", &cable)?.success()?;
    switch
        .run("ip", &["link", "set", &port, "master", "br0", "up"])?
        .success()?;
    namespace
        .run(
            "ip",
            &["address", "add", &format!("{address}/24"), "dev", "eth0"],
        )?
        .success()?;
    namespace
        .run("ip", &["link", "set", "eth0", "up"])?
        .success()?;
    Ok(())
}

/// Allows a client to open many more connections to one address. In the default range the ports run
/// out, because closed connections keep their port for a minute.
fn make_ports_last(client: &Namespace) -> Result<()> {
    let script = "echo 1024 65535 >/proc/sys/net/ipv4/ip_local_port_range && echo 1 >/proc/sys/net/ipv4/tcp_tw_reuse";
    client.run("sh", &["-c", script])?.success().map(drop)
}

fn check_prerequisites() -> Result<()> {
    ensure!(
        rustix::process::geteuid().is_root(),
        "tests on hosts create network namespaces and container engines: run them as root"
    );
    let path = env::var_os("PATH").unwrap_or_default();
    let missing: Vec<_> = PROGRAMS
        .into_iter()
        .filter(|program| {
            !env::split_paths(&path).any(|directory| directory.join(program).is_file())
        })
        .collect();
    ensure!(
        missing.is_empty(),
        "not in PATH: {}; run integration-tests/install-prerequisites",
        missing.join(", ")
    );
    Ok(())
}
