//! Secrets and configs that are templates: each task gets the content with its own values.
//!
//! A template has the [placeholders](super::template) of specifications, and Docker Swarm's three functions `env`,
//! `secret` and `config`. Errors name a line and never quote it, because the content may be secret.

use std::borrow::Cow;

use super::template::{Part, action, quoted};

/// A part of a template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FilePart<'a> {
    /// A text or a placeholder.
    Plain(Part<'a>),
    /// `{{env "NAME"}}`: a variable of the service.
    Variable(Cow<'a, str>),
    /// `{{secret "TARGET"}}`: the content of a secret of the container.
    Secret(Cow<'a, str>),
    /// `{{config "TARGET"}}`: the content of a config of the container.
    Config(Cow<'a, str>),
}

/// The error for a content that is not a template.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidFileTemplate {
    /// The content is binary.
    #[error("a template must be a text in UTF-8")]
    NotText,
    /// The braces in this line, counted from 1, contain something else.
    #[error(
        "line {0} has an unsupported expression: expected a placeholder such as {{{{.Task.Slot}}}}, \
         {{{{env \"NAME\"}}}}, {{{{secret \"TARGET\"}}}} or {{{{config \"TARGET\"}}}}"
    )]
    Expression(usize),
}

/// Splits the content of a file into its parts.
///
/// # Errors
/// [`InvalidFileTemplate`] for the first problem.
pub fn file_template(content: &[u8]) -> Result<Vec<FilePart<'_>>, InvalidFileTemplate> {
    let text = str::from_utf8(content).map_err(|_| InvalidFileTemplate::NotText)?;
    let literal = |text| FilePart::Plain(Part::Text(Cow::Borrowed(text)));
    let (mut parts, mut rest) = (Vec::new(), text);
    while let Some((before, inner)) = rest.split_once("{{") {
        let plain = || action(inner, "").ok();
        let found =
            call(inner).or_else(|| plain().map(|(part, rest)| (FilePart::Plain(part), rest)));
        let Some((part, after)) = found else {
            let line = text[..text.len() - inner.len()].lines().count();
            return Err(InvalidFileTemplate::Expression(line));
        };
        parts.extend([literal(before), part]);
        rest = after;
    }
    parts.push(literal(rest));
    Ok(parts)
}

/// Parses a function with its argument after the opening braces, and returns it with the text after the closing ones.
fn call(inner: &str) -> Option<(FilePart<'_>, &str)> {
    let (function, rest) = inner.trim_start().split_once(char::is_whitespace)?;
    let (argument, rest) = quoted(rest.trim_start())?;
    let part = match function {
        "env" => FilePart::Variable(argument),
        "secret" => FilePart::Secret(argument),
        "config" => FilePart::Config(argument),
        _ => return None,
    };
    Some((part, rest.trim_start().strip_prefix("}}")?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Placeholder;

    #[test]
    fn functions_and_placeholders_are_found() {
        let parts = file_template(b"a{{ env \"A\" }}{{secret `b`}}{{config \"c\"}}{{.Task.Slot}}z");
        let mut parts = parts.unwrap();
        let text = |text| FilePart::Plain(Part::Text(Cow::Borrowed(text)));
        parts.retain(|part| *part != text(""));
        let expected = [
            text("a"),
            FilePart::Variable("A".into()),
            FilePart::Secret("b".into()),
            FilePart::Config("c".into()),
            FilePart::Plain(Part::Placeholder(Placeholder::TaskSlot)),
            text("z"),
        ];
        assert_eq!(parts, expected);
    }

    #[test]
    fn an_error_names_the_line() {
        for wrong in [
            "{{if .A}}",
            "{{env A}}",
            "{{print \"A\"}}",
            "{{env \"A\" | x}}",
            "{{",
        ] {
            let content = format!("{{{{.Task.ID}}}}\n\n{wrong}\n");
            let found = file_template(content.as_bytes());
            assert_eq!(found, Err(InvalidFileTemplate::Expression(3)), "{wrong}");
        }
        assert_eq!(file_template(&[0xff]), Err(InvalidFileTemplate::NotText));
    }
}
