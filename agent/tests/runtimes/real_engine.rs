//! The Docker runtime with a real engine.
//!
//! `SWARMLET_TEST_DOCKER_HOST` must name an engine in this process's own network; `make test-docker`
//! starts one. Images come from the machine's own static busybox.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::net::{SocketAddr, TcpListener};
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures_util::StreamExt;
use swarmlet_agent::runtime::docker::DockerRuntime;
use swarmlet_agent::runtime::{
    Container, ContainerState, Health, Listed, Runtime, RuntimeError, RuntimeEvent, Scope,
};
use swarmlet_core::model::{
    ClusterId, ContainerSettings, ContainerSpec, HealthCheck, HealthTest, HealthTiming, Mount,
    MountKind, MountOptions, NetworkId, NodeId, PortMode, Protocol, Task, TaskNetwork, TaskPort,
    TmpfsOptions,
};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::with_container;
use crate::time_limit::Deadline;

const LIMIT: Duration = Duration::from_secs(60);
const IMAGE: &str = "swarmlet-agent-test:latest";
/// The same, but said to be for a machine that nobody has under the desk.
const FOREIGN_IMAGE: &str = "swarmlet-agent-test:s390x";

struct Setup {
    host: String,
    runtime: DockerRuntime,
    scope: Scope,
    /// For files of tasks.
    _directory: TempDir,
}

/// An engine with the image, and a node of the test's own.
fn setup(node: u128) -> Setup {
    let host = std::env::var("SWARMLET_TEST_DOCKER_HOST")
        .expect("SWARMLET_TEST_DOCKER_HOST names no engine: run `make test-docker`");
    static IMPORTED: OnceLock<()> = OnceLock::new();
    IMPORTED.get_or_init(|| import(&host));
    let unique = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_nanos();
    let directory = TempDir::new().unwrap();
    Setup {
        runtime: DockerRuntime::new(Some(&host)).unwrap(),
        host,
        scope: Scope {
            cluster: ClusterId::from_random(unique),
            node: NodeId::from_random(node),
            hostname: "host1".to_owned(),
            advertise: "127.0.0.1".parse().unwrap(),
            dir: directory.path().into(),
            files: None,
            docker_socket: "docker.sock".into(),
            blobs: swarmlet_agent::blobs::Blobs::new(directory.path().join("blobs")),
        },
        _directory: directory,
    }
}

fn import(host: &str) {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(dir.path().join("bin")).unwrap();
    std::fs::create_dir_all(dir.path().join("tmp")).unwrap();
    std::fs::copy("/bin/busybox", dir.path().join("bin/busybox")).unwrap();
    std::os::unix::fs::symlink("busybox", dir.path().join("bin/sh")).unwrap();
    let archive = Command::new("tar")
        .arg("-C")
        .arg(dir.path())
        .args(["-c", "."])
        .output()
        .unwrap();
    let mut import = Command::new("docker")
        .args(["-H", host, "import", "-", IMAGE])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let mut archived = import.stdin.take().unwrap();
    archived.write_all(&archive.stdout).unwrap();
    drop(archived);
    assert!(import.wait().unwrap().success());
    import_foreign(host);
}

/// Engines import for their own machine only, and load what an archive says.
fn import_foreign(host: &str) {
    const SCRIPT: &str = r#"
        cd "$1" && docker -H "$2" save "$3" | tar -x && rm -f repositories index.json oci-layout
        config=$(sed 's/.*"Config":"\([^"]*\)".*/\1/' manifest.json)
        sed 's/"architecture":"[^"]*"/"architecture":"s390x"/' "$config" >foreign.json
        sed -i "s,$config,foreign.json,; s,$3,$4," manifest.json
        tar -c . | docker -H "$2" load
    "#;
    let dir = tempfile::tempdir().unwrap();
    let loaded = Command::new("sh")
        .args(["-e", "-c", SCRIPT, "sh"])
        .arg(dir.path())
        .args([host, IMAGE, FOREIGN_IMAGE])
        .stdout(Stdio::null())
        .status()
        .unwrap();
    assert!(loaded.success());
}

fn shell(id: u128, script: &str) -> Task {
    let unique = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_nanos();
    let container = ContainerSpec {
        image: IMAGE.to_owned(),
        args: vec!["/bin/sh".to_owned(), "-c".to_owned(), script.to_owned()],
        settings: ContainerSettings {
            stop_grace_period: Some(Duration::from_secs(1)),
            ..ContainerSettings::default()
        },
        ..ContainerSpec::default()
    };
    with_container(unique.wrapping_mul(1000) + id, container)
}

fn port(mode: PortMode) -> TaskPort {
    let free = TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    TaskPort {
        target: 80,
        host: free.port(),
        protocol: Protocol::Tcp,
        mode,
    }
}

