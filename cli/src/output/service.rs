//! Services: `service ls` and `service inspect --pretty`.

use std::net::IpAddr;

use serde::Serialize;
use serde_json::{Value, json};
use swarmlet_core::condition::{self, Word, at_once};
use swarmlet_core::model::{
    Check, ContainerSpec, FileKind, Node, Operation, Placement, PortMode, PortSpec, PublishedRange,
    ResourceRequirements, Resources, RouteOption, Service, ServiceMode, ServiceSpec, Strategy,
    Task, TaskState, Timestamp, UnhealthyAction,
};
use swarmlet_core::triggers::next_run;

use super::{
    Row, Style, ago, columns, engine, job_run, list, natural, title, update, without_digest,
};

/// One line of `service ls`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServiceRow {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    mode: String,
    replicas: String,
    image: String,
    ports: String,
    /// The ports for the table, with ranges joined.
    #[serde(skip)]
    ranges: String,
    /// Why tasks are waiting, if any are.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    state: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    advice: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_result: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_run: Option<Timestamp>,
    /// The last result and the next time of a job with triggers, as text.
    #[serde(skip)]
    runs: Option<[String; 2]>,
    /// Whether these two cells say all that the detail says.
    #[serde(skip)]
    is_at_rest: bool,
}

impl ServiceRow {
    /// The lines that explain the state. They are too long for the table.
    pub(crate) fn notes(&self) -> impl Iterator<Item = String> {
        let detail = self.detail.iter().filter(|_| !self.is_at_rest);
        let detail = detail.map(|detail| format!("{}: {}: {detail}", self.name, self.state));
        detail.chain(self.advice.iter().map(|advice| format!("  -> {advice}")))
    }
}

impl Row for ServiceRow {
    // Scripts read the first columns by their position.
    const HEADERS: &'static [&'static str] =
        &["ID", "NAME", "MODE", "REPLICAS", "IMAGE", "PORTS", "STATE"];
    const OPTIONAL: &'static [&'static str] =
        &["Reason", "Detail", "Advice", "LastResult", "NextRun"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.id.get(..12).unwrap_or(&self.id).to_owned(),
            self.name.clone(),
            self.mode.clone(),
            self.replicas.clone(),
            without_digest(&self.image),
            self.ranges.clone(),
            self.state.clone(),
        ]
    }

    fn id(&self) -> &str {
        &self.id
    }

    fn docker_fields(&self) -> Option<Value> {
        Some(json!({
            "ID": self.id.get(..12).unwrap_or(&self.id), "Name": self.name, "Mode": self.mode, "Replicas": self.replicas,
            "Image": without_digest(&self.image), "Ports": self.ranges,
        }))
    }
}

/// Formats `service ls`. The table has two more columns if it lists a job with triggers.
pub(crate) fn service_list(rows: &[ServiceRow], style: Style<'_>) -> anyhow::Result<String> {
    if style != Style::Table || rows.iter().all(|row| row.runs.is_none()) {
        return list(rows, style);
    }
    let headers = [ServiceRow::HEADERS, &["LAST RESULT", "NEXT RUN"][..]].concat();
    let cells = |row: &ServiceRow| {
        let mut cells = row.cells();
        cells.extend(row.runs.clone().unwrap_or_default());
        cells
    };
    let cells: Vec<Vec<String>> = rows.iter().map(cells).collect();
    Ok(columns(&headers, &cells))
}

/// The rows of `service ls`, sorted by name.
pub(crate) fn service_rows(
    services: &[Service],
    tasks: &[Task],
    nodes: &[Node],
    operations: &[Operation],
    now: Timestamp,
) -> Vec<ServiceRow> {
    let mut rows: Vec<_> = services
        .iter()
        .map(|service| row(service, tasks, nodes, operations, now))
        .collect();
    rows.sort_by(|a, b| natural(&a.name, &b.name));
    rows
}

