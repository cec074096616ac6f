//! Placeholders for the labels of a service and the platform of a node.
//!
//! A task records the labels that its service has when it is created, as in Docker Swarm. Mounts are the exception:
//! their labels are inserted before a specification is stored, because the scheduler must know the names of volumes, and
//! a changed label must not take a restarted task away from its data.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::backup_mark::{BACKUP_LABEL, LOAD_LABEL, NO_BACKUP_LABEL};
use super::invalid::{InvalidSpec, invalid};
use super::service::ServiceSpec;
use super::template::{Part, quoted};
use super::variable::{VariablePart, variable};

/// A placeholder that needs more than the identity of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Property<'a> {
    /// `{{index .Service.Labels "NAME"}}` or `{{.Service.Labels.NAME}}`.
    ServiceLabel(Cow<'a, str>),
    /// `{{.Node.Platform.OS}}`.
    NodeOs,
    /// `{{.Node.Platform.Architecture}}`.
    NodeArchitecture,
}

impl<'a> Property<'a> {
    /// The schema that introduced these placeholders.
    pub const SCHEMA: u32 = 5;

    /// Parses the text between the braces.
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        match text {
            ".Node.Platform.OS" => return Some(Self::NodeOs),
            ".Node.Platform.Architecture" => return Some(Self::NodeArchitecture),
            _ => {}
        }
        if let Some(name) = text.strip_prefix(".Service.Labels.") {
            let is_field =
                !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || c == '_');
            return is_field.then_some(Self::ServiceLabel(name.into()));
        }
        let map = text.strip_prefix("index")?.trim_start();
        let (name, rest) = quoted(map.strip_prefix(".Service.Labels")?.trim_start())?;
        rest.is_empty().then_some(Self::ServiceLabel(name))
    }

    /// The properties in a variable, a host name or a text of a mount.
    pub(crate) fn all_in(text: &'a str) -> impl Iterator<Item = Self> {
        let parts = text.contains("{{").then(|| variable(text).ok()).flatten();
        parts.into_iter().flatten().filter_map(|part| match part {
            VariablePart::Plain(Part::Property(property)) => Some(property),
            _ => None,
        })
    }

    /// As in Docker Swarm, a missing label is empty, and the architecture has the kernel's name.
    #[must_use]
    pub fn value(&self, labels: &BTreeMap<String, String>, architecture: &str) -> String {
        match (self, architecture) {
            (Self::ServiceLabel(name), _) => labels.get(&**name).map_or("", String::as_str),
            (Self::NodeOs, _) => "linux",
            (Self::NodeArchitecture, "amd64") => "x86_64",
            (Self::NodeArchitecture, "arm64") => "aarch64",
            (Self::NodeArchitecture, other) => other,
        }
        .to_owned()
    }

    /// A text that is parsed as this property.
    pub(super) fn source(&self) -> String {
        match self {
            Self::ServiceLabel(name) => {
                let name = name.replace('\\', r"\\").replace('"', r#"\""#);
                format!("{{{{index .Service.Labels \"{name}\"}}}}")
            }
            Self::NodeOs => "{{.Node.Platform.OS}}".to_owned(),
            Self::NodeArchitecture => "{{.Node.Platform.Architecture}}".to_owned(),
        }
    }
}

impl ServiceSpec {
    /// The properties in its variables, host names and mounts.
    pub(crate) fn properties(&self) -> impl Iterator<Item = Property<'_>> {
        let containers = self.task.containers.iter();
        let hostnames = containers
            .clone()
            .flat_map(|container| &container.settings.hostname);
        let mounts = containers
            .flat_map(|container| &container.mounts)
            .flat_map(|mount| {
                let volume = &mount.options.volume;
                let options = volume.labels.values().chain(volume.driver.options.values());
                options.chain([&mount.source, &mount.target])
            });
        let texts = self
            .variables()
            .map(|(_, entry)| entry)
            .chain(hostnames)
            .chain(mounts);
        texts.flat_map(|text| Property::all_in(text))
    }

    /// Inserts its labels and the operating system into its mounts, and into the backup marks that name them.
    ///
    /// # Errors
    /// A label is missing or empty, so the mount would lead to other data.
    pub fn fill_mounts(&mut self) -> Result<(), InvalidSpec> {
        if self.properties().next().is_none() {
            return Ok(());
        }
        let labels = &mut self.labels;
        for mount in self
            .task
            .containers
            .iter_mut()
            .flat_map(|container| &mut container.mounts)
        {
            let written = mount.source.clone();
            for text in mount
                .options
                .templates_mut()
                .chain([&mut mount.source, &mut mount.target])
            {
                fill_constants(text, labels)?;
            }
            for prefix in [BACKUP_LABEL, LOAD_LABEL, NO_BACKUP_LABEL] {
                if let Some(mark) = labels.remove(&format!("{prefix}{written}")) {
                    labels.insert(format!("{prefix}{}", mount.source), mark);
                }
            }
        }
        Ok(())
    }
}

/// Replaces the properties that are equal for all tasks.
fn fill_constants(text: &mut String, labels: &BTreeMap<String, String>) -> Result<(), InvalidSpec> {
    if Property::all_in(text).next().is_none() {
        return Ok(());
    }
    let mut filled = String::new();
    for mut part in variable(text).unwrap_or_default() {
        if let VariablePart::Plain(Part::Property(property)) = &part
            && *property != Property::NodeArchitecture
        {
            let value = property.value(labels, "");
            if let Property::ServiceLabel(name) = property
                && value.is_empty()
            {
                return invalid(format!(
                    "a mount uses the label {name:?}, which the service does not have or which is empty: set it with \
                     --label or under deploy.labels"
                ));
            }
            part = VariablePart::Plain(Part::Text(value.into()));
        }
        filled += &part.source();
    }
    *text = filled;
    Ok(())
}
