//! Finds out who uses a secret or a config.

use crate::model::{ContainerSpec, FileId, ServiceId, ServiceSpec, TaskSpec};
use crate::state::State;

/// The limit for the contents of all secrets and configs together. Each manager has them in memory, writes them to each
/// snapshot, and hashes them with the state.
pub(crate) const MAX_TOTAL_BYTES: usize = 64 << 20;

/// The name of a service that uses a version: its tasks have the file, or get it when they start. The tasks of a
/// service that is being removed do not start again.
pub(crate) fn user<'a>(state: &'a State, id: &FileId) -> Option<&'a str> {
    let is_kept = |id: &ServiceId| state.service(id).is_some_and(|found| !found.removing);
    let mut services = state.services().filter(|service| !service.removing);
    let mut tasks = state
        .tasks()
        .filter(|task| refers(&task.spec, id) && task.needs_files() && is_kept(&task.service));
    let service = services.find(|service| needs(&service.spec, id));
    service
        .map(|service| service.spec.name.as_str())
        .or_else(|| tasks.next().map(|task| task.service_name.as_str()))
}

/// Whether the containers or the ports of a service use a version.
pub(crate) fn needs(spec: &ServiceSpec, id: &FileId) -> bool {
    refers(&spec.task, id) || spec.port_secrets().any(|(_, own)| own == Some(id))
}

/// Whether a version is the certificate of a port.
pub(crate) fn is_certificate(spec: &ServiceSpec, id: &FileId) -> bool {
    spec.tls().any(|tls| tls.secret_id.as_ref() == Some(id))
}

fn refers(spec: &TaskSpec, id: &FileId) -> bool {
    let mut files = spec.containers.iter().flat_map(ContainerSpec::files);
    files.any(|(_, file)| file.id.as_ref() == Some(id))
}
