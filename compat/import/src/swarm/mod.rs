//! Services of Docker Swarm, as a manager's engine describes them.

mod container;
mod files;
mod networks;
mod placement;
mod service;
mod split_volumes;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use swarmlet_core::model::NAMESPACE_LABEL;

use crate::document::Document;
use crate::field::{Field, Input};
use crate::names::StackName;
use crate::yaml::Mapping;
use crate::{Import, ImportError};
use split_volumes::VolumeGroup;

pub use files::{MountedSecret, SwarmSecret};

/// Gets a path of Docker's API, such as `/services`.
pub type ReadEngine<'a> = dyn Fn(&str) -> Result<Value, ImportError> + 'a;

/// Imports the stack or the services with these names; without names, all services that belong to no stack.
///
/// # Errors
/// The engine does not answer, or a name fits nothing.
pub fn swarm(names: &[String], engine: &ReadEngine<'_>) -> Result<Import, ImportError> {
    let all = list(engine, "/services")?;
    let (stack, mut chosen) = choose(names, &all)?;
    chosen.sort_by_key(|service| name_of(service));
    // A fixed name would put unrelated imports into one stack.
    let StackName { name, note } = StackName::new(name_of(chosen[0]), None);
    let mut swarm = Swarm {
        engine,
        stack,
        nodes: list(engine, "/nodes")?,
        tasks: list(engine, "/tasks")?,
        document: Document::new(stack.unwrap_or(&name)),
        secrets: Vec::new(),
        writers: BTreeMap::new(),
        split_groups: Vec::new(),
    };
    swarm.split_groups = VolumeGroup::find_split(&chosen, &swarm);
    for service in &chosen {
        service::add(service, &mut swarm)?;
    }
    let mut import = swarm.document.finish();
    import.notes.extend(note_of_ports(&chosen));
    for group in &swarm.split_groups {
        swarm
            .writers
            .retain(|volume, _| !group.volumes.contains(volume));
        import.notes.push(group.note());
        import.mistakes.extend(group.mistake());
    }
    import.notes.extend(volumes::note_of_copies(&swarm.writers));
    import.notes.extend(note.filter(|_| stack.is_none()));
    import.secrets = swarm.secrets;
    Ok(import)
}

/// What the services of one import share.
struct Swarm<'a> {
    engine: &'a ReadEngine<'a>,
    /// `None` for single services.
    stack: Option<&'a str>,
    nodes: Vec<Value>,
    tasks: Vec<Value>,
    document: Document,
    secrets: Vec<SwarmSecret>,
    /// The hosts on which running tasks write to each local volume.
    writers: BTreeMap<String, BTreeSet<String>>,
    split_groups: Vec<VolumeGroup>,
}

impl Swarm<'_> {
    /// An object such as `/networks/ID`.
    fn inspect(&self, kind: &str, id: &str) -> Result<Input, ImportError> {
        (self.engine)(&format!("/{kind}/{id}")).map(Input::new)
    }

    /// The key of an object in the file: its name without that of the stack.
    fn key(&mut self, section: &'static str, name: &str) -> String {
        let short = self
            .stack
            .and_then(|stack| name.strip_prefix(stack)?.strip_prefix('_'));
        self.document.key(section, name, short.unwrap_or(name))
    }

    fn hostname(&self, node_id: &Value) -> Option<&str> {
        let node = self.nodes.iter().find(|node| node["ID"] == *node_id)?;
        node["Description"]["Hostname"].as_str()
    }

    fn running_tasks(&self, service: &Value) -> impl Iterator<Item = &Value> {
        self.tasks.iter().filter(|task| {
            task["ServiceID"] == service["ID"]
                && task["Status"]["State"] == "running"
                && task["DesiredState"] == "running"
        })
    }
}

fn list(engine: &ReadEngine<'_>, path: &str) -> Result<Vec<Value>, ImportError> {
    serde_json::from_value(engine(path)?)
        .map_err(|_| ImportError::Engine(format!("Docker's response for {path} is not a list")))
}

fn name_of(service: &Value) -> &str {
    service["Spec"]["Name"].as_str().unwrap_or_default()
}

fn stack_of(service: &Value) -> Option<&str> {
    service["Spec"]["Labels"][NAMESPACE_LABEL].as_str()
}

/// The services that `names` mean, with their stack if they all have the same.
fn choose<'a>(
    names: &[String],
    all: &'a [Value],
) -> Result<(Option<&'a str>, Vec<&'a Value>), ImportError> {
    let of_stack = |stack| Vec::from_iter(all.iter().filter(|service| stack_of(service) == stack));
    let missing = |what: String| {
        let known = BTreeSet::from_iter(
            all.iter()
                .map(|service| stack_of(service).unwrap_or(name_of(service))),
        );
        ImportError::NotFound(match Vec::from_iter(known).join(", ").as_str() {
            "" => "Docker Swarm has no services: check that DOCKER_HOST points to the right Docker Engine".to_owned(),
            known => format!("{what}: specify one of {known}"),
        })
    };
    let mut chosen = match names {
        [] => of_stack(None),
        [name] => of_stack(Some(name.as_str())),
        _ => Vec::new(),
    };
    if chosen.is_empty() {
        for name in BTreeSet::from_iter(names) {
            let service = all.iter().find(|service| name_of(service) == name);
            chosen.push(
                service.ok_or_else(|| match of_stack(Some(name.as_str())).len() {
                    0 => missing(format!("Docker Swarm has no stack or service {name}")),
                    _ => ImportError::NotFound(format!(
                        "{name} is a stack: import each stack into a separate file"
                    )),
                })?,
            );
        }
    }
    let first = chosen
        .first()
        .ok_or_else(|| missing("all services of Docker Swarm belong to stacks".to_owned()))?;
    let stack = stack_of(first).filter(|stack| {
        chosen
            .iter()
            .all(|service| stack_of(service) == Some(stack))
    });
    Ok((stack, chosen))
}

fn note_of_ports(services: &[&Value]) -> Option<String> {
    let ports = services
        .iter()
        .filter_map(|service| service["Spec"]["EndpointSpec"]["Ports"].as_array())
        .flatten();
    let ports = BTreeSet::from_iter(ports.filter_map(|port| port["PublishedPort"].as_u64()));
    let ports = Vec::from_iter(ports.iter().map(ToString::to_string)).join(", ");
    (!ports.is_empty()).then(|| {
        format!("Docker Swarm holds these ports until its services are removed: {ports}. On the same hosts, publish \
            different ports in the file")
    })
}

/// Labels without those that `stack deploy` adds.
fn labels(field: &Field<'_>) -> Mapping {
    field
        .pairs()
        .into_iter()
        .filter(|(key, _)| !key.starts_with("com.docker.stack."))
        .collect()
}
