//! Expands placeholders such as `{{.Task.Slot}}` in host names, environment variables and mounts.

use std::borrow::Cow;

use swarmlet_core::model::{MAX_HOSTNAME, Mount, Part, Task, template};

use super::{RuntimeError, Scope};

/// Replaces every placeholder in `text`.
///
/// # Errors
/// [`RuntimeError::Rejected`] for a placeholder that is unknown or not closed.
pub(crate) fn expand(text: &str, scope: &Scope, task: &Task) -> Result<String, RuntimeError> {
    let parts = template(text).map_err(|error| RuntimeError::Rejected(error.to_string()))?;
    Ok(parts
        .into_iter()
        .map(|part| value(part, scope, task))
        .collect())
}

/// Replaces the placeholders in a host name.
///
/// # Errors
/// The same as for [`expand`], and for a name that Linux does not accept.
pub(super) fn expand_hostname(
    text: &str,
    scope: &Scope,
    task: &Task,
) -> Result<String, RuntimeError> {
    let name = expand(text, scope, task)?;
    if name.len() > MAX_HOSTNAME {
        return Err(RuntimeError::Rejected(format!(
            "host name {name:?} is too long: {} characters, at most {MAX_HOSTNAME}",
            name.len()
        )));
    }
    Ok(name)
}

/// Replaces the placeholders in a mount.
///
/// # Errors
/// The same as for [`expand`].
pub(super) fn expand_mount(
    mount: &Mount,
    scope: &Scope,
    task: &Task,
) -> Result<Mount, RuntimeError> {
    let mut expanded = mount.clone();
    let Mount {
        source,
        target,
        options,
        ..
    } = &mut expanded;
    for text in [source, target].into_iter().chain(options.templates_mut()) {
        *text = expand(text, scope, task)?;
    }
    Ok(expanded)
}

pub(crate) fn value<'a>(part: Part<'a>, scope: &Scope, task: &Task) -> Cow<'a, str> {
    match part {
        Part::Text(text) => text,
        Part::Placeholder(placeholder) => {
            placeholder.value(task, &scope.node, &scope.hostname).into()
        }
        Part::Property(property) => property
            .value(&task.service_labels, std::env::consts::ARCH)
            .into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::fake;

    #[track_caller]
    fn check(text: &str, expected: Result<&str, &str>) {
        let task = fake::task(7, |task| task.slot = 3);
        let scope = fake::scope("/tasks");
        let found = expand(text, &scope, &task).map_err(|error| error.to_string());
        match expected {
            Ok(expected) => assert_eq!(found.as_deref(), Ok(expected)),
            Err(part) => {
                let error = found.unwrap_err();
                assert!(error.contains(part), "{error}");
            }
        }
    }

    #[test]
    fn placeholders_are_replaced() {
        check("plain", Ok("plain"));
        check("", Ok(""));
        check(
            "{{.Service.Name}}-{{ .Task.Slot }}.{{.Node.Hostname}}!",
            Ok("ng-3.host1!"),
        );
        check("{{.Task.Name}}", Ok("ng.3.0000000000000000000000007"));
        check(r#"{{"{{"}}.Task.Slot}}"#, Ok("{{.Task.Slot}}"));
    }

    #[test]
    fn host_names_fit_linux() {
        let task = fake::task(7, |task| task.service_name = "a".repeat(60));
        let scope = fake::scope("/tasks");
        let text = "{{.Service.Name}}-{{.Task.Slot}}";
        assert_eq!(expand_hostname(text, &scope, &task).unwrap().len(), 62);
        let error = expand_hostname("{{.Service.Name}}.{{.Node.Hostname}}", &scope, &task);
        let error = error.unwrap_err().to_string();
        assert!(error.contains("is too long: 66 characters"), "{error}");
    }

    #[test]
    fn a_global_task_has_its_node_for_a_slot() {
        let task = fake::task(7, |task| task.home.clone_from(&task.node));
        let node = task.node.clone().unwrap();
        let scope = fake::scope("/tasks");
        let found = expand("{{.Task.Slot}} {{.Task.Name}}", &scope, &task).unwrap();
        assert_eq!(found, format!("{node} ng.{node}.{}", task.id));
    }

    #[test]
    fn unknown_ones_are_refused() {
        check("{{.Task.Nmae}}", Err("unknown placeholder {{.Task.Nmae}}"));
        check("a{{.Task", Err("is not closed"));
    }

    #[test]
    fn a_label_is_inserted_as_text() {
        let task = fake::task(7, |task| {
            task.service_labels = [("a".to_owned(), "{{.Task.ID}}".to_owned())].into()
        });
        let text = "{{.Service.Labels.a}}|{{index .Service.Labels `b`}}|{{.Node.Platform.OS}}";
        assert_eq!(
            expand(text, &fake::scope("/tasks"), &task).unwrap(),
            "{{.Task.ID}}||linux"
        );
    }
}
