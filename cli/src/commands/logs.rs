//! `service logs`, `stack logs` and `task logs`: writes the lines of the tasks to stdout and stderr, and
//! messages about missing logs to stderr.

use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::Result;
use swarmlet_compose::NAMESPACE_LABEL;
use swarmlet_core::model::TaskId;
use swarmlet_proto::v1;

use super::project::name::{self, Prefer};
use crate::args::{Format, LogFlags, ServiceLogsArgs, TaskLogsArgs};
use crate::client::Client;
use crate::log_stream::{LogStream, SILENCE, copy};
use crate::output::{LogForm, LogLines, LogStyle, Out};

/// `task logs`.
///
/// # Errors
/// An error for the user.
pub(super) async fn task(args: TaskLogsArgs, client: &Client) -> Result<ExitCode> {
    let TaskLogsArgs {
        flags,
        mut target,
        project,
    } = args;
    name::complete(vec![&mut target], &project, Prefer::Cluster, client).await?;
    let wanted = of(target, v1::LogTarget::Task);
    show(&flags, wanted, client).await
}

/// `service logs`.
///
/// # Errors
/// An error for the user.
pub(super) async fn service(args: ServiceLogsArgs, client: &Client) -> Result<ExitCode> {
    let wanted = of(args.target, v1::LogTarget::ServiceOrTask);
    show(&args.flags, wanted, client).await
}

/// `stack logs`, for the chosen services of a stack or for all.
///
/// # Errors
/// An error for the user.
pub(super) async fn stack(
    flags: &LogFlags,
    stack: &str,
    chosen: Vec<String>,
    client: &Client,
) -> Result<ExitCode> {
    let label = format!("{NAMESPACE_LABEL}={stack}");
    let wanted = v1::ReadLogsRequest {
        service_names: chosen,
        ..of(label, v1::LogTarget::Label)
    };
    show(flags, wanted, client).await
}

/// Prints the lines of a task without prefixes, until the task has ended.
///
/// # Errors
/// An error for the user.
pub(super) async fn follow_raw(task: &TaskId, client: &Client) -> Result<()> {
    let request = v1::ReadLogsRequest {
        query: Some(v1::LogQuery {
            follow: true,
            ..v1::LogQuery::default()
        }),
        ..of(task.to_string(), v1::LogTarget::Task)
    };
    let mut lines = LogLines::new(LogStyle {
        form: LogForm::Raw,
        ..LogStyle::default()
    });
    let mut stream = LogStream::open(client, request).await?;
    copy(&mut stream, &mut lines, None, write).await
}

fn of(target: String, kind: v1::LogTarget) -> v1::ReadLogsRequest {
    v1::ReadLogsRequest {
        target,
        kind: kind.into(),
        ..v1::ReadLogsRequest::default()
    }
}

async fn show(flags: &LogFlags, wanted: v1::ReadLogsRequest, client: &Client) -> Result<ExitCode> {
    let request = v1::ReadLogsRequest {
        query: Some(v1::LogQuery {
            follow: flags.follow,
            since_ns: flags.since.unwrap_or(0),
            until_ns: flags.until.unwrap_or(0),
            tail: flags.tail.0,
            details: flags.details,
        }),
        with_removed: true,
        ..wanted
    };
    let mut lines = LogLines::new(style(flags));
    let mut stream = LogStream::open(client, request).await?;
    // Ctrl-C ends this process by its signal, which needs no cleanup: the nodes stop reading
    // when the connection closes.
    let silence = (!flags.follow).then_some(SILENCE);
    copy(&mut stream, &mut lines, silence, write).await?;
    Ok(ExitCode::SUCCESS)
}

fn style(flags: &LogFlags) -> LogStyle {
    LogStyle {
        timestamps: flags.timestamps,
        details: flags.details,
        no_trunc: flags.no_trunc,
        no_task_ids: flags.no_task_ids,
        no_resolve: flags.no_resolve,
        form: match (flags.raw, flags.format) {
            (true, _) => LogForm::Raw,
            (false, Format::Table) => LogForm::Pretty,
            (false, Format::Json) => LogForm::Json,
        },
    }
}

fn write(out: Out, text: &[u8]) -> io::Result<()> {
    match out {
        Out::Stdout => {
            let mut stdout = io::stdout().lock();
            stdout.write_all(text).and_then(|()| stdout.flush())
        }
        Out::Stderr => io::stderr().write_all(text),
    }
}
