//! The careless operator's commands for a PostgreSQL without a primary check.
//!
//! ```text
//! yes put STACK SERVICE [OPTION …]      deploys the stack with only this database, and prunes the others
//! yes edit SERVICE [OPTION …]           `service update`
//! ```
//!
//! The options are those of `options.rs`, and `store=volume|nfs|path[-per-slot]`. The image `postgres:broken` crashes.

use anyhow::{Context, Result};
use swarmlet_core::fixtures;
use swarmlet_core::losses::Request;
use swarmlet_core::model::{
    ExpiryChange, Mount, MountKind, NAMESPACE_LABEL, ServiceSpec, StackChange,
};

use super::super::promises::DATA_DIRECTORY;
use super::Player;
use crate::agent::Behaviour;
use crate::deployments::changes;
use crate::options;

impl Player {
    pub(super) fn put_database(&mut self, stack: &str, name: &str, options: &[&str]) -> Result<()> {
        let mut spec = fixtures::spec(name);
        spec.labels
            .insert(NAMESPACE_LABEL.to_owned(), stack.to_owned());
        let spec = self.with_options(
            spec,
            &[&["image=postgres:17", "store=volume"], options].concat(),
        )?;
        let others = self
            .simulation
            .state
            .services_of(stack)
            .filter(|service| service.spec.name != name);
        let mut all =
            Vec::from_iter(others.map(|service| StackChange::RemoveService(service.id.clone())));
        all.extend(changes(&mut self.simulation, vec![spec]));
        self.start_deployment(stack, all, None, ExpiryChange::Renew)
    }

    pub(super) fn edit_database(&mut self, name: &str, options: &[&str]) -> Result<()> {
        let service = self
            .simulation
            .state
            .service_named(name)
            .context("no such service")?;
        let has_number = options.iter().any(|option| option.starts_with("replicas="));
        anyhow::ensure!(
            !(has_number && service.spec.mode.is_global()),
            "it is global"
        );
        let spec = self.with_options(service.spec.clone(), options)?;
        self.assess(Request::RunServers {
            specs: &[&spec],
            removed: &[],
        })?;
        self.simulation.update(name, |edited| *edited = spec)?;
        Ok(())
    }

    fn with_options(&mut self, mut spec: ServiceSpec, options: &[&str]) -> Result<ServiceSpec> {
        let behaviours = &mut self.simulation.behaviours;
        behaviours.insert("postgres:broken".to_owned(), Behaviour::CrashesAfter(1000));
        for option in options {
            match option.strip_prefix("store=") {
                Some(kind) => spec.task.containers[0].mounts = vec![store(kind)],
                None => options::set(&mut self.simulation, &mut spec, option),
            }
        }
        spec.normalize();
        spec.validate()?;
        Ok(spec)
    }
}

fn store(kind: &str) -> Mount {
    let (kind, slot) = kind
        .strip_suffix("-per-slot")
        .map_or((kind, ""), |kind| (kind, "-{{.Task.Slot}}"));
    let mut mount = fixtures::volume(&format!("pg-{kind}{slot}"));
    DATA_DIRECTORY.clone_into(&mut mount.target);
    match kind {
        "nfs" => {
            mount.options.volume.driver.options =
                [("device".to_owned(), format!(":/pg{slot}"))].into()
        }
        "path" => (mount.kind, mount.source) = (MountKind::Bind, format!("/mnt/pg{slot}")),
        _ => {}
    }
    mount
}
