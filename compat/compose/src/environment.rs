//! Environment variables of a service: `env_file` and `environment`.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use swarmlet_core::model::{escape_braces, variable};

use crate::dotenv;
use crate::encoding::{self, INVALID, decode};
use crate::item::Item;
use crate::project::Project;
use crate::variables::Values;

/// The variables of a service. Those of `environment` win over those of `env_file`.
pub(crate) fn read(service: &Item<'_>, project: &Project<'_>) -> Vec<String> {
    let (mut own, mut unset) = (Values::new(), BTreeSet::new());
    if let Some(environment) = service.entry("environment") {
        if environment.is_map() {
            environment.entries().iter().for_each(warn_about_number);
        }
        let outer = project.variables(&environment);
        for (name, value) in environment.pairs() {
            // A variable without a value takes the one of the caller's environment. Without that, it is removed.
            let value = value.or_else(|| {
                let value = outer.get(&name)?;
                environment.spend(0, value.len())?;
                Some(value.to_owned())
            });
            match value {
                Some(value) => {
                    own.insert(name, value);
                }
                None => {
                    own.remove(&name);
                    unset.insert(name);
                }
            }
        }
    }
    let mut variables = Values::new();
    if let Some(files) = service.entry("env_file") {
        let (at, mut missing) = (files.value_at().clone(), BTreeSet::new());
        let files = if files.is_list() {
            files.items()
        } else {
            vec![files]
        };
        let mut seen = BTreeSet::new();
        for file in &files {
            if let Some((path, content)) = env_file(file, project, &mut seen) {
                let outer = [&project.variables(file).values, &own];
                dotenv::parse(
                    &path.into(),
                    &content,
                    &outer,
                    &mut variables,
                    &mut missing,
                    file.log,
                );
            }
        }
        service.log.gaps.missing.borrow_mut().insert(at, missing);
    }
    variables.retain(|name, _| !unset.contains(name));
    unset.retain(|name| !own.contains_key(name) && is_plain(name));
    variables.extend(own);
    let entry = |(name, value): (String, String)| {
        if value.contains(INVALID) {
            let field = service.entry("env_file").or(service.entry("environment"));
            let error = encoding::refusal(&format!("variable {name}"));
            field.as_ref().unwrap_or(service).error(error);
        }
        warn_about_placeholders(service, &name, &value);
        format!("{name}={}", literal(value))
    };
    // A name without a value removes the variable of the image.
    variables.into_iter().map(entry).chain(unset).collect()
}

/// Whether an image can be expected to have a variable with this name. Other names could be invalid in a specification.
fn is_plain(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
    !name.is_empty() && name.chars().all(is_allowed)
}

fn warn_about_number(entry: &Item<'_>) {
    if entry.is_changed_by_docker() {
        let text = entry.text().unwrap_or_default();
        entry.warn(format!(
            "swarmlet keeps {text} as written, but Docker converts unquoted numbers and dates: write \"{text}\" to get \
             the same value in both"
        ));
    }
}

/// Warns if a value stays text although it seems to be meant for Docker Swarm. It may be secret, so it is not quoted.
fn warn_about_placeholders(service: &Item<'_>, name: &str, value: &str) {
    let mut actions = value
        .split("{{")
        .skip(1)
        .filter_map(|rest| rest.split("}}").next());
    let is_of_swarm = |action: &str| {
        let mut words = action.split(|c: char| !c.is_alphanumeric() && c != '.');
        words.any(|word| matches!(word.split('.').nth(1), Some("Service" | "Node" | "Task")))
    };
    if actions.any(is_of_swarm) && variable(value).is_err() {
        let field = service.entry("environment").or(service.entry("env_file"));
        field.as_ref().unwrap_or(service).warn(format!(
            "variable {name} has a template that swarmlet does not fill in, so its whole value stays text: use only \
             plain placeholders, such as {{{{.Task.Slot}}}} or {{{{index .Service.Labels \"NAME\"}}}}, or write \
             {{{{\"{{{{\"}}}} for a literal {{{{"
        ));
    }
}

/// Escapes the braces of a text for other templates, such as `{{json .}}`: Compose keeps them. Docker Swarm's own
/// placeholders, such as `{{.Task.Slot}}`, stay as they are, and so do secrets.
fn literal(value: String) -> String {
    if variable(&value).is_ok() {
        return value;
    }
    escape_braces(&value)
}

/// Reads `PATH` or `{path: PATH, required: false}`: the path as written, and the content. As in Compose, a file that
/// was `seen` before counts only at its first place.
fn env_file<'a>(
    file: &Item<'a>,
    project: &Project<'_>,
    seen: &mut BTreeSet<String>,
) -> Option<(&'a str, String)> {
    let (mut path, mut is_required) = (None, true);
    if file.is_map() {
        for field in file.entries() {
            match field.name {
                "path" => path = field.text(),
                "required" => is_required = field.flag().unwrap_or(true),
                "format" => field.error("other formats are not supported: remove the key"),
                _ => field.unknown(&["path", "required", "format"]),
            }
        }
    } else {
        path = file.text();
    }
    let path = path?;
    let absolute = project.client_path(path, file)?;
    if !seen.insert(absolute.clone()) || file.log.budget.is_spent() {
        return None;
    }
    match project.read(&absolute) {
        Ok(content) => Some((path, decode(&content))),
        Err(error) if error.kind() == ErrorKind::NotFound && !is_required => None,
        Err(error) => {
            file.error(format!("cannot read {absolute}: {error}"));
            None
        }
    }
}
