//! What a manager answers once the quorum is lost: every command that reads the state, with a warning.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use swarmlet_proto::rpc::{Answerer, RPCS, STALE_KEY, Socket};
use swarmlet_proto::transport::unix_channel;
use tempfile::TempDir;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request};
use tonic::{Code, Status};
use tower::ServiceExt;

use crate::cluster::{Cluster, Output, wait_until};

const STALE: &str = "WARNING: the swarm does not have a leader;";
const NO_LEADER: &str = "The swarm does not have a leader.";

/// The nodes see neither the machine's engine nor its cloud.
const ENVIRONMENT: [(&str, &str); 2] = [
    ("DOCKER_HOST", "unix:///dev/null/none"),
    ("AWS_EC2_METADATA_DISABLED", "true"),
];

const STACK: &str = "services: {web: {image: /bin/sleep, command: ['600'], network_mode: host}}";

const SETUP: &[&str] = &[
    "network create back",
    "secret create password stack.yaml",
    "config create page stack.yaml",
    "stack deploy --no-resolve-image -c stack.yaml shop",
    // The process runtime refuses the mount, but the volume has a node by then.
    "service create --name db --detach --restart-condition none --mount source=kept,target=/kept whoami",
];

/// Each command, with a part of its output.
const READS: &[(&str, &str)] = &[
    ("volume ls", "kept"),
    ("volume ls --copies", "NODE"),
    ("volume inspect kept", "kept"),
    ("secret ls", "password"),
    ("secret inspect password", "password"),
    ("config ls", "page"),
    ("config inspect page", "page"),
    ("image ls", "COPIES"),
    ("network ls", "back"),
    ("network inspect back", "back"),
    ("certificate ls", "NAME"),
    ("route ls", "SERVICE"),
    ("node ls", "host2"),
    ("node inspect host2", "host2"),
    ("node ps host1 host2", "shop_web"),
    ("service ls", "shop_web"),
    ("service ps shop_web", "shop_web"),
    ("service inspect shop_web", "sleep"),
    ("service inspect --pretty db", "kept"),
    ("service runs yearly", "RUN"),
    ("stack ls", "shop"),
    ("stack services shop", "shop_web"),
    ("stack ps shop", "shop_web"),
    ("stack history shop", "web"),
    ("cluster inspect", "Spec"),
    ("cluster backups ls $FOLDER", "STATE"),
    ("join-token worker", "--token"),
    ("events", "shop_web"),
];

/// Each path of Docker's API, with a part of its answer.
const DOCKER_READS: &[(&str, &str)] = &[
    ("/info", STALE),
    ("/swarm", "JoinTokens"),
    ("/nodes", "host2"),
    ("/nodes/host2", "host2"),
    ("/services?status=true", "shop_web"),
    ("/services/shop_web", "sleep"),
    ("/tasks", "whoami"),
    ("/secrets", "password"),
    ("/secrets/password", "password"),
    ("/configs", "page"),
    ("/configs/page", "page"),
    ("/networks", "back"),
    ("/networks/back", "back"),
];

#[test]
fn slow_a_follower_and_a_former_leader_answer_every_read() {
    let managers = Managers::start();
    let cluster = &managers.cluster;
    for (line, _) in READS {
        let output = managers.ok(1, line);
        assert!(!output.stderr.contains(STALE), "{line}: {output:?}");
    }
    assert!(!managers.docker(1, "/info").contains(STALE));

    let leader = managers.leader();
    let follower = 1 - leader;
    // A read of events waits until the manager has applied all changes.
    managers.ok(follower, "events");
    cluster.kill_daemon(leader);
    managers.check_alone(follower);

    let restarted = cluster.start_daemon_with(leader, &ENVIRONMENT);
    let next_leader = managers.leader();
    if next_leader == leader {
        cluster.kill_daemon(follower);
    } else {
        drop(restarted);
    }
    managers.check_alone(next_leader);
}

/// Two managers, so that the loss of either is the loss of the quorum.
struct Managers {
    cluster: Cluster,
    folder: TempDir,
}

impl Managers {
    fn start() -> Self {
        let (cluster, folder) = (Cluster::new(2), TempDir::new().unwrap());
        std::fs::write(folder.path().join("stack.yaml"), STACK).unwrap();
        let managers = Self { cluster, folder };
        managers.ok(0, "init");
        let token = managers.ok(0, "join-token -q manager").stdout;
        let address = managers.cluster.address(0);
        managers.ok(1, &format!("join --token {token} {address}"));
        for line in SETUP {
            managers.ok(0, line);
        }
        let job = [
            "service",
            "create",
            "--name=yearly",
            "--schedule=0 0 1 1 *",
            "whoami",
        ];
        managers.cluster.ok(0, &job);
        wait_until("the volume has a node", || {
            let listed = managers.ok(0, "volume ls").stdout;
            listed.contains("kept").then_some(()).ok_or(listed)
        });
        managers
    }

