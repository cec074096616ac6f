//! What runs on the machines: a kernel path on each host, and servers.
//!
//! Each container listens on an open and a closed port. On each host, servers named [`STACK`] stand in for the proxy and
//! the relay. The fronts are on the first host, unless a test changes the plan of the second.

use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use rustix::mount::{MountFlags, mount};
use swarmlet_kernel_path::{
    Capacity, Carriage, Container, Front, FrontAddress, KernelPath, Key, Network, Peer, Place,
    Plan, Published, Report, Target, TargetReport,
};

use crate::isolated::isolated;
use crate::network::{self, A1, BRIDGES, CLIENT, CONTAINERS, HOST1, HOST2, HOSTS, Machine};
use crate::sockets::{Connection, Server, Tally, wait_for};

pub(crate) const STACK: &str = "stack";
pub(crate) const PUBLISHED: u16 = 80;
pub(crate) const OPEN: u16 = 8080;
pub(crate) const CLOSED: u16 = 9090;
pub(crate) const SERVICE: Ipv4Addr = Ipv4Addr::new(10, 208, 0, 200);

/// Runs the calling test in a new world.
pub(crate) fn in_world(test: impl FnOnce(&mut World)) {
    isolated(|| {
        network::create();
        let mut world = World {
            host1: Host::start(HOST1),
            host2: Host::start(HOST2),
            servers: BTreeMap::new(),
        };
        for container in CONTAINERS {
            world.listen(container, container.name, OPEN);
            world.listen(container, container.name, CLOSED);
        }
        for host in HOSTS {
            for port in [PUBLISHED, OPEN, CLOSED] {
                world.listen(host, STACK, port);
            }
        }
        test(&mut world);
    });
}

pub(crate) struct World {
    pub(crate) host1: Host,
    pub(crate) host2: Host,
    servers: BTreeMap<(&'static str, u16), Server>,
}

impl World {
    pub(crate) fn listen(&mut self, machine: Machine, name: &'static str, port: u16) {
        let server = Server::start(machine, name, port);
        self.servers.insert((machine.name, port), server);
    }

    pub(crate) fn stop_listening(&mut self, machine: Machine, port: u16) {
        self.servers.remove(&(machine.name, port)).unwrap();
    }

    /// Gives the first host these fronts, and waits until they are carried.
    #[track_caller]
    pub(crate) fn serve(&self, fronts: impl Into<Vec<Front>>) {
        self.host2.apply(plan(HOST2, []));
        self.host1.apply(plan(HOST1, fronts));
        self.wait_until_carried();
    }

    /// Serves both ways with these targets.
    #[track_caller]
    pub(crate) fn serve_both(&self, targets: &[Machine]) {
        self.serve(WAYS.map(|way| way.front(targets)));
    }

    #[track_caller]
    pub(crate) fn wait_until_carried(&self) {
        for host in [&self.host1, &self.host2] {
            wait_for(Some(true), || host.report().peers[0].answers);
            let count = host.report().fronts.len();
            wait_for(vec![Carriage::Kernel; count], || host.carriages());
        }
    }
}

/// How a client reaches a front of the first host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Way {
    Published,
    Service,
}

pub(crate) const WAYS: [Way; 2] = [Way::Published, Way::Service];

impl Way {
    pub(crate) fn client(self) -> Machine {
        match self {
            Self::Published => CLIENT,
            Self::Service => A1,
        }
    }

    pub(crate) fn address(self) -> SocketAddrV4 {
        match self {
            Self::Published => HOST1.port(PUBLISHED),
            Self::Service => SocketAddrV4::new(SERVICE, OPEN),
        }
    }

    #[track_caller]
    pub(crate) fn connect(self) -> Connection {
        self.client().connect(self.address())
    }

    #[track_caller]
    pub(crate) fn tally(self, count: usize) -> Tally {
        self.client().tally(self.address(), count)
    }

    /// A front with one turn for each target.
    pub(crate) fn front(self, targets: &[Machine]) -> Front {
        match self {
            Self::Published => published(HOST1, PUBLISHED, targets),
            Self::Service => {
                let open = vec![OPEN];
                let address = FrontAddress::Service { ip: SERVICE, open };
                front(address, targets, |target| Place::Container(target.address))
            }
        }
    }

    pub(crate) fn weighted(self, targets: &[Machine], turns: &[u16]) -> Front {
        Front {
            turns: turns.to_vec(),
            ..self.front(targets)
        }
    }
}

pub(crate) fn published(host: Machine, port: u16, targets: &[Machine]) -> Front {
    let place = |target| Place::Published {
        host: host_of(target, host),
        task_port: task_port(target),
    };
    front(FrontAddress::Published { ip: None, port }, targets, place)
}

fn front(address: FrontAddress, targets: &[Machine], place: impl Fn(Machine) -> Place) -> Front {
    let target = |&target: &Machine| Target {
        id: target.name.to_owned(),
        place: place(target),
    };
    Front {
        address,
        targets: targets.iter().map(target).collect(),
        turns: (0..targets.len() as u16).collect(),
    }
}

