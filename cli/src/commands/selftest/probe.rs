//! Runs [`Step`]s in a container of the self-test.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use swarmlet_core::model::Task;
use swarmlet_proto::v1;
use swarmlet_proto::v1::exec_input::Kind as Input;
use swarmlet_proto::v1::exec_output::Kind as Output;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::Streaming;

use super::protocol::{Outcome, STARTED, Step};
use super::stack::Stack;
use crate::client::{call_within, status_error};

/// More than the timeouts of a step add up to, unless it waits on purpose.
const MIN_DEADLINE: Duration = Duration::from_secs(60);

/// A probe whose steps have begun.
pub(super) struct Probe {
    input: mpsc::Sender<v1::ExecInput>,
    output: Streaming<v1::ExecOutput>,
    text: Vec<u8>,
    steps: usize,
    deadline: Duration,
}

/// Runs steps at the same time, and returns an outcome for each.
pub(super) async fn run(stack: &Stack<'_>, task: &Task, steps: &[Step]) -> Result<Vec<Outcome>> {
    if steps.is_empty() {
        return Ok(Vec::new());
    }
    Probe::start(stack, task, steps)
        .await?
        .finish(Duration::ZERO)
        .await
}

/// Runs one step.
pub(super) async fn one(stack: &Stack<'_>, task: &Task, step: Step) -> Result<Outcome> {
    Ok(run(stack, task, &[step]).await?.remove(0))
}

impl Probe {
    pub(super) async fn start(stack: &Stack<'_>, task: &Task, steps: &[Step]) -> Result<Self> {
        let start = v1::ExecStart {
            target: task.id.to_string(),
            command: ["/swarmlet", "selftest-task", "probe"]
                .map(str::to_owned)
                .into(),
            input: true,
            ..v1::ExecStart::default()
        };
        let line = serde_json::to_string(steps)? + "\n";
        // The queue has room for all three messages of a probe.
        let (input, mut messages) = mpsc::channel(3);
        for kind in [Input::Start(start), Input::Data(line.into_bytes().into())] {
            input.send(v1::ExecInput { kind: Some(kind) }).await?;
        }
        let messages = futures_util::stream::poll_fn(move |context| messages.poll_recv(context));
        let output = call_within(stack.timeout, stack.client.exec().run(messages)).await?;
        let mut probe = Self {
            input,
            output,
            text: Vec::new(),
            steps: steps.len(),
            deadline: stack.timeout.max(MIN_DEADLINE),
        };
        probe.read_lines(1, stack.timeout).await?;
        let text = String::from_utf8_lossy(&probe.text);
        ensure!(text.starts_with(STARTED), "the probe says: {}", text.trim());
        Ok(probe)
    }

    /// Ends a [`Step::Load`], and waits for the outcomes. `extra` is how long the steps wait on purpose.
    pub(super) async fn finish(mut self, extra: Duration) -> Result<Vec<Outcome>> {
        // A probe that has ended no longer takes input.
        let _ = self
            .input
            .send(v1::ExecInput {
                kind: Some(Input::End(v1::ExecInputEnd {})),
            })
            .await;
        self.read_lines(2, self.deadline + extra).await?;
        let text = &self.text[STARTED.len()..];
        let outcomes: Vec<Outcome> = serde_json::from_slice(text)
            .with_context(|| format!("the probe says: {}", String::from_utf8_lossy(text).trim()))?;
        ensure!(outcomes.len() == self.steps, "the probe skipped steps");
        Ok(outcomes)
    }

    async fn read_lines(&mut self, count: usize, limit: Duration) -> Result<()> {
        let reading = async {
            while self.text.iter().filter(|byte| **byte == b'\n').count() < count {
                let message = self
                    .output
                    .message()
                    .await
                    .map_err(|status| status_error(&status))?;
                match message
                    .context("the connection to the probe was closed")?
                    .kind
                {
                    Some(Output::Stdout(data) | Output::Stderr(data)) => {
                        self.text.extend_from_slice(&data)
                    }
                    Some(Output::Failure(reason)) => bail!("{reason}"),
                    Some(Output::End(end)) => bail!(
                        "the probe has exited with code {}",
                        end.code.unwrap_or_default()
                    ),
                    _ => {}
                }
            }
            Ok(())
        };
        timeout(limit, reading)
            .await
            .context("the probe is not responding")?
    }
}
