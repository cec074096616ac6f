//! Tests whether a port of another node accepts connections, and answers such tests.

use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::time::Duration;

use swarmlet_core::diagnosis::ProbedPort;
use swarmlet_core::model::Closed;
use swarmlet_proto::transport::IdentityStore;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::targets::Target;
use crate::packet_filter::introduce;

/// Time limit of an attempt. The kernel would resend the first packet after a second. A new attempt does the same,
/// and its result can be told apart.
const DEADLINE: Duration = Duration::from_secs(1);

/// Pause after a failed accept. Without free descriptors, the next accept would fail immediately as well.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The result of an attempt.
pub(super) struct Finished {
    pub(super) target: Target,
    pub(super) begun: Instant,
    pub(super) outcome: Result<(), Closed>,
}

/// Starts an attempt in its own task. Its result comes after one second at the latest.
pub(super) fn begin(
    target: Target,
    begun: Instant,
    results: mpsc::Sender<Finished>,
    identities: Option<IdentityStore>,
) {
    tokio::spawn(async move {
        let mut connected = timeout(DEADLINE, TcpStream::connect(target.address)).await;
        let outcome = match &connected {
            Ok(Ok(stream)) => {
                // Closing with a reset leaves no TIME_WAIT on either side. If the option cannot be set, a normal
                // close works as well.
                if let Err(error) = stream.set_zero_linger() {
                    tracing::debug!(%error, "a test connection ends without a reset");
                }
                Ok(())
            }
            Ok(Err(error)) => match judge(error) {
                Some(closed) => Err(closed),
                // The error concerns this node, not the other one.
                None => {
                    tracing::debug!(%error, address = %target.address, "cannot make a test connection");
                    return;
                }
            },
            Err(_) => Err(Closed::Dropped),
        };
        let finished = Finished {
            target: target.clone(),
            begun,
            outcome,
        };
        // The receiver is only closed when the agent stops.
        let _ = results.send(finished).await;
        if let (ProbedPort::Tasks, Ok(Ok(stream)), Some(identities)) =
            (target.port, &mut connected, &identities)
            && let Err(error) = introduce(stream, &target.node, identities).await
        {
            tracing::debug!(%error, node = %target.node, "cannot show the certificate to a node");
        }
    });
}

/// Returns what a connection error says about the path to the other node; `None` if this node has no free descriptor
/// or port.
fn judge(error: &io::Error) -> Option<Closed> {
    match error.kind() {
        ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset => Some(Closed::Refused),
        ErrorKind::TimedOut => Some(Closed::Dropped),
        ErrorKind::HostUnreachable
        | ErrorKind::NetworkUnreachable
        | ErrorKind::NetworkDown
        | ErrorKind::PermissionDenied => Some(Closed::Unreachable),
        _ => None,
    }
}

/// Answers the attempts of other nodes by accepting their connections.
pub(crate) async fn answer(
    listener: std::net::TcpListener,
    greet: impl Fn(TcpStream, IpAddr),
    stop: CancellationToken,
) {
    let listener = listener
        .set_nonblocking(true)
        .and_then(|()| TcpListener::from_std(listener));
    let listener = match listener {
        Ok(listener) => listener,
        Err(error) => {
            tracing::warn!(%error, "cannot accept the test connections of other nodes");
            return;
        }
    };
    let accepting = async {
        loop {
            match listener.accept().await {
                Ok((stream, source)) => greet(stream, source.ip()),
                Err(_) => sleep(ACCEPT_PAUSE).await,
            }
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = accepting => {}
    }
}
