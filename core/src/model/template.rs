//! Placeholders such as `{{.Task.Slot}}` in host names, environment variables and mounts.
//!
//! The syntax is that of Go's templates, which Docker Swarm uses, but the only function is `index`. As in Go, a
//! literal `{{` is written as `{{"{{"}}`.

use std::borrow::Cow;

use super::id::NodeId;
use super::property::Property;
use super::task::Task;

/// A value that the agent inserts for each task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placeholder {
    /// Identifier of the service.
    ServiceId,
    /// Name of the service.
    ServiceName,
    /// Identifier of the task's node.
    NodeId,
    /// Host name of the task's node.
    NodeHostname,
    /// Identifier of the task.
    TaskId,
    /// Name of the task.
    TaskName,
    /// Slot of the task; with one task per node, the node's identifier.
    TaskSlot,
}

impl Placeholder {
    /// Whether its value differs for each task or for each node.
    #[must_use]
    pub fn is_of_task_or_node(self) -> bool {
        match self {
            Self::NodeId | Self::NodeHostname | Self::TaskId | Self::TaskName => true,
            Self::ServiceId | Self::ServiceName | Self::TaskSlot => false,
        }
    }

    /// Its value for a task on the node with this identifier and host name.
    #[must_use]
    pub fn value(self, task: &Task, node: &NodeId, hostname: &str) -> String {
        match self {
            Self::ServiceId => task.service.to_string(),
            Self::ServiceName => task.service_name.clone(),
            Self::NodeId => node.to_string(),
            Self::NodeHostname => hostname.to_owned(),
            Self::TaskId => task.id.to_string(),
            Self::TaskName => task.container_name(),
            // A global service has no slots. Like Docker, this uses the node's identifier instead.
            Self::TaskSlot => task.place(),
        }
    }

    /// The text between its braces.
    #[must_use]
    pub fn name(self) -> &'static str {
        let found = Self::NAMES.into_iter().find(|(_, one)| *one == self);
        found.map_or("", |(name, _)| name)
    }

    const NAMES: [(&str, Self); 7] = [
        (".Service.ID", Self::ServiceId),
        (".Service.Name", Self::ServiceName),
        (".Node.ID", Self::NodeId),
        (".Node.Hostname", Self::NodeHostname),
        (".Task.ID", Self::TaskId),
        (".Task.Name", Self::TaskName),
        (".Task.Slot", Self::TaskSlot),
    ];
}

/// A part of a text with placeholders.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Part<'a> {
    /// Copied unchanged.
    Text(Cow<'a, str>),
    /// Replaced for each task.
    Placeholder(Placeholder),
    /// Replaced with a label or the platform.
    Property(Property<'a>),
}

/// The error for a text with an invalid placeholder.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTemplate {
    /// The placeholder has no closing braces.
    #[error("a placeholder in {0:?} is not closed: write {{{{\"{{{{\"}}}} for a literal {{{{")]
    Open(String),
    /// The function `secret` has a wrong form, or is outside a variable.
    #[error(
        "invalid secret in {0:?}: expected {{{{secret \"NAME\"}}}} or {{{{secret \"NAME\" | urlquery}}}}, in a variable"
    )]
    Secret(String),
    /// The placeholder does not exist.
    #[error(
        "unknown placeholder {{{{{name}}}}} in {text:?}: expected one of {}, or {{{{\"{{{{\"}}}} \
         for a literal {{{{",
        known()
    )]
    Unknown {
        /// The text between the braces.
        name: String,
        /// The whole text.
        text: String,
    },
}

fn known() -> String {
    let names = Placeholder::NAMES.map(|(name, _)| name).join(", ");
    format!(
        "{names}, .Node.Platform.OS, .Node.Platform.Architecture, index .Service.Labels \"NAME\""
    )
}

/// Splits a text into literal parts and placeholders.
///
/// # Errors
/// [`InvalidTemplate`] for the first invalid placeholder.
pub fn template(text: &str) -> Result<Vec<Part<'_>>, InvalidTemplate> {
    let mut parts = Vec::new();
    let mut rest = text;
    while let Some((before, inner)) = rest.split_once("{{") {
        if !before.is_empty() {
            parts.push(Part::Text(Cow::Borrowed(before)));
        }
        let (part, after) = action(inner, text)?;
        parts.push(part);
        rest = after;
    }
    if !rest.is_empty() {
        parts.push(Part::Text(Cow::Borrowed(rest)));
    }
    Ok(parts)
}

