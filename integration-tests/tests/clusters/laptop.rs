//! A computer that has only an SSH key makes a cluster of three machines, uses it, and removes it. Each machine has
//! a real OpenSSH server, and a user with sudo.
//!
//! The machines are those of the tests of the package: a stand-in for systemctl starts the daemon as the unit says.

pub(crate) mod computer;
mod top;

use std::{fs, thread, time::Duration};

use anyhow::{Context, Result, ensure};
use computer::Computer;
use swarmlet_integration_tests::{
    Host, Output, Signal,
    measured::{noted, within},
    wait_until,
};

use crate::{
    cluster::{Cluster, SOON},
    package::machine::Machine,
};

/// The hosts as in the documentation. The SSH configuration of the computer has their addresses.
pub(crate) const HOSTS: [&str; 3] = ["ubuntu@10.0.0.1", "ubuntu@10.0.0.2", "ubuntu@10.0.0.3"];

/// An address in the test's network that no host has.
const LOST_HOST: &str = "ubuntu@10.99.0.9";

/// The daemon's state on [`ready_machines`]. The engine mounts files from it, and shares `/dev` with the machine.
pub(crate) const STATE: &str = "/dev/shm/state";

/// The page that shows what `swarmlet up` prints.
const PAGE: &str = include_str!("../../../docs/guides/install.md");

