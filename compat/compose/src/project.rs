//! From the files to the stack: what is read, in which order.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use swarmlet_core::model::{FileKind, FileSpec, NAMESPACE_LABEL, NetworkSpec, ServiceSpec};

use crate::build::Build;
use crate::definitions::{Definitions, Kind};
use crate::documents::{self, Scope, Scopes};
use crate::files::stored;
use crate::homes::{self, Homes};
use crate::item::Item;
use crate::large_paths::LargePath;
use crate::limits::MAX_SERVICES;
use crate::message::{Errors, Log, Message, Position};
use crate::paths::{Found, Shipped, clean, way};
use crate::sources::{Files, ReadFile, Reader, Source, content};
use crate::variables::{Variables, replaced};
use crate::volume_names::{self, Deployed, Owner};
use crate::yaml::{Node, parse};
use crate::{addresses, jobs, mounts, notes, order, ports, room, service, sidecars, stale};

const KEYS: [&str; 9] = [
    "include", "name", "version", "services", "jobs", "networks", "volumes", "secrets", "configs",
];

/// An application as the cluster stores it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stack {
    /// Its name. The names of its parts start with it: `STACK_SERVICE`.
    pub name: String,
    /// The directory to which the paths in its files are relative.
    pub directory: PathBuf,
    /// The Compose files and the files with their variables, as messages name them.
    pub files: Vec<String>,
    /// The Compose file and its override file, if they were found by their default names.
    pub found_override: Option<[String; 2]>,
    /// The services of the files whose profiles are not active, by their names in the cluster.
    pub inactive: BTreeSet<String>,
    /// The networks to create.
    pub networks: Vec<NetworkSpec>,
    /// The networks whose `forward` is from the file. That of the others depends on whether they exist.
    pub with_forward: BTreeSet<String>,
    /// The secrets to create.
    pub secrets: Vec<FileSpec>,
    /// The configs to create.
    pub configs: Vec<FileSpec>,
    /// The services, each after those that it depends on.
    pub services: Vec<Service>,
    /// What the user should change, although the stack can be deployed.
    pub warnings: Vec<Message>,
    /// Why a manager would refuse the stack, although its files are valid.
    pub refusals: Vec<Message>,
    /// What becomes of paths, and what may work differently than under Compose.
    pub notes: Vec<Message>,
    /// Volumes that get files of the user's machine, with the subpath. Each has the error for the case that it had no
    /// such files before: they would mix with its data.
    pub filled: BTreeMap<(String, String), Message>,
    /// The paths that the caller must pack and send.
    pub large: Vec<LargePath>,
}

impl Stack {
    /// The services of the files: each of the stack, followed by its sidecars.
    pub fn parts(&self) -> impl Iterator<Item = &Service> {
        let services = self.services.iter();
        services.flat_map(|service| [service].into_iter().chain(&service.sidecars))
    }
}

/// A service of a stack.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Service {
    /// Its specification in normal form. It is valid.
    pub spec: ServiceSpec,
    /// How to build its image.
    pub build: Option<Build>,
    /// Whether it has `pull_policy: missing`, so that an unchanged tag keeps its digest.
    pub keeps_digest: bool,
    /// The services of the file that are sidecars in `spec`, as they would run alone. Each has its build.
    pub sidecars: Vec<Service>,
    /// The first entry of `depends_on`: its place in the file, and its key.
    pub(crate) first_dependency: Option<(Position, String)>,
    /// The key that sets its restart condition, with its place in the file.
    pub(crate) restart_key: Option<(Position, String)>,
}

