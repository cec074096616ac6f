//! Real shells on this machine take the place of a container.

use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;

use futures_util::FutureExt;
use swarmlet_proto::bulk::{Link, Part};
use tokio::process::{Child, Command};
use tokio::sync::Mutex;
use tokio_util::codec::{BytesCodec, FramedRead};

use super::*;
use crate::runtime::exec::{ExecProcess, TerminalSize, Written};

/// As in an engine, the process continues when this is dropped.
struct Local(Mutex<Child>);

impl ExecProcess for Local {
    fn resize(&self, _: TerminalSize) -> BoxFuture<'_, Result<(), RuntimeError>> {
        async { Ok(()) }.boxed()
    }

    fn exit_code(&self) -> BoxFuture<'_, Result<Option<i32>, RuntimeError>> {
        async {
            let status = self.0.lock().await.wait().await.unwrap();
            Ok(status.code().or(status.signal().map(|signal| 128 + signal)))
        }
        .boxed()
    }
}

pub(crate) fn local(command: ExecCommand) -> BoxFuture<'static, Result<Execution, RuntimeError>> {
    let mut words = command.words.into_iter();
    let mut child = Command::new(words.next().unwrap());
    child.args(words).process_group(0).stdin(Stdio::piped());
    let mut child = child
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let of = |stream| {
        move |data: io::Result<bytes::BytesMut>| {
            Ok(Written {
                stream,
                data: data.unwrap().freeze(),
            })
        }
    };
    let output = FramedRead::new(child.stdout.take().unwrap(), BytesCodec::new());
    let errors = FramedRead::new(child.stderr.take().unwrap(), BytesCodec::new());
    let execution = Execution {
        input: Some(Box::pin(child.stdin.take().unwrap())),
        output: stream::select(
            output.map(of(LogStream::Stdout)),
            errors.map(of(LogStream::Stderr)),
        )
        .boxed(),
        process: Box::new(Local(Mutex::new(child))),
    };
    std::future::ready(Ok(execution)).boxed()
}

fn program(command: &str, stall_ms: u64) -> VolumeProgram {
    VolumeProgram {
        command: command.to_owned(),
        stall_ms,
        ..VolumeProgram::default()
    }
}

