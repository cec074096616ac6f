//! The user's Compose file, and the commands for the stack and its services. Any of them may be refused.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use swarmlet_core::command::Command;
use swarmlet_core::fixtures;
use swarmlet_core::model::{NAMESPACE_LABEL, OneOffCommand, ServiceSpec};
use swarmlet_core::removal::{self, ReliantRoutes};
use swarmlet_core::{deployment, losses, one_off, rebalance, release};

use crate::deployments::{STACK, changes, start};
use crate::options;
use crate::simulation::Simulation;

#[derive(Default)]
pub(super) struct Stack {
    /// The services, each with its options.
    file: Vec<(String, Vec<String>)>,
    /// The words of the last `deploy`.
    last: Vec<String>,
    /// What that deployment asked for, before the cluster normalized it.
    pub(super) asked: Vec<ServiceSpec>,
    /// The services that the user has updated since the last new image.
    pub(super) updated: BTreeSet<String>,
    /// Whether the user has rolled back a single service since.
    pub(super) has_rolled_back: bool,
}

impl Stack {
    /// Adds a service to the file, or options to a service.
    pub(super) fn edit(&mut self, name: &str, options: &[&str]) {
        let options = options.iter().map(|&option| option.to_owned());
        match self.file.iter_mut().find(|(known, _)| known == name) {
            Some((_, known)) => known.extend(options),
            None if self.last.is_empty() => self.file.push((name.to_owned(), options.collect())),
            None => {}
        }
    }

    /// Removes the constraints, because the data may be elsewhere by now.
    pub(super) fn unpin(&mut self) {
        for (_, options) in &mut self.file {
            options.retain(|option| !option.starts_with("on="));
        }
    }

    pub(super) fn deploy(&mut self, simulation: &mut Simulation, words: &[&str]) -> Result<()> {
        self.last = words.iter().map(|&word| word.to_owned()).collect();
        self.retry(simulation)?;
        self.updated.clear();
        Ok(())
    }

    pub(super) fn retry(&mut self, simulation: &mut Simulation) -> Result<()> {
        let (image, words) = self.last.split_first().context("nothing was deployed")?;
        ensure!(!self.file.is_empty(), "the file is empty");
        let mut asked = Vec::new();
        for (name, options) in &self.file {
            let mut spec = fixtures::spec(name);
            spec.labels
                .insert(NAMESPACE_LABEL.to_owned(), STACK.to_owned());
            spec.task.containers[0].image.clone_from(image);
            let flaws = words
                .iter()
                .filter_map(|word| word.strip_prefix(name)?.strip_prefix(':'));
            for option in options.iter().map(String::as_str).chain(flaws) {
                options::set(simulation, &mut spec, option);
            }
            spec.depends_on
                .retain(|it| self.file.iter().any(|(name, _)| *name == it.service));
            asked.push(spec);
        }
        let specs = asked
            .iter()
            .cloned()
            .map(admitted)
            .collect::<Result<Vec<_>>>()?;
        let changes = changes(simulation, specs);
        let rolls_back = words.iter().any(|word| word == "rollback-on-failure");
        start(simulation, changes, |new| new.rolls_back = rolls_back)?;
        self.asked = asked;
        self.has_rolled_back = false;
        Ok(())
    }

