//! The container of a service of Docker Swarm, without its mounts and files.

use swarmlet_core::model::variable;

use super::labels;
use crate::document::ulimit;
use crate::field::Field;
use crate::yaml::{Mapping, Node};

pub(super) fn write(task: &Field<'_>, out: &mut Mapping) {
    let container = task.get("ContainerSpec");
    container.get("Isolation").is("default");
    out.set("image", container.get("Image").text());
    out.set("entrypoint", container.get("Command").texts());
    out.set("command", container.get("Args").texts());
    environment(&container.get("Env"), out.child("environment"));
    out.set("labels", labels(&container.get("Labels")));
    for (key, name) in [
        ("group_add", "Groups"),
        ("cap_add", "CapabilityAdd"),
        ("cap_drop", "CapabilityDrop"),
        ("dns", "DNSConfig/Nameservers"),
        ("dns_search", "DNSConfig/Search"),
        ("dns_opt", "DNSConfig/Options"),
        ("healthcheck.test", "Healthcheck/Test"),
    ] {
        out.set(key, container.get(name).texts());
    }
    out.set(
        "sysctls",
        Mapping::from_iter(container.get("Sysctls").pairs()),
    );
    for line in container.get("Hosts").texts() {
        let mut words = line.split_whitespace();
        let address = words.next().unwrap_or_default();
        words.for_each(|name| out.push("extra_hosts", format!("{name}={address}")));
    }
    for limit in container.get("Ulimits").items() {
        let [soft, hard] =
            ["Soft", "Hard"].map(|side| limit.get(side).number().unwrap_or_default());
        ulimit(
            out,
            limit.get("Name").text().unwrap_or_default(),
            soft,
            hard,
        );
    }
    out.set(
        "security_opt",
        security_options(&container.get("Privileges")),
    );
    out.set("logging.driver", task.get("LogDriver/Name").text());
    out.set(
        "logging.options",
        Mapping::from_iter(task.get("LogDriver/Options").pairs()),
    );
}

/// Docker Swarm fills in placeholders too, so their braces are not escaped.
fn environment(entries: &Field<'_>, out: &mut Mapping) {
    for entry in entries.texts() {
        let Some((name, value)) = entry.split_once('=') else {
            out.warn(format!("{entry} has no value: if it is set in your shell when you deploy, the container gets \
                that value"));
            *out.entry(&entry) = Node::Null;
            continue;
        };
        if variable(value).is_err() {
            out.warn(format!("{name} has a template that swarmlet does not fill in, so it stays text: write its value"));
        }
        *out.entry(name) = value.into();
    }
}

fn security_options(privileges: &Field<'_>) -> Vec<String> {
    privileges.get("Seccomp/Mode").is("default");
    privileges.get("AppArmor/Mode").is("default");
    let switches = [
        (
            privileges.get("SELinuxContext/Disable").is_on(),
            "label=disable",
        ),
        (
            privileges.get("Seccomp/Mode").is("unconfined"),
            "seccomp=unconfined",
        ),
        (
            privileges.get("AppArmor/Mode").is("disabled"),
            "apparmor=unconfined",
        ),
        (
            privileges.get("NoNewPrivileges").is_on(),
            "no-new-privileges",
        ),
    ];
    let switches = switches
        .into_iter()
        .filter(|(is_on, _)| *is_on)
        .map(|(_, option)| option.to_owned());
    let label = |part| {
        Some(format!(
            "label={part}:{}",
            privileges.get("SELinuxContext").get(part).text()?
        ))
    };
    switches
        .chain(
            ["user", "role", "type", "level"]
                .into_iter()
                .filter_map(label),
        )
        .collect()
}
