//! Makes one document of all Compose files, with those that `include` and `extends` name.
//!
//! As in Compose, each document goes through these steps before the next one starts:
//!
//! ```text
//! variables ─→ include ─→ extends ─→ merge into the earlier documents
//! ```
//!
//! No path is rewritten. Each value knows its file, and [`Scopes`] has the directory and the variables of that file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use crate::item::Item;
use crate::limits::{MAX_DOCUMENTS, MAX_LEVELS};
use crate::merge::{Place, apply_tags, merge};
use crate::message::Position;
use crate::paths::{clean, way};
use crate::sources::Reader;
use crate::spelling::advice;
use crate::variables::Variables;
use crate::yaml::{Change, Node, Value, parse};

/// What the paths and variables of a file mean.
#[derive(Debug, Clone)]
pub(crate) struct Scope {
    pub(crate) directory: PathBuf,
    pub(crate) variables: Rc<Variables>,
}

/// The scopes of all files.
#[derive(Debug)]
pub(crate) struct Scopes {
    /// The scope of the files that the user has named.
    pub(crate) main: Scope,
    others: Vec<(Arc<str>, Scope)>,
}

impl Scopes {
    pub(crate) fn of(&self, at: &Position) -> &Scope {
        // One file may be read several times, each with another scope. So its name is not enough.
        let mut others = self.others.iter();
        let found = others.find(|(file, _)| Arc::ptr_eq(file, &at.file));
        found.map_or(&self.main, |(_, scope)| scope)
    }
}

/// Merges the documents of the files that the user has named. `None` after an error that leaves a part missing.
pub(crate) fn merged(
    documents: Vec<Node>,
    main: &Scope,
    reader: &Reader<'_>,
) -> Option<(Node, Scopes)> {
    let mut loader = Loader {
        reader,
        scopes: Scopes {
            main: main.clone(),
            others: Vec::new(),
        },
        including: Vec::new(),
        extending: Vec::new(),
        bases: BTreeMap::new(),
    };
    let mut document = loader.merged(documents, main)?;
    crate::container_names::resolve(&mut document);
    (!reader.log.budget.is_spent()).then_some((document, loader.scopes))
}

struct Loader<'a> {
    reader: &'a Reader<'a>,
    scopes: Scopes,
    /// The entries of `include` that led to the current file.
    including: Vec<Position>,
    /// The keys `extends` that led to the current service.
    extending: Vec<Position>,
    /// The files that `extends` has read, by their path and their variables.
    bases: BTreeMap<(PathBuf, *const Variables), Rc<(Node, Scope)>>,
}

