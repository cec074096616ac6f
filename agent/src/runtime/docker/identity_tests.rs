//! Tests with an engine whose containers are copied, renamed, restarted and removed by users.

use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use super::fake_engine::{Reply, http, runtime};
use super::*;
use crate::worker::fake;

/// Identifier of the default network, which identifies the current run of the engine.
const THIS_RUN: &str = "network-2";

/// A container of the fake engine.
#[derive(Clone)]
struct Has {
    id: &'static str,
    name: String,
    task: TaskId,
    state: &'static str,
}

impl Has {
    fn of(task: &Task, id: &'static str) -> Self {
        Self {
            id,
            name: task.container_name(),
            task: task.id.clone(),
            state: "running",
        }
    }

    fn labels(&self) -> Value {
        json!({ label::TASK: self.task.to_string(), label::TASK_NAME: "ng.1",
            label::ENGINE_RUN: THIS_RUN })
    }

    fn networks(&self) -> Value {
        json!({"Networks": {"swarmlet-default": {"IPAddress": "10.208.0.2"}}})
    }

    fn summary(&self) -> Value {
        let status = match self.state {
            "exited" => "Exited (0) 3 seconds ago",
            _ => "Up 3 seconds",
        };
        json!({"Id": self.id, "Names": [format!("/{}", self.name)], "Labels": self.labels(),
            "State": self.state, "Status": status, "NetworkSettings": self.networks()})
    }

    fn inspected(&self) -> Value {
        json!({"Id": self.id, "Name": format!("/{}", self.name), "Config": {"Labels": self.labels()},
            "State": {"Status": self.state, "ExitCode": 0}, "NetworkSettings": self.networks()})
    }
}

