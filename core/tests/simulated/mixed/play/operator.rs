//! A careless operator. Each command has `--yes`, and goes through `losses::assess` as in a manager.
//!
//! ```text
//! careless [ignoring=KIND,…]               begins to track writes; refusals of these kinds are switched off
//! yes deploy STACK [own|external]          `shop` is the whole site; others have its plain database, on the same volume
//! yes deploy STACK of-pr                   it mounts the volume of the preview `pr`
//! yes preview STACK TIME|never own|fixed|external
//! yes stack-delete STACK                   `stack rm --volumes`
//! yes stack-rollback|stack-rm STACK · yes scale SERVICE N · yes eject SERVICE SLOT
//! yes backup|restore|volume-rm VOLUME      `restore` names a backup set
//! yes recover VOLUME                       a restore without a set, for a volume that was listed on a lost host
//! yes volume-use|copy-rm|move VOLUME NODE
//! yes replace-host NODE                    the host is destroyed, and a new one joins under its name
//! yes put … · yes edit …                   see databases.rs
//! yes node-rm NODE · yes remove-lost       the first uses the name, the second the identifiers
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use swarmlet_core::command::Command;
use swarmlet_core::losses::{self, Loss, LossKind, NodeAction, PresentFiles, Request};
use swarmlet_core::model::{
    ExpiryChange, HealthCheck, NAMESPACE_LABEL, Node, NodeId, Operation, OperationId, ServiceSpec,
    StackChange, Task, Timestamp, VolumeCopy,
};
use swarmlet_core::operations::members::{MemberVolumes, backup_name, plan_primary_load};
use swarmlet_core::operations::plan_restore;
use swarmlet_core::removal::{self, ReliantRoutes};
use swarmlet_core::verdict::{self, Aim, Goal, Verdict};
use swarmlet_core::{deployment, rejoin, stacks};

use super::super::writes::{Content, KEPT, Writes};
use super::{Breach, Player, node_id};
use crate::deployments::{changes, start};
use crate::options;

pub(in crate::mixed) const MEMBER: &str = "a lost member costs no write";
pub(in crate::mixed) const MEANT: &str = "the removal of a lost host takes no other one";
const SERVES: &str = "a scale-down keeps a task that serves";
const HONEST: &str = "a scale-down succeeds only if the database then takes writes";

#[derive(Default)]
pub(super) struct Operator {
    ignored: String,
    pub(super) writes: Writes,
    /// The latest backup under each name.
    backups: BTreeMap<String, (Timestamp, Content)>,
    /// The volumes that `volume ls` has shown on a lost host, unless they have returned and had a backup since.
    stricken: BTreeSet<String>,
}

impl Player {
    pub(super) fn become_careless(&mut self, words: &[&str]) {
        let ignored = words
            .iter()
            .filter_map(|word| word.strip_prefix("ignoring="))
            .collect();
        self.operator = Some(Operator {
            ignored,
            ..Operator::default()
        });
        self.simulation.database.needs_standby = true;
        for agent in self.simulation.agents.values_mut() {
            agent.host.volumes.get_or_insert_default();
        }
    }

    pub(super) fn carelessly(&mut self, words: &[&str]) -> Result<()> {
        ensure!(self.operator.is_some(), "the operator is careful");
        match *words {
            ["deploy", stack, ref how @ ..] => {
                let specs = self.file(stack, how.first().copied());
                let changes = changes(&mut self.simulation, specs);
                self.start_deployment(stack, changes, None, ExpiryChange::Renew)
            }
            ["preview", stack, time, how] => {
                let specs = self.file(stack, Some(how));
                let changes = changes(&mut self.simulation, specs);
                let seconds = time.trim_end_matches('s').parse().map(Duration::from_secs);
                let expiry = seconds.map_or(ExpiryChange::Lift, ExpiryChange::After);
                self.start_deployment(stack, changes, None, expiry)
            }
            ["put", stack, name, ref options @ ..] => self.put_database(stack, name, options),
            ["edit", name, ref options @ ..] => self.edit_database(name, options),
            ["stack-delete", stack] => self.delete_stack(stack),
            ["stack-rollback", stack] => {
                let simulation = &mut self.simulation;
                let target = deployment::target(&simulation.state, stack, None)?;
                let (number, changes) = (
                    target.number,
                    deployment::rollback(&simulation.state, target, &mut simulation.random),
                );
                self.start_deployment(stack, changes, Some(number), ExpiryChange::Renew)
            }
            ["stack-rm", stack] => self.remove_stack(stack),
            ["scale", service, replicas] => self.scale(service, replicas),
            ["eject", service, slot] => {
                let name = format!("{service}.{slot}");
                let task = (self.simulation.state.tasks())
                    .find(|task| task.is_member() && task.name() == name);
                let id = task.context("no such task")?.id.clone();
                self.simulation.eject(&id, true);
                self.line(&["run", "1s"])
            }
            ["backup", volume] => self.back_up(volume),
            [word @ ("restore" | "recover"), volume] => self.restore(volume, word == "recover"),
            ["volume-rm", volume] => {
                let losses = self.assess(Request::GiveUpVolume(volume))?;
                let name = volume.to_owned();
                self.change_data(Command::RemoveVolume { name }, volume, &losses)
            }
            [word @ ("volume-use" | "copy-rm"), volume, host] => {
                self.change_copy(word, volume, host)
            }
            ["move", volume, host] => {
                let node = node_id(&self.simulation, host)?;
                self.move_volume(volume, &node, Duration::from_secs(1))
            }
            ["replace-host", host] => self.replace_host(host),
            ["node-rm", name] => self.remove_by_name(name),
            ["remove-lost"] => {
                let state = self.simulation.state.clone();
                let mut lost = state.nodes().filter(|node| !node.is_ready());
                lost.try_for_each(|node| self.remove_by_name(node.id.as_str()))
            }
            _ => panic!("what is {words:?}?"),
        }
    }

