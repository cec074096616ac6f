//! `swarmlet run` and `pre_start` steps, with real engines and a real terminal.

use std::{
    fs::{self, File},
    process::{Child, Stdio},
};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Host, Image, sibling_binary, swarmlet_binary, wait_until};

use crate::cluster::{Cluster, LATER, check_refused};

/// More than all buffers on the way hold together.
const INPUT_BYTES: usize = 2 << 20;

const OF_RUNS: &str = "--filter=label=swarmlet.one-off";

/// Three hosts with the image `peer`. Only the first is a manager.
fn cluster() -> Result<Cluster> {
    let cluster = Cluster::without_swarm()?;
    let image = Image::new("peer", &sibling_binary("network-peer")?, &[]);
    for host in cluster.hosts.iter() {
        host.import(&image)?;
    }
    cluster.make_swarm(1)?;
    Ok(cluster)
}

/// Writes a Compose file with the service `web` on a worker, and deploys it as the stack `shop`. Returns the exit code and
/// the messages.
fn deploy(cluster: &Cluster, keys: &str) -> Result<(Option<i32>, String)> {
    let manager = &cluster.hosts[0];
    let directory = manager.log("one-off");
    fs::create_dir_all(&directory)?;
    fs::write(directory.join("password"), "sesame")?;
    let file = format!(
        "services:
  web:
    image: peer
    command: [serve, '80']
    hostname: www
    stop_grace_period: 1s
    volumes: ['data:/data']
    secrets: [password]
    deploy: {{placement: {{constraints: [node.role==worker]}}}}
    {keys}
volumes: {{data: {{}}}}
secrets: {{password: {{file: password}}}}
"
    );
    let path = directory.join("compose.yaml");
    fs::write(&path, file)?;
    let path = path.display().to_string();
    let words = ["stack", "deploy", "-c", &path, "shop"];
    let output = manager.run_within(LATER * 2, swarmlet_binary()?, &words)?;
    Ok((output.code, output.stderr))
}

/// The host of the task of `web`.
fn home(cluster: &Cluster) -> Result<&Host> {
    let task = cluster.wait_for_task("shop_web", "Running", "")?;
    let mut hosts = cluster.hosts.iter();
    hosts.find(|it| it.name() == task.node).context("no host")
}

/// No engine has a container of a run, and the cluster has no task of one.
fn nothing_is_left(cluster: &Cluster) -> Result<()> {
    wait_until(LATER, "the removal of all runs", || {
        for host in cluster.hosts.iter() {
            let left = host.docker(&["ps", "--all", "--quiet", OF_RUNS])?;
            ensure!(left.success()?.trim().is_empty(), "on {}", host.name());
            let tasks = cluster.swarmlet(&["node", "ps", "--no-trunc", host.name()])?;
            ensure!(!tasks.contains("-run-"), "{tasks}");
        }
        Ok(Some(()))
    })
}

fn codes_and_refusals_reach_the_user(host: &Host) -> Result<()> {
    for code in [0, 7] {
        let ended = host.swarmlet(&["run", "shop_web", "exit", &code.to_string()])?;
        ensure!(ended.code == Some(code), "{ended:?}");
    }
    let bare = host.swarmlet(&["run", "shop_web"])?;
    check_refused(&bare, 1, "task shop_web.1 writes to volume shop_data");
    let unknown = host.swarmlet(&["run", "nosuch", "exit", "0"])?;
    check_refused(&unknown, 1, "no such service: nosuch");
    let missing = host.swarmlet(&["run", "--entrypoint=/nowhere", "shop_web"])?;
    let is_explained = missing.stderr.contains("/nowhere");
    ensure!(missing.code == Some(1) && is_explained, "{missing:?}");
    let stranger = host.swarmlet(&["run", "--user=stranger", "shop_web", "exit", "0"])?;
    let is_explained = stranger.stderr.contains("unable to find user");
    ensure!(stranger.code == Some(1) && is_explained, "{stranger:?}");
    Ok(())
}

