//! One task definition: a service, its sidecars and its steps.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use super::roles::{Container, Containers, Role};
use super::{
    Stack, Workload, container, distinct_key, ports, resources, service, short_key, volumes,
};
use crate::document::restart_always;
use crate::field::Field;
use crate::yaml::{Mapping, Node};

/// What ECS adds to a registered definition, and what only chooses between its kinds of capacity.
const BOOKKEEPING: &str = "taskDefinitionArn revision status requiresAttributes compatibilities requiresCompatibilities \
                           registeredAt registeredBy deregisteredAt deleteRequestedAt";

/// A task while it is translated.
pub(super) struct Task<'a> {
    pub(super) workload: &'a Workload<'a>,
    pub(super) containers: Containers<'a>,
    /// The key in the file for each container.
    keys: Vec<String>,
    /// The key in the file for each volume that is translated already, by its name on ECS.
    pub(super) volume_keys: RefCell<BTreeMap<String, String>>,
}

pub(super) fn add(workload: &Workload<'_>, stack: &mut Stack) {
    let balancers = workload.service.get("loadBalancers").items();
    let balanced = balancers
        .first()
        .and_then(|balancer| balancer.get("containerName").text());
    let containers = Containers::new(&workload.containers, balanced);
    let keys = containers.all.iter().enumerate().map(|(index, one)| {
        let wanted = match (stack.has_several_tasks, one.role) {
            (false, _) => short_key(one.name),
            (true, Role::Main) => distinct_key(&workload.name),
            (true, _) => distinct_key(&format!("{}-{}", workload.name, one.name)),
        };
        let identity = format!(
            "{:p} {:p} {index}",
            workload.definition.peek(),
            workload.service.peek()
        );
        stack.document.key("services", &identity, &wanted)
    });
    let task = Task {
        workload,
        keys: keys.collect(),
        volume_keys: RefCell::default(),
        containers,
    };
    let first = &task.containers.all[task.containers.main];
    let mut main = task.service(first, stack);
    if task.containers.front != task.containers.main {
        let front = task.containers.all[task.containers.front].name;
        main.warn_at(
            "image",
            format!(
                "container {front} waits for this container, so {front} is imported as a \
             sidecar. This service has the ports and the replicas of the whole ECS task"
            ),
        );
    }
    task.network(&mut main);
    ports::write(&task, stack, &mut main);
    for index in &task.containers.steps {
        let step = task.step(&task.containers.all[*index], stack, &mut main);
        main.push("pre_start", step);
    }
    service::write(workload, &mut main);
    resources::write(first, &task, &mut main);
    restart_always(&mut main);
    if !workload.service.exists()
        && workload
            .containers
            .iter()
            .all(|one| one.get("portMappings").items().is_empty())
    {
        let restart = main.get("restart").map_or("", |_| ", and remove restart");
        main.warn_at(
            "image",
            format!("this is a service, which restarts when it exits: for a task that runs once, set deploy.mode to \
                 replicated-job{restart}"),
        );
    }
    let sidecars = task.sidecars(stack, &mut main);
    workload.definition.ignore_keys(BOOKKEEPING);
    stack
        .access
        .execution_role(&workload.definition.get("executionRoleArn"));
    main.warn_all(
        [
            workload.definition.take_unused(),
            workload.service.take_unused(),
            workload.tags.take_unused(),
        ]
        .concat(),
    );
    stack.document.define("services", task.main_key(), main);
    for (key, sidecar) in sidecars {
        stack.document.define("services", key, sidecar);
    }
}

