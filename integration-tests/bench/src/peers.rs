//! The programs that swarmlet is compared with, and their versions.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Host, swarmlet_binary};

/// Those of Debian sid, where `integration-tests/bench/install-bench-prerequisites` unpacks them.
pub(crate) const HAPROXY: &str = "/var/cache/swarmlet-tests/peers/haproxy";
pub(crate) const NGINX: &str = "/var/cache/swarmlet-tests/peers/nginx";
pub(crate) const NGINX_STREAM: &str =
    "/var/cache/swarmlet-tests/peers/root/usr/lib/nginx/modules/ngx_stream_module.so";

/// The line of a program's output that begins like this.
pub(crate) fn version(program: &str, flag: &str, beginning: &str) -> Result<String> {
    let text = output(Command::new(program).arg(flag))
        .context("a program is missing: run integration-tests/bench/install-bench-prerequisites")?;
    let line = text.lines().find(|line| line.starts_with(beginning));
    let line = line.with_context(|| format!("{program} {flag} printed no version: {text}"))?;
    // HAProxy appends the address of its site.
    Ok(line.split(" - ").next().unwrap_or(line).to_owned())
}

pub(crate) fn haproxy_version() -> Result<String> {
    version(HAPROXY, "-v", "HAProxy")
}

pub(crate) fn nginx_version() -> Result<String> {
    version(NGINX, "-v", "nginx")
}

pub(crate) fn swarmlet_version() -> Result<String> {
    let text = output(Command::new(swarmlet_binary()?).arg("--version"))?;
    Ok(text.trim().to_owned())
}

/// The program of a row of the stand-alone balancer.
pub(crate) fn balancer(is_second_row: bool) -> Result<PathBuf> {
    let other = baseline().filter(|_| is_second_row);
    other.map_or_else(swarmlet_binary, Ok)
}

/// Another build for the second row of swarmlet. Their ratio then shows the difference, and not only the noise.
fn baseline() -> Option<PathBuf> {
    env::var_os("SWARMLET_BASELINE").map(PathBuf::from)
}

pub(crate) fn baseline_version() -> Result<Option<String>> {
    let Some(program) = baseline() else {
        return Ok(None);
    };
    let text = output(Command::new(&program).arg("--version"))
        .context("SWARMLET_BASELINE must be the path of a swarmlet program")?;
    let (version, path) = (text.trim(), program.display());
    Ok(Some(format!("{version} of {path} as \"swarmlet (again)\"")))
}

pub(crate) fn engine_version(host: &Host) -> Result<String> {
    let version = host.docker(&["version", "--format", "Docker {{.Server.Version}}"])?;
    Ok(version.success()?.trim().to_owned())
}

/// What a command prints, which must succeed: its standard output, or else its standard error.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let output = command
        .output()
        .with_context(|| format!("cannot start {command:?}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "{command:?} ended with {}: {errors}",
        output.status
    );
    if output.stdout.is_empty() {
        return Ok(errors.into_owned());
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// Makes a file with a key and a self-signed certificate, and returns its path.
pub(crate) fn certificate(directory: &Path, name: &str) -> Result<String> {
    let request = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout - -subj /CN={name} \
         -addext subjectAltName=DNS:{name} -addext basicConstraints=CA:FALSE"
    );
    let path = directory.join("site.pem");
    fs::write(
        &path,
        output(Command::new("openssl").args(request.split(' ')))?,
    )?;
    Ok(path.display().to_string())
}
