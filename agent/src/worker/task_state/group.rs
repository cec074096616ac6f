//! Shows the containers of a task with sidecars as one container, so that the rest of the worker needs no second set of
//! rules. `core/src/model/sidecar.rs` has the design.
//!
//! | containers | the task's container |
//! |---|---|
//! | any of them runs | runs, with the worst health of all; it is starting while a sidecar has not started |
//! | none runs | is in the state of the main one |

use swarmlet_core::model::{
    Condition, Dependency, Sidecar, SidecarStatus, Task, TaskId, TaskState, Timestamp,
};

use super::Entry;
use super::follow::STOPPING;
use crate::runtime::{Container, ContainerState, Health};

/// The exit code of a program that the usual stop signal has ended.
const TERMINATED: i32 = 143;

/// What the worker knows about a task with sidecars.
#[derive(Debug, Default)]
pub(in crate::worker) struct Group {
    /// The containers that were last found, in the order of the task's parts.
    pub(in crate::worker) containers: Vec<Container>,
    /// Whether a sidecar can start now.
    pub(super) can_continue: bool,
    /// The first end that was seen. The other containers end later because they are stopped.
    pub(super) end: Option<End>,
}

/// How a container has ended its task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct End {
    /// `None` if the task is complete.
    error: Option<String>,
    code: Option<i32>,
}

/// A container of the specification, with what the runtime shows of it.
struct Member<'a> {
    name: &'a str,
    sidecar: Option<&'a Sidecar>,
    found: Option<&'a Container>,
}

impl Member<'_> {
    fn state(&self) -> Option<&ContainerState> {
        self.found.map(|found| &found.state)
    }

    fn has_started(&self) -> bool {
        !matches!(self.state(), None | Some(ContainerState::Created))
    }

    fn has_completed(&self) -> bool {
        self.sidecar.is_some_and(|sidecar| sidecar.may_complete)
            && matches!(self.state(), Some(ContainerState::Exited { code: 0, .. }))
    }

    fn meets(&self, condition: Condition) -> bool {
        let Some(ContainerState::Running(health)) = self.state() else {
            return self.has_completed();
        };
        match condition {
            Condition::Started => true,
            Condition::Healthy => matches!(health, Health::Healthy | Health::Unchecked),
            Condition::Completed => false,
        }
    }

    /// How its state ends the task, if it does.
    fn end(&self, has_existed: bool, others_run: bool) -> Option<End> {
        let (error, code) = match self.state() {
            None if has_existed => ("the container no longer exists".to_owned(), None),
            Some(ContainerState::Interrupted { .. }) if others_run => {
                ("Docker has stopped the container".to_owned(), None)
            }
            Some(ContainerState::Exited { .. }) if self.has_completed() => return None,
            Some(ContainerState::Exited { code: 0, .. }) if self.sidecar.is_none() => {
                let (error, code) = (None, Some(0));
                return Some(End { error, code });
            }
            Some(ContainerState::Exited { code: 0, .. }) => {
                let error = "the sidecar exited with code 0: if it should run only once, set restart: on-failure";
                (error.to_owned(), Some(0))
            }
            Some(ContainerState::Exited { code, reason }) => {
                let reason = reason.as_ref().map(|reason| format!(": {reason}"));
                let reason = reason.unwrap_or_default();
                (format!("non-zero exit ({code}){reason}"), Some(*code))
            }
            _ => return None,
        };
        let error = Some(format!("{}: {error}", self.name));
        Some(End { error, code })
    }
}

fn members<'a>(task: &'a Task, containers: &'a [Container]) -> Vec<Member<'a>> {
    let parts = task.part_ids().zip(&task.spec.containers);
    let members = parts.map(|(id, container)| {
        let sidecar = container.sidecar.as_ref();
        Member {
            name: sidecar.map_or(task.service_name.as_str(), |it| it.name.as_str()),
            sidecar,
            found: containers.iter().find(|found| found.task == id),
        }
    });
    members.collect()
}

/// The position of the next container to start, if any can start now. A sidecar needs the network of the main container.
pub(in crate::worker) fn next_to_start(task: &Task, containers: &[Container]) -> Option<usize> {
    let members = members(task, containers);
    let has_network = members.first()?.meets(Condition::Started);
    let is_met = |Dependency { service, condition }: &Dependency| {
        let mut named = members.iter().filter(|one| one.name == service.as_str());
        named.all(|one| one.meets(*condition))
    };
    members.iter().position(|member| {
        let may_start = |sidecar: &Sidecar| has_network && sidecar.after.iter().all(is_met);
        !member.has_started() && member.sidecar.is_none_or(may_start)
    })
}

