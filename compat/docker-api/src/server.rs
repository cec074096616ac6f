//! Accepts connections. Each connection runs in a separate task, and no client can use up the connection limit.

use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use swarmlet_proto::transport::Quota;
use swarmlet_proto::user::{User, UserRole};
use tokio::net::{TcpStream, UnixListener, UnixStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;
use tokio_util::io::InspectReader;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::api::{Api, Client};
use crate::endpoints;
use crate::handshakes::Handshakes;
use crate::tls::TlsPort;

/// Connections of one process or address. A log collector has one for each container.
const PER_CLIENT: usize = 512;

/// Connections of one listener. The daemon needs its remaining file descriptors for the cluster.
const PER_LISTENER: usize = 4 * PER_CLIENT;

/// Limit for the next request of a connection. Clients in Go close idle connections earlier, so they never race with this.
const IDLE: Duration = Duration::from_secs(100);

/// Pause after a failed accept, which usually means that no file descriptor is free.
const PAUSE: Duration = Duration::from_millis(100);

/// Time for the last answers, such as that to `swarm leave`.
const GRACE: Duration = Duration::from_millis(500);

tokio::task_local! {
    /// The user of the request that is being answered. The daemon records the calls that result from it.
    pub static USER: User;
}

/// Serves the API until `stop` is cancelled.
pub async fn serve(
    api: Api,
    socket: Option<UnixListener>,
    port: Option<TlsPort>,
    stop: CancellationToken,
) {
    let (api, tasks) = (Arc::new(api), TaskTracker::new());
    let local = async {
        let Some(socket) = socket else { return };
        let clients = Quota::new(PER_CLIENT, PER_LISTENER);
        loop {
            if let Some((stream, _)) = accepted(socket.accept().await).await
                && let client = Client::Process(stream.peer_cred().ok().and_then(|peer| peer.pid()))
                && let Some(permit) = clients.admit(client)
            {
                tasks.spawn(connection(
                    api.clone(),
                    Either::Left(stream),
                    client,
                    permit,
                    stop.clone(),
                ));
            }
        }
    };
    let remote = async {
        let Some(port) = port else { return };
        let (clients, mut handshakes) =
            (Quota::new(PER_CLIENT, PER_LISTENER), Handshakes::default());
        loop {
            tokio::select! {
                arrived = port.listener.accept() => {
                    if let Some((stream, peer)) = accepted(arrived).await
                        && stream.set_nodelay(true).is_ok()
                    {
                        handshakes.begin(peer.ip(), port.acceptor.accept(stream));
                    }
                }
                (address, stream) = handshakes.next() => {
                    let client = Client::Address(address);
                    if let Some(permit) = clients.admit(client) {
                        let stream = Either::Right(stream);
                        tasks.spawn(connection(api.clone(), stream, client, permit, stop.clone()));
                    }
                }
            }
        }
    };
    stop.run_until_cancelled(async { tokio::join!(local, remote) })
        .await;
    tasks.close();
    // Streams of logs and events never end by themselves.
    drop(timeout(GRACE, tasks.wait()).await);
}

async fn accepted<T>(result: io::Result<T>) -> Option<T> {
    if let Err(error) = &result {
        tracing::debug!(%error, "cannot accept a client of the Docker API");
        sleep(PAUSE).await;
    }
    result.ok()
}

async fn connection(
    api: Arc<Api>,
    stream: Either<UnixStream, TlsStream<TcpStream>>,
    client: Client,
    permit: Arc<()>,
    stop: CancellationToken,
) {
    let user = match &stream {
        Either::Left(local) => local.peer_cred().map(User::of_process),
        Either::Right(remote) => remote.get_ref().0.peer_addr().map(|peer| User {
            name: format!("tls@{}", peer.ip()),
            role: UserRole::Admin,
        }),
    };
    let Ok(user) = user else { return };
    // The stream owns the permit, because it outlives this function after an upgrade.
    let stream = InspectReader::new(stream, move |_: &[u8]| {
        let _held = &permit;
    });
    let last_node = Arc::default();
    let service = service_fn(move |mut request: hyper::Request<_>| {
        request.extensions_mut().insert(client);
        let (api, user) = (api.clone(), user.clone());
        let answer = async move {
            Ok::<_, Infallible>(endpoints::answer(&api, request.map(Body::new)).await)
        };
        Box::pin(USER.scope(
            user,
            endpoints::nodes::LAST_NODE.scope(Arc::clone(&last_node), answer),
        ))
    });
    let mut builder = Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE)
        .title_case_headers(true);
    let mut connection = pin!(
        builder
            .serve_connection(TokioIo::new(stream), service)
            .with_upgrades()
    );
    let ended = match stop.run_until_cancelled(connection.as_mut()).await {
        Some(ended) => ended,
        None => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection to the Docker API has failed");
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn a_call_that_leads_back_to_the_socket_does_not_circle() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("docker.sock");
        let api = Api::new(
            Default::default(),
            format!("unix://{}", path.display()),
            ([0; 4], 2377).into(),
            Default::default,
        );
        tokio::spawn(serve(
            api,
            UnixListener::bind(&path).ok(),
            None,
            CancellationToken::new(),
        ));
        let (mut client, mut answer) = (UnixStream::connect(path).await.unwrap(), String::new());
        client
            .write_all(b"GET /images/json HTTP/1.0\r\n\r\n")
            .await
            .unwrap();
        client.read_to_string(&mut answer).await.unwrap();
        assert!(
            answer.contains("leads to swarmlet's own socket"),
            "{answer}"
        );
    }
}