    fn leader(&self) -> usize {
        let mut leader = None;
        wait_until("a manager leads", || {
            let output = self.run(0, "node ls");
            let row = output.stdout.lines().find(|row| row.contains("Leader"));
            let row = row.filter(|_| !output.stderr.contains(STALE));
            leader = row.map(|row| usize::from(row.contains("host2")));
            leader.map(drop).ok_or(format!("{output:?}"))
        });
        leader.unwrap()
    }

    /// Begins at once: the first command comes before the manager has noticed the loss.
    fn check_alone(&self, node: usize) {
        let wrong = READS.iter().filter_map(|(line, part)| {
            let output = self.run(node, line);
            let is_answered = output.code == Some(0) && output.stdout.contains(part);
            (!is_answered || !output.stderr.contains(STALE)).then_some((line, output))
        });
        let wrong: Vec<_> = wrong.collect();
        assert!(wrong.is_empty(), "{wrong:#?}");
        for (path, part) in DOCKER_READS {
            let answer = self.docker(node, path);
            let is_answered = answer.starts_with("HTTP/1.0 200") && answer.contains(part);
            assert!(is_answered, "{path}: {answer}");
        }
        // Logs are requested over the sessions of agents, which end without a leader.
        let logs = self.run(node, "service logs shop_web");
        assert!(logs.stderr.contains(NO_LEADER), "{logs:?}");
        for line in ["secret rm password", "join-token --rotate worker"] {
            let output = self.run(node, line);
            let is_refused = output.code == Some(1) && output.stderr.contains(NO_LEADER);
            assert!(is_refused, "{line}: {output:?}");
        }
        for kind in ["service", "node", "volume", "secret", "config", "network"] {
            let output = self.run(node, &format!("{kind} inspect absent"));
            assert!(
                output.code == Some(1) && output.stderr.contains(STALE),
                "{kind}: {output:?}"
            );
        }
        let report = self.run(node, "doctor").stdout;
        assert!(
            report.contains("cannot find a leader") && !report.contains("the leader"),
            "{report}"
        );
        self.check_rows(node);
    }

    /// Checks that the handlers and the socket follow the table, also for RPCs that no command above calls.
    fn check_rows(&self, node: usize) {
        let code = |headers: &HeaderMap| Status::from_header_map(headers).map(|it| it.code());
        for rpc in RPCS {
            if rpc.socket == Socket::Closed {
                let headers = self.call(node, &rpc.path());
                assert_eq!(code(&headers), Some(Code::Unimplemented), "{rpc:?}");
            } else if rpc.answerer == Answerer::LeaderIfAny {
                let headers = self.call(node, &rpc.path());
                assert!(headers.contains_key(STALE_KEY), "{rpc:?}");
                assert_ne!(code(&headers), Some(Code::Unavailable), "{rpc:?}");
            }
        }
        let unknown = self.call(node, "/swarmlet.v1.Control/Unknown");
        assert_eq!(code(&unknown), Some(Code::Unimplemented));
    }

    fn run(&self, node: usize, line: &str) -> Output {
        let line = line.replace("$FOLDER", self.folder.path().to_str().unwrap());
        let words: Vec<&str> = line.split_whitespace().collect();
        let program = env!("CARGO_BIN_EXE_swarmlet").as_ref();
        let mut command = self.cluster.command_of(program, node, &words);
        Output::of(command.current_dir(&self.folder).envs(ENVIRONMENT))
    }

    #[track_caller]
    fn ok(&self, node: usize, line: &str) -> Output {
        let output = self.run(node, line);
        assert_eq!(output.code, Some(0), "{line}: {output:?}");
        output
    }

    fn docker(&self, node: usize, path: &str) -> String {
        let socket = self.cluster.socket(node).with_extension("docker");
        let mut stream = UnixStream::connect(socket).unwrap();
        let patience = Some(Duration::from_secs(30));
        stream.set_read_timeout(patience).unwrap();
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }

    /// Sends an empty message to the local socket. The headers of the answer have a status only if the call fails.
    fn call(&self, node: usize, path: &str) -> HeaderMap {
        let request = Request::post(path).header("content-type", "application/grpc");
        let request = request.body(Body::new("\0".repeat(5))).unwrap();
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let answer = unix_channel(&self.cluster.socket(node)).oneshot(request);
            answer.await.unwrap().headers().clone()
        })
    }
}
