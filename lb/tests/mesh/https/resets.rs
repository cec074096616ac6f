//! A reset follows every byte that the balancer has received, on each kind of port.

use std::time::Duration;

use socket2::SockRef;
use swarmlet_lb::DelayedReset;

use super::*;
use crate::support::{reset, until};

/// More than a receiver takes without reading, and less than the balancer holds for it.
const LEN: usize = 200_000;

/// Sends the bytes, and waits until the balancer has them.
async fn send_all(stream: &mut TcpStream) {
    send(stream, &"x".repeat(LEN)).await;
    soon("the delivery", DelayedReset::new(PATIENCE).wait(stream)).await;
}

/// Reads slowly and answers each read, as a log collector does. Returns the number of bytes before the reset.
async fn read_slowly(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), answer: &[u8]) -> usize {
    let (mut buffer, mut total) = ([0; 16 * 1024], 0);
    let mut has_write_failed = false;
    loop {
        tokio::time::sleep(Duration::from_millis(20)).await;
        match soon("bytes", stream.read(&mut buffer)).await {
            Ok(0) if !has_write_failed => panic!("an orderly end after {total} bytes"),
            Ok(len @ 1..) => total += len,
            _ => return total,
        }
        has_write_failed |= stream.write_all(answer).await.is_err();
    }
}

async fn plain_pair(site: &mut Site) -> (TcpStream, TcpStream) {
    site.table.listeners[0].tls = None;
    site.apply().await;
    let near = site.tcp().await;
    (near, soon("a connect", site.accepted.recv()).await.unwrap())
}

#[tokio::test]
async fn a_raw_port_delivers_all_bytes_of_a_client_that_ends_without_close_notify() {
    let mut site = Site::start().await;
    site.make_raw().await;
    for (len, answer) in [(1_000_000, &b""[..]), (LEN, b"ack")] {
        let mut near = site.http1().await;
        let mut far = soon("a connect", site.accepted.recv()).await.unwrap();
        let sent = async move {
            send(&mut near, &"x".repeat(len)).await;
            near.into_inner().0
        };
        if answer.is_empty() {
            let ((), received) =
                tokio::join!(async { drop(sent.await) }, read_slowly(&mut far, answer));
            assert_eq!(received, len);
        } else {
            DelayedReset::new(PATIENCE).wait(&sent.await).await;
            assert_eq!(read_slowly(&mut far, answer).await, len);
        }
    }
}

#[tokio::test]
async fn a_plain_port_delivers_the_bytes_before_a_reset_in_both_directions() {
    let mut site = Site::start().await;
    for (is_upload, answer) in [
        (true, &b""[..]),
        (true, b"ack"),
        (false, b""),
        (false, b"ack"),
    ] {
        let (near, far) = plain_pair(&mut site).await;
        let (mut sender, mut receiver) = if is_upload { (near, far) } else { (far, near) };
        send_all(&mut sender).await;
        reset(sender);
        assert_eq!(read_slowly(&mut receiver, answer).await, LEN);
    }
}

#[tokio::test]
async fn a_receiver_that_stops_reading_is_reset_in_the_end() {
    let mut site =
        Site::start_with(|it| it.timeouts.unacknowledged = Duration::from_millis(300)).await;
    site.make_raw().await;
    let mut near = site.http1().await;
    let raw = soon("a connect", site.accepted.recv()).await.unwrap();
    send(&mut near, &"x".repeat(LEN)).await;
    drop(near);
    let (mut near, plain) = plain_pair(&mut site).await;
    send_all(&mut near).await;
    reset(near);
    for far in [raw, plain] {
        until("the reset", async || {
            SockRef::from(&far).take_error().unwrap().is_some()
        })
        .await;
    }
}

#[tokio::test]
async fn a_client_gets_all_that_has_arrived_of_a_broken_response_or_websocket() {
    let mut site = Site::start().await;
    let upgrade = "Connection: upgrade\r\nUpgrade: websocket";
    for (request, response) in [
        (GET.to_owned(), OK.replace("2\r\n\r\nok", "999999\r\n\r\n")),
        (
            GET.replace("test", &format!("test\r\n{upgrade}")),
            format!("HTTP/1.1 101 OK\r\n{upgrade}\r\n\r\n"),
        ),
    ] {
        let (mut near, mut far, _) = site.begin(&request).await;
        send(&mut far, &response).await;
        head(&mut near).await;
        send_all(&mut far).await;
        reset(far);
        assert_eq!(read_slowly(&mut near, b"").await, LEN);
    }
}

#[tokio::test]
async fn an_endpoint_gets_the_whole_upload_of_a_client_that_waits_for_no_response() {
    let mut site = Site::start().await;
    let request = format!("POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: {LEN}\r\n\r\n");
    let (mut near, mut far, _) = site.begin(&request).await;
    send(&mut near, &"x".repeat(LEN)).await;
    near.shutdown().await.unwrap();
    assert_eq!(read_slowly(&mut far, b"").await, LEN);
}