impl Task<'_> {
    /// The key of its service in the file.
    pub(super) fn main_key(&self) -> &str {
        &self.keys[self.containers.main]
    }

    pub(super) fn has_network_mode(&self, mode: &str) -> bool {
        let given = self.workload.definition.get("networkMode");
        given.is(mode) || (mode == "bridge" && (!given.exists() || given.is("default")))
    }

    fn service(&self, one: &Container<'_>, stack: &mut Stack) -> Mapping {
        let mut out = Mapping::default();
        out.entry("image");
        out.entry("network_mode");
        let secrets = container::command(&one.field, stack, &mut out);
        out.set("secrets", secrets);
        container::options(&one.field, &self.workload.definition, stack, &mut out);
        volumes::write(one, self, stack, &mut out);
        self.order(one, &mut out);
        if one.role == Role::Main {
            stack
                .access
                .task_role(&self.workload.definition.get("taskRoleArn"), &mut out);
        }
        out
    }

    fn sidecars(&self, stack: &mut Stack, main: &mut Mapping) -> Vec<(&str, Mapping)> {
        let mut sidecars = Vec::new();
        for (one, key) in self.containers.all.iter().zip(&self.keys) {
            match one.role {
                Role::Main | Role::Step => continue,
                Role::LogRouter => {
                    one.field.ignore();
                    main.warn_at("image", format!(
                        "container {} is not imported, because only ECS configures FireLens: send the logs with a driver under `logging`",
                        one.name
                    ));
                    continue;
                }
                Role::Sidecar | Role::RunOnce => {}
            }
            let mut out = self.service(one, stack);
            out.set("network_mode", format!("service:{}", self.main_key()));
            if one.role == Role::Sidecar && !one.is_essential {
                out.warn(
                    "essential is false, but the whole task is replaced if this container fails: to avoid that, remove network_mode, which makes it a separate service",
                );
                out.set("restart", "no");
            }
            resources::write(one, self, &mut out);
            out.warn_all(one.field.take_unused());
            sidecars.push((key.as_str(), out));
        }
        sidecars
    }

    /// A step has the mounts and the secrets of its service, so `main` gets those of the step.
    fn step(&self, one: &Container<'_>, stack: &mut Stack, main: &mut Mapping) -> Mapping {
        let mut out = Mapping::default();
        for key in container::command(&one.field, stack, &mut out) {
            if !matches!(main.get("secrets"), Some(Node::List(own)) if own.contains(&key.as_str().into()))
            {
                main.warn_at(
                    "secrets",
                    format!(
                        "only a pre_start step had {key}, but steps share the secrets of their service, so the \
                         service can now read it too: to avoid that, make the step a job"
                    ),
                );
            }
            main.push("secrets", key);
        }
        undo_inheritance(&one.field, main, &mut out);
        volumes::write(one, self, stack, main);
        out.warn_at(
            "image",
            format!(
                "container {} ran before each task, and now runs once for each deployment",
                one.name
            ),
        );
        self.order(one, &mut out);
        out.warn_all(one.field.take_unused());
        out
    }

    fn order(&self, one: &Container<'_>, out: &mut Mapping) {
        for (index, condition) in &one.waits_for {
            let other = &self.containers.all[*index];
            if condition == "COMPLETE" {
                out.warn(format!(
                    "dependsOn COMPLETE is imported as SUCCESS: {} must now exit with code 0",
                    other.name
                ));
            }
            let condition = match (one.role, other.role, condition.as_str()) {
                (_, Role::Step | Role::LogRouter, _)
                | (Role::Sidecar | Role::RunOnce, Role::Main, "START") => continue,
                (Role::Main | Role::Step, ..) => {
                    out.warn(format!(
                        "dependsOn {} is not imported, because a sidecar starts later than this container",
                        other.name
                    ));
                    continue;
                }
                (.., "HEALTHY") => "service_healthy",
                (.., "COMPLETE" | "SUCCESS") => "service_completed_successfully",
                _ => "service_started",
            };
            out.child("depends_on")
                .child(&self.keys[*index])
                .set("condition", condition);
        }
    }

    /// The containers share one network, whose keys belong to the main service.
    fn network(&self, out: &mut Mapping) {
        let running = || self.containers.running().map(|one| &one.field);
        if self.has_network_mode("host") {
            out.set("network_mode", "host");
        } else if self.has_network_mode("none")
            || running().all(|field| field.get("disableNetworking").peek() == true)
        {
            running().for_each(|field| field.ignore_keys("disableNetworking"));
            out.set("network_mode", "none");
        }
        self.has_network_mode("awsvpc");
        self.has_network_mode("bridge");
        out.set(
            "hostname",
            running().find_map(|field| container::literal(&field.get("hostname"))),
        );
        for field in running() {
            for (key, name) in [("dns", "dnsServers"), ("dns_search", "dnsSearchDomains")] {
                field
                    .get(name)
                    .texts()
                    .into_iter()
                    .for_each(|text| out.push(key, text));
            }
            let host = |host: &Field<'_>| {
                Some(format!(
                    "{}={}",
                    host.get("hostname").text()?,
                    host.get("ipAddress").text()?
                ))
            };
            field
                .get("extraHosts")
                .items()
                .iter()
                .filter_map(host)
                .for_each(|line| out.push("extra_hosts", line));
            for link in field
                .get("links")
                .items()
                .iter()
                .filter_map(|link| link.peek().as_str())
            {
                link.splitn(2, ':')
                    .for_each(|name| out.push("extra_hosts", format!("{name}=127.0.0.1")));
            }
            for control in field.get("systemControls").items() {
                if let Some((name, value)) = control
                    .get("namespace")
                    .text()
                    .zip(control.get("value").scalar())
                {
                    *out.child("sysctls").entry(name) = value.into();
                }
            }
        }
    }
}

/// A step starts from the container of its service. On ECS, it had only its own settings.
fn undo_inheritance(container: &Field<'_>, main: &Mapping, step: &mut Mapping) {
    let is_inherited = |step: &Mapping, key| main.get(key).is_some() && step.get(key).is_none();
    if is_inherited(step, "privileged") {
        step.set("privileged", Node::Source("false".to_owned()));
    }
    // A step without a command runs as the user of its image.
    let has_command = step.get("command").or(step.get("entrypoint")).is_some();
    if has_command && is_inherited(step, "user") && main.get("image") == step.get("image") {
        step.warn("on ECS, the container ran as its image's default user, and this step runs as root: if the \
             image's user is not root, set `user` to that user");
        step.set("user", "root");
    }
    let own = BTreeSet::from_iter(step.keys_at("environment"));
    let mut inherited = main.keys_at("environment");
    inherited.retain(|name| !own.contains(name));
    if main.get("env_file").is_some() && main.get("env_file") != step.get("env_file") {
        inherited.push("those of env_file");
    }
    let inherited = inherited.join(", ");
    if !inherited.is_empty() {
        step.warn(format!(
            "the step also gets variables of its service ({inherited}): to avoid that, override them in the step, or \
             make the step a job"
        ));
    }
    if is_inherited(step, "working_dir") {
        step.warn(
            "the step has the working_dir of its service: if it needs the working directory of its image, set \
             working_dir",
        );
    }
    if main.get("read_only").is_some() && !container.get("readonlyRootFilesystem").is_on() {
        step.warn("the step has the read-only file system of its service: add a tmpfs where it writes, or remove read_only");
    }
    if let Some(limit) = container.get("memory").amount().map(container::mebibytes) {
        step.warn(format!(
            "the step has the memory limit of its service, not {limit}"
        ));
    }
}
