//! The commands of the README, and the first example of each page, run as a reader types them.
//!
//! The commands come from the pages, so an edited example is what runs ([`example`] has the format). One cluster serves
//! all pages: the README creates it over SSH. [`reader`] lists what stands in for the outside world.

pub(crate) mod example;
mod reader;
mod tutorial;
mod workflow;

use std::{collections::BTreeSet, fs, path::Path};

use anyhow::{Context, Result, ensure};
use example::Step;
use reader::Reader;

use crate::cluster::Cluster;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// What the test does with a page.
enum Example {
    /// Runs its example, after a command that provides what the example assumes.
    RunsAfter(&'static str),
    /// The reason, with the test that covers the page instead.
    DoesNotRun(&'static str),
}

use Example::{DoesNotRun, RunsAfter};

const AS_IT_IS: &str = "true";
const A_DOCKERFILE: &str = r"printf 'FROM nginx\nCOPY compose.yaml /\n' >Dockerfile; printf '*\n!compose.yaml\n' >.dockerignore";
const NO_SERVICES: &str = "swarmlet service ls --quiet | xargs swarmlet service rm";
const KEY_OF_ALICE: &str = "cp key.pub alice.pub";
const NO_CLUSTER: &str = "swarmlet down --yes";
const NO_EXAMPLE: Example = DoesNotRun("explains, and has no first example");
const ONLY_A_LINK: Example = DoesNotRun("keeps an address that released programs print");

/// Every page, in the order in which the examples run. An entry with an anchor means the example of that section.
const PAGES: &[(&str, Example)] = &[
    ("README.md", RunsAfter(A_DOCKERFILE)),
    (
        "docs/guides/compose.md",
        RunsAfter("swarmlet stack rm shop"),
    ),
    ("docs/guides/deployments.md", RunsAfter(AS_IT_IS)),
    (
        "docs/guides/services.md",
        RunsAfter("swarmlet stack rm votes"),
    ),
    ("docs/guides/secrets.md", RunsAfter(NO_SERVICES)),
    ("docs/guides/volumes.md", RunsAfter(NO_SERVICES)),
    ("docs/guides/networks.md", RunsAfter(NO_SERVICES)),
    ("docs/guides/docker.md", RunsAfter(NO_SERVICES)),
    (
        "docs/guides/https.md#route-by-host-name-and-path",
        RunsAfter(NO_SERVICES),
    ),
    (
        "docs/guides/applications.md#sticky-sessions",
        RunsAfter(NO_SERVICES),
    ),
    ("docs/guides/guards.md", RunsAfter(NO_SERVICES)),
    ("docs/guides/kernel-path.md", RunsAfter(NO_SERVICES)),
    ("docs/guides/ports.md", RunsAfter(NO_SERVICES)),
    // These five use the service `web` of the page before.
    (
        "docs/reference/balancer.md#stand-alone",
        RunsAfter(AS_IT_IS),
    ),
    ("docs/guides/troubleshooting.md", RunsAfter(AS_IT_IS)),
    (
        "docs/guides/monitoring.md#cpu-and-memory",
        RunsAfter(AS_IT_IS),
    ),
    (
        "docs/guides/access.md#add-a-viewer",
        RunsAfter(KEY_OF_ALICE),
    ),
    ("docs/guides/operation.md", RunsAfter(AS_IT_IS)),
    (
        "docs/guides/backups.md#back-up-the-cluster-to-a-file",
        RunsAfter(AS_IT_IS),
    ),
    ("docs/guides/install.md", RunsAfter(NO_CLUSTER)),
    (
        "docs/guides/compose.md#add-a-sidecar",
        DoesNotRun("needs the reader's application: `stacks::sidecar` runs one behind nginx"),
    ),
    (
        "docs/guides/moving-in.md",
        DoesNotRun("needs Docker Swarm: `moving_in` follows the page"),
    ),
    (
        "docs/guides/reboot.md",
        DoesNotRun(
            "needs hosts that can reboot: `postgres_ha::reboot` and `make test-machines` run it",
        ),
    ),
    (
        "docs/guides/selftest.md",
        DoesNotRun("takes a minute: `selftest` runs it on sound hosts, and with planted faults"),
    ),
    (
        "docs/guides/notifications.md",
        DoesNotRun("needs the reader's webhook: `notify` of the daemons' tests has a receiver"),
    ),
    (
        "docs/guides/images.md",
        DoesNotRun("needs an engine on the reader's computer: `from_source` pushes and builds"),
    ),
    (
        "docs/guides/aws.md",
        DoesNotRun(
            "needs AWS and a published release: `aws::refresh` runs `join --aws` against a fake, and \
             `package::script` runs install.sh",
        ),
    ),
    (
        "docs/reference/aws-cli.md",
        DoesNotRun("needs AWS: `make test-template` runs it against moto"),
    ),
    (
        "docs/reference/aws-template.md",
        DoesNotRun("needs AWS: `make test-template` applies it to moto"),
    ),
    (
        "docs/guides/uploads.md",
        DoesNotRun("needs NFS or AWS: `make test-machines` mounts NFS, and `uploads` a stand-in"),
    ),
    (
        "docs/guides/aws-access.md",
        DoesNotRun("needs AWS: `aws::laptop` and `aws::deploy` use a fake"),
    ),
    (
        "docs/guides/aws-tasks.md",
        DoesNotRun("needs AWS: `aws::roles` and `aws::laptop` use a fake"),
    ),
    (
        "docs/guides/jobs.md#scheduled-jobs",
        DoesNotRun("waits for the night: `stacks::nightly_dump` runs its example every minute"),
    ),
    (
        "docs/guides/jobs.md",
        DoesNotRun(
            "needs an application with migrations: `swarm::one_off` runs steps and commands",
        ),
    ),
    (
        "docs/guides/canary.md",
        DoesNotRun(
            "needs a version that fails, and traffic: `updates::releases` runs its commands",
        ),
    ),
    (
        "docs/guides/emergencies.md",
        DoesNotRun("destroys hosts: `recovery` runs each of its sections"),
    ),
    (
        "docs/reference/nodes.md",
        DoesNotRun("begins with tables: `network::firewalls` opens its ports in ufw and firewalld"),
    ),
    (
        "docs/reference/commands.md",
        DoesNotRun("is generated: the fast tests compare it with the help, and parse its examples"),
    ),
    ("docs/reference/limits.md", DoesNotRun("has no examples")),
    (
        "docs/reference/metrics.md",
        DoesNotRun("is generated: `monitoring` compares it with the pages of a cluster"),
    ),
    (
        "docs/reference/compose-keys.md",
        DoesNotRun("is generated: the fast tests compare it with the translator"),
    ),
    (
        "docs/reference/performance.md",
        DoesNotRun("its commands are benchmarks, which need an idle machine"),
    ),
    (
        "docs/reference/reliability.md",
        DoesNotRun("its commands run the tests on hosts"),
    ),
    (
        "docs/tutorial.md",
        DoesNotRun("needs its own hosts: `tutorial` runs all of it"),
    ),
    (
        "docs/examples/README.md",
        DoesNotRun("needs more images: `tutorial` runs all of it"),
    ),
    (
        "docs/guides/database-clusters.md",
        DoesNotRun("needs databases: `network::applications` runs its sections"),
    ),
    (
        "docs/guides/postgres.md",
        DoesNotRun("needs two versions of PostgreSQL: `recovery::loads` upgrades to a stand-in"),
    ),
    (
        "docs/guides/postgres-ha.md",
        DoesNotRun("needs Patroni: `postgres_ha` includes the example, and runs the sections"),
    ),
    (
        "docs/guides/upgrades.md",
        DoesNotRun("needs two versions: `upgrade` has the releases"),
    ),
    (
        "docs/reference/continuous-backups.md",
        DoesNotRun("needs PostgreSQL: `recovery::continuous` recovers without swarmlet"),
    ),
    (
        "docs/guides/previews.md",
        DoesNotRun("needs its own hosts: `workflow` runs all of it"),
    ),
    ("docs/concepts.md", NO_EXAMPLE),
    ("docs/reference/drills.md", NO_EXAMPLE),
    ("docs/comparison.md", NO_EXAMPLE),
    ("docs/reference/aws.md", NO_EXAMPLE),
    ("docs/reference/backups.md", NO_EXAMPLE),
    ("docs/reference/file-backups.md", NO_EXAMPLE),
    ("docs/reference/primary.md", NO_EXAMPLE),
    ("docs/reference/primary-backups.md", NO_EXAMPLE),
    ("docs/reference/command-line.md", NO_EXAMPLE),
    ("docs/reference/compose.md", NO_EXAMPLE),
    ("docs/reference/deployments.md", NO_EXAMPLE),
    ("docs/reference/docker.md", NO_EXAMPLE),
    ("docs/reference/events.md", NO_EXAMPLE),
    ("docs/reference/images.md", NO_EXAMPLE),
    ("docs/reference/networks.md", NO_EXAMPLE),
    ("docs/reference/ports.md", NO_EXAMPLE),
    ("docs/reference/previews.md", NO_EXAMPLE),
    ("docs/reference/secrets.md", NO_EXAMPLE),
    ("docs/reference/services.md", NO_EXAMPLE),
    ("docs/reference/volumes.md", NO_EXAMPLE),
    ("docs/aws.md", ONLY_A_LINK),
    ("docs/backups.md", ONLY_A_LINK),
    ("docs/docker.md", ONLY_A_LINK),
    ("docs/docker-swarm.md", ONLY_A_LINK),
    ("docs/install.md", ONLY_A_LINK),
    ("docs/kernel-path.md", ONLY_A_LINK),
];

/// The Markdown files below a directory, by their paths from the root of the repository.
fn pages_in(directory: &str) -> Result<BTreeSet<String>> {
    let mut pages = BTreeSet::new();
    for entry in fs::read_dir(Path::new(ROOT).join(directory))? {
        let entry = entry?;
        let path = format!("{directory}/{}", entry.file_name().to_string_lossy());
        if entry.file_type()?.is_dir() {
            pages.extend(pages_in(&path)?);
        } else if path.ends_with(".md") {
            pages.insert(path);
        }
    }
    Ok(pages)
}

fn path_and_anchor(page: &str) -> (&str, &str) {
    page.split_once('#').unwrap_or((page, ""))
}

/// The README's first example, which needs hosts without a cluster and runs in `front_balancer`, and the rest of the page.
pub(crate) fn split_readme() -> Result<(&'static str, &'static str)> {
    let readme = include_str!("../../../README.md");
    let parts = readme.split_once("\n```\n");
    parts.context("the README has no example")
}

fn steps_of(page: &str) -> Result<Vec<Step>> {
    let (path, anchor) = path_and_anchor(page);
    let text = fs::read_to_string(Path::new(ROOT).join(path))?;
    let part = match (path, anchor) {
        ("README.md", _) => split_readme()?.1,
        (_, "") => example::before_first_section(&text),
        _ => example::start_of_section(&text, anchor)
            .with_context(|| format!("{path} has no section {anchor}"))?,
    };
    Ok(example::steps(part))
}

#[test]
fn every_page_that_runs_has_a_readable_example() -> Result<()> {
    for (page, example) in PAGES {
        if matches!(example, RunsAfter(_)) {
            ensure!(!steps_of(page)?.is_empty(), "{page} has no example");
        }
    }
    Ok(())
}

#[test]
fn every_page_has_an_entry() -> Result<()> {
    let mut pages = pages_in("docs")?;
    pages.insert("README.md".to_owned());
    let listed: BTreeSet<String> = PAGES
        .iter()
        .map(|(page, _)| path_and_anchor(page).0.to_owned())
        .collect();
    ensure!(
        pages == listed,
        "add or remove these entries of PAGES: {:?}",
        &pages ^ &listed
    );
    Ok(())
}

#[test]
fn the_examples_of_the_manual_work() -> Result<()> {
    let cluster = Cluster::with_programs()?;
    let reader = Reader::new(&cluster)?;
    for (page, example) in PAGES {
        match example {
            DoesNotRun(reason) => eprintln!("{page} does not run: {reason}"),
            RunsAfter(preparation) => {
                eprintln!("{page}");
                reader.type_in(preparation)?.success()?;
                let steps = steps_of(page)?;
                reader.follow(&steps).with_context(|| (*page).to_owned())?;
            }
        }
    }
    reader.type_in(NO_CLUSTER)?.success()?;
    reader.remove()
}