fn row(
    service: &Service,
    tasks: &[Task],
    nodes: &[Node],
    operations: &[Operation],
    now: Timestamp,
) -> ServiceRow {
    let condition = condition::with_operations(service, tasks, nodes, operations, now);
    let own = tasks.iter().filter(|task| task.service == service.id);
    let waiting = own
        .filter(|task| task.is_live() && task.status.state <= TaskState::Pending)
        .find_map(|task| task.status.error.clone());
    let image = service
        .spec
        .task
        .container()
        .map(|container| container.image.clone())
        .unwrap_or_default();
    let texts = |ports| {
        let ranges = PortSpec::ranges(ports).filter(|range| range.port.mode == PortMode::Ingress);
        ranges.map(published)
    };
    let ports = Vec::from_iter(service.spec.ports.chunks(1).flat_map(texts));
    ServiceRow {
        id: service.id.to_string(),
        name: service.spec.name.clone(),
        mode: service.spec.mode.kind().to_string().replace('-', " "),
        replicas: condition.counts.to_string(),
        image,
        ports: ports.join(", "),
        ranges: Vec::from_iter(texts(&service.spec.ports[..])).join(", "),
        reason: waiting,
        state: condition.word.to_string(),
        detail: condition.detail,
        advice: condition.advice,
        last_result: service
            .runs
            .last_result()
            .map(|run| run.outcome.to_string()),
        next_run: next_run(service, now),
        runs: job_run::last_and_next(service, now),
        is_at_rest: matches!(condition.word, Word::Scheduled | Word::Idle)
            && service.gate.is_none(),
    }
}

/// Formats a health check: `http /up every 2s, timeout 1s, rise 2, fall 3, start period
/// 60s`.
fn check_line(check: &Check) -> String {
    let timing = &check.timing;
    format!(
        "{} every {:?}, timeout {:?}, rise {}, fall {}, start period {:?}",
        check.probe,
        timing.interval(),
        timing.timeout(),
        timing.rise(),
        timing.fall(),
        timing.start_period()
    )
}

/// The settings of autoscaling, and the reason for the present number of tasks.
pub(crate) fn autoscaling(service: &Service, now: Timestamp) -> Option<String> {
    let settings = service.spec.autoscale?;
    Some(match &service.scaling {
        _ if swarmlet_core::autoscale::is_suspended(service) => {
            format!("{settings}; suspended until the update is complete")
        }
        Some(last) => format!(
            "{settings}; {} ago {}",
            ago(now.since(last.at)).to_lowercase(),
            last.reason
        ),
        None => settings.to_string(),
    })
}

fn mode_lines(mode: ServiceMode) -> Vec<(&'static str, String)> {
    // Formats `replicated-job` as `Replicated Job`.
    let kind = mode.kind().to_string();
    let words: Vec<String> = kind.split('-').map(title).collect();
    let mut lines = vec![("Service Mode:", words.join(" "))];
    match mode {
        ServiceMode::Replicated { replicas } => lines.push((" Replicas:", replicas.to_string())),
        ServiceMode::ReplicatedJob {
            max_concurrent,
            total_completions,
        } => lines.extend([
            (
                " Max Concurrent:",
                at_once(max_concurrent, total_completions).to_string(),
            ),
            (" Total Completions:", total_completions.to_string()),
        ]),
        ServiceMode::Global {} | ServiceMode::GlobalJob {} => {}
    }
    lines
}

/// Formats a published port: `*:8080->80/tcp`, or `127.0.0.1:8080->80/tcp`.
fn published(range: PublishedRange<'_>) -> String {
    let port = range.port;
    let at = match port.address {
        None => "*".to_owned(),
        Some(IpAddr::V4(address)) => address.to_string(),
        Some(IpAddr::V6(address)) => format!("[{address}]"),
    };
    let passthrough = port.options.is_passthrough().then_some(" passthrough");
    let passthrough = passthrough.unwrap_or_default();
    let names = port
        .options
        .tls
        .as_ref()
        .map(|tls| format!(" tls={}{passthrough}", tls.names.join(",")));
    let route = port.options.route_text().replacen(',', " ", 1);
    let forward = port.options.forward.chosen();
    let forward = forward.map(|forward| format!(" forward={forward}"));
    let names = names.unwrap_or_default() + &route + &forward.unwrap_or_default();
    format!(
        "{at}:{}->{}/{}{names}",
        range.published, range.targets, port.protocol
    )
}

