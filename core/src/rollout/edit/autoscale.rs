//! Edits of autoscaling.

use super::parts::AUTOSCALE;
use super::{EditError, Result, ServiceSettings};
use crate::model::{Autoscale, ServiceSpec};

/// Carries autoscaling and its number of tasks over to a whole new specification, such as that of `stack deploy`.
/// Autoscaling that a Compose file has turned on ends when the file no longer has it.
pub fn keep_autoscaling(old: &ServiceSpec, new: &mut ServiceSpec) {
    let was_in_file = old.origins.from_file.iter().any(|name| name == AUTOSCALE);
    let ends = was_in_file && new.autoscale.is_none();
    if old.autoscale.is_some() && old.mode.kind() == new.mode.kind() && !ends {
        new.autoscale = new.autoscale.or(old.autoscale);
        new.mode = old.mode;
    }
}

pub(super) fn edit(autoscale: &mut Option<Autoscale>, set: &ServiceSettings) -> Result {
    let kept = autoscale.filter(|_| !set.no_autoscale);
    if kept.is_some() && set.replicas.is_some() && set.autoscale.is_none() {
        return Err(EditError::Autoscaled);
    }
    let cpu_percent = set.autoscale_cpu.or(kept.and_then(|kept| kept.cpu_percent));
    *autoscale = match set.autoscale.or(kept) {
        Some(range) => Some(Autoscale {
            cpu_percent,
            ..range
        }),
        None if cpu_percent.is_some() => return Err(EditError::NoAutoscale),
        None => None,
    };
    Ok(())
}
