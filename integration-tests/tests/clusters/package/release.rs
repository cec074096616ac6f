//! The files of a release replace the previous release on three machines, and `selftest` passes with them.
//!
//! | variable | meaning |
//! |---|---|
//! | `SWARMLET_DIST` | the directory that `make release` has written; by default, files are made of the program under test |
//! | `SWARMLET_PREVIOUS_PACKAGE` | the published Debian package of the previous release; by default, it is built |

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{
    LAST_RELEASE, busy, released_program, swarmlet_binary, unpack_release,
};

use super::machine::Machine;
use crate::{
    cluster::Cluster,
    laptop::{STATE, computer::Computer, ready_machines},
    selftest::Report,
};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A fake `curl` that copies the requested file from the release directory, so that `install.sh` runs unchanged.
const CURL: &str = r#"#!/bin/sh
while [ $# -gt 1 ]; do [ "$1" != -o ] || file=$2; shift; done
exec cp "/opt/dist/${1##*/}" "$file""#;

#[test]
fn the_files_of_a_release_upgrade_the_previous_one_and_pass_the_selftest() -> Result<()> {
    busy();
    let cluster = Cluster::without_swarm()?;
    let scratch = cluster.hosts.directory();
    let (previous, dist) = (previous_package(scratch)?, release_files(scratch)?);
    let computer = Computer::new(cluster.hosts.client())?;
    let machines = ready_machines(&cluster, &computer)?;
    for machine in &machines {
        machine.copy(&previous, "/opt/previous.deb")?;
        machine.done("dpkg --install --force-confold /opt/previous.deb")?;
        machine.daemon_answers()?;
        machine.connect_to_host()?;
    }
    let address = cluster.hosts[0].address();
    machines[0].done(&format!("swarmlet init --advertise-addr {address}"))?;
    let token = machines[0].done("swarmlet join-token --quiet manager")?;
    for machine in &machines[1..] {
        machine.done(&format!("swarmlet join --token {token} {address}"))?;
    }
    machines[0].done("swarmlet service create --name ng --replicas 3 -p 80:80 whoami")?;
    let before = cluster.started()?;

    for machine in &machines {
        install(machine, &dist)?;
        cluster.all_ready()?;
    }
    cluster.all_answer(80)?;
    ensure!(
        cluster.started()? == before,
        "the upgrade has replaced a task"
    );
    // The hosts have no name server.
    let report = Report::of(&machines[0].run("swarmlet selftest --format json")?)?;
    let failed = Vec::from_iter(
        report
            .others()
            .into_iter()
            .filter(|it| it.starts_with("failed")),
    );
    ensure!(report.code == Some(0) && failed.is_empty(), "{failed:?}");
    Ok(())
}

/// Runs `install.sh`, and checks that the daemon then is the program under test.
fn install(machine: &Machine, dist: &Path) -> Result<()> {
    machine.copy(dist, "/opt/dist")?;
    machine.copy(&swarmlet_binary()?, "/opt/tested")?;
    // apt-get needs seconds to read its lists, and a local package needs none of them.
    machine.done(&format!(
        "cd /opt/dist; sha256sum --check --quiet SHA256SUMS
         rm -rf /var/lib/apt/lists/* /etc/apt/sources.list /etc/apt/sources.list.d/*
         cat >/usr/local/bin/curl <<'END'\n{CURL}\nEND
         chmod 755 /usr/local/bin/curl; sh install.sh"
    ))?;
    machine.daemon_answers()?;
    let daemon = machine.process(&format!("{STATE}/daemon.pid"))?;
    let daemon = daemon.as_raw_nonzero();
    machine.done(&format!("cmp /opt/tested /proc/{daemon}/exe"))?;
    Ok(())
}

fn previous_package(scratch: &Path) -> Result<PathBuf> {
    if let Some(package) = env::var_os("SWARMLET_PREVIOUS_PACKAGE") {
        return Ok(package.into());
    }
    let ((commit, version), sources) = (LAST_RELEASE, scratch.join("previous"));
    unpack_release(commit, &sources)?;
    let mut build = Command::new(sources.join("packaging/deb/build"));
    build
        .arg(released_program(commit)?)
        .arg(format!("{version}-1"));
    Ok(output_of(build.arg(scratch).arg("-Znone"))?.into())
}

fn release_files(scratch: &Path) -> Result<PathBuf> {
    if let Some(directory) = env::var_os("SWARMLET_DIST") {
        return Ok(directory.into());
    }
    let directory = scratch.join("dist");
    fs::create_dir(&directory)?;
    let architecture = output_of(Command::new("dpkg").arg("--print-architecture"))?;
    let program = directory.join(format!("swarmlet-{VERSION}-linux-{architecture}"));
    fs::copy(swarmlet_binary()?, program)?;
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../packaging/release/assemble");
    output_of(
        Command::new(script)
            // The usual level takes a minute.
            .env("DPKG_DEB_COMPRESSOR_LEVEL", "0")
            .arg(&directory)
            .args([VERSION, "https://example.com/swarmlet"]),
    )?;
    Ok(directory)
}

fn output_of(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {output:?}");
    Ok(String::from_utf8(output.stdout)?.trim_end().to_owned())
}