/// The service's placement settings, if it has any.
fn placement(placement: &Placement) -> Vec<(&'static str, String)> {
    let joined = |texts: Vec<String>| texts.join(", ");
    let texts = |list: &[String]| (!list.is_empty()).then(|| joined(list.to_vec()));
    let constraints: Vec<_> = placement
        .constraints
        .iter()
        .map(ToString::to_string)
        .collect();
    let preferences: Vec<_> = placement
        .preferences
        .iter()
        .map(ToString::to_string)
        .collect();
    let platforms: Vec<_> = placement
        .platforms
        .iter()
        .map(ToString::to_string)
        .collect();
    let most = placement.max_replicas;
    let strategy = placement.strategy();
    let lines: Vec<_> = [
        (" Constraints:", texts(&constraints)),
        (" Preferences:", texts(&preferences)),
        (" Platforms:", texts(&platforms)),
        (
            " Max Replicas Per Node:",
            (most != 0).then(|| most.to_string()),
        ),
        (
            " Strategy:",
            (strategy != Strategy::default()).then(|| strategy.to_string()),
        ),
    ]
    .into_iter()
    .filter_map(|(name, value)| Some((name, value?)))
    .collect();
    let title = (!lines.is_empty()).then(|| ("Placement:", String::new()));
    title.into_iter().chain(lines).collect()
}

fn resources(resources: &ResourceRequirements) -> Vec<(&'static str, String)> {
    let both = [
        (" Limits:", &resources.limits),
        (" Reservations:", &resources.reservations),
    ];
    let given = both
        .into_iter()
        .filter(|(_, it)| **it != Resources::default());
    given.map(|(name, it)| (name, amounts(it))).collect()
}

/// The section of a sidecar; empty for the main container.
fn sidecar(spec: &ContainerSpec) -> Vec<(String, String)> {
    let Some(sidecar) = &spec.sidecar else {
        return Vec::new();
    };
    let mut lines = container(spec);
    lines[0] = ("Sidecar:", sidecar.name.clone());
    lines.extend(resources(&sidecar.resources));
    let lines = lines
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value));
    lines.chain(engine::lines(&spec.engine)).collect()
}

/// The service's container settings.
fn container(container: &ContainerSpec) -> Vec<(&'static str, String)> {
    let platforms: Vec<_> = container
        .platforms
        .iter()
        .map(ToString::to_string)
        .collect();
    let unhealthy = container.settings.unhealthy_action();
    let mut lines = vec![
        ("ContainerSpec:", String::new()),
        (" Image:", container.image.clone()),
    ];
    let optional = [
        (" Platforms:", platforms.join(", ")),
        (" Args:", container.args.join(" ")),
        (" Env:", container.env.join(" ")),
        (
            " AWS role:",
            container.settings.aws_role.clone().unwrap_or_default(),
        ),
        (
            " Check:",
            container.check.as_ref().map(check_line).unwrap_or_default(),
        ),
        (
            " Unhealthy action:",
            match unhealthy == UnhealthyAction::default() {
                true => String::new(),
                false => unhealthy.to_string(),
            },
        ),
    ];
    lines.extend(optional.into_iter().filter(|(_, value)| !value.is_empty()));
    let mounts = container.mounts.iter();
    lines.extend(mounts.map(|mount| (" Mount:", engine::mount(mount))));
    lines.extend(container.files().map(|(kind, file)| {
        let name = match kind {
            FileKind::Secret => " Secret:",
            FileKind::Config => " Config:",
        };
        (name, format!("{} -> {}", file.name, file.target))
    }));
    lines
}

/// Limits or reservations in one line: `0.500 CPUs, 64MiB memory, 100 pids, 2 gpu`.
fn amounts(amount: &Resources) -> String {
    let mut parts = Vec::new();
    if amount.nano_cpus != 0 || amount.memory_bytes != 0 {
        let (whole, rest) = (
            amount.nano_cpus / 1_000_000_000,
            amount.nano_cpus % 1_000_000_000,
        );
        parts.push(format!("{whole}.{:03} CPUs", rest / 1_000_000));
        parts.push(format!("{}MiB memory", amount.memory_bytes >> 20));
    }
    if amount.pids != 0 {
        parts.push(format!("{} pids", amount.pids));
    }
    let generic = amount.generic.iter();
    parts.extend(generic.map(|(kind, amount)| format!("{amount} {kind}")));
    parts.join(", ")
}

