//! What the leader checks about [secrets in variables](crate::model::variable()).

use std::collections::{BTreeMap, BTreeSet};

use crate::model::{
    ContainerSpec, HealthTest, InvalidSpec, ServiceSpec, escape_braces, secrets_in,
};

/// Refuses a new command that asks for one of its container's secrets. The password would be the placeholder's text.
pub(crate) fn admit_commands(
    before: Option<&ServiceSpec>,
    spec: &ServiceSpec,
) -> Result<(), InvalidSpec> {
    let known = before.map(in_commands).unwrap_or_default();
    let mut asked = in_commands(spec).into_iter();
    match asked.find(|(text, has_secret)| *has_secret && !known.contains_key(text)) {
        Some((text, _)) => Err(InvalidSpec(text)),
        None => Ok(()),
    }
}

/// Refuses a variable with a secret that its container lacks.
pub(crate) fn admit(spec: &ServiceSpec) -> Result<(), InvalidSpec> {
    for (container, entry) in spec.variables() {
        let variable = name(entry);
        if secrets_in(variable).next().is_some() {
            return Err(InvalidSpec(format!(
                "invalid variable name {variable:?}: only a value can contain a secret"
            )));
        }
        if let Some(secret) = secrets_in(entry).find(|it| container.secret(it).is_none()) {
            let known = container
                .secrets
                .iter()
                .map(|it| it.target.trim_start_matches("/run/secrets/"));
            let known = known.collect::<Vec<_>>().join(", ");
            let known = if known.is_empty() { "none" } else { &known };
            return Err(InvalidSpec(format!(
                "variable {variable} uses secret {secret}, which is not among the secrets of the service ({known}): \
                 add the secret to the service, or change the variable"
            )));
        }
    }
    Ok(())
}

/// Keeps the variables as text that were deployed as text. Version 0.2 read `{{secret "NAME"}}` in a Compose file so.
pub fn keep_texts(before: &ServiceSpec, spec: &mut ServiceSpec) {
    for entry in spec
        .variables_mut()
        .filter(|entry| secrets_in(entry).next().is_some())
    {
        let was = |text: &String| before.variables().any(|(_, old)| old == text);
        let text = escape_braces(entry);
        if was(&text) && !was(entry) {
            *entry = text;
        }
    }
}

/// Warns about variables and other texts that seem to ask for a secret, and do not get it.
pub fn warnings(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    let suspects = spec.variables().filter(|(container, entry)| {
        let is_call = |rest: &str| {
            rest.trim_start_matches([' ', '.'])
                .to_lowercase()
                .starts_with("secret")
        };
        !container.secrets.is_empty() && entry.split(&escape_braces("{{")).skip(1).any(is_call)
    });
    let variables = suspects.map(|(_, entry)| {
        format!(
            "warning: variable {} of service {} is treated as plain text, so no secret is inserted: write \
             {{{{secret \"NAME\"}}}}, and remove unknown placeholders; a value that was deployed as text stays text \
             until you change it",
            name(entry),
            spec.name
        )
    });
    let commands = in_commands(spec)
        .into_keys()
        .map(|text| format!("warning: {text}"));
    variables.chain(commands).chain(in_labels(spec))
}

/// The warning for a secret in the words of a command, where it stays text. `place` names them for the user.
#[must_use]
pub fn stays_text(
    place: &str,
    words: &[String],
    container: Option<&ContainerSpec>,
) -> Option<String> {
    unexpanded(place, words, container).map(|(text, _)| format!("warning: {text}"))
}

/// The problem, and whether the container has that secret.
fn unexpanded(
    place: &str,
    words: &[String],
    container: Option<&ContainerSpec>,
) -> Option<(String, bool)> {
    let name = asked_secret(&words.join(" "))?;
    let file = container.map(|container| container.secret(&name));
    let path = match file.flatten() {
        Some(file) => file.target.clone(),
        None if name.starts_with('/') => name.clone(),
        None => format!("/run/secrets/{name}"),
    };
    let first = match file {
        Some(None) => "give the service this secret, and ",
        _ => "",
    };
    let text = format!(
        "{{{{secret {name:?}}}}} in {place} is not expanded, so the program does not get the secret: \
         {first}let a shell read the file, as in sh -c 'exec PROGRAM \"$(cat {path})\"', with the image's \
         entrypoint before PROGRAM. In a Compose file, write $$ for $"
    );
    Some((text, file.flatten().is_some()))
}

fn in_commands(spec: &ServiceSpec) -> BTreeMap<String, bool> {
    let mut warnings = BTreeMap::new();
    let mut check = |part: &str, service: &str, words: &[String], container| {
        let place = format!("{part} of service {service}");
        warnings.extend(unexpanded(&place, words, container));
    };
    for (name, container) in spec.container_names().zip(&spec.task.containers) {
        let test = match container.health.as_ref().map(|health| &health.test) {
            Some(HealthTest::Shell(line)) => std::slice::from_ref(line),
            Some(HealthTest::Exec(words)) => words.as_slice(),
            _ => &[],
        };
        check(
            "the entrypoint",
            name,
            &container.entrypoint,
            Some(container),
        );
        check("the command", name, &container.args, Some(container));
        check("the health check", name, test, Some(container));
    }
    for step in &spec.pre_start {
        for words in [&step.entrypoint, &step.args] {
            check("a pre_start step", &spec.name, words, spec.task.container());
        }
    }
    warnings
}

