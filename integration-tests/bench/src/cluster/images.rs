//! Compares `stack deploy` of a changed line with `docker save | ssh HOST docker load`, and watches the daemons' memory
//! during the deployment of a large image.

use anyhow::Result;
use swarmlet_integration_tests::{Host, Hosts, Laptop};

use super::moves::watched;
use crate::{
    nodes::form,
    report::Subject,
    session::{Comparison, Session},
    table::{Figure, Sample},
};

pub(super) const SUBJECT: Subject = Subject {
    name: "images",
    title: "The deployment of a built image compared with docker save",
    method: "## How it is measured\n\n\
        A fourth host is the laptop. Both ways begin with the changed file, build with the same engine, and end when the \
        same update has started three new tasks. The copies to the three hosts run at the same time.\n",
};

const DEPLOY: &str = "stack deploy";
const SAVE: &str = "docker save and ssh";

const BASE_BYTES: u64 = 300_000_000;

/// A service with a task on each node, which are replaced at the same time. Its deployment ends once they are live, without
/// the usual 5 s of observation.
const SERVICE: &str = "deploy: {mode: global, update_config: {parallelism: 0, monitor: 100ms}}";

/// The large image has so many megabytes.
pub(super) fn measure(session: &mut Session, hosts: &Hosts, large: u64) -> Result<()> {
    let nodes = [&hosts[0], &hosts[1], &hosts[2]];
    form(&nodes, "manager")?;
    let laptop = Laptop::new(&hosts[3], &nodes)?;
    laptop.pad("whoami", "base", BASE_BYTES)?;
    laptop.write("Dockerfile", "FROM base\nCOPY version /\n")?;
    laptop.write(
        "compose.yaml",
        &format!("services: {{api: {{build: ., {SERVICE}}}}}"),
    )?;
    let mut changes = 0;
    let mut turn = |row: &str| {
        changes += 1;
        let line = match row {
            SAVE => by_hand(&laptop, nodes, changes)?,
            _ => "swarmlet stack deploy".to_owned(),
        };
        change(&laptop, &changes.to_string(), &line)
    };
    // These turns bring the base image to the hosts.
    turn(SAVE)?;
    turn(DEPLOY)?;
    let comparison = Comparison {
        name: "changed line",
        about: &format!(
            "The base image has {} MB, and is on the hosts.",
            BASE_BYTES / 1_000_000
        ),
        rows: &[DEPLOY, SAVE],
        ratios: &[(DEPLOY, SAVE)],
        rounds: session.few_rounds(),
    };
    session.compare(&comparison, turn)?;
    session.once(
        "large image",
        &format!("Until an image of {large} MB runs on all hosts."),
        || {
            laptop.done("swarmlet stack rm plain")?;
            laptop.pad("whoami", "base", large * 1_000_000)?;
            let (took, added) = watched(nodes, || laptop.done("swarmlet stack deploy").map(drop))?;
            let mut sample = vec![(Figure::Shown("seconds"), took.as_secs_f64())];
            sample.extend(
                added.map(|bytes| (Figure::Shown("growth of a daemon, MB"), bytes as f64 / 1e6)),
            );
            Ok(vec![(DEPLOY.to_owned(), sample)])
        },
    );
    Ok(())
}

/// The commands of a user without stored images.
fn by_hand(laptop: &Laptop<'_>, nodes: [&Host; 3], change: u32) -> Result<String> {
    let image = format!("plain:{change}");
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
fn change(laptop: &Laptop<'_>, version: &str, line: &str) -> Result<Sample> {
    laptop.write("version", version)?;
    let before = laptop.sent()?;
    let output = laptop.run(line)?;
    let took = output.took.as_secs_f64();
    eprint!("{version}: {took:.1} s\n{}", output.success()?);
    let sent = (laptop.sent()? - before) as f64 / 1e3;
    Ok(vec![
        (Figure::Compared("seconds"), took),
        (Figure::Shown("sent, kB"), sent),
    ])
}