/// `service inspect --pretty`.
pub(crate) fn pretty_service(service: &Service, now: Timestamp) -> String {
    let mut text = String::new();
    let spec = &service.spec;
    let mut line = |name: &str, value: &str| {
        text += &super::line(&format!("{name:<19} {value}"));
    };
    line("ID:", service.id.as_str());
    line("Name:", &spec.name);
    if !spec.labels.is_empty() {
        line("Labels:", "");
        for (key, value) in &spec.labels {
            line(&format!(" {key}={value}"), "");
        }
    }
    for (name, value) in [mode_lines(spec.mode), job_run::trigger_lines(spec)].concat() {
        line(name, &value);
    }
    if let Some(text) = autoscaling(service, now) {
        line(" Autoscale:", &text);
    }
    if let Some(status) = &service.update_status {
        let ago = |at: Timestamp| format!("{} ago", ago(now.since(at)));
        line("UpdateStatus:", "");
        line(" State:", &status.state.to_string());
        line(" Started:", &ago(status.started_at));
        // A paused update may continue, so it has no completion time.
        if let Some(at) = status.completed_at.filter(|_| !status.is_paused()) {
            line(" Completed:", &ago(at));
        }
        line(" Message:", &status.message);
    }
    for (name, value) in placement(&spec.task.placement) {
        line(name, &value);
    }
    // Jobs have no update settings, because they are run again instead of updated.
    let ordered = service.spec_with_orders();
    let configs = [
        ("UpdateConfig:", &ordered.update, " Update order:"),
        ("RollbackConfig:", &ordered.rollback, " Rollback order:"),
    ];
    for (title, config, order) in configs.into_iter().filter(|_| !spec.mode.is_job()) {
        line(title, "");
        for (name, value) in update::lines(config, order) {
            line(name, &value);
        }
    }
    let (release, first) = (update::release_lines(&spec.release), spec.task.container());
    for (name, value) in release
        .into_iter()
        .chain(first.into_iter().flat_map(container))
    {
        line(name, &value);
    }
    let engine = spec.task.container().map(|it| engine::lines(&it.engine));
    for (name, value) in engine.unwrap_or_default() {
        line(&name, &value);
    }
    for (name, value) in resources(&spec.task.resources) {
        line(name, &value);
    }
    for (name, value) in spec.task.containers.iter().flat_map(sidecar) {
        line(&name, &value);
    }
    for attachment in &spec.task.networks {
        let names = [&[attachment.network.clone()][..], &attachment.aliases].concat();
        line("Network:", &names.join(", "));
    }
    port_lines(spec, &mut line);
    text
}

/// Passes the name and value of each line about the published ports to `line`.
fn port_lines(spec: &ServiceSpec, line: &mut impl FnMut(&str, &str)) {
    if !spec.ports.is_empty() {
        line("Ports:", "");
    }
    for range in PortSpec::ranges(&spec.ports) {
        let port = range.port;
        let mode = match port.mode {
            PortMode::Ingress => "ingress",
            PortMode::Host => "host",
        };
        line(&format!(" {}", published(range)), mode);
        if let Some(tls) = port.options.terminated_tls() {
            let secret = tls.secret.as_ref().map(|name| format!("secret {name}"));
            line("  Certificate:", secret.as_deref().unwrap_or("by ACME"));
            line("  Forwards:", if tls.raw { "raw bytes" } else { "HTTP" });
        }
        if let Some(route) = &port.options.route {
            for row in RouteOption::ALL {
                for value in row.values(route) {
                    let value = if *row == RouteOption::STRIP_PATH {
                        route.prefix()
                    } else {
                        &value
                    };
                    line(&format!("  {}:", row.label), value);
                }
            }
        }
        if let Some(version) = port.proxy_protocol {
            line("  PROXY protocol:", &version.to_string());
        }
        if !port.options.accept_proxy.is_empty() {
            let networks: Vec<_> = port
                .options
                .accept_proxy
                .iter()
                .map(ToString::to_string)
                .collect();
            line("  Accept PROXY:", &networks.join(", "));
        }
    }
    if spec.has_primary() {
        line("Primary check:", &spec.primary.to_string());
    } else if spec.ports.iter().any(|port| port.mode == PortMode::Ingress) {
        let local = if spec.lb.prefer_local() {
            ", local tasks first"
        } else {
            ""
        };
        let zone = spec.lb.prefer_zone().then_some(", same zone first");
        let (policy, zone) = (spec.lb.policy(), zone.unwrap_or_default());
        let outliers = (!spec.lb.outlier_detection()).then_some(", no outlier detection");
        let outliers = outliers.unwrap_or_default();
        line("Balancing:", &format!("{policy}{local}{zone}{outliers}"));
    }
}
