//! Which volume has the data of a relative path. Paths within each other share one, as they share a directory under
//! Compose.
//!
//! A path to which a container may write never leaves the volume that has its data. Its home is the first of these:
//!
//! 1. the volume that `x-volume` gives;
//! 2. its place in the volume of a directory above it, if a running service mounts it from there;
//! 3. its own volume, if that exists;
//! 4. its place in the volume of the nearest directory above it to which a container may write;
//! 5. its place in an existing volume that is named after a directory above it;
//! 6. a new volume.
//!
//! | event | effect |
//! |---|---|
//! | `./media/in` is added to `./media` | it shows what the volume of `./media` has in `in`: step 4 |
//! | `./media` is added to `./media/in`, or version 0.1 made two volumes | they stay separate, with a warning: step 3 |
//! | `./media` leaves the file, gets `:ro`, or its profile is not active | `./media/in` keeps its data: step 2 |
//! | the same, after the stack was removed | step 5 |

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::Path;

use swarmlet_core::model::{LocalPath, MountKind, is_of, path_below};

use crate::item::Item;
use crate::message::Log;
use crate::mounts;
use crate::paths::{Found, plain_name};
use crate::project::Project;
use crate::volume_names::{Deployed, Owner, PER_SLOT};

/// The name of a single file in its volume. It is not that of the path, so that `x-volume` survives a rename.
const SINGLE_FILE: &str = "file";

/// Where the data of a path is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Home {
    pub(crate) volume: String,
    /// The path in the volume; empty for all of it.
    pub(crate) subpath: String,
    /// Whether the volume is that of a single file, and exists once for each slot.
    pub(crate) is_per_slot: bool,
}

impl Home {
    fn of(volume: &str) -> Self {
        Self {
            volume: volume.to_owned(),
            subpath: String::new(),
            is_per_slot: false,
        }
    }

    fn join(mut self, below: &str) -> Self {
        if !self.subpath.is_empty() && !below.is_empty() {
            self.subpath.push('/');
        }
        self.subpath.push_str(below);
        self
    }
}

/// The paths whose changes are kept, and what the running services know about paths.
#[derive(Debug, Default)]
pub(crate) struct Homes {
    homes: BTreeMap<String, Home>,
    /// By the name of the service in the cluster, and the target.
    pub(crate) running: BTreeMap<(String, String), LocalPath>,
    /// The owner of the stack's directory.
    pub(crate) usual_owner: Option<u32>,
}

impl Homes {
    /// The home of a path, or its place in that of a directory above it.
    pub(crate) fn of(&self, path: &str) -> Option<Home> {
        ancestors(path).find_map(|(above, below)| Some(self.homes.get(above)?.clone().join(below)))
    }

    /// The paths within a directory that have a home, each as the way to it. Directories come before their contents.
    pub(crate) fn within(&self, directory: &str) -> Vec<(&str, &Home)> {
        let start = format!("{}/", directory.trim_end_matches('/'));
        let later = self.homes.range(start.clone()..);
        let inner =
            later.map_while(|(path, home)| Some((path.strip_prefix(start.as_str())?, home)));
        inner.filter(|(way, _)| !way.is_empty()).collect()
    }
}

/// A path and the directories above it, nearest first, each with the way to the path.
fn ancestors(path: &str) -> impl Iterator<Item = (&str, &str)> {
    let all = Path::new(path).ancestors().filter_map(Path::to_str);
    all.filter_map(move |above| Some((above, path_below(above, path)?)))
}

/// What the mounts of one written path say.
struct Wish<'a> {
    /// Its first mount.
    item: Item<'a>,
    is_named: bool,
    is_explicit: bool,
    /// The volume and the subpath at which a running service has it.
    running: Option<(String, String)>,
}