/// One container that stands for all; `None` if there is none.
fn combined(members: &[Member<'_>]) -> Option<Container> {
    let found = || members.iter().filter_map(|member| member.found);
    let mut all = found().next()?.clone();
    let kills = found().map(|one| one.last_memory_kill);
    all.last_memory_kill = kills.max().unwrap_or_default();
    if !found().any(Container::is_running) {
        return Some(all);
    }
    let is = |state: &ContainerState| members.iter().find(|one| one.state() == Some(state));
    let has = |health| is(&ContainerState::Running(health));
    let (unhealthy, starting) = (has(Health::Unhealthy), has(Health::Starting));
    all.state = if is(&ContainerState::Paused).is_some() {
        ContainerState::Paused
    } else if unhealthy.is_some() {
        ContainerState::Running(Health::Unhealthy)
    } else if starting.is_some() || !members.iter().all(Member::has_started) {
        ContainerState::Running(Health::Starting)
    } else {
        ContainerState::Running(Health::Healthy)
    };
    let failing = |member: &Member<'_>| {
        let reason = member.found?.failing.as_ref()?;
        Some(format!("{}: {reason}", member.name))
    };
    all.failing = match unhealthy {
        Some(member) => failing(member).or_else(|| Some(member.name.to_owned())),
        None => members.iter().find_map(failing),
    };
    Some(all)
}

impl Entry {
    /// The identifiers under which the runtime knows the task's containers, the main one first.
    pub(in crate::worker) fn part_ids(&self) -> Vec<TaskId> {
        match &self.task {
            Some(task) if task.spec.has_sidecars() => task.part_ids().collect(),
            _ => vec![self.id.clone()],
        }
    }

    pub(in crate::worker) fn has_sidecars(&self) -> bool {
        let task = self.task.as_ref();
        task.is_some_and(|task| task.spec.has_sidecars())
    }

    /// Records all containers of a task with sidecars.
    pub(super) fn observe_group(&mut self, containers: Vec<Container>, now: Timestamp) {
        let Some(task) = self.task.clone() else {
            return;
        };
        let members = members(&task, &containers);
        let mut all = combined(&members);
        if let Some(all) = &mut all {
            all.task = self.id.clone();
            // Without the main container, the first sidecar stands in. It must not be taken for the main one later.
            if members.first().is_some_and(|main| main.found.is_none()) {
                let reported = self.status.container.as_ref().map(|it| &it.id);
                if let Some(id) = self.former.as_ref().or(reported) {
                    all.id.clone_from(id);
                }
            }
        }
        let is_former = all.as_ref().is_some_and(|all| self.is_former(all));
        if let Some(all) = all.as_ref().filter(|_| !is_former && !self.is_leaving()) {
            self.follow_ends(&members, all.is_running(), now);
        }
        self.observe(all, now);
        if let Some(status) = self.status.container.as_mut().filter(|_| !is_former) {
            status.sidecars = members.iter().filter_map(sidecar_status).collect();
            if let Some(end) = &self.group.end {
                status.exit_code = end.code;
            }
        }
        self.group.can_continue = next_to_start(&task, &containers).is_some();
        self.group.containers = containers;
    }

    /// Ends the task if one of its containers has ended.
    fn follow_ends(&mut self, members: &[Member<'_>], is_running: bool, now: Timestamp) {
        let is_unhealthy = self.ends_with.is_some() && self.group.end.is_none();
        if is_unhealthy || self.status.state.is_terminal() {
            return;
        }
        if self.group.end.is_none() {
            self.group.end = self.first_end(members, is_running);
        }
        let Some(End { error, .. }) = self.group.end.clone() else {
            return;
        };
        if is_running && self.writes_shared_data() {
            // The managers may start the next task on another node as soon as this one has ended.
            self.eject(true);
            self.ends_with = Some(error.clone().unwrap_or_default());
            self.advance(self.status.state, STOPPING, error, now);
        } else if error.is_some() {
            self.end(TaskState::Failed, "failed", error, now);
        } else {
            self.end(TaskState::Complete, "finished", None, now);
        }
    }

    /// Several containers may have ended between two inspections. One that failed is then the likely cause.
    fn first_end(&self, members: &[Member<'_>], is_running: bool) -> Option<End> {
        let reported = self.status.container.iter().flat_map(|it| &it.sidecars);
        let reported: Vec<&str> = reported.map(|it| it.name.as_str()).collect();
        // After a shutdown of the engine, all containers are created again: see `Entry::resume`.
        let main = members.first()?.state();
        if !is_running && matches!(main, Some(ContainerState::Interrupted { .. })) {
            return None;
        }
        let ends = members.iter().filter_map(|member| {
            // A sidecar exists only after the main container, and there is at least one container.
            let has_existed = member.sidecar.is_none() || reported.contains(&member.name);
            member.end(has_existed, is_running)
        });
        ends.min_by_key(|end| matches!(end.code, Some(0 | TERMINATED)))
    }
}

fn sidecar_status(member: &Member<'_>) -> Option<SidecarStatus> {
    let found = member.found.filter(|_| member.has_started())?;
    Some(SidecarStatus {
        name: member.sidecar?.name.clone(),
        id: found.id.clone(),
        pid: found.pid,
        exit_code: super::progress::exit_code(found),
        has_image_volumes: !found.image_volumes.is_empty(),
        volume_files: found.volume_files.clone(),
    })
}
