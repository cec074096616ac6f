//! The connection to the files of one container. It joins the blocking code for archives to the stream of messages.

use std::io::{self, Cursor, Read, Write};

use anyhow::{Context, Result, bail};
use prost::bytes::Bytes;
use swarmlet_proto::v1;
use swarmlet_proto::v1::exec_input::Kind as Input;
use swarmlet_proto::v1::exec_output::Kind as Output;
use tokio::sync::{mpsc, oneshot};
use tonic::Streaming;

use super::rules::Found;
use crate::client::{Client, ClientError, call, missing, status_error};

/// Maximum number of bytes of an archive in a message.
pub(super) const PART: usize = 256 << 10;

/// Maximum number of messages that wait in each direction.
const WAITING: usize = 4;

pub(super) struct Connection {
    input: mpsc::Sender<v1::ExecInput>,
    output: Streaming<v1::ExecOutput>,
    place: v1::ExecPlace,
}

impl Connection {
    pub(super) async fn open(client: &Client, target: String) -> Result<Self> {
        let (input, mut messages) = mpsc::channel(WAITING);
        // The queue is empty, so this does not wait.
        input.send(message(Input::Copy(target))).await?;
        let messages = futures_util::stream::poll_fn(move |context| messages.poll_recv(context));
        let mut output = match call(client.exec().run(messages)).await {
            Err(ClientError::Unsupported(_)) => bail!(
                "the manager runs a version of swarmlet that cannot copy files: upgrade swarmlet on the manager"
            ),
            answer => answer?,
        };
        match receive(&mut output).await? {
            Output::Place(place) => Ok(Self {
                input,
                output,
                place,
            }),
            _ => Err(missing("the task").into()),
        }
    }

    pub(super) fn place(&self) -> String {
        format!(
            "task {} on node {}",
            self.place.task_name, self.place.hostname
        )
    }

    pub(super) async fn inspect(&mut self, path: &str) -> Result<v1::CopyPath> {
        self.send(Input::Inspect(path.to_owned())).await;
        let answer = receive(&mut self.output).await;
        match answer.with_context(|| format!("cannot reach {path} in {}", self.place()))? {
            Output::Path(found) => Ok(found),
            _ => Err(missing("the kind of the path").into()),
        }
    }

    /// Inspects the target of a link, or else the path itself.
    pub(super) async fn resolve(&mut self, path: &str) -> Result<(String, Found)> {
        let found = self.inspect(path).await?;
        if found.link_target.is_empty() {
            return Ok((path.to_owned(), Found::from(&found)));
        }
        let target = self.inspect(&found.link_target).await?;
        Ok((found.link_target, Found::from(&target)))
    }

    /// Gives the archive of a path to `read`. Waits for `read` also after a failure, so that it can clean up.
    pub(super) async fn download(
        mut self,
        path: String,
        interrupted: impl Future<Output = ()>,
        read: impl FnOnce(Incoming) -> Result<()> + Send + 'static,
    ) -> Result<()> {
        self.send(Input::Download(path)).await;
        let (sender, parts) = mpsc::channel(WAITING);
        let archive = Incoming {
            parts,
            part: Some(Cursor::default()),
        };
        let reader = in_thread(move || read(archive));
        let passed = async move {
            loop {
                let part = match receive(&mut self.output).await? {
                    Output::Stdout(part) => Some(part),
                    Output::End(_) => None,
                    _ => return Err(missing("the archive").into()),
                };
                let is_end = part.is_none();
                // A reader that has ended returns the reason.
                if sender.send(part).await.is_err() || is_end {
                    return Ok(());
                }
            }
        };
        let passed = tokio::select! {
            passed = passed => passed,
            () = interrupted => Err(crate::progress::Interrupted::after_saying("The copy was interrupted. No file was changed.")),
        };
        passed.and(reader.await?)
    }

    /// Sends the archive that `write` produces.
    pub(super) async fn upload(
        &mut self,
        to: v1::CopyUpload,
        write: impl FnOnce(Outgoing) -> Result<()> + Send + 'static,
    ) -> Result<()> {
        self.send(Input::Upload(to)).await;
        let input = self.input.clone();
        let writer = in_thread(move || {
            write(Outgoing(input.clone()))?;
            Ok(input.blocking_send(message(Input::End(v1::ExecInputEnd {})))?)
        });
        let answer = tokio::select! {
            answer = receive(&mut self.output) => answer,
            // If the connection has closed, the answer has the reason.
            Ok(Err(error)) = writer => match self.input.is_closed() {
                true => receive(&mut self.output).await,
                false => return Err(error),
            },
        };
        match answer.with_context(|| format!("cannot copy to {}", self.place()))? {
            Output::End(_) => Ok(()),
            _ => Err(missing("the end of the copy").into()),
        }
    }

    async fn send(&self, kind: Input) {
        // If the connection has closed, the next answer has the reason.
        let _closed = self.input.send(message(kind)).await;
    }
}

/// A downloaded archive. It ends regularly only if the node has reported its end.
pub(super) struct Incoming {
    parts: mpsc::Receiver<Option<Bytes>>,
    /// `None` after the end.
    part: Option<Cursor<Bytes>>,
}

impl Read for Incoming {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(part) = &mut self.part {
            let length = part.read(buffer)?;
            if length > 0 || buffer.is_empty() {
                return Ok(length);
            }
            let next = self.parts.blocking_recv();
            self.part = next
                .ok_or(io::ErrorKind::ConnectionAborted)?
                .map(Cursor::new);
        }
        Ok(0)
    }
}

/// An archive that is uploaded. Each write is one message.
pub(super) struct Outgoing(mpsc::Sender<v1::ExecInput>);

impl Write for Outgoing {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let part = &bytes[..bytes.len().min(PART)];
        let sent = self
            .0
            .blocking_send(message(Input::Data(part.to_vec().into())));
        sent.map(|()| part.len())
            .map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Not `spawn_blocking`: the runtime would wait at its end for a read of standard input.
fn in_thread(work: impl FnOnce() -> Result<()> + Send + 'static) -> oneshot::Receiver<Result<()>> {
    let (sender, result) = oneshot::channel();
    std::thread::spawn(move || sender.send(work()));
    result
}

async fn receive(output: &mut Streaming<v1::ExecOutput>) -> Result<Output> {
    let message = output
        .message()
        .await
        .map_err(|status| status_error(&status))?;
    match message.and_then(|message| message.kind) {
        Some(Output::Failure(reason)) => bail!(ClientError::Refused(reason)),
        Some(kind) => Ok(kind),
        None => bail!(ClientError::Broken(
            "it closed before the copy was complete".to_owned()
        )),
    }
}

fn message(kind: Input) -> v1::ExecInput {
    v1::ExecInput { kind: Some(kind) }
}
