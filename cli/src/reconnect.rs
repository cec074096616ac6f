//! Opens a stream again after its connection has broken, for commands that follow events or logs.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use crate::client::ClientError;
use crate::waiting::Wait;

/// How long to try to connect again. A daemon restarts within seconds, even if its log is long.
const PATIENCE: Duration = Duration::from_secs(60);

/// Pause before each attempt.
const PAUSE: Duration = Duration::from_millis(200);

/// Repeats `open` after a stream has ended with `error`.
///
/// # Errors
/// The last error, if the daemon refuses to continue or cannot be reached for a minute.
pub(crate) async fn reconnect<T, F: Future<Output = Result<T, Status>>>(
    mut error: Status,
    open: impl Fn() -> F,
) -> Result<T, Status> {
    let _wait = Wait::at_most(PATIENCE, "a new connection to the daemon");
    let end = Instant::now() + PATIENCE;
    while is_passing(&error) && Instant::now() < end {
        sleep(PAUSE).await;
        // The socket of a daemon that hangs still accepts connections.
        match timeout(PATIENCE, open()).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(status)) => error = status,
            Err(_) => error = Status::unavailable(ClientError::Hangs(PATIENCE).to_string()),
        }
    }
    Err(error)
}

/// Whether the same request may succeed later. A node that has left its swarm, for example, refuses it for good.
fn is_passing(status: &Status) -> bool {
    let lasting = [
        Code::FailedPrecondition,
        Code::InvalidArgument,
        Code::NotFound,
        Code::PermissionDenied,
        Code::Unimplemented,
    ];
    !lasting.contains(&status.code())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_daemon_that_hangs_after_its_restart_is_given_up() {
        let hangs = std::future::pending::<Result<(), Status>>;
        let error = reconnect(Status::unavailable("broken"), hangs).await;
        let text = error.unwrap_err().message().to_owned();
        assert!(text.contains("not responded for 60 seconds"), "{text}");
    }
}
