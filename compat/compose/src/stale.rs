//! Volumes that hide the result of a build.
//!
//! An engine fills a volume from the image only once, so later builds do not reach it. A volume for data looks the same
//! in the file, and the image does not exist yet. The name of the directory and the Dockerfile tell the two apart.

use std::path::{Path, PathBuf};

use swarmlet_core::model::{MountKind, path_below};

use crate::build::Build;
use crate::item::Item;
use crate::limits::MAX_ENTRIES;
use crate::message::Log;
use crate::mounts;
use crate::paths::clean;
use crate::project::{Project, Service};

/// The directories that package managers and bundlers write.
const BUILT: [&str; 14] = [
    ".next",
    ".venv",
    "_build",
    "assets",
    "build",
    "bundle",
    "deps",
    "dist",
    "node_modules",
    "site-packages",
    "static",
    "staticfiles",
    "vendor",
    "venv",
];

/// An image without a shell cannot run `mkdir`, so its Dockerfile copies the empty directory for its data.
const DATA: [&str; 6] = ["data", "database", "db", "state", "storage", "uploads"];

/// Warns about each volume of a built service that keeps the files of the first build.
pub(crate) fn check(item: &Item<'_>, service: &Service, project: &Project<'_>) {
    let Some(build) = &service.build else { return };
    // The mistakes in the mounts are reported already.
    let silent = Log::default();
    let mounts = mounts::listed(&item.with_log(&silent), project);
    let mut copied = None;
    for mount in &mounts {
        let (written, target) = (&mount.written, mount.written.target());
        let no_copy =
            written.options.volume.no_copy || written.short.iter().any(|it| it == "nocopy");
        if written.kind() != MountKind::Volume || no_copy {
            continue;
        }
        let copied = copied.get_or_insert_with(|| destinations(build, project));
        let is_one_of = |names: &[&str]| names.iter().any(|name| Path::new(target).ends_with(name));
        let is_data = is_one_of(&DATA) || target.starts_with("/var/lib/");
        if !is_one_of(&BUILT) && (is_data || !copied.iter().any(|path| path.starts_with(target))) {
            continue;
        }
        let mut others = mounts.iter().map(|other| &other.written);
        let outer = others.find(|it| it.is_local() && path_below(it.target(), target).is_some());
        let outer = outer
            .map(|it| format!(" and the mount of {}", it.source))
            .unwrap_or_default();
        mount.item.with_log(project.log).warn(format!(
            "the volume keeps {target} as it was in the first build, and hides later builds: if it holds no data of its \
             own, remove this mount{outer}. If it holds data, such as a database, keep it"
        ));
    }
}

/// Where the stage that is built copies files to, as far as single lines of the Dockerfile say.
fn destinations(build: &Build, project: &Project<'_>) -> Vec<PathBuf> {
    let default = format!("{}/Dockerfile", build.context);
    let bytes = match &build.dockerfile_inline {
        Some(text) => text.clone().into_bytes(),
        None if build.is_remote() => Vec::new(),
        // The build reports a file that cannot be read.
        None => project
            .read(build.dockerfile.as_ref().unwrap_or(&default))
            .unwrap_or_default(),
    };
    let (mut directory, mut found, mut is_target) = (PathBuf::from("/"), Vec::new(), false);
    for line in String::from_utf8_lossy(&bytes).lines().take(MAX_ENTRIES) {
        let mut words = line.split_whitespace();
        let instruction = words.next().unwrap_or_default().to_ascii_uppercase();
        let last = words
            .next_back()
            .unwrap_or_default()
            .trim_matches(['"', ']']);
        match instruction.as_str() {
            "FROM" if is_target => break,
            "FROM" => {
                is_target = build.target.as_deref() == Some(last);
                found.clear();
            }
            "WORKDIR" => directory.push(last),
            "COPY" | "ADD" if last != "\\" => found.push(clean(&directory.join(last))),
            _ => {}
        }
    }
    found
}
