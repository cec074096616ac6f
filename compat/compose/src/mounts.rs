//! Volumes, paths of the host and temporary file systems: `volumes`, `volumes_from` and `tmpfs`.

use std::collections::{BTreeMap, BTreeSet};

use swarmlet_core::model::{Mount, MountKind, VolumeOptions};

use crate::definitions::Kind;
use crate::item::Item;
use crate::local_mounts::Local;
pub(crate) use crate::mount_list::{Listed, lenders, listed};
use crate::mount_syntax::{Written, short_option};
use crate::project::Project;
use crate::service::Draft;
use crate::volume_names::{Owner, PER_SLOT};
use crate::{backup, gaps, notes, paths};

/// The paths on the user's machine to which a service may write.
pub(crate) fn written_paths(service: &Item<'_>, project: &Project<'_>) -> Vec<String> {
    let mounts = service.entry("volumes").map(|field| field.items());
    let mounts = mounts.into_iter().flatten();
    let written = mounts.filter_map(|item| {
        let mount = Written::read(&item).filter(|mount| mount.is_local() && !mount.read_only)?;
        project.client_path(&mount.source, &item)
    });
    written.collect()
}

/// Reads `volumes` and `volumes_from`. The draft already has all other mounts, and its mode.
pub(crate) fn volumes(service: &Item<'_>, draft: &mut Draft<'_>) {
    let mounts = listed(service, draft.project);
    let others = draft.container.mounts.iter().map(|mount| &mount.target);
    let others = others.chain(draft.container.files().map(|(_, file)| &file.target));
    let all = others.chain(mounts.iter().map(|mount| &mount.written.target));
    let taken: BTreeSet<String> = all
        .map(|target| target.trim_end_matches('/').to_owned())
        .collect();
    let mut marks = Vec::new();
    for mount in &mounts {
        add(mount, &taken, draft);
        marks.extend(backup::read(mount, draft));
    }
    backup::label(marks, draft);
}

/// Adds a mount to the specification. `taken` are the paths in the container that have mounts.
fn add(mount: &Listed<'_>, taken: &BTreeSet<String>, draft: &mut Draft<'_>) {
    let (written, item) = (mount.written.clone(), &mount.item);
    if gaps::check_mount(item).is_none() {
        return;
    }
    let (kind, is_local) = (written.kind(), written.is_local());
    let Written {
        source,
        target,
        read_only,
        is_explicit,
        mut options,
        short,
        ..
    } = written;
    for option in short {
        short_option(&option, kind, &mut options, item);
    }
    let source = match kind {
        MountKind::Bind => {
            let Some(path) = draft.project.client_path(&source, item) else {
                return;
            };
            if is_local {
                let local = Local {
                    path: &path,
                    shown: &draft.project.shown(&path, item),
                    target: &target,
                    read_only,
                    is_explicit: is_explicit && !read_only,
                    taken,
                    item,
                };
                return paths::mount(&local, draft);
            }
            if !options.bind.create_source {
                notes::host_path(&path, item);
            }
            path
        }
        MountKind::Volume if source.is_empty() => {
            options.volume.labels.extend(draft.project.labels());
            let name = anonymous(&target, &mount.from, draft);
            // Compose refuses `:/data`, but stacks with such a volume exist.
            let is_lost = match item.is_map() {
                true => item.entry("source").is_some(),
                false => item.text().is_some_and(|text| text.starts_with(':')),
            };
            if is_lost {
                item.warn(format!(
                    "the source is empty, so each task keeps {target} in its own volume {}: specify a source or set \
                     its variable. To keep these volumes, specify only the target path",
                    name.replace(PER_SLOT, ".SLOT")
                ));
            }
            name
        }
        MountKind::Volume => {
            if source.contains('/') {
                return item.error(format!(
                    "invalid volume name {source:?}: write ./{source} for a path"
                ));
            }
            if source.contains("{{")
                && draft
                    .project
                    .definitions
                    .get(Kind::Volume, &source)
                    .is_none()
            {
                return item.error(format!(
                    "volume {source} is not defined: write a plain KEY here, and add KEY: {{name: {source:?}}} under \
                     volumes: at the top of the file"
                ));
            }
            let Some(name) = defined(mount, &mut options.volume, draft) else {
                return;
            };
            name
        }
        MountKind::Tmpfs => String::new(),
    };
    draft.container.mounts.push(Mount {
        kind,
        source,
        target,
        read_only,
        options,
    });
}

