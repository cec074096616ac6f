//! A viewer, and the record of who did what. A socket of the test stands in for `sshd` with a forced command.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::Stdio;
use std::thread;

use prost::Message;
use swarmlet_proto::rpc::{RPCS, Socket};
use swarmlet_proto::v1;
use tonic::{Code, Status};
use tower::ServiceExt;

use crate::cluster::Cluster;

/// Returns the path of a socket whose connections go through `dial-stdio`.
fn key(cluster: &Cluster, name: &str, role: &str) -> String {
    let path = cluster.socket(0).with_file_name(name);
    let listener = UnixListener::bind(&path).unwrap();
    let mut command = cluster.command_of(
        env!("CARGO_BIN_EXE_swarmlet").as_ref(),
        0,
        &["dial-stdio", "--as", name, "--role", role],
    );
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let mut child = command
                .stdin(OwnedFd::from(client.try_clone().unwrap()))
                .stdout(Stdio::piped())
                .spawn()
                .unwrap();
            command.stdin(Stdio::null());
            thread::spawn(move || {
                let mut output = BufReader::new(child.stdout.take().unwrap());
                output.skip_until(b'\n').unwrap();
                // Between plain descriptors, `copy` would splice, which waits for more bytes.
                let copied = io::copy(&mut output as &mut dyn Read, &mut client);
                drop(output);
                child.wait().and(copied)
            });
        }
    });
    path.display().to_string()
}

/// The code and all bytes of the answer.
#[tokio::main(flavor = "current_thread")]
async fn call(socket: &Path, path: &str, message: &[u8]) -> (Code, String) {
    let body =
        axum::body::Body::from([&[0], &(message.len() as u32).to_be_bytes()[..], message].concat());
    let request = axum::http::Request::post(path)
        .header("content-type", "application/grpc")
        .header("x-swarmlet-user", "mallory");
    let channel = swarmlet_proto::transport::unix_channel(socket);
    let (head, body) = channel
        .oneshot(request.body(tonic::body::Body::new(body)).unwrap())
        .await
        .unwrap()
        .into_parts();
    let body = axum::body::to_bytes(axum::body::Body::new(body), usize::MAX)
        .await
        .unwrap();
    let code = Status::from_header_map(&head.headers).map_or(Code::Ok, |it| it.code());
    (code, format!("{head:?}{}", String::from_utf8_lossy(&body)))
}

const STACK: &str = "
services:
  web:
    image: /bin/sh
    network_mode: host
    command: [-c, echo hello; exec sleep 600, hunter2]
    environment: {hunter2: hunter2}
    labels: {hunter2: hunter2}
    deploy: {labels: {token: hunter2}, update_config: {monitor: 1s}}
";

#[test]
fn a_viewer_changes_nothing_reads_no_password_and_is_recorded() {
    let cluster = Cluster::with_workers(0);
    let (alice, bob) = (
        key(&cluster, "alice", "view"),
        key(&cluster, "bob", "admin"),
    );
    let file = cluster.data(0).join("compose.yaml");
    for text in [STACK, &STACK.replace("hunter2", "hunter22")] {
        std::fs::write(&file, text).unwrap();
        cluster.typed(&format!(
            "--socket {bob} stack deploy -c {} shop",
            file.display()
        ));
    }
    cluster.typed(&format!(
        "config create --label hunter2 site {}",
        file.display()
    ));
    cluster.typed("service create -d --name=lost --constraint=node.labels.hunter2==hunter2 whoami");
    cluster.typed("service create -d --name=bad --workdir=/hunter2 --entrypoint=/hunter2 whoami");
    cluster.prints("events --filter event=die --filter service=bad", "hunter2");
    cluster.typed("service rm bad");
    cluster.typed(&format!("--socket {bob} exec shop_web true hunter2"));
    cluster.typed(&format!(
        "--socket {bob} node update --availability pause host1"
    ));
    cluster.prints(
        "events",
        "call=node update --availability pause, object=host1",
    );
    let before = cluster.typed("service inspect shop_web lost");

    try_every_call(&alice);
    cluster.refused(
        0,
        &["--socket", &alice, "service", "scale", "-d", "lost=3"],
        "Error: the key of alice has \
        read-only access: ask an administrator to run this command",
    );
    assert_eq!(cluster.typed("service inspect shop_web lost"), before);

    for (line, expected) in [
        ("service ls", "no-node"),
        (
            "service ps --no-trunc lost",
            "no suitable node (1 node not available for new tasks)",
        ),
        ("service inspect shop_web", "[hidden]"),
        ("stack ps shop", "Running"),
        ("stack logs shop", "hello"),
        ("stack history shop", " bob ("),
        ("config inspect --pretty site", "[hidden]"),
        ("node ls", "Leader"),
        ("cluster inspect", "ID"),
        ("volume ls", "NAME"),
        ("stats", "shop_web.1"),
        (
            "events",
            "user call bob (call=exec, object=shop_web, outcome=accepted, via=host1)",
        ),
        (
            "events --filter user=alice",
            "user refuse alice (call=service scale, object=lost=3, outcome=refused",
        ),
    ] {
        let line = format!("--socket {alice} {line}");
        cluster.prints(&line, expected);
        let shown = cluster.typed(&line);
        assert!(
            !shown.contains("hunter2") && !shown.contains("mallory"),
            "{shown}"
        );
    }
    let log = std::fs::read_to_string(cluster.data(0).join("daemon.log")).unwrap();
    assert!(
        log.contains("audit user=\"bob\" call=\"stack deploy\" object=\"shop\""),
        "{log}"
    );
}

fn try_every_call(alice: &str) {
    let logs = |target: &str| {
        v1::ReadLogsRequest {
            target: target.to_owned(),
            kind: v1::LogTarget::Label.into(),
            ..Default::default()
        }
        .encode_to_vec()
    };
    for rpc in RPCS {
        let message = match rpc.name {
            "Logs/ReadLogs" => logs("com.docker.stack.namespace=shop"),
            "Control/ListFiles" => v1::ListFilesRequest {
                kind: v1::FileKind::Config.into(),
                name: Some("site".to_owned()),
            }
            .encode_to_vec(),
            _ if rpc.socket == Socket::Viewer => Vec::new(),
            // Most changes name their object in the first field.
            _ => v1::RemoveServiceRequest {
                id: "shop_web".to_owned(),
                allow_unguarded: false,
            }
            .encode_to_vec(),
        };
        let (code, answer) = call(alice.as_ref(), &rpc.path(), &message);
        assert_eq!(
            code,
            if rpc.socket == Socket::Viewer {
                Code::Ok
            } else {
                Code::PermissionDenied
            },
            "{}: {answer}",
            rpc.name
        );
        assert!(!answer.contains("hunter2"), "{}: {answer}", rpc.name);
    }
    for path in [
        "/swarmlet.v1.Logs/ReadLogs",
        "/swarmlet.v1.Control/Later",
        "/v1.43/services/create",
    ] {
        assert_eq!(
            call(alice.as_ref(), path, &logs("token=hunter22")).0,
            Code::PermissionDenied
        );
    }
    for start in [
        "DELETE /v1.43/services/lost HTTP/1.1\r\nHost: docker\r\n\r\n",
        "@admin root\nPRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
    ] {
        let mut stream = UnixStream::connect(alice).unwrap();
        stream
            .set_read_timeout(Some(std::time::Duration::from_secs(8)))
            .unwrap();
        stream.write_all(start.as_bytes()).unwrap();
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).unwrap();
        assert!(!answer.starts_with(b"HTTP"));
    }
}
