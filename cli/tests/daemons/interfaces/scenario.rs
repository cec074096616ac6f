//! Runs tests/releases/interfaces/scenario.txt on a cluster of one node, and notes the answers.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

use serde_json::Value;

use super::{Lists, list};
use crate::cluster::{Cluster, Output, free_port, wait_until};

/// An answer that never ends fails its step after this time.
const PATIENCE: Option<Duration> = Some(Duration::from_secs(30));

const STACK: &str = "\
services:
  web: {image: /bin/echo, command: done, network_mode: host, deploy: {mode: replicated-job}}
  tool: {image: whoami, profiles: [extra], deploy: {mode: global}}
";

const JOBS: &str = "\
jobs:
  report:
    image: /bin/echo
    network_mode: host
    x-schedule-timeout: 1m
    triggers: {schedule: [{cron: 0 3 29 2 *, timezone: Europe/Berlin, concurrency: queue, missed_fires: skip}]}
";

struct Stage<'a> {
    program: &'a Path,
    cluster: Cluster,
    folder: tempfile::TempDir,
    placeholders: BTreeMap<&'static str, String>,
}

/// Returns the steps that did not lead to their result, each with its answer.
pub(super) fn record(program: &Path, lists: &mut Lists) -> Vec<String> {
    let mut stage = Stage::new(program);
    let mut balancer = stage.command("lb --config lb.toml");
    let mut balancer = balancer.stderr(Stdio::null()).spawn().unwrap();
    wait_until("the stand-alone balancer listens", || {
        let connected = TcpStream::connect(stage.fill("127.0.0.1:$PAGE"));
        connected.map(drop).map_err(|error| error.to_string())
    });
    let mut refused = Vec::new();
    for (expected, step) in list::scenario() {
        let (name, (result, data, message)) = match step.split_once(": ") {
            Some((server, request)) => ("routes.txt", stage.ask(server, request)),
            None => ("exit-codes.txt", stage.run(&step)),
        };
        if result != expected {
            refused.push(format!(
                "{step}: {result} instead of {expected}: {}",
                message.trim()
            ));
            continue;
        }
        lists.add(name, &step, [result]);
        let mut fields = list::fields(&data);
        // These keys are node IDs, which differ in each run.
        fields.retain(|field| !field.starts_with(".Backups.Observed.Mounts."));
        lists.add("json.txt", &step, fields);
        if step.ends_with(" /metrics") {
            // This one has series only on a machine that has a problem, such as a full disk.
            let mut metrics = list::metrics(&data);
            metrics.remove("swarmlet_problems{kind}");
            lists.add("metrics.txt", &step, metrics);
        }
    }
    balancer.kill().unwrap();
    balancer.wait().unwrap();
    refused
}

impl<'a> Stage<'a> {
    fn new(program: &'a Path) -> Self {
        let ports = [
            "$PLAIN", "$FULL", "$HTTPS", "$UDP", "$ROUTE", "$ALONE", "$PAGE", "$OWN",
        ];
        let stage = Self {
            program,
            cluster: Cluster::new(1),
            folder: tempfile::tempdir().unwrap(),
            placeholders: ports.map(|name| (name, free_port().to_string())).into(),
        };
        let made = rcgen::generate_simple_self_signed(["shop.test".to_owned()]).unwrap();
        let balancer = "ingress = ['127.0.0.1']\nmetrics = '127.0.0.1:$PAGE'\ncontrol = 'lb.sock'\n\
                        [[listeners]]\nport = $ALONE\nendpoints = [{address = '127.0.0.1:$PLAIN'}]\n";
        for (name, content) in [
            (
                "site.pem",
                made.cert.pem() + &made.signing_key.serialize_pem(),
            ),
            ("lb.toml", stage.fill(balancer)),
            ("stack.yaml", STACK.to_owned()),
            ("jobs.yaml", JOBS.to_owned()),
            ("staff.txt", "ann:public".to_owned()),
            ("config.json", "not JSON".to_owned()),
        ] {
            std::fs::write(stage.folder.path().join(name), content).unwrap();
        }
        stage
    }

