//! What concerns all tasks of a service of ECS: their number, their placement and their updates.

use super::Workload;
use crate::field::Field;
use crate::yaml::Mapping;

/// State and history, and what only chooses between the kinds of capacity that ECS has. `swarmlet exec` needs no switch.
const BOOKKEEPING: &str = "serviceArn clusterArn cluster status runningCount pendingCount launchType platformVersion \
    platformFamily deployments taskSets events createdAt createdBy roleArn role clientToken \
    currentServiceDeployment currentServiceRevisions enableECSManagedTags propagateTags enableExecuteCommand \
    resourceManagementType";

pub(super) fn write(workload: &Workload<'_>, out: &mut Mapping) {
    let (definition, service) = (&workload.definition, &workload.service);
    service.ignore_keys(BOOKKEEPING);
    service.get("deploymentController/type").is("ECS");
    let running = service
        .get("taskDefinition")
        .text()
        .and_then(|text| text.rsplit('/').next());
    if let Some((running, given)) = running
        .zip(workload.revision())
        .filter(|(running, given)| running.contains(':') && running != given)
    {
        out.warn(format!(
            "the service runs {running}, but the imported task definition is {given}"
        ));
    }
    if service
        .get("networkConfiguration/awsvpcConfiguration")
        .exists()
    {
        service.ignore_keys("networkConfiguration");
        out.warn("networkConfiguration is not imported: tasks now have the security group of the hosts, so allow it in databases and EFS");
    }
    if let Some(seconds) = service.get("healthCheckGracePeriodSeconds").amount() {
        out.warn(format!("healthCheckGracePeriodSeconds is not imported: with x-check-http, add `x-check-start-period: {seconds}s`"));
    }
    definition
        .get("runtimePlatform/operatingSystemFamily")
        .is("LINUX");
    out.set(
        "platform",
        platform(&definition.get("runtimePlatform/cpuArchitecture")),
    );
    let is_global = service.get("schedulingStrategy").is("DAEMON");
    service.get("schedulingStrategy").is("REPLICA");
    out.set("deploy.mode", is_global.then_some("global"));
    out.set(
        "deploy.replicas",
        service
            .get("desiredCount")
            .number()
            .filter(|count| *count != 1 && !is_global),
    );
    updates(&service.get("deploymentConfiguration"), is_global, out);
    for tag in [workload.tags.items(), service.get("tags").items()].concat() {
        if let Some(key) = tag.get("key").text() {
            *out.child("deploy").child("labels").entry(key) =
                tag.get("value").scalar().unwrap_or_default().into();
        }
    }
    for constraint in [definition, service]
        .iter()
        .flat_map(|owner| owner.get("placementConstraints").items())
    {
        self::constraint(&constraint, out);
    }
    if service.get("availabilityZoneRebalancing").text() == Some("ENABLED") && !is_global {
        out.push(
            "deploy.placement.preferences",
            Mapping::from_iter([("spread", "node.labels.zone")]),
        );
    }
    service
        .get("placementStrategy")
        .items()
        .iter()
        .for_each(|one| strategy(one, out));
}

fn platform(architecture: &Field<'_>) -> Option<&'static str> {
    let mut known = [("X86_64", "linux/amd64"), ("ARM64", "linux/arm64")].into_iter();
    known
        .find(|(name, _)| architecture.is(name))
        .map(|(_, platform)| platform)
}

fn updates(config: &Field<'_>, is_global: bool, out: &mut Mapping) {
    config.get("strategy").is("ROLLING");
    config
        .get("bakeTimeInMinutes")
        .read(|minutes| (minutes == 0).then_some(()));
    out.set(
        "x-update-min-healthy-percent",
        config.get("minimumHealthyPercent").number(),
    );
    out.set(
        "x-update-max-percent",
        config.get("maximumPercent").number().filter(|_| !is_global),
    );
    // Without a rollback, a failed update pauses here too.
    let breaker = config.get("deploymentCircuitBreaker");
    let rolls_back = ["enable", "rollback"].map(|name| breaker.get(name).is_on()) == [true; 2];
    out.set(
        "deploy.update_config.failure_action",
        rolls_back.then_some("rollback"),
    );
}

fn constraint(constraint: &Field<'_>, out: &mut Mapping) {
    if constraint.get("type").is("distinctInstance") {
        return out.set("deploy.placement.max_replicas_per_node", 1);
    }
    let expression = constraint
        .get("expression")
        .peek()
        .as_str()
        .unwrap_or_default();
    let parts = expression
        .split(" and ")
        .flat_map(|part| part.split("&&"))
        .map(comparison);
    for (label, rest) in parts.collect::<Option<Vec<_>>>().unwrap_or_default() {
        constraint.ignore();
        let attribute = label_of(label, out);
        out.push(
            "deploy.placement.constraints",
            format!("{attribute} {rest}"),
        );
    }
}

/// Splits `attribute:NAME == VALUE` into the name and the rest. swarmlet has no other operator than this one and `!=`.
fn comparison(text: &str) -> Option<(&str, String)> {
    let text = text.trim().strip_prefix("attribute:")?;
    let (operator, (name, value)) = ["==", "!="]
        .into_iter()
        .find_map(|operator| Some((operator, text.split_once(operator)?)))?;
    let is_word = |text: &str| {
        text.trim()
            .chars()
            .all(|char| char.is_ascii_alphanumeric() || "_-.".contains(char))
    };
    (is_word(name) && is_word(value)).then(|| (name.trim(), format!("{operator} {}", value.trim())))
}

/// The attribute of a node for one of an instance. Nodes on AWS label themselves only with their zone.
fn label_of(attribute: &str, out: &mut Mapping) -> String {
    match attribute {
        "ecs.availability-zone" => "node.labels.zone".to_owned(),
        "ecs.os-type" => "node.platform.os".to_owned(),
        "ecs.cpu-architecture" => "node.platform.arch".to_owned(),
        _ => {
            out.warn_at("deploy", format!("the attributes of instances are not imported: run `swarmlet node update --label-add {attribute}=VALUE HOST`"));
            format!("node.labels.{attribute}")
        }
    }
}

fn strategy(strategy: &Field<'_>, out: &mut Mapping) {
    let [kind, field] =
        ["type", "field"].map(|name| strategy.get(name).peek().as_str().unwrap_or_default());
    match (kind, field.strip_prefix("attribute:")) {
        ("binpack", _) => out.set("x-placement-strategy", "binpack"),
        ("spread", Some(attribute)) => {
            let preference = Mapping::from_iter([("spread", label_of(attribute, out))]);
            out.push("deploy.placement.preferences", preference);
        }
        // Tasks spread over the hosts by default.
        ("spread" | "random", None) => {}
        _ => return,
    }
    strategy.ignore();
}
