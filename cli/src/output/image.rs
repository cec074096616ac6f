//! The images that the cluster stores: `image ls`.

use serde::Serialize;
use serde_json::{Value, json};
use swarmlet_core::model::{StoredImage, Timestamp};
use swarmlet_proto::v1;

use super::{Row, ago, bytes};

/// One version of an image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ImageRow {
    name: String,
    #[serde(rename = "ID")]
    id: String,
    reference: String,
    /// Whether the name means this version.
    current: bool,
    platforms: Vec<String>,
    pushed: String,
    bytes: u64,
    copies: u32,
    wanted_copies: u32,
    services: Vec<String>,
    needed: bool,
}

impl ImageRow {
    pub(crate) fn new(image: &StoredImage, listed: v1::ListedImage, now: Timestamp) -> Self {
        let platforms = image.content.platforms();
        Self {
            name: image.name.clone(),
            id: image.content.id().short(),
            reference: image.reference(),
            current: image.replaced_at.is_none(),
            platforms: platforms.iter().map(ToString::to_string).collect(),
            pushed: ago(now.since(image.pushed_at)) + " ago",
            bytes: listed.bytes,
            copies: listed.copies,
            wanted_copies: listed.wanted_copies,
            services: listed.services,
            needed: listed.is_needed,
        }
    }
}

impl Row for ImageRow {
    const HEADERS: &'static [&'static str] = &[
        "NAME",
        "ID",
        "PLATFORMS",
        "PUSHED",
        "SIZE",
        "COPIES",
        "USED BY",
    ];
    const TITLES: &'static [(&'static str, &'static str)] =
        &[("ID", "IMAGE ID"), ("CreatedSince", "CREATED")];

    fn cells(&self) -> Vec<String> {
        let earlier = if self.current { "" } else { " (earlier)" };
        let users = match self.services.is_empty() && self.needed {
            true => "(history)".to_owned(),
            false => self.services.join(", "),
        };
        vec![
            format!("{}{earlier}", self.name),
            self.id.clone(),
            self.platforms.join(", "),
            self.pushed.clone(),
            bytes(self.bytes),
            format!("{}/{}", self.copies, self.wanted_copies),
            users,
        ]
    }

    fn id(&self) -> &str {
        &self.id
    }

    fn docker_fields(&self) -> Option<Value> {
        let (repository, tag) = self
            .name
            .rsplit_once(':')
            .filter(|(_, tag)| !tag.contains('/'))
            .unwrap_or((&self.name, "latest"));
        Some(
            json!({"ID": self.id, "Repository": repository, "Tag": tag, "CreatedSince": self.pushed, "Size": bytes(self.bytes)}),
        )
    }
}
