//! Arranges the help of `service create` and `service update`: a heading for each topic.

use clap::{ArgMatches, Args, Command, FromArgMatches};
use swarmlet_core::model::Setting;
use swarmlet_core::model::settings::Topic;

/// The topics in the order of the help. Each has its flags that are not in the table of settings, without the endings
/// `-add` and `-rm`.
#[rustfmt::skip]
const TOPICS: [(Topic, &[&str]); 11] = [
    (Topic::Service, &[
        "name", "mode", "replicas", "autoscale", "autoscale-cpu", "no-autoscale", "max-concurrent", "label",
    ]),
    (Topic::Container, &[
        "image", "image-definitions", "args", "entrypoint", "env", "env-file", "container-label", "log-driver", "log-opt",
    ]),
    (Topic::Network, &["publish", "network"]),
    (Topic::Storage, &["mount", "secret", "config"]),
    (Topic::Placement, &[
        "limit-cpu", "limit-memory", "limit-pids", "reserve-cpu", "reserve-memory", "generic-resource", "constraint",
        "placement-pref", "placement-strategy", "platform", "replicas-max-per-node",
    ]),
    (Topic::Health, &["check-http", "check-tcp", "no-check", "health-cmd", "no-healthcheck"]),
    (Topic::Restarts, &[]),
    (Topic::Schedules, &[]),
    (Topic::Updates, &["force", "rollback", "check-version", "allow-data-loss"]),
    (Topic::Engine, &[
        "cap", "cap-drop", "device", "dns", "dns-option", "dns-search", "gpus", "group", "host", "security-opt",
        "sysctl", "ulimit",
    ]),
    (Topic::Command, &[
        "project-name", "with-registry-auth", "no-resolve-image", "dry-run", "format", "detach", "quiet", "wait-timeout",
    ]),
];

/// Adds no flag, but arranges those that were defined before it.
#[derive(Debug)]
pub(crate) struct Topics;

impl Args for Topics {
    fn augment_args(command: Command) -> Command {
        arrange(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        arrange(command)
    }
}

impl FromArgMatches for Topics {
    fn from_arg_matches(_: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self)
    }

    fn update_from_arg_matches(&mut self, _: &ArgMatches) -> Result<(), clap::Error> {
        Ok(())
    }
}

fn arrange(mut command: Command) -> Command {
    let mut place = 0;
    for (topic, others) in TOPICS {
        let plain = Setting::all().filter(|setting| setting.topic() == topic);
        let others = others.iter().map(|name| (*name).to_owned());
        for name in others.chain(plain.map(Setting::flag)) {
            let flags = command.get_arguments();
            let flags = flags.filter(|arg| arg.get_long().map(stem) == Some(name.as_str()));
            for id in flags.map(|arg| arg.get_id().clone()).collect::<Vec<_>>() {
                place += 1;
                // This also moves the flag to the end, and headings appear in the order of their first flags.
                command = command.mut_arg(id, |arg| {
                    arg.help_heading(topic.heading()).display_order(place)
                });
            }
        }
    }
    // The arguments that follow are the positional ones.
    command.next_help_heading(None)
}

fn stem(flag: &str) -> &str {
    let stem = flag.strip_suffix("-add").or(flag.strip_suffix("-rm"));
    stem.unwrap_or(flag)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn every_flag_has_a_topic() {
        let cli = Cli::command();
        let service = cli.find_subcommand("service").unwrap();
        for name in ["create", "update"] {
            let command = service.find_subcommand(name).unwrap();
            for arg in command.get_arguments() {
                let heading = arg.get_help_heading();
                let is_topic = TOPICS.iter().any(|(one, _)| Some(one.heading()) == heading);
                assert!(is_topic != arg.is_positional(), "{name}: {}", arg.get_id());
            }
        }
    }
}
