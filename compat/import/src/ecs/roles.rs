//! Decides which container of a task is the service, and which ones are its sidecars and steps.
//!
//! The main container owns the network, so it starts first. It must therefore be one that waits for no other running
//! container. What it waits to complete becomes a step.

use crate::field::Field;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Main,
    Sidecar,
    /// A sidecar whose end another sidecar waits for.
    RunOnce,
    /// It runs once for the whole service, before the new tasks.
    Step,
    /// FireLens. ECS writes its configuration, so it cannot run elsewhere.
    LogRouter,
}

pub(super) struct Container<'a> {
    pub(super) field: Field<'a>,
    pub(super) name: &'a str,
    pub(super) role: Role,
    pub(super) is_essential: bool,
    /// The positions of other containers, each with a condition such as `HEALTHY`.
    pub(super) waits_for: Vec<(usize, String)>,
}

/// The containers of a task in the order of the input.
pub(super) struct Containers<'a> {
    pub(super) all: Vec<Container<'a>>,
    pub(super) main: usize,
    /// The container that clients connect to.
    pub(super) front: usize,
    /// In the order in which they run.
    pub(super) steps: Vec<usize>,
}

impl<'a> Containers<'a> {
    /// `fields` is not empty. `balanced` is the container behind a load balancer.
    pub(super) fn new(fields: &[Field<'a>], balanced: Option<&str>) -> Self {
        let mut all = Vec::from_iter(fields.iter().map(|field| read(field, fields)));
        let completes = |(_, condition): &&(usize, String)| {
            ["COMPLETE", "SUCCESS"].contains(&condition.as_str())
        };
        for (index, _) in Vec::from_iter(
            all.iter()
                .flat_map(|one| &one.waits_for)
                .filter(completes)
                .cloned(),
        ) {
            all[index].role = Role::RunOnce;
        }
        let rank = |one: &Container<'_>| {
            (
                one.role != Role::Sidecar,
                Some(one.name) != balanced,
                !one.is_essential,
                one.field.get("portMappings").items().is_empty(),
            )
        };
        let front = (0..all.len())
            .min_by_key(|index| rank(&all[*index]))
            .unwrap_or_default();
        let is_lasting =
            |index: &usize| all[*index].role == Role::Sidecar && all[*index].is_essential;
        let main = start_order(&all, front)
            .into_iter()
            .find(is_lasting)
            .unwrap_or(front);
        let mut steps = start_order(&all, main);
        steps.retain(|index| *index != main && all[*index].role == Role::RunOnce);
        steps.iter().for_each(|index| all[*index].role = Role::Step);
        all[main].role = Role::Main;
        Self {
            all,
            main,
            front,
            steps,
        }
    }

    /// Those that run in each task.
    pub(super) fn running(&self) -> impl Iterator<Item = &Container<'a>> {
        self.all
            .iter()
            .filter(|one| !matches!(one.role, Role::Step | Role::LogRouter))
    }
}

pub(super) fn name_of<'a>(container: &Field<'a>) -> &'a str {
    container.get("name").text().unwrap_or("app")
}

fn read<'a>(field: &Field<'a>, all: &[Field<'a>]) -> Container<'a> {
    let names = Vec::from_iter(all.iter().map(|other| other.get("name").text()));
    let position = |name: &str| names.iter().position(|other| *other == Some(name));
    let dependency = |entry: Field<'_>| {
        let index = entry
            .get("containerName")
            .read(|name| position(name.as_str()?))?;
        Some((
            index,
            entry
                .get("condition")
                .text()
                .unwrap_or("START")
                .to_ascii_uppercase(),
        ))
    };
    let link = |link: Field<'_>| link.read(|text| position(text.as_str()?.split(':').next()?));
    let mut waits_for = Vec::from_iter(
        field
            .get("links")
            .items()
            .into_iter()
            .filter_map(link)
            .map(|index| (index, "START".to_owned())),
    );
    waits_for.extend(
        field
            .get("dependsOn")
            .items()
            .into_iter()
            .filter_map(dependency),
    );
    let is_router = field.get("firelensConfiguration/type").exists() && all.len() > 1;
    Container {
        field: field.clone(),
        name: name_of(field),
        role: if is_router {
            Role::LogRouter
        } else {
            Role::Sidecar
        },
        is_essential: field.get("essential").flag().unwrap_or(true),
        waits_for,
    }
}

/// A container and all that it waits for, each after its own dependencies.
fn start_order(all: &[Container<'_>], last: usize) -> Vec<usize> {
    let (mut order, mut path) = (Vec::new(), vec![last]);
    while let Some(&current) = path.last() {
        match all[current]
            .waits_for
            .iter()
            .find(|(next, _)| !order.contains(next) && !path.contains(next))
        {
            Some((next, _)) => path.push(*next),
            None => order.extend(path.pop()),
        }
    }
    order
}