/// The command gets the whole input and its end, and its output arrives from the first byte on.
fn input_is_passed_on_to_its_end(host: &Host) -> Result<()> {
    let (input, output) = (host.log("run-input"), host.log("run-output"));
    let bytes: Vec<u8> = (0..=250).cycle().take(INPUT_BYTES).collect();
    fs::write(&input, &bytes)?;
    let mut command = host.command(swarmlet_binary()?);
    let ended = command
        .args(["run", "-i", "shop_web", "copy"])
        .stdin(File::open(&input)?)
        .stdout(File::create(&output)?)
        .stderr(Stdio::piped())
        .output()?;
    let said = String::from_utf8_lossy(&ended.stderr);
    ensure!(ended.status.success(), "{said}");
    ensure!(said.contains(&INPUT_BYTES.to_string()), "{said}");
    ensure!(fs::read(&output)? == bytes, "not what was sent");

    // The reader pauses for longer than the daemon waits for the answer to a ping.
    let line = format!(
        "{} run -i shop_web copy < {} | (sleep 15; wc -c)",
        swarmlet_binary()?.display(),
        input.display()
    );
    let count = host.run_within(LATER, "sh", &["-c", &line])?.success()?;
    ensure!(count.trim() == INPUT_BYTES.to_string(), "{count}");
    Ok(())
}

/// The command has a terminal with the user's size and keys. The user's terminal is restored afterwards.
fn terminals_work(host: &Host) -> Result<()> {
    let run = format!("{} run -it shop_web", swarmlet_binary()?.display());
    let line = format!("stty rows 31 cols 97; {run} size 31; stty -a | grep -o ' icanon'");
    let shown = host.run("script", &["-qec", &line, "/dev/null"])?;
    let shown = shown.success()?;
    ensure!(shown.contains("31 97\r\n"), "{shown:?}");
    ensure!(shown.contains(" icanon"), "still in raw mode: {shown:?}");

    // The keys are repeated until the command has ended: ctrl-d ends its input, and it then prints the number of bytes.
    // Until the client is in raw mode, the local terminal must not take that key for itself.
    let line = format!(
        "for _ in $(seq 200); do printf 'hi\\n\\004'; sleep 0.3; done |
         script -qec 'stty -icanon -echo; {run} copy; echo code $?' /dev/null"
    );
    let shown = host.run("sh", &["-c", &line])?.success()?;
    let is_echoed = shown.contains("hi\r\n");
    ensure!(is_echoed && shown.contains("code 0"), "{shown:?}");
    let refused = host.swarmlet(&["run", "-it", "shop_web", "copy"])?;
    check_refused(&refused, 1, "the input device is not a TTY");
    Ok(())
}

/// A client of a run, which is killed when this is dropped.
struct Client(Child);

impl Drop for Client {
    fn drop(&mut self) {
        // It may have ended already.
        let _ended = (self.0.kill(), self.0.wait());
    }
}

/// Starts a server in a run. Returns once its container runs on `home`, with the identifier of that container.
fn server(manager: &Host, home: &Host, words: &[&str]) -> Result<(Client, String)> {
    let mut command = manager.command(swarmlet_binary()?);
    command.args(["run", "shop_web"]).args(words);
    let client = Client(command.stdin(Stdio::null()).spawn()?);
    let container = wait_until(LATER, "the container of the run", || {
        let found = home.docker(&["ps", "--quiet", OF_RUNS])?.success()?;
        Ok(found.lines().next().map(str::to_owned))
    })?;
    Ok((client, container))
}

/// A run has the service's data and networks, but neither its names nor its clients.
fn a_run_is_no_replica(cluster: &Cluster, container: &str) -> Result<()> {
    let format = "{{range .Mounts}}{{.Name}} {{.Destination}} {{end}}";
    let mounts = home(cluster)?.docker(&["inspect", "--format", format, container])?;
    let mounts = mounts.success()?;
    let has_all = mounts.contains("shop_data /data") && mounts.contains("/run/secrets");
    ensure!(has_all, "{mounts}");
    for name in ["web", "www", "tasks.web", "shop_web"].repeat(2) {
        let answer = cluster.swarmlet(&["run", "shop_web", "wait", &format!("{name}:80")])?;
        ensure!(answer.starts_with("www "), "{name}: {answer}");
    }
    let listed = cluster.swarmlet(&["service", "ls", "--quiet"])?;
    ensure!(listed.lines().count() == 1, "{listed}");
    Ok(())
}