/// Chooses the homes, once the volumes have their names. `services` are the active ones.
pub(crate) fn choose(services: &[Item<'_>], project: &Project<'_>, deployed: &Deployed) -> Homes {
    let mut homes = Homes::default();
    let (mut existing, mut subpaths) = (deployed.volumes.clone(), BTreeMap::new());
    let own = deployed.services.iter();
    for spec in own.filter(|spec| is_of(&spec.labels, &project.name)) {
        for (name, container) in spec.container_names().zip(&spec.task.containers) {
            let place = |target: &str| (name.to_owned(), target.trim_end_matches('/').to_owned());
            let local = container.local.iter();
            homes
                .running
                .extend(local.map(|it| (place(&it.target), it.clone())));
            for mount in container
                .mounts
                .iter()
                .filter(|it| it.kind == MountKind::Volume)
            {
                existing.insert(mount.source.replace(PER_SLOT, ".1"));
                let subpath = &mount.options.volume.subpath;
                if container.is_local_volume(mount) && !subpath.is_empty() {
                    subpaths.insert(
                        place(&mount.target),
                        (mount.source.clone(), subpath.clone()),
                    );
                }
            }
        }
    }
    if !homes.running.is_empty()
        && let Ok(Found::Directory(_, access)) = project.find(project.directory())
    {
        homes.usual_owner = Some(access.uid);
    }
    // Mistakes in the mounts are reported when the services are read.
    let silent = Log::default();
    let mut wishes: BTreeMap<String, Wish<'_>> = BTreeMap::new();
    for service in services {
        for mount in mounts::listed(&service.with_log(&silent), project) {
            let written = mount.written;
            let path = project.client_path(&written.source, &mount.item);
            let Some(path) = path.filter(|it| written.is_local() && project.written.contains(it))
            else {
                continue;
            };
            let place = (
                project.service_name(service.name),
                written.target().to_owned(),
            );
            let wish = wishes.entry(path).or_insert_with(|| Wish {
                item: mount.item.with_log(project.log),
                is_named: false,
                is_explicit: false,
                running: None,
            });
            wish.is_named |= written.volume.is_some();
            wish.is_explicit |= written.is_explicit;
            wish.running = wish
                .running
                .take()
                .or_else(|| subpaths.get(&place).cloned());
        }
    }
    for (path, wish) in &wishes {
        let chooser = Chooser {
            project,
            homes: &homes,
            existing: &existing,
        };
        if let Some(home) = chooser.home(path, wish) {
            homes.homes.insert(path.clone(), home);
        }
    }
    homes
}

struct Chooser<'a> {
    project: &'a Project<'a>,
    /// It already has the directories above the path.
    homes: &'a Homes,
    existing: &'a BTreeSet<String>,
}

impl Chooser<'_> {
    /// `None` for a file whose changes last only as long as its container.
    fn home(&self, path: &str, wish: &Wish<'_>) -> Option<Home> {
        let mut own = Home::of(&self.name(path));
        let outer = self.homes.of(path);
        match self.project.find(Path::new(path)) {
            Ok(Found::File { .. }) if !wish.is_explicit => return None,
            Ok(Found::File { .. }) => {
                own = own.join(SINGLE_FILE);
                own.is_per_slot = true;
            }
            Err(error) if error.kind() != ErrorKind::NotFound => return None,
            _ => {}
        }
        if wish.is_named {
            return Some(own);
        }
        let exists = self.existing.contains(&own.volume)
            || (own.is_per_slot && self.existing.contains(&format!("{}.1", own.volume)));
        let running = wish.running.as_ref().and_then(|(volume, subpath)| {
            let (above, _) = ancestors(path).find(|(_, below)| *below == subpath.as_str())?;
            let is_own = own.is_per_slot && subpath == SINGLE_FILE && exists;
            (!is_own).then(|| (above, Home::of(volume).join(subpath)))
        });
        let shown = self.project.shown(path, &wish.item);
        let left = match running {
            // If `x-volume` gives the directory another volume, its contents follow.
            Some((above, _)) if self.homes.homes.contains_key(above) => return outer,
            Some((_, home)) if outer.as_ref() == Some(&home) => return outer,
            Some((_, home)) => Some(home),
            None if exists => {
                if let Some(outer) = outer {
                    wish.item.warn(format!(
                        "{shown} stays in its volume {}, separate from ./{} in volume {}: to share the data, copy it \
                         to the second volume, remove the stack and the first volume, and deploy again",
                        own.volume, outer.subpath, outer.volume
                    ));
                }
                return Some(own);
            }
            None if outer.is_some() => return outer,
            None => self.left_behind(path),
        };
        let Some(home) = left else { return Some(own) };
        wish.item.warn(format!(
            "{shown} stays at ./{} in volume {}, which belongs to a parent directory: to use a new volume, write the \
             service's mount in the long form (type, source, target), and add x-volume: NAME to it",
            home.subpath, home.volume
        ));
        Some(home)
    }

    fn name(&self, path: &str) -> String {
        let chosen = self
            .project
            .volumes
            .get(&Owner::Path(path.to_owned()))
            .cloned();
        chosen.unwrap_or_else(|| plain_name(&self.project.relative(path), self.project))
    }

    /// The place of a path in the volume of a directory that no container writes to any more.
    fn left_behind(&self, path: &str) -> Option<Home> {
        ancestors(path).skip(1).find_map(|(above, below)| {
            let (name, owner) = (self.name(above), Owner::Path(above.to_owned()));
            let is_free = || {
                let mut others = self
                    .project
                    .volumes
                    .iter()
                    .filter(|(other, _)| **other != owner);
                !self.project.definitions.has_name(&name) && others.all(|(_, other)| *other != name)
            };
            (self.existing.contains(&name) && is_free()).then(|| Home::of(&name).join(below))
        })
    }
}
