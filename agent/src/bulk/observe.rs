//! Tells a manager how far a container has come: a dump is loaded only once the server listens.

use std::io;
use std::net::{IpAddr, Ipv4Addr};

use futures_util::StreamExt;
use swarmlet_core::model::TaskId;
use swarmlet_proto::v1::{VolumeListener, VolumeReply};

use super::blocking;
use crate::network::sockets::Sockets;
use crate::runtime::log::LogQuery;
use crate::runtime::{Container, Runtime, Scope};

/// The resolver of a container listens here, independently of the container's program.
const RESOLVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

/// The number of lines that explain the end of a container.
const LAST_LINES: u64 = 5;

/// A line may be the whole log, as with a progress bar.
const MAX_OUTPUT_BYTES: usize = 64 << 10;

/// Where a running container listens, or the last lines of one that has ended.
pub(super) async fn container(
    runtime: &dyn Runtime,
    scope: &Scope,
    task: &str,
) -> io::Result<VolumeReply> {
    let task = TaskId::parse(task).map_err(io::Error::other)?;
    let found = runtime.inspect(scope, &task).await;
    let mut reply = VolumeReply::default();
    if let Some(running) = found.ok().flatten().filter(Container::is_running) {
        let sockets = blocking(move || Sockets::of(running.pid)?.listening()).await;
        if let Ok(sockets) = sockets {
            reply.set_listener(listener(sockets.iter().map(|it| it.address.ip())));
        }
        return Ok(reply);
    }
    let query = LogQuery {
        tail: Some(LAST_LINES),
        ..LogQuery::default()
    };
    let mut lines = runtime.logs(scope, &task, query);
    let mut output = Vec::new();
    while let Some(Ok(line)) = lines.next().await {
        output.extend_from_slice(&line.data);
        output.drain(..output.len().saturating_sub(MAX_OUTPUT_BYTES));
    }
    reply.output = String::from_utf8_lossy(&output).into_owned();
    Ok(reply)
}

fn listener(addresses: impl Iterator<Item = IpAddr>) -> VolumeListener {
    let own = addresses.filter(|address| *address != RESOLVER);
    let kinds = own.map(|address| match address.to_canonical().is_loopback() {
        true => VolumeListener::Loopback,
        false => VolumeListener::Open,
    });
    kinds.max().unwrap_or(VolumeListener::None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_widest_listener_of_the_program_counts() {
        let of = |text: &str| listener(text.split(' ').map(|it| it.parse().unwrap()));
        assert_eq!(of("127.0.0.11"), VolumeListener::None);
        assert_eq!(
            of("127.0.0.11 ::1 ::ffff:127.0.0.1"),
            VolumeListener::Loopback
        );
        assert_eq!(of("0.0.0.0 127.0.0.1"), VolumeListener::Open);
    }
}
