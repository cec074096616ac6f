//! `route ls` and `route logs`.

use std::collections::BTreeMap;
use std::io::{self, Write};

use anyhow::Result;
use swarmlet_core::model::ServiceSpec;
use swarmlet_core::redirects;
use swarmlet_lb::status::RecentRequest;
use swarmlet_proto::v1::{self, read_logs_response::Kind};

use super::project::name::{self, Prefer};
use crate::args::{Format, RouteCommand, RouteLogsArgs};
use crate::client::Client;
use crate::log_stream::LogStream;
use crate::output::{RequestRow, Style, line, list, print, route_rows};

/// Runs a `route` command.
///
/// # Errors
/// An error for the user.
pub(crate) async fn run(command: RouteCommand, client: &Client) -> Result<()> {
    let flags = match command {
        RouteCommand::Ls(flags) => flags,
        RouteCommand::Logs(args) => return logs(args, client).await,
    };
    let services = client.services().await?;
    let kept = services.iter().filter(|service| !service.removing);
    let specs: Vec<&ServiceSpec> = kept.map(|service| &service.spec).collect();
    print(&list(&route_rows(&services), Style::of(&flags))?)?;
    if let Some(warning) = redirects::present(&specs) {
        eprintln!("warning: {warning}");
    }
    Ok(())
}

async fn logs(mut args: RouteLogsArgs, client: &Client) -> Result<()> {
    name::complete(
        args.service.iter_mut().collect(),
        &args.project,
        Prefer::Cluster,
        client,
    )
    .await?;
    let (service, services) = match &args.service {
        Some(name) => client
            .service(name)
            .await
            .map(|it| (it.spec.name.clone(), vec![it]))?,
        None => (String::new(), client.services().await?),
    };
    if route_rows(&services).is_empty() {
        eprintln!(
            "note: requests are logged only for ports that are published with host=, path= or tls=: see `swarmlet \
             route ls`"
        );
    }
    let min_latency = args.min_latency.unwrap_or_default();
    let min_latency_us = u64::try_from(min_latency.as_micros()).unwrap_or(u64::MAX);
    let request = v1::ReadLogsRequest {
        kind: v1::LogTarget::Requests.into(),
        requests: Some(v1::RequestFilter {
            service,
            only_failed: args.failed,
            min_latency_us,
        }),
        query: Some(v1::LogQuery {
            follow: args.follow,
            since_ns: args.since.unwrap_or(0),
            tail: args.tail.0,
            ..v1::LogQuery::default()
        }),
        ..v1::ReadLogsRequest::default()
    };
    let mut stream = LogStream::open(client, request).await?;
    let (mut hosts, mut lines) = (BTreeMap::new(), Vec::new());
    while let Some(message) = stream.message().await? {
        match message.kind {
            Some(Kind::Source(source)) => drop(hosts.insert(source.task_id, source.hostname)),
            Some(Kind::Warning(text)) => {
                eprintln!("warning: some requests are missing from this log: {text}")
            }
            Some(Kind::Lines(found)) => {
                for one in found.lines {
                    let request: RecentRequest = serde_json::from_slice(&one.data)?;
                    if request.latency_us < min_latency_us {
                        continue;
                    }
                    let row = RequestRow::new(
                        request,
                        hosts.get(&one.task_id).cloned().unwrap_or_default(),
                    );
                    lines.push(line(&match args.format {
                        Format::Table => row.to_string(),
                        Format::Json => serde_json::to_string(&row)?,
                    }));
                }
            }
            Some(Kind::Header(_)) | None => {}
        }
        if args.follow {
            match io::stdout().write_all(std::mem::take(&mut lines).concat().as_bytes()) {
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
                written => written?,
            }
        }
    }
    let first = (lines.len() as u64).saturating_sub(args.tail.0.unwrap_or(u64::MAX));
    Ok(print(&lines[first as usize..].concat())?)
}
