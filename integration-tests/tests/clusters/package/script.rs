//! `install.sh`, piped into a shell from a web server on the machine's loopback address.
//!
//! Packages, dpkg and rpm are real. Stand-ins play macOS, Amazon Linux and the packages of Docker.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, process::Command};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Signal, swarmlet_binary, wait_until};

use super::machine::{Machine, SOON};

const SERVER: &str = "127.0.0.1:8099";
const PLATFORMS: [&str; 3] = ["linux-amd64", "linux-arm64", "macos-arm64"];

/// Publishes a release. Its programs only call the binary under test, which takes long to compress.
fn publish(machine: &Machine, scratch: &Path, version: &str) -> Result<()> {
    let directory = scratch.join(format!("release-{version}"));
    fs::create_dir_all(&directory)?;
    for platform in PLATFORMS {
        let path = directory.join(format!("swarmlet-{version}-{platform}"));
        let text = format!("#!/bin/sh\n# {platform}\nexec /opt/swarmlet \"$@\"\n");
        fs::write(&path, text)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
    }
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../packaging/release/assemble");
    let output = Command::new(script)
        .arg(&directory)
        .args([version, &format!("http://{SERVER}/{version}/")])
        .output()?;
    ensure!(output.status.success(), "{output:?}");
    machine.copy(&directory, &format!("/srv/{version}"))
}

fn install(version: &str, options: &str) -> String {
    format!("curl -fsSL http://{SERVER}/{version}/install.sh | sh -s -- {options}")
}

fn refused(machine: &Machine, line: &str, expected: &str) -> Result<()> {
    let output = machine.run(line)?;
    ensure!(
        output.code != Some(0) && output.stderr.contains(expected),
        "{output:?}"
    );
    Ok(())
}

fn stand_in(machine: &Machine, name: &str, script: &str) -> Result<()> {
    let line =
        format!("cd /usr/local/bin; printf '#!/bin/sh\n%s\n' '{script}' >{name}; chmod +x {name}");
    machine.done(&line).map(drop)
}

fn damaged_downloads_change_nothing(machine: &Machine) -> Result<()> {
    // With -x, the shell prints each command that it runs.
    let truncated = machine.done(
        "cd /srv/1.0.0; for missing in 2 3 20 100 1000 3000; do
            head -c -$missing install.sh | sh -x 2>&1 | grep '^+' || true
        done",
    )?;
    ensure!(truncated.is_empty(), "{truncated}");
    machine.done("truncate --size +1 /srv/1.0.0/swarmlet*")?;
    for options in ["", "--client"] {
        refused(
            machine,
            &install("1.0.0", options),
            "does not match SHA256SUMS",
        )?;
    }
    machine.done("truncate --size -1 /srv/1.0.0/swarmlet*")?;
    refused(
        machine,
        &install("1.0.0", "--dokcer"),
        "unknown option '--dokcer'",
    )?;
    ensure!(machine.remains()?.is_empty());
    Ok(())
}

/// Installs, repeats and upgrades. `docker` is the command that must install Docker.
fn a_host_gets_a_package(machine: &Machine, docker: &str) -> Result<()> {
    machine.done("rm -f /tmp/docker $(which -a dockerd); mkdir -p /run/fake-systemd; : >/run/fake-systemd/calls")?;
    let said = machine.done(&install("1.0.0", "2>&1"))?;
    ensure!(said.contains("Docker is not installed"), "{said}");
    machine.daemon_answers()?;
    machine.done("test ! -e /tmp/docker; systemctl is-enabled swarmlet")?;
    let daemon = machine.daemon()?;
    machine.done("zcat /usr/share/man/man1/swarmlet.1.gz | grep '^.TH swarmlet 1'")?;

    let said = machine.done(&install("1.0.0", "--docker 2>&1"))?;
    ensure!(!said.contains("Downloading"), "{said}");
    ensure!(machine.daemon()? == daemon, "a repetition restarts nothing");
    machine.done(&format!("grep '{docker}$' /tmp/docker"))?;
    machine.done("grep 'enable --now docker' /run/fake-systemd/calls")?;

    machine.done("echo SWARMLET_LOG=warn >>/etc/swarmlet/swarmlet.env")?;
    machine.done(&install("1.1.0", ""))?;
    machine.daemon_answers()?;
    ensure!(
        machine.daemon()? != daemon,
        "an upgrade restarts the daemon"
    );
    machine
        .done("grep =warn /etc/swarmlet/swarmlet.env")
        .map(drop)
}