    /// A command for one service.
    pub(super) fn command(
        &mut self,
        simulation: &mut Simulation,
        name: &str,
        command: (&str, &[&str]),
    ) -> Result<()> {
        let service = simulation
            .state
            .service_named(name)
            .context("no such service")?
            .clone();
        let mut spec = service.spec.clone();
        match command {
            ("update", [option]) => {
                options::set(simulation, &mut spec, option);
                let spec = admitted(spec)?;
                simulation.update(name, |edited| *edited = spec)?;
                self.updated.insert(name.to_owned());
            }
            ("scale", [replicas]) => {
                ensure!(!spec.mode.is_global(), "it is global");
                options::set(simulation, &mut spec, &format!("replicas={replicas}"));
                let spec = admitted(spec)?;
                ensure!(spec != service.spec, "it has that number");
                simulation.update(name, |edited| *edited = spec)?;
            }
            ("release", []) => {
                spec.task.force_update += 1;
                let releases = losses::release_host_paths(&simulation.state, &service, &spec);
                ensure!(!releases.is_empty(), "no host path is in its way");
                simulation.update(name, |edited| *edited = spec)?;
                self.updated.insert(name.to_owned());
                for release in releases {
                    simulation.user(release)?;
                }
            }
            ("rollback", []) => {
                simulation.roll_back(name)?;
                self.has_rolled_back = true;
            }
            ("rebalance", []) => {
                let (start, _) =
                    rebalance::start(&simulation.state, &service.id).context("it is even")?;
                simulation.user(start)?;
            }
            ("promote", []) => {
                let (counted, leader_for) = (simulation.counted.clone(), simulation.leader_for());
                let (heard, now) = (
                    release::Heard {
                        counted,
                        leader_for,
                    },
                    simulation.time(),
                );
                let step = release::promote(&simulation.state, &service, &heard, now)?;
                simulation.user(step.context("it is promoted")?)?;
            }
            ("one-off", &[does]) => {
                let (id, mut command) = (simulation.service_id(), OneOffCommand::default());
                command
                    .args
                    .extend((does != "its-program").then(|| does.to_owned()));
                let spec = one_off::run(
                    &simulation.state,
                    &service,
                    &id,
                    &command,
                    Default::default(),
                )?;
                simulation.user(Command::CreateService {
                    id,
                    spec: Box::new(spec),
                })?;
            }
            ("remove", []) => {
                let removal =
                    removal::request(&simulation.state, &service, ReliantRoutes::KeepGuardInStack);
                simulation.user(removal.map_err(anyhow::Error::msg)?)?;
            }
            ("kill", []) => {
                let task = simulation
                    .state
                    .tasks_of(&service.id)
                    .find(|task| task.is_healthy());
                let id = task.context("no task runs")?.id.clone();
                simulation.fail(&id, "task: non-zero exit (137)");
            }
            _ => panic!("what is {command:?}?"),
        }
        Ok(())
    }

    pub(super) fn spec(&self, name: &str) -> Option<&ServiceSpec> {
        self.asked.iter().find(|spec| spec.name == name)
    }

    /// Whether a service must wait for the steps or the release of `guard`, because of their common image. What a guard
    /// depends on comes before that guard, and perhaps before the others that wait for it.
    pub(super) fn shields(&self, guard: &str, name: &str) -> bool {
        let image = |name| self.spec(name).map(|it| &it.task.containers[0].image);
        let mut with_steps = self.asked.iter().filter(|it| !it.pre_start.is_empty());
        let has_steps = self.spec(guard).is_some_and(|it| !it.pre_start.is_empty());
        guard != name
            && image(guard) == image(name)
            && !self.depends(guard, name)
            && (has_steps || !with_steps.any(|it| self.depends(&it.name, name)))
    }

    /// Whether a service depends on another one, directly or not.
    pub(super) fn depends(&self, name: &str, other: &str) -> bool {
        let mut all = self
            .spec(name)
            .into_iter()
            .flat_map(|spec| &spec.depends_on);
        all.any(|it| it.service == other || self.depends(&it.service, other))
    }
}

pub(super) fn roll_back(simulation: &mut Simulation) -> Result<()> {
    let target = deployment::target(&simulation.state, STACK, None)?;
    let changes = deployment::rollback(&simulation.state, target, &mut simulation.random);
    let number = target.number;
    Ok(start(simulation, changes, |new| {
        new.restores = Some(number)
    })?)
}

fn admitted(mut spec: ServiceSpec) -> Result<ServiceSpec> {
    spec.normalize();
    spec.validate()?;
    Ok(spec)
}
