use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::super::fake_engine::{self, http};
use super::*;
use crate::worker::fake;

const CONTENTS: [&str; 3] = ["<base>", "<one>", "<two>"];

type Edit = fn(&mut (String, Value));

/// What the fake engine has, and how it answers.
#[derive(Default)]
struct Engine {
    is_containerd: bool,
    /// By their names; an identifier finds them, too.
    images: BTreeMap<String, Value>,
    /// The tag and the image that a load creates.
    next: (String, Value),
    /// The output of the next loads. Later ones have none.
    outputs: Vec<&'static str>,
    /// The layers in each load.
    loads: Vec<String>,
}

impl Engine {
    fn answer(&mut self, request: &str) -> Option<String> {
        let path = request.split([' ', '?']).nth(1).unwrap();
        let Some((_, name)) = path.split_once("/images/") else {
            let kind = ["driver-type", "io.containerd.snapshotter.v1"];
            let status = Vec::from_iter(self.is_containerd.then_some(kind));
            return Some(json!({"DriverStatus": status}).to_string());
        };
        if name == "load" {
            assert_eq!(request.contains("oci-layout"), self.is_containerd);
            assert!(!request.contains("null"), "a layer has no size");
            let sent = CONTENTS.into_iter().filter(|it| request.contains(it));
            self.loads.push(sent.collect());
            self.images.insert(self.next.0.clone(), self.next.1.clone());
            return Some(self.outputs.pop().unwrap_or_default().to_owned());
        }
        if name == "json" {
            let ids = self.images.values().map(|it| it["Id"].as_str().unwrap());
            return Some(fake_engine::image_list(ids));
        }
        if request.starts_with("DELETE") {
            return self.images.remove(name).map(|_| "[]".to_owned());
        }
        let name = name.trim_end_matches("/json");
        let by_id = self.images.values().find(|it| it["Id"] == name);
        let mut found = self.images.get(name).or(by_id)?.clone();
        if !request.contains("/json?manifests=true ") {
            found["Manifests"] = Value::Null;
        }
        Some(found.to_string())
    }
}

struct Node {
    engine: Arc<Mutex<Engine>>,
    runtime: DockerRuntime,
    scope: Scope,
    directory: TempDir,
}