/// The name of a volume from the top of the file, whose options are added.
fn defined(mount: &Listed<'_>, options: &mut VolumeOptions, draft: &Draft<'_>) -> Option<String> {
    let (key, target) = (&mount.written.source, mount.written.target());
    let definitions = &draft.project.definitions;
    if let Some(volume) = definitions.get(Kind::Volume, key) {
        gaps::check_volume(&volume.item)?;
    }
    // Version 0.4.0 made an anonymous volume of an empty name. The default name would replace the task, without its data.
    let kept = definitions
        .get(Kind::Volume, key)
        .filter(|volume| volume.has_empty_name && is_deployed_anonymous(target, draft));
    let volume = kept.or_else(|| definitions.find(Kind::Volume, key, &mount.item))?;
    if !volume.external {
        options.driver = volume.driver.clone();
        options.labels.extend(volume.labels.clone());
    }
    if kept.is_none() {
        return Some(volume.name.clone());
    }
    mount.item.warn(format!(
        "the name of volume {key} is empty, so the deployed service keeps {target} in an anonymous volume, which has no \
         backup and ends with its task: give the volume a name; for the commands that save its data, run `swarmlet doctor`"
    ));
    Some(String::new())
}

fn is_deployed_anonymous(target: &str, draft: &Draft<'_>) -> bool {
    let own = draft.project.service_name(draft.name);
    // A check without a cluster reports only certain mistakes.
    let Some(deployed) = draft.project.deployed else {
        return true;
    };
    let specs = deployed.services.iter();
    let containers = specs.flat_map(|spec| spec.container_names().zip(&spec.task.containers));
    let mut mounts = containers
        .filter(|(name, _)| *name == own)
        .flat_map(|(_, container)| &container.mounts);
    mounts.any(|mount| {
        mount.kind == MountKind::Volume
            && mount.source.is_empty()
            && mount.target.trim_end_matches('/') == target
    })
}

/// The name of a volume that has none in the file. The engine would delete an anonymous volume with each container that
/// is replaced; Compose passes it on to the next one. Each task has its volume, and a global service one on each node.
/// `from` is the service that declares it.
fn anonymous(target: &str, from: &Item<'_>, draft: &Draft<'_>) -> String {
    let owner = Owner::Target(
        from.name.to_owned(),
        target.trim_end_matches('/').to_owned(),
    );
    let name = paths::volume_name(&owner, draft.project);
    let mode = from.find("deploy.mode").and_then(|mode| mode.text());
    if mode.is_some_and(|mode| mode.starts_with("global")) {
        name
    } else if from.name == draft.name {
        name + PER_SLOT
    } else {
        // As in Compose, `volumes_from` means the first container of a service.
        name + ".1"
    }
}

/// `tmpfs: /run` or `tmpfs: [/run, "/tmp:size=64m"]`. Of several with one target, the last one counts.
pub(crate) fn tmpfs(field: &Item<'_>, draft: &mut Draft<'_>) {
    let mut mounts = BTreeMap::new();
    for item in field.one_or_more() {
        let text = item.text().unwrap_or_default();
        let (target, options) = text.split_once(':').unwrap_or((text, ""));
        let options = options.split(',').filter(|option| !option.is_empty());
        let written = Written {
            kind: Some(MountKind::Tmpfs),
            target: target.to_owned(),
            short: options.map(str::to_owned).collect(),
            ..Written::default()
        };
        let from = field.clone();
        mounts.insert(
            written.target().to_owned(),
            Listed {
                written,
                item,
                from,
            },
        );
    }
    for mount in mounts.values() {
        add(mount, &BTreeSet::new(), draft);
    }
}
