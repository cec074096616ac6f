//! Task definitions and services of Amazon ECS.
//!
//! A task definition becomes one service with sidecars and steps. `roles` decides which container is which.

mod access;
mod container;
mod limits;
mod ports;
mod resources;
mod roles;
mod service;
mod task;
mod volumes;

use std::collections::BTreeSet;

use crate::document::{Document, as_key};
use crate::field::{Field, Input};
use crate::names::{StackName, short_hash};
use crate::{Import, ImportError};
use access::Access;
pub use limits::{MAX_ECS_FILE_BYTES, MAX_ECS_TOTAL_BYTES};

/// Imports JSON files, each with its name and content. `host_role` is the name of the IAM role of the cluster's hosts.
///
/// # Errors
/// A file is no task definition and no list of services, a service lacks its task definition, or the input is too large.
pub fn ecs(files: &[(String, Vec<u8>)], host_role: &str) -> Result<Import, ImportError> {
    limits::check_bytes(files)?;
    let inputs = files
        .iter()
        .map(|(name, bytes)| Ok((name.as_str(), parse(name, bytes)?)));
    let inputs = inputs.collect::<Result<Vec<_>, ImportError>>()?;
    let (mut definitions, mut services) = (Vec::new(), Vec::new());
    for (file, input) in &inputs {
        limits::check_json(file, "the file", input.root().peek(), 0)?;
        sort(file, &input.root(), &mut definitions, &mut services)?;
        limits::check_service_count(file, definitions.len().max(services.len()))?;
    }
    let pairs = pair(&definitions, &services)?;
    limits::check_workloads(&pairs)?;
    // A fixed name would put unrelated imports into one stack.
    let StackName { name, note } = match pairs.first() {
        Some(first) => StackName::new(&first.name, first.definition.get("family").text()),
        None => StackName::new("imported", None),
    };
    let mut stack = Stack {
        document: Document::new(&name),
        access: Access::new(inputs.iter().map(|(_, input)| input.root())),
        published: BTreeSet::new(),
        has_several_tasks: pairs.len() > 1,
    };
    for pair in &pairs {
        // Services may share a definition, and each of them needs its warnings.
        pair.definition
            .forget_reads_of(|| task::add(pair, &mut stack));
    }
    for pair in &pairs {
        pair.definition.ignore();
        pair.tags.ignore();
    }
    for (_, input) in &inputs {
        stack.document.root.warn_all(input.root().take_unused());
    }
    let mut import = stack.document.finish();
    import.notes = stack.access.notes(host_role);
    import.notes.extend(note);
    Ok(import)
}

/// What the tasks of one import share.
struct Stack {
    document: Document,
    access: Access,
    /// Each port with its protocol.
    published: BTreeSet<(i64, &'static str)>,
    has_several_tasks: bool,
}

/// A task definition with the service that runs it. The service is `null` if the files have none.
struct Workload<'a> {
    name: String,
    /// The file with the definition.
    file: &'a str,
    definition: Field<'a>,
    containers: Vec<Field<'a>>,
    service: Field<'a>,
    tags: Field<'a>,
}

impl Workload<'_> {
    /// `FAMILY:REVISION` of a registered definition.
    fn revision(&self) -> Option<String> {
        let of_arn = self
            .definition
            .get("taskDefinitionArn")
            .text()
            .and_then(|arn| arn.rsplit('/').next());
        let named = || {
            Some(format!(
                "{}:{}",
                self.definition.get("family").text()?,
                self.definition.get("revision").number()?
            ))
        };
        of_arn.map(str::to_owned).or_else(named)
    }
}

/// The name of an object has at most 63 characters, with that of its stack and a number. ECS allows 255.
fn short_key(name: &str) -> String {
    format!("{:.35}", as_key(name))
        .trim_end_matches(['-', '_', '.'])
        .to_owned()
}

/// A [`short_key`] that ends with a hash if it is cut. A number would depend on the order of the files, and a repeated
/// import could give production's name to staging.
fn distinct_key(name: &str) -> String {
    let key = short_key(name);
    if key == as_key(name) {
        return key;
    }
    format!("{key:.26}-{}", short_hash(&[name]))
}

fn invalid(file: &str, reason: impl Into<String>) -> ImportError {
    ImportError::InvalidFile {
        file: file.to_owned(),
        reason: reason.into(),
    }
}

fn parse(file: &str, bytes: &[u8]) -> Result<Input, ImportError> {
    let text = swarmlet_compose::text_of(bytes)
        .ok_or_else(|| invalid(file, "the file is not valid UTF-8: save it as UTF-8"))?;
    serde_json::from_str(&text).map(Input::new).map_err(|error| {
        let line = text.lines().nth(error.line().saturating_sub(1)).unwrap_or_default().trim();
        invalid(file, format!(
            "invalid JSON: {error}, in `{line:.60}`. Fill in the variables of a template, or save the output of `aws ecs describe-task-definition --output json`"
        ))
    })
}

