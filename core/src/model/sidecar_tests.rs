use super::*;
use crate::command::Command;
use crate::difference::between;
use crate::logs::{Labelled, Target, plan};
use crate::model::{ContainerStatus, Mount, MountKind, MountOptions, TaskState, TaskStatus};
use crate::testing::{World, ingress, observed, service_id, spec, volume};

fn sidecar(name: &str) -> ContainerSpec {
    ContainerSpec {
        image: "nginx".to_owned(),
        sidecar: Some(Sidecar {
            name: name.to_owned(),
            ..Sidecar::default()
        }),
        ..ContainerSpec::default()
    }
}

/// The service `app` with the sidecar `proxy`.
fn app(replicas: u32) -> ServiceSpec {
    let mut app = spec("app", replicas);
    app.task.containers.push(sidecar("proxy"));
    app
}

fn proxy(spec: &mut ServiceSpec) -> &mut Sidecar {
    spec.task.containers[1].sidecar.as_mut().unwrap()
}

fn placed(spec: ServiceSpec) -> World {
    let mut world = World::new(1);
    world.create(1, spec);
    world.settle();
    world
}

#[test]
fn a_task_reserves_the_sum_of_its_containers() {
    let mut world = World::new(1);
    let capacity = &world.state.nodes().next().unwrap().description.resources;
    let quarter = capacity.nano_cpus / 4;
    let mut spec = app(3);
    spec.task.resources.reservations.nano_cpus = quarter;
    proxy(&mut spec).resources.reservations.nano_cpus = quarter;
    world.create(1, spec);
    world.settle();
    let tasks = world.members();
    let on_node = tasks.iter().filter(|task| task.node.is_some());
    assert_eq!((on_node.count(), tasks.len()), (2, 3));
}

#[test]
fn a_part_has_one_container_and_only_the_first_has_ports() {
    let mut spec = app(1);
    spec.ports = vec![ingress(8080, 80)];
    spec.task.resources.limits.pids = 100;
    proxy(&mut spec).resources.limits.pids = 7;
    let task = placed(spec).members().remove(0);
    let parts: Vec<Task> = task.parts().collect();
    let facts = |part: &Task| {
        let (spec, ports) = (&part.spec, part.ports.len());
        let pids = spec.resources.limits.pids;
        format!("{} {} {ports} {pids}", part.name(), spec.containers.len())
    };
    let facts: Vec<String> = parts.iter().map(facts).collect();
    assert_eq!(facts, ["app.1 1 1 100", "proxy.1 1 0 7"]);
    assert_eq!(parts[0].id, task.id);
    assert_ne!(parts[1].id, task.id);
    assert_eq!(parts[1].id.short(), task.id.short());
    assert_eq!(task.spec.stop_grace_period(), Duration::from_secs(20));
}

#[test]
fn the_identifiers_of_parts_are_valid_and_differ() {
    for bits in [0, 1, u128::MAX] {
        let task = TaskId::from_random(bits);
        let ids = (0..=Sidecar::MAX_PER_TASK).map(|position| task.of_part(position));
        let ids: std::collections::BTreeSet<TaskId> = ids.collect();
        assert_eq!(ids.len(), Sidecar::MAX_PER_TASK + 1);
        assert!(ids.iter().all(|id| TaskId::parse(id.as_str()).is_ok()));
    }
}

#[test]
fn what_cannot_work_in_a_shared_network_is_refused() {
    fn after(spec: &mut ServiceSpec, service: &str, condition: Condition) {
        let service = service.to_owned();
        proxy(spec).after.push(Dependency { service, condition });
    }
    let check = |edit: fn(&mut ServiceSpec), expected: &str| {
        let mut spec = app(1);
        edit(&mut spec);
        let error = spec.validate().unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    };
    let mut valid = app(1);
    after(&mut valid, "app", Condition::Healthy);
    assert_eq!(valid.validate(), Ok(()));
    check(|it| it.task.containers.reverse(), "the first container");
    check(|it| it.task.containers[1].sidecar = None, "each container");
    check(
        |it| it.task.containers.resize(17, sidecar("more")),
        "16 sidecars are too many",
    );
    check(
        |it| it.task.containers.push(sidecar("proxy")),
        "sidecar proxy: another container",
    );
    check(
        |it| it.task.containers[1].image.clear(),
        "sidecar proxy: invalid image",
    );
    check(
        |it| proxy(it).resources.limits.memory_bytes = 1,
        "sidecar proxy: memory limit",
    );
    check(
        |it| it.task.containers[1].settings.hostname = Some("proxy".to_owned()),
        "sidecar proxy: only the main container can have a host name",
    );
    check(
        |it| after(it, "proxy", Condition::Started),
        "sidecar proxy: it waits for proxy",
    );
    check(
        |it| after(it, "app", Condition::Completed),
        "sidecar proxy: it waits for the completion of app",
    );
    check(
        |it| {
            it.task.containers[1].mounts.push(Mount {
                kind: MountKind::Volume,
                source: "{{.Service.Name}}".to_owned(),
                target: "/data".to_owned(),
                read_only: false,
                options: MountOptions::default(),
            });
        },
        "sidecar proxy: the mount at /data",
    );
}

