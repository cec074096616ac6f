//! Rules about secrets and configs.

use std::collections::BTreeSet;

use super::{Violation, ensure};
use crate::state::State;

pub(super) fn files(state: &State) -> Result<(), Violation> {
    let mut names = BTreeSet::new();
    for file in state.files().filter(|file| !file.replaced) {
        let (kind, name) = (file.kind, &file.spec.name);
        ensure(names.insert((kind, name)), || {
            format!("two current versions of {kind} {name}")
        })?;
    }
    for service in state.services().filter(|service| !service.removing) {
        for (kind, name, id) in service.spec.files() {
            let exists = id.is_some_and(|id| state.file(id).is_some());
            ensure(exists, || {
                let service = &service.spec.name;
                format!("service {service} uses {kind} {name}, which does not exist")
            })?;
        }
    }
    Ok(())
}