/// Makes a machine with an SSH server. `guest` may use sudo only with a password. The users and settings of the
/// computer that runs the test are removed from the overlay first: cloud images have a user `ubuntu`.
const SERVER: &str = r#"
    mount -t tmpfs -o mode=755 tmpfs /home
    rm -f /etc/sudoers.d/*
    echo 'Subsystem sftp internal-sftp' >/etc/ssh/sshd_config
    for user in ubuntu guest; do
        sed -i "/^$user:/d" /etc/passwd /etc/shadow /etc/group /etc/gshadow
        sed -i -E "s/([:,])$user(,|\$)/\\1/; s/,\$//" /etc/group /etc/gshadow
        useradd --create-home --shell /bin/bash $user
        usermod --password '*' $user
        mkdir /home/$user/.ssh
        echo "$KEY" >/home/$user/.ssh/authorized_keys
        chown -R $user: /home/$user/.ssh
        echo 'echo Welcome' >/home/$user/.bashrc
    done
    echo 'ubuntu ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ubuntu
    mkdir -p /run/sshd
    ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/test
"#;

/// Takes the engine from a machine. A stand-in for `apt-get` brings it back, and one for `systemctl` knows its unit.
const WITHOUT_DOCKER: &str = r#"
    touch /run/absent.sock
    mount --bind /run/absent.sock /run/docker.sock
    rm -f $(which -a dockerd)
    cd /usr/local/sbin
    printf '#!/bin/sh\ncase "$*" in *"install docker.io apparmor ca-certificates"*) umount /run/docker.sock; esac\n' >apt-get
    printf '#!/bin/sh\ncase "$*" in *"--now docker") ;; *) exec /usr/bin/systemctl "$@"; esac\n' >systemctl
    chmod 755 apt-get systemctl
"#;

const SSHD: [&str; 8] = [
    "/usr/sbin/sshd",
    "-D",
    "-o",
    "UsePAM=no",
    "-o",
    "HostKey=/etc/ssh/test",
    "-o",
    "PidFile=none",
];

fn machine<'a>(host: &'a Host, key: &str) -> Result<Machine<'a>> {
    let machine = Machine::make(host)?;
    machine.with_systemd(true)?;
    machine.done(&format!("KEY='{key}'\n{SERVER}"))?;
    machine.spawn("sshd", &SSHD)?;
    Ok(machine)
}

/// Three machines, made at the same time.
pub(crate) fn machines<'a>(cluster: &'a Cluster, key: &str) -> Result<Vec<Machine<'a>>> {
    thread::scope(|scope| {
        let hosts = cluster.hosts.iter();
        let started: Vec<_> = hosts
            .map(|host| scope.spawn(move || machine(host, key)))
            .collect();
        let ended = started.into_iter().map(|one| one.join().unwrap());
        ended.collect()
    })
}

/// Three machines that the computer knows, and on which networks and configs work.
pub(crate) fn ready_machines<'a>(
    cluster: &'a Cluster,
    computer: &Computer<'_>,
) -> Result<Vec<Machine<'a>>> {
    let machines = machines(cluster, &computer.key()?)?;
    let mut keys = Vec::new();
    for machine in &machines {
        machine.share("/sys/fs/bpf")?;
        // The kernel path has counters for each processor.
        machine.share("/sys/devices/system/cpu")?;
        machine.done(&format!(
            "mkdir /etc/swarmlet && echo SWARMLET_DATA_DIR={STATE} >/etc/swarmlet/swarmlet.env"
        ))?;
        keys.push(machine.done("cat /etc/ssh/test.pub")?);
    }
    computer.trust(&keys)?;
    for host in HOSTS {
        wait_until(SOON, "an SSH server", || {
            computer.run(&["ssh", host, "true"])?.success().map(Some)
        })?;
    }
    Ok(machines)
}

fn up(computer: &Computer<'_>, hosts: &[&str]) -> Result<Output> {
    computer.swarmlet(&[&["up"], hosts].concat())
}

/// Ctrl-C while two hosts have the program already, and the third one does not respond.
fn an_interruption_changes_nothing(
    cluster: &Cluster,
    machines: &[Machine<'_>],
    computer: &Computer<'_>,
) {
    cluster.hosts[2].drop_from(computer::ADDRESS).unwrap();
    let mut command = computer.start(&[&["up"], &HOSTS[..]].concat()).unwrap();
    wait_until(SOON, "a temporary program", || {
        let remains = machines[0].remains()?;
        let found = remains.iter().any(|path| path.contains("swarmlet.up-"));
        Ok(found.then_some(()))
    })
    .unwrap();
    computer::interrupt(&mut command).unwrap();
    are_unchanged(machines);
    cluster.hosts[2].accept_all().unwrap();
}

/// Every obstacle is named, and no machine is changed.
fn obstacles_are_named(cluster: &Cluster, machines: &[Machine<'_>], computer: &Computer<'_>) {
    let state = "mkdir /var/lib/swarmlet && mount -t tmpfs -o size=200m tmpfs /var/lib/swarmlet \
        && fallocate --length 140m /var/lib/swarmlet/other";
    machines[0].done(state).unwrap();
    let other = ["nc", "-l", "-p", "2377"];
    let other = cluster.hosts[1].spawn("other", "busybox", &other).unwrap();
    wait_until(SOON, "a program on port 2377", || {
        let sockets = ["-q", ":0949 ", "/proc/net/tcp", "/proc/net/tcp6"];
        let listening = cluster.hosts[1].run("grep", &sockets)?;
        Ok((listening.code == Some(0)).then_some(()))
    })
    .unwrap();
    cluster.hosts.disconnect(&cluster.hosts[2]).unwrap();
    // A known hardware address would make the connection time out, which takes longer.
    let forget = ["neighbor", "flush", "all"];
    let forgotten = cluster.hosts.client().run("ip", &forget).unwrap();
    forgotten.success().unwrap();

    let refused = up(computer, &HOSTS).unwrap();
    let said = refused.stderr.replace("10.99.0.", "10.0.0.");
    eprintln!("{said}");
    assert_eq!(refused.code, Some(1), "{refused:?}");
    assert_eq!(said.matches("Error: ").count(), 3, "{refused:?}");
    for part in [
        "Error: ubuntu@10.0.0.1: state disk: /var/lib/swarmlet: 60 MiB free (30 %)",
        "free up disk space",
        "Error: ubuntu@10.0.0.2: cluster port: cannot listen on 0.0.0.0:2377: Address already in use",
        "SWARMLET_LISTEN_ADDR in /etc/swarmlet/swarmlet.env",
        "Error: ubuntu@10.0.0.3: connect to host 10.0.0.3 port 22: No route to host",
        "ssh ubuntu@10.0.0.3",
        "Nothing was changed.",
    ] {
        assert!(said.contains(part), "{part:?} is missing: {said}");
    }
    let guest = up(computer, &["guest@10.0.0.1"]).unwrap();
    // The original sudo asks even a user whom it does not know. sudo-rs does not.
    let says = |reason| {
        guest.stderr.contains(&format!(
            "Error: guest@10.0.0.1: sudo {reason}\n       -> allow sudo without"
        ))
    };
    assert!(
        says("asks for a password") || says("does not allow this user"),
        "{guest:?}"
    );

    cluster.hosts.connect(&cluster.hosts[2]).unwrap();
    cluster.hosts[1].signal(other, Signal::KILL).unwrap();
    let state = "umount /var/lib/swarmlet && rmdir /var/lib/swarmlet";
    machines[0].done(state).unwrap();
    are_unchanged(machines);
}

/// Nothing of swarmlet is on the machines once they have noticed the end of their connections.
fn are_unchanged(machines: &[Machine<'_>]) {
    for machine in machines {
        wait_until(SOON, "a machine without swarmlet", || {
            let remains = machine.remains()?;
            ensure!(remains.is_empty(), "{remains:?}");
            machine.nothing_runs().map(Some)
        })
        .unwrap();
    }
}

/// The daemons' processes: others after a restart.
fn daemons(machines: &[Machine<'_>]) -> Vec<i32> {
    let daemons = machines.iter().map(|machine| machine.daemon().unwrap());
    daemons
        .map(|daemon| daemon.as_raw_nonzero().get())
        .collect()
}

fn make_cluster(machines: &[Machine<'_>], computer: &Computer<'_>) {
    let made = up(computer, &HOSTS).unwrap();
    let took = made.took;
    let said = made.stderr.clone();
    let plan = made.success().unwrap();
    eprintln!("{said}{plan}");
    let (table, rest) = plan.split_once("\n\n").unwrap();
    assert_eq!(table.matches("join as a manager").count(), 2, "{plan}");
    let summary = rest.lines().last().unwrap();
    for part in [table, summary] {
        assert!(PAGE.contains(part), "the page shows something else: {part}");
    }
    within(
        "`swarmlet up` makes three hosts a cluster",
        took,
        Duration::from_secs(30),
    );

    let before = daemons(machines);
    let repeated = up(computer, &HOSTS).unwrap();
    noted(
        "a repeated `swarmlet up`",
        &format!("{:.3?}", repeated.took),
    );
    let plan = repeated.success().unwrap();
    assert_eq!(plan.matches("no change (manager)").count(), 3, "{plan}");
    assert_eq!(daemons(machines), before);
}

/// Commands of the computer use the cluster: with local files, with a terminal, and with a host that is lost.
fn use_cluster(cluster: &Cluster, computer: &Computer<'_>) -> Result<()> {
    let service = [
        "service",
        "create",
        "--name",
        "ng",
        "--replicas",
        "3",
        "-p",
        "80:80",
        "whoami",
    ];
    computer.done(&service)?;
    cluster.all_answer(80)?;
    top::shows_the_cluster(computer)?;
    computer.write(
        "compose.yaml",
        "services: {page: {image: whoami, network_mode: host, env_file: page.env}}\n",
    )?;
    computer.write("page.env", "PORT=8085\n")?;
    let deployed = computer.done(&["stack", "deploy", "site"])?;
    ensure!(deployed.contains("site_page"), "{deployed}");
    let page = computer.done(&["service", "ps", "--format", "json", "site_page"])?;
    let on = cluster.hosts.iter().find(|host| page.contains(host.name()));
    let answer = cluster.ask(on.context("no node has the task")?, 8085, 1)?;
    ensure!(answer.failed() == 0, "{}", answer.to_json());
    computer.done(&["stack", "rm", "site"])?;

    let version = computer.done(&["exec", "ng", "/swarmlet", "--version"])?;
    ensure!(version.starts_with("swarmlet "), "{version}");
    let shown = computer.in_terminal(&["exec", "-it", "ng", "/swarmlet", "--version"])?;
    ensure!(shown.contains(version.trim()), "{shown}");

    cluster.hosts.disconnect(&cluster.hosts[0])?;
    let nodes = computer.swarmlet(&["node", "ls"]);
    cluster.hosts.connect(&cluster.hosts[0])?;
    let nodes = nodes?;
    noted(
        "a command while the first host is lost",
        &format!("{:.3?}", nodes.took),
    );
    let nodes = nodes.success()?;
    ensure!(nodes.lines().count() == 4, "{nodes}");
    Ok(())
}

/// The machines have no BPF file system, and therefore no container network. Each of them knows all three problems.
fn doctor_names_the_hosts(computer: &Computer<'_>) -> Result<()> {
    wait_until(SOON, "one problem for each host", || {
        let report = computer.swarmlet(&["doctor"])?;
        let lines = report.stdout.lines();
        let named = lines.filter(|line| line.contains("cannot connect its containers"));
        let named: Vec<_> = named.filter_map(|line| line.split(' ').next()).collect();
        ensure!(named == HOSTS && report.code == Some(1), "{report:?}");
        Ok(Some(()))
    })
}

/// An upgrade with a dynamically linked program whose libraries the hosts do not have.
fn a_program_that_does_not_run_changes_nothing(
    machines: &[Machine<'_>],
    computer: &Computer<'_>,
) -> Result<()> {
    let before = daemons(machines);
    computer.write_program_without_library("dynamic")?;
    // A host that has one of the offered programs would keep it.
    let other = "cd /usr/local/bin && cp swarmlet other && echo >>other && mv other swarmlet";
    machines[0].done(other)?;
    let refused = computer.swarmlet(&["up", "--binary", "dynamic", HOSTS[0]])?;
    eprintln!("{}", refused.stderr);
    for part in [
        "does not run on this host",
        "linked dynamically",
        "--binary",
        "Nothing was changed.",
    ] {
        ensure!(refused.stderr.contains(part), "{part}: {refused:?}");
    }
    ensure!(refused.code == Some(1) && daemons(machines) == before);
    machines[0].done("swarmlet --version").map(drop)
}

/// A host with another program is upgraded alone, and one that was removed is added again.
fn change_hosts(
    cluster: &Cluster,
    machines: &[Machine<'_>],
    computer: &Computer<'_>,
) -> Result<()> {
    wait_until(SOON, "the end of the stack", || {
        Ok((cluster.names()?.len() == 3).then_some(()))
    })?;
    machines[1].use_old_unit("/etc/systemd/system")?;
    doctor_names_the_hosts(computer)?;
    let before = daemons(machines);
    let other = "cd /usr/local/bin && cp swarmlet other && echo >>other && mv other swarmlet";
    machines[1].done(other)?;
    let plan = up(computer, &HOSTS)?.success()?;
    ensure!(plan.contains("install another build"), "{plan}");
    let after = daemons(machines);
    ensure!(
        after[0] == before[0] && after[2] == before[2],
        "{before:?} {after:?}"
    );
    ensure!(after[1] != before[1], "{before:?} {after:?}");
    machines[1].has_shipped_capabilities()?;
    a_program_that_does_not_run_changes_nothing(machines, computer)?;

    let removed = computer.done(&["down", "--yes", HOSTS[2]])?;
    ensure!(
        removed.contains("The cluster continues with 2 nodes."),
        "{removed}"
    );
    ensure!(machines[2].remains()?.is_empty());
    // The saved hosts say which cluster it joins.
    machines[2].done(WITHOUT_DOCKER)?;
    let refused = up(computer, &[HOSTS[2]])?;
    ensure!(refused.stderr.contains("pass --docker"), "{refused:?}");
    let added = up(computer, &["--docker", HOSTS[2]])?.success()?;
    ensure!(
        added.contains("install Docker, ") && added.contains("join as a manager"),
        "{added}"
    );
    ensure!(
        added.contains("The cluster has 3 nodes, with 3 managers."),
        "{added}"
    );
    cluster.all_answer(80).map(drop)
}

fn remove_cluster(machines: &[Machine<'_>], computer: &Computer<'_>) -> Result<()> {
    let mount = "--mount=type=volume,source=rows,target=/data";
    computer.done(&["service", "create", "--name=rows", mount, "whoami"])?;
    let unanswered = computer.swarmlet(&["down"])?;
    ensure!(unanswered.code == Some(1), "{unanswered:?}");
    ensure!(
        unanswered.stderr.contains("Nothing was changed.")
            && unanswered
                .stderr
                .contains("the data of volume rows is only on"),
        "{unanswered:?}"
    );
    // A host that was lost and removed is still saved.
    let context = "configuration/swarmlet/context.json";
    let saved = fs::read_to_string(computer.directory().join(context))?;
    let with_lost = format!(r#"{}", "ssh://{LOST_HOST}"#, HOSTS[2]);
    computer.write(context, &saved.replace(HOSTS[2], &with_lost))?;
    let report = computer.swarmlet(&["doctor"])?;
    let forget = format!("`swarmlet context use ssh://{}`", HOSTS.join(" ssh://"));
    ensure!(report.stdout.contains(&forget), "{report:?}");
    let removed = computer.swarmlet(&[&["down", "--yes"], &HOSTS[..]].concat())?;
    noted(
        "`swarmlet down` of three hosts",
        &format!("{:.3?}", removed.took),
    );
    let removed = removed.success()?;
    ensure!(removed.contains("The cluster is deleted"), "{removed}");
    for machine in machines {
        machine.nothing_runs()?;
        let remains = machine.remains()?;
        ensure!(remains.is_empty(), "{remains:?}");
    }
    let target = computer.done(&["context", "show"])?;
    ensure!(target.starts_with("unix://"), "{target}");
    Ok(())
}

#[test]
fn three_hosts_with_ssh_become_a_cluster() {
    let cluster = Cluster::without_swarm().unwrap();
    let computer = Computer::new(cluster.hosts.client()).unwrap();
    let machines = machines(&cluster, &computer.key().unwrap()).unwrap();
    let reason = "this computer does not know the host's SSH key: run `ssh";
    let reason = format!("{reason} {}` once", HOSTS[0]);
    wait_until(SOON, "an SSH server with an unknown key", || {
        let unknown = computer.swarmlet(&["--host", HOSTS[0], "node", "ls"])?;
        ensure!(unknown.stderr.contains(&reason), "{unknown:?}");
        Ok(Some(()))
    })
    .unwrap();
    let keys = machines
        .iter()
        .map(|machine| machine.done("cat /etc/ssh/test.pub"));
    computer
        .trust(&keys.collect::<Result<Vec<_>>>().unwrap())
        .unwrap();
    let missing = computer
        .swarmlet(&["--host", HOSTS[0], "node", "ls"])
        .unwrap();
    let reason = format!("swarmlet is not installed: run `swarmlet up {}`", HOSTS[0]);
    assert!(missing.stderr.contains(&reason), "{missing:?}");

    an_interruption_changes_nothing(&cluster, &machines, &computer);
    obstacles_are_named(&cluster, &machines, &computer);
    make_cluster(&machines, &computer);
    use_cluster(&cluster, &computer).unwrap();
    let mut agent = computer.use_agent_and_jump_host().unwrap();
    cluster.hosts[2]
        .close_from(computer::ADDRESS, "22")
        .unwrap();
    change_hosts(&cluster, &machines, &computer).unwrap();
    remove_cluster(&machines, &computer).unwrap();
    computer::interrupt(&mut agent).unwrap();
    machines.into_iter().try_for_each(Machine::remove).unwrap();
}
