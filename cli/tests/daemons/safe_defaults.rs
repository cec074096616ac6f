//! What commands refuse, keep or hide by default.

use std::fs;
use std::path::Path;

use tempfile::TempDir;

use crate::cluster::{Cluster, Output, free_port};

/// One node, and a directory for its Compose files.
struct Project {
    cluster: Cluster,
    directory: TempDir,
}

impl Project {
    fn new() -> Self {
        Self {
            cluster: Cluster::with_workers(0),
            directory: tempfile::tempdir().unwrap(),
        }
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.directory.path().join(name), text).unwrap();
    }

    /// Runs a line of the shell, in which `s` is swarmlet. Returns both outputs.
    #[track_caller]
    fn ends(&self, code: i32, line: &str) -> String {
        let script = format!(
            "s() {{ {} \"$@\"; }}; {line}",
            env!("CARGO_BIN_EXE_swarmlet")
        );
        let mut command = self
            .cluster
            .command_of(Path::new("sh"), 0, &["-c", &script]);
        let output = Output::of(
            command
                .current_dir(&self.directory)
                .env("COMPOSE_PROJECT_NAME", "shop"),
        );
        assert_eq!(output.code, Some(code), "{line}: {output:?}");
        output.stdout + &output.stderr
    }

    #[track_caller]
    fn says(&self, code: i32, line: &str, expected: &str) {
        let said = self.ends(code, line);
        assert!(said.contains(expected), "{line}: no {expected:?} in {said}");
    }
}

/// A service whose port has these further keys.
fn site(port: u16, keys: &str) -> String {
    format!(
        "services:
           web:
             image: whoami
             ports: [{{published: {port}, target: 80, x-path: /, {keys}}}]"
    )
}

#[test]
fn an_override_file_that_opens_a_port_must_be_named_once() {
    let (project, port) = (Project::new(), free_port());
    project.write("compose.yaml", &site(port, "x-allow: 10.0.0.0/8"));
    project.write(
        "compose.override.yaml",
        "services: {web: {environment: {DEBUG: '1'}}}",
    );
    project.says(
        0,
        "s stack deploy -d",
        "Read compose.yaml, compose.override.yaml\n",
    );
    for (keys, expected) in [
        (
            format!("ports: !override ['{port}:80']"),
            format!("removes the protection of port {port}"),
        ),
        (
            "volumes: ['/srv:/srv']".to_owned(),
            "mounts /srv in service shop_web".to_owned(),
        ),
        (
            "ports: ['5432']".to_owned(),
            "opens port 5432 of service shop_web".to_owned(),
        ),
    ] {
        project.write(
            "compose.override.yaml",
            &format!("services:\n  web:\n    {keys}"),
        );
        project.says(1, "s stack deploy -d", &expected);
    }
    let named = "stack deploy -d -c compose.yaml -c compose.override.yaml";
    project.says(1, "s stack deploy -d", &format!("swarmlet {named}"));
    project.says(0, &format!("s {named}"), "shop_web  updated");
    project.says(0, "s stack deploy -d", "shop_web  unchanged");
}

#[test]
fn ignored_input_is_refused_and_an_outage_fails_the_doctor() {
    let project = Project::new();
    project.write("dump.sql", "three rows");
    project.ends(
        0,
        "s service create --name db --update-monitor 100ms /bin/sleep 600",
    );
    project.says(1, "s exec db /bin/cat <dump.sql", "add -i to pass it on");
    project.says(
        0,
        "(head -c 1 >/dev/null; s exec db /bin/echo done) <dump.sql",
        "done",
    );

    project.ends(0, "s service create -d --name down /bin/false");
    project.cluster.prints("doctor", "outage");
    project.says(1, "s doctor", "0 problems");

    project.write("compose.yaml", "services: {web: {image: whoami}}");
    project.write("app.env", "A=1");
    let update = "s stack deploy -d; s service update --env-file app.env web";
    project.says(1, update, "pass --env-add");
}

#[test]
fn an_override_file_that_defeats_a_guard_must_be_named() {
    let (project, port) = (Project::new(), free_port());
    let guarded = site(port, "x-allow: 10.0.0.0/8, x-basic-auth: users");
    project.write(
        "compose.yaml",
        &format!("{guarded}\nsecrets: {{users: {{file: users}}}}"),
    );
    project.write("users", "ann:a-long-password\n");
    project.write("developers", "dev:another-password\n");
    let guards = "x-allow: 10.0.0.0/8, x-basic-auth: users, x-trust-proxy: 0.0.0.0/0";
    for (text, expected) in [
        (
            "secrets: {users: {file: developers}}".to_owned(),
            "replaces the passwords of port",
        ),
        (
            format!(
                "services: {{web: {{ports: !override [{{published: {port}, target: 80, {guards}}}]}}}}"
            ),
            "removes the protection of port",
        ),
    ] {
        project.write("compose.override.yaml", &text);
        project.says(1, "s stack deploy -d", expected);
    }
}
