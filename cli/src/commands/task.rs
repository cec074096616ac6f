//! `swarmlet task`.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use swarmlet_proto::v1;

use crate::args::{TaskCommand, TaskStartArgs};
use crate::client::{Client, call_within};
use crate::commands::{Failures, logs};
use crate::output::print;

/// The daemon itself waits for a minute until the container runs.
const START_DEADLINE: Duration = Duration::from_secs(75);

/// Runs a `task` command.
///
/// # Errors
/// An error for the user.
pub(crate) async fn run(command: TaskCommand, client: &Client) -> Result<ExitCode> {
    match command {
        TaskCommand::Logs(args) => logs::task(args, client).await,
        TaskCommand::Start(args) => start(args, client).await.map(|()| ExitCode::SUCCESS),
    }
}

async fn start(args: TaskStartArgs, client: &Client) -> Result<()> {
    let mut failures = Failures::default();
    for name in args.tasks {
        let request = v1::StartTaskRequest { name: name.clone() };
        match call_within(START_DEADLINE, client.local().start_task(request)).await {
            Ok(_) => print(&format!("{name}\n"))?,
            Err(error) => failures.note(&error),
        }
    }
    failures.result()
}
