//! What the leader decides about the [placeholders for labels and platforms](Property).
//!
//! Up to version 0.4, a variable of a Compose file with such a placeholder was stored as text, with escaped braces.
//! Filling it in would replace tasks for an unchanged file. So [`keep_texts`] restores the text, and [`fill_kept_texts`]
//! gives it up with the first change that replaces the tasks anyway.

use std::collections::BTreeSet;

use super::{defaults, secret_variables};
use crate::model::{
    FilePart, FileSpec, MountKind, NAMESPACE_LABEL, Part, Property, Service, ServiceSpec,
    escape_braces, file_template,
};
use crate::rules;
use crate::schema::{self, NotYet};
use crate::state::State;

/// Keeps the variables as text that were deployed as text by an earlier version.
pub fn keep_texts(before: &ServiceSpec, spec: &mut ServiceSpec) {
    if !is_in_stack(before) {
        return;
    }
    for entry in spec.variables_mut().filter(|entry| has_property(entry)) {
        let text = escape_braces(entry);
        if has_variable(before, &text) && !has_variable(before, entry) {
            *entry = text;
        }
    }
}

/// Gives braces that a user escapes on purpose another spelling, so that they never count as a kept text.
pub fn protect_escapes(state: &State, before: Option<&ServiceSpec>, spec: &mut ServiceSpec) {
    let is_new = |entry: &str| {
        kept_template(entry).is_some() && !before.is_some_and(|old| has_variable(old, entry))
    };
    // A leader of an earlier version would take the other spelling for a change.
    if is_in_stack(spec) && rules::is_in_force(state, Property::SCHEMA) {
        for entry in spec.variables_mut().filter(|entry| is_new(entry)) {
            *entry = entry.replace(&escape_braces("{{"), "{{`{{`}}");
        }
    }
}

/// Turns kept texts into templates if `spec` replaces the tasks. If the client has sent a whole specification, `sent`,
/// the texts that are escaped in it stay.
pub fn fill_kept_texts(
    state: &State,
    service: &Service,
    sent: Option<&ServiceSpec>,
    spec: &mut ServiceSpec,
) {
    if kept_names(spec).is_empty()
        || schema::check_properties(state).is_err()
        || keeps_tasks(state, service, spec)
    {
        return;
    }
    let mut filled = spec.clone();
    for entry in filled.variables_mut() {
        if let Some(template) = kept_template(entry)
            && !sent.is_some_and(|sent| has_variable(sent, entry))
        {
            *entry = template;
        }
    }
    if secret_variables::admit(&filled).is_ok() {
        *spec = filled;
    }
}

/// Refuses a secret or a config that a node of an earlier version could not fill in.
///
/// # Errors
/// [`NotYet`] names the nodes to upgrade.
pub fn admit_file(state: &State, file: &FileSpec) -> Result<(), NotYet> {
    let is_property = |part: &FilePart<'_>| matches!(part, FilePart::Plain(Part::Property(_)));
    if file.is_template
        && file_template(&file.content.0).is_ok_and(|parts| parts.iter().any(is_property))
    {
        schema::check_properties(state)?;
    }
    Ok(())
}

/// Warns about kept texts, missing labels, and volumes whose name depends on the node.
#[must_use]
pub fn warnings(spec: &ServiceSpec) -> BTreeSet<String> {
    let service = &spec.name;
    let kept = kept_names(spec).into_iter().map(|name| {
        format!(
            "warning: variable {name} of service {service} keeps its placeholders as text, as an earlier version \
             deployed it: once all nodes are upgraded, the next change that replaces its tasks fills them in"
        )
    });
    let missing = spec.properties().filter_map(|property| match property {
        Property::ServiceLabel(name) if !spec.labels.contains_key(&*name) => Some(format!(
            "warning: service {service} has no label {name:?}, so its placeholder is empty: set it with --label or \
             under deploy.labels"
        )),
        _ => None,
    });
    let volumes = spec
        .task
        .written_data()
        .filter(|mount| mount.kind == MountKind::Volume && has_property(&mount.source));
    let untied = volumes.map(|mount| {
        format!(
            "warning: the name of volume {} depends on the node, so the tasks of service {service} do not stay with \
             its data: write the architecture itself, unless the volume is a cache",
            mount.source
        )
    });
    kept.chain(missing).chain(untied).collect()
}