/// The fake engine's containers, and the requests that it received.
#[derive(Clone, Default)]
struct Containers {
    has: Arc<Mutex<Vec<Has>>>,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Containers {
    fn new(has: &[Has]) -> Self {
        let containers = Self::default();
        containers.set(has);
        containers
    }

    fn set(&self, has: &[Has]) {
        *self.has.lock().unwrap() = has.to_vec();
    }

    /// The requests since the last call, as `METHOD PATH` without the query.
    fn asked(&self) -> Vec<String> {
        std::mem::take(&mut *self.requests.lock().unwrap())
    }

    fn answer(&self, request: &str) -> String {
        let line = request.lines().next().unwrap_or_default();
        let asked = line.split(['?', ' ']).take(2).collect::<Vec<_>>().join(" ");
        self.requests.lock().unwrap().push(asked.clone());
        let has = self.has.lock().unwrap();
        let body = match asked.as_str() {
            "GET /containers/json" => Value::Array(has.iter().map(Has::summary).collect()),
            "GET /networks" => json!([{"Name": "bridge", "Id": THIS_RUN}]),
            _ => match has.iter().find(|has| asked.contains(has.id)) {
                Some(found) => found.inspected(),
                None => return http(("404 Not Found", r#"{"message":"No such container"}"#)),
            },
        };
        http(("200 OK", &body.to_string()))
    }

    fn runtime(&self) -> (DockerRuntime, tempfile::TempDir) {
        let containers = self.clone();
        let (runtime, _, directory) = runtime(move |request| containers.answer(request));
        (runtime, directory)
    }
}

async fn listed(runtime: &DockerRuntime) -> Vec<String> {
    let found = runtime.list(&fake::scope("/tasks")).await.unwrap();
    let containers = found.containers.into_iter();
    containers.map(|container| container.id).collect()
}

async fn inspected(runtime: &DockerRuntime, task: &Task) -> Option<Container> {
    let scope = fake::scope("/tasks");
    runtime.inspect(&scope, &task.id).await.unwrap()
}

/// `docker commit` copies the labels into the image, and `docker run` into the new container.
#[tokio::test]
async fn a_copy_of_a_tasks_container_is_not_the_tasks() {
    let task = fake::task(5, |_| {});
    let original = Has::of(&task, "original");
    let copy = Has {
        id: "copy",
        name: "try".to_owned(),
        ..original.clone()
    };
    let containers = Containers::new(&[copy.clone(), original]);
    let (runtime, _directory) = containers.runtime();
    let id = |found: Option<Container>| found.map(|container| container.id);
    assert_eq!(listed(&runtime).await, ["original"]);
    assert_eq!(id(inspected(&runtime, &task).await).unwrap(), "original");

    containers.set(&[copy]);
    assert_eq!(listed(&runtime).await, [""; 0]);
    assert_eq!(inspected(&runtime, &task).await, None);
    containers.asked();
    let scope = fake::scope("/tasks");
    runtime
        .stop(&scope, &task.id, Duration::ZERO)
        .await
        .unwrap();
    runtime.remove(&scope, &task.id).await.unwrap();
    let asked = containers.asked();
    assert!(
        asked.iter().all(|asked| !asked.contains("copy")),
        "{asked:?}"
    );
}

/// The end of a copy must not remove the task's container from the balancers.
#[tokio::test]
async fn events_of_a_copy_mean_nothing() {
    let task = TaskId::from_random(5);
    let runtime = DockerRuntime::new(None).unwrap();
    runtime.recognize(&task, "original");
    let ended = |id: &str| {
        let event = json!({"Type": "container", "Action": "die",
            "Actor": {"ID": id, "Attributes": {label::TASK: task.to_string()}}});
        events::read(&runtime, &serde_json::from_value(event).unwrap())
    };
    assert_eq!(ended("copy"), None);
    assert_eq!(ended("original"), Some(RuntimeEvent::Ended(task.clone())));
}

#[tokio::test]
async fn a_container_that_was_renamed_is_still_the_tasks() {
    let task = fake::task(5, |_| {});
    let renamed = Has {
        name: "web".to_owned(),
        ..Has::of(&task, "original")
    };
    let impostor = Has::of(&task, "copy");
    let containers = Containers::new(&[impostor, renamed]);
    let (runtime, _directory) = containers.runtime();
    runtime.recognize(&task.id, "original");
    assert_eq!(listed(&runtime).await, ["original"]);
    assert_eq!(inspected(&runtime, &task).await.unwrap().id, "original");
}

/// An agent that restarted a task in place and then died may not have stored the new identifier.
#[tokio::test]
async fn a_container_that_is_gone_gives_way_to_the_one_with_its_name() {
    let task = fake::task(5, |_| {});
    let containers = Containers::new(&[Has::of(&task, "second")]);
    let (runtime, _directory) = containers.runtime();
    runtime.recognize(&task.id, "first");
    assert_eq!(listed(&runtime).await, ["second"]);
    assert_eq!(inspected(&runtime, &task).await.unwrap().id, "second");
}

/// The work grows with the number of changes, not with the number of containers.
#[tokio::test]
async fn only_containers_that_changed_are_inspected_again() {
    let tasks = [1, 2, 3].map(|id| fake::task(id, |_| {}));
    let mut has = [
        Has::of(&tasks[0], "one"),
        Has::of(&tasks[1], "two"),
        Has::of(&tasks[2], "three"),
    ];
    has[2].state = "exited";
    let containers = Containers::new(&has);
    let (runtime, _directory) = containers.runtime();
    let inspections = || {
        let asked = containers.asked().into_iter();
        let inspected =
            asked.filter(|asked| asked.ends_with("/json") && !asked.contains("/containers/json"));
        inspected.count()
    };
    // Without events, changes that the list does not show would be missed.
    for _ in 0..2 {
        listed(&runtime).await;
        assert_eq!(inspections(), 3);
    }
    runtime.cache.enable();
    let all = runtime.list(&fake::scope("/tasks")).await;
    assert_eq!(inspections(), 3);
    assert_eq!(runtime.list(&fake::scope("/tasks")).await, all);
    assert_eq!(inspections(), 0);

    has[0].state = "exited";
    containers.set(&has);
    listed(&runtime).await;
    assert_eq!(inspections(), 1);
    runtime.cache.forget("two");
    listed(&runtime).await;
    assert_eq!(inspections(), 1);
    runtime.cache.disable();
    listed(&runtime).await;
    assert_eq!(inspections(), 3);
}

/// An engine does not describe a container while it starts it, which may wait for a file server that is down.
#[tokio::test]
async fn a_container_that_the_engine_does_not_describe_hides_no_other_one() {
    let [one, two] = [1, 2].map(|id| fake::task(id, |_| {}));
    let containers = Containers::new(&[Has::of(&one, "one"), Has::of(&two, "two")]);
    let engine = containers.clone();
    let (runtime, _, _directory) = runtime(move |request| {
        let answer = engine.answer(request);
        match request.starts_with("GET /containers/two/") {
            true => Reply::NEVER,
            false => Reply::from(answer),
        }
    });
    for _ in 0..2 {
        let found = runtime.list(&fake::scope("/tasks")).await.unwrap();
        let [container] = &found.containers[..] else {
            panic!("{found:?}");
        };
        assert_eq!(container.id, "one");
        let [(task, RuntimeError::Unavailable(reason))] = &found.unclear[..] else {
            panic!("{found:?}");
        };
        assert_eq!(*task, two.id);
        assert!(reason.ends_with("docker inspect two"), "{reason}");
    }
    let asked = containers.asked().into_iter();
    let again = asked.filter(|asked| asked == "GET /containers/two/json");
    assert_eq!(again.count(), 1, "the engine keeps every request");
}

/// Such lists would take so long that a busy engine counts as hanging.
#[tokio::test]
async fn a_list_does_not_wait_for_a_container_that_this_runtime_starts() {
    let [one, two] = [1, 2].map(|id| fake::task(id, |_| {}));
    let containers = Containers::new(&[Has::of(&one, "one"), Has::of(&two, "two")]);
    let (engine, begun) = (containers.clone(), Arc::new(tokio::sync::Notify::new()));
    let begins = begun.clone();
    let (runtime, _, _directory) = runtime(move |request| {
        if request.starts_with("POST /containers/two/start") {
            begins.notify_one();
            return Reply::NEVER;
        }
        Reply::from(engine.answer(request))
    });
    let created = tokio::spawn(async { Ok("two".to_owned()) });
    runtime.creations.keep(&two.id, created);
    let scope = fake::scope("/tasks");
    tokio::select! {
        started = runtime.start(&scope, &two, &[]) => panic!("{started:?}"),
        _ = async { begun.notified().await; listed(&runtime).await } => {}
    }
    let asked = containers.asked();
    assert_eq!(asked, ["GET /containers/json", "GET /containers/one/json"]);
    // The start was cancelled, so only a list can show how far it came.
    assert_eq!(listed(&runtime).await.len(), 2);
}

/// On a busy host, each new attempt would need as long as the one that was given up.
#[tokio::test]
async fn a_slow_start_is_given_up_only_after_five_minutes() {
    let task = fake::task(1, |_| {});
    let (runtime, _, _directory) = runtime(|request| {
        assert!(
            request.starts_with("POST /containers/slow/start"),
            "{request}"
        );
        tokio::time::pause();
        Reply::NEVER
    });
    let created = tokio::spawn(async { Ok("slow".to_owned()) });
    runtime.creations.keep(&task.id, created);
    let begun = tokio::time::Instant::now();
    let started = runtime.start(&fake::scope("/tasks"), &task, &[]).await;
    assert!(
        matches!(started, Err(RuntimeError::Unavailable(_))),
        "{started:?}"
    );
    assert_eq!(begun.elapsed().as_secs() / 60, 5);
}

/// The engine needed longer to create it than one attempt to start the task waits.
#[tokio::test]
async fn a_container_that_was_created_late_is_started() {
    let task = fake::task(5, |_| {});
    let containers = Containers::new(&[Has::of(&task, "late")]);
    let (runtime, _directory) = containers.runtime();
    let created = tokio::spawn(async { Ok("late".to_owned()) });
    runtime.creations.keep(&task.id, created);
    let started = runtime.start(&fake::scope("/tasks"), &task, &[]).await;
    assert_eq!(started.unwrap().id, "late");
    assert_eq!(
        containers.asked(),
        ["POST /containers/late/start", "GET /containers/late/json"]
    );
}

/// The agent starts again while the engine does not answer.
#[tokio::test]
async fn a_process_shows_without_an_engine_that_its_container_runs() {
    let runtime = DockerRuntime::new(None).unwrap();
    let still_runs = |id: &str, pid| {
        let container = ContainerStatus {
            id: id.to_owned(),
            pid,
            ..ContainerStatus::default()
        };
        runtime.still_runs(&TaskId::from_random(5), &container)
    };
    // The path of every control group has a slash, and none has this identifier.
    assert!(still_runs("/", std::process::id()));
    assert!(!still_runs("5e1f5e1f5e1f", std::process::id()));
    assert!(!still_runs("/", 0));
}
