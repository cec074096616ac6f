//! Traffic follows the primary of three Redis servers. The test promotes and demotes them, as Sentinel would.

use std::{
    fs::File,
    io::{BufRead, BufReader, ErrorKind, Read, Write},
    net::{IpAddr, TcpStream},
    os::fd::AsFd,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use rustix::thread::move_into_link_name_space;
use swarmlet_integration_tests::{measured, wait_until};

use crate::{
    cluster::{Cluster, LATER, SOON},
    network::container,
};

const PORT: u16 = 6379;
const ALL: [usize; 3] = [0, 1, 2];

/// Long enough for several checks to reach all tables.
const SETTLED: Duration = Duration::from_secs(4);

/// The key `host` is as long as the number of the member's host. Both commands return that length.
const READ: &str = "STRLEN host";
const WRITE: &str = "APPEND host ''";

/// The service `db`, with one member on each host.
struct Database {
    cluster: Cluster,
    address: IpAddr,
    members: Vec<Member>,
}

struct Member {
    network: File,
    address: IpAddr,
    /// A connection within the container.
    console: Client,
}

#[derive(Debug)]
struct Client(TcpStream);

impl Client {
    fn connect(network: &File, address: IpAddr) -> Result<Self> {
        let connect = || {
            move_into_link_name_space(network.as_fd(), None)?;
            let stream = TcpStream::connect_timeout(&(address, PORT).into(), SOON)?;
            stream.set_read_timeout(Some(LATER))?;
            Ok(Self(stream))
        };
        thread::scope(|scope| scope.spawn(connect).join().unwrap())
    }

    fn ask(&self, command: &str) -> Result<String> {
        (&self.0).write_all(format!("{command}\r\n").as_bytes())?;
        let mut line = String::new();
        BufReader::new(&self.0).read_line(&mut line)?;
        ensure!(line.starts_with(['+', ':']), "{command}: {line:?}");
        Ok(line[1..].trim().to_owned())
    }
}

impl Database {
    fn start() -> Result<Self> {
        let cluster = Cluster::with_programs()?;
        cluster.make_swarm(3)?;
        let service = "--name=db --replicas=3 --replicas-max-per-node=1 -p 6379:6379 programs redis-server --protected-mode no";
        cluster.create(&Vec::from_iter(service.split(' ')))?;
        let mut members = Vec::new();
        for host in cluster.hosts.iter() {
            let format =
                "--format={{.State.Pid}} {{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
            let found = host
                .docker(&["inspect", format, &container(host, "db")?])?
                .success()?;
            let (pid, address) = found.trim().split_once(' ').context("no address")?;
            let network = File::open(format!("/proc/{pid}/ns/net"))?;
            let console = Client::connect(&network, [127, 0, 0, 1].into())?;
            console.ask(&format!("SET host '{}'", "x".repeat(members.len())))?;
            members.push(Member {
                network,
                address: address.parse()?,
                console,
            });
        }
        Ok(Self {
            address: resolve(&cluster, "db.default")?,
            cluster,
            members,
        })
    }

    fn promote(&self, host: usize) -> Result<Instant> {
        self.members[host].console.ask("REPLICAOF NO ONE")?;
        Ok(Instant::now())
    }

    /// Nothing listens at this address, so the member keeps its key.
    fn demote(&self, host: usize) -> Result<()> {
        self.members[host]
            .console
            .ask("REPLICAOF 127.0.0.1 1")
            .map(drop)
    }

    /// For each host, a connection of its container to the service's address, and one from outside to its port.
    fn connect(&self, hosts: &[usize]) -> Result<Vec<Client>> {
        let holder = self.cluster.hosts.client().holder().as_raw_nonzero();
        let (outside, mut clients) = (File::open(format!("/proc/{holder}/ns/net"))?, Vec::new());
        for &host in hosts {
            clients.push(Client::connect(&self.members[host].network, self.address)?);
            clients.push(Client::connect(
                &outside,
                self.cluster.hosts[host].address().into(),
            )?);
        }
        Ok(clients)
    }

    /// Demotes the primary, and promotes `next` while new clients wait. Returns these clients.
    fn switch(
        &self,
        held: Vec<Client>,
        hosts: &[usize],
        [primary, next]: [usize; 2],
        what: &str,
    ) -> Result<Vec<Client>> {
        self.demote(primary)?;
        are_reset(held)?;
        let waiting = self.connect(hosts)?;
        thread::scope(|scope| {
            let writers = Vec::from_iter(
                waiting
                    .chunks(1)
                    .map(|client| scope.spawn(move || write_to(client, next))),
            );
            thread::sleep(SETTLED);
            let promoted = self.promote(next)?;
            writers
                .into_iter()
                .try_for_each(|writer| writer.join().unwrap())?;
            measured::within(what, promoted.elapsed(), Duration::from_secs(2));
            anyhow::Ok(())
        })?;
        Ok(waiting)
    }
}

/// What a name means to a member.
fn resolve(cluster: &Cluster, name: &str) -> Result<IpAddr> {
    let host = &cluster.hosts[0];
    let found = host
        .docker(&["exec", &container(host, "db")?, "getent", "hosts", name])?
        .success()?;
    Ok(found.split(' ').next().unwrap_or_default().parse()?)
}

fn write_to(clients: &[Client], primary: usize) -> Result<()> {
    for client in clients {
        let host = client.ask(WRITE).with_context(|| format!("{client:?}"))?;
        ensure!(
            host == primary.to_string(),
            "{client:?} has reached member {host}, not {primary}"
        );
    }
    Ok(())
}

fn are_reset(clients: Vec<Client>) -> Result<()> {
    for mut client in clients {
        let end = client.0.read(&mut [0]).map_err(|error| error.kind());
        ensure!(
            end == Err(ErrorKind::ConnectionReset),
            "{client:?}: {end:?}"
        );
    }
    Ok(())
}

/// Adds the check to the running service. Returns connections to the primary.
fn follow(db: &Database, primary: usize) -> Result<Vec<Client>> {
    for standby in ALL.into_iter().filter(|&host| host != primary) {
        db.demote(standby)?;
    }
    let mut at_standbys = db.connect(&ALL.repeat(2))?;
    at_standbys.retain(|client| client.ask(READ).unwrap() != primary.to_string());
    ensure!(!at_standbys.is_empty());
    let check = "--primary-command=test -e /hang && sleep 600; redis-cli role | grep -qx master";
    db.cluster.swarmlet(&["service", "update", check, "db"])?;
    are_reset(at_standbys)?;
    ensure!(resolve(&db.cluster, "db")? == db.address);
    let held = db.connect(&ALL.repeat(2))?;
    write_to(&held, primary)?;
    Ok(held)
}

fn disturbances_cost_no_connection(db: &Database, held: &[Client], primary: usize) -> Result<()> {
    let (host, second) = (&db.cluster.hosts[primary], (primary + 1) % 3);
    let still_serves = |what: &'static str| {
        thread::sleep(SETTLED);
        write_to(held, primary).context(what)?;
        write_to(&db.connect(&ALL)?, primary).context(what)
    };
    db.promote(second)?;
    still_serves("two tasks pass")?;
    db.demote(second)?;

    host.swarmlet(&["lb", "restart"])?.success()?;
    still_serves("the balancer is replaced")?;

    db.cluster.kill_daemon(host)?;
    still_serves("the daemon is dead")?;
    db.cluster.start_daemon(host)?;
    db.cluster.all_ready()?;
    still_serves("the daemon is back")?;

    let member = container(host, "db")?;
    host.docker(&[
        "exec",
        &member,
        "sh",
        "-c",
        "touch /hang; sleep 6; rm /hang",
    ])?
    .success()?;
    still_serves("the check has hung")?;
    let processes = host
        .docker(&["exec", &member, "busybox", "ps"])?
        .success()?;
    ensure!(
        !processes.lines().any(|line| line.ends_with("sleep 600")),
        "{processes}"
    );
    Ok(())
}