impl Loader<'_> {
    fn merged(&mut self, documents: Vec<Node>, scope: &Scope) -> Option<Node> {
        let mut all = None;
        for mut document in documents {
            self.replace_variables(&mut document, scope);
            let mut document = self.with_included(document, scope)?;
            self.extend_services(&mut document, scope)?;
            all = Some(added(all, document));
        }
        all
    }

    fn replace_variables(&self, document: &mut Node, scope: &Scope) {
        let current = way(&scope.directory, &self.reader.source.directory);
        scope.variables.apply(document, &current, self.reader.log);
    }

    /// The document on top of those that it includes.
    fn with_included(&mut self, mut document: Node, scope: &Scope) -> Option<Node> {
        let Some(include) = document.take("include") else {
            return Some(document);
        };
        let mut all = None;
        for item in Item::of(&include, "include".to_owned(), self.reader.log).items() {
            enter(&mut self.including, &item)?;
            let included = self.included(&item, scope);
            self.including.pop();
            let mut included = included?;
            included.take("name");
            all = Some(added(all, included));
        }
        Some(match all {
            Some(all) => merge(Place::Document, all, document),
            None => document,
        })
    }

    /// `PATH`, or a mapping with `path`, `project_directory` and `env_file`.
    fn included(&mut self, item: &Item<'_>, outer: &Scope) -> Option<Node> {
        let path = |text: &str| clean(&outer.directory.join(text));
        let paths = |field: &Item<'_>| field.texts().iter().map(|text| path(text)).collect();
        let (mut files, mut env_files): (Vec<PathBuf>, Vec<PathBuf>) = Default::default();
        let mut directory = None;
        if item.is_map() {
            for field in item.entries() {
                match field.name {
                    "path" => files = paths(&field),
                    "env_file" => env_files = paths(&field),
                    "project_directory" => directory = field.text().map(path),
                    _ => field.unknown(&["path", "env_file", "project_directory"]),
                }
            }
        } else {
            files = paths(item);
        }
        let Some(first) = files.first() else {
            item.error("no file is specified: add path: FILE");
            return None;
        };
        let directory = directory.unwrap_or_else(|| parent(first));
        let mut variables = Variables::clone(&outer.variables);
        let (values, bytes) = variables.weight();
        item.spend(values, bytes)?;
        match env_files.is_empty() {
            true => self.reader.add_dotenv(&directory, &mut variables)?,
            false => self.reader.add_env_files(&env_files, &mut variables)?,
        }
        let scope = Scope {
            directory,
            variables: Rc::new(variables),
        };
        let mut documents = Vec::new();
        for file in &files {
            documents.extend(self.read(file, &scope, item)?);
        }
        self.merged(documents, &scope)
    }

    fn extend_services(&mut self, document: &mut Node, scope: &Scope) -> Option<()> {
        let Some(Value::Map(services)) = document.get("services").map(|node| &node.value) else {
            return Some(());
        };
        let extending = services
            .iter()
            .filter(|service| service.value.get("extends").is_some());
        // The mistakes of all services are reported.
        let extended: Vec<Option<(String, Node)>> = extending
            .map(|service| {
                let node = self.extended(&service.key, &service.value, document, scope)?;
                Some((service.key.clone(), node))
            })
            .collect();
        for service in extended {
            let (name, node) = service?;
            *document.get_mut("services")?.get_mut(&name)? = node;
        }
        Some(())
    }

    /// A copy of a service of `document`, on top of the service that it extends.
    fn extended(
        &mut self,
        name: &str,
        service: &Node,
        document: &Node,
        scope: &Scope,
    ) -> Option<Node> {
        let (log, key) = (self.reader.log, format!("services.{name}"));
        let (values, bytes) = service.weight();
        log.spend(&service.at, &key, values, bytes)?;
        let mut own = service.clone();
        let extends = own.take("extends");
        let Some(extends) = extends.filter(|entry| !matches!(entry.value.value, Value::Null))
        else {
            return Some(own);
        };
        let item = Item::of(&extends, format!("{key}.extends"), log);
        enter(&mut self.extending, &item)?;
        let base = self.base(&item, document, scope);
        self.extending.pop();
        let mut base = base?;
        apply_tags(&mut base);
        // A tag of the whole service is about earlier files.
        let change = std::mem::replace(&mut own.change, Change::Merge);
        Some(Node {
            change,
            ..merge(Place::Service, base, own)
        })
    }

    /// The service that `extends` names: `SERVICE`, or a mapping with `service` and `file`.
    fn base(&mut self, item: &Item<'_>, document: &Node, scope: &Scope) -> Option<Node> {
        let (mut name, mut file) = (None, None);
        if item.is_map() {
            for field in item.entries() {
                match field.name {
                    "service" => name = field.text(),
                    "file" => file = field.text(),
                    _ => field.unknown(&["service", "file"]),
                }
            }
        } else {
            name = item.text();
        }
        let Some(name) = name else {
            item.error("no service is specified: add service: NAME");
            return None;
        };
        let other = match file {
            Some(file) => Some(self.base_file(file, scope, item)?),
            None => None,
        };
        let (document, scope) = match &other {
            Some(other) => (&other.0, &other.1),
            None => (document, scope),
        };
        let services = document.get("services");
        let Some(service) = services.and_then(|services| services.get(name)) else {
            let known = services.into_iter().flat_map(Node::keys);
            item.error(format!(
                "service {name} is not defined in {}: {}",
                file.unwrap_or("this file"),
                advice(name, known, "add it, or specify its file with file: PATH")
            ));
            return None;
        };
        self.extended(name, service, document, scope)
    }

    /// Reads a file for `extends`, once for all services. It has the variables of the file that names it.
    fn base_file(
        &mut self,
        file: &str,
        outer: &Scope,
        item: &Item<'_>,
    ) -> Option<Rc<(Node, Scope)>> {
        let path = clean(&outer.directory.join(file));
        let key = (path.clone(), Rc::as_ptr(&outer.variables));
        if let Some(known) = self.bases.get(&key) {
            return Some(Rc::clone(known));
        }
        let scope = Scope {
            directory: parent(&path),
            variables: Rc::clone(&outer.variables),
        };
        let documents = self.read(&path, &scope, item)?.into_iter();
        let mut document = documents.reduce(|all, later| added(Some(all), later))?;
        self.replace_variables(&mut document, &scope);
        let base = Rc::new((document, scope));
        self.bases.insert(key, Rc::clone(&base));
        Some(base)
    }

    fn read(&mut self, path: &Path, scope: &Scope, item: &Item<'_>) -> Option<Vec<Node>> {
        if self.scopes.others.len() == MAX_DOCUMENTS {
            item.error(format!(
                "include and extends read more than {MAX_DOCUMENTS} files: use fewer of them"
            ));
            return None;
        }
        let name = self.reader.shown(path);
        let text = self.reader.text(path);
        let text = text.map_err(|error| {
            item.error(format!(
                "cannot read {name}: {error}: specify a file on this machine"
            ));
        });
        let text = text.ok()?;
        self.scopes.others.push((Arc::clone(&name), scope.clone()));
        parse(&name, &text, self.reader.log)
    }
}

/// Adds a step to a chain of `include` or `extends`. `None` if the chain has no end.
fn enter(chain: &mut Vec<Position>, item: &Item<'_>) -> Option<()> {
    if chain.contains(item.at) {
        item.error("circular include or extends: remove one entry of the cycle");
        return None;
    }
    if chain.len() == MAX_LEVELS {
        item.error(format!(
            "include or extends is nested more than {MAX_LEVELS} levels deep: use fewer levels"
        ));
        return None;
    }
    chain.push(item.at.clone());
    Some(())
}

fn added(earlier: Option<Node>, later: Node) -> Node {
    let mut all = match earlier {
        Some(earlier) => merge(Place::Document, earlier, later),
        None => later,
    };
    apply_tags(&mut all);
    all
}

fn parent(file: &Path) -> PathBuf {
    file.parent().unwrap_or(file).to_owned()
}