/// What the parts of a file share while they are translated.
pub(crate) struct Project<'a> {
    /// The stack's name.
    pub(crate) name: String,
    scopes: Scopes,
    pub(crate) definitions: Definitions<'a>,
    /// The names of all services in the file, and whether their profiles are active.
    pub(crate) services: BTreeMap<String, bool>,
    /// All services by their names in the file.
    pub(crate) items: BTreeMap<&'a str, Item<'a>>,
    pub(crate) log: &'a Log,
    pub(crate) shipped: RefCell<Shipped>,
    /// The marks for backups of the services that have been read.
    pub(crate) marks: RefCell<Vec<crate::backup::Mark>>,
    /// The absolute paths on the user's machine to which a service may write.
    pub(crate) written: BTreeSet<String>,
    /// The names of the volumes that have none in the file.
    pub(crate) volumes: BTreeMap<Owner, String>,
    pub(crate) homes: Homes,
    /// `None` while the files are only checked.
    pub(crate) deployed: Option<&'a Deployed>,
    read: &'a ReadFile<'a>,
}

impl Project<'_> {
    /// The name of a part of the stack in the cluster.
    pub(crate) fn full_name(&self, key: &str) -> String {
        format!("{}_{key}", self.name)
    }

    pub(crate) fn service_name(&self, service: &str) -> String {
        service_name(&self.name, service)
    }

    /// The directory of the first file.
    pub(crate) fn directory(&self) -> &Path {
        &self.scopes.main.directory
    }

    /// The variables of the file that a value is from.
    pub(crate) fn variables(&self, item: &Item<'_>) -> &Variables {
        &self.scopes.of(item.at).variables
    }

    /// The labels of everything that the stack creates.
    pub(crate) fn labels(&self) -> BTreeMap<String, String> {
        [(NAMESPACE_LABEL.to_owned(), self.name.clone())].into()
    }

    pub(crate) fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        content((self.read)(Path::new(path)))
    }

    pub(crate) fn find(&self, path: &Path) -> io::Result<Found> {
        (self.read)(path)
    }

    /// The path from the directory of the stack to an absolute path, with `parent` for each `..`. It is the same
    /// for every copy of the directory.
    pub(crate) fn relative(&self, path: &str) -> String {
        let path = Path::new(path);
        let mut text = String::new();
        for ancestor in self.scopes.main.directory.ancestors() {
            if let Ok(rest) = path.strip_prefix(ancestor) {
                return text + &rest.to_string_lossy();
            }
            text += "parent/";
        }
        text
    }

    /// An absolute path as the file of `item` would write it: `./conf` or `../data`.
    pub(crate) fn shown(&self, path: &str, item: &Item<'_>) -> String {
        let way = way(&self.scopes.of(item.at).directory, Path::new(path));
        if way.starts_with("../") {
            way
        } else {
            format!("./{way}")
        }
    }

    /// The absolute path for a path in the file.
    pub(crate) fn client_path(&self, path: &str, item: &Item<'_>) -> Option<String> {
        let path = match path.strip_prefix('~') {
            Some(rest) if rest.is_empty() || rest.starts_with('/') => {
                let Some(home) = self.variables(item).get("HOME") else {
                    item.error(
                        "~ needs the variable HOME, which is not set: write an absolute path",
                    );
                    return None;
                };
                format!("{home}{rest}")
            }
            _ => path.to_owned(),
        };
        let directory = &self.scopes.of(item.at).directory;
        Some(clean(&directory.join(path)).display().to_string())
    }
}

/// Translates Compose files into a stack for a cluster that does not have it yet.
///
/// `read` is called for the Compose files, `.env`, the files of `env_file`, and those of secrets and configs.
///
/// # Errors
/// All mistakes in the files, each with its position and what to do about it.
pub fn stack(source: &Source, read: &ReadFile<'_>) -> Result<Stack, Errors> {
    stack_in(&Deployed::default(), source, read)
}

/// Like [`stack`], but volumes keep the names that they have in a cluster.
///
/// # Errors
/// As [`stack`].
pub fn stack_in(
    deployed: &Deployed,
    source: &Source,
    read: &ReadFile<'_>,
) -> Result<Stack, Errors> {
    finished(Some(deployed), source, read)
}

