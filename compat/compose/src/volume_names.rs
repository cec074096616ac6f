//! The names of volumes that have none in the file: those of relative paths, and anonymous ones.
//!
//! Another name is another volume, and a database that gets one starts empty. So a name never depends on the order or
//! on other parts of the file. It is the first of these:
//!
//! 1. the name that `x-volume` gives;
//! 2. the name that the running service has at this place, if it is the plain name with or without a number;
//! 3. the plain name, such as `shop_data` for `./data`.
//!
//! Release 0.1 added a number (`shop_data-2`) if anything else in the file had the plain name. Step 2 keeps these names.
//! Nothing is stored for it, because a changed specification would replace tasks.
//!
//! | event | effect |
//! |---|---|
//! | two volumes would have one name | refused |
//! | what caused the number leaves the file, or the order changes | none: step 2 |
//! | the service is in a profile that is not active | its running mounts keep their names from others |
//! | the service was renamed or removed, and a numbered volume exists | it is used if the file still explains the number; otherwise the user must choose |
//! | the services of one path run with different volumes | the user must choose |
//! | a path is removed, and later another one with the same plain name is added | it gets the volume, like a named volume that returns |

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::Path;

use swarmlet_core::model::{MountKind, ServiceSpec, is_of};

use crate::definitions::Kind;
use crate::item::Item;
use crate::message::Log;
use crate::mounts::{self, Listed};
use crate::paths::{Found, plain_name};
use crate::project::Project;

/// Ends the name of an anonymous volume, so that each task has its own.
pub(crate) const PER_SLOT: &str = ".{{.Task.Slot}}";

/// What a cluster already has. The default is an empty cluster.
#[derive(Debug, Clone, Default)]
pub struct Deployed {
    /// The running services. Those of other stacks count only for guards.
    pub services: Vec<ServiceSpec>,
    /// The names of its volumes.
    pub volumes: BTreeSet<String>,
    /// Whether all its nodes have container engines, so that none can run the path of a program.
    pub runs_only_images: bool,
}

/// What a volume without a name belongs to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Owner {
    /// An absolute path on the user's machine.
    Path(String),
    /// A service, and a path in its containers.
    Target(String, String),
}

impl Owner {
    /// The text from which the name is made.
    pub(crate) fn text(&self, project: &Project<'_>) -> String {
        match self {
            Self::Path(path) => project.relative(path),
            Self::Target(service, target) => format!("{service}.{}", target.trim_matches('/')),
        }
    }

    fn shown(&self) -> String {
        match self {
            Self::Path(path) => format!("the path {path}"),
            Self::Target(service, target) => format!("{target} of service {service}"),
        }
    }

    /// How the user gives it the volume `key` of the stack.
    fn cure(&self, key: &str) -> String {
        match self {
            Self::Path(_) => format!(
                "write the service's mount in the long form (type, source, target), and add \
                 x-volume: {key} to it"
            ),
            Self::Target(_, target) => format!(
                "write the mount as {key}:{target}, and define {key} under volumes: \
                 at the top of the file"
            ),
        }
    }
}

/// What is known about the volume of one owner.
struct Claim<'a> {
    /// Its first mount.
    item: Item<'a>,
    plain: String,
    given: BTreeSet<String>,
    running: BTreeSet<String>,
}

impl Claim<'_> {
    /// The name that needs no search.
    fn fixed(&self) -> Option<&String> {
        self.given.first().or(self.running.first())
    }
}

#[derive(Default)]
struct Claims<'a> {
    unnamed: BTreeMap<Owner, Claim<'a>>,
    /// The keys of named volumes that services use, by their names in the cluster.
    named: BTreeMap<String, String>,
}

/// Chooses the name of each volume, and reports collisions.
pub(crate) fn choose(project: &Project<'_>, deployed: &Deployed) -> BTreeMap<Owner, String> {
    let mut running: BTreeMap<(&str, &str), &str> = BTreeMap::new();
    let own = deployed.services.iter();
    for spec in own.filter(|spec| is_of(&spec.labels, &project.name)) {
        for (name, container) in spec.container_names().zip(&spec.task.containers) {
            let mounts = container.mounts.iter();
            for mount in mounts.filter(|mount| mount.kind == MountKind::Volume) {
                let place = (name, mount.target.trim_end_matches('/'));
                running.insert(place, mount.source.trim_end_matches(PER_SLOT));
            }
        }
    }
    // Mistakes in the mounts are reported when the services are read.
    let silent = Log::default();
    let mut claims = Claims::default();
    for service in project.items.values() {
        let name = project.service_name(service.name);
        for mount in mounts::listed(&service.with_log(&silent), project) {
            let found = running.get(&(name.as_str(), mount.written.target()));
            let found = found.copied().map(str::to_owned);
            claims.add(service.name, mount, found.as_deref(), project);
        }
    }
    let mut existing: BTreeSet<&str> = deployed.volumes.iter().map(String::as_str).collect();
    existing.extend(running.values().copied());
    claims.names(&existing, project)
}

