//! Draws mounts of each kind, writes to them, and then kills, restarts, updates and redeploys the container, under both
//! programs on one host. Every line that Compose still has after a step, swarmlet must have too.

use std::{collections::BTreeSet, fs, path::Path, thread};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Dice, Host, busy, seed, swarmlet_binary};

use super::{COMPOSE, FILE_LIMIT, HOME, install};
use crate::cluster::{Cluster, script};

const SEQUENCES: usize = 8;

/// Each one follows a write.
const CHANGES: usize = 6;

const CHANGE_STEPS: [&str; 7] = [
    "kill", "remove", "restart", "stop", "update", "image", "redeploy",
];

/// The file to write to, its entry in `volumes`, and the image's `VOLUME`.
const KINDS: [(&str, &str, &str); 10] = [
    ("/image/rows", "", "/image"),
    ("/seeded/file", "", "/seeded"),
    ("/var/lib/mysql/rows", "", "/var/lib/mysql"),
    ("/outer/inner/rows", "outer:/outer", "/outer/inner"),
    ("/anonymous/rows", "/anonymous", ""),
    ("/named/rows", "named:/named", ""),
    ("/plain.db", "./plain.db:/plain.db", ""),
    ("/kept.db", "./kept.db:/kept.db:rw", ""),
    ("/folder/rows", "./folder:/folder", ""),
    ("/host/rows", "HOST:/host", ""),
];

struct Sequence {
    name: String,
    kinds: Vec<(&'static str, &'static str, &'static str)>,
    /// Without a named volume or a host path, such a service starts first by default.
    has_route: bool,
    steps: Vec<String>,
}

impl Sequence {
    fn draw(dice: &Dice, number: usize) -> Self {
        // Together, the sequences have every kind.
        let is_drawn = |index: usize| index % SEQUENCES == number || dice.below(4) == 0;
        let kinds = KINDS.into_iter().enumerate();
        let kinds = Vec::from_iter(
            kinds
                .filter(|(index, _)| is_drawn(*index))
                .map(|(_, kind)| kind),
        );
        let mut steps = Vec::new();
        for _ in 0..CHANGES {
            let written = kinds.iter().filter(|_| dice.below(3) > 0);
            steps.extend(written.map(|(file, ..)| format!("write:{file}")));
            steps.push((*dice.choose(&CHANGE_STEPS)).to_owned());
        }
        Self {
            name: format!("sequence{number}"),
            kinds,
            has_route: dice.below(2) == 0,
            steps,
        }
    }

    fn make_images(&self, host: &Host) -> Result<()> {
        let volumes = self.kinds.iter().filter(|(.., volume)| !volume.is_empty());
        let lines =
            String::from_iter(volumes.flat_map(|(.., volume)| [" -c 'VOLUME ", volume, "'"]));
        let name = &self.name;
        let commands = format!(
            "docker create --name {name} probe; for tag in 0 1; do docker commit{lines} -c \"ENV TAG=$tag\" {name} {name}:$tag; done; docker rm {name}"
        );
        script(host, &commands).map(drop)
    }

    fn file(&self, host_path: &Path, side: &str) -> String {
        let entries = self
            .kinds
            .iter()
            .map(|(_, entry, _)| entry)
            .filter(|entry| !entry.is_empty());
        let volumes = Vec::from_iter(
            entries.map(|entry| entry.replace("HOST", &host_path.to_string_lossy())),
        );
        let name = &self.name;
        let route = format!("{{target: 80, x-host: {name}.test, published: 80}}");
        format!(
            "services:\n  app:\n    image: {name}:$TAG\n    entrypoint: [httpd, -f]\n    stop_signal: KILL\n    \
             environment: [VERSION]\n    volumes: {volumes:?}\n    ports: [{}]\n    \
             deploy: {{update_config: {{monitor: 0s}}}}\nvolumes: {{outer: {{}}, named: {{}}}}\n",
            if self.has_route && side == "swarmlet" {
                &route
            } else {
                ""
            }
        )
    }

    /// The lines that the container had after each step.
    fn play(&self, host: &Host, side: &str) -> Result<BTreeSet<String>> {
        let project = host
            .namespace()
            .directory()
            .join("sequences")
            .join(side)
            .join(&self.name);
        let host_path = project.with_extension("host");
        fs::create_dir_all(project.join("folder"))?;
        fs::create_dir_all(&host_path)?;
        for file in ["plain.db", "kept.db"] {
            fs::write(project.join(file), "uploaded\n")?;
        }
        fs::write(project.join("compose.yaml"), self.file(&host_path, side))?;
        let places = Vec::from_iter(self.kinds.iter().map(|(file, ..)| *file)).join(" ");
        let words = [
            format!("--chdir={}", project.display()),
            format!("COMPOSE={COMPOSE}"),
            format!("SWARMLET={}", swarmlet_binary()?.display()),
            format!("{HOME}/sequence"),
            side.to_owned(),
            places,
        ];
        let words = Vec::from_iter(words.iter().chain(&self.steps).map(String::as_str));
        let lines = host.run_within(FILE_LIMIT, "env", &words)?.success()?;
        Ok(lines.lines().map(str::to_owned).collect())
    }
}

fn play_all(sequences: &[Sequence], host: &Host, side: &str) -> Result<Vec<BTreeSet<String>>> {
    thread::scope(|scope| {
        let plays = Vec::from_iter(
            sequences
                .iter()
                .map(|one| scope.spawn(|| one.play(host, side))),
        );
        plays.into_iter().map(|play| play.join().unwrap()).collect()
    })
}

#[test]
fn what_compose_keeps_is_kept() -> Result<()> {
    busy();
    install("compose")?;
    let (cluster, dice) = (Cluster::of(1)?, Dice::new(seed()));
    let host = &cluster.hosts[0];
    host.run(format!("{HOME}/make-image"), &[])?.success()?;
    let sequences = Vec::from_iter((0..SEQUENCES).map(|number| Sequence::draw(&dice, number)));
    sequences.iter().try_for_each(|one| one.make_images(host))?;
    let compose = play_all(&sequences, host, "compose")?;
    cluster.make_swarm(1)?;
    let swarmlet = play_all(&sequences, host, "swarmlet")?;
    for ((one, compose), swarmlet) in sequences.iter().zip(&compose).zip(&swarmlet) {
        let lost = Vec::from_iter(compose.difference(swarmlet));
        eprintln!(
            "{}: {} lines under Compose, {} under swarmlet",
            one.name,
            compose.len(),
            swarmlet.len()
        );
        ensure!(
            !compose.is_empty() && lost.is_empty(),
            "{} has lost {lost:?} in {:?}",
            one.name,
            one.steps
        );
    }
    let left = cluster.swarmlet(&["volume", "ls", "--copies"])?;
    ensure!(
        !left.contains("sequence"),
        "the stacks have left volumes:\n{left}"
    );
    Ok(())
}
