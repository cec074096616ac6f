//! Which mounts a service has: those of `volumes_from`, and its own.

use std::collections::BTreeSet;

use swarmlet_core::model::MountKind;

use crate::item::Item;
use crate::limits::MAX_LEVELS;
use crate::mount_syntax::Written;
use crate::project::Project;

/// A mount of a service.
pub(crate) struct Listed<'a> {
    pub(crate) written: Written,
    pub(crate) item: Item<'a>,
    /// The service under whose `volumes` it stands.
    pub(crate) from: Item<'a>,
}

/// An entry of `volumes_from`.
pub(crate) struct Lender<'a> {
    pub(crate) service: &'a str,
    pub(crate) item: Item<'a>,
    read_only: bool,
}

/// The mounts of a service. Of several with one target the last one counts, as in Compose.
pub(crate) fn listed<'a>(service: &Item<'a>, project: &Project<'a>) -> Vec<Listed<'a>> {
    let mut mounts = collect(service, project, &mut BTreeSet::new());
    let mut targets = BTreeSet::new();
    mounts.reverse();
    mounts.retain(|mount| targets.insert(mount.written.target().to_owned()));
    mounts.reverse();
    mounts
}

/// Reads `volumes_from`: `SERVICE`, `SERVICE:ro` or `SERVICE:rw`.
pub(crate) fn lenders<'a>(service: &Item<'a>) -> Vec<Lender<'a>> {
    let items = service.entry("volumes_from").map(|field| field.items());
    let lender = |item: Item<'a>| {
        let text = item.text()?;
        let (service, mode) = text.split_once(':').unwrap_or((text, "rw"));
        if !matches!(mode, "ro" | "rw") {
            item.error(format!(
                "unsupported source {text:?}: expected SERVICE or SERVICE:ro, with a service of this stack"
            ));
            return None;
        }
        Some(Lender {
            service,
            item,
            read_only: mode == "ro",
        })
    };
    items.into_iter().flatten().filter_map(lender).collect()
}

fn collect<'a>(
    service: &Item<'a>,
    project: &Project<'a>,
    seen: &mut BTreeSet<&'a str>,
) -> Vec<Listed<'a>> {
    seen.insert(service.name);
    let mut mounts = Vec::new();
    for lender in lenders(service) {
        // Unknown services and cycles are reported with the dependencies.
        let other = project.items.get(lender.service);
        let Some(other) = other.filter(|other| !seen.contains(other.name)) else {
            continue;
        };
        if seen.len() > MAX_LEVELS {
            lender.item.error(format!(
                "volumes_from involves more than {MAX_LEVELS} services: use named volumes instead"
            ));
            break;
        }
        let mut lent = collect(&other.with_log(service.log), project, seen);
        lent.retain(|mount| mount.written.kind() != MountKind::Tmpfs);
        if lender.item.spend(lent.len(), 0).is_none() {
            break;
        }
        for mount in &mut lent {
            mount.written.read_only |= lender.read_only;
        }
        mounts.extend(lent);
    }
    let items = service.entry("volumes").map(|field| field.items());
    for item in items.into_iter().flatten() {
        match Written::read(&item) {
            Some(written) if written.target.starts_with('/') => mounts.push(Listed {
                written,
                item,
                from: service.clone(),
            }),
            Some(written) => item.error(format!(
                "invalid path {:?} in the container: expected an absolute path",
                written.target
            )),
            None => {}
        }
    }
    mounts
}
