//! Suggestions for commands that swarmlet does not have: Docker's, and those that belong to another group.

/// Docker's commands that swarmlet does not have: their group (empty for `docker COMMAND`), their names, and what to do
/// instead. `{command}` is the name.
const INSTEAD: &[(&str, &[&str], &str)] = &[
    ("", &["create"], "use `swarmlet service create`"),
    (
        "",
        &["kill", "start", "stop"],
        "use `swarmlet service scale SERVICE=N`, with 0 to stop all tasks",
    ),
    (
        "stack",
        &["restart"],
        "use `swarmlet service restart SERVICE...`",
    ),
    (
        "stack",
        &["inspect"],
        "use `swarmlet stack services` or `swarmlet stack history`",
    ),
    ("", &["status"], "use `swarmlet info`"),
    ("", &["version"], "use `swarmlet --version`"),
    (
        "",
        &["compose"],
        "use `swarmlet stack deploy` instead of `docker compose up`, and the same for other commands",
    ),
    (
        "",
        &["container"],
        "use `swarmlet service` for all containers of a service; for one container, use `swarmlet exec`",
    ),
    (
        "",
        &["attach"],
        "use `swarmlet service logs --follow`, or `swarmlet exec`",
    ),
    (
        "",
        &[
            "commit", "diff", "export", "pause", "port", "rename", "unpause", "wait",
        ],
        "run `docker {command}` on the node of the container; to find the node, run `swarmlet service ps SERVICE`",
    ),
    (
        "",
        &[
            "bake", "build", "builder", "buildx", "history", "load", "login", "logout", "manifest",
            "pull", "save", "search", "tag", "trust",
        ],
        "run `docker {command}`; `swarmlet stack deploy` builds images, and `swarmlet image push` stores them in the cluster",
    ),
    (
        "",
        &["images", "rmi"],
        "use `swarmlet image ls` and `swarmlet image rm`",
    ),
    (
        "image",
        &[
            "build", "history", "import", "inspect", "load", "pull", "save", "tag",
        ],
        "run `docker image {command}`; `swarmlet image push` then stores an image in the cluster",
    ),
    (
        "",
        &["system"],
        "use `swarmlet info`, `swarmlet events` and `swarmlet volume ls --copies`; nodes remove their unused images themselves",
    ),
    (
        "",
        &["checkpoint", "plugin"],
        "run `docker {command}` on the node",
    ),
    (
        "",
        &["swarm"],
        "use `swarmlet init` instead of `docker swarm init`, and the same for join, leave and join-token",
    ),
    (
        "",
        &["ca", "unlock", "unlock-key"],
        "swarmlet renews certificates and encrypts its state without this command",
    ),
    (
        "network",
        &["connect", "disconnect"],
        "use `swarmlet service update` with --network-add or --network-rm",
    ),
    (
        "network",
        &["prune"],
        "use `swarmlet network ls` and `swarmlet network rm`",
    ),
    (
        "stack",
        &["build", "pull", "push"],
        "use `swarmlet stack deploy --build`, or run `docker compose {command}` to use a registry",
    ),
    (
        "stack",
        &["start", "stop"],
        "to stop a service, use `swarmlet service scale SERVICE=0`; to start all services, use `swarmlet stack deploy`",
    ),
    (
        "volume",
        &["create"],
        "the first task that mounts a volume creates it: use --mount of `swarmlet service create`, or a Compose file",
    ),
    (
        "volume",
        &["prune"],
        "to list all volumes, use `swarmlet volume ls --copies`; to delete one that no service needs, use `swarmlet volume \
         rm VOLUME`",
    ),
    (
        "volume",
        &["update"],
        "Docker cannot change the driver or the options of a volume: mount one with a new name",
    ),
];

/// Commands and flags that are never suggested to a user who has typed something else.
pub(super) const DELETING: [&str; 8] = [
    "rm",
    "remove",
    "down",
    "prune",
    "--prune",
    "leave",
    "reboot",
    "uninstall",
];