/// Parses what follows opening braces, and returns it with the text after the closing ones. Errors quote `text`.
pub(super) fn action<'a>(
    inner: &'a str,
    text: &str,
) -> Result<(Part<'a>, &'a str), InvalidTemplate> {
    let open = || InvalidTemplate::Open(text.to_owned());
    let inner = inner.trim_start();
    if inner.starts_with(['"', '`']) {
        let (literal, after) = quoted(inner).ok_or_else(open)?;
        let after = after.trim_start().strip_prefix("}}").ok_or_else(open)?;
        return Ok((Part::Text(literal), after));
    }
    let (name, after) = inner.split_once("}}").ok_or_else(open)?;
    let name = name.trim_end();
    if name.starts_with("secret") {
        return Err(InvalidTemplate::Secret(text.to_owned()));
    }
    if let Some(property) = Property::parse(name) {
        return Ok((Part::Property(property), after));
    }
    let known = Placeholder::NAMES.iter().find(|(known, _)| *known == name);
    let (_, placeholder) = known.ok_or_else(|| InvalidTemplate::Unknown {
        name: name.to_owned(),
        text: text.to_owned(),
    })?;
    Ok((Part::Placeholder(*placeholder), after))
}

/// Parses a string constant at the start of a text, and returns it with the rest of the text. In double quotes, a
/// backslash escapes the next character. Backquotes have no escapes.
pub(super) fn quoted(text: &str) -> Option<(Cow<'_, str>, &str)> {
    if let Some(raw) = text.strip_prefix('`') {
        let (literal, after) = raw.split_once('`')?;
        return Some((Cow::Borrowed(literal), after));
    }
    let body = text.strip_prefix('"')?;
    let mut literal = String::new();
    let mut chars = body.char_indices();
    while let Some((position, c)) = chars.next() {
        match c {
            '"' => return Some((Cow::Owned(literal), &body[position + 1..])),
            '\\' => literal.push(chars.next()?.1),
            _ => literal.push(c),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Shows each placeholder as `<Name>`.
    fn shown(text: &str) -> Result<String, String> {
        let parts = template(text).map_err(|error| error.to_string())?;
        let shown = parts.iter().map(|part| match part {
            Part::Text(text) => text.to_string(),
            Part::Placeholder(placeholder) => format!("<{placeholder:?}>"),
            Part::Property(property) => format!("<{property:?}>"),
        });
        Ok(shown.collect())
    }

    #[test]
    fn texts_are_split_at_placeholders() {
        for (text, expected) in [
            ("", ""),
            (
                r#"{{ index  .Service.Labels "a.b" }}{{index .Service.Labels `c`}}"#,
                r#"<ServiceLabel("a.b")><ServiceLabel("c")>"#,
            ),
            ("{{.Service.Labels.tier}}", r#"<ServiceLabel("tier")>"#),
            (
                "{{.Node.Platform.OS}}/{{.Node.Platform.Architecture}}",
                "<NodeOs>/<NodeArchitecture>",
            ),
            ("plain }} {", "plain }} {"),
            (
                "{{.Service.Name}}-{{ .Task.Slot }}!",
                "<ServiceName>-<TaskSlot>!",
            ),
            (r#"{{"{{"}}json .}}"#, "{{json .}}"),
            ("{{ `{{` }}.Task.Slot}}", "{{.Task.Slot}}"),
            (r#"{{"a \"b\" \\ }}"}}c"#, r#"a "b" \ }}c"#),
        ] {
            assert_eq!(shown(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn a_mistake_names_what_there_is() {
        let unknown = "unknown placeholder {{json .}} in \"F={{json .}}\": expected one of \
                       .Service.ID, .Service.Name, .Node.ID, .Node.Hostname, .Task.ID, .Task.Name, \
                       .Task.Slot, .Node.Platform.OS, .Node.Platform.Architecture, \
                       index .Service.Labels \"NAME\", or {{\"{{\"}} for a literal {{";
        assert_eq!(shown("F={{json .}}"), Err(unknown.to_owned()));
        for text in [
            "{{.Service.Labels}}",
            "{{.Service.Labels.a.b}}",
            r#"{{index .Service.Labels "a" | upper}}"#,
        ] {
            assert!(
                shown(text).unwrap_err().starts_with("unknown placeholder"),
                "{text}"
            );
        }
        for text in ["a{{.Task", "{{\"a}}", "{{`a`", "{{\"a\" b}}", "{{\"a\\"] {
            let error = shown(text).unwrap_err();
            assert!(error.contains("is not closed"), "{text}: {error}");
        }
    }
}