impl<'a> Claims<'a> {
    /// Adds a mount of a service. `running` is the volume that the service has at this place now.
    fn add(
        &mut self,
        service: &str,
        mount: Listed<'a>,
        running: Option<&str>,
        project: &Project<'_>,
    ) {
        let Listed {
            written,
            item,
            from,
        } = mount;
        let is_active = project.services.get(service) == Some(&true);
        let owner = if written.is_local() {
            let path = project.client_path(&written.source, &item);
            path.filter(|path| !is_active || written.is_explicit || is_volume(path, project))
                .map(Owner::Path)
        } else if written.kind() != MountKind::Volume {
            None
        } else if written.source.is_empty() {
            (from.name == service)
                .then(|| Owner::Target(service.to_owned(), written.target().to_owned()))
        } else {
            let volume = project.definitions.get(Kind::Volume, &written.source);
            if let Some(volume) =
                volume.filter(|one| is_active || running == Some(one.name.as_str()))
            {
                self.named
                    .insert(volume.name.clone(), written.source.clone());
            }
            None
        };
        let Some(owner) = owner else { return };
        let plain = plain_name(&owner.text(project), project);
        let running = running.filter(|name| *name == plain || is_numbered(name, &plain));
        let given = written.volume.filter(|_| matches!(owner, Owner::Path(_)));
        if !is_active && running.is_none() && given.is_none() {
            return;
        }
        let claim = self.unnamed.entry(owner).or_insert_with(|| Claim {
            item,
            plain,
            given: BTreeSet::new(),
            running: BTreeSet::new(),
        });
        claim.given.extend(given.map(|key| project.full_name(&key)));
        claim.running.extend(running.map(str::to_owned));
    }

    fn names(&self, existing: &BTreeSet<&str>, project: &Project<'_>) -> BTreeMap<Owner, String> {
        let named = self.named.iter();
        let named = named.map(|(name, key)| (name.clone(), format!("the volume {key}")));
        let mut users: BTreeMap<String, String> = named.collect();
        let wanted = self.unnamed.values();
        let wanted = wanted.map(|claim| claim.fixed().unwrap_or(&claim.plain));
        let wanted: BTreeSet<&str> = wanted
            .chain(self.named.keys())
            .map(String::as_str)
            .collect();
        let unclaimed: Vec<&str> = existing.difference(&wanted).copied().collect();
        // What has data comes first, so that the error is about the newcomer.
        let mut claims: Vec<(&Owner, &Claim<'_>)> = self.unnamed.iter().collect();
        claims.sort_by_key(|(_, claim)| claim.running.is_empty());
        let mut names = BTreeMap::new();
        for (owner, claim) in claims {
            let item = claim.item.with_log(project.log);
            let possible = self.possible(claim, existing, &unclaimed, project);
            let name = possible.first().unwrap_or(&claim.plain).clone();
            if possible.len() > 1 {
                item.error(undecided(owner, &possible, project));
            } else if let Some(other) = users.insert(name.clone(), owner.shown()) {
                item.error(collision(owner, claim, &name, &other));
            } else if claim.given.is_empty() && name != claim.plain {
                item.warn(format!(
                    "{} keeps using the existing volume {name}: to get the same volume name in other clusters and \
                     after a rename, {}",
                    owner.shown(),
                    owner.cure(key(&name, project))
                ));
            }
            names.insert(owner.clone(), name);
        }
        names
    }

    /// The volumes that may have the data of an owner.
    fn possible(
        &self,
        claim: &Claim<'_>,
        existing: &BTreeSet<&str>,
        unclaimed: &[&str],
        project: &Project<'_>,
    ) -> Vec<String> {
        let mut known = [&claim.given, &claim.running].into_iter();
        if let Some(names) = known.find(|names| !names.is_empty()) {
            return names.iter().cloned().collect();
        }
        let plain = &claim.plain;
        let numbered = unclaimed.iter().filter(|name| is_numbered(name, plain));
        let mut names: Vec<String> = numbered.map(|name| (*name).to_owned()).collect();
        let is_explained = !names.is_empty()
            && project.definitions.has_name(plain)
            && (self.named.contains_key(plain) || !existing.contains(plain.as_str()));
        if !is_explained {
            names.insert(0, plain.clone());
        }
        names
    }
}

fn collision(owner: &Owner, claim: &Claim<'_>, name: &str, other: &str) -> String {
    let own = owner.shown();
    if claim.running.contains(name) {
        return format!(
            "{own} has its data in volume {name}, and {other} would get the same volume: rename {other}"
        );
    }
    format!(
        "{own} and {other} would both be stored in volume {name}: rename the one that has no data yet, or {}",
        owner.cure("NAME")
    )
}

fn undecided(owner: &Owner, names: &[String], project: &Project<'_>) -> String {
    let last = names.last().map_or("", String::as_str);
    format!(
        "the data of {} may be in volume {}: specify which volume to mount; for example, to use {last}, {}",
        owner.shown(),
        names.join(" or "),
        owner.cure(key(last, project))
    )
}

/// A name of the cluster as the file writes it.
fn key<'a>(name: &'a str, project: &Project<'_>) -> &'a str {
    name.strip_prefix(&project.full_name("")).unwrap_or(name)
}

fn is_volume(path: &str, project: &Project<'_>) -> bool {
    project.written.contains(path)
        && match project.find(Path::new(path)) {
            Ok(found) => matches!(found, Found::Directory(..)),
            Err(error) => error.kind() == ErrorKind::NotFound,
        }
}

/// Whether release 0.1 could have given `name` in place of `plain`. It counted from 2, and a year is no such number.
fn is_numbered(name: &str, plain: &str) -> bool {
    let number = name
        .strip_prefix(plain)
        .and_then(|rest| rest.strip_prefix('-'));
    let number = number.filter(|number| !number.starts_with('0'));
    number.is_some_and(|number| number.parse::<u8>().is_ok_and(|number| number >= 2))
}
