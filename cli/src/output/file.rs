//! Secrets and configs: `ls` and `inspect`.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use serde_json::{Value, json};
use swarmlet_core::model::{FileId, FileKind, FileSpec, Service, StoredFile, Timestamp, Version};

use super::{Row, ago, natural, with_labels};

/// One line of `secret ls` or `config ls`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct FileRow {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    /// Whether a newer version has replaced it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    replaced: bool,
    created: String,
    /// Number of services that use this version.
    services: usize,
    #[serde(skip)]
    labels: BTreeMap<String, String>,
}

impl Row for FileRow {
    const HEADERS: &'static [&'static str] = &["ID", "NAME", "CREATED", "SERVICES"];
    const OPTIONAL: &'static [&'static str] = &["Replaced"];
    const TITLES: &'static [(&'static str, &'static str)] =
        &[("CreatedAt", "CREATED"), ("UpdatedAt", "UPDATED")];

    fn cells(&self) -> Vec<String> {
        let replaced = if self.replaced { " (replaced)" } else { "" };
        vec![
            self.id.get(..12).unwrap_or(&self.id).to_owned(),
            format!("{}{replaced}", self.name),
            self.created.clone(),
            self.services.to_string(),
        ]
    }

    fn id(&self) -> &str {
        &self.id
    }

    fn docker_fields(&self) -> Option<Value> {
        let fields = json!({"ID": self.id, "Name": self.name, "Driver": "", "CreatedAt": self.created, "UpdatedAt": self.created});
        Some(with_labels(fields, &self.labels))
    }
}

/// The rows of `ls`, sorted by name, and the current version first.
pub(crate) fn file_rows(
    files: &[StoredFile],
    services: &[Service],
    now: Timestamp,
) -> Vec<FileRow> {
    let mut files: Vec<&StoredFile> = files.iter().collect();
    files.sort_by(|a, b| natural(&a.spec.name, &b.spec.name).then(b.created_at.cmp(&a.created_at)));
    let row = |file: &StoredFile| FileRow {
        id: file.id.to_string(),
        name: file.spec.name.clone(),
        replaced: file.replaced,
        created: format!("{} ago", ago(now.since(file.created_at))),
        labels: file.spec.labels.clone(),
        services: services.iter().filter(|one| uses(one, file)).count(),
    };
    files.into_iter().map(row).collect()
}

fn uses(service: &Service, file: &StoredFile) -> bool {
    service.spec.files().any(|(.., id)| id == Some(&file.id))
}

/// A secret or a config. A secret comes without its content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct InspectedFile {
    #[serde(rename = "ID")]
    id: FileId,
    version: Version,
    created_at: Timestamp,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    replaced: bool,
    spec: InspectedSpec,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct InspectedSpec {
    #[serde(flatten)]
    spec: FileSpec,
    /// The content of a config, in base64 as in Docker.
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<String>,
}

impl From<StoredFile> for InspectedFile {
    fn from(file: StoredFile) -> Self {
        let is_shown = file.kind == FileKind::Config;
        Self {
            id: file.id,
            version: file.version,
            created_at: file.created_at,
            replaced: file.replaced,
            spec: InspectedSpec {
                data: is_shown.then(|| STANDARD.encode(&file.spec.content.0)),
                spec: file.spec,
            },
        }
    }
}

impl fmt::Display for InspectedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let InspectedSpec { spec, data } = &self.spec;
        writeln!(f, "ID:        {}", self.id)?;
        writeln!(f, "Name:      {}", spec.name)?;
        for (index, (key, value)) in spec.labels.iter().enumerate() {
            let title = if index == 0 { "Labels:" } else { "" };
            f.write_str(&super::line(&format!("{title:<10} {key}={value}")))?;
        }
        writeln!(f, "Created:   {}", self.created_at)?;
        if self.replaced {
            writeln!(f, "Replaced:  by a newer version")?;
        }
        if data.is_some() {
            let text = String::from_utf8_lossy(&spec.content.0);
            writeln!(f, "Data:\n{}", text.trim_end_matches('\n'))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use swarmlet_core::model::{Content, FileReference};

    use super::super::samples::{NOW, service};
    use super::super::{Style, list};
    use super::*;

    fn file(number: u8, kind: FileKind, age: u64) -> StoredFile {
        StoredFile {
            id: FileId::from_random(u128::from(number) << 100),
            kind,
            version: Version(number.into()),
            created_at: Timestamp(NOW.0 - age * 1000),
            replaced: number == 1,
            spec: FileSpec {
                name: "key".to_owned(),
                labels: [("a".to_owned(), "b".to_owned())].into(),
                content: Content(b"level=info\n".to_vec()),
                is_template: false,
            },
        }
    }

    #[test]
    fn versions_are_listed_with_their_services() {
        let (old, new) = (file(1, FileKind::Secret, 600), file(2, FileKind::Secret, 5));
        let mut web = service(1, "web", 1);
        web.spec.task.containers[0].secrets = vec![FileReference {
            id: Some(old.id.clone()),
            ..FileReference::new("key")
        }];
        let rows = file_rows(&[old, new], &[web], NOW);
        let expected = "ID             NAME             CREATED          SERVICES\n\
                        000006tsurao   key              5 seconds ago    0\n\
                        000003ewfdnc   key (replaced)   10 minutes ago   1\n";
        assert_eq!(list(&rows, Style::Table).unwrap(), expected);
    }

    #[test]
    fn only_configs_show_their_data() {
        let shown = |kind| InspectedFile::from(file(2, kind, 5));
        let secret = serde_json::to_value(shown(FileKind::Secret)).unwrap();
        let spec = serde_json::json!({"Name": "key", "Labels": {"a": "b"}});
        assert_eq!(secret["Spec"], spec);
        assert!(!shown(FileKind::Secret).to_string().contains("level"));
        let config = serde_json::to_value(shown(FileKind::Config)).unwrap();
        assert_eq!(config["Spec"]["Data"], "bGV2ZWw9aW5mbwo=");
        assert!(
            shown(FileKind::Config)
                .to_string()
                .ends_with("Data:\nlevel=info\n")
        );
    }
}