    fn operator(&mut self) -> &mut Operator {
        self.operator.as_mut().unwrap()
    }

    pub(super) fn assess(&self, request: Request<'_>) -> Result<Vec<Loss>> {
        let mut ignored = self.operator.as_ref().unwrap().ignored.split(',');
        match losses::assess(&self.simulation.state, request) {
            Err(refusal) if ignored.any(|kind| kind == format!("{:?}", refusal.kind)) => {
                Ok(Vec::new())
            }
            answer => Ok(answer?),
        }
    }

    fn file(&mut self, stack: &str, how: Option<&str>) -> Vec<ServiceSpec> {
        let data = match how {
            Some("own") => stack,
            Some("of-pr") => "pr",
            _ => "data",
        };
        let plain = format!("volume={data}:/var/lib/postgresql/data");
        let mut services = vec![(format!("{stack}_plain"), vec![plain.as_str()])];
        if stack == "shop" {
            services.push(("db".to_owned(), vec!["primary", "max-per-node=1"]));
            services.push(("uploads".to_owned(), vec!["volume=files:/files"]));
            services.push(("web".to_owned(), vec!["replicas=3"]));
        }
        let specs = services.into_iter().map(|(name, options)| {
            let mut spec = options::service(&mut self.simulation, &name, &options);
            spec.labels
                .insert(NAMESPACE_LABEL.to_owned(), stack.to_owned());
            let container = &mut spec.task.containers[0];
            for mount in container
                .mounts
                .iter_mut()
                .filter(|_| !matches!(how, Some("external" | "of-pr")))
            {
                mount.options.volume.labels.clone_from(&spec.labels);
            }
            if name == "db" {
                let timing = &mut container.health.insert(HealthCheck::default()).timing;
                (timing.interval, timing.retries) = (Some(Duration::from_secs(2)), Some(2));
                timing.timeout = timing.interval;
            }
            spec.normalize();
            spec
        });
        specs.collect()
    }

    pub(super) fn start_deployment(
        &mut self,
        stack: &str,
        changes: Vec<StackChange>,
        restores: Option<u32>,
        expiry: ExpiryChange,
    ) -> Result<()> {
        let (mut specs, mut removed) = (Vec::new(), Vec::new());
        for change in &changes {
            match change {
                StackChange::PutService { spec, .. } => {
                    self.assess(put(spec))?;
                    specs.push(&**spec);
                }
                StackChange::RemoveService(id) => removed.push(id.clone()),
                _ => {}
            }
        }
        if restores.is_none() {
            self.assess(Request::RunServers {
                specs: &specs,
                removed: &removed,
            })?;
        }
        start(&mut self.simulation, changes, |new| {
            (new.stack, new.restores, new.expiry) = (stack.to_owned(), restores, expiry);
        })?;
        Ok(())
    }

    fn delete_stack(&mut self, name: &str) -> Result<()> {
        let state = self.simulation.state.clone();
        let stack = stacks::find(&state, name).context("no such stack")?;
        let losses = self.assess(Request::DeleteStack(name))?;
        let deletion = stacks::deletion(&state, stack, ReliantRoutes::Refuse);
        self.simulation
            .user(deletion.map_err(anyhow::Error::msg)?)?;
        let named = losses
            .into_iter()
            .filter(|loss| loss.kind == LossKind::Data);
        for volume in named.filter_map(|loss| loss.volume) {
            self.operator().writes.give_up(&volume);
        }
        Ok(())
    }