/// Warns if a label changes for tasks that stay, and therefore keep its old value.
#[must_use]
pub fn stale_label(state: &State, spec: &ServiceSpec) -> Option<String> {
    let service = state.service_named(&spec.name)?;
    let name = spec.properties().find_map(|property| match property {
        Property::ServiceLabel(name)
            if spec.labels.get(&*name) != service.spec.labels.get(&*name) =>
        {
            Some(name)
        }
        _ => None,
    })?;
    (!spec.mode.is_job() && keeps_tasks(state, service, spec)).then(|| {
        format!(
            "warning: the tasks of service {0} keep the old value of label {name:?}: to replace them, run \
             `swarmlet service update --force {0}`",
            spec.name
        )
    })
}

fn keeps_tasks(state: &State, service: &Service, spec: &ServiceSpec) -> bool {
    let (applied, before) = (
        defaults::as_applied(state, service, spec, &[]),
        &service.spec,
    );
    let mut serving = state
        .tasks_of(&service.id)
        .filter(|task| task.is_member() && task.is_healthy());
    applied.makes(&before.task.with_sources_of(&applied.task), &before.ports)
        || serving.any(|task| applied.makes(&task.spec.with_sources_of(&applied.task), &task.ports))
}

fn kept_names(spec: &ServiceSpec) -> Vec<&str> {
    let kept = spec
        .variables()
        .filter(|(_, entry)| is_in_stack(spec) && kept_template(entry).is_some());
    kept.filter_map(|(_, entry)| entry.split('=').next())
        .collect()
}

/// The variable of a Compose file that version 0.4 stored as this text.
fn kept_template(entry: &str) -> Option<String> {
    let template = entry.replace(&escape_braces("{{"), "{{");
    (has_property(&template) && escape_braces(&template) == entry).then_some(template)
}

fn has_property(text: &str) -> bool {
    Property::all_in(text).next().is_some()
}

fn has_variable(spec: &ServiceSpec, entry: &str) -> bool {
    spec.variables().any(|(_, known)| known == entry)
}

