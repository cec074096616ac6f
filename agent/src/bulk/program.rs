//! The commands of users that make and load dumps.

use std::io;

use futures_util::StreamExt;
use swarmlet_core::model::TaskId;
use swarmlet_proto::bulk::Outlet;
use swarmlet_proto::v1;
use tokio::fs::File;
use tokio::io::{AsyncWriteExt, BufReader};

use crate::runtime::exec::{ExecCommand, ExecProcess, Execution};
use crate::runtime::log::LogStream;
use crate::runtime::{Runtime, Scope};

/// How much of a command's last messages an error contains.
const TAIL_BYTES: usize = 600;

/// Sends the standard output of a command as a body, which gets its end only if the command succeeds.
pub(super) async fn dump(
    runtime: &dyn Runtime,
    scope: &Scope,
    program: &v1::VolumeProgram,
    to: &Outlet,
) -> io::Result<u64> {
    let Execution {
        mut output,
        process,
        ..
    } = start(runtime, scope, program, ExecCommand::default()).await?;
    let (mut body, mut tail, mut is_empty) = (to.body(), Vec::new(), true);
    while let Some(part) = output.next().await {
        let part = part.map_err(io::Error::other)?;
        match part.stream {
            LogStream::Stdout => {
                is_empty &= part.data.is_empty();
                body.send(part.data).await?;
            }
            LogStream::Stderr => keep(&mut tail, &part.data),
        }
    }
    check(&*process, "--dump", &tail).await?;
    if is_empty {
        return Err(io::Error::other(
            "the command of --dump wrote nothing: it must write the dump to its standard output",
        ));
    }
    body.finish().await
}

/// Passes a dump to a command. This continues without the manager, because half a dump is worse than a whole one.
pub(super) async fn load(
    runtime: &dyn Runtime,
    scope: &Scope,
    program: &v1::VolumeProgram,
    dump: File,
) -> io::Result<u64> {
    let with_input = ExecCommand {
        input: true,
        ..ExecCommand::default()
    };
    let Execution {
        input,
        mut output,
        process,
    } = start(runtime, scope, program, with_input).await?;
    let mut input = input.ok_or_else(|| io::Error::other("the command has no input"))?;
    let (mut written, mut tail) = (None, Vec::new());
    let write = async {
        let mut dump = BufReader::with_capacity(256 << 10, dump);
        written = tokio::io::copy_buf(&mut dump, &mut input).await.ok();
        // An error means that the command has ended already.
        let _closed = input.shutdown().await;
        std::future::pending::<()>().await;
    };
    let read = async {
        while let Some(Ok(part)) = output.next().await {
            keep(&mut tail, &part.data);
        }
    };
    tokio::select! {
        () = write => {}
        () = read => {}
    }
    check(&*process, "--load", &tail).await?;
    written.ok_or_else(|| io::Error::other("the command of --load did not read the whole dump"))
}

async fn start(
    runtime: &dyn Runtime,
    scope: &Scope,
    program: &v1::VolumeProgram,
    mut command: ExecCommand,
) -> io::Result<Execution> {
    let task = TaskId::parse(&program.task_id).map_err(io::Error::other)?;
    command.words = ["sh", "-c", &program.command].map(str::to_owned).into();
    let started = runtime.exec(scope, &task, command).await;
    started.map_err(io::Error::other)
}

async fn check(process: &dyn ExecProcess, flag: &str, tail: &[u8]) -> io::Result<()> {
    let end = match process.exit_code().await.map_err(io::Error::other)? {
        Some(0) => return Ok(()),
        Some(code) => format!("ended with code {code}"),
        None => "still runs without its output".to_owned(),
    };
    let said = String::from_utf8_lossy(tail);
    let said: Vec<&str> = said.split_whitespace().collect();
    let colon = if said.is_empty() { "" } else { ": " };
    let text = format!("the command of {flag} {end}{colon}{}", said.join(" "));
    Err(io::Error::other(text))
}

fn keep(tail: &mut Vec<u8>, data: &[u8]) {
    tail.extend_from_slice(data);
    tail.drain(..tail.len().saturating_sub(TAIL_BYTES));
}
