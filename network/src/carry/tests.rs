use std::future::poll_fn;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::*;

/// Longer than any step of a test takes on a busy machine.
const PATIENCE: Duration = Duration::from_secs(20);

type Link = DuplexStream;
type Half = JoinHandle<(Link, io::Result<Ended>)>;

async fn tcp_pair() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (near, far) = tokio::join!(TcpStream::connect(address), listener.accept());
    (near.unwrap(), far.unwrap().0)
}

/// One side's relay: carries the connection, and then closes or resets its socket.
fn relay(mut socket: TcpStream, mut link: Link) -> Half {
    tokio::spawn(async move {
        let ended = carry(&mut socket, &mut link, |_, _| {}).await;
        if !matches!(ended, Ok(Ended::Closed)) {
            until_delivered(&socket).await;
            reset(&socket);
        }
        (link, ended)
    })
}

fn reset(socket: &TcpStream) {
    socket2::SockRef::from(socket)
        .set_linger(Some(Duration::ZERO))
        .unwrap();
}

/// Client and server, connected through two relays.
async fn connect(near: Link, far: Link) -> (TcpStream, TcpStream, Half, Half) {
    let (client, from_client) = tcp_pair().await;
    let (to_server, server) = tcp_pair().await;
    (
        client,
        server,
        relay(from_client, near),
        relay(to_server, far),
    )
}

async fn join(half: Half) -> (Link, Ended) {
    let (link, ended) = timeout(PATIENCE, half).await.unwrap().unwrap();
    (link, ended.unwrap())
}

async fn receive(socket: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut received = Vec::new();
    timeout(PATIENCE, socket.read_to_end(&mut received))
        .await
        .unwrap()?;
    Ok(received)
}

#[tokio::test]
async fn a_link_serves_connections_one_after_the_other() {
    let (mut near, mut far) = duplex(100);
    for round in 0..5_u8 {
        let (mut client, mut server, from, to) = connect(near, far).await;
        client.write_all(&[round; 300]).await.unwrap();
        client.shutdown().await.unwrap();
        // The end has arrived alone: the other direction is still open.
        assert_eq!(receive(&mut server).await.unwrap(), [round; 300]);
        server.write_all(&[round + 1; 500]).await.unwrap();
        server.shutdown().await.unwrap();
        assert_eq!(receive(&mut client).await.unwrap(), [round + 1; 500]);
        let (from, to) = (join(from).await, join(to).await);
        assert_eq!((from.1, to.1), (Ended::Closed, Ended::Closed));
        (near, far) = (from.0, to.0);
    }
}

#[tokio::test]
async fn a_reset_stays_a_reset_and_the_link_is_free() {
    for by_client in [true, false] {
        let (near, far) = duplex(100);
        let (client, server, from, to) = connect(near, far).await;
        let (mut resetting, mut other) = if by_client {
            (client, server)
        } else {
            (server, client)
        };
        // Bytes on their way must not disturb the next connection.
        other.write_all(&[7; 2000]).await.unwrap();
        resetting.write_all(b"hello").await.unwrap();
        other.read_exact(&mut [0; 5]).await.unwrap();
        reset(&resetting);
        drop(resetting);
        let error = receive(&mut other).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
        let (from, to) = (join(from).await, join(to).await);
        assert_eq!((from.1, to.1), (Ended::Reset, Ended::Reset));

        let (mut client, mut server, ..) = connect(from.0, to.0).await;
        client.write_all(b"next").await.unwrap();
        client.shutdown().await.unwrap();
        assert_eq!(receive(&mut server).await.unwrap(), b"next");
    }
}

