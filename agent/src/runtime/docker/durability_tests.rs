use std::sync::{Mutex, MutexGuard};

use serde_json::json;
use tempfile::TempDir;

use super::super::fake_engine::{self, Reply, http};
use super::super::image::host_platform;
use super::*;
use crate::worker::fake;

const ONE: &str = "app@sha256:1111111111111111111111111111111111111111111111111111111111111111";
const TWO: &str = "app@sha256:2222222222222222222222222222222222222222222222222222222222222222";

/// An engine whose images all consist of one shared layer.
#[derive(Default)]
struct Engine {
    run: u32,
    images: BTreeSet<String>,
    layer: Option<Layer>,
    /// Whether an inspection notices a damaged layer, as in Docker 20.10.
    reports_damage: bool,
    /// Where the next pull stops for ever.
    stalls: Option<Stall>,
    pulls: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Layer {
    InMemory,
    OnDisk,
    Damaged,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stall {
    AfterLayer,
    AfterImage,
}

impl Engine {
    fn answer(&mut self, request: &str) -> Reply {
        let target = request.split(' ').nth(1).unwrap();
        let target = target.replace("%40", "@").replace("%3A", ":");
        let path = target.split('?').next().unwrap();
        let name = [ONE, TWO, "mine"].into_iter();
        let name = name.filter(|name| target.contains(name)).collect();
        let body = match path {
            "/networks" => json!([{"Name": "bridge", "Id": self.run.to_string()}]),
            "/images/json" | "/containers/json" => json!([]),
            // The runtime asks for the directories that it then syncs.
            "/info" => {
                self.replace(Layer::InMemory, Layer::OnDisk);
                json!({"DockerRootDir": "/nonexistent"})
            }
            "/images/create" => return self.pull(name),
            _ if !self.images.contains(&name) => {
                return http(("404 Not Found", r#"{"message":"No such image"}"#)).into();
            }
            _ if request.starts_with("DELETE") => {
                self.images.remove(&name);
                self.layer = self.layer.filter(|_| !self.images.is_empty());
                json!([])
            }
            _ if self.reports_damage && self.layer == Some(Layer::Damaged) => {
                let error = r#"{"message":"readlink /var/lib/docker/overlay2: invalid argument"}"#;
                return http(("500 Error", error)).into();
            }
            _ => {
                let digests = Vec::from_iter(name.contains('@').then_some(&name));
                json!({"Id": name, "RepoDigests": digests, "Os": "linux", "Architecture": host_platform().go_arch()})
            }
        };
        http(("200 OK", &body.to_string())).into()
    }

    fn pull(&mut self, name: String) -> Reply {
        self.pulls += 1;
        self.layer.get_or_insert(Layer::InMemory);
        let stall = self.stalls.take();
        if stall != Some(Stall::AfterLayer) {
            self.images.insert(name);
        }
        stall.map_or_else(|| http(("200 OK", "{}")).into(), |_| Reply::NEVER)
    }

    fn replace(&mut self, old: Layer, new: Layer) {
        if self.layer == Some(old) {
            self.layer = Some(new);
        }
    }
}

struct Node {
    engine: Arc<Mutex<Engine>>,
    runtime: DockerRuntime,
    directory: TempDir,
}

impl Node {
    fn new() -> Self {
        let engine = Arc::<Mutex<Engine>>::default();
        let shared = engine.clone();
        let (runtime, _, directory) =
            fake_engine::runtime(move |request| shared.lock().unwrap().answer(request));
        Self {
            engine,
            runtime,
            directory,
        }
    }

    fn engine(&self) -> MutexGuard<'_, Engine> {
        self.engine.lock().unwrap()
    }

    async fn have(&self, image: &str) -> Result<(), RuntimeError> {
        let mut container = fake::task(1, |_| {}).spec.containers.remove(0);
        image.clone_into(&mut container.image);
        let scope = fake::scope(self.directory.path());
        self.runtime.have_image(&scope, &container).await
    }

    async fn begin_pull(&self, image: &str, stall: Stall) {
        self.engine().stalls = Some(stall);
        let stalled = async {
            while self.engine().stalls.is_some() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::select! {
            ended = self.have(image) => panic!("{ended:?}"),
            () = stalled => {}
        }
    }

    fn restart_daemon(&mut self) {
        self.runtime = DockerRuntime::new(Some(&self.runtime.host)).unwrap();
    }

    fn cut_power(&mut self) {
        self.engine().replace(Layer::InMemory, Layer::Damaged);
        self.engine().run += 1;
        self.restart_daemon();
    }

    /// Gets an image, which must then be whole. Returns the number of pulls that this took.
    async fn check(&self, image: &str) -> usize {
        let before = self.engine().pulls;
        self.have(image).await.unwrap();
        let engine = self.engine();
        assert!(engine.images.contains(image));
        assert_eq!(engine.layer, Some(Layer::OnDisk));
        engine.pulls - before
    }
}

#[tokio::test]
async fn an_image_that_a_task_has_got_survives_a_cut() {
    let mut node = Node::new();
    assert_eq!(node.check(ONE).await, 1);
    node.cut_power();
    assert_eq!(node.check(ONE).await, 0);
    assert_eq!(node.check(TWO).await, 1);
}

#[tokio::test]
async fn an_image_from_elsewhere_is_synced_too() {
    let node = Node::new();
    node.engine().pull("mine".to_owned());
    assert_eq!(node.check("mine").await, 0);
}

#[tokio::test]
async fn a_cut_during_a_pull_damages_neither_that_image_nor_the_next_version() {
    for reports_damage in [false, true] {
        for (stall, pulls) in [(Stall::AfterImage, 1), (Stall::AfterLayer, 2)] {
            for next in [ONE, TWO] {
                let mut node = Node::new();
                node.engine().reports_damage = reports_damage;
                node.begin_pull(ONE, stall).await;
                node.cut_power();
                assert_eq!(node.check(next).await, pulls, "{stall:?}, then {next}");
            }
        }
    }
}

#[tokio::test]
async fn a_second_cut_during_the_repair_is_repaired_too() {
    for stall in [Stall::AfterImage, Stall::AfterLayer] {
        let mut node = Node::new();
        for stall in [Stall::AfterLayer, stall] {
            node.begin_pull(ONE, stall).await;
            node.cut_power();
        }
        node.check(ONE).await;
        assert_eq!(node.check(TWO).await, 1, "the doubt has ended");
    }
}

#[tokio::test]
async fn a_crash_of_the_daemon_alone_removes_no_image() {
    let mut node = Node::new();
    node.begin_pull(ONE, Stall::AfterLayer).await;
    node.restart_daemon();
    assert_eq!(node.check(TWO).await, 1);
    assert_eq!(node.check(ONE).await, 1);
}

#[tokio::test]
async fn an_image_that_a_user_has_built_since_a_cancelled_pull_stays() {
    let mut node = Node::new();
    node.begin_pull("mine", Stall::AfterLayer).await;
    node.engine().images.insert("mine".to_owned());
    node.engine().layer = Some(Layer::OnDisk);
    node.cut_power();
    assert_eq!(node.check("mine").await, 0);
}

/// Version 0.5.0 has left no marks.
#[tokio::test]
async fn an_unreadable_image_is_pulled_again_unless_it_may_be_the_only_copy() {
    for image in [ONE, "mine"] {
        let mut node = Node::new();
        node.engine().reports_damage = true;
        node.engine().pull(image.to_owned());
        node.cut_power();
        if image == ONE {
            assert_eq!(node.check(image).await, 1);
        } else {
            let error = node.have(image).await.unwrap_err();
            assert!(matches!(error, RuntimeError::Rejected(_)), "{error:?}");
            assert!(node.engine().images.contains(image));
        }
    }
}

#[test]
fn other_images_are_fetched_twice_only_for_a_week() {
    let marks = Marks {
        interrupted: [(ONE.to_owned(), 0)].into(),
        ..Marks::default()
    };
    let later = Timestamp(0).after(ORPHANS_MATTER);
    assert!(marks.may_adopt_orphans(TWO, Timestamp(1)));
    assert!(!marks.may_adopt_orphans(TWO, later));
    assert!(marks.may_adopt_orphans(ONE, later));
}

#[test]
fn only_errors_about_layers_are_damage() {
    for (text, expected) in [
        ("readlink /d/overlay2/l: invalid argument", true),
        (
            "error creating overlay mount to /d/overlay2/1-init/merged: no such file or directory",
            true,
        ),
        (
            "error creating overlay mount to /d/overlay2/1/merged: no space left on device",
            false,
        ),
        (
            "error mounting /srv to /d/overlay2/1/merged/srv: no such file or directory",
            false,
        ),
    ] {
        let error = RuntimeError::Refused(text.to_owned());
        assert_eq!(is_damage(&error), expected, "{text}");
    }
}
