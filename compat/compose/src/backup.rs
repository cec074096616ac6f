//! `x-backup` of a volume or of a mount, which becomes labels of the services that mount the volume.
//!
//! ```yaml
//! services:
//!   db:
//!     volumes:
//!       - {type: bind, source: ./data, target: /var/lib/mysql, x-backup: mariadb}
//! volumes:
//!   uploads:
//!     x-backup: live
//!   data:
//!     x-backup: postgres
//!   notes:
//!     x-backup: {dump: sqlite3 /notes/db .dump, load: sqlite3 -bail /notes/db}
//! ```
//!
//! Among the marks of one volume, the order of precedence is a dump, `true`, `live` and `false`. The others get a warning.

use std::collections::{BTreeMap, BTreeSet};

use swarmlet_core::backup_schedule::mark_warnings;
use swarmlet_core::model::{
    BACKUP_LABEL, BackupMethod, CONTINUOUS_MARK, Dump, LOAD_LABEL, MountKind,
};

use crate::definitions::Kind;
use crate::item::Item;
use crate::message::{Log, Position};
use crate::mounts::{self, Listed};
use crate::project::{Project, Service};
use crate::service::Draft;
use crate::spelling::is_misspelt;
use crate::values;
use crate::volume_names::PER_SLOT;

pub(crate) const KEY: &str = "x-backup";

/// The warning for the key in any other place.
pub(crate) const MISPLACED: &str = "the key has no effect here: write x-backup in the long form of a mount, or in a volume's \
                                    entry under volumes: at the top of the file";

/// The value of the label for a volume that needs no backup.
const NONE: &str = "false";

/// One `x-backup` that applies to a volume.
#[derive(Debug, Clone)]
pub(crate) struct Mark {
    volume: String,
    /// The values of both labels.
    value: String,
    load: Option<String>,
    at: Position,
    key: String,
    origin: Position,
}

impl Mark {
    fn read(field: &Item<'_>, volume: &str) -> Option<Self> {
        let (value, load) = if field.is_map() {
            commands(field)
        } else {
            (field.parsed(word), None)
        };
        Some(Self {
            volume: volume.to_owned(),
            value: value?,
            load,
            at: field.at.clone(),
            key: field.path.clone(),
            origin: origin(field).clone(),
        })
    }

    /// `None` for `false`.
    fn method(&self) -> Option<BackupMethod> {
        Some(match BackupMethod::parse(&self.value)? {
            BackupMethod::Dump(dump) => {
                BackupMethod::Dump(Dump::new(&dump.command, self.load.as_deref()))
            }
            files => files,
        })
    }
}