/// Finds the mistakes that [`stack_in`] reports for every cluster.
///
/// # Errors
/// As [`stack`], but without collisions between the names of volumes.
pub fn check(source: &Source, read: &ReadFile<'_>) -> Result<(), Errors> {
    finished(None, source, read).map(drop)
}

/// The name that [`stack`] gives the stack, even if the rest of the files has mistakes. `None` without a readable file.
#[must_use]
pub fn name(source: &Source, read: &ReadFile<'_>) -> Option<String> {
    let log = &Log::default();
    let found = Reader { source, read, log }.files()?;
    stack_name(
        source,
        &parsed(&found, log)?,
        &found.variables,
        &found.directory,
        log,
    )
}

/// The name of a service in the cluster, where a dot separates it from the slot. Containers use the name in the file.
#[must_use]
pub fn service_name(stack: &str, service: &str) -> String {
    format!("{stack}_{service}").replace('.', "-")
}

/// The first profile of a service or a job. `None` also if the files cannot be merged.
#[must_use]
pub fn profile_of(service: &str, source: &Source, read: &ReadFile<'_>) -> Option<String> {
    look_up(source, read, |document| {
        let mut sections = ["services", "jobs"].into_iter();
        let item = sections.find_map(|section| document.entry(section)?.entry(service))?;
        item.entry("profiles")?.texts().into_iter().next()
    })
}

/// The name in the cluster of the volume that the files of a stack define with this key.
#[must_use]
pub fn volume_of(key: &str, stack: &str, source: &Source, read: &ReadFile<'_>) -> Option<String> {
    look_up(source, read, |document| {
        Some(
            Definitions::read(document, stack)
                .get(Kind::Volume, key)?
                .name
                .clone(),
        )
    })
}

