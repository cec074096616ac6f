//! Finds the places outside named volumes to which a container can write, and whether it has changed them.

use std::collections::VecDeque;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use bollard::models::{ContainerInspectResponse, MountPoint};
use swarmlet_core::model::{
    Mount, MountKind, MountOptions, NAMESPACE_LABEL, OneOff, Timestamp, path_below,
};

use super::covering::coverings;
use super::slot_moves;
use super::volumes::is_anonymous;
use super::{files, label};

/// The magic numbers of NFS, SMB in three versions, FUSE, Ceph, 9P, AFS in two versions, Lustre, OCFS2 and GFS2.
const NETWORK_FILE_SYSTEMS: [u32; 12] = [
    0x6969,
    0x517b,
    0xff53_4d42,
    0xfe53_4d42,
    0x6573_5546,
    0x00c3_6400,
    0x0102_1997,
    0x5346_414f,
    0x6b41_4653,
    0x0bd0_0bd0,
    0x7461_636f,
    0x0116_1970,
];

/// A task's container that has such places.
#[derive(Debug, Clone)]
pub(super) struct Writer {
    pub(super) container: String,
    pub(super) task: String,
    pub(super) task_name: String,
    pub(super) service: String,
    pub(super) stack: String,
    pub(super) node: String,
    /// A step or a `run` has no successor.
    pub(super) is_one_off: bool,
    pub(super) is_running: bool,
    /// In nanoseconds, like the times of files.
    created_ns: u64,
    started_ns: Option<u64>,
    /// The latest of its creation, its start and its end.
    pub(super) active_at: Timestamp,
    /// Host paths come last, because a file server may hang.
    pub(super) places: Vec<Writable>,
}

/// One place to which a container can write.
#[derive(Debug, Clone)]
pub(super) struct Writable {
    /// In the container.
    pub(super) path: String,
    /// On the host.
    pub(super) source: PathBuf,
    pub(super) kind: WritableKind,
    /// For an image's `VOLUME`: the directories of the named volumes and host paths that are mounted below it.
    inner: Vec<PathBuf>,
    /// What the engine has created in it for all mounts below it.
    mount_points: Vec<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WritableKind {
    /// The copy of a relative file.
    File,
    /// An anonymous volume.
    Volume,
    HostPath,
}

impl Writer {
    /// `None` if the container has no such place.
    pub(super) fn of(found: &ContainerInspectResponse) -> Option<Self> {
        let labels = found.config.as_ref()?.labels.as_ref()?;
        let label = |name: &str| labels.get(name).cloned().unwrap_or_default();
        let task = labels.get(label::TASK)?;
        let points = found.mounts.iter().flatten();
        let mut places = Vec::from_iter(points.filter_map(|point| writable(found, task, point)));
        if places.is_empty() {
            return None;
        }
        let covered = coverings(found.clone());
        places.retain(|place| covered.iter().all(|other| other.path != place.path));
        places.sort_by(|one, other| (one.kind, &one.path).cmp(&(other.kind, &other.path)));
        let state = found.state.as_ref()?;
        // The engine writes the year 1 for what has not happened.
        let time = |text: &Option<String>| swarmlet_core::moment::nanoseconds(text.as_ref()?);
        let (created_ns, started_ns) = (time(&found.created)?, time(&state.started_at));
        let active_ns = [Some(created_ns), started_ns, time(&state.finished_at)];
        Some(Self {
            container: found.id.clone()?,
            task: task.clone(),
            task_name: label(label::TASK_NAME),
            service: label(label::SERVICE),
            stack: label(NAMESPACE_LABEL),
            node: label(label::NODE),
            is_one_off: labels.contains_key(OneOff::LABEL),
            is_running: state.running == Some(true),
            created_ns,
            started_ns,
            active_at: Timestamp(active_ns.into_iter().flatten().max()? / 1_000_000),
            places,
        })
    }

    /// The same container, after someone has removed it. It has ended by `now` at the latest.
    pub(super) fn removed_by(&self, now: Timestamp) -> Self {
        Self {
            is_running: false,
            active_at: if self.is_running { now } else { self.active_at },
            ..self.clone()
        }
    }

    pub(super) fn has_started(&self) -> bool {
        self.started_ns.is_some()
    }

    /// The places whose data passes to a successor.
    pub(super) fn slot_places(&self) -> impl Iterator<Item = &Writable> {
        let places = self.places.iter();
        places.filter(|place| place.kind != WritableKind::HostPath && !self.is_one_off)
    }

    /// Whether a place has other content than the container would get again. It reads the disk.
    pub(super) fn has_changed(&self, place: &Writable) -> bool {
        match place.kind {
            WritableKind::File => {
                let found = place.source.metadata();
                let is_touched = found.is_ok_and(|file| self.is_modified(&file));
                slot_moves::has_changed_file(&place.source, is_touched)
            }
            WritableKind::Volume if slot_moves::is_inherited(&place.source) => true,
            // Mount points are new, and so are the times of the directories above them.
            WritableKind::Volume => search(place, |path, found| {
                self.is_new(found)
                    && !place
                        .mount_points
                        .iter()
                        .any(|point| point.starts_with(path))
            }),
            WritableKind::HostPath => is_on_local_disk(&place.source) && self.has_written(place),
        }
    }

    /// Whether a place has a new regular file. Directories and sockets come and go without any data.
    pub(super) fn has_written(&self, place: &Writable) -> bool {
        search(place, |_, found| found.is_file() && self.is_new(found))
    }

