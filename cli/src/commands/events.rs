//! `events`: prints what happened to the cluster, and why.

mod filter;

use std::io::{self, ErrorKind, Write};

use anyhow::{Result, ensure};
use swarmlet_core::model::{Timestamp, printable_lines};
use swarmlet_proto::v1;
use swarmlet_proto::v1::read_events_request::Begin;

use super::project::name::{self, Prefer};
use crate::args::{EventsArgs, OutputFormat};
use crate::event_stream::EventStream;
use crate::output::{event_json, event_line, event_text};
use crate::remote::Target;
use crate::values::Since;

/// Runs the command.
///
/// # Errors
/// An error for the user.
pub(crate) async fn run(mut args: EventsArgs, target: &Target) -> Result<()> {
    filter::check(&args.filter)?;
    let named = args
        .filter
        .iter_mut()
        .filter(|one| one.key == "service" || one.key == "task");
    let names: Vec<_> = named.map(|one| &mut one.value).collect();
    if names.is_empty() {
        ensure!(
            !args.project.is_given(),
            "-p and --env-file only apply to a service or task filter: add --filter service=NAME"
        );
    } else {
        name::complete(
            names,
            &args.project,
            Prefer::Cluster,
            &target.connect().await?,
        )
        .await?;
    }
    let begin = match args.since {
        Some(Since::Entry(index)) => Some(Begin::After(index)),
        Some(Since::Time(at)) => Some(Begin::SinceMs(at / 1_000_000)),
        None => args.follow.then_some(Begin::Last(0)),
    };
    let mut stream = EventStream::open(target.clone(), begin, args.follow).await?;
    while let Some(message) = stream.next().await? {
        if let Some(missing) = message.missing {
            eprintln!("{}", note(missing));
        }
        let events = message.events.iter();
        let shown = events.filter(|event| filter::passes(&args.filter, event));
        let text: String = match &args.format {
            OutputFormat::Table => shown.map(event_line).collect(),
            OutputFormat::Json => shown.map(event_json).collect::<Result<_, _>>()?,
            OutputFormat::Template(template) => shown
                .map(|event| event_text(event, template))
                .collect::<Result<_>>()?,
        };
        match write(&text) {
            // The reader has closed the pipe (`swarmlet events -f | head -1`).
            Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(()),
            result => result?,
        }
    }
    Ok(())
}

fn write(text: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(printable_lines(text).as_bytes())?;
    stdout.flush()
}

fn note(missing: v1::MissingEvents) -> String {
    format!(
        "NOTE: older events are missing: this manager no longer has the events up to index {} ({}). To look for \
         them, run the command on another manager.",
        missing.index,
        Timestamp(missing.at_ms)
    )
}