/// The dump with its warnings, or the error. The receiver begins after a pause.
async fn dumped(command: &str, stall_ms: u64, pause_ms: u64) -> String {
    let (node, mut manager) = Link::pair();
    let received = tokio::spawn(async move {
        sleep(Duration::from_millis(pause_ms)).await;
        let mut body = Vec::new();
        while let Part::Data(data) = manager.input.part().await.ok()? {
            body.extend_from_slice(&data);
        }
        String::from_utf8(body).ok()
    });
    let reply = dump_with(&local, &program(command, stall_ms), &node.output).await;
    drop(node);
    match (reply, received.await.unwrap()) {
        (Ok(reply), Some(body)) => body + &reply.warnings.concat(),
        (Err(error), None) => error.to_string(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn failures_and_error_output_of_a_dump_are_seen() {
    for (command, expected) in [
        ("echo a | cat", "a\n"),
        ("echo a; echo b >&2", "a\nthe dump command printed: b"),
        (
            "(echo a; echo no >&2; exit 3) | cat",
            "the dump command ended with code 3: no",
        ),
        (
            "echo no >&2",
            "the dump command wrote nothing to its standard output: no",
        ),
    ] {
        assert_eq!(dumped(command, 0, 0).await, expected);
    }
}

#[tokio::test]
async fn a_command_with_a_pipe_means_what_it_means_to_sh() {
    let command = r"echo -n $0 $# {a,b}; echo 'c\td' | cat";
    let plain = Command::new("sh").args(["-c", command]).output().await;
    assert_eq!(
        dumped(command, 0, 0).await.as_bytes(),
        plain.unwrap().stdout
    );
}

#[test]
fn only_an_unchecked_pipe_gets_a_warning() {
    for (command, expected) in [
        ("a | b", [false, true]),
        (r#"echo "$(a | b)""#, [false, true]),
        (r"a || grep 'b|c' \|", [false, false]),
        ("su app -c 'a | b'", [true, true]),
        ("bash -o pipefail -c 'a | b'", [false, false]),
    ] {
        let shells = ["7 checked", "7 unchecked"].map(|it| Shell::parse(it.as_bytes()).unwrap());
        assert_eq!(
            shells.map(|it| it.hides_failures(command)),
            expected,
            "{command}"
        );
    }
}

#[tokio::test]
async fn failures_and_error_output_of_a_load_are_seen() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "rows").unwrap();
    for (command, expected) in [
        ("cat", ""),
        ("cat >&2", "the load command printed: rows"),
        (
            "(cat; exit 3) | cat",
            "the load command ended with code 3: rows",
        ),
    ] {
        let dump = File::open(&file).await.unwrap();
        let reply = load_with(&local, &program(command, 0), dump, std::future::pending()).await;
        assert_eq!(
            reply.map_or_else(|it| it.to_string(), |it| it.warnings.concat()),
            expected
        );
    }
}

#[tokio::test]
async fn a_temporary_file_and_a_slow_receiver_are_no_stall() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let silent = format!(
        "for i in $(seq 25); do seq 9999; sleep 0.1; done >{}; echo a",
        file.path().display()
    );
    let (silent, large) = tokio::join!(
        dumped(&silent, 1000, 0),
        dumped("head -c 4000000 /dev/zero", 1000, 2500)
    );
    assert_eq!((silent.as_str(), large.len()), ("a\n", 4_000_000));
}

/// Ignores SIGTERM, and writes the IDs of itself, an orphan and a child in another session.
fn stubborn(file: &tempfile::NamedTempFile) -> String {
    format!(
        "trap '' TERM PIPE; {{ echo $$; (sleep 60 & echo $!); setsid sleep 60 & echo $!; }} >{}; echo a; \
         for i in $(seq 300); do echo waiting >&2; sleep 0.2; done",
        file.path().display()
    )
}

async fn check_ended(file: &tempfile::NamedTempFile) {
    let pids = std::fs::read_to_string(file).unwrap();
    assert_eq!(pids.lines().count(), 3);
    let ended = async {
        while pids
            .lines()
            .any(|pid| std::fs::read_link(format!("/proc/{pid}/exe")).is_ok())
        {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(Duration::from_secs(10), ended).await.unwrap();
}

#[tokio::test]
async fn slow_a_stalled_dump_ends_with_all_its_processes() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let error = dumped(&stubborn(&file), 1000, 0).await;
    assert!(
        error.contains("made no progress for 1 s, and was stopped: waiting"),
        "{error}"
    );
    check_ended(&file).await;
}

#[tokio::test]
async fn slow_an_ended_process_is_collected_by_its_parent() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let command = format!("sleep 60 | sleep 60; echo $? >{}", file.path().display());
    assert!(dumped(&command, 500, 0).await.contains("no progress"));
    assert_eq!(std::fs::read_to_string(file).unwrap(), "143\n");
}

#[tokio::test]
async fn slow_a_dump_ends_with_its_receiver() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let (node, Link { mut input, .. }) = Link::pair();
    tokio::spawn(async move { input.part().await.map(drop) });
    let reply = dump_with(&local, &program(&stubborn(&file), 0), &node.output).await;
    assert!(
        reply
            .unwrap_err()
            .to_string()
            .contains("receiver of the dump disconnected")
    );
    check_ended(&file).await;
}

#[tokio::test]
async fn slow_an_aborted_load_ends_with_all_its_processes() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let dump = tempfile::tempfile().unwrap().into();
    let has_started = async {
        while std::fs::read_to_string(&file).unwrap().lines().count() < 3 {
            sleep(Duration::from_millis(20)).await;
        }
    };
    let reply = load_with(&local, &program(&stubborn(&file), 0), dump, has_started).await;
    assert!(
        reply
            .unwrap_err()
            .to_string()
            .contains("its restore has ended")
    );
    check_ended(&file).await;
}

#[tokio::test]
async fn only_exit_code_65_reports_secondary_objects() {
    let failed = ErrorKind::SecondaryObjectsFailed {
        report: "view a".to_owned(),
    };
    for (code, expected) in [(65, Some(&failed)), (64, None)] {
        let load = program(&format!("echo view a >&2; exit {code}"), 0);
        let dump = File::from_std(tempfile::tempfile().unwrap());
        let reply = load_with(&local, &load, dump, std::future::pending()).await;
        assert_eq!(error_kind::of_io(&reply.unwrap_err()), expected);
    }
}
