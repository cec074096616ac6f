//! Health checks.

use swarmlet_core::model::{HealthCheck, HealthTest, HealthTiming, ServiceSpec};

use crate::item::Item;
use crate::settings;

/// Reads the command. The intervals are in the table of settings.
pub(crate) fn read(section: &Item<'_>) -> HealthCheck {
    let mut check = HealthCheck::default();
    let mut is_disabled = false;
    for field in section.entries() {
        match field.name {
            "test" => check.test = test(&field).unwrap_or_default(),
            "disable" => is_disabled = field.flag().unwrap_or_default(),
            _ => settings::other_key(&field, "healthcheck.", &["test", "disable"]),
        }
    }
    if is_disabled {
        check.test = HealthTest::Disabled;
    }
    check
}

/// A disabled check has no intervals.
pub(crate) fn clear_if_disabled(spec: &mut ServiceSpec) {
    let containers = spec.task.containers.iter_mut();
    for check in containers.filter_map(|container| container.health.as_mut()) {
        if check.test == HealthTest::Disabled {
            check.timing = HealthTiming::default();
        }
    }
}

fn test(field: &Item<'_>) -> Option<HealthTest> {
    if !field.is_list() {
        return field
            .text()
            .map(|command| HealthTest::Shell(command.to_owned()));
    }
    let texts = field.texts();
    match texts
        .split_first()
        .map(|(kind, rest)| (kind.as_str(), rest))
    {
        None => None,
        Some(("NONE", _)) => Some(HealthTest::Disabled),
        Some(("CMD-SHELL", [command])) => Some(HealthTest::Shell(command.clone())),
        Some(("CMD-SHELL", words @ [first, ..])) => {
            field.warn(format!(
                "as in Docker, the shell runs only {first:?}, and the other words are its $0, $1 and so on: write the \
                 command as one string, or use CMD"
            ));
            let shell = ["/bin/sh", "-c"].map(str::to_owned);
            Some(HealthTest::Exec([&shell[..], words].concat()))
        }
        Some(("CMD", command)) if !command.is_empty() => Some(HealthTest::Exec(command.to_vec())),
        _ => {
            field.error("invalid test: expected a command, [CMD, PROGRAM, ARGUMENT], [CMD-SHELL, COMMAND] or [NONE]");
            None
        }
    }
}