#[test]
fn traffic_follows_the_primary_of_redis() -> Result<()> {
    let db = Database::start()?;
    let (cluster, hosts) = (&db.cluster, &db.cluster.hosts);
    let between_members = Client::connect(&db.members[2].network, db.members[1].address)?;
    let mut held = follow(&db, 1).context("a new check")?;
    disturbances_cost_no_connection(&db, &held, 1)?;
    // The connections so far are those of the replaced balancer, which gets each table first.
    held.extend(db.connect(&ALL)?);
    write_to(&held, 1)?;

    let leader = wait_until(SOON, "a leader", || cluster.leader(&hosts[0]).map(Some))?;
    let held = db
        .switch(held, &ALL, [1, leader], "switchover: promotion to write")
        .context("a switchover")?;
    ensure!(between_members.ask(READ)? == "1");
    drop(held);

    let others @ [next, standby] = [1, 2].map(|distance| (leader + distance) % 3);
    let held = db.connect(&others)?;
    write_to(&held, leader)?;
    hosts.disconnect(&hosts[leader])?;
    // A database needs longer than this to replace its primary.
    thread::sleep(Duration::from_secs(10));
    let promoted = db.promote(next)?;
    are_reset(held).context("a lost host")?;
    let held = db.connect(&others)?;
    write_to(&held, next).context("a lost host")?;
    measured::within(
        "lost leader and primary: promotion to write",
        promoted.elapsed(),
        Duration::from_secs(2),
    );

    cluster.kill_daemon(&hosts[standby])?;
    thread::sleep(SETTLED);
    write_to(&held, next).context("no quorum")?;
    db.switch(held, &others, [next, next], "no quorum: promotion to write")
        .context("no quorum")?;
    hosts.connect(&hosts[leader])
}