impl Node {
    fn new(is_containerd: bool) -> Self {
        let engine = Arc::new(Mutex::new(Engine {
            is_containerd,
            ..Engine::default()
        }));
        let shared = engine.clone();
        let (runtime, _, directory) =
            fake_engine::runtime(
                move |request| match shared.lock().unwrap().answer(request) {
                    Some(body) => http(("200 OK", &body)),
                    None => http(("404 Not Found", r#"{"message":"No such image"}"#)),
                },
            );
        let scope = fake::scope(directory.path());
        Self {
            engine,
            runtime,
            scope,
            directory,
        }
    }

    /// Stores an image with this layer on top of the base, which the next load creates.
    fn store(&self, top: &str) -> ContainerSpec {
        let insert = |content: &str| self.scope.blobs.insert(content.as_bytes());
        let variant = ImageVariant {
            platform: host_platform(),
            config: insert(&top.to_uppercase()),
            layers: vec![insert("<base>"), insert(top)],
        };
        let layers: Vec<_> = variant.layers.iter().map(Digest::to_string).collect();
        let image = json!({"Id": variant.config.to_string(), "RootFS": {"Type": "layers", "Layers": layers}});
        let variants = vec![variant];
        let content = ImageContent { variants };
        let mut container = fake::task(1, |_| {}).spec.containers.remove(0);
        container.image = format!("host:5000/team/shop:latest@{}", content.id());
        self.engine.lock().unwrap().next = (tag(&container.image, &content), image);
        container.stored_image = Some(content);
        container
    }

    async fn have(&self, container: &ContainerSpec) -> Result<(), RuntimeError> {
        self.runtime.have_image(&self.scope, container).await
    }

    /// Lets a user create the image of the next load.
    fn build_by_hand(&self) {
        let mut engine = self.engine.lock().unwrap();
        let image = engine.next.1.clone();
        engine.images.insert("mine:1".to_owned(), image);
    }

    fn loads(&self) -> Vec<String> {
        self.engine.lock().unwrap().loads.clone()
    }
}

#[tokio::test]
async fn an_engine_gets_only_the_layers_that_it_lacks() {
    for is_containerd in [false, true] {
        let node = Node::new(is_containerd);
        let one = node.store("<one>");
        node.have(&one).await.unwrap();
        let two = node.store("<two>");
        for container in [&two, &one, &two] {
            node.have(container).await.unwrap();
        }
        assert_eq!(node.loads(), ["<base><one>", "<two>"]);
        assert_eq!(record::read(&node.scope).await.len(), 2);
        let name = node.runtime.image_name(&two).await.unwrap();
        assert!(name.starts_with("swarmlet.local/shop:"), "{name}");

        // `docker system prune -af`
        node.engine.lock().unwrap().images.clear();
        let name = node.runtime.image_name(&two).await;
        assert!(matches!(name, Err(RuntimeError::Unprepared(_))));
        node.have(&two).await.unwrap();
        assert_eq!(node.loads()[2..], ["<base><two>"]);
    }
}

#[tokio::test]
async fn only_the_classic_store_shares_layers_with_other_images() {
    for (is_containerd, sent) in [(false, "<two>"), (true, "<base><two>")] {
        let node = Node::new(is_containerd);
        node.store("<one>");
        node.build_by_hand();
        node.have(&node.store("<two>")).await.unwrap();
        assert_eq!(node.loads(), [sent]);
    }
}

#[tokio::test]
async fn the_same_image_of_a_user_is_used_as_it_is() {
    let node = Node::new(false);
    let one = node.store("<one>");
    node.build_by_hand();
    node.have(&one).await.unwrap();
    let name = node.runtime.image_name(&one).await.unwrap();
    assert!(name.starts_with("sha256:") && one.image.ends_with(&name));
    assert!(node.loads().is_empty() && record::read(&node.scope).await.is_empty());
}

#[tokio::test]
async fn a_load_that_fails_without_some_layers_is_repeated_with_all() {
    let node = Node::new(false);
    node.have(&node.store("<one>")).await.unwrap();
    node.engine.lock().unwrap().outputs = vec![r#"{"errorDetail":{"message":"no such file"}}"#];
    node.have(&node.store("<two>")).await.unwrap();
    assert_eq!(node.loads()[1..], ["<two>", "<base><two>"]);
}

#[tokio::test]
async fn an_image_that_lacks_a_blob_is_loaded_again_although_its_layers_are_listed() {
    let node = Node::new(true);
    let one = node.store("<one>");
    node.have(&one).await.unwrap();
    let size = json!({"Total": 1, "Content": 1});
    let incomplete =
        json!({"ID": "", "Descriptor": {}, "Available": false, "Size": size, "Kind": "image"});
    for image in node.engine.lock().unwrap().images.values_mut() {
        image["Manifests"] = json!([incomplete]);
    }
    node.have(&one).await.unwrap();
    assert_eq!(node.loads(), ["<base><one>", "<base><one>"]);
}

#[tokio::test]
async fn a_load_that_only_reports_success_leaves_nothing() {
    let unpack = "{\"stream\":\"Loaded image: x\\n\"}\n{\"stream\":\"Error unpacking image x: no space\\n\"}\n";
    let cases: [(&str, Edit, &str); 4] = [
        (unpack, |_| {}, "Error unpacking image x: no space"),
        (
            "",
            |it| it.1["Id"] = json!("sha256:1"),
            "has a different image",
        ),
        (
            "",
            |it| it.1["RootFS"] = Value::Null,
            "has a different image",
        ),
        ("", |it| it.0.clear(), "the image is still missing"),
    ];
    for (output, edit, expected) in cases {
        let node = Node::new(true);
        let one = node.store("<one>");
        let tag = {
            let mut engine = node.engine.lock().unwrap();
            let tag = engine.next.0.clone();
            engine.outputs = vec![output];
            edit(&mut engine.next);
            tag
        };
        let Err(RuntimeError::Rejected(text)) = node.have(&one).await else {
            panic!("not rejected: {expected}");
        };
        assert!(
            text.contains(&one.image) && text.ends_with(expected),
            "{text}"
        );
        assert!(!node.engine.lock().unwrap().images.contains_key(&tag));
        assert!(record::read(&node.scope).await.is_empty());
    }
}

#[tokio::test]
async fn a_blob_that_the_disk_damages_is_fetched_again() {
    let node = Node::new(false);
    let one = node.store("<one>");
    let layer = node.scope.blobs.insert(b"<one>");
    node.scope.blobs.get(&layer).await.unwrap();
    let file = node.directory.path().join("blobs").join(layer.hex());
    std::fs::write(file, [0; 100]).unwrap();
    let first = node.have(&one).await.unwrap_err();
    assert!(matches!(&first, RuntimeError::Refused(_)), "{first:?}");
    let second = node.have(&one).await.unwrap_err();
    assert!(matches!(&second, RuntimeError::Unfinished(text) if text.contains(&layer.short())));
    assert!(node.loads().is_empty());
}

#[tokio::test]
async fn an_image_for_another_platform_is_rejected() {
    let node = Node::new(false);
    let mut one = node.store("<one>");
    "s390x".clone_into(&mut one.stored_image.as_mut().unwrap().variants[0].platform.arch);
    let error = node.have(&one).await.unwrap_err();
    assert!(matches!(&error, RuntimeError::Rejected(text) if text.contains("linux/s390x")));
}