/// The commands that exist only on Linux.
const OF_HOSTS: [&str; 7] = [
    "init",
    "join",
    "leave",
    "demo",
    "install",
    "uninstall",
    "daemon",
];

/// What to do instead of a command that its group does not have. The group of `swarmlet volume create` is `volume`, the
/// group of `swarmlet kill` is empty.
pub(super) fn instead(group: &str, name: &str) -> Option<String> {
    if group.is_empty() && OF_HOSTS.contains(&name) {
        return Some(
            "it needs a Linux host; run it there, or use `swarmlet up HOST...`".to_owned(),
        );
    }
    let same = |(of, names, _): &&(&str, &[&str], &str)| *of == group && names.contains(&name);
    if let Some((.., advice)) = INSTEAD.iter().find(same) {
        return Some(advice.replace("{command}", name));
    }
    let root = <crate::args::Cli as clap::CommandFactory>::command();
    let is_shown = |command: &&clap::Command| !command.is_hide_set();
    let there: Vec<String> = match group {
        "" => {
            let groups = root.get_subcommands().filter(is_shown);
            let groups = groups.filter(|group| group.find_subcommand(name).is_some());
            groups
                .map(|group| format!("`swarmlet {} {name}`", group.get_name()))
                .collect()
        }
        // `service down` does not mean the hosts.
        _ if DELETING.contains(&name)
            && !matches!((group, name), ("cluster" | "node", "leave")) =>
        {
            Vec::new()
        }
        _ => {
            let own = root.find_subcommand(name).filter(is_shown);
            own.map(|_| format!("`swarmlet {name}`"))
                .into_iter()
                .collect()
        }
    };
    (!there.is_empty()).then(|| format!("use {}", there.join(" or ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The commands of Docker's command line, version 28, and of its groups that swarmlet has.
    const DOCKERS: &[(&str, &str)] = &[
        (
            "",
            "attach build builder buildx checkpoint commit compose config container context cp create diff events exec \
             export history image images import info inspect kill load login logout logs manifest network node pause \
             plugin port ps pull push rename restart rm rmi run save search secret service stack start stats stop swarm \
             system tag top trust unpause update version volume wait",
        ),
        ("config", "create inspect ls rm"),
        (
            "image",
            "build history import inspect load ls prune pull push rm save tag",
        ),
        ("network", "connect create disconnect inspect ls prune rm"),
        ("node", "demote inspect ls promote ps rm update"),
        ("secret", "create inspect ls rm"),
        (
            "service",
            "create inspect logs ls ps rm rollback scale update",
        ),
        ("stack", "config deploy ls ps rm services up down"),
        ("volume", "create inspect ls prune rm update"),
    ];

    #[test]
    fn every_command_for_hosts_is_explained_on_other_systems() {
        use clap::Subcommand;

        let root = crate::args::host::HostCommand::augment_subcommands(clap::Command::new(""));
        let shown = root.get_subcommands().filter(|one| !one.is_hide_set());
        let mut names: Vec<_> = shown.map(clap::Command::get_name).collect();
        // Other systems have it for the hosts that commands use.
        names.retain(|name| *name != "doctor");
        assert_eq!(names, OF_HOSTS);
        assert!(instead("", "init").unwrap().contains("needs a Linux host"));
    }

    /// Either swarmlet has the command, or the error says what to do instead.
    #[test]
    fn every_command_of_docker_is_there_or_has_an_alternative() {
        let root = <crate::args::Cli as clap::CommandFactory>::command();
        for (group, names) in DOCKERS {
            let commands = match *group {
                "" => &root,
                _ => root.find_subcommand(group).unwrap(),
            };
            for name in names.split_whitespace() {
                let listed = INSTEAD
                    .iter()
                    .any(|(of, names, _)| of == group && names.contains(&name));
                let is_there = commands.find_subcommand(name).is_some();
                assert!(
                    !(is_there && listed),
                    "{group} {name} is there: remove it from the list"
                );
                assert!(is_there || instead(group, name).is_some(), "{group} {name}");
            }
        }
    }
}
