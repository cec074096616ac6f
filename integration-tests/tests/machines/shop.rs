//! The stack in `shop.yaml`, and its clients.

use std::{fs, path::Path, time::Duration};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{
    Image, Load, LoadReport, RunningLoad,
    machines::{Laptop, eventually},
};

/// Published ports of the services.
pub(crate) const WEB: u16 = 8080;
pub(crate) const ECHO: u16 = 7000;
const SLOW: u16 = 8081;
const SCRIPT: u16 = 8082;

const NAME: &str = "shop.example.com";
const GREETING: &str = "hello from api";

/// The machines have no route to a registry.
pub(crate) const DEPLOY: &str = "swarmlet stack deploy --no-resolve-image -c shop.yaml shop 2>&1";

pub(crate) fn is_deployed(laptop: &Laptop) -> Result<()> {
    let image = Image::new("busybox", Path::new("/bin/busybox"), &[]);
    for machine in laptop.machines() {
        machine.import(&image)?;
    }
    fs::write(
        laptop.directory().join("shop.yaml"),
        include_str!("shop.yaml"),
    )?;
    laptop.done(&format!(
        "echo {GREETING} >greeting
         openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={NAME} \
             -addext subjectAltName=DNS:{NAME} -addext basicConstraints=CA:FALSE -keyout key.pem -out certificate.pem
         cat certificate.pem key.pem >certificate-and-key.pem"
    ))?;
    eprintln!("{}", laptop.done(DEPLOY)?);
    wait_for_answers(laptop)
}

/// Waits until each service answers through each machine. Port 80 must lead to HTTPS.
pub(crate) fn wait_for_answers(laptop: &Laptop) -> Result<()> {
    for machine in laptop.machines() {
        let curl = format!(
            "curl -fsSL --noproxy '*' --max-time 60 --cacert certificate.pem --connect-to ::{}:",
            machine.address()
        );
        eventually("the answers of the stack", || {
            let page = laptop.done(&format!(
                "{curl} -w ' at %{{url_effective}}' http://{NAME}/"
            ))?;
            ensure!(page == format!("{GREETING} at https://{NAME}/"), "{page}");
            laptop.done(&format!("{curl} http://{NAME}:{SLOW}/"))
        })?;
    }
    Ok(())
}

/// The old task must serve until the new one listens. For that, the daemon must be allowed to read the
/// container's sockets. An update waits a minute for the port of a task without a check.
pub(crate) fn updates_a_slow_starter(laptop: &Laptop) -> Result<()> {
    let load = start_load(laptop, SLOW)?;
    let update =
        "swarmlet service update --no-resolve-image --force --env-add DELAY=40 shop_slow 2>&1";
    eprintln!("{}", laptop.done(update)?);
    let report = finish_load(load)?;
    ensure!(
        report.answers.len() == 2,
        "expected answers of the old and the new task"
    );
    Ok(())
}

/// A config can be a container's program, although the machine's `/run` is mounted with `noexec`.
pub(crate) fn executes_a_config(laptop: &Laptop) -> Result<()> {
    let machine = laptop.machines()[0];
    machine.done("findmnt --noheadings --options noexec /run")?;
    laptop.done(&format!(
        r"printf '#!/busybox sh\necho started >/index.html\nexec httpd -f -p 8080 -h /\n' >start
          swarmlet config create start start
          swarmlet service create --no-resolve-image --name script --publish {SCRIPT}:8080 \
              --config source=start,mode=0555 --entrypoint /start busybox"
    ))?;
    let page = laptop.done(&format!(
        "curl -fsS --noproxy '*' {}:{SCRIPT}",
        machine.address()
    ))?;
    ensure!(page == "started", "{page}");
    Ok(())
}

/// The daemon's unit must let it read control groups, and enter the network of a container.
pub(crate) fn is_measured_and_forwarded(laptop: &Laptop) -> Result<()> {
    eventually("the memory of a task", || {
        laptop.done("swarmlet stats script | grep MiB")
    })?;
    let page = laptop.done(
        "swarmlet forward script 18080:8080 >&2 &
         trap \"kill $!\" EXIT
         curl -fsS --noproxy '*' --max-time 120 --retry 6 --retry-connrefused 127.0.0.1:18080",
    )?;
    ensure!(page == "started", "{page}");
    Ok(())
}

/// Sends requests to a port of both machines in turn.
pub(crate) fn start_load(laptop: &Laptop, port: u16) -> Result<RunningLoad> {
    let targets = laptop
        .machines()
        .map(|machine| (machine.address(), port).into());
    let load = Load {
        targets: targets.into(),
        requests: None,
        // Each answer starts processes on an emulated processor.
        pause: Duration::from_secs(2),
        timeout: Duration::from_secs(60),
        ..Load::new(targets[0], 1)
    };
    load.start(laptop.namespace())
}

/// Sends a few more requests, and checks that all were answered.
pub(crate) fn finish_load(load: RunningLoad) -> Result<LoadReport> {
    let enough = load.begun() + 10;
    eventually("further requests", || {
        ensure!(load.begun() >= enough, "{} of {enough}", load.begun());
        Ok(())
    })?;
    let report = load.stop()?;
    eprintln!("{}", report.to_json());
    ensure!(report.failed() == 0, "{} requests failed", report.failed());
    Ok(report)
}
