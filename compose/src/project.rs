//! From the files to the stack: what is read, in which order.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use swarmlet_core::model::{FileKind, FileSpec, NAMESPACE_LABEL, NetworkSpec, ServiceSpec};

use crate::definitions::{Definitions, Kind};
use crate::files::stored;
use crate::item::Item;
use crate::merge::{merge, remove_reset};
use crate::message::{Errors, Log, Message, Position};
use crate::paths::{Found, Shipped, clean};
use crate::sources::{Files, ReadFile, Source, content, files};
use crate::variables::Variables;
use crate::yaml::{Node, parse};
use crate::{mounts, order, service};

const KEYS: [&str; 7] = [
    "name", "version", "services", "networks", "volumes", "secrets", "configs",
];

/// An application as the cluster stores it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stack {
    /// Its name. The names of its parts start with it: `STACK_SERVICE`.
    pub name: String,
    /// The networks to create.
    pub networks: Vec<NetworkSpec>,
    /// The secrets to create.
    pub secrets: Vec<FileSpec>,
    /// The configs to create.
    pub configs: Vec<FileSpec>,
    /// The services, each after those that it depends on.
    pub services: Vec<Service>,
    /// What the user should know, although the stack can be deployed.
    pub warnings: Vec<Message>,
    /// What becomes of paths on the user's machine.
    pub notes: Vec<Message>,
    /// Volumes in which files of the user's machine are mounted. Each has the error for the case that the volume had no
    /// such files before: they would hide data of the same name.
    pub filled: BTreeMap<String, Message>,
}

/// A service of a stack.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Service {
    /// Its specification in normal form. It is valid.
    pub spec: ServiceSpec,
    /// The first entry of `depends_on`: its place in the file, and its key.
    pub(crate) first_dependency: Option<(Position, String)>,
    /// The key that sets its restart condition, with its place in the file.
    pub(crate) restart_key: Option<(Position, String)>,
}

/// What the parts of a file share while they are translated.
pub(crate) struct Project<'a> {
    /// The stack's name.
    pub(crate) name: String,
    /// The directory to which paths are relative.
    directory: PathBuf,
    pub(crate) variables: Variables,
    pub(crate) definitions: Definitions<'a>,
    /// The names of all services in the file, and whether their profiles are active.
    pub(crate) services: BTreeMap<String, bool>,
    pub(crate) log: &'a Log,
    pub(crate) shipped: RefCell<Shipped>,
    /// The absolute paths on the user's machine to which a service may write.
    pub(crate) written: BTreeSet<String>,
    read: &'a ReadFile<'a>,
}

impl Project<'_> {
    /// The name of a service in the cluster.
    pub(crate) fn full_name(&self, service: &str) -> String {
        format!("{}_{service}", self.name)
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
        for ancestor in self.directory.ancestors() {
            if let Ok(rest) = path.strip_prefix(ancestor) {
                return text + &rest.to_string_lossy();
            }
            text += "parent/";
        }
        text
    }

    /// The absolute path for a path in the file.
    pub(crate) fn client_path(&self, path: &str, item: &Item<'_>) -> Option<String> {
        let path = match path.strip_prefix('~') {
            Some(rest) if rest.is_empty() || rest.starts_with('/') => {
                let Some(home) = self.variables.get("HOME") else {
                    item.error(
                        "~ needs the variable HOME, which is not set: write an absolute path",
                    );
                    return None;
                };
                format!("{home}{rest}")
            }
            _ => path.to_owned(),
        };
        Some(clean(&self.directory.join(path)).display().to_string())
    }
}

/// Translates Compose files into a stack.
///
/// `read` is called for the Compose files, `.env`, the files of `env_file`, and those of secrets and configs.
///
/// # Errors
/// All mistakes in the files, each with its position and what to do about it.
pub fn stack(source: &Source, read: &ReadFile<'_>) -> Result<Stack, Errors> {
    let log = Log::default();
    let stack = load(source, read, &log);
    let warnings = log.finish()?;
    let stack = stack.expect("without a stack, the log has an error");
    Ok(Stack { warnings, ..stack })
}

