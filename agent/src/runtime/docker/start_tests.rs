//! Counts the requests that starts send to the engine.

use std::sync::Mutex;

use futures_util::future::join_all;
use serde_json::{Value, json};
use swarmlet_core::model::{TaskNetwork, TaskSpec};

use super::fake_engine::{self, http};
use super::*;
use crate::worker::fake;

/// A runtime that follows the events of an engine with default settings.
struct Setup {
    runtime: DockerRuntime,
    scope: Scope,
    engine: Arc<Mutex<FakeEngine>>,
    _directory: tempfile::TempDir,
}

#[derive(Default)]
struct FakeEngine {
    /// The number of each request, by method and path. `ID` stands for a container.
    asked: BTreeMap<String, usize>,
    /// The bodies of the requests for containers.
    created: Vec<Value>,
    containers: BTreeSet<String>,
    /// The identifier of the default network.
    run: &'static str,
    /// The health check of the image.
    health: Value,
    has_network: bool,
}

impl FakeEngine {
    fn answer(&mut self, request: &str) -> String {
        let (head, body) = request.split_once("\r\n\r\n").unwrap();
        let words: Vec<&str> = head.split(['?', ' ']).take(2).collect();
        let id = words[1].split('/').nth(2).filter(|id| id.starts_with("c-"));
        let asked = words.join(" ").replace(id.unwrap_or("ID"), "ID");
        *self.asked.entry(asked.clone()).or_default() += 1;
        let no_network = r#"{"message":"network swarmlet-default not found"}"#;
        let answer = match asked.as_str() {
            "GET /containers/json" => json!([]),
            "GET /images/whoami/json" => json!({"Config": {"Healthcheck": self.health},
                "Os": "linux", "Architecture": go_arch(std::env::consts::ARCH)}),
            "GET /info" => json!({}),
            "GET /networks" => json!([{"Name": "bridge", "Id": self.run}]),
            "GET /networks/swarmlet-default" | "POST /containers/ID/start" if !self.has_network => {
                return http(("404 Not Found", no_network));
            }
            "GET /networks/swarmlet-default" => json!({"Labels": {label::NETWORK: network().id}}),
            "POST /networks/create" => {
                self.has_network = true;
                json!({"Id": "new", "Warning": ""})
            }
            "POST /containers/create" => {
                let body: Value = serde_json::from_str(body).unwrap();
                let id = format!("c-{}", body["Labels"][label::TASK].as_str().unwrap());
                self.created.push(body);
                self.containers.insert(id.clone());
                json!({"Id": id, "Warnings": []})
            }
            "GET /containers/ID/json" if !self.containers.contains(id.unwrap()) => {
                return http(("404 Not Found", r#"{"message":"No such container"}"#));
            }
            "GET /containers/ID/json" => json!({"Id": id, "State": {"Status": "running"},
                "Config": {"Labels": {label::TASK: id.unwrap()[2..]}},
                "HostConfig": {"LogConfig": {"Type": "json-file"}}}),
            "POST /containers/ID/start" => Value::Null,
            "DELETE /containers/ID" => self.containers.remove(id.unwrap()).into(),
            _ => panic!("unexpected request {asked}"),
        };
        http(("200 OK", &answer.to_string()))
    }
}

fn network() -> TaskNetwork {
    TaskNetwork {
        id: NetworkId::from_random(1),
        name: "default".to_owned(),
        subnet: "10.208.0.0/20".parse().unwrap(),
        internal: false,
        mtu: Some(1500),
        address: [10, 208, 0, 9].into(),
    }
}

impl Setup {
    fn new() -> Self {
        let engine = Arc::new(Mutex::new(FakeEngine {
            run: "first",
            has_network: true,
            ..FakeEngine::default()
        }));
        let shared = engine.clone();
        let answer = move |request: &str| shared.lock().unwrap().answer(request);
        let (runtime, _, directory) = fake_engine::runtime(answer);
        runtime.recent.enable();
        Self {
            runtime,
            scope: fake::scope(directory.path()),
            engine,
            _directory: directory,
        }
    }

    async fn start(&self, id: u128) -> Result<Container, RuntimeError> {
        let task = fake::task(id, |task| {
            task.spec.defaults = TaskSpec::COMPOSE_DEFAULTS;
            task.networks = vec![network()];
        });
        self.runtime.prepare(&self.scope, &task).await?;
        self.runtime.start(&self.scope, &task, &[]).await
    }

    fn engine(&self) -> std::sync::MutexGuard<'_, FakeEngine> {
        self.engine.lock().unwrap()
    }
}

#[tokio::test]
async fn a_start_takes_five_requests_and_a_burst_asks_common_questions_once() {
    let setup = Setup::new();
    for started in join_all((1..=8).map(|id| setup.start(id))).await {
        assert!(started.unwrap().is_running());
    }
    // One container shows the engine's settings for logs, and is created again.
    let expected = [
        ("GET /images/whoami/json", 8),
        ("GET /containers/json", 8),
        ("POST /containers/create", 8 + 1),
        ("POST /containers/ID/start", 8),
        ("GET /containers/ID/json", 8 + 2),
        ("DELETE /containers/ID", 1),
        ("GET /networks/swarmlet-default", 1),
        ("GET /networks", 1),
        ("GET /info", 1),
    ];
    let expected = expected.map(|(request, number)| (request.to_owned(), number));
    assert_eq!(setup.engine().asked, expected.into());
}

#[tokio::test]
async fn without_events_each_start_asks_for_the_run_of_the_engine() {
    let setup = Setup::new();
    setup.start(1).await.unwrap();
    setup.runtime.recent.disable();
    for (id, run) in [(2, "second"), (3, "third")] {
        setup.engine().run = run;
        setup.start(id).await.unwrap();
        let body = setup.engine().created.pop().unwrap();
        assert_eq!(body["Labels"][label::ENGINE_RUN], run);
    }
}

#[tokio::test]
async fn a_task_sees_an_image_that_has_just_got_the_name() {
    let setup = Setup::new();
    let mut has_period = Vec::new();
    for (id, health) in [(1, Value::Null), (2, json!({"Test": ["CMD", "true"]}))] {
        setup.engine().health = health;
        setup.start(id).await.unwrap();
        let body = setup.engine().created.pop().unwrap();
        has_period.push(body["Healthcheck"]["StartPeriod"].is_number());
    }
    assert_eq!(has_period, [false, true]);
}

#[tokio::test]
async fn a_pruned_network_is_created_again_for_the_next_attempt() {
    let setup = Setup::new();
    setup.start(1).await.unwrap();
    setup.engine().has_network = false;
    let refused = setup.start(2).await;
    assert!(
        matches!(refused, Err(RuntimeError::Refused(_))),
        "{refused:?}"
    );
    assert!(setup.start(2).await.unwrap().is_running());
    assert_eq!(setup.engine().asked["POST /networks/create"], 1);
}

#[tokio::test]
async fn only_the_event_of_the_own_start_needs_no_inspection() {
    let setup = Setup::new();
    let Container { id, task, .. } = setup.start(1).await.unwrap();
    let read = |action: &str| {
        let event = json!({"Type": "container", "Action": action,
            "Actor": {"ID": id, "Attributes": {label::TASK: task.to_string()}}});
        events::read(&setup.runtime, &serde_json::from_value(event).unwrap())
    };
    assert_eq!(read("die"), Some(RuntimeEvent::Ended(task.clone())));
    assert_eq!(read("start"), None);
    // This is `docker start`.
    assert_eq!(read("start"), Some(RuntimeEvent::Changed(task.clone())));
}