/// The marks of a mount and of its volume. The draft already has the mount.
pub(crate) fn read(mount: &Listed<'_>, draft: &Draft<'_>) -> Vec<Mark> {
    let written = &mount.written;
    let mut added = draft.container.mounts.iter();
    let volume =
        added.rfind(|added| added.kind == MountKind::Volume && added.target == written.target);
    // The mount has a warning about its empty name.
    if volume.is_some_and(|volume| volume.source.is_empty()) {
        return Vec::new();
    }
    let definition = draft.project.definitions.get(Kind::Volume, &written.source);
    let definition = definition.filter(|_| written.kind() == MountKind::Volume);
    let mut marks = Vec::from_iter(
        definition.and_then(|found| Mark::read(&found.item.entry(KEY)?, &found.name)),
    );
    // With `volumes_from`, the service that lends the mount marks it.
    let Some(field) = mount
        .item
        .entry(KEY)
        .filter(|_| mount.from.name == draft.name)
    else {
        return marks;
    };
    let Some(volume) = volume else {
        let mut added = draft.container.mounts.iter();
        let path =
            added.rfind(|added| added.kind == MountKind::Bind && added.target == written.target);
        if let Some(path) = path.filter(|_| !written.is_local()) {
            match Mark::read(&field, &path.source) {
                Some(mark) if mark.method().is_some() => {}
                mark => return Vec::from_iter(mark),
            }
        }
        field.warn(match written.kind() {
            MountKind::Bind if written.is_local() => {
                "the key has no effect: the path is uploaded with the stack and has no volume; remove the key, or add \
                 read_only: false to keep changes"
            }
            MountKind::Bind => "the key has no effect: a host path is not backed up; mount a volume, or write x-backup: false",
            MountKind::Tmpfs => "the key has no effect: a tmpfs is not backed up; remove the key, or mount a volume",
            // The mount has an error.
            MountKind::Volume => return marks,
        });
        return marks;
    };
    let Some(mark) = Mark::read(&field, &volume.source) else {
        return marks;
    };
    let method = mark.method();
    if volume.is_shared_volume() && method == Some(BackupMethod::Files) {
        field.warn("the key has no effect: shared storage is backed up only while its tasks run; write x-backup: live, \
            or x-backup: false");
        return marks;
    }
    let is_live_share = volume.is_shared_volume() && method == Some(BackupMethod::Live);
    if method.is_some()
        && !is_live_share
        && (draft.spec.mode.is_global() || !volume.can_be_marked())
    {
        field.warn("the key has no effect: only a local volume on a single node can be backed up; to silence \
            this warning, write x-backup: false");
        return marks;
    }
    // The volume of a single file has nothing else.
    let is_part = !volume.options.volume.subpath.is_empty() && !volume.source.ends_with(PER_SLOT);
    if is_part && matches!(method, Some(BackupMethod::Dump(_))) {
        field.warn(format!(
            "the mount is only a part of volume {}, so a dump would leave the rest of the volume without a backup: \
             write x-backup: true, or move the data to a separate volume",
            volume.source
        ));
    }
    marks.push(mark);
    marks
}

/// Gives a service the labels for the marks of its mounts.
pub(crate) fn label(marks: Vec<Mark>, draft: &mut Draft<'_>) {
    let mut sorted = Vec::from_iter(&marks);
    sorted.sort_by_key(|mark| (mark.method(), mark.value == CONTINUOUS_MARK));
    let winners = BTreeMap::from_iter(sorted.into_iter().map(|mark| (&mark.volume, mark)));
    for (volume, mark) in winners {
        let (labels, name) = (&mut draft.spec.labels, format!("{BACKUP_LABEL}{volume}"));
        if mark.value != NONE || !labels.contains_key(&name) {
            labels.insert(name, mark.value.clone());
        }
        labels.extend(
            mark.load
                .clone()
                .map(|load| (format!("{LOAD_LABEL}{volume}"), load)),
        );
    }
    draft.project.marks.borrow_mut().extend(marks);
}

