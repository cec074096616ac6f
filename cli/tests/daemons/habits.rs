//! Command lines as users of Docker Compose type them, in the directory of their file.

use std::fs;

use rustix::process::Signal;

use crate::cluster::{Cluster, Output};

struct Project {
    cluster: Cluster,
    dir: tempfile::TempDir,
}

impl Project {
    /// Deploys the stack `shop`.
    fn new() -> Self {
        let (cluster, dir) = (Cluster::new(1), tempfile::tempdir().unwrap());
        cluster.init(0);
        let file = "name: shop
services:
  app.test:
    image: /bin/sleep
    command: ['600']
    network_mode: host
    environment: {STACK: $COMPOSE_PROJECT_NAME}
    deploy: {update_config: {monitor: 100ms}}
  tool: {image: /bin/echo, network_mode: host, profiles: [tools], scale: 0}
jobs:
  report: {image: /bin/echo, command: [-n, last], network_mode: host, triggers: {manual: true}}";
        fs::write(dir.path().join("compose.yaml"), file).unwrap();
        fs::write(dir.path().join("stage.env"), "COMPOSE_PROJECT_NAME=stage").unwrap();
        let project = Self { cluster, dir };
        project.check("$S stack deploy -q", 0, "shop_app-test");
        project
    }

    /// Runs a line of the shell, and expects a text in either output.
    #[track_caller]
    fn check(&self, line: &str, code: i32, part: &str) -> Output {
        let mut shell = self.cluster.command_of("sh".as_ref(), 0, &["-c", line]);
        let output = Output::of(
            shell
                .env("S", env!("CARGO_BIN_EXE_swarmlet"))
                .current_dir(&self.dir),
        );
        let is_said = output.stdout.contains(part) || output.stderr.contains(part);
        assert!(output.code == Some(code) && is_said, "{line}: {output:?}");
        output
    }
}

#[test]
fn slow_commands_find_a_service_by_its_name_in_the_file() {
    let project = Project::new();
    assert_eq!(
        project
            .check("$S exec -T app.test env", 0, "STACK=shop")
            .stderr,
        ""
    );
    for (line, code, part) in [
        ("stack deploy -q --env-file stage.env", 0, "stage_app-test"),
        ("exec app.test.1 true", 0, "this directory's stack shop"),
        ("stack exec -p stage app.test env", 0, "STACK=stage"),
        ("exec --env-file stage.env app.test env", 0, "STACK=stage"),
        (
            "exec --env-file typo.env app.test env",
            1,
            "cannot read --env-file typo.env",
        ),
        (
            "exec -p stage shop_app-test env",
            1,
            "stack stage has no service",
        ),
        ("run --rm -T -p stage report", 0, "last"),
        ("run tool", 1, "`--profile tools`"),
        ("stack ps --env-file stage.env", 0, "stage_app-test.1"),
        ("stack logs app.test", 0, ""),
        ("service logs -p stage report", 0, "last"),
        ("service runs -p stage report", 0, "ucceeded"),
        ("service ps app.test", 0, "shop_app-test.1"),
        ("service inspect -p stage app.test", 0, "STACK=stage"),
        (
            "service update -d -p stage --label-add a=b app.test",
            0,
            "stage_app-test",
        ),
        (
            "service scale -d -p stage app.test=0",
            0,
            "stage_app-test scaled",
        ),
        (
            "events -p stage --filter service=app.test",
            0,
            "stage_app-test",
        ),
        ("service rm -p stage app.test", 0, "stage_app-test"),
        ("service create -d --name report /bin/sleep 601", 0, ""),
        ("service inspect report", 0, "\"601\""),
        ("stack deploy -q --profile tools", 0, "shop_tool"),
        ("service ps tool", 0, ""),
    ] {
        project.check(&format!("$S {line}"), code, part);
    }
}

#[test]
fn slow_lost_input_gets_a_warning_and_only_a_terminal_gets_a_question() {
    let project = Project::new();
    for (line, printed, warnings) in [
        ("echo kept | { $S exec app.test cat; cat; }", "kept", 1),
        ("$S run report <compose.yaml", "last", 1),
        (
            "{ sleep 0.3; echo late; } | $S exec app.test sleep 2",
            "",
            1,
        ),
        ("echo passed | $S exec -iT app.test cat", "passed", 0),
        ("true | $S exec app.test cat", "", 0),
        ("mkfifo open; $S exec app.test cat <>open", "", 0),
    ] {
        let said = project.check(line, 0, printed).stderr;
        assert_eq!(said.matches("add -i").count(), warnings, "{line}: {said}");
    }
    let typed =
        |answer: &str, line: &str| format!("echo {answer} | script -qec '$S {line}' /dev/null");
    project.check(
        &typed("no", "stack rm shop"),
        1,
        "stack shop was not removed",
    );
    for line in [
        typed("yes", "stack rm shop"),
        typed("no", "stack rm -y shop"),
        "$S stack rm shop".to_owned(),
    ] {
        project.check(&line, 0, "removed");
        project.check("$S stack deploy -d", 0, "");
    }
    project.check(": >old.backup", 0, "");
    project.check(
        &typed("no", "volume backup data old.backup"),
        1,
        "replaces the existing file old.backup",
    );
    project.check(
        &typed("no", "node update --availability drain host1"),
        0,
        "host1",
    );
}

#[test]
fn slow_a_command_says_what_it_waits_for_unless_it_is_quiet() {
    let cluster = Cluster::new(1);
    cluster.init(0);
    let daemon = cluster.pid(0, "daemon.pid");
    cluster.signal(daemon, Signal::STOP);
    let (plain, quiet) = std::thread::scope(|scope| {
        let quiet = scope.spawn(|| cluster.run(0, &["service", "ls", "-q"]));
        (cluster.run(0, &["service", "ls"]), quiet.join().unwrap())
    });
    cluster.signal(daemon, Signal::CONT);
    assert_eq!(
        plain
            .stderr
            .matches("Waiting for a response from the daemon (at most")
            .count(),
        1,
        "{plain:?}"
    );
    assert!(quiet.stderr.starts_with("Error: "), "{quiet:?}");
}