/// Searches the merged files, even if their services have mistakes.
fn look_up(
    source: &Source,
    read: &ReadFile<'_>,
    find: impl Fn(&Item<'_>) -> Option<String>,
) -> Option<String> {
    let log = &Log::default();
    let reader = Reader { source, read, log };
    let files = reader.files()?;
    let documents = parsed(&files, log)?;
    let main = Scope {
        directory: files.directory,
        variables: Rc::new(files.variables),
    };
    let (document, _) = documents::merged(documents, &main, &reader)?;
    find(&Item::document(&document, log))
}

fn finished(
    deployed: Option<&Deployed>,
    source: &Source,
    read: &ReadFile<'_>,
) -> Result<Stack, Errors> {
    let log = Log::default();
    let stack = load(
        &Reader {
            source,
            read,
            log: &log,
        },
        deployed,
    );
    let warnings = log.finish()?;
    let stack = stack.expect("without a stack, the log has an error");
    Ok(Stack { warnings, ..stack })
}

/// The documents of all files. `None` after a syntax error, with which the others would only lead to confusing errors.
fn parsed(files: &Files, log: &Log) -> Option<Vec<Node>> {
    let texts = files.texts.iter();
    let documents: Vec<_> = texts.map(|(path, text)| parse(path, text, log)).collect();
    let documents: Vec<Vec<Node>> = documents.into_iter().collect::<Option<_>>()?;
    Some(documents.into_iter().flatten().collect())
}

/// Reads and merges the files. `None` after an error.
fn load(reader: &Reader<'_>, deployed: Option<&Deployed>) -> Option<Stack> {
    let Reader { source, read, log } = *reader;
    let files = reader.files()?;
    let documents = parsed(&files, log)?;
    let found_override = files
        .has_found_override
        .then(|| [0, 1].map(|at| files.texts[at].0.to_string()));
    let Files {
        directory,
        mut variables,
        ..
    } = files;
    let name = stack_name(source, &documents, &variables, &directory, log)?;
    variables
        .values
        .insert("COMPOSE_PROJECT_NAME".to_owned(), name.clone());
    let profiles = variables.get("COMPOSE_PROFILES").unwrap_or_default();
    let profiles = profiles.split(',').map(|profile| profile.trim().to_owned());
    let profiles: BTreeSet<String> = source.profiles.iter().cloned().chain(profiles).collect();
    let main = Scope {
        directory,
        variables: Rc::new(variables),
    };
    let (document, scopes) = documents::merged(documents, &main, reader)?;
    let document = Item::document(&document, log);
    let mut project = Project {
        definitions: Definitions::read(&document, &name),
        name,
        scopes,
        services: BTreeMap::new(),
        items: BTreeMap::new(),
        log,
        shipped: RefCell::default(),
        marks: RefCell::default(),
        written: BTreeSet::new(),
        volumes: BTreeMap::new(),
        homes: Homes::default(),
        deployed,
        read,
    };
    let services = active_services(&document, &mut project, &profiles)?;
    let written = services
        .iter()
        .flat_map(|item| mounts::written_paths(item, &project));
    project.written = written.collect();
    if let Some(deployed) = deployed {
        project.volumes = volume_names::choose(&project, deployed);
    }
    let empty = Deployed::default();
    let deployed = deployed.unwrap_or(&empty);
    project.homes = homes::choose(&services, &project, deployed);
    room::reserve(&services, &project);
    let (stack, names) = translate(&services, &project);
    for (item, service) in services.iter().zip(&stack.services) {
        notes::image(item, &service.spec, deployed);
        stale::check(item, service, &project);
        let mut running = deployed
            .services
            .iter()
            .flat_map(|old| old.container_names().zip(&old.task.containers));
        if let Some((_, running)) = running.find(|(name, _)| *name == service.spec.name) {
            crate::gaps::check_lost(item, &service.spec.task.containers[0], running);
        }
    }
    crate::backup::check(&document, &services, &stack.services, &project);
    Some(Stack {
        found_override,
        ..checked(stack, &names, &services, &project)
    })
}

/// Checks the top of the file, and tells the project which services it has.
fn active_services<'a>(
    document: &Item<'a>,
    project: &mut Project<'a>,
    profiles: &BTreeSet<String>,
) -> Option<Vec<Item<'a>>> {
    for field in document.entries() {
        match field.name {
            "models" => field.error("models is not supported: remove the key"),
            name if KEYS.contains(&name) => {}
            _ => field.unknown(&KEYS),
        }
    }
    let mut services = document
        .entry("services")
        .map(|services| services.entries())
        .unwrap_or_default();
    services.extend(document.entry("jobs").iter().flat_map(Item::entries));
    if services.is_empty() && (document.is_map() || document.is_null()) {
        document.error("the file has no services: add them under services:");
    }
    if let Some(item) = services.get(MAX_SERVICES) {
        item.error(format!(
            "the stack has more than {MAX_SERVICES} services: split it"
        ));
        return None;
    }
    let mut names = BTreeMap::new();
    for item in &services {
        let name = project.service_name(item.name);
        if let Some(other) = names.insert(name.clone(), item.name) {
            item.error(format!(
                "service {other} has the same name {name} in the cluster: rename one of them"
            ));
        }
        project.items.insert(item.name, item.clone());
        let own = item
            .entry("profiles")
            .map(|profiles| profiles.texts())
            .unwrap_or_default();
        let is_active = own.is_empty()
            || profiles.contains("*")
            || own.iter().any(|own| profiles.contains(own));
        project.services.insert(item.name.to_owned(), is_active);
    }
    services.retain(|item| project.services.get(item.name) == Some(&true));
    Some(services)
}

