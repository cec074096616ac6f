use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use serde_json::json;
use tempfile::TempDir;

use super::super::fake_engine::{self, http};
use super::*;
use crate::worker::fake;

/// An engine with tags of the form `ID:TAG`.
#[derive(Default)]
struct Engine {
    /// The tags by the identifier of their image.
    images: BTreeMap<String, Vec<String>>,
    /// The image of each container.
    containers: Vec<&'static str>,
    /// Whether a pull fails, while a user builds the image.
    refuses: bool,
}

impl Engine {
    fn tag(&mut self, id: &str, tag: &str) {
        let tags = self.images.entry(id.to_owned()).or_default();
        tags.push(tag.to_owned());
    }

    fn answer(&mut self, request: &str) -> Option<String> {
        let path = request.split([' ', '?']).nth(1).unwrap();
        if path.ends_with("/containers/json") {
            let all = self.containers.iter().map(|id| json!({"ImageID": id}));
            return Some(json!(all.collect::<Vec<_>>()).to_string());
        }
        let Some((_, name)) = path.split_once("/images/") else {
            return Some(json!({"ServerVersion": "1", "NCPU": 1, "MemTotal": 1}).to_string());
        };
        if name == "json" {
            let ids = self.images.keys().map(String::as_str);
            return Some(fake_engine::image_list(ids));
        }
        if name == "create" {
            let tag = request.split_once("fromImage=").unwrap().1;
            let tag = tag.split(['&', ' ']).next().unwrap().replace("%3A", ":");
            self.tag(tag.split(':').next().unwrap(), &tag);
            return (!self.refuses).then(String::new);
        }
        let name = name.trim_end_matches("/json");
        let mut all = self.images.iter_mut();
        let (id, tags) = all.find(|(id, tags)| *id == name || tags.iter().any(|it| it == name))?;
        if request.starts_with("GET") {
            return Some(json!({"Id": id, "RepoTags": tags}).to_string());
        }
        tags.retain(|tag| tag != name);
        self.images.retain(|_, tags| !tags.is_empty());
        Some("[]".to_owned())
    }
}

struct Node {
    engine: Arc<Mutex<Engine>>,
    runtime: DockerRuntime,
    scope: Scope,
    _directory: TempDir,
}