fn in_labels(spec: &ServiceSpec) -> BTreeSet<String> {
    let containers = spec.task.containers.iter();
    let labels = containers.flat_map(|container| &container.labels);
    let warnings = labels.chain(&spec.labels).filter_map(|(key, value)| {
        let placeholder = format!("{{{{secret {:?}}}}}", asked_secret(value)?);
        Some(format!(
            "warning: {placeholder} in label {key} of service {} is not expanded, because labels cannot contain \
             secrets: use a variable, as in NAME={placeholder}",
            spec.name
        ))
    });
    warnings.collect()
}

/// The name in the first `{{secret "NAME"}}` of a text. Splitting a command into words may have removed the quotes.
/// A name such as `kv/db` belongs to a template of Vault.
fn asked_secret(text: &str) -> Option<String> {
    text.split("{{").skip(1).find_map(|rest| {
        let call = rest.split_once("}}")?.0.trim_start_matches([' ', '-']);
        let argument = call.strip_prefix("secret")?.split('|').next()?;
        let name = argument.trim_matches([' ', '"', '\'', '`', '\\']);
        let is_path = name.starts_with('/') || !name.contains('/');
        let is_word = !name.is_empty() && !name.contains(char::is_whitespace);
        (is_path && is_word && !argument.starts_with(name)).then(|| name.to_owned())
    })
}

fn name(entry: &str) -> &str {
    entry.split_once('=').map_or(entry, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{FileReference, NAMESPACE_LABEL, OneOffCommand};
    use crate::testing;

    fn with(entry: &str) -> ServiceSpec {
        let mut spec = testing::spec("web", 1);
        let container = &mut spec.task.containers[0];
        container.env = vec![entry.to_owned()];
        container
            .labels
            .insert(NAMESPACE_LABEL.to_owned(), "shop".to_owned());
        container.secrets = vec![FileReference {
            target: "password".to_owned(),
            ..FileReference::new("shop_db")
        }];
        spec.normalize();
        spec
    }

    #[test]
    fn a_variable_names_a_secret_of_its_container() {
        for name in ["db", "shop_db", "password", "/run/secrets/password"] {
            let spec = with(&format!(
                "A={{{{.Task.Slot}}}}{{{{ secret {name:?} | urlquery }}}}"
            ));
            assert_eq!(spec.validate().and_then(|()| admit(&spec)), Ok(()));
        }
        let mut step = with("B=1");
        let env = vec![r#"A={{secret "bd"}}"#.to_owned()];
        step.pre_start.push(OneOffCommand {
            env,
            ..OneOffCommand::default()
        });
        for spec in [with(r#"A={{secret "bd"}}"#), step] {
            let expected = "variable A uses secret bd, which is not among the secrets of the service (password)";
            assert!(admit(&spec).unwrap_err().0.starts_with(expected));
        }
        assert!(admit(&with(r#"{{secret "db"}}=1"#)).is_err());
        for wrong in [
            "A={{secret db}}",
            r#"A={{secret "db" | upper}}"#,
            r#"A={{secret "kv/db"}}"#,
        ] {
            assert!(
                with(wrong)
                    .validate()
                    .unwrap_err()
                    .0
                    .contains(r#"{{secret "NAME"}}"#)
            );
        }
    }

    #[test]
    fn a_secret_that_stays_text_gets_a_warning_with_its_file() {
        let words = |text: &str| Vec::from_iter(text.split(' ').map(str::to_owned));
        for (text, expected) in [
            (
                r#"--pass {{secret "db"}}"#,
                "secret: let a shell read the file, as in sh -c 'exec PROGRAM \"$(cat /run/secrets/password)\"'",
            ),
            ("--pass={{ secret db | urlquery }}", "/run/secrets/password"),
            (
                r#"{{.Other}} {{secret "new"}}"#,
                "give the service this secret",
            ),
            (r#"{{secret "kv/db"}} {{secrets}} {{secret}} secret"#, ""),
        ] {
            let mut specs = [(); 4].map(|()| with("A=1"));
            specs[0].task.containers[0].args = words(text);
            specs[1].task.containers[0].entrypoint = words(text);
            specs[2].task.containers[0].health = Some(crate::model::HealthCheck {
                test: HealthTest::Shell(text.to_owned()),
                ..Default::default()
            });
            specs[3].pre_start.push(OneOffCommand {
                args: words(text),
                ..OneOffCommand::default()
            });
            for spec in specs {
                let found = Vec::from_iter(warnings(&spec));
                assert_eq!(found.len(), usize::from(!expected.is_empty()), "{text}");
                assert!(found.concat().contains(expected), "{found:?}");
            }
        }
        let mut spec = with("A=1");
        spec.labels
            .insert("key".to_owned(), r#"{{secret "db"}}"#.to_owned());
        assert!(warnings(&spec).next().unwrap().contains("in label key"));
    }

    #[test]
    fn only_a_new_command_that_asks_for_its_own_secret_is_refused() {
        let asking = |name: &str| {
            let mut spec = with("A=1");
            spec.task.containers[0].args = vec![format!("--pass={{{{secret {name:?}}}}}")];
            spec
        };
        let (own, foreign) = (asking("db"), asking("vault"));
        let is_admitted = [(None, &own), (Some(&own), &own), (None, &foreign)]
            .map(|(before, spec)| admit_commands(before, spec).is_ok());
        assert_eq!(is_admitted, [false, true, true]);
    }

    #[test]
    fn a_text_of_an_earlier_version_stays_text_until_it_changes() {
        let before = with(r#"A={{"{{"}}secret "db"}}"#);
        for (entry, is_text) in [
            (r#"A={{secret "db"}}"#, true),
            (r#"A={{ secret "db" }}"#, false),
        ] {
            let mut spec = with(entry);
            keep_texts(&before, &mut spec);
            assert_eq!(
                (spec == before, warnings(&spec).count()),
                (is_text, usize::from(is_text))
            );
        }
    }
}