    fn remove_stack(&mut self, stack: &str) -> Result<()> {
        let state = self.simulation.state.clone();
        for service in state
            .services()
            .filter(|service| service.spec.labels[NAMESPACE_LABEL] == stack && !service.removing)
        {
            let removal = removal::request(
                &self.simulation.state,
                service,
                ReliantRoutes::KeepGuardInStack,
            );
            self.simulation.user(removal.map_err(anyhow::Error::msg)?)?;
        }
        Ok(())
    }

    /// Waits for the verdict, as the command does.
    fn scale(&mut self, name: &str, replicas: &str) -> Result<()> {
        let before = self.simulation.state.clone();
        let service = before.service_named(name).context("no such service")?;
        let mut scaled = service.spec.clone();
        options::set(
            &mut self.simulation,
            &mut scaled,
            &format!("replicas={replicas}"),
        );
        self.assess(Request::RunServers {
            specs: &[&scaled],
            removed: &[],
        })?;
        self.stack
            .command(&mut self.simulation, name, ("scale", &[replicas]))?;
        let goal = Goal {
            aim: Aim::Tasks,
            since: self.simulation.time(),
            earlier_update: None,
            patience: verdict::PATIENCE,
        };
        self.tick();
        let serves = |task: &Task| {
            task.is_member()
                && task.is_healthy()
                && task
                    .node
                    .as_ref()
                    .is_some_and(|node| self.simulation.is_connected(node))
        };
        let after = self.simulation.state.service(&service.id);
        let has_expired = after.is_none_or(|service| service.removing);
        let has_served =
            before.tasks_of(&service.id).any(serves) && replicas != "0" && !has_expired;
        if has_served
            && !service.spec.has_primary()
            && !self.simulation.state.tasks_of(&service.id).any(serves)
        {
            self.note(Breach::new(SERVES, format!("{name} is down")));
        }
        let shrinks = has_served
            && service.spec.has_primary()
            && replicas.parse().ok() < service.spec.mode.replicas();
        for _ in 0..if shrinks { 200 } else { 0 } {
            let now = self.simulation.time();
            match verdict::judge(&self.simulation.state, &service.id, &goal, now).verdict {
                Verdict::Open => self.tick(),
                Verdict::Converged if replicas == "1" => {
                    self.note(Breach::new(HONEST, "its primary has no standby".to_owned()));
                    break;
                }
                Verdict::Converged | Verdict::Failed(_) => break,
            }
        }
        Ok(())
    }

    fn back_up(&mut self, volume: &str) -> Result<()> {
        let (now, simulation, operator) = (
            self.simulation.time(),
            &self.simulation,
            self.operator.as_mut().unwrap(),
        );
        let state = &simulation.state;
        let content = match MemberVolumes::of(state, volume) {
            Some(members) => {
                plan_primary_load(state, members).map(|_| operator.writes.rows.clone())?
            }
            None => operator
                .writes
                .of_volume(simulation, volume)
                .context("it has no data")?,
        };
        let name = backup_name(state, volume);
        operator.stricken.retain(|other| {
            let node = state
                .volume(other)
                .and_then(|record| state.node(&record.node));
            backup_name(state, other) != name || !node.is_some_and(Node::is_ready)
        });
        operator.backups.insert(name, (now, content));
        Ok(())
    }

    fn restore(&mut self, volume: &str, is_recovery: bool) -> Result<()> {
        let state = self.simulation.state.clone();
        let name = backup_name(&state, volume);
        let (at, backup) = self
            .operator()
            .backups
            .get(&name)
            .context("it has no backup")?
            .clone();
        if is_recovery {
            ensure!(
                self.operator().stricken.contains(volume),
                "it was never lost"
            );
            self.assess(Request::RestoreLatest {
                volume,
                backup_at: Some(at),
            })?;
        }
        let id = OperationId::from_random(self.simulation.random.next_u128());
        let Some(members) = MemberVolumes::of(&state, volume) else {
            ensure!(!volume.starts_with("db-"), "no service can load a dump");
            let plan = plan_restore(&state, volume, None)?;
            let on_target = plan
                .target
                .as_ref()
                .and_then(|node| self.simulation.host(node)?.volumes.as_ref()?.get(volume));
            let present = PresentFiles {
                volume,
                files: on_target.is_some().into(),
                size: String::new(),
            };
            let losses = self.assess(Request::ReplaceFiles(
                &plan.clone().operation(id, Operation::MAX_STOP),
                &present,
            ))?;
            let id = self
                .copier
                .begin(&mut self.simulation, plan, Duration::from_secs(1))?;
            self.operator()
                .writes
                .begin_restore(id, backup, names(&losses, volume), present.files);
            return Ok(());
        };
        let load = plan_primary_load(&state, members)?.operation(id, Operation::MAX_STOP);
        let is_named = names(&self.assess(Request::Load(&load))?, &name);
        let rows = std::mem::replace(&mut self.operator().writes.rows, backup);
        if !rows.is_subset(&self.operator().writes.rows) && (is_recovery || !is_named) {
            self.note(Breach::new(
                if is_recovery { MEMBER } else { KEPT },
                format!("the restore of {volume} rolls db back"),
            ));
        }
        Ok(())
    }