/// The second value has further names of services, for [`service::add_name`].
fn translate(services: &[Item<'_>], project: &Project<'_>) -> (Stack, Vec<(String, String)>) {
    let (mut services, names): (Vec<Service>, Vec<_>) = services
        .iter()
        .map(|item| service::read(item, project))
        .unzip();
    jobs::check_dependants(&mut services, project.log);
    order::check_cycles(&services, project);
    order::run_once(&mut services, project);
    let definitions = &project.definitions;
    let stored = |section, kind| {
        definitions
            .own(section)
            .filter_map(|definition| stored(definition, kind, project))
            .collect()
    };
    let mut configs: Vec<FileSpec> = stored(Kind::Config, FileKind::Config);
    let shipped = project.shipped.take();
    configs.extend(shipped.files.into_values());
    let inactive = project
        .services
        .iter()
        .filter(|(_, is_active)| !**is_active);
    let stack = Stack {
        networks: definitions.networks(),
        with_forward: definitions.with_forward(),
        secrets: stored(Kind::Secret, FileKind::Secret),
        configs,
        name: project.name.clone(),
        directory: project.directory().to_owned(),
        files: project
            .log
            .files
            .borrow()
            .iter()
            .map(ToString::to_string)
            .collect(),
        found_override: None,
        inactive: inactive
            .map(|(name, _)| project.service_name(name))
            .collect(),
        services,
        warnings: Vec::new(),
        refusals: Vec::new(),
        notes: Vec::new(),
        filled: shipped.filled,
        large: shipped.large,
    };
    (stack, names.concat())
}

/// Checks what depends on several parts, and sorts the services. They are still in the order of `items`.
fn checked(
    mut stack: Stack,
    names: &[(String, String)],
    items: &[Item<'_>],
    project: &Project<'_>,
) -> Stack {
    addresses::check(items, &stack);
    ports::check_shared(items, &stack.services);
    let configs = stack.configs.iter();
    let configs = configs.map(|file| (file.name.as_str(), file)).collect();
    for (item, service) in items.iter().zip(&stack.services) {
        stack
            .refusals
            .extend(ports::check_reachable(item, &service.spec, &stack.networks));
        notes::container(item, &service.spec.task.containers[0], &configs);
    }
    let mut services = sidecars::join(stack.services, items, project);
    for (service, name) in names {
        service::add_name(&mut services, &project.service_name(service), name);
    }
    for item in items {
        let name = project.service_name(item.name);
        if let Some(service) = services.iter().find(|one| one.spec.name == name) {
            notes::two_writers(item, &service.spec);
        }
    }
    stack.services = order::sort(services);
    stack.notes = project.log.take_notes();
    stack
}

/// The stack's name: the caller's, the one of the last file that has any, or the directory's.
fn stack_name(
    source: &Source,
    documents: &[Node],
    variables: &Variables,
    directory: &Path,
    log: &Log,
) -> Option<String> {
    let given = source
        .name
        .as_deref()
        .or(variables.get("COMPOSE_PROJECT_NAME"));
    let in_file = documents.iter().rev().find_map(|document| {
        let name = Item::document(document, log).entry("name")?;
        replaced(name.text()?, &[&variables.values], name.at, &name.path, log)
    });
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let is_valid = |name: &str| {
        name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(is_allowed)
    };
    let cleaned = |name: &str| {
        let name = name.to_lowercase().replace(|c| !is_allowed(c), "");
        name.trim_start_matches(['-', '_']).to_owned()
    };
    let of_directory = || cleaned(&directory.file_name().unwrap_or_default().to_string_lossy());
    // Compose cleans every name of a file. A valid one stays here, because stacks with capitals exist.
    let in_file = in_file.map(|name| {
        if is_valid(&name) {
            name
        } else {
            cleaned(&name)
        }
    });
    let name = given
        .map(str::to_owned)
        .or(in_file)
        .unwrap_or_else(of_directory);
    if !is_valid(&name) {
        let (at, key) = match (&source.name, given) {
            (Some(_), _) => (Position::whole_file("command line".into()), ""),
            (None, Some(_)) => (Position::whole_file("COMPOSE_PROJECT_NAME".into()), ""),
            (None, None) => (documents.first()?.at.clone(), "name"),
        };
        let text =
            format!("invalid name {name:?} of the stack: expected letters, digits, '-' and '_'");
        log.error(&at, key, text);
        return None;
    }
    Some(name)
}
