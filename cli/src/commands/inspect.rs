//! `inspect`: any object of the cluster in Docker's form, for scripts that were written for Docker Swarm.

use anyhow::{Result, bail};
use swarmlet_docker_api::View;

use super::Failures;
use crate::args::{InspectArgs, ObjectType, OutputFormat};
use crate::client::Client;
use crate::output::print;

/// An object that a name can mean.
struct Candidate {
    id: String,
    name: String,
    view: View,
}

/// # Errors
/// The cluster cannot be reached, or a name fits no object. The other objects are still printed.
pub(crate) async fn run(args: &InspectArgs, client: &Client) -> Result<()> {
    let candidates = candidates(args.kind, client).await?;
    let (mut found, mut failures) = (Vec::new(), Failures::default());
    for name in &args.names {
        match find(name, &candidates) {
            Ok(candidate) => found.push(candidate.view.clone()),
            Err(error) => failures.note(&error),
        }
    }
    if let OutputFormat::Template(template) = &args.format {
        for View { json, fields } in found {
            print(&template.line(&json, &fields, &serde_json::json!({}))?)?;
        }
    } else {
        let objects = Vec::from_iter(found.into_iter().map(|view| view.json));
        print(&(serde_json::to_string_pretty(&objects)? + "\n"))?;
    }
    failures.result()
}

/// In the order in which Docker tries the types.
async fn candidates(kind: Option<ObjectType>, client: &Client) -> Result<Vec<Candidate>> {
    let (networks, services) = (client.networks(None).await?, client.services().await?);
    let mut all = Vec::new();
    let mut add = |of: ObjectType, id: &str, name: &str, view: View| {
        let (id, name) = (id.to_owned(), name.to_owned());
        if kind.is_none_or(|kind| kind == of) {
            all.push(Candidate { id, name, view });
        }
    };
    for network in &networks {
        let view = View::of_network(network);
        add(
            ObjectType::Network,
            network.id.as_str(),
            &network.spec.name,
            view,
        );
    }
    for service in &services {
        let view = View::of_service(service, &networks)?;
        add(
            ObjectType::Service,
            service.id.as_str(),
            &service.spec.name,
            view,
        );
    }
    for task in client.tasks("", "").await? {
        let view = View::of_task(&task, &services, &networks)?;
        add(
            ObjectType::Task,
            task.id.as_str(),
            &task.container_name(),
            view,
        );
    }
    for node in client.nodes().await? {
        let view = View::of_node(&node);
        add(
            ObjectType::Node,
            node.0.id.as_str(),
            &node.0.description.hostname,
            view,
        );
    }
    Ok(all)
}

fn find<'a>(name: &str, all: &'a [Candidate]) -> Result<&'a Candidate> {
    if let Some(named) = all.iter().find(|one| one.name == name) {
        return Ok(named);
    }
    let by_prefix = all
        .iter()
        .filter(|one| !name.is_empty() && one.id.starts_with(name));
    match Vec::from_iter(by_prefix)[..] {
        [only] => Ok(only),
        [] => bail!(
            "no service, task, node or network is named {name:?}: for a container, run `docker inspect` on its host"
        ),
        _ => bail!("several ids begin with {name}: specify a longer prefix"),
    }
}