fn host_of(container: Machine, viewer: Machine) -> Option<Ipv4Addr> {
    Some(container.parent().address).filter(|&host| host != viewer.address)
}

fn task_port(container: Machine) -> u16 {
    20_000 + u16::from(container.address.octets()[3])
}

/// The plan of a host that knows all containers.
pub(crate) fn plan(host: Machine, fronts: impl Into<Vec<Front>>) -> Plan {
    let peers = HOSTS.iter().filter(|&&other| other != host);
    let own = CONTAINERS.iter().filter(|other| other.parent() == host);
    let network = |(_, third)| Network {
        base: Ipv4Addr::new(10, 208, third, 0),
        prefix_len: 20,
    };
    let container = |container: Machine| Container {
        address: container.address,
        host: host_of(container, host),
        open: vec![OPEN],
    };
    let published = |&container: &Machine| Published {
        task_port: task_port(container),
        address: container.port(OPEN),
    };
    Plan {
        key: Some(Key(*b"key of the tests")),
        peers: peers
            .map(|&Machine { address, .. }| Peer { address })
            .collect(),
        networks: BRIDGES.map(network).into(),
        containers: CONTAINERS.map(container).into(),
        published: own.map(published).collect(),
        fronts: fronts.into(),
        fenced: Vec::new(),
    }
}

/// The entry of a container in a plan.
pub(crate) fn entry(plan: &mut Plan, container: Machine) -> &mut Container {
    let mut entries = plan.containers.iter_mut();
    let found = entries.find(|entry| entry.address == container.address);
    found.unwrap()
}

type Call = Box<dyn FnOnce(&mut Option<KernelPath>) + Send>;

/// A thread that owns the kernel path of a host and maintains it, as the daemon does.
pub(crate) struct Host {
    calls: mpsc::Sender<Call>,
    /// A BPF file system that only this host uses.
    pub(crate) pins: PathBuf,
}

impl Host {
    fn start(machine: Machine) -> Self {
        let pins = PathBuf::from(format!("/run/netns/pins/{}", machine.name));
        fs::create_dir_all(&pins).unwrap();
        mount("bpf", &pins, "bpf", MountFlags::empty(), None).unwrap();
        let (calls, queue) = mpsc::channel::<Call>();
        thread::spawn(move || {
            machine.enter();
            let mut path: Option<KernelPath> = None;
            loop {
                let pause = path.as_mut().map(|path| path.maintain().unwrap());
                match queue.recv_timeout(pause.unwrap_or(Duration::MAX)) {
                    Ok(call) => call(&mut path),
                    Err(RecvTimeoutError::Timeout) => {}
                    Err(RecvTimeoutError::Disconnected) => return,
                }
            }
        });
        let host = Self { calls, pins };
        host.start_daemon();
        host
    }

    pub(crate) fn start_daemon(&self) {
        self.start_with(Capacity::Full);
    }

    pub(crate) fn start_with(&self, capacity: Capacity) {
        let pins = self.pins.clone();
        self.call(move |path| *path = Some(KernelPath::start(&pins, capacity).unwrap()));
    }

    pub(crate) fn stop_daemon(&self) {
        self.call(|path| *path = None);
    }

    /// The host sends no probes until the result is dropped.
    pub(crate) fn pause_daemon(&self) -> mpsc::SyncSender<()> {
        let (pause, wait) = mpsc::sync_channel(0);
        let idle = Box::new(move |_: &mut Option<KernelPath>| wait.iter().for_each(drop));
        self.calls.send(idle).unwrap();
        // Without a buffer, this returns once the thread waits.
        pause.send(()).unwrap();
        pause
    }

    pub(crate) fn apply(&self, plan: Plan) {
        self.call(move |path| path.as_mut().unwrap().apply(&plan).unwrap());
    }

    /// A report in which no connection is idle.
    pub(crate) fn report(&self) -> Report {
        self.report_with(Duration::from_secs(3600))
    }

    pub(crate) fn report_with(&self, idle_after: Duration) -> Report {
        self.call(move |path| path.as_mut().unwrap().report(idle_after).unwrap())
    }

    pub(crate) fn carriages(&self) -> Vec<Carriage> {
        let fronts = self.report().fronts.into_iter();
        fronts.map(|front| front.carriage).collect()
    }

    /// The report of a target of a way's front.
    pub(crate) fn target(&self, way: Way, target: Machine) -> TargetReport {
        let address = way.front(&[]).address;
        let mut fronts = self.report().fronts.into_iter();
        let front = fronts.find(|front| front.address == address).unwrap();
        let mut targets = front.targets.into_iter();
        targets.find(|found| found.id == target.name).unwrap()
    }

    pub(crate) fn call<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Option<KernelPath>) -> T + Send + 'static,
    ) -> T {
        let (answer, answered) = mpsc::channel();
        let call: Call = Box::new(move |path| answer.send(work(path)).unwrap());
        self.calls.send(call).unwrap();
        answered.recv().unwrap()
    }
}
