//! The ports of a task. A published port is open on every host, so ports that only a task's network had stay private.

use super::Stack;
use super::task::Task;
use crate::field::Field;
use crate::yaml::Mapping;

pub(super) fn write(task: &Task<'_>, stack: &mut Stack, out: &mut Mapping) {
    let balancers = task.workload.service.get("loadBalancers").items();
    let front = task.containers.all[task.containers.front].name;
    let (mut listening, mut private) = (Vec::new(), Vec::new());
    for one in task.containers.running() {
        for mapping in one.field.get("portMappings").items() {
            let protocol = if mapping.get("protocol").is("udp") {
                "/udp"
            } else {
                ""
            };
            let range = mapping.get("containerPortRange").text().map(str::to_owned);
            let number = mapping.get("containerPort").amount();
            let Some(target) = number.map(|number| number.to_string()).or(range) else {
                continue;
            };
            let target = format!("{target}{protocol}");
            mapping.get("protocol").is("tcp");
            // These describe the port to Service Connect.
            mapping.ignore_keys("name appProtocol");
            if let Some((other, _)) = listening
                .iter()
                .find(|(other, port)| *port == target && *other != one.name)
            {
                out.warn_at("ports", format!(
                    "{other} and {} now share a network, and cannot both listen on port {target}",
                    one.name
                ));
            }
            listening.push((one.name, target.clone()));
            let is_for = |balancer: &&Field<'_>| {
                balancer.get("containerName").peek() == one.name
                    && balancer.get("containerPort").peek().as_i64() == number
            };
            let is_balanced = balancers
                .iter()
                .filter(is_for)
                .inspect(|balancer| {
                    balancer
                        .ignore_keys("containerName containerPort targetGroupArn loadBalancerName");
                })
                .count()
                > 0;
            let mut published = mapping.get("hostPort").amount();
            if is_balanced || !task.has_network_mode("bridge") {
                published = published.or(number);
            }
            if task.has_network_mode("awsvpc")
                && !is_balanced
                && (task.workload.service.exists() || one.name != front)
            {
                private.push(target);
                continue;
            }
            if let Some(port) = published.take_if(|port| {
                !task.has_network_mode("host") && !stack.published.insert((*port, protocol))
            }) {
                out.warn_at(
                    "ports",
                    format!(
                        "another service publishes port {port}, so the cluster chooses another \
                     port: set `published` to a free port, or add x-host to share the port \
                     by host name"
                    ),
                );
            }
            if is_balanced {
                out.warn_at("ports", format!(
                    "the load balancer is not imported: register all hosts with the published port of {target} in a target group of the type instance, and copy its health check to x-check-http"
                ));
            } else if task.has_network_mode("awsvpc") {
                out.warn_at(
                    "ports",
                    format!(
                        "no ECS service specifies the load balancer's port, so {target} is \
                    published on every host: remove it if it is private"
                    ),
                );
            }
            out.push(
                "ports",
                published.map_or(target.clone(), |port| format!("{port}:{target}")),
            );
        }
    }
    if !private.is_empty() {
        out.warn_at("ports", format!(
            "only the services of this stack reach port {}: add it to `ports` for other clients",
            private.join(", ")
        ));
    }
}
