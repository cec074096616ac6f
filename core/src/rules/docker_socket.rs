//! Decides which containers get swarmlet's Docker socket instead of the engine's.

use crate::model::{Mount, MountKind, TaskSpec};

/// The paths of the engine's socket on a host. Clients use the first one.
pub(crate) const PATHS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];

impl TaskSpec {
    /// The paths in the container at which it gets swarmlet's socket.
    ///
    /// Without the setting, only services for managers get it. In Docker Swarm, their socket controls the cluster as well.
    #[must_use]
    pub fn docker_sockets(&self) -> Vec<&str> {
        let Some(container) = self.container() else {
            return Vec::new();
        };
        let is_socket = |mount: &&Mount| {
            mount.kind == MountKind::Bind && PATHS.contains(&mount.source.as_str())
        };
        let targets: Vec<_> = container
            .mounts
            .iter()
            .filter(is_socket)
            .map(|mount| mount.target.as_str())
            .collect();
        match container.engine.settings.docker_socket {
            Some(true) if targets.is_empty() => vec![PATHS[0]],
            Some(true) => targets,
            None if self.is_for_managers() => targets,
            _ => Vec::new(),
        }
    }

    fn is_for_managers(&self) -> bool {
        self.placement.constraints.iter().any(|constraint| {
            let text = constraint.to_string().replace(' ', "").to_lowercase();
            ["node.role==manager", "node.role!=worker"].contains(&text.as_str())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::MountOptions;
    use crate::testing::spec;

    #[test]
    fn only_services_that_ask_or_run_on_managers_get_the_socket() {
        for (setting, constraint, source, expected) in [
            (None, "node.role == Manager", PATHS[0], "/d"),
            (None, "node.role!=worker", PATHS[1], "/d"),
            (None, "node.role==manager", "/data", ""),
            (None, "node.role!=manager", PATHS[0], ""),
            (None, "node.hostname==manager", PATHS[0], ""),
            (Some(false), "node.role==manager", PATHS[0], ""),
            (Some(true), "node.hostname==a", PATHS[0], "/d"),
            (Some(true), "node.hostname==a", "/data", PATHS[0]),
        ] {
            let mut task = spec("proxy", 1).task;
            task.placement.constraints.push(constraint.parse().unwrap());
            task.containers[0].engine.settings.docker_socket = setting;
            task.containers[0].mounts.push(Mount {
                kind: MountKind::Bind,
                source: source.to_owned(),
                target: "/d".to_owned(),
                read_only: true,
                options: MountOptions::default(),
            });
            assert_eq!(
                task.docker_sockets().concat(),
                expected,
                "{setting:?} {constraint} {source}"
            );
        }
    }
}