    fn fill(&self, text: &str) -> String {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
        let text = text.replace("$NOW", &now.to_string());
        let text = text.replace("$ADDRESS", &self.cluster.address(0));
        let text = text.replace("$FOLDER", self.folder.path().to_str().unwrap());
        let placeholders = self.placeholders.iter();
        placeholders.fold(text, |text, (name, value)| text.replace(name, value))
    }

    /// A command line, which may begin with variables. It sees neither the user's files nor the machine's engine.
    fn command(&self, line: &str) -> Command {
        // Without a published port, whoami listens on port 80, which needs root. Recorded steps cannot change.
        let with_port = "--name everywhere --env PORT=$OWN";
        let line = line.replace("--name everywhere", with_port);
        let (line, folder) = (self.fill(&line), self.folder.path());
        let mut words = line.split(' ').peekable();
        let mut command = self.cluster.command_of(self.program, 0, &[]);
        command
            .current_dir(folder)
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .env("HOME", folder)
            .env("XDG_CONFIG_HOME", folder)
            .env("DOCKER_HOST", format!("unix://{}/none", folder.display()));
        while let Some(variable) = words.next_if(|word| word.starts_with(char::is_uppercase)) {
            command.envs(variable.split_once('='));
        }
        command.args(words);
        command
    }

    /// The exit code, the data and the messages of a command.
    fn run(&mut self, line: &str) -> (String, String, String) {
        if line.starts_with("stats ") {
            // Until a node has measured its tasks, the fields have no type, and the metrics have no series.
            wait_until("a task has values", || {
                let printed = Output::of(&mut self.command(line)).stdout;
                let is_measured = list::fields(&printed).contains(".NanoCPUs number");
                is_measured.then_some(()).ok_or(printed)
            });
        }
        let output = Output::of(&mut self.command(line));
        if line.starts_with("service ps --quiet") {
            let task = output.stdout.lines().next().unwrap_or_default();
            self.placeholders.insert("$TASK", task.to_owned());
        }
        let code = output.code.unwrap_or(-1);
        (code.to_string(), output.stdout, output.stderr)
    }

    /// The status and, as data and as message, the body of the answer to `METHOD PATH [BODY]`.
    fn ask(&mut self, server: &str, request: &str) -> (String, String, String) {
        let request = self.fill(request);
        let mut parts = request.splitn(3, ' ');
        let [method, path, body] = [(); 3].map(|()| parts.next().unwrap_or_default());
        let request = format!(
            "{method} {path} HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let answer = match server {
            "node" => Ok(self.cluster.page(0, path)),
            "balancer" => exchange_at(&self.fill("127.0.0.1:$PAGE"), &request),
            "route" => exchange_at(&self.fill("127.0.0.1:$ROUTE"), &request),
            _ => UnixStream::connect(self.cluster.socket(0).with_extension("docker")).and_then(
                |stream| {
                    stream.set_read_timeout(PATIENCE)?;
                    exchange(stream, &request)
                },
            ),
        };
        let answer = answer.unwrap_or_else(|error| format!("- none \r\n\r\n{error}"));
        let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
        if let Ok(object) = serde_json::from_str::<Value>(body) {
            let index = object["Version"]["Index"].to_string();
            self.placeholders
                .extend([("$INDEX", index), ("$SPEC", object["Spec"].to_string())]);
        }
        let status = head.split(' ').nth(1).unwrap_or_default();
        (status.to_owned(), body.to_owned(), body.to_owned())
    }
}

fn exchange_at(address: &str, request: &str) -> std::io::Result<String> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(PATIENCE)?;
    exchange(stream, request)
}

fn exchange(mut stream: impl Read + Write, request: &str) -> std::io::Result<String> {
    stream.write_all(request.as_bytes())?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer)?;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}