impl Node {
    fn new() -> Self {
        let engine = Arc::<Mutex<Engine>>::default();
        let shared = engine.clone();
        let (mut runtime, _, directory) =
            fake_engine::runtime(
                move |request| match shared.lock().unwrap().answer(request) {
                    Some(body) => http(("200 OK", &body)),
                    None => http(("404 Not Found", r#"{"message":"No such image"}"#)),
                },
            );
        runtime.docker_config = None;
        Self {
            engine,
            runtime,
            scope: fake::scope(directory.path()),
            _directory: directory,
        }
    }

    fn engine<T>(&self, act: impl FnOnce(&mut Engine) -> T) -> T {
        act(&mut self.engine.lock().unwrap())
    }

    async fn have(&self, images: &str) {
        for image in images.split(' ') {
            let mut container = fake::task(1, |_| {}).spec.containers.remove(0);
            image.clone_into(&mut container.image);
            let got = self.runtime.have_image(&self.scope, &container).await;
            got.unwrap();
        }
    }

    async fn unused(&self) -> Vec<String> {
        let unused = self.runtime.find_unused(&self.scope).await.unwrap();
        unused.into_iter().map(|item| item.id).collect()
    }

    /// Asks for the removal of every image, and returns the tags that stay.
    async fn discard_all(&self) -> String {
        for id in self.engine(|it| Vec::from_iter(it.images.keys().cloned())) {
            self.runtime.discard_unused(&self.scope, &id).await.unwrap();
        }
        self.engine(|it| Vec::from_iter(it.images.values().flatten().cloned()).join(" "))
    }
}

#[tokio::test]
async fn only_what_the_node_has_pulled_is_removed() {
    let node = Node::new();
    node.engine(|it| it.tag("before", "before:1"));
    node.have("before:1 before:2 pulled:1 pulled:2").await;
    node.engine(|it| it.refuses = true);
    node.have("built:1").await;
    assert_eq!(node.unused().await, ["pulled"]);
    assert_eq!(node.discard_all().await, "before:1 before:2 built:1");
    assert!(record::read(&node.scope).await.is_empty());
}

#[tokio::test]
async fn users_and_containers_keep_an_image_until_the_last_moment() {
    let node = Node::new();
    node.have("early:1 late:1 running:1 running:2 started:1")
        .await;
    node.engine(|it| it.tag("early", "mine:1"));
    // A task that asks for the user's tag does not make it the node's.
    node.have("mine:1").await;
    node.engine(|it| it.containers.push("running"));
    assert_eq!(node.unused().await, ["late", "started"]);
    node.engine(|it| it.tag("late", "late:mine"));
    node.engine(|it| it.containers.push("started"));
    let users = "early:1 mine:1 late:1 late:mine";
    let all = format!("{users} running:1 running:2 started:1");
    assert_eq!(node.discard_all().await, all);
    node.engine(|it| it.containers.clear());
    assert_eq!(node.discard_all().await, users);
}

#[tokio::test]
async fn an_image_that_a_user_removes_and_pulls_again_is_the_users() {
    let node = Node::new();
    node.have("web:1").await;
    node.engine(|it| it.images.clear());
    assert!(node.unused().await.is_empty());
    node.engine(|it| it.tag("web", "web:1"));
    node.have("web:1").await;
    assert_eq!(node.discard_all().await, "web:1");
}

#[tokio::test]
async fn a_damaged_record_removes_nothing_and_starts_again() {
    let node = Node::new();
    node.have("old:1").await;
    let path = node.scope.dir.join("images");
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[0] ^= 1;
    std::fs::write(path, bytes).unwrap();
    node.have("new:1").await;
    assert_eq!(node.discard_all().await, "old:1");
}

#[tokio::test]
async fn an_image_is_removed_although_the_node_has_missed_the_end_of_its_load() {
    let node = Node::new();
    node.engine(|it| it.tag("before", "before:1"));
    let before = node.runtime.images_before().await;
    for id in ["before", "loaded"] {
        let new = Brought::new(&format!("{id}:1"), "shop:1");
        note_loading(&node.scope, &before, &[id.to_owned()], new).await;
    }
    assert!(node.unused().await.is_empty());
    node.engine(|it| it.tag("loaded", "loaded:1"));
    assert_eq!(node.unused().await, ["loaded"]);
    assert_eq!(node.discard_all().await, "before:1");
}

#[tokio::test]
async fn a_further_name_of_a_load_is_not_taken_for_a_users() {
    let node = Node::new();
    let begin = async |before: &Before, name: &str| {
        let new = Brought::new(name, "shop:1");
        note_loading(&node.scope, before, &["shop".to_owned()], new).await;
    };
    // Three loads at once, of which one fails. A fourth one finds the image in the engine.
    let empty = node.runtime.images_before().await;
    for name in ["a:1", "b:1", "failed:1"] {
        begin(&empty, name).await;
    }
    note_not_loaded(&node.scope, "failed:1").await;
    node.engine(|it| ["a:1", "b:1"].map(|name| it.tag("shop", name)));
    begin(&node.runtime.images_before().await, "c:1").await;
    node.engine(|it| it.tag("shop", "c:1"));
    assert_eq!(node.unused().await, ["shop"]);
    assert_eq!(node.discard_all().await, "");
}

#[tokio::test]
async fn a_further_name_of_a_pull_is_not_taken_for_a_users() {
    let node = Node::new();
    node.have("web:1").await;
    let pull = async || {
        let (before, new) = (
            node.runtime.images_before().await,
            Brought::new("web:2", "web:2"),
        );
        node.engine(|it| it.tag("web", "web:2"));
        assert!(node.unused().await.is_empty());
        node.runtime.note_brought(&node.scope, before, new).await;
        Ok(())
    };
    node.runtime.pulls.share("web:2", None, pull).await.unwrap();
    assert_eq!(node.discard_all().await, "");
}
