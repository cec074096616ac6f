//! Inserts secrets into environment variables.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use swarmlet_core::model::{ContainerSpec, Content, Part, VariablePart, variable};

use crate::runtime::RuntimeError;

/// Linux starts no program with a longer variable.
const MAX_BYTES: usize = 128 << 10;
/// Unlike in Go, a space becomes `%20`, because `+` is no space in the password of a URL.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Replaces the secrets in a variable, and leaves its placeholders. Braces in a secret do not become placeholders.
/// `content` finds a secret by its target.
///
/// # Errors
/// [`RuntimeError::Rejected`], without any part of a secret.
pub(super) fn fill<'a>(
    entry: &str,
    container: &ContainerSpec,
    content: impl Fn(&str) -> Option<&'a Content>,
) -> Result<String, RuntimeError> {
    let mut filled = String::new();
    let mut bytes = entry.len();
    for part in variable(entry).map_err(|error| RuntimeError::Rejected(error.to_string()))? {
        let VariablePart::Secret { name, is_for_url } = part else {
            filled += &part.source();
            continue;
        };
        let rejected = |reason| {
            RuntimeError::Rejected(format!("a variable cannot contain secret {name}: {reason}"))
        };
        let found = container
            .secret(&name)
            .and_then(|file| content(&file.target));
        let value = without_line_end(
            &found
                .ok_or_else(|| rejected("the service does not list this secret"))?
                .0,
        );
        let text = match is_for_url {
            true => Some(percent_encode(value, RESERVED).to_string()),
            false => String::from_utf8(value.to_vec())
                .ok()
                .filter(|text| !text.contains('\0')),
        };
        let text = text.ok_or_else(|| {
            rejected("its value is not text: read the secret from its file instead")
        })?;
        bytes += text.len();
        if bytes >= MAX_BYTES {
            return Err(rejected(
                "the variable would exceed 128 KiB: read the secret from its file instead",
            ));
        }
        filled += &VariablePart::Plain(Part::Text(text.into())).source();
    }
    Ok(filled)
}

/// `echo` and editors end a password with a line break. A key of several lines needs its last one.
fn without_line_end(value: &[u8]) -> &[u8] {
    let line = value
        .strip_suffix(b"\r\n")
        .or_else(|| value.strip_suffix(b"\n"));
    line.filter(|line| !line.contains(&b'\n')).unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use swarmlet_core::model::{FileReference, template};

    use super::*;

    fn filled(entry: &str, secret: &[u8]) -> Result<String, String> {
        let container = ContainerSpec {
            secrets: vec![FileReference::new("db")],
            ..ContainerSpec::default()
        };
        let content = Content(secret.to_vec());
        let text =
            fill(entry, &container, |_| Some(&content)).map_err(|error| error.to_string())?;
        let parts = template(&text).unwrap().into_iter();
        Ok(parts
            .map(|part| match part {
                Part::Text(text) => text,
                Part::Placeholder(_) | Part::Property(_) => "1".into(),
            })
            .collect())
    }

    #[test]
    fn a_secret_stays_text() {
        let entry = r#"A={{secret "db"}}{{.Task.Slot}}"#;
        for secret in [
            "a=b",
            "{{.Task.ID}}",
            "{{{\"\\",
            "ends{",
            "two\nlines\n",
            " ü ",
        ] {
            assert_eq!(filled(entry, secret.as_bytes()), Ok(format!("A={secret}1")));
        }
        assert_eq!(filled(entry, b"word\r\n").unwrap(), "A=word1");
        assert_eq!(
            filled(r#"A={{secret "db"|urlquery}}"#, b"p@s/ w-%\n").unwrap(),
            "A=p%40s%2F%20w-%25"
        );
    }

    #[test]
    fn an_error_has_no_part_of_the_value() {
        for secret in [
            b"hunter\0".to_vec(),
            b"hunter\xff".to_vec(),
            b"hunter".repeat(30_000),
        ] {
            let error = filled(r#"A={{secret "db"}}"#, &secret).unwrap_err();
            assert!(
                error.ends_with("read the secret from its file instead")
                    && !error.contains("hunter")
            );
        }
    }
}
