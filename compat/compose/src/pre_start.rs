//! Steps that run before the tasks of a service: `pre_start`.

use swarmlet_core::model::OneOffCommand;

use crate::environment;
use crate::item::Item;
use crate::project::Project;
use crate::service::{command, entrypoint};

const KEYS: [&str; 9] = [
    "command",
    "entrypoint",
    "env_file",
    "environment",
    "image",
    "per_replica",
    "privileged",
    "user",
    "working_dir",
];

/// The steps of a service whose own image is `image`.
pub(crate) fn read(service: &Item<'_>, image: &str, project: &Project<'_>) -> Vec<OneOffCommand> {
    let steps = service.entry("pre_start").map(|steps| steps.items());
    let steps = steps.unwrap_or_default();
    steps.iter().map(|it| step(it, image, project)).collect()
}

fn step(item: &Item<'_>, image: &str, project: &Project<'_>) -> OneOffCommand {
    if !item.is_map() {
        item.error("expected a step, as in command: ./migrate");
        return OneOffCommand::default();
    }
    let mut step = OneOffCommand {
        env: environment::read(item, project),
        ..OneOffCommand::default()
    };
    for field in item.entries() {
        // A variable without a value leaves an empty text.
        let text = || field.text().filter(|it| !it.is_empty()).map(str::to_owned);
        match field.name {
            "command" => step.args = command(&field).unwrap_or_default(),
            "entrypoint" => step.entrypoint = entrypoint(&field),
            "image" => step.image = text(),
            "user" => step.user = text(),
            "working_dir" => step.workdir = text(),
            "privileged" => step.privileged = field.flag(),
            "per_replica" if field.flag() == Some(true) => field.error(
                "per_replica is not supported for pre_start steps: remove it; to run the command in every replica, \
                 move the command to the container's entrypoint",
            ),
            "x-aws-role" => field.warn("the key has no effect: a pre_start step uses the IAM role of its service; to \
                 use another role, run the command as a job"),
            "env_file" | "environment" | "per_replica" => {}
            _ => field.unknown(&KEYS),
        }
    }
    // The service's image gets a digest later, which the step must share. But only a step that names an image can run
    // its default command.
    if step.names_program() {
        step.image.take_if(|name| name == image);
    }
    step
}
