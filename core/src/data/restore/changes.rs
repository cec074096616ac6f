//! Says what a restore changes. The lines come from the two states, so they cannot promise more than `apply` does.

use crate::model::{Service, StackPhase};
use crate::rules::guards::with_warning;
use crate::state::State;

/// One line for each object that differs and each guard that ends or lets more clients in, sorted. No line contains a
/// secret.
pub(super) fn between(before: &State, after: &State) -> Vec<String> {
    let mut lines = Vec::new();
    for network in after.networks() {
        let (name, forward) = (&network.spec.name, network.spec.forward);
        match before.network(&network.id) {
            None => lines.push(format!("create network {name}")),
            Some(old) if old.spec != network.spec => {
                lines.push(format!("update network {name} (forward={forward})"));
            }
            Some(_) => {}
        }
    }
    for file in after.files().filter(|file| !file.replaced) {
        let (kind, name) = (file.kind, &file.spec.name);
        match before.file_named(kind, name) {
            None => lines.push(format!("create {kind} {name}")),
            Some(old) if old.spec != file.spec => lines.push(format!("update {kind} {name}")),
            Some(_) => {}
        }
    }
    for file in before.files().filter(|file| !file.replaced) {
        let (kind, name) = (file.kind, &file.spec.name);
        if after.file_named(kind, name).is_none() {
            lines.push(format!("remove {kind} {name}"));
        }
    }
    let services = after.services().filter(|it| it.spec.one_off.is_none());
    lines.extend(services.filter_map(|new| {
        let line = service(before.service(&new.id), new)?;
        Some(with_warning(&line, crate::guards::lost(before, &new.spec)))
    }));
    for volume in after.volumes() {
        if before.volume(&volume.name).is_none() {
            let (name, host) = (&volume.name, &volume.hostname);
            lines.push(format!("expect volume {name} on {host}"));
        }
    }
    for certificate in after.certificates() {
        if before.certificate(&certificate.name).is_none() {
            lines.push(format!("create certificate {}", certificate.name));
        }
    }
    for stack in after
        .stacks()
        .filter(|stack| stack.phase == StackPhase::Running)
    {
        if stack.expiry.is_some() && before.stack(&stack.id) != Some(stack) {
            let name = &stack.name;
            lines.push(format!(
                "suspend the expiry of stack {name} until its next deployment"
            ));
        }
    }
    for stack in before
        .stacks()
        .filter(|stack| stack.phase == StackPhase::Running)
    {
        if stack.expiry.is_some() && after.stack(&stack.id).is_none() {
            let name = &stack.name;
            lines.push(format!(
                "replace preview {name} with the stack of that name in the backup"
            ));
        }
    }
    let staying = after.services().filter(|it| !it.removing);
    let specs = Vec::from_iter(staying.map(|it| &it.spec));
    let mut opened = crate::guards::opened(before.services(), &specs, |_| true);
    for spec in &specs {
        opened.extend(crate::guards::returning(before, after, spec));
    }
    lines.extend(opened.iter().map(|text| format!("warning: {text}")));
    lines.sort();
    lines
}

fn service(old: Option<&Service>, new: &Service) -> Option<String> {
    let (name, is_triggered) = (&new.spec.name, new.spec.is_triggered());
    let is_job = new.spec.mode.is_job() && !is_triggered;
    let (verb, effect) = match old {
        None if is_job => ("create", " (the job runs again)"),
        None => ("create", ""),
        Some(old) if new.removing && !old.removing => ("remove", ""),
        Some(old) if old.spec == new.spec && old.gate != new.gate => {
            ("keep", " (the running deployment no longer changes it)")
        }
        Some(old) if old.spec == new.spec => return None,
        Some(old) if old.spec_version == new.spec_version => ("update", " (no task is replaced)"),
        Some(_) if is_triggered => ("update", ""),
        Some(_) if is_job => ("update", " (the job runs again)"),
        Some(_) => ("update", " (its tasks are replaced)"),
    };
    Some(format!("{verb} service {name}{effect}"))
}