#[tokio::test]
async fn a_lost_link_is_an_error_on_both_sides() {
    let (near, far) = duplex(100);
    let (mut client, _server, from, to) = connect(near, far).await;
    to.abort();
    let (_, ended) = timeout(PATIENCE, from).await.unwrap().unwrap();
    assert_eq!(ended.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    assert!(receive(&mut client).await.is_err());
}

#[tokio::test]
async fn bulk_arrives_unchanged_both_ways() {
    // Sizes around those of header and buffers cut frames at every place.
    for size in [1, 3, 5, 4096, 100_000] {
        let (near, far) = duplex(size);
        let (client, server, from, to) = connect(near, far).await;
        let len = if size < 10 { 30_000 } else { 3_000_000 };
        let bytes: Vec<u8> = (0..len as u32).map(|n| (n % 251) as u8).collect();
        let transfer = async |socket: TcpStream| {
            let (mut reader, mut writer) = socket.into_split();
            let send = async {
                writer.write_all(&bytes).await.unwrap();
                writer.shutdown().await.unwrap();
            };
            let mut received = Vec::new();
            let receive = reader.read_to_end(&mut received);
            let ((), count) = tokio::join!(send, receive);
            count.unwrap();
            assert!(received == bytes, "size {size}");
        };
        timeout(PATIENCE, async {
            tokio::join!(transfer(client), transfer(server))
        })
        .await
        .unwrap();
        assert_eq!(join(from).await.1, Ended::Closed);
        assert_eq!(join(to).await.1, Ended::Closed);
    }
}

#[tokio::test]
async fn bytes_do_not_wait_for_the_rest_of_their_frame() {
    let (mut client, socket) = tcp_pair().await;
    let (near, mut far) = duplex(100);
    relay(socket, near);
    far.write_all(&[0, 0, 1, 0, 7]).await.unwrap();
    let first = timeout(PATIENCE, client.read_u8()).await.unwrap();
    assert_eq!(first.unwrap(), 7);
}

/// Reads to the end.
async fn receive_framed(framed: &mut Framed, link: &mut Link) -> (Vec<u8>, io::Result<()>) {
    let (mut all, mut room) = (Vec::new(), [0; 1000]);
    loop {
        let mut part = ReadBuf::new(&mut room);
        let read = timeout(
            PATIENCE,
            poll_fn(|cx| framed.poll_read(link, cx, &mut part)),
        )
        .await
        .unwrap();
        if part.filled().is_empty() {
            return (all, read);
        }
        all.extend(part.filled());
    }
}

async fn send(framed: &mut Framed, link: &mut Link, mut bytes: &[u8]) {
    while !bytes.is_empty() {
        let slices = [&bytes[..1], &[], &bytes[1..]].map(io::IoSlice::new);
        bytes = &bytes[poll_fn(|cx| framed.poll_write(link, cx, &slices))
            .await
            .unwrap()..];
    }
    poll_fn(|cx| framed.poll_flush(link, cx)).await.unwrap();
}

#[tokio::test]
async fn a_framed_link_passes_on_bytes_and_the_kind_of_end_and_is_free_afterwards() {
    let (mut near, mut far) = duplex(1021);
    let bulk: Vec<u8> = (0..=250).cycle().take(300_000).collect();
    for end in [Ended::Closed, Ended::Reset, Ended::Closed] {
        let (to_server, mut server) = tcp_pair().await;
        let (half, mut framed, mut arrived) = (
            relay(to_server, far),
            Framed::default(),
            vec![0; bulk.len()],
        );
        let echo = async {
            server.read_exact(&mut arrived).await.unwrap();
            server.write_all(&arrived).await.unwrap();
            server.shutdown().await.unwrap();
            server.read(&mut [0]).await.is_ok()
        };
        let user = async {
            send(&mut framed, &mut near, &bulk).await;
            let (echoed, result) = receive_framed(&mut framed, &mut near).await;
            assert!(echoed == bulk && result.is_ok() && !framed.is_between_frames());
            framed.finish(&mut near, end).await
        };
        assert_eq!(tokio::join!(echo, user), (end == Ended::Closed, true));
        far = half.await.unwrap().0;
    }
}

#[tokio::test]
async fn the_last_words_of_a_server_arrive_before_its_reset_although_a_write_finds_it_first() {
    let ((mut near, far), (to_server, mut server)) = (duplex(1024), tcp_pair().await);
    let mut framed = Framed::default();
    send(&mut framed, &mut near, b"upload").await;
    to_server.writable().await.unwrap();
    server.write_all(b"too large").await.unwrap();
    reset(&server);
    drop(server);
    let _half = relay(to_server, far);
    let (answer, end) = receive_framed(&mut framed, &mut near).await;
    assert_eq!(
        (&answer[..], end.unwrap_err().kind()),
        (&b"too large"[..], io::ErrorKind::ConnectionReset)
    );
}

/// The sender leaves after its last byte. The receiver reads slowly, and may answer each read.
async fn check_delivery(
    mut sender: TcpStream,
    mut receiver: TcpStream,
    is_reset: bool,
    answer: &[u8],
) {
    const LEN: usize = 200_000;
    sender.write_all(&vec![7; LEN]).await.unwrap();
    until_delivered(&sender).await;
    if is_reset {
        reset(&sender);
    }
    drop(sender);
    let (mut buffer, mut total) = ([0; 16 * 1024], 0);
    while let Ok(len @ 1..) = timeout(PATIENCE, receiver.read(&mut buffer)).await.unwrap() {
        total += len;
        // Fails once the reset has arrived.
        let _ = receiver.write_all(answer).await;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(total, LEN, "reset: {is_reset}, answer: {answer:?}");
}

#[tokio::test]
async fn a_slow_receiver_gets_all_bytes_before_a_reset() {
    for (is_reset, answer) in [(true, &b""[..]), (true, b"ack"), (false, b"ack")] {
        let (near, far) = duplex(100_000);
        let (client, server, from, _to) = connect(near, far).await;
        // A relay closes a link that has failed.
        tokio::spawn(async move { from.await.ok().filter(|(_, ended)| ended.is_ok()) });
        check_delivery(client, server, is_reset, answer).await;

        let ((client, mut from_client), (mut to_server, server)) =
            (tcp_pair().await, tcp_pair().await);
        tokio::spawn(async move {
            if forward(&mut from_client, &mut to_server, |_, _| {})
                .await
                .is_err()
            {
                reset(&to_server);
            }
        });
        check_delivery(client, server, is_reset, answer).await;
    }
}
