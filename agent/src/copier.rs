//! Answers the requests of `swarmlet cp`, on a connection that the executor has opened.
//!
//! The engine locks a container during a transfer, and cannot stop it then. So a transfer that pauses for too long is
//! ended, whether the client or the engine causes the pause.

use std::pin::pin;
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use swarmlet_core::model::TaskId;
use swarmlet_proto::v1;
use swarmlet_proto::v1::exec_input::Kind as Input;
use swarmlet_proto::v1::exec_output::Kind as Output;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::gather::gather;
use crate::runtime::copy::ContainerFiles;
use crate::runtime::{Runtime, RuntimeError, Scope};

/// Far more than a slow disk or network pauses, and short enough for an update that waits for the container.
const MAX_PAUSE: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    #[error("the copy made no progress for {} s, and is incomplete", MAX_PAUSE.as_secs())]
    Stalled,
    #[error("the client cancelled the copy")]
    Gone,
    #[error("this node does not support the request: upgrade swarmlet on the node")]
    Unknown,
}

/// Serves one copy, and returns the last message for the client.
pub(crate) async fn run(
    runtime: &dyn Runtime,
    scope: &Scope,
    task: String,
    input: &mut (impl Stream<Item = Result<v1::ExecInput, Status>> + Unpin),
    output: &mpsc::Sender<v1::ExecOutput>,
) -> Output {
    let Ok(task) = TaskId::parse(&task) else {
        return Output::Failure(format!("invalid task {task:?}"));
    };
    let served = match runtime.container_files(scope, &task).await {
        Ok(files) => serve(&*files, input, output).await,
        Err(error) => Err(error.into()),
    };
    match served {
        Ok(()) => Output::End(v1::ExecEnd { code: Some(0) }),
        Err(failure) => Output::Failure(failure.to_string()),
    }
}

async fn serve(
    files: &dyn ContainerFiles,
    input: &mut (impl Stream<Item = Result<v1::ExecInput, Status>> + Unpin),
    output: &mpsc::Sender<v1::ExecOutput>,
) -> Result<(), Failure> {
    loop {
        match soon(receive(input)).await?? {
            Input::Inspect(path) => send(output, Output::Path(files.inspect(path).await?)).await?,
            Input::Download(path) => {
                let mut archive = pin!(files.download(path).await?.peekable());
                while let Some(part) = soon(archive.next()).await? {
                    let part = gather(part?, archive.as_mut(), |next| next.as_ref().ok()).await;
                    send(output, Output::Stdout(part)).await?;
                }
                return Ok(());
            }
            Input::Upload(to) => return upload(files, to, input).await,
            _ => return Err(Failure::Unknown),
        }
    }
}

async fn upload(
    files: &dyn ContainerFiles,
    to: v1::CopyUpload,
    input: &mut (impl Stream<Item = Result<v1::ExecInput, Status>> + Unpin),
) -> Result<(), Failure> {
    let (parts, archive) = mpsc::channel(1);
    let mut unpacked = files.upload(to, ReceiverStream::new(archive).boxed());
    let passed = async move {
        loop {
            match soon(receive(input)).await?? {
                Input::Data(part) => {
                    // The engine has stopped reading, and its answer says why.
                    if soon(parts.send(part)).await?.is_err() {
                        return Ok(());
                    }
                }
                Input::End(_) => return Ok(()),
                _ => return Err(Failure::Unknown),
            }
        }
    };
    tokio::select! {
        unpacked = &mut unpacked => return Ok(unpacked?),
        passed = passed => passed?,
    }
    Ok(soon(unpacked).await??)
}

async fn receive(
    input: &mut (impl Stream<Item = Result<v1::ExecInput, Status>> + Unpin),
) -> Result<Input, Failure> {
    let message = input.next().await.and_then(Result::ok);
    message.ok_or(Failure::Gone)?.kind.ok_or(Failure::Unknown)
}

async fn send(output: &mpsc::Sender<v1::ExecOutput>, kind: Output) -> Result<(), Failure> {
    let sent = soon(output.send(v1::ExecOutput { kind: Some(kind) })).await?;
    sent.map_err(|_| Failure::Gone)
}

async fn soon<T>(step: impl Future<Output = T>) -> Result<T, Failure> {
    timeout(MAX_PAUSE, step).await.map_err(|_| Failure::Stalled)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::future::{BoxFuture, FutureExt, ready};
    use futures_util::stream::{self, BoxStream};

    use super::*;
    use crate::runtime::copy::Download;

    /// Has endless files, and accepts only the archive `ab`.
    struct Files;

    impl ContainerFiles for Files {
        fn inspect(&self, _: String) -> BoxFuture<'_, Result<v1::CopyPath, RuntimeError>> {
            ready(Ok(v1::CopyPath::default())).boxed()
        }

        fn download(&self, _: String) -> BoxFuture<'_, Result<Download, RuntimeError>> {
            ready(Ok(stream::repeat_with(|| Ok(Bytes::from("x"))).boxed())).boxed()
        }

        fn upload(
            &self,
            _: v1::CopyUpload,
            archive: BoxStream<'static, Bytes>,
        ) -> BoxFuture<'_, Result<(), RuntimeError>> {
            let checked = archive
                .collect::<Vec<_>>()
                .map(|parts| match &parts.concat()[..] {
                    b"ab" => Ok(()),
                    _ => Err(RuntimeError::Refused("no archive".to_owned())),
                });
            checked.boxed()
        }
    }

    /// The client sends these messages, stays connected, and reads nothing.
    async fn check(messages: Vec<Input>) -> Result<(), String> {
        let messages = messages
            .into_iter()
            .map(|kind| Ok(v1::ExecInput { kind: Some(kind) }));
        let mut input = stream::iter(messages).chain(stream::pending());
        let (output, _unread) = mpsc::channel(4);
        serve(&Files, &mut input, &output)
            .await
            .map_err(|failure| failure.to_string())
    }

    #[tokio::test(start_paused = true)]
    async fn a_transfer_ends_with_the_answer_of_the_engine_or_after_a_long_pause() {
        let upload = || Input::Upload(v1::CopyUpload::default());
        let data = |text: &'static str| Input::Data(text.into());
        let end = || Input::End(v1::ExecInputEnd {});
        let inspect = Input::Inspect("/".to_owned());
        assert_eq!(
            check(vec![inspect, upload(), data("a"), data("b"), end()]).await,
            Ok(())
        );
        assert_eq!(
            check(vec![upload(), data("a"), end()]).await.unwrap_err(),
            "no archive"
        );
        let stalled = Err(Failure::Stalled.to_string());
        assert_eq!(check(vec![upload(), data("a")]).await, stalled);
        assert_eq!(check(vec![Input::Download("/".to_owned())]).await, stalled);
    }
}
