//! The example at the end of each command's help.

use clap::Command;

/// Each command, and the arguments of its example.
const EXAMPLES: &[(&str, &str)] = &[
    ("up", "admin@host1 admin@host2 admin@host3"),
    ("down", "admin@host3"),
    ("reboot", "--if-required"),
    ("init", "--advertise-addr 10.0.0.1"),
    ("join", "--token-file token.txt 10.0.0.1"),
    ("leave", ""),
    ("doctor", "--join 10.0.0.1 --token-file token.txt"),
    ("demo", "--port 8080"),
    ("selftest", "--kernel-path --idle"),
    ("install", "--no-start"),
    ("uninstall", "--purge"),
    ("daemon", "--data-dir /srv/swarmlet"),
    ("join-token", "worker"),
    ("info", "--format json"),
    ("events", "--since 1h --filter service=web"),
    ("top", "--interval 5s"),
    ("ui", "--port 8000"),
    ("stats", "web db"),
    ("forward", "db 15432:5432"),
    ("route logs", "--failed web"),
    ("import swarm", "--copy-secrets shop"),
    ("import ecs", "task-definition.json services.json"),
    ("inspect", "--format '{{.Spec.Name}}' web"),
    ("service restart", "web"),
    ("context show", ""),
    ("context use", "ssh://admin@host1 ssh://admin@host2"),
    ("context rm", ""),
    ("cluster backup", "prod.backup"),
    ("cluster backup-key", ""),
    ("cluster backups ls", ""),
    ("cluster backups rm", "20270102T031500Z"),
    ("cluster backups run", ""),
    ("cluster inspect", ""),
    ("cluster restore", "prod.backup"),
    ("cluster update", "--managers 3"),
    ("node ls", "--filter role=manager"),
    ("node inspect", "--pretty host2"),
    ("node ps", "host2"),
    ("node update", "--availability drain host2"),
    ("node promote", "host2 host3"),
    ("node demote", "host3"),
    ("node rm", "host3"),
    ("network create", "--internal backend"),
    ("network ls", ""),
    ("network inspect", "--pretty backend"),
    ("network rm", "backend"),
    ("secret create", "db-password password.txt"),
    ("secret ls", ""),
    ("secret inspect", "db-password"),
    ("secret rm", "db-password"),
    ("config create", "site nginx.conf"),
    ("config ls", ""),
    ("config inspect", "--pretty site"),
    ("config rm", "site"),
    ("volume ls", "--filter node=host2"),
    ("volume inspect", "shop_data"),
    ("volume use", "shop_data host2"),
    ("volume rm", "shop_data"),
    ("volume backup", "shop_data shop.backup"),
    ("volume restore", "--node host2 shop_data shop.backup"),
    ("volume export", "--set 20261226T031500Z shop_data"),
    ("volume verify", "shop_data"),
    ("volume move", "shop_data host2"),
    ("image push", "shop:42"),
    ("image ls", ""),
    ("image rm", "shop:41"),
    ("image prune", ""),
    ("certificate ls", ""),
    ("certificate renew", "shop.example.com"),
    ("certificate authority", "letsencrypt-staging"),
    ("route ls", ""),
    ("service create", "--name web --replicas 3 -p 80:80 nginx"),
    ("service ls", "--filter name=web"),
    ("service ps", "--no-trunc web"),
    ("service runs", "dump"),
    ("service inspect", "--pretty web"),
    ("service scale", "web=5"),
    ("service rebalance", "web"),
    ("service update", "--image nginx:1.27 web"),
    ("service promote", "web"),
    ("service rollback", "web"),
    ("service logs", "--follow --tail 20 web"),
    ("service rm", "web"),
    ("stack deploy", "-c compose.yaml shop"),
    ("stack config", "-c compose.yaml shop"),
    ("stack ls", ""),
    ("stack services", "shop"),
    ("stack ps", "shop"),
    ("stack logs", "--since 10m shop web db"),
    ("stack exec", "-it web sh"),
    ("stack history", "shop"),
    ("stack promote", "shop"),
    ("stack rollback", "--to 3 shop"),
    ("stack rm", "shop"),
    ("task logs", "--tail 20 x3kq7m2ap9zd"),
    ("task start", "shop_db.1"),
    ("exec", "-it web.1 sh"),
    ("run", "-it web sh"),
    ("cp", "web:/etc/nginx/nginx.conf ."),
    ("completion", "bash"),
    ("lb", "--config lb.toml"),
    ("lb status", ""),
    ("lb restart", "--drain-timeout 10m"),
];

/// Adds the examples to the help of all commands.
pub(crate) fn with_examples(program: Command) -> Command {
    below(program, "")
}

fn below(group: Command, path: &str) -> Command {
    group.mut_subcommands(|command| {
        let path = format!("{path} {}", command.get_name());
        let command = match example(path.trim_start()) {
            Some(line) => {
                let style = *command.get_styles().get_header();
                command.after_help(format!("{style}Example:{style:#}\n  {line}"))
            }
            None => command,
        };
        below(command, &path)
    })
}

/// The example of a command such as `service ls`.
pub(super) fn example(path: &str) -> Option<String> {
    let (_, arguments) = EXAMPLES.iter().find(|(command, _)| *command == path)?;
    Some(format!("swarmlet {path} {arguments}").trim_end().to_owned())
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::super::Cli;
    use super::super::reference::commands;
    use super::*;

    #[test]
    fn every_command_has_an_example_that_parses() {
        let commands = commands(&with_examples(Cli::command()));
        assert_eq!(
            commands.len(),
            EXAMPLES.len(),
            "one example for each command"
        );
        for (path, mut command) in commands {
            let line = example(&path).unwrap_or_else(|| panic!("`{path}` has no example"));
            if let Err(error) = Cli::try_parse_from(line.split(' ')) {
                panic!("{line}: {error}");
            }
            let help = command.render_help().to_string();
            assert!(help.ends_with(&format!("Example:\n  {line}\n")), "{help}");
        }
    }
}