#[test]
fn a_run_has_a_terminal_and_leaves_nothing_behind() -> Result<()> {
    let cluster = cluster()?;
    let (code, said) = deploy(&cluster, "")?;
    ensure!(code == Some(0), "{said}");
    let (manager, home) = (&cluster.hosts[0], home(&cluster)?);
    let before = cluster.started()?;
    codes_and_refusals_reach_the_user(manager)?;
    input_is_passed_on_to_its_end(manager)?;
    terminals_work(manager)?;
    nothing_is_left(&cluster)?;

    let (client, container) = server(manager, home, &["serve", "80"])?;
    a_run_is_no_replica(&cluster, &container)?;
    drop(client);
    nothing_is_left(&cluster).context("after the client was killed")?;

    let (client, _) = server(manager, home, &["serve", "80"])?;
    cluster.kill_daemon(home)?;
    drop(client);
    cluster.start_daemon(home)?;
    nothing_is_left(&cluster).context("after the client and the daemon were killed")?;
    ensure!(cluster.started()? == before, "the service was restarted");
    the_service_waits_for_a_run_of_its_program(&cluster, home)
}

fn the_service_waits_for_a_run_of_its_program(cluster: &Cluster, home: &Host) -> Result<()> {
    let manager = &cluster.hosts[0];
    cluster.swarmlet(&["service", "scale", "shop_web=0"])?;
    let (client, _) = server(manager, home, &[])?;
    check_refused(
        &manager.swarmlet(&["run", "shop_web"])?,
        1,
        "writes to volume shop_data",
    );
    cluster.swarmlet(&["service", "scale", "--detach", "shop_web=1"])?;
    wait_until(LATER, "the reason why the service waits", || {
        let tasks = cluster.swarmlet(&["service", "ps", "--no-trunc", "shop_web"])?;
        Ok(tasks
            .contains("`swarmlet run` writes to volume shop_data")
            .then_some(()))
    })?;
    drop(client);
    cluster.wait_for_task("shop_web", "Running", "")?;
    nothing_is_left(cluster)
}

#[test]
fn a_failed_step_fails_the_deployment_and_the_old_task_keeps_serving() -> Result<()> {
    let cluster = cluster()?;
    let (code, said) = deploy(&cluster, "pre_start: [{command: exit 0}]")?;
    ensure!(code == Some(0), "{said}");
    let before = cluster.started()?;
    let (code, said) = deploy(&cluster, "pre_start: [{command: exit 0}]")?;
    ensure!(code == Some(0) && cluster.started()? == before, "{said}");

    // The first step reaches the old task, so it has the service's network.
    let release = |code: u8| {
        format!(
            "environment: [RELEASE=2]\n    pre_start: [{{command: 'wait web:80'}}, {{command: exit {code}}}]"
        )
    };
    for _retry in 0..2 {
        let (code, said) = deploy(&cluster, &release(3))?;
        let reason = "pre_start step 2 failed (shop_web-pre-start-2): task: non-zero exit (3)";
        ensure!(code == Some(1) && said.contains(reason), "{said}");
        ensure!(cluster.started()? == before, "the old task has stopped");
    }
    let log = cluster.swarmlet(&["service", "logs", "shop_web-pre-start-1"])?;
    ensure!(log.contains("www "), "{log}");

    let (code, said) = deploy(&cluster, &release(0))?;
    ensure!(code == Some(0) && cluster.started()? != before, "{said}");
    cluster.swarmlet(&["stack", "rm", "shop"])?;
    wait_until(LATER, "the removal of all containers", || {
        for host in cluster.hosts.iter() {
            let left = host.docker(&["ps", "--all", "--quiet"])?.success()?;
            ensure!(left.trim().is_empty(), "{left}");
        }
        Ok(Some(()))
    })
}
