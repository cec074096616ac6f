//! What the leader checks about [secrets in variables](crate::model::variable()).

use crate::model::{InvalidSpec, ServiceSpec, escape_braces, secrets_in};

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
                "variable {variable} uses secret {secret}, which is not among the secrets of the service ({known}): give \
                 the service this secret, or change the variable"
            )));
        }
    }
    Ok(())
}

/// Keeps the variables as text that were deployed as text. Version 0.2 read `{{secret "NAME"}}` in a Compose file so.
pub fn keep_texts(before: &ServiceSpec, spec: &mut ServiceSpec) {
    let own = spec.task.containers.iter_mut().flat_map(|it| &mut it.env);
    let all = own.chain(spec.pre_start.iter_mut().flat_map(|it| &mut it.env));
    for entry in all.filter(|entry| secrets_in(entry).next().is_some()) {
        let was = |text: &String| before.variables().any(|(_, old)| old == text);
        let text = escape_braces(entry);
        if was(&text) && !was(entry) {
            *entry = text;
        }
    }
}

/// Warns about variables that seem to ask for a secret, and do not get it.
pub fn warnings(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    let suspects = spec.variables().filter(|(container, entry)| {
        let is_call = |rest: &str| {
            rest.trim_start_matches([' ', '.'])
                .to_lowercase()
                .starts_with("secret")
        };
        !container.secrets.is_empty() && entry.split(&escape_braces("{{")).skip(1).any(is_call)
    });
    suspects.map(|(_, entry)| {
        format!(
            "warning: variable {} of service {} is plain text, and gets no secret: write {{{{secret \"NAME\"}}}}, and no \
             unknown placeholder; a value that was deployed as text stays text until you change it",
            name(entry),
            spec.name
        )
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