    fn change_copy(&mut self, word: &str, volume: &str, host: &str) -> Result<()> {
        let node = node_id(&self.simulation, host)?;
        let reported = self
            .simulation
            .state
            .reported_volume(&node, volume)
            .context("no such copy")?;
        let copy = Box::new(VolumeCopy {
            name: volume.to_owned(),
            node: node.clone(),
            identity: reported.identity.clone(),
        });
        let (request, command) = match word {
            "volume-use" => (Request::UseCopy(volume, &node), Command::UseVolume(copy)),
            _ => (
                Request::RemoveCopy(volume, &node),
                Command::RemoveVolumeCopy(copy),
            ),
        };
        let losses = self.assess(request)?;
        self.change_data(command, volume, &losses)
    }

    fn change_data(&mut self, command: Command, volume: &str, losses: &[Loss]) -> Result<()> {
        self.simulation.user(command)?;
        self.promises.note_choice(&self.simulation);
        if names(losses, volume) {
            self.operator
                .as_mut()
                .unwrap()
                .writes
                .excuse(&self.simulation, volume);
        }
        Ok(())
    }

    fn replace_host(&mut self, host: &str) -> Result<()> {
        let simulation = &mut self.simulation;
        let (id, number) = (
            node_id(simulation, host)?,
            10 + (simulation.state.version().0 % 200) as u8,
        );
        let mut node = simulation.new_node(number);
        ensure!(
            simulation.state.node(&id).is_some() && simulation.state.node(&node.id).is_none(),
            "no such node"
        );
        let members = simulation
            .state
            .tasks()
            .filter(|task| task.service_name == "db" && task.is_member() && task.is_healthy());
        ensure!(members.count() >= 3, "the database would not survive");
        simulation.agents.remove(&id);
        let operator = self.operator.as_mut().unwrap();
        operator.writes.excuse_fault(simulation);
        let held = simulation
            .state
            .volumes()
            .filter(|volume| volume.node == id);
        operator
            .stricken
            .extend(held.map(|volume| volume.name.clone()));
        self.line(&["run", "40s"])?;
        let (new_host, new_id) = (
            std::mem::replace(&mut node.description.hostname, host.to_owned()),
            node.id.clone(),
        );
        self.simulation.join(node);
        let host = &mut self.simulation.agents.get_mut(&new_id).unwrap().host;
        (host.name, host.volumes) = (new_host, Some(BTreeMap::new()));
        Ok(())
    }

    /// The operator means a lost node. Once that is gone, nothing could tell a repetition from a new wish.
    fn remove_by_name(&mut self, name: &str) -> Result<()> {
        let state = self.simulation.state.clone();
        let is_named = |node: &&Node| node.description.hostname == name || node.id.as_str() == name;
        let meant = state
            .nodes()
            .filter(is_named)
            .find(|node| self.simulation.host(&node.id).is_none());
        let meant: &NodeId = &meant.context("no such node is lost")?.id;
        self.assess(Request::ChangeNodes(&[name.to_owned()], NodeAction::Remove))?;
        let id = rejoin::named(state.nodes(), name)
            .map_or(meant, |node| &node.id)
            .clone();
        if id != *meant {
            self.note(Breach::new(MEANT, format!("the new {name} is removed")));
        }
        self.simulation.user(Command::RemoveNode { id })?;
        Ok(())
    }
}

fn put(spec: &ServiceSpec) -> Request<'_> {
    Request::PutService {
        spec,
        new_files: &[],
        allows_data_loss: false,
    }
}

fn names(losses: &[Loss], volume: &str) -> bool {
    losses
        .iter()
        .any(|loss| loss.kind == LossKind::Data && loss.volume.as_deref() == Some(volume))
}