fn debian(machine: &Machine) -> Result<()> {
    // apt-get needs seconds to read its lists, and a local package needs none of them.
    machine.done("rm -rf /var/lib/apt/lists/* /etc/apt/sources.list /etc/apt/sources.list.d/*")?;
    let apt = r#"case "$*" in
        *.deb) exec /usr/bin/apt-get "$@" ;;
        *update) /usr/bin/apt-get "$@" || { touch /tmp/locked-out; exit 100; } ;;
        *) echo "$*" >>/tmp/docker ;;
    esac"#;
    stand_in(machine, "apt-get", apt)?;
    // Another apt-get holds the lock of the lists until the script has run into it.
    let hold = "APT::Update::Pre-Invoke::=touch /tmp/locked; \
        for _ in $(seq 600); do [ -e /tmp/locked-out ] || sleep 1; done";
    machine.spawn("apt", &["/usr/bin/apt-get", "update", "-o", hold])?;
    wait_until(SOON, "the lock of the package lists", || {
        machine.done("test -e /tmp/locked").map(Some)
    })?;
    a_host_gets_a_package(machine, "install docker.io apparmor ca-certificates.*")?;
    machine.done("test -e /tmp/locked-out")?;
    refused(machine, &install("1.0.0", ""), "downgraded")?;
    machine.done("dpkg --purge swarmlet").map(drop)
}

fn amazon_linux(machine: &Machine) -> Result<()> {
    machine.done("echo ID=amzn VERSION_ID=2 >/etc/os-release")?;
    refused(machine, &install("1.0.0", ""), "no package for amzn 2:")?;
    machine.done("echo ID=amzn VERSION_ID=2023 >/etc/os-release")?;
    // On Debian, no RPM package provides /bin/sh.
    let rpm = r#"[ "$1" != --upgrade ] || set -- "$@" --nodeps; exec /usr/bin/rpm "$@""#;
    stand_in(machine, "rpm", rpm)?;
    stand_in(machine, "dnf", r#"echo "$*" >>/tmp/docker"#)?;
    a_host_gets_a_package(machine, "install --assumeyes docker")?;
    refused(machine, &install("1.0.0", ""), "which is newer")?;
    machine.done("rpm --erase swarmlet; test ! -e /usr/bin/swarmlet")?;
    machine.nothing_runs()
}

fn macos(machine: &Machine) -> Result<()> {
    stand_in(machine, "uname", "[ $1 = -s ] && echo Darwin || echo arm64")?;
    refused(
        machine,
        &install("1.0.0", "--docker"),
        "only on Linux hosts",
    )?;
    for version in ["1.0.0", "1.1.0", "1.1.0"] {
        machine.done(&install(version, "--prefix '/opt/my tools'"))?;
    }
    let files = machine.done("cd '/opt/my tools'; grep -r '^# ' . | sort")?;
    let expected = [
        "./bin/swarmlet:# macos-arm64",
        "./lib/swarmlet/swarmlet-1.1.0-linux-amd64:# linux-amd64",
        "./lib/swarmlet/swarmlet-1.1.0-linux-arm64:# linux-arm64",
    ];
    ensure!(files.lines().eq(expected), "{files}");
    Ok(())
}

#[test]
fn the_script_installs_a_release_on_each_system() {
    let hosts = super::host();
    let machine = Machine::make(&hosts[0]).unwrap();
    machine.with_systemd(true).unwrap();
    machine
        .copy(&swarmlet_binary().unwrap(), "/opt/swarmlet")
        .unwrap();
    for version in ["1.0.0", "1.1.0"] {
        publish(&machine, hosts[0].namespace().directory(), version).unwrap();
    }
    let server = ["busybox", "httpd", "-f", "-p", SERVER, "-h", "/srv"];
    let server = machine.spawn("httpd", &server).unwrap();
    wait_until(SOON, "the web server", || {
        let help = machine.done(&install("1.0.0", "--help"))?;
        Ok(help.starts_with("usage: ").then_some(()))
    })
    .unwrap();

    damaged_downloads_change_nothing(&machine).unwrap();
    debian(&machine).unwrap();
    amazon_linux(&machine).unwrap();
    macos(&machine).unwrap();
    hosts[0].signal(server, Signal::KILL).unwrap();
    machine.remove().unwrap();
}
