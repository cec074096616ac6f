//! The smallest hosts that the manual names, without swap: machine1 is a manager with 1 GB, and machine2 a worker with 512 MB.

use std::{fs, time::Instant};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{
    Hosts, Image,
    machines::{Laptop, Machine, eventually},
};

use crate::{cluster, release::Release};

const TUTORIAL: &str = include_str!("../../../docs/tutorial.md");
const START_POSTGRES: &str = include_str!("../clusters/recovery/image/start-postgres");

/// The images of Docker Hub, from Debian's packages. `pip` has nothing to do, because the library is there.
const PYTHON: &str =
    "FROM python\nRUN echo '#!/bin/sh' >/usr/bin/pip && busybox chmod +x /usr/bin/pip";
const POSTGRES: &str = "FROM postgres\nCOPY start-postgres /\nENV PGDATA=/var/lib/postgresql/data\nSTOPSIGNAL SIGINT\nCMD [\"/start-postgres\"]";

/// An emulated processor needs minutes to create the database, and seconds for each check.
const OVERRIDE: &str = "services: {db: {healthcheck: {interval: 20s, start_period: 15m}}}";

/// As in the official image, each container has a worker for each processor.
const NGINX: &str =
    "daemon off; user root; worker_processes auto; pid /nginx.pid; error_log stderr; events {}
http { access_log off; server { listen 80; return 200 $hostname; } }";

/// Lets each request wait for minutes, and reads nothing meanwhile.
const STALLING_NGINX: &str =
    "daemon off; user root; pid /nginx.pid; error_log stderr crit; worker_rlimit_nofile 4096;
events { worker_connections 4000; }
http { access_log off; client_max_body_size 0; limit_req_zone $server_port zone=all:1m rate=1r/m;
    server { listen 80 backlog=2000; limit_req zone=all burst=5000; } }";

/// Notes the least available memory, once a second.
const WATCH_MEMORY: &str = r#"systemd-run --quiet --unit least-memory --property OOMScoreAdjust=-1000 perl -e '
    for (;; sleep 1) {
        open my $info, "<", "/proc/meminfo"; my ($free) = map /^MemAvailable: *(\d+)/, <$info>;
        next if $least and $free >= $least;
        open my $note, ">", "/run/least-memory"; print $note $least = $free;
    }'"#;

/// Takes memory until 120 MiB are left, and keeps it.
const NEARLY_ALL_MEMORY: &str = r#"while awk '/^MemAvailable/ { exit $2 < 120 * 1024 }' /proc/meminfo; do
    head -c 4000000 /dev/zero >>/dev/shm/ballast; done; sleep 3600"#;

/// Ways to take all memory, with the task's error. The kernel may be first to kill a large process, and a starved engine may
/// then miss the reason. In the other cases, the kernel would choose a wrong process.
const LEAKS: [(&str, &str, &str); 3] = [
    ("heap", "exec busybox tail /dev/zero", "(137)"),
    (
        "files",
        "while head -c 1000000 /dev/zero >>/dev/shm/ballast; do :; done",
        "out of memory",
    ),
    (
        "children",
        "while :; do busybox dd if=/dev/zero bs=4M | sleep 3600 & sleep 0.2; done",
        "out of memory",
    ),
];

pub(crate) fn make_a_cluster(laptop: &Laptop) -> Result<()> {
    for machine in laptop.machines() {
        let swap = machine.done("swapon --show")?;
        ensure!(swap.is_empty(), "{swap}");
        machine.done(WATCH_MEMORY)?;
        print_memory(machine, "without swarmlet")?;
    }
    cluster::start(laptop, &Release::current(laptop)?)
}

pub(crate) fn the_manager_runs_the_tutorial(laptop: &Laptop) -> Result<()> {
    let manager = laptop.machines()[0];
    let project = laptop.directory().join("shop");
    fs::create_dir_all(&project)?;
    fs::write(project.join("compose.override.yaml"), OVERRIDE)?;
    for name in ["app.py", "Dockerfile", "compose.yaml"] {
        let (_, rest) = TUTORIAL
            .split_once(&format!("\n# {name}\n"))
            .context(name)?;
        let (text, _) = rest.split_once("```").context(name)?;
        fs::write(project.join(name), text)?;
    }
    if manager.run("docker image inspect postgres:17")?.code != Some(0) {
        provide_postgres(manager)?;
    }
    // The engine of the reader's computer.
    let computer = Hosts::start(1, &Image::python()?)?;
    let engine = computer[0].engine().socket();
    let said = laptop.done(&format!(
        "export DOCKER_HOST='unix://{}' DOCKER_CONFIG=$PWD/docker; cd shop; exec 2>&1
         docker build --quiet --tag python:3.13-slim - <<'END'\n{PYTHON}\nEND
         swarmlet node update --availability pause machine2
         openssl rand -hex 20 >password.txt
         swarmlet stack deploy --no-resolve-image",
        engine.display()
    ))?;
    eprintln!("{said}");
    drop(computer);
    ensure!(eventually("a visit", || get(laptop, 8080))?.starts_with("Hello, visitor "));
    let backup = "cd shop; swarmlet volume backup shop_data shop.backup --dump postgres 2>&1
        swarmlet volume verify shop_data shop.backup 2>&1";
    eprintln!("{}", laptop.done(backup)?);
    nothing_was_killed(manager)?;
    print_memory(
        manager,
        "with the tutorial's stack, its backup and the test restore",
    )
}

