//! The commands that copy an anonymous volume into a named one, and the evidence that a user has run them.
//!
//! | event | result |
//! |---|---|
//! | the copy fails, or the power does | a restore is atomic, so the volume gets no record, and the change stays refused |
//! | the container runs again after the copy | the copy is outdated, and the change is refused again |
//! | the commands run twice, or after the update | the restore has no `--yes`, and refuses a volume with files |
//! | a rollback or an earlier file lacks the copy | it is refused, because the task would start without its data |

use super::{AnonymousData, Cause, InvalidSpec, of_task};
use crate::model::{ContainerSpec, Mount, NAMESPACE_LABEL, ServiceSpec, path_below, printable};
use crate::state::State;

/// In the name of a copy, between its service and its number.
const COPY_INFIX: &str = "-saved";

/// The volume for a copy.
pub(super) struct NamedCopy {
    /// The part of the name that all replicas have in common.
    base: String,
    /// As a mount names it, with a placeholder if the service has several tasks.
    source: String,
    pub(super) name: String,
}

impl AnonymousData<'_> {
    /// The name stays the same while the user follows the advice, and avoids the copies of earlier tasks.
    pub(super) fn copy(&self, state: &State) -> NamedCopy {
        let live = state
            .tasks_of(&self.service.id)
            .filter(|task| task.is_live());
        let since = live.map(|task| task.created_at).min();
        let is_free = |base: &String| {
            let has_base = |name: &str| name == base || name.starts_with(&format!("{base}-"));
            let mut earlier = state
                .volumes()
                .filter(|volume| Some(volume.created_at) < since);
            !earlier.any(|volume| has_base(&volume.name))
                && !self
                    .container
                    .mounts
                    .iter()
                    .any(|mount| has_base(&mount.source))
        };
        let bases = (1..=u16::MAX).map(|number| format!("{}{COPY_INFIX}{number}", self.owner()));
        let base = bases.filter(is_free).nth(self.index).unwrap_or_default();
        let placeholder = match self.service.spec.mode.replicas() {
            Some(0 | 1) => None,
            Some(_) => Some("{{.Task.Slot}}"),
            None => Some("{{.Node.ID}}"),
        };
        let with = |suffix: &str| format!("{base}-{suffix}");
        NamedCopy {
            source: placeholder.map_or(base.clone(), with),
            name: placeholder.map_or(base.clone(), |_| with(&self.task.place())),
            base,
        }
    }

    /// Whether the copy is complete and current, and `next` mounts it. A paused container counts as ejected.
    pub(super) fn is_saved_for(&self, state: &State, next: &ContainerSpec) -> bool {
        let (copy, mut mounts) = (self.copy(state), next.mounts.iter());
        self.task
            .status
            .container
            .as_ref()
            .is_some_and(|status| status.ejected)
            && state.volume(&copy.name).is_some()
            && mounts.any(|mount| {
                mount.source == copy.source && path_below(&mount.target, self.path) == Some("")
            })
    }

    /// Covers all anonymous data of the task, because one change must mount all copies.
    pub(super) fn saving_advice(&self, state: &State) -> String {
        let host = &self.node.description.hostname;
        if matches!(self.cause, Cause::OldNode(_)) {
            return format!(
                "upgrade swarmlet on {host} first, which replaces no task and keeps that data"
            );
        }
        let all = of_task(state, self.task);
        let sidecars = self
            .task
            .started_sidecars()
            .filter(|(_, status)| status.exit_code.is_none());
        let sidecars = sidecars.map(|(_, status)| format!(" {:.12}", status.id));
        let containers = self.task.container_name() + &String::from_iter(sidecars);
        let mut steps = vec![format!(
            "to save the data, on {host} run `docker pause {containers}`"
        )];
        steps.extend(all.iter().map(|data| data.copy_step(state)));
        let spec = &self.service.spec;
        if let Some(stack) = spec.labels.get(NAMESPACE_LABEL) {
            steps.extend(all.iter().map(|data| data.compose_step(state, stack)));
            steps.push("deploy the stack".to_owned());
        } else {
            let flags = all.iter().map(|data| {
                let mount = format!(
                    "type=volume,source={},target={}",
                    data.copy(state).source,
                    data.path
                );
                format!("--mount-add {}", shell_word(&mount))
            });
            let flags = Vec::from_iter(flags).join(" ");
            steps.push(format!(
                "run `swarmlet service update {flags} {}`",
                spec.name
            ));
        }
        steps.join("; then ")
    }

    fn copy_step(&self, state: &State) -> String {
        let task = match &self.container.sidecar {
            Some(sidecar) => self.task.name_of(&sidecar.name),
            None => self.task.id.to_string(),
        };
        format!(
            "run `swarmlet cp {} - | swarmlet volume restore --node {} {} -`",
            shell_word(&format!("{task}:{}/.", self.path)),
            self.node.id,
            self.copy(state).name
        )
    }

    fn compose_step(&self, state: &State, stack: &str) -> String {
        let (copy, prefix) = (self.copy(state), format!("{stack}_"));
        let key = copy.base.strip_prefix(&prefix).unwrap_or(&copy.base);
        let how = match self.cause {
            Cause::EmptyName => "replace the mount of that path with",
            _ => "add the mount",
        };
        format!(
            "in service {}, {how} `{key}:{}`, and add `{key}: {{name: \"{}\"}}` to the top-level `volumes`",
            self.owner().strip_prefix(&prefix).unwrap_or(self.owner()),
            printable(self.path),
            copy.source
        )
    }
}

/// Refuses a change that returns the path of a copy to an anonymous volume.
pub(super) fn check_copies_stay(
    current: &ServiceSpec,
    next: &ServiceSpec,
) -> Result<(), InvalidSpec> {
    let is_dropped = |copy: &Mount| {
        let mut mounts = next
            .task
            .containers
            .iter()
            .flat_map(|container| &container.mounts);
        !mounts.any(|mount| {
            mount.source == copy.source
                || (!mount.source.is_empty() && path_below(&mount.target, &copy.target) == Some(""))
        })
    };
    for container in &current.task.containers {
        let owner = container
            .sidecar
            .as_ref()
            .map_or(&current.name, |sidecar| &sidecar.name);
        let prefix = format!("{owner}{COPY_INFIX}");
        let is_copy = |mount: &&Mount| {
            let number = mount.source.strip_prefix(&prefix);
            number.is_some_and(|number| number.starts_with(|letter: char| letter.is_ascii_digit()))
        };
        if let Some(copy) = container
            .mounts
            .iter()
            .filter(is_copy)
            .find(|copy| is_dropped(copy))
        {
            return Err(InvalidSpec(format!(
                "the data of service {owner} was saved in volume {}, and this change would start the service without \
                 it: deploy a version that mounts this volume at {}; to start without the data, pass --allow-data-loss",
                copy.source,
                printable(&copy.target)
            )));
        }
    }
    Ok(())
}

/// An image chooses its paths, and users paste them into a shell.
fn shell_word(text: &str) -> String {
    let text = printable(text).to_string();
    if text
        .chars()
        .all(|letter| letter.is_ascii_alphanumeric() || "/._-:=,".contains(letter))
    {
        return text;
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
