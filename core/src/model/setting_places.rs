//! Where the structs of the table of settings are: in a specification, in a Compose file, and in Docker's API.

use super::service::ServiceSpec;
use super::settings::{
    CheckTiming, ContainerSettings, EngineSettings, Group, HealthTiming, LbConfig, PrimaryCheck,
    ReleaseConfig, RestartPolicy, Row, Topic, Triggers, UpdateConfig, Value,
};

/// A place of a specification that contains a struct of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(
    missing_docs,
    reason = "the variants are named as in the specification"
)]
pub enum Section {
    Container,
    Engine,
    Health,
    Check,
    Restart,
    Triggers,
    Lb,
    Update,
    Release,
    Rollback,
    Primary,
}

impl Section {
    /// Every section.
    pub const ALL: [Self; 11] = [
        Self::Container,
        Self::Engine,
        Self::Health,
        Self::Check,
        Self::Restart,
        Self::Triggers,
        Self::Lb,
        Self::Update,
        Self::Release,
        Self::Rollback,
        Self::Primary,
    ];

    /// The rows of its struct.
    #[must_use]
    pub fn rows(self) -> &'static [Row] {
        match self {
            Self::Container => ContainerSettings::ROWS,
            Self::Engine => EngineSettings::ROWS,
            Self::Health => HealthTiming::ROWS,
            Self::Check => CheckTiming::ROWS,
            Self::Restart => RestartPolicy::ROWS,
            Self::Triggers => Triggers::ROWS,
            Self::Lb => LbConfig::ROWS,
            Self::Update | Self::Rollback => UpdateConfig::ROWS,
            Self::Release => ReleaseConfig::ROWS,
            Self::Primary => PrimaryCheck::ROWS,
        }
    }

    /// Its struct; `None` if the specification lacks the container or the check that contains it.
    #[must_use]
    pub fn of(self, spec: &ServiceSpec) -> Option<&dyn Group> {
        self.at(spec, 0)
    }

    /// As [`of`](Self::of), with the container at this position of the task instead of the main one.
    fn at(self, spec: &ServiceSpec, position: usize) -> Option<&dyn Group> {
        let container = spec.task.containers.get(position);
        Some(match self {
            Self::Container => &container?.settings,
            Self::Engine => &container?.engine.settings,
            Self::Health => &container?.health.as_ref()?.timing,
            Self::Check => &container?.check.as_ref()?.timing,
            Self::Restart => &spec.task.restart,
            Self::Triggers => &spec.triggers,
            Self::Lb => &spec.lb,
            Self::Update => &spec.update,
            Self::Release => &spec.release,
            Self::Rollback => &spec.rollback,
            Self::Primary => &spec.primary,
        })
    }

    /// As [`of`](Self::of), for a change.
    pub fn of_mut(self, spec: &mut ServiceSpec) -> Option<&mut dyn Group> {
        Some(match self {
            Self::Container => &mut spec.task.containers.first_mut()?.settings,
            Self::Engine => &mut spec.task.containers.first_mut()?.engine.settings,
            Self::Health => &mut spec.task.containers.first_mut()?.health.as_mut()?.timing,
            Self::Check => &mut spec.task.containers.first_mut()?.check.as_mut()?.timing,
            Self::Restart => &mut spec.task.restart,
            Self::Triggers => &mut spec.triggers,
            Self::Lb => &mut spec.lb,
            Self::Update => &mut spec.update,
            Self::Release => &mut spec.release,
            Self::Rollback => &mut spec.rollback,
            Self::Primary => &mut spec.primary,
        })
    }

    /// The path from Docker's `ServiceSpec` to its object; `None` if Docker has none.
    #[must_use]
    pub fn docker_path(self) -> Option<&'static str> {
        Some(match self {
            Self::Container | Self::Engine => "TaskTemplate/ContainerSpec",
            Self::Health => "TaskTemplate/ContainerSpec/Healthcheck",
            Self::Check | Self::Triggers | Self::Release | Self::Primary => return None,
            Self::Restart => "TaskTemplate/RestartPolicy",
            Self::Lb => "EndpointSpec",
            Self::Update => "UpdateConfig",
            Self::Rollback => "RollbackConfig",
        })
    }

    /// The path from a service of a Compose file to its mapping, with a dot after each key.
    fn compose_prefix(self) -> &'static str {
        match self {
            Self::Container | Self::Engine | Self::Check | Self::Triggers | Self::Release => "",
            Self::Health => "healthcheck.",
            Self::Restart => "deploy.restart_policy.",
            Self::Lb => "deploy.",
            Self::Update => "deploy.update_config.",
            Self::Rollback => "deploy.rollback_config.",
            Self::Primary => "x-primary.",
        }
    }

    fn flag_prefix(self) -> &'static str {
        match self {
            Self::Update | Self::Release => "update-",
            Self::Rollback => "rollback-",
            _ => "",
        }
    }

    fn topic(self) -> Topic {
        match self {
            Self::Container => Topic::Container,
            Self::Engine => Topic::Engine,
            Self::Health | Self::Check | Self::Primary => Topic::Health,
            Self::Restart => Topic::Restarts,
            Self::Triggers => Topic::Schedules,
            Self::Lb => Topic::Network,
            Self::Update | Self::Release | Self::Rollback => Topic::Updates,
        }
    }
}

