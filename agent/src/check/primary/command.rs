//! Runs the command of a primary check, and ends it if it hangs. An engine would let it run for ever.

use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::{CheckResult, STUCK_WAIT};
use crate::bulk::program::{Exec, processes};
use crate::runtime::RuntimeError;
use crate::runtime::exec::ExecCommand;
use crate::runtime::log::LogStream;

/// Reports a result within `limit`, and returns once the command has ended.
pub(super) async fn run(
    exec: &Exec<'_>,
    script: &str,
    limit: Duration,
    report: impl FnOnce(CheckResult),
) {
    let (sender, pid) = oneshot::channel();
    let mut exit = pin!(exit_code(exec, script, sender));
    match timeout(limit, &mut exit).await {
        Ok(Ok(code)) => {
            return report(CheckResult::answered(
                code == 0,
                format!("exit code {code}"),
            ));
        }
        Ok(Err(error)) => return report(CheckResult::unanswered(error)),
        Err(_) => report(CheckResult::late()),
    }
    let end = async {
        let Ok(pid) = pid.await else {
            return std::future::pending().await;
        };
        // An attempt fails while the container is paused, or the engine hangs.
        for attempt in 0.. {
            processes::end(exec, pid).await;
            sleep(STUCK_WAIT.delay(attempt)).await;
        }
    };
    // After the exit, the process ID may belong to another process, or to the task's next container.
    tokio::select! {
        biased;
        _late = exit => {}
        () = end => {}
    }
}

/// `pid` gets the shell's process ID in the container.
async fn exit_code(
    exec: &Exec<'_>,
    script: &str,
    pid: oneshot::Sender<u32>,
) -> Result<i32, RuntimeError> {
    let command = ExecCommand {
        words: vec![
            "/bin/sh".to_owned(),
            "-c".to_owned(),
            format!("echo $$\n{script}"),
        ],
        ..ExecCommand::default()
    };
    let (mut execution, mut sender) = (exec(command).await?, Some(pid));
    while let Some(part) = execution.output.next().await.transpose()? {
        if part.stream == LogStream::Stdout
            && let Some(sender) = sender.take()
            && let Some(pid) = parse_pid(&part.data)
        {
            // The receiver outlives this future.
            let _ = sender.send(pid);
        }
    }
    loop {
        // The runtime waits for a while before it says that the command continues.
        if let Some(code) = execution.process.exit_code().await? {
            return Ok(code);
        }
    }
}

fn parse_pid(output: &[u8]) -> Option<u32> {
    let text = String::from_utf8_lossy(output);
    // `kill` gives 0 and -1 other meanings.
    text.split_once('\n')?.0.parse().ok().filter(|&pid| pid > 1)
}

#[cfg(test)]
mod tests {
    use swarmlet_core::model::PrimaryClaim::{self, Fails, Passes, Unanswered};

    use super::*;
    use crate::bulk::program::tests::local;

    const LONG: Duration = Duration::from_secs(60);

    async fn check(script: &str, limit: Duration, expected: PrimaryClaim) {
        let mut claim = None;
        let report = |result: CheckResult| claim = Some(result.claim);
        timeout(LONG, run(&|command| local(command), script, limit, report))
            .await
            .unwrap();
        assert_eq!(claim, Some(expected), "{script}");
    }

    #[tokio::test]
    async fn the_exit_code_decides() {
        check("yes master | grep -q master # a comment", LONG, Passes).await;
        check("head -c 1000000 /dev/zero", LONG, Passes).await;
        for script in ["exit 1", "/no/such/program", "if"] {
            check(script, LONG, Fails).await;
        }
    }

    /// The output ends only with the last process of the command.
    #[tokio::test]
    async fn a_command_that_hangs_is_ended_and_its_late_result_is_ignored() {
        for script in ["sleep 90 | cat; true", "trap '' TERM; exec sleep 90"] {
            check(script, Duration::from_millis(100), Unanswered).await;
        }
    }
}
