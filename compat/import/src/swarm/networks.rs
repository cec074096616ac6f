//! The networks of a service of Docker Swarm.

use swarmlet_core::model::{NAMESPACE_LABEL, NetworkSpec};

use super::{Swarm, labels};
use crate::ImportError;
use crate::field::Field;
use crate::yaml::{Mapping, Node};

/// `service` is the service's key, which is one of its names anyway.
pub(super) fn write(
    spec: &Field<'_>,
    service: &str,
    swarm: &mut Swarm<'_>,
    out: &mut Mapping,
) -> Result<(), ImportError> {
    // Old clients write the second place.
    let places = [spec.get("TaskTemplate/Networks"), spec.get("Networks")];
    let mut attached: Vec<(String, Vec<String>)> = Vec::new();
    for attachment in places.iter().flat_map(Field::items) {
        let input = swarm.inspect(
            "networks",
            attachment.get("Target").text().unwrap_or_default(),
        )?;
        let network = input.root();
        let name = network.get("Name").text().unwrap_or_default();
        let mut aliases = attachment.get("Aliases").texts();
        aliases.retain(|alias| alias != service);
        if ["host", "bridge"].contains(&name) {
            out.set("network_mode", name);
            return Ok(());
        }
        let key = swarm.key("networks", name);
        let definition = definition(&network, &key, swarm.stack);
        if key != "default" || definition.has_keys() || !definition.render().1.is_empty() {
            swarm.document.define("networks", &key, definition);
        }
        if attached.iter().all(|(known, _)| *known != key) {
            attached.push((key, aliases));
        }
    }
    if attached.iter().any(|(_, aliases)| !aliases.is_empty()) {
        for (key, aliases) in attached {
            let options = (!aliases.is_empty()).then(|| Mapping::from_iter([("aliases", aliases)]));
            *out.child("networks").entry(&key) = options.map_or(Node::Null, Node::Map);
        }
    } else if attached.is_empty() {
        // Without a network, no other service reached it. The stack's default network would open all of its ports.
        let key = swarm.document.key(
            "networks",
            &format!("of service {service}"),
            &format!("{service}-only"),
        );
        swarm.document.define("networks", &key, Mapping::default());
        out.set("networks", vec![key]);
    } else if !matches!(&attached[..], [(key, _)] if key == "default") {
        out.set(
            "networks",
            Vec::from_iter(attached.into_iter().map(|(key, _)| key)),
        );
    }
    Ok(())
}

fn definition(network: &Field<'_>, key: &str, stack: Option<&str>) -> Mapping {
    let (name, is_internal) = (
        network.get("Name").text().unwrap_or_default(),
        network.get("Internal").is_on(),
    );
    let (mut out, mut flags) = (
        Mapping::default(),
        String::from(if is_internal { " --internal" } else { "" }),
    );
    out.set(
        "name",
        (Some(name) != stack.map(|stack| format!("{stack}_{key}")).as_deref()).then_some(name),
    );
    network.ignore_keys("Id Created Scope EnableIPv4 Containers Peers Services Status");
    network.get("Driver").is("overlay");
    network.get("IPAM/Driver").is("default");
    out.set("internal", is_internal);
    out.set("labels", labels(&network.get("Labels")));
    for (option, field) in network.get("Options").entries() {
        match option {
            NetworkSpec::MTU_OPTION => {
                let mtu = field.scalar().unwrap_or_default();
                flags += &format!(" --opt {option}={mtu}");
                *out.child("driver_opts").entry(option) = mtu.into();
            }
            // The engine chooses the first. Every network of swarmlet is encrypted.
            "com.docker.network.driver.overlay.vxlanid_list" | "encrypted" => field.ignore(),
            _ => {}
        }
    }
    for block in network.get("IPAM/Config").items() {
        block.ignore_keys("Gateway");
        // The engine does not say who chose a subnet. Its own are such blocks, which often overlap a VPC.
        if let Some(subnet) = block
            .get("Subnet")
            .text()
            .filter(|text| !(text.starts_with("10.") && text.ends_with("/24")))
        {
            flags += &format!(" --subnet {subnet}");
            out.push("ipam.config", Mapping::from_iter([("subnet", subnet)]));
        }
    }
    if stack.is_none() || network.peek()["Labels"][NAMESPACE_LABEL].as_str() != stack {
        out = Mapping::default();
        out.warn(format!(
            "the services that stay in Docker Swarm are not in this network. Unless another stack has it, run `swarmlet network create{flags} {name}`"
        ));
        out.set("external", true);
        out.set("name", (name != key).then_some(name));
    }
    if network.get("Attachable").is_on() {
        out.warn(
            "the network is attachable, but `docker run` cannot join it here: use `swarmlet run`",
        );
    }
    out.warn_all(network.take_unused());
    out
}
