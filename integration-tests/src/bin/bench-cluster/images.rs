//! Compares `stack deploy` of a changed line with `docker save | ssh HOST docker load`, and watches the daemons' memory
//! during the deployment of a large image.
//!
//! The fourth host is the laptop. Both ways begin with the changed file, build with the same engine, and end when the
//! same update has started three new tasks. The copies to the three hosts run at the same time.

use std::fmt::Write as _;

use anyhow::{Context, Result};
use swarmlet_integration_tests::{Host, Hosts, Laptop, bench::Summary, wait_until};

use crate::{moves::watched, system::LIMIT};

const BASE_BYTES: u64 = 300_000_000;

/// A service with a task on each node, which are replaced at the same time. Its deployment ends once they are live, without
/// the usual 5 s of observation.
const SERVICE: &str = "deploy: {mode: global, update_config: {parallelism: 0, monitor: 100ms}}";

/// Measures the rounds, and returns the report. The large image has so many megabytes.
pub(crate) fn measure(hosts: &Hosts, large: u64, rounds: u32) -> Result<String> {
    let nodes = [&hosts[0], &hosts[1], &hosts[2]];
    begin(nodes)?;
    let laptop = Laptop::new(&hosts[3], &nodes)?;
    laptop.pad("whoami", "base", BASE_BYTES)?;
    laptop.write("Dockerfile", "FROM base\nCOPY version /\n")?;
    laptop.write(
        "compose.yaml",
        &format!("services: {{api: {{build: ., {SERVICE}}}}}"),
    )?;
    let mut text = format!(
        "# A changed line on a base image of {} MB\n\n\
         | round | `docker save \\| ssh` | sent | `stack deploy` | sent | ratio |\n|---|---|---|---|---|---|\n",
        BASE_BYTES / 1_000_000
    );
    let mut ratios = Vec::new();
    // The first round brings the base image to the hosts.
    for round in 0..=rounds {
        let plain = change(
            &laptop,
            &format!("plain {round}"),
            &by_hand(&laptop, nodes, round)?,
        )?;
        let own = change(&laptop, &format!("own {round}"), "swarmlet stack deploy")?;
        let ratio = own.0 / plain.0;
        let name = if round == 0 {
            "first".to_owned()
        } else {
            round.to_string()
        };
        let cells =
            [plain, own].map(|(seconds, bytes)| format!("{seconds:.1} s | {} kB", bytes / 1000));
        writeln!(text, "| {name} | {} | {ratio:.2} |", cells.join(" | "))?;
        ratios.extend((round > 0).then_some(ratio));
    }
    let median = Summary::of(ratios).context("no round")?.median;
    writeln!(
        text,
        "\nMedian ratio, without the first round: {median:.2}."
    )?;
    laptop.done("swarmlet stack rm plain")?;
    laptop.pad("whoami", "base", large * 1_000_000)?;
    let (took, added) = watched(nodes, || laptop.done("swarmlet stack deploy").map(drop))?;
    let added = added
        .map(|bytes| format!("{} MB", bytes / 1_000_000))
        .join(", ");
    writeln!(
        text,
        "\nAn image of {large} MB runs on all hosts after {took:.0?}. Added memory of the daemons: {added}."
    )?;
    Ok(text)
}

/// Three managers.
fn begin(nodes: [&Host; 3]) -> Result<()> {
    let run = |words: &str| {
        nodes[0]
            .swarmlet(&Vec::from_iter(words.split(' ')))?
            .success()
    };
    let address = nodes[0].address();
    run(&format!("init --advertise-addr {address}"))?;
    let (token, manager) = (
        run("join-token --quiet manager")?,
        format!("{address}:2377"),
    );
    for host in &nodes[1..] {
        host.swarmlet(&["join", "--token", token.trim(), &manager])?
            .success()?;
    }
    wait_until(LIMIT, "three ready nodes", || {
        Ok((run("node ls")?.matches("Ready").count() == 3).then_some(()))
    })
}

/// The commands of a user without stored images.
fn by_hand(laptop: &Laptop<'_>, nodes: [&Host; 3], round: u32) -> Result<String> {
    let image = format!("plain:{round}");
    laptop.write(
        "plain.yaml",
        &format!("services: {{api: {{image: '{image}', {SERVICE}}}}}"),
    )?;
    let addresses = nodes.map(|host| host.address().to_string()).join(" ");
    Ok(format!(
        "docker build --quiet --tag {image} .
         printf '%s\\n' {addresses} | xargs -P 3 -I HOST sh -c 'docker save {image} | ssh root@HOST docker load'
         swarmlet stack deploy --no-resolve-image -c plain.yaml plain"
    ))
}

/// The seconds of a line, and the bytes that the laptop sends.
fn change(laptop: &Laptop<'_>, version: &str, line: &str) -> Result<(f64, u64)> {
    laptop.write("version", version)?;
    let before = laptop.sent()?;
    let output = laptop.run(line)?;
    let took = output.took.as_secs_f64();
    eprint!("{version}: {took:.1} s\n{}", output.success()?);
    Ok((took, laptop.sent()? - before))
}