impl Setup {
    async fn start(&self, task: &Task, ports: &[TaskPort]) -> Result<Container, RuntimeError> {
        self.runtime.prepare(&self.scope, task).await?;
        self.runtime.start(&self.scope, task, ports).await
    }

    async fn reaches(&self, task: &Task, state: ContainerState) {
        let deadline = Deadline::after(LIMIT);
        loop {
            let found = self.runtime.inspect(&self.scope, &task.id).await.unwrap();
            if found
                .as_ref()
                .is_some_and(|container| container.state == state)
            {
                return deadline.met("the state of a container");
            }
            assert!(!deadline.has_passed(), "{found:?} instead of {state:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn list(&self) -> Vec<Container> {
        self.runtime.list(&self.scope).await.unwrap().containers
    }

    async fn clean(&self) {
        for container in self.list().await {
            self.runtime
                .remove(&self.scope, &container.task)
                .await
                .unwrap();
        }
        assert_eq!(self.list().await, []);
    }
}

fn exited(code: i32) -> ContainerState {
    ContainerState::Exited { code, reason: None }
}

#[tokio::test]
async fn a_container_from_start_to_removal() {
    let setup = setup(1);
    let engine = setup.runtime.describe().await.unwrap();
    assert!(
        !engine.version.is_empty() && engine.resources.memory_bytes > 0,
        "{engine:?}"
    );

    let script = "echo $HOSTNAME > /tmp/index.html; exec busybox httpd -f -p 80 -h /tmp";
    let (one, two) = (shell(1, script), shell(2, script));
    let ports = [port(PortMode::Ingress)];
    let container = setup.start(&one, &ports).await.unwrap();
    let published = [port(PortMode::Host)];
    setup.start(&two, &published).await.unwrap();
    assert_eq!(container.state, ContainerState::Running(Health::Unchecked));
    assert!(container.pid > 0 && container.address.is_some());
    assert_eq!(container.ports, ports);

    // By the task port, and by the container's own address.
    let direct = SocketAddr::new(container.address.unwrap(), 80);
    for address in [SocketAddr::from(([127, 0, 0, 1], ports[0].host)), direct] {
        let answer = get(address).await;
        assert!(
            answer.ends_with(&format!("{}\n", &container.id[..12])),
            "{answer}"
        );
    }

    // A port of the host answers on all addresses, as one that `docker run -p` publishes.
    for address in ["127.0.0.1", "::1"] {
        get(SocketAddr::new(address.parse().unwrap(), published[0].host)).await;
    }

    // Another agent finds the same, and one of another node nothing.
    let again = DockerRuntime::new(Some(&setup.host)).unwrap();
    assert_eq!(
        again.start(&setup.scope, &one, &[]).await.unwrap(),
        container
    );
    let mut other = setup.scope.clone();
    other.node = NodeId::from_random(99);
    assert_eq!(again.list(&other).await.unwrap(), Listed::default());
    assert_eq!(setup.list().await.len(), 2);

    let begin = Instant::now();
    // The shell's successor has no handler as process 1: only the kill ends it.
    setup
        .runtime
        .stop(&setup.scope, &one.id, Duration::from_secs(1))
        .await
        .unwrap();
    assert!(begin.elapsed() >= Duration::from_secs(1));
    setup.reaches(&one, exited(137)).await;
    setup
        .runtime
        .stop(&setup.scope, &one.id, Duration::from_secs(1))
        .await
        .unwrap();
    assert_eq!(
        again.start(&setup.scope, &one, &[]).await.unwrap().state,
        exited(137)
    );
    setup.clean().await;
    setup.runtime.remove(&setup.scope, &one.id).await.unwrap();
    assert_eq!(
        setup.runtime.inspect(&setup.scope, &one.id).await.unwrap(),
        None
    );
}

#[tokio::test]
async fn what_cannot_work_is_rejected_with_the_engines_reason() {
    let setup = setup(2);
    let mut missing = shell(1, "");
    missing.spec.containers[0].image = "localhost:1/nonexistent".to_owned();
    let mut mount = shell(2, "true");
    mount.spec.containers[0].mounts = vec![Mount {
        kind: MountKind::Bind,
        source: "/nonexistent/source".to_owned(),
        target: "/data".to_owned(),
        read_only: true,
        options: MountOptions::default(),
    }];
    let mut program = shell(3, "");
    program.spec.containers[0].args = vec!["/bin/nonexistent".to_owned()];
    let mut foreign = shell(4, "sleep 600");
    foreign.spec.containers[0].image = FOREIGN_IMAGE.to_owned();
    for (task, reason) in [
        (
            foreign,
            "no matching platform: swarmlet-agent-test:s390x is for linux/s390x, this node is linux/",
        ),
        (missing, "No such image: localhost:1/nonexistent ("),
        (mount, "/nonexistent/source"),
        (program, "/bin/nonexistent"),
    ] {
        match setup.start(&task, &[]).await {
            Err(RuntimeError::Rejected(text)) => assert!(text.contains(reason), "{text}"),
            other => panic!("{other:?} instead of {reason}"),
        }
    }
    assert_eq!(setup.list().await, [], "nothing is left behind");
}

#[tokio::test]
async fn an_eviction_kills_only_the_process_of_its_container() {
    let setup = setup(8);
    let (victim, other) = (shell(1, "sleep 600"), shell(2, "sleep 600"));
    let container = setup.start(&victim, &[]).await.unwrap();
    let other_pid = setup.start(&other, &[]).await.unwrap().pid;
    let mut found = setup.runtime.processes(&setup.scope);
    assert_eq!(found.len(), 2);
    found.retain(|found| found.task == victim.id);
    assert!(found[0].pids.contains(&container.pid));
    // Another container may get the number of a process that has ended since.
    found[0].pids.push(other_pid);
    setup.runtime.evict(&setup.scope, &found[0]).unwrap();
    let reason = Some("out of memory".to_owned());
    setup
        .reaches(&victim, ContainerState::Exited { code: 137, reason })
        .await;
    setup
        .reaches(&other, ContainerState::Running(Health::Unchecked))
        .await;
    setup.clean().await;
}

#[tokio::test]
async fn a_taken_port_leaves_nothing_behind() {
    let setup = setup(3);
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let ports = [TaskPort {
        host: taken.local_addr().unwrap().port(),
        ..port(PortMode::Ingress)
    }];
    let task = shell(1, "sleep 600");
    let error = setup.start(&task, &ports).await.unwrap_err();
    assert!(matches!(error, RuntimeError::PortTaken(_)), "{error:?}");
    assert_eq!(setup.list().await, []);
    let other = setup
        .start(&task, &[port(PortMode::Ingress)])
        .await
        .unwrap();
    assert!(other.is_running());
    // By another container, which the engine itself knows of.
    let same = shell(2, "sleep 600");
    let error = setup.start(&same, &other.ports).await.unwrap_err();
    assert!(matches!(error, RuntimeError::PortTaken(_)), "{error:?}");
    setup.clean().await;
}

#[tokio::test]
async fn ends_and_health_are_told() {
    let setup = setup(4);
    let mut events = setup.runtime.events(&setup.scope);
    assert_eq!(events.next().await, Some(RuntimeEvent::Relist));
    let (sender, mut told) = tokio::sync::mpsc::unbounded_channel();
    let forward = tokio::spawn(async move {
        while let Some(event) = events.next().await {
            sender.send((event, Instant::now())).unwrap();
        }
    });
    let mut task = shell(
        1,
        "sleep 2; touch /tmp/well; sleep 2; rm /tmp/well; exec sleep 600",
    );
    task.spec.containers[0].health = Some(HealthCheck {
        test: HealthTest::Shell("[ -e /tmp/well ]".to_owned()),
        timing: HealthTiming {
            interval: Some(Duration::from_millis(200)),
            timeout: Some(Duration::from_secs(5)),
            start_period: Some(Duration::from_secs(10)),
            start_interval: None,
            retries: Some(2),
        },
    });
    let container = setup.start(&task, &[]).await.unwrap();
    assert_eq!(container.state, ContainerState::Running(Health::Starting));
    setup
        .reaches(&task, ContainerState::Running(Health::Healthy))
        .await;
    setup
        .reaches(&task, ContainerState::Running(Health::Unhealthy))
        .await;
    setup.clean().await;

    let task = shell(2, "sleep 1; exit 3");
    setup.start(&task, &[]).await.unwrap();
    setup.reaches(&task, exited(3)).await;
    let mut counts: BTreeMap<String, u32> = BTreeMap::new();
    let deadline = tokio::time::Instant::now() + LIMIT;
    while counts.len() < 2 || counts[&task.id.to_string()] < 2 {
        let (event, _) = tokio::time::timeout_at(deadline, told.recv())
            .await
            .unwrap()
            .unwrap();
        if let RuntimeEvent::Changed(task) | RuntimeEvent::Ended(task) = event {
            *counts.entry(task.to_string()).or_default() += 1;
        }
    }
    forward.abort();
    setup.clean().await;
}

#[tokio::test]
async fn options_take_effect_in_the_container() {
    let setup = setup(6);
    let script = "set -e
        busybox id -G | busybox grep -qw 1234
        busybox grep -q '^10.1.2.3.*db$' /etc/hosts
        busybox grep -q 'nameserver 192.0.2.1' /etc/resolv.conf
        busybox grep -q 'CapEff:.0000000000000020$' /proc/self/status
        busybox grep -q ' /scratch tmpfs .*size=1024k.*uid=5' /proc/mounts
        [ $(ulimit -n) = 100 ]
        [ $(busybox cat /proc/sys/net/core/somaxconn) = 99 ]
        if busybox touch /file; then exit 1; fi
        busybox touch /scratch/file
        [ -t 1 ]";
    let mut task = shell(1, script);
    let container = &mut task.spec.containers[0];
    let options = &mut container.engine;
    options.cap_add = vec!["CAP_KILL".to_owned()];
    options.cap_drop = vec!["ALL".to_owned()];
    options.groups = vec!["1234".to_owned()];
    options.hosts = vec!["db:10.1.2.3".parse().unwrap()];
    options.dns.nameservers = vec!["192.0.2.1".parse().unwrap()];
    let somaxconn = ("net.core.somaxconn".to_owned(), "99".to_owned());
    options.sysctls.extend([somaxconn]);
    options.ulimits = vec!["nofile=100".parse().unwrap()];
    options.settings.read_only = Some(true);
    options.settings.tty = Some(true);
    let tmpfs = TmpfsOptions {
        size_bytes: 1 << 20,
        options: vec!["uid=5".to_owned()],
        ..TmpfsOptions::default()
    };
    container.mounts = vec![Mount {
        kind: MountKind::Tmpfs,
        source: String::new(),
        target: "/scratch".to_owned(),
        read_only: false,
        options: MountOptions {
            tmpfs,
            ..MountOptions::default()
        },
    }];
    setup.start(&task, &[]).await.unwrap();
    setup.reaches(&task, exited(0)).await;
    setup.clean().await;
}

/// Runs `docker` with words and identifiers; what it prints.
fn docker(setup: &Setup, words: &[&str]) -> String {
    let mut command = Command::new("docker");
    let output = command.args(["-H", &setup.host]).args(words).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{words:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

#[tokio::test]
async fn containers_that_users_copy_rename_and_pause() {
    const COPY: &str = "swarmlet-agent-test:copy";
    let setup = setup(5);
    let task = shell(1, "sleep 600");
    let container = setup.start(&task, &[]).await.unwrap();
    docker(&setup, &["commit", &container.id, COPY]);
    let copy = docker(&setup, &["run", "--detach", COPY]);
    assert_eq!(setup.list().await, std::slice::from_ref(&container));
    docker(&setup, &["rename", &container.id, &copy[..12]]);
    assert_eq!(setup.list().await, std::slice::from_ref(&container));

    docker(&setup, &["pause", &container.id]);
    setup.reaches(&task, ContainerState::Paused).await;
    docker(&setup, &["unpause", &container.id]);
    setup.reaches(&task, container.state).await;
    docker(&setup, &["pause", &container.id]);
    let grace = Duration::from_secs(1);
    let stopped = setup.runtime.stop(&setup.scope, &task.id, grace).await;
    stopped.unwrap();
    setup.reaches(&task, exited(137)).await;
    setup.clean().await;
    let running = docker(&setup, &["inspect", "-f", "{{.State.Running}}", &copy]);
    assert_eq!(running, "true", "the copy is its user's");
    docker(&setup, &["rm", "--force", &copy]);
}

/// The cluster removes a network, and gives its addresses to the next one.
#[tokio::test]
async fn a_network_gets_the_addresses_of_a_removed_one() {
    let setup = setup(7);
    for (number, name) in [(1, "agent-test-earlier"), (2, "agent-test-later")] {
        let mut task = shell(number, "sleep 600");
        task.networks = vec![TaskNetwork {
            id: NetworkId::from_random(number),
            name: name.to_owned(),
            subnet: "10.231.7.0/24".parse().unwrap(),
            internal: false,
            mtu: None,
            address: [10, 231, 7, 9].into(),
        }];
        setup.start(&task, &[]).await.unwrap();
        setup.clean().await;
    }
    let networks = docker(&setup, &["network", "ls", "--format", "{{.Name}}"]);
    assert!(networks.contains("swarmlet-agent-test-later"), "{networks}");
    assert!(
        !networks.contains("swarmlet-agent-test-earlier"),
        "{networks}"
    );
    docker(&setup, &["network", "rm", "swarmlet-agent-test-later"]);
}

async fn get(address: SocketAddr) -> String {
    let deadline = Deadline::after(LIMIT);
    loop {
        let mut answer = String::new();
        let asked = async {
            let mut stream = tokio::net::TcpStream::connect(address).await?;
            stream
                .write_all(b"GET /index.html HTTP/1.0\r\n\r\n")
                .await?;
            stream.read_to_string(&mut answer).await
        };
        match asked.await {
            Ok(length) if length > 0 => {
                deadline.met("a page");
                return answer;
            }
            result => assert!(!deadline.has_passed(), "{address}: {result:?}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
