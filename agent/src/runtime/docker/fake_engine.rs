//! A fake engine for tests: a socket with scripted answers.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

use super::DockerRuntime;

/// Builds an answer from a status line and a body.
pub(super) fn http((status, body): (&str, &str)) -> String {
    let length = body.len();
    format!(
        "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\
         Connection: close\r\n\r\n{body}"
    )
}

/// An answer, or none: then the request waits forever.
pub(super) struct Reply(Option<String>);

impl Reply {
    pub(super) const NEVER: Self = Self(None);
}

impl From<String> for Reply {
    fn from(answer: String) -> Self {
        Self(Some(answer))
    }
}

/// Answers every request and counts the requests.
fn engine<R: Into<Reply>>(
    socket: &Path,
    answer: impl Fn(&str) -> R + Send + Sync + 'static,
) -> Arc<AtomicUsize> {
    let listener = UnixListener::bind(socket).unwrap();
    let count = Arc::new(AtomicUsize::new(0));
    let counted = count.clone();
    let answer = Arc::new(move |request: &str| -> Reply { answer(request).into() });
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            counted.fetch_add(1, Ordering::Relaxed);
            let answer = answer.clone();
            // A client that has disconnected does not need the answer.
            tokio::spawn(async move { reply(stream, &*answer).await.ok() });
        }
    });
    count
}

async fn reply(mut stream: UnixStream, answer: &impl Fn(&str) -> Reply) -> std::io::Result<()> {
    let mut request = Vec::new();
    while !is_complete(&request) {
        let mut part = [0; 4096];
        let read = stream.read(&mut part).await?;
        if read == 0 {
            return Ok(());
        }
        request.extend_from_slice(&part[..read]);
    }
    let Reply(answer) = answer(&String::from_utf8_lossy(&request));
    match answer {
        Some(answer) => stream.write_all(answer.as_bytes()).await,
        None => std::future::pending().await,
    }
}

/// Whether the body has arrived, too. Its sender fails if the connection closes early.
fn is_complete(request: &[u8]) -> bool {
    let text = String::from_utf8_lossy(request);
    text.split_once("\r\n\r\n").is_some_and(|(head, body)| {
        if head.contains("transfer-encoding: chunked") {
            return text.ends_with("\r\n0\r\n\r\n");
        }
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "));
        length.is_none_or(|length| body.len() >= length.parse().unwrap())
    })
}

/// The engine's list of the images with these identifiers.
pub(super) fn image_list<'a>(ids: impl Iterator<Item = &'a str>) -> String {
    let images = ids.map(|id| bollard::models::ImageSummary {
        id: id.to_owned(),
        ..Default::default()
    });
    serde_json::to_string(&images.collect::<Vec<_>>()).unwrap()
}

/// Creates a runtime for an engine that answers by request line and headers.
pub(super) fn runtime<R: Into<Reply>>(
    answer: impl Fn(&str) -> R + Send + Sync + 'static,
) -> (DockerRuntime, Arc<AtomicUsize>, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("docker.sock");
    let count = engine(&socket, answer);
    let host = format!("unix://{}", socket.display());
    let runtime = DockerRuntime::new(Some(&host)).unwrap();
    // No script has a container of version 0.3.0, so none needs to answer the search for one.
    runtime.has_no_coverings.store(true, Ordering::Relaxed);
    *runtime.data_root.lock().unwrap() = Some(directory.path().to_owned());
    (runtime, count, directory)
}