fn is_in_stack(spec: &ServiceSpec) -> bool {
    spec.labels.contains_key(NAMESPACE_LABEL)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Command;
    use crate::model::{Content, Mount, MountOptions};
    use crate::schema::{Asked, FEATURES};
    use crate::testing::{self, World, node, node_id, service_id};

    const TEMPLATE: &str =
        r#"UP={{index .Service.Labels "com.docker.stack.namespace"}}_{{.Task.Slot}}"#;
    const TEXT: &str =
        r#"UP={{"{{"}}index .Service.Labels "com.docker.stack.namespace"}}_{{"{{"}}.Task.Slot}}"#;

    fn with(entry: &str) -> ServiceSpec {
        let mut spec = testing::spec("wp_web", 1);
        spec.labels
            .insert(NAMESPACE_LABEL.to_owned(), "wp".to_owned());
        spec.task.containers[0].env = vec![entry.to_owned()];
        spec
    }

    fn deployed(spec: ServiceSpec) -> World {
        let mut world = World::new(2);
        world.create(1, spec);
        world.settle();
        world
    }

    /// The stored variable after a change, with the file's variable or by hand.
    fn stored(world: &World, of_file: Option<&str>, edit: fn(&mut ServiceSpec)) -> String {
        let service = world.state.service(&service_id(1)).unwrap();
        let sent = of_file.map(with);
        let mut spec = sent.clone().unwrap_or_else(|| service.spec.clone());
        edit(&mut spec);
        keep_texts(&service.spec, &mut spec);
        protect_escapes(&world.state, Some(&service.spec), &mut spec);
        fill_kept_texts(&world.state, service, sent.as_ref(), &mut spec);
        spec.task.containers[0].env[0].clone()
    }

    fn force(spec: &mut ServiceSpec) {
        spec.task.force_update += 1;
    }

    #[test]
    fn a_text_stays_until_the_tasks_are_replaced() {
        let world = deployed(with(TEXT));
        for of_file in [Some(TEMPLATE), None] {
            assert_eq!(stored(&world, of_file, |_| ()), TEXT);
            assert_eq!(
                stored(&world, of_file, |spec| spec.mode =
                    testing::spec("", 3).mode),
                TEXT
            );
            assert_eq!(stored(&world, of_file, force), TEMPLATE);
        }
        assert_eq!(stored(&world, Some(TEXT), force), TEXT);
        assert!(
            String::from_iter(warnings(&with(TEXT)))
                .starts_with("warning: variable UP of service wp_web keeps")
        );
        assert!(warnings(&with(TEMPLATE)).is_empty());
        assert!(
            String::from_iter(warnings(&with("A={{.Service.Labels.a}}")))
                .contains("has no label \"a\"")
        );
    }

    #[test]
    fn braces_that_are_escaped_on_purpose_stay_text() {
        let text = r#"A={{"{{"}}.Node.Platform.OS}}"#;
        let protected = stored(&deployed(with("A=1")), Some(text), |_| ());
        assert_eq!(protected, "A={{`{{`}}.Node.Platform.OS}}");
        let world = deployed(with(&protected));
        assert_eq!(stored(&world, Some(text), |_| ()), protected);
        assert_eq!(stored(&world, None, force), protected);
    }

    #[test]
    fn a_node_of_an_earlier_version_gets_no_such_placeholder() {
        let mut world = deployed(with(TEXT));
        let file = FileSpec {
            name: "site".to_owned(),
            labels: [].into(),
            content: Content(TEMPLATE.into()),
            is_template: true,
        };
        assert_eq!(admit_file(&world.state, &file), Ok(()));
        let mut description = Box::new(node(2).description);
        description.schema = 4;
        world.ok(Command::DescribeNode {
            id: node_id(2),
            description,
        });
        assert_eq!(stored(&world, Some(TEMPLATE), force), TEXT);
        assert!(admit_file(&world.state, &file).is_err());
        assert!(schema::check(&world.state, FEATURES, Asked::Service(&with(TEMPLATE))).is_err());
    }

    #[test]
    fn only_a_task_that_needs_labels_records_them() {
        assert_eq!(
            deployed(with(TEMPLATE)).members()[0].service_labels[NAMESPACE_LABEL],
            "wp"
        );
        assert!(deployed(with("A=1")).members()[0].service_labels.is_empty());
    }

    #[test]
    fn a_volume_and_its_backup_mark_get_the_label() {
        let source = "{{.Service.Labels.tier}}-{{.Node.Platform.OS}}-{{.Task.Slot}}";
        let mut spec = with("A=1");
        spec.task.containers[0].mounts.push(Mount {
            kind: MountKind::Volume,
            source: source.to_owned(),
            target: "/data".to_owned(),
            read_only: false,
            options: MountOptions::default(),
        });
        spec.labels
            .insert(format!("swarmlet.backup.{source}"), "files".to_owned());
        assert!(
            spec.fill_mounts()
                .unwrap_err()
                .0
                .starts_with("a mount uses the label \"tier\"")
        );
        spec.labels.insert("tier".to_owned(), "gold".to_owned());
        assert_eq!(spec.fill_mounts(), Ok(()));
        assert_eq!(
            spec.task.containers[0].mounts[0].source,
            "gold-linux-{{.Task.Slot}}"
        );
        assert_eq!(
            Vec::from_iter(spec.backup_marks().map(|(source, _)| source)),
            ["gold-linux-{{.Task.Slot}}"]
        );
    }

    #[test]
    fn a_changed_label_warns_unless_the_tasks_are_replaced() {
        let mut spec = with("A={{.Service.Labels.tier}}");
        let world = deployed(spec.clone());
        assert_eq!(stale_label(&world.state, &spec), None);
        spec.labels.insert("tier".to_owned(), "tin".to_owned());
        assert!(
            stale_label(&world.state, &spec)
                .unwrap()
                .contains("keep the old value of label \"tier\"")
        );
        force(&mut spec);
        assert_eq!(stale_label(&world.state, &spec), None);
    }
}