fn provide_postgres(manager: Machine<'_>) -> Result<()> {
    manager.import(&Image::postgres()?)?;
    manager.done(&format!(
        "mkdir /var/tmp/image; cd /var/tmp/image
         cat >start-postgres <<'END'\n{START_POSTGRES}END\nchmod 755 start-postgres
         cat >Dockerfile <<'END'\n{POSTGRES}\nEND\ndocker build --quiet --tag postgres:17 ."
    ))?;
    Ok(())
}

pub(crate) fn the_worker_runs_ten_nginx(laptop: &Laptop) -> Result<()> {
    let worker = laptop.machines()[1];
    worker.import(&Image::nginx()?)?;
    fs::write(laptop.directory().join("nginx.conf"), NGINX)?;
    laptop.done(
        "swarmlet node update --availability active machine2
         swarmlet config create nginx.conf nginx.conf
         swarmlet service create --no-resolve-image --name ng --replicas 10 --publish 80:80 --config nginx.conf \
             --constraint node.hostname==machine2 nginx nginx -c /nginx.conf",
    )?;
    all_nginx_answer(laptop)?;
    nothing_was_killed(worker)?;
    print_memory(worker, "with ten nginx")?;
    let doctor = laptop.run("swarmlet doctor")?;
    ensure!(!doctor.stdout.contains("low on memory"), "{doctor:?}");
    Ok(())
}

pub(crate) fn the_worker_outlasts_a_thousand_stalled_uploads(laptop: &Laptop) -> Result<()> {
    let worker = laptop.machines()[1];
    fs::write(laptop.directory().join("stalling.conf"), STALLING_NGINX)?;
    fs::write(
        laptop.directory().join("stall.py"),
        include_str!("stalled_uploads.py"),
    )?;
    laptop.done("swarmlet config create stalling.conf stalling.conf")?;
    let address = worker.address();
    let meanwhile = format!(
        r#"ssh machine2 grep TCP /proc/net/sockstat
           for _ in $(seq 15); do
               curl -fsS --noproxy "*" --max-time 20 -o /dev/null -w "%{{time_total}} " {address}
               swarmlet node ls | grep -q "machine2.*Ready"; sleep 1
           done"#
    );
    for (kind, publish) in [("a plain port", "81:80"), ("a route", "81:80,path=/")] {
        // nginx answers its first request at once.
        let said = laptop.done(&format!(
            "swarmlet service create --quiet --no-resolve-image --name stalling --publish {publish} --config stalling.conf \
                 --constraint node.hostname==machine2 --stop-signal KILL nginx nginx -c /stalling.conf
             curl -sS --noproxy '*' --max-time 60 -o /dev/null {address}:81
             python3 stall.py {address} 81 '{meanwhile}'
             swarmlet service rm stalling"
        ))?;
        eprintln!("{said}");
        nothing_was_killed(worker)?;
        let evicted =
            worker.done("journalctl --quiet --unit swarmlet --grep 'killed a task' || true")?;
        ensure!(evicted.is_empty(), "{evicted}");
        print_memory(worker, &format!("with stalled uploads to {kind}"))?;
        eventually("the end of the task", || {
            worker.done("! docker ps | grep stalling")
        })?;
    }
    all_nginx_answer(laptop)
}

