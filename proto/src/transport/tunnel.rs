//! Passes bytes between a client of Docker's API and a server.

use std::future::pending;
use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, split};
use tokio::time::timeout;

/// How often a silent tunnel checks that its client still exists.
const PROBE: Duration = Duration::from_secs(10);

const BUFFER_BYTES: usize = 16 << 10;

/// Ends with the server's output. `copy_bidirectional` would drop that output if a command does not read its input.
///
/// # Errors
/// The output cannot be read, or the client has gone.
pub async fn tunnel(
    client: impl AsyncRead + AsyncWrite,
    server: impl AsyncRead + AsyncWrite,
) -> io::Result<()> {
    let (mut from_client, mut to_client) = split(client);
    let (mut from_server, mut to_server) = split(server);
    let input = async {
        // The input has ended after an error, too.
        drop(copy(&mut from_client, &mut to_server).await);
        drop(to_server.shutdown().await);
        pending().await
    };
    let output = async {
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            match timeout(PROBE, from_server.read(&mut buffer))
                .await
                .ok()
                .transpose()?
            {
                Some(0) => return to_client.shutdown().await,
                Some(count) => to_client.write_all(&buffer[..count]).await?,
                // On a Unix socket, this fails only if the client has closed both directions.
                None => to_client.write(&[]).await.map(drop)?,
            }
            to_client.flush().await?;
        }
    };
    tokio::select! {
        result = input => result,
        result = output => result,
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::UnixStream;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_tunnel_outlives_the_input_but_not_the_client() {
        let [(mut client, near), (far, _server)] = [(); 2].map(|()| UnixStream::pair().unwrap());
        let mut tunnel = tokio::spawn(tunnel(near, far));
        client.shutdown().await.unwrap();
        timeout(3 * PROBE, &mut tunnel).await.unwrap_err();
        drop(client);
        timeout(3 * PROBE, tunnel)
            .await
            .unwrap()
            .unwrap()
            .unwrap_err();
    }
}