    /// The engine copies the image's files before the start, and keeps the modification times of regular files. It records
    /// the start a moment after the process has begun.
    fn is_new(&self, found: &Metadata) -> bool {
        self.started_ns.is_some_and(|started_ns| {
            nanoseconds(found.ctime(), found.ctime_nsec()) > started_ns
                || (found.is_file() && self.is_modified(found))
        })
    }

    fn is_modified(&self, found: &Metadata) -> bool {
        nanoseconds(found.mtime(), found.mtime_nsec()) > self.created_ns
    }
}

impl Writable {
    /// Whether a named volume or a host path below this `VOLUME` is empty.
    pub(super) fn has_empty_mount(&self) -> bool {
        self.inner.iter().any(|directory| {
            fs::read_dir(directory).is_ok_and(|entries| {
                let mut entries = entries.flatten();
                entries.all(|entry| entry.file_name() == "lost+found")
            })
        })
    }
}

fn writable(found: &ContainerInspectResponse, task: &str, point: &MountPoint) -> Option<Writable> {
    let path = point
        .destination
        .clone()
        .filter(|_| point.rw == Some(true))?;
    let source = point.source.as_deref()?;
    let asked = request(found, point);
    let kind = if is_unnamed(point) {
        // With a source or with driver options, the volume outlasts the container.
        let options = asked.and_then(|mount| mount.volume_options.as_ref());
        let lasts = asked
            .is_some_and(|mount| mount.source.as_ref().is_some_and(|name| !name.is_empty()))
            || options.is_some_and(|options| options.driver_config.is_some());
        (!lasts).then_some(WritableKind::Volume)?
    } else if files::is_copy_path(source, task, &path) {
        WritableKind::File
    } else {
        (point.typ.as_deref() == Some("bind") && is_host_data(source, task))
            .then_some(WritableKind::HostPath)?
    };
    let mut place = Writable {
        source: source.into(),
        path,
        kind,
        inner: Vec::new(),
        mount_points: Vec::new(),
    };
    let temporary = found
        .host_config
        .iter()
        .flat_map(|host| &host.tmpfs)
        .flatten();
    let others = found.mounts.iter().flatten();
    let others = others.filter_map(|other| Some((other.destination.as_ref()?, Some(other))));
    for (target, other) in others.chain(temporary.map(|(target, _)| (target, None))) {
        let Some(below) = path_below(&place.path, target).filter(|below| !below.is_empty()) else {
            continue;
        };
        place.mount_points.push(place.source.join(below));
        if kind == WritableKind::Volume && asked.is_none() {
            place
                .inner
                .extend(other.and_then(|other| written_directory(found, other)));
        }
    }
    Some(place)
}

fn request<'a>(
    found: &'a ContainerInspectResponse,
    point: &MountPoint,
) -> Option<&'a bollard::models::Mount> {
    let mut requested = found
        .host_config
        .iter()
        .flat_map(|host| &host.mounts)
        .flatten();
    requested.find(|mount| {
        let target = mount.target.as_deref();
        target.map(|path| path.trim_end_matches('/')) == point.destination.as_deref()
    })
}

fn is_unnamed(point: &MountPoint) -> bool {
    point.name.as_deref().is_some_and(is_anonymous)
}

/// The node itself mounts files from the task's directory, and parts of volumes.
fn is_host_data(source: &str, task: &str) -> bool {
    let mount = Mount {
        kind: MountKind::Bind,
        source: source.to_owned(),
        target: String::new(),
        read_only: false,
        options: MountOptions::default(),
    };
    mount.is_written_data()
        && !source
            .split('/')
            .any(|part| part == task || part == "_data")
}

fn written_directory(found: &ContainerInspectResponse, point: &MountPoint) -> Option<PathBuf> {
    let root = point.source.as_ref();
    let root = root.filter(|_| point.rw == Some(true) && !is_unnamed(point))?;
    let options = request(found, point).and_then(|mount| mount.volume_options.as_ref());
    let subpath = options.and_then(|options| options.subpath.as_deref());
    Some(Path::new(root).join(subpath.unwrap_or_default()))
}

fn is_on_local_disk(path: &Path) -> bool {
    // The field is signed, and its width depends on the architecture.
    rustix::fs::statfs(path)
        .is_ok_and(|found| !NETWORK_FILE_SYSTEMS.contains(&(found.f_type as u32)))
}

/// Whether the place or anything in it on the same disk matches. Programs mostly write near the top, so that comes first.
fn search(place: &Writable, matches: impl Fn(&Path, &Metadata) -> bool) -> bool {
    let Ok(top) = place.source.metadata() else {
        return false;
    };
    if matches(&place.source, &top) {
        return true;
    }
    let mut directories = VecDeque::from([place.source.clone()]);
    while let Some(directory) = directories.pop_front() {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let path = entry.path();
            if place.mount_points.contains(&path) {
                continue;
            }
            let Ok(found) = entry.metadata() else {
                continue;
            };
            if found.is_dir() && found.dev() != top.dev() {
                continue;
            }
            if matches(&path, &found) {
                return true;
            }
            directories.extend(found.is_dir().then_some(path));
        }
    }
    false
}

fn nanoseconds(seconds: i64, fraction_ns: i64) -> u64 {
    let total = seconds
        .saturating_mul(1_000_000_000)
        .saturating_add(fraction_ns);
    u64::try_from(total).unwrap_or(0)
}
