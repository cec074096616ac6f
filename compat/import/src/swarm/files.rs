//! The secrets and configs of a service of Docker Swarm. Configs enter the file; secrets stay external.

use std::collections::BTreeMap;

use base64::prelude::*;
use serde_json::Value;

use super::{Swarm, labels};
use crate::ImportError;
use crate::field::Field;
use crate::yaml::{Mapping, Node};

const DEFAULT_MODE: i64 = 0o444;

/// A secret that the cluster needs. Docker's API does not return its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SwarmSecret {
    /// The identifier in Docker Swarm.
    pub id: String,
    /// The name in both systems.
    pub name: String,
    /// Without the label of the stack: a deployment would remove a secret of its stack that the file does not define.
    pub labels: BTreeMap<String, String>,
    /// Whether the value is a template, of which containers have only the result.
    pub is_template: bool,
    /// The running containers that have the value.
    pub mounts: Vec<MountedSecret>,
}

/// A secret in a running container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountedSecret {
    /// The host name of the container's node.
    pub host: String,
    /// The identifier of the container.
    pub container: String,
    /// The absolute path in the container.
    pub path: String,
}

pub(super) fn write(
    service: &Value,
    container: &Field<'_>,
    swarm: &mut Swarm<'_>,
    out: &mut Mapping,
) -> Result<(), ImportError> {
    for (section, kind, directory) in [
        ("secrets", "Secret", "/run/secrets/"),
        ("configs", "Config", "/"),
    ] {
        for reference in container.get(section).items() {
            let Some(target) = reference.get("File/Name").text() else {
                continue;
            };
            let [id, name] = ["ID", "Name"].map(|part| {
                reference
                    .get(&format!("{kind}{part}"))
                    .text()
                    .unwrap_or_default()
            });
            let (key, input) = (swarm.key(section, name), swarm.inspect(section, id)?);
            let spec = input.root().get("Spec");
            let definition = if section == "secrets" {
                let path = if target.starts_with('/') {
                    target.to_owned()
                } else {
                    format!("{directory}{target}")
                };
                note_secret(service, id, &spec, &path, swarm);
                secret(&spec, name, &key)
            } else {
                config(&spec, name, &key)
            };
            swarm.document.define(section, &key, definition);
            let is_default = target.strip_prefix(directory).unwrap_or(target) == key;
            out.push(
                section,
                mounted(
                    &reference.get("File"),
                    &key,
                    (!is_default).then_some(target),
                ),
            );
        }
    }
    Ok(())
}

fn mounted(file: &Field<'_>, key: &str, target: Option<&str>) -> Node {
    let short = Mapping::from_iter([("source", key)]);
    let mut long = short.clone();
    long.set("target", target);
    for owner in ["uid", "gid"] {
        long.set(owner, file.get(owner).text().filter(|id| *id != "0"));
    }
    let mode = file
        .get("Mode")
        .number()
        .filter(|mode| *mode != DEFAULT_MODE);
    long.set(
        "mode",
        mode.map(|mode| Node::Source(format!("0{mode:03o}"))),
    );
    if long == short {
        key.into()
    } else {
        long.into()
    }
}

fn external(name: &str, key: &str, out: &mut Mapping) {
    out.set("external", true);
    out.set("name", (name != key).then_some(name));
}

fn secret(spec: &Field<'_>, name: &str, key: &str) -> Mapping {
    let mut out = Mapping::default();
    if let Some(driver) = spec.get("Driver/Name").text() {
        out.warn(format!("the driver {driver} is not imported: the secret keeps the value that you create or copy"));
    }
    external(name, key, &mut out);
    out
}

fn note_secret(service: &Value, id: &str, spec: &Field<'_>, path: &str, swarm: &mut Swarm<'_>) {
    let mount = |task: &Value| {
        // A task of an earlier version may lack the secret.
        task["Spec"]["ContainerSpec"]["Secrets"]
            .as_array()?
            .iter()
            .find(|secret| secret["SecretID"] == id)?;
        Some(MountedSecret {
            host: swarm.hostname(&task["NodeID"])?.to_owned(),
            container: task["Status"]["ContainerStatus"]["ContainerID"]
                .as_str()?
                .to_owned(),
            path: path.to_owned(),
        })
    };
    let mounts = Vec::from_iter(swarm.running_tasks(service).filter_map(mount));
    if let Some(known) = swarm.secrets.iter_mut().find(|secret| secret.id == id) {
        return known.mounts.extend(mounts);
    }
    let labels = spec
        .get("Labels")
        .pairs()
        .into_iter()
        .filter(|(key, _)| !key.starts_with("com.docker.stack."));
    swarm.secrets.push(SwarmSecret {
        id: id.to_owned(),
        name: spec.get("Name").text().unwrap_or_default().to_owned(),
        labels: labels.map(|(key, value)| (key.to_owned(), value)).collect(),
        is_template: spec.get("Templating").exists(),
        mounts,
    });
}

fn config(spec: &Field<'_>, name: &str, key: &str) -> Mapping {
    let mut out = Mapping::default();
    let bytes = BASE64_STANDARD
        .decode(spec.get("Data").text().unwrap_or_default())
        .ok();
    let Some(content) = bytes.and_then(|bytes| String::from_utf8(bytes).ok()) else {
        out.warn(format!(
            "the content is not text: copy it with `docker config inspect -f '{{{{printf \"%s\" .Spec.Data}}}}' {name} \
             | head -c -1 | swarmlet config create {name} -`"
        ));
        external(name, key, &mut out);
        return out;
    };
    spec.ignore_keys("Name");
    out.set("labels", labels(&spec.get("Labels")));
    out.set("template_driver", spec.get("Templating/Name").text());
    out.warn_all(spec.take_unused());
    out.set("content", content);
    out
}