/// The service definition of ecspresso has no name, so any key that only services have counts.
fn is_service(field: &Field<'_>) -> bool {
    const KEYS: &str = "desiredCount launchType capacityProviderStrategy schedulingStrategy loadBalancers \
        networkConfiguration deploymentConfiguration deploymentController placementStrategy serviceRegistries";
    let has_any = |keys: &str| keys.split_whitespace().any(|key| field.get(key).exists());
    has_any("serviceName")
        || (has_any(KEYS)
            && !has_any("image containerDefinitions taskDefinition/containerDefinitions"))
}

/// Adds the content of a file to the task definitions or to the services.
fn sort<'a>(
    file: &'a str,
    root: &Field<'a>,
    definitions: &mut Vec<Workload<'a>>,
    services: &mut Vec<(&'a str, Field<'a>)>,
) -> Result<(), ImportError> {
    if let Some(failure) = root.get("failures").items().first() {
        return Err(invalid(
            file,
            format!(
                "ECS could not describe a service: {}. Check its name and --cluster",
                failure.peek()
            ),
        ));
    }
    let listed = [root.get("service"), root.clone()]
        .into_iter()
        .filter(is_service);
    let listed = Vec::from_iter(listed.chain(root.get("services").items()));
    if !listed.is_empty() {
        services.extend(listed.into_iter().map(|service| (file, service)));
        return Ok(());
    }
    let definition = Some(root.get("taskDefinition"))
        .filter(Field::exists)
        .unwrap_or_else(|| root.clone());
    let containers = if definition.get("image").exists() {
        vec![definition.clone()]
    } else {
        [
            definition.items(),
            definition.get("containerDefinitions").items(),
        ]
        .concat()
    };
    if containers.is_empty()
        || containers
            .iter()
            .any(|container| !container.peek().is_object())
    {
        return Err(invalid(
            file,
            "containerDefinitions is missing: expected a task definition, a list of containers, or the output of `aws ecs describe-services`",
        ));
    }
    let name = definition
        .get("family")
        .text()
        .or_else(|| containers[0].get("name").text());
    definitions.push(Workload {
        name: name.unwrap_or("imported").to_owned(),
        file,
        service: root.absent(),
        tags: root.get("tags"),
        definition,
        containers,
    });
    Ok(())
}

/// One workload for each service, and for each task definition that no service runs.
fn pair<'a>(
    definitions: &[Workload<'a>],
    services: &[(&str, Field<'a>)],
) -> Result<Vec<Workload<'a>>, ImportError> {
    let copy = |of: &Workload<'a>, service: &Field<'a>| Workload {
        name: service
            .get("serviceName")
            .text()
            .unwrap_or(&of.name)
            .to_owned(),
        file: of.file,
        definition: of.definition.clone(),
        containers: of.containers.clone(),
        service: service.clone(),
        tags: of.tags.clone(),
    };
    let (mut pairs, mut unused) = (Vec::new(), BTreeSet::from_iter(0..definitions.len()));
    for (file, service) in services {
        let wanted = service.get("taskDefinition").text().unwrap_or_default();
        if wanted.is_empty() && definitions.len() != 1 {
            return Err(invalid(
                file,
                "the service names no task definition: import it with exactly one, or add \"taskDefinition\": \"FAMILY\"",
            ));
        }
        let fits = |one: &Workload<'_>| match one.definition.get("family").text() {
            _ if wanted.is_empty() => true,
            Some(family) => {
                wanted
                    .rsplit('/')
                    .next()
                    .and_then(|name| name.split(':').next())
                    == Some(family)
            }
            // Terraform's list has no family.
            None => definitions.len() == 1 && services.len() == 1,
        };
        let is_revision =
            |one: &Workload<'_>| one.revision().as_deref() == wanted.rsplit('/').next();
        let index = definitions
            .iter()
            .position(is_revision)
            .or_else(|| definitions.iter().position(fits));
        let index = index.ok_or_else(|| invalid(file, format!(
            "the taskDefinition of a service is in none of the files: add the output of `aws ecs describe-task-definition --task-definition {wanted}`"
        )))?;
        unused.remove(&index);
        pairs.push(copy(&definitions[index], service));
    }
    pairs.extend(
        unused
            .into_iter()
            .map(|index| copy(&definitions[index], &definitions[index].service)),
    );
    Ok(pairs)
}
