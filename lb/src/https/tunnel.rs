//! Forwards bytes unchanged: for raw listeners, for passthrough, and after an HTTP upgrade.

use std::sync::Arc;

use tokio::io::copy_bidirectional_with_sizes;

use super::{
    client::Client,
    dial::Dial,
    wire::{Stream, Wire, until_lost},
    worker::Worker,
};
use crate::{access::End, port::Port, proxy::Addresses};

/// The buffer of each direction: one TLS record.
const BUFFER_LEN: usize = 16 * 1024;

/// Serves the client of a raw listener, or of one with passthrough.
pub(super) async fn raw(
    client: &Arc<Client>,
    addresses: Addresses,
    port: &Arc<Port>,
    stream: Stream,
    wire: &Wire,
) -> End {
    let mut dial = Dial::new(&client.worker.shared, port, addresses);
    while let Ok(lease) = dial.choose(Some(wire)).await {
        if let Some(endpoint) = dial.connect(&lease).await {
            dial.end_wait();
            endpoint.lend(lease, client);
            let far = Box::new(endpoint.clone());
            return relay((stream, wire), (far, &endpoint), &client.worker).await;
        }
    }
    End::Unserved
}

/// Copies until both sides have ended. If the balancer terminates TLS, a client ends with `close_notify`. A FIN alone is an
/// error, because anyone on the network can forge it.
pub(super) async fn relay(
    (mut near, client): (Stream, &Wire),
    (mut far, endpoint): (Stream, &Wire),
    worker: &Worker,
) -> End {
    let wires = [client, endpoint];
    let copied = tokio::select! {
        biased;
        () = until_lost(&wires, worker) => return End::Reset,
        copied = copy_bidirectional_with_sizes(&mut near, &mut far, BUFFER_LEN, BUFFER_LEN) => copied,
    };
    if let Err(error) = copied {
        tracing::debug!(%error, "connection failed");
        return End::Reset;
    }
    endpoint.close_in_order();
    End::Closed
}
