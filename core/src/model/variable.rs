//! Environment variables that contain secrets: `{{secret "NAME"}}`.
//!
//! A specification has only the name. The agent inserts the value into the copy of the task that it gives to the runtime,
//! so no manager's answer and no saved task contains it.

use std::borrow::Cow;

use super::NAMESPACE_LABEL;
use super::container::ContainerSpec;
use super::file::{FileKind, FileReference, is_name};
use super::service::ServiceSpec;
use super::template::{InvalidTemplate, Part, action, quoted};

/// A part of a variable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VariablePart<'a> {
    /// A text or a placeholder.
    Plain(Part<'a>),
    /// `{{secret "NAME"}}`.
    Secret {
        /// See [`ContainerSpec::secret`].
        name: Cow<'a, str>,
        /// Whether `| urlquery` follows the name.
        is_for_url: bool,
    },
}

impl VariablePart<'_> {
    /// A text that is parsed as this part, wherever it stands.
    #[must_use]
    pub fn source(&self) -> String {
        match self {
            Self::Plain(Part::Text(text)) => text.replace('{', r#"{{"{"}}"#),
            Self::Plain(Part::Placeholder(it)) => format!("{{{{{}}}}}", it.name()),
            Self::Plain(Part::Property(property)) => property.source(),
            Self::Secret { name, is_for_url } => {
                let filter = if *is_for_url { " | urlquery" } else { "" };
                format!("{{{{secret {name:?}{filter}}}}}")
            }
        }
    }
}

/// Splits a variable, or its value, into its parts.
///
/// # Errors
/// [`InvalidTemplate`] for the first invalid placeholder.
pub fn variable(text: &str) -> Result<Vec<VariablePart<'_>>, InvalidTemplate> {
    let literal = |text| VariablePart::Plain(Part::Text(Cow::Borrowed(text)));
    let (mut parts, mut rest) = (Vec::new(), text);
    while let Some((before, inner)) = rest.split_once("{{") {
        let (part, after) = match secret(inner) {
            Some(found) => found,
            None => action(inner, text).map(|(part, after)| (VariablePart::Plain(part), after))?,
        };
        parts.extend([literal(before), part]);
        rest = after;
    }
    parts.push(literal(rest));
    Ok(parts)
}

/// The form of a text in which its braces have no meaning.
#[must_use]
pub fn escape_braces(text: &str) -> String {
    text.replace("{{", r#"{{"{{"}}"#)
}

/// The names of the secrets in a variable.
pub fn secrets_in(text: &str) -> impl Iterator<Item = Cow<'_, str>> {
    let parts = text.contains("{{").then(|| variable(text).ok()).flatten();
    parts.into_iter().flatten().filter_map(|part| match part {
        VariablePart::Secret { name, .. } => Some(name),
        VariablePart::Plain(_) => None,
    })
}

/// Parses a secret after the opening braces. A name such as `kv/db` belongs to a template of Vault.
fn secret(inner: &str) -> Option<(VariablePart<'_>, &str)> {
    let (name, rest) = quoted(inner.trim_start().strip_prefix("secret")?.trim_start())?;
    let (filter, after) = rest.split_once("}}")?;
    let is_for_url = filter.trim().strip_prefix('|').map(str::trim) == Some("urlquery");
    let is_valid =
        (is_for_url || filter.trim().is_empty()) && (is_name(&name) || name.starts_with('/'));
    is_valid.then_some((VariablePart::Secret { name, is_for_url }, after))
}

impl ContainerSpec {
    /// Its secret with this target, as in the template of a file; otherwise the one with this name, in the cluster or in
    /// the container's stack.
    #[must_use]
    pub fn secret(&self, name: &str) -> Option<&FileReference> {
        let mut wanted = FileReference::new(name);
        wanted.normalize(FileKind::Secret);
        let named = |name: &str| self.secrets.iter().find(|it| it.name == name);
        let at_target = self.secrets.iter().find(|it| it.target == wanted.target);
        let in_stack = || named(&format!("{}_{name}", self.labels.get(NAMESPACE_LABEL)?));
        at_target.or_else(in_stack).or_else(|| named(name))
    }
}

impl ServiceSpec {
    /// The variables of its containers and steps, each with the container whose secrets it can use.
    pub(crate) fn variables(&self) -> impl Iterator<Item = (&ContainerSpec, &String)> {
        let own = self.task.containers.iter().map(|it| (it, &it.env));
        let steps = self
            .pre_start
            .iter()
            .filter_map(|step| Some((self.task.container()?, &step.env)));
        own.chain(steps)
            .flat_map(|(container, env)| env.iter().map(move |entry| (container, entry)))
    }

    /// The variables of its containers and steps, for changes.
    pub(crate) fn variables_mut(&mut self) -> impl Iterator<Item = &mut String> {
        let own = self
            .task
            .containers
            .iter_mut()
            .flat_map(|container| &mut container.env);
        own.chain(self.pre_start.iter_mut().flat_map(|step| &mut step.env))
    }
}