/// Warns of the marks that have no effect. `items` are the services in the file, in the same order.
pub(crate) fn check(
    document: &Item<'_>,
    items: &[Item<'_>],
    services: &[Service],
    project: &Project<'_>,
) {
    let mut winners = BTreeMap::new();
    for (item, service) in items.iter().zip(services) {
        for warning in mark_warnings(&service.spec) {
            item.warn(warning);
        }
        for (volume, method) in service.spec.backup_marks() {
            let winner = winners.entry(volume).or_insert(BackupMethod::Live);
            *winner = method.max(winner.clone());
        }
    }
    let marks = project.marks.borrow();
    for mark in marks.iter() {
        // The validation of a service knows only its own marks.
        let mut unmarked = services.iter().filter(|service| {
            service
                .spec
                .backup_marks()
                .all(|(volume, _)| volume != mark.volume)
        });
        if winners.get(&*mark.volume) == Some(&BackupMethod::Live)
            && mark.method().is_some()
            && let Some(database) =
                unmarked.find_map(|service| service.spec.database_in(&mark.volume))
        {
            project
                .log
                .error(&mark.at, &mark.key, database.refusal(&mark.volume));
        }
        if winners
            .get(&*mark.volume)
            .is_some_and(|winner| Some(winner) > mark.method().as_ref())
        {
            let text = format!(
                "the key has no effect: another x-backup setting of volume {} takes precedence; remove one of the two",
                mark.volume
            );
            project.log.warn(&mark.at, &mark.key, text);
        }
    }
    // Files also have this key for the anchor of a mark, or of a service that makes backups.
    for field in document
        .entries()
        .iter()
        .filter(|field| is_misspelt(field.name, KEY))
    {
        let is_mark = field.entry("dump").is_some() || (!field.is_map() && !field.is_list());
        if is_mark && !marks.iter().any(|mark| mark.origin == *origin(field)) {
            field.warn(MISPLACED);
        }
    }
    check_unmounted(document, project);
}

fn check_unmounted(document: &Item<'_>, project: &Project<'_>) {
    let volumes = document.entry("volumes").map(|section| section.entries());
    let marked = volumes.into_iter().flatten();
    let marked =
        Vec::from_iter(marked.filter_map(|volume| Some((volume.name, volume.entry(KEY)?))));
    if marked.is_empty() {
        return;
    }
    // Services of other profiles count too. Mistakes in the mounts are reported when the services are read.
    let silent = Log::default();
    let mounts = project
        .items
        .values()
        .flat_map(|service| mounts::listed(&service.with_log(&silent), project));
    let mounts = mounts.filter(|mount| mount.written.kind() == MountKind::Volume);
    let mounted = BTreeSet::from_iter(mounts.map(|mount| mount.written.source));
    for (name, field) in marked.iter().filter(|(name, _)| !mounted.contains(*name)) {
        field.warn(format!(
            "the key has no effect: no service mounts volume {name}; for a path such as ./{name}, write the mount as \
             {{type: bind, source: ./{name}, target: TARGET, x-backup: VALUE}}"
        ));
    }
}

/// Where the value of a mark is written. An alias has the position of its anchor.
fn origin<'a>(field: &Item<'a>) -> &'a Position {
    field.entry("dump").as_ref().unwrap_or(field).value_at()
}

fn word(text: &str) -> Result<String, String> {
    match values::switch(text) {
        Ok(true) => Ok(BackupMethod::Files.to_string()),
        Ok(false) => Ok(NONE.to_owned()),
        Err(_)
            if Dump::is_pair(text)
                || text == CONTINUOUS_MARK
                || text == BackupMethod::Live.to_string() =>
        {
            Ok(text.to_owned())
        }
        Err(_) => Err(format!(
            "invalid value {text:?}: expected true, false, live, postgres, postgres-continuous, mariadb, or the keys dump and load"
        )),
    }
}

/// The values of both labels.
fn commands(field: &Item<'_>) -> (Option<String>, Option<String>) {
    let (mut dump, mut load) = (None, None);
    for entry in field.entries() {
        match entry.name {
            "dump" => dump = Some(command(&entry, "prints the dump, or x-backup: true")),
            "load" => load = Some(command(&entry, "reads the dump")),
            _ => entry.unknown(&["dump", "load"]),
        }
    }
    match (dump, load) {
        (None, None) => (Some(BackupMethod::Files.to_string()), None),
        (Some(""), _) | (_, Some("")) => (None, None),
        (None, Some(_)) => {
            field
                .error("load is set without dump: add dump, with the command that prints the dump");
            (None, None)
        }
        (Some(dump), load) => {
            if Dump::new(dump, load).load.is_none() {
                field.warn(
                    "a dump without a load command is not restored automatically: add load, or use x-backup: \
                     postgres or mariadb",
                );
            }
            (Some(format!("dump:{dump}")), load.map(str::to_owned))
        }
    }
}

/// Empty after an error.
fn command<'a>(entry: &Item<'a>, purpose: &str) -> &'a str {
    let command = entry.text().unwrap_or_default().trim();
    if command.is_empty() && !entry.is_list() && !entry.is_map() {
        entry.error(format!("the command is empty: write one that {purpose}"));
    }
    command
}