/// The name that [`stack`] gives the stack, even if the rest of the files has mistakes. `None` without a readable file.
#[must_use]
pub fn name(source: &Source, read: &ReadFile<'_>) -> Option<String> {
    let log = Log::default();
    let found = files(source, read, &log)?;
    let documents = found
        .texts
        .iter()
        .map(|(path, text)| parse(path, text, &log));
    let documents: Vec<Node> = documents.collect::<Option<_>>()?;
    stack_name(source, &documents, &found.variables, &found.directory, &log)
}

/// Reads and merges the files. `None` after an error.
fn load(source: &Source, read: &ReadFile<'_>, log: &Log) -> Option<Stack> {
    let Files {
        texts,
        directory,
        mut variables,
    } = files(source, read, log)?;
    let documents: Vec<Option<Node>> = texts
        .iter()
        .map(|(path, text)| parse(path, text, log))
        .collect();
    // After a syntax error, the other files would only lead to confusing errors.
    let mut documents: Vec<Node> = documents.into_iter().collect::<Option<_>>()?;
    let name = stack_name(source, &documents, &variables, &directory, log)?;
    variables.set("COMPOSE_PROJECT_NAME".to_owned(), name.clone());
    for document in &mut documents {
        variables.apply(document, "", log);
    }
    let mut document = documents
        .into_iter()
        .reduce(|earlier, later| merge("", earlier, later))?;
    remove_reset(&mut document);
    let document = Item::document(&document, log);
    let profiles = variables
        .get("COMPOSE_PROFILES")
        .unwrap_or_default()
        .split(',')
        .map(str::to_owned);
    let profiles: BTreeSet<String> = source.profiles.iter().cloned().chain(profiles).collect();
    let mut project = Project {
        definitions: Definitions::read(&document, &name),
        name,
        directory,
        variables,
        services: BTreeMap::new(),
        log,
        shipped: RefCell::default(),
        written: BTreeSet::new(),
        read,
    };
    Some(translate(&document, &mut project, &profiles))
}

fn translate(document: &Item<'_>, project: &mut Project<'_>, profiles: &BTreeSet<String>) -> Stack {
    for field in document.entries() {
        match field.name {
            "version" => field.ignore("the version of the format has no effect"),
            "include" => field.error("include is not supported: name all files with -c"),
            "models" => field.error("models is not supported: remove the key"),
            name if KEYS.contains(&name) => {}
            _ => field.unknown(&KEYS),
        }
    }
    let mut services = document
        .entry("services")
        .map(|services| services.entries())
        .unwrap_or_default();
    if services.is_empty() && (document.is_map() || document.is_null()) {
        document.error("the file has no services: add them under services:");
    }
    for item in &services {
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
    let written = services
        .iter()
        .flat_map(|item| mounts::written(item, project));
    project.written = written.collect();
    let (mut services, names): (Vec<Service>, Vec<_>) = services
        .iter()
        .map(|item| service::read(item, project))
        .unzip();
    for (service, name) in names.iter().flatten() {
        service::add_name(&mut services, &project.full_name(service), name);
    }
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
    Stack {
        networks: definitions
            .own(Kind::Network)
            .map(|network| network.network_spec())
            .collect(),
        secrets: stored(Kind::Secret, FileKind::Secret),
        configs,
        name: project.name.clone(),
        services: order::sort(services),
        warnings: Vec::new(),
        notes: project.log.take_notes(),
        filled: shipped.filled,
    }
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
        variables.replaced(name.text()?, name.at, &name.path, log)
    });
    let of_directory = || {
        let name = directory
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .to_lowercase();
        let allowed = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
        let name: String = name.chars().filter(allowed).collect();
        name.trim_start_matches(['-', '_']).to_owned()
    };
    let name = given
        .map(str::to_owned)
        .or(in_file)
        .unwrap_or_else(of_directory);
    let is_valid = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'));
    if !is_valid {
        let at = documents.first().map(|document| document.at.clone())?;
        let text =
            format!("invalid name {name:?} of the stack: expected letters, digits, '-' and '_'");
        log.error(&at, "name", text);
        return None;
    }
    Some(name)
}
