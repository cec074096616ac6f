//! Serves the credentials of IAM roles to the SDKs of AWS, as ECS does.
//!
//! The agent keeps one file for each container, named `TASK.CONTAINER.RANDOM`. A request names the file, which cannot be guessed.

use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use swarmlet_proto::bridge::CREDENTIALS_PATH;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::socket;

/// SDKs wait for two seconds at most.
const DEADLINE: Duration = Duration::from_secs(5);
const MAX_REQUEST_BYTES: u64 = 8 << 10;
const MAX_LOOPBACK_CLIENTS: usize = 512;
/// How often the process for loopback checks that it is still wanted.
const CHECK: Duration = Duration::from_secs(1);

/// Serves the files of the working directory to tasks in the host's network, until that directory is removed. The listener
/// is the standard input.
///
/// # Errors
/// The agent has not started this process.
pub async fn serve_loopback() -> io::Result<()> {
    let listener: TcpListener = socket::adopt(io::stdin().as_fd().try_clone_to_owned()?)?;
    let room = Arc::new(Semaphore::new(MAX_LOOPBACK_CLIENTS));
    while std::env::current_dir().is_ok() {
        tokio::select! {
            (client, _) = socket::accept(&listener) => if let Ok(permit) = room.clone().try_acquire_owned() {
                tokio::spawn(async move {
                    serve(client, Path::new("."), None).await;
                    drop(permit);
                });
            },
            () = sleep(CHECK) => {}
        }
    }
    Ok(())
}

/// Answers one request. `task` is the owner of the client's address, if it has its own.
pub(crate) async fn serve(
    mut client: impl AsyncRead + AsyncWrite + Unpin,
    directory: &Path,
    task: Option<&str>,
) {
    let exchange = async {
        let mut lines = BufReader::new((&mut client).take(MAX_REQUEST_BYTES)).lines();
        let request = lines.next_line().await?.unwrap_or_default();
        // Closing a socket with unread data would reset the connection.
        while lines
            .next_line()
            .await?
            .is_some_and(|line| !line.is_empty())
        {}
        // The directory is in memory, so this does not block.
        let found = file(&request, task)
            .and_then(|name| std::fs::read_to_string(directory.join(name)).ok());
        let (status, body) = match &found {
            Some(document) => ("200 OK", document.as_str()),
            None => (
                "400 Bad Request",
                r#"{"code":"InvalidIdInRequest","message":"this container has no such credentials"}"#,
            ),
        };
        let head = format!(
            "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {}",
            body.len()
        );
        client
            .write_all(format!("{head}\r\nConnection: close\r\n\r\n{body}").as_bytes())
            .await?;
        client.shutdown().await
    };
    if !matches!(timeout(DEADLINE, exchange).await, Ok(Ok(()))) {
        tracing::debug!(task, "a request for credentials was not completed");
    }
}

fn file<'a>(request: &'a str, task: Option<&str>) -> Option<&'a str> {
    let (path, _) = request.strip_prefix("GET ")?.split_once([' ', '?'])?;
    let name = path.strip_prefix(CREDENTIALS_PATH)?;
    let (owner, _) = name.split_once('.')?;
    let is_plain = name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'.');
    (is_plain && name.split('.').count() == 3 && task.is_none_or(|task| task == owner))
        .then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_is_served_only_to_its_task_and_by_its_name() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["web.0.abc", "port"] {
            std::fs::write(directory.path().join(name), "keys").unwrap();
        }
        for (name, task, is_served) in [
            ("web.0.abc", Some("web"), true),
            ("web.0.abc", None, true),
            ("web.0.abc", Some("we"), false),
            ("web.0.abd", Some("web"), false),
            ("./web.0.abc", None, false),
            ("port", None, false),
        ] {
            let (request, mut answer) = (
                format!("GET /v2/credentials/{name} HTTP/1.1\r\nHost: a\r\n\r\n"),
                Vec::new(),
            );
            serve(
                tokio::io::join(request.as_bytes(), &mut answer),
                directory.path(),
                task,
            )
            .await;
            assert_eq!(
                [
                    answer.starts_with(b"HTTP/1.1 200"),
                    answer.ends_with(b"\r\n\r\nkeys")
                ],
                [is_served; 2],
                "{name}"
            );
        }
    }
}
