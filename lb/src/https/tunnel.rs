//! Forwards bytes unchanged: for raw listeners, for passthrough, and after an HTTP upgrade.

use std::{future::poll_fn, pin::pin, sync::Arc, task::Poll};

use futures_util::future::maybe_done;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf, split};

use super::{
    client::Client,
    dial::Dial,
    seldom::seldom,
    wire::{Stream, Wire, until_lost},
    worker::Worker,
};
use crate::{access::End, connection::Side, port::Port, proxy::Addresses};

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
/// error, because anyone on the network can forge it. After an error of one side, the other side still gets its bytes.
pub(super) async fn relay(
    (near, client): (Stream, &Wire),
    (far, endpoint): (Stream, &Wire),
    worker: &Worker,
) -> End {
    let ((near_reader, near_writer), (far_reader, far_writer)) = (split(near), split(far));
    let mut up = pin!(maybe_done(copy(Side::Client, near_reader, far_writer)));
    let mut down = pin!(maybe_done(copy(Side::Endpoint, far_reader, near_writer)));
    let copied = poll_fn(|cx| {
        let ends = [up.as_mut(), down.as_mut()].map(|mut direction| {
            // The output tells whether it is ready.
            let _ = direction.as_mut().poll(cx);
            direction.output_mut().copied()
        });
        match ends {
            [Some(Err(failed)), _] | [_, Some(Err(failed))] => Poll::Ready(Err(failed)),
            [Some(Ok(())), Some(Ok(()))] => Poll::Ready(Ok(())),
            _ => Poll::Pending,
        }
    });
    let wires = [client, endpoint];
    let copied = tokio::select! {
        biased;
        () = seldom(until_lost(&wires, worker)) => match wires.map(Wire::has_failed) {
            [true, false] => Err(Side::Client),
            [false, true] => Err(Side::Endpoint),
            _ => return End::Reset,
        },
        copied = copied => copied,
    };
    let (rest, receiver) = match copied {
        Ok(()) => {
            endpoint.close_in_order();
            return End::Closed;
        }
        Err(Side::Client) => (up, endpoint),
        Err(Side::Endpoint) => (down, client),
    };
    tokio::select! {
        biased;
        () = endpoint.until_fenced() => {}
        () = receiver.until_delivered(rest, worker) => {}
    }
    End::Reset
}

/// Copies one direction, and passes on its end. The error is the side that has failed.
async fn copy(
    from: Side,
    mut reader: ReadHalf<Stream>,
    mut writer: WriteHalf<Stream>,
) -> Result<(), Side> {
    let failure = |side: Side| {
        move |error: std::io::Error| {
            tracing::debug!(?side, %error, "connection failed");
            side
        }
    };
    let mut buffer = vec![0; BUFFER_LEN];
    while let len @ 1.. = reader.read(&mut buffer).await.map_err(failure(from))? {
        let written = writer.write_all(&buffer[..len]).await;
        written.map_err(failure(from.other()))?;
        writer.flush().await.map_err(failure(from.other()))?;
    }
    writer.shutdown().await.map_err(failure(from.other()))
}