pub(crate) fn a_container_is_killed_before_the_daemon(laptop: &Laptop) -> Result<()> {
    let worker = laptop.machines()[1];
    let processes = "cd /var/lib/swarmlet; for pid in $(cat daemon.pid; echo; cat lb.pid); do echo $pid $(cat /proc/$pid/oom_score_adj); done";
    let before = worker.done(processes)?;
    ensure!(
        before.lines().all(|line| line.ends_with(" -500")),
        "{before}"
    );
    let tasks = worker.done(
        "for pid in $(pgrep --exact nginx); do cat /proc/$pid/oom_score_adj; done | sort -u",
    )?;
    ensure!(tasks == "0", "tasks have the adjustments {tasks}");

    fs::write(laptop.directory().join("hog"), NEARLY_ALL_MEMORY)?;
    let create = "swarmlet service create --detach --no-resolve-image --constraint node.hostname==machine2 \
        --restart-condition none --stop-signal KILL";
    laptop.done(&format!(
        r#"{create} --name hog --shm-size 1g nginx busybox sh -c "$(cat hog)""#
    ))?;
    wait_for_finding(laptop, true)?;
    laptop.done("swarmlet service rm hog")?;
    wait_for_finding(laptop, false)?;

    let nginx = "docker ps --quiet --filter name=ng. | sort";
    let containers = worker.done(nginx)?;
    for (name, script, error) in LEAKS {
        fs::write(laptop.directory().join(name), script)?;
        let started = Instant::now();
        laptop.done(&format!(
            r#"{create} --name {name} --shm-size 1g nginx busybox sh -c "$(cat {name})""#
        ))?;
        eventually("the end of the task that takes all memory", || {
            laptop.done(&format!(
                "swarmlet service ps --no-trunc {name} | grep 'Failed.*{error}'"
            ))
        })?;
        eprintln!("{name} was reported after {:.0?}", started.elapsed());
        laptop.done(&format!("swarmlet service rm {name}"))?;
    }
    let kills = "journalctl --quiet --grep 'Killed process|killed a task' || true";
    eprintln!("{}", worker.done(kills)?);
    ensure!(
        worker.done(nginx)? == containers,
        "a task of ng was replaced"
    );
    ensure!(
        worker.done(processes)? == before,
        "the daemon or the balancer was restarted"
    );
    all_nginx_answer(laptop)
}

/// Tasks of the process runtime are children of the daemon. This one has no unit, and protects itself.
pub(crate) fn processes_do_not_inherit_the_protection(laptop: &Laptop) -> Result<()> {
    let found = laptop.machines()[0].done(
        "export SWARMLET_DATA_DIR=/var/tmp/plain SWARMLET_SOCKET=/var/tmp/plain.sock SWARMLET_RUNTIME=process \
             SWARMLET_LISTEN_ADDR=127.0.0.1:3377 SWARMLET_HTTP_ADDR=127.0.0.1:3378
         swarmlet init --advertise-addr 127.0.0.1 >&2
         swarmlet service create --quiet --name plain /bin/sleep 3601 >&2
         cat /proc/$(pgrep --full --exact '/bin/sleep 3601')/oom_score_adj
         swarmlet exec plain cat /proc/self/oom_score_adj
         cat /proc/$(cat $SWARMLET_DATA_DIR/daemon.pid)/oom_score_adj
         swarmlet leave --force >&2",
    )?;
    ensure!(
        found == "0\n0\n-500",
        "task, command and daemon have:\n{found}"
    );
    Ok(())
}

fn get(laptop: &Laptop, port: u16) -> Result<String> {
    let address = laptop.machines()[0].address();
    laptop.done(&format!(
        "curl -fsS --noproxy '*' --max-time 60 {address}:{port}"
    ))
}

fn all_nginx_answer(laptop: &Laptop) -> Result<()> {
    eventually("answers of ten tasks", || {
        let names: Result<std::collections::BTreeSet<_>> =
            (0..20).map(|_| get(laptop, 80)).collect();
        let names = names?;
        ensure!(names.len() == 10, "{names:?}");
        Ok(())
    })
}

fn wait_for_finding(laptop: &Laptop, is_expected: bool) -> Result<()> {
    eventually("a change of the finding about memory", || {
        let doctor = laptop.run("swarmlet doctor")?.stdout;
        let finding = doctor
            .lines()
            .find(|line| line.contains("is low on memory"));
        ensure!(finding.is_some() == is_expected, "{finding:?}");
        eprintln!("{}", finding.unwrap_or("memory is no finding"));
        Ok(())
    })
}

fn nothing_was_killed(machine: Machine<'_>) -> Result<()> {
    let kills = machine.done("grep '^oom_kill ' /proc/vmstat")?;
    ensure!(kills == "oom_kill 0", "{}: {kills}", machine.name());
    Ok(())
}

fn print_memory(machine: Machine<'_>, when: &str) -> Result<()> {
    let figures = machine.done(
        r#"awk '/^Mem(Total|Available)/ { printf "%s %d MiB, ", $1, $2 / 1024 }' /proc/meminfo
           for process in daemon lb; do
               [ ! -e /var/lib/swarmlet/$process.pid ] ||
                   awk -v name=$process '/^VmHWM/ { printf "peak of %s: %d MiB, ", name, $2 / 1024 }' /proc/$(cat /var/lib/swarmlet/$process.pid)/status
           done
           sleep 1; echo "least available: $(($(cat /run/least-memory) / 1024)) MiB""#,
    )?;
    eprintln!("memory of {} {when}: {figures}", machine.name());
    Ok(())
}