/// A row at one place of a specification.
#[derive(Debug, Clone, Copy)]
pub struct Setting {
    /// The place.
    pub section: Section,
    /// The row.
    pub row: &'static Row,
}

impl Setting {
    /// Every plain setting of a service.
    pub fn all() -> impl Iterator<Item = Self> {
        let sections = Section::ALL.into_iter();
        sections.flat_map(|section| section.rows().iter().map(move |row| Self { section, row }))
    }

    /// The flag, without dashes.
    #[must_use]
    pub fn flag(self) -> String {
        format!("{}{}", self.section.flag_prefix(), self.row.flag)
    }

    /// The key in a service of a Compose file: `deploy.update_config.delay` or `x-drain-timeout`.
    #[must_use]
    pub fn compose_key(self) -> String {
        match self.row.compose {
            "" => format!("x-{}", self.flag()),
            key => format!("{}{key}", self.section.compose_prefix()),
        }
    }

    /// The heading in help.
    #[must_use]
    pub fn topic(self) -> Topic {
        self.row.topic.unwrap_or(self.section.topic())
    }

    /// The help text with the default.
    #[must_use]
    pub fn help(self) -> String {
        let help = self.row.help;
        match (self.row.default)() {
            Some(default) if !help.contains("[default") => format!("{help} [default: {default}]"),
            _ => help.to_owned(),
        }
    }

    /// The value that a specification gives.
    #[must_use]
    pub fn get(self, spec: &ServiceSpec) -> Option<Value> {
        self.section.of(spec)?.get(self.row)
    }

    /// Whether a specification gives a value, for any of its containers.
    #[must_use]
    pub fn is_given(self, spec: &ServiceSpec) -> bool {
        let positions = 0..spec.task.containers.len().max(1);
        let mut groups = positions.filter_map(|position| self.section.at(spec, position));
        groups.any(|group| group.get(self.row).is_some())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::model::Cluster;
    use crate::model::settings::Kind;

    #[test]
    fn rows_are_complete_and_distinct() {
        let (mut flags, mut keys) = (BTreeSet::new(), BTreeSet::new());
        for setting in Setting::all() {
            let (flag, row) = (setting.flag(), setting.row);
            assert!(!row.flag.is_empty() && !row.help.is_empty(), "{row:?}");
            assert!(flags.insert(flag.clone()), "--{flag} exists twice");
            assert!(
                keys.insert(setting.compose_key()),
                "--{flag} shares its key"
            );
            assert!((1..=Cluster::SCHEMA).contains(&row.schema), "--{flag}");
            let needs_name = matches!(row.kind, Kind::Text | Kind::Word(_));
            assert!(!needs_name || !row.value_name.is_empty(), "--{flag}");
            let has_object = setting.section.docker_path().is_some();
            assert!(has_object || row.docker.name().is_none(), "--{flag}");
        }
    }

    #[test]
    fn help_names_the_default() {
        let help = |flag: &str| {
            Setting::all()
                .find(|one| one.flag() == flag)
                .unwrap()
                .help()
        };
        for (flag, end) in [
            ("drain-timeout", "its stop signal [default: 10s]"),
            ("check-start-period", "a check passes [default: 60s]"),
            ("rollback-progress-deadline", "no limit [default: 10m]"),
            ("update-delay", "is replaced [default: 0s]"),
            ("update-order", "has no writable mount]"),
            (
                "restart-condition",
                "exited [default: any; for jobs: on-failure]",
            ),
            ("pid", "all processes of its node"),
        ] {
            assert!(help(flag).ends_with(end), "{}", help(flag));
        }
    }
}