#[test]
fn a_change_of_a_sidecar_replaces_the_task_and_is_named() {
    let check = |edit: fn(&mut ServiceSpec), expected: &[&str]| {
        let (old, mut new) = (app(1), app(1));
        edit(&mut new);
        let lines: Vec<String> = between(&old, &new)
            .iter()
            .map(|it| it.to_string())
            .collect();
        assert_eq!(lines, expected);
        assert_eq!(new.makes(&old.task, &old.ports), expected.is_empty());
    };
    check(|_| {}, &[]);
    check(
        |it| it.task.containers[1].image = "caddy".to_owned(),
        &["sidecar proxy image: nginx -> caddy"],
    );
    check(
        |it| proxy(it).resources.limits.pids = 7,
        &["sidecar proxy limit-pids: (none) -> 7"],
    );
    check(
        |it| it.task.containers.truncate(1),
        &["sidecar: proxy -> (none)"],
    );
}

#[test]
fn the_advice_after_a_failure_names_the_log_of_each_container() {
    let mut world = placed(app(1));
    world.run_all();
    let task = world.members().remove(0);
    world.report(&task.id, TaskState::Failed);
    world.settle();
    let state = &world.state;
    let service = state.service(&service_id(1)).unwrap();
    let found = crate::condition::of(service, state.tasks(), state.nodes(), world.now);
    let expected = "read `swarmlet service logs app` or `swarmlet service logs proxy`";
    assert_eq!(found.advice.as_deref(), Some(expected));
}

#[test]
fn credentials_follow_a_sidecar_to_another_position() {
    let auth = Some(crate::model::RegistryAuth("new".to_owned()));
    let (mut old, mut new) = (app(1), app(1));
    new.task.containers[1].registry_auth.clone_from(&auth);
    new.task.containers.insert(1, sidecar("agent"));
    old.task.renew_credentials(&new.task);
    assert_eq!(old.task.containers[1].registry_auth, auth);
}

#[test]
fn a_step_creates_a_new_volume_next_to_that_of_a_sidecar() {
    let mut world = World::new(2);
    let mut spec = app(1);
    spec.task.containers[1].mounts = vec![volume("cache")];
    world.create(1, spec);
    world.settle();
    world.run_all();
    let home = world.members().remove(0).node;
    world.update(1, |spec| {
        spec.task.containers[0].mounts = vec![volume("uploads")];
        spec.pre_start = vec![crate::model::OneOffCommand {
            args: vec!["migrate".to_owned()],
            ..Default::default()
        }];
    });
    world.settle();
    let mut tasks = world.state.tasks();
    let step = tasks.find(|task| task.service != service_id(1)).unwrap();
    assert_eq!((&step.node, step.spec.containers.len()), (&home, 1));
}

#[test]
fn each_container_has_a_log_under_its_name() {
    let mut spec = app(1);
    spec.task.containers.push(sidecar("waiting"));
    spec.labels.insert("stack".to_owned(), "shop".to_owned());
    let mut world = placed(spec);
    let task = world.members().remove(0);
    let status = TaskStatus {
        container: Some(ContainerStatus {
            id: "first".to_owned(),
            sidecars: vec![SidecarStatus {
                name: "proxy".to_owned(),
                id: "second".to_owned(),
                ..SidecarStatus::default()
            }],
            ..ContainerStatus::default()
        }),
        ..observed(&task, TaskState::Starting)
    };
    world.ok(Command::ReportTask {
        id: task.id.clone(),
        by: task.node.clone(),
        status: Box::new(status),
    });
    let read = |target: Target| -> Vec<String> {
        let readable = plan(&world.state, &target).readable.into_iter();
        readable.map(|one| one.container).collect()
    };
    let stack = |names: &[&str]| {
        Target::Labelled(Labelled {
            key: "stack".to_owned(),
            value: "shop".to_owned(),
            names: names.iter().map(|name| (*name).to_owned()).collect(),
        })
    };
    let proxy = Target::Sidecar(service_id(1), "proxy".to_owned());
    assert_eq!(read(Target::Service(service_id(1))), ["first"]);
    assert_eq!(read(proxy), ["second"]);
    assert_eq!(read(Target::Task(task.id.clone())), ["first", "second"]);
    assert_eq!(read(stack(&[])), ["first", "second"]);
    assert_eq!(read(stack(&["app"])), ["first"]);
    assert_eq!(read(stack(&["proxy"])), ["second"]);
}
