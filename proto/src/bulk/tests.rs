use std::io::{Read, Write};

use tokio::task::{JoinHandle, spawn_blocking};

use super::*;

fn read(mut inlet: Inlet) -> JoinHandle<(io::Result<Vec<u8>>, Inlet)> {
    tokio::spawn(async move {
        let result = inlet.read_with(|reader| {
            let mut body = Vec::new();
            reader.read_to_end(&mut body).map(|_| body)
        });
        (result.await, inlet)
    })
}

#[tokio::test]
async fn a_body_and_a_message_pass_a_relay() {
    let ((source, mut from), (to, target)) = (Link::pair(), Link::pair());
    let body: Vec<u8> = (0..3_000_001_u32).map(|n| (n % 251) as u8).collect();
    let (mut writer, sent) = (source.output.writer(), body.clone());
    let written = spawn_blocking(move || {
        writer.write_all(&sent)?;
        writer.finish()
    });
    let received = read(target.input);
    let relayed = from.input.relay(&to.output).await.unwrap().unwrap();
    assert_eq!(relayed, 3_000_001);
    assert_eq!(written.await.unwrap().unwrap(), relayed);
    let (result, mut inlet) = received.await.unwrap();
    assert!(result.unwrap() == body);
    let message = v1::BulkInvited { told: true };
    to.output.send(&message).await.unwrap();
    assert_eq!(inlet.message::<v1::BulkInvited>().await.unwrap(), message);
}

#[tokio::test]
async fn a_body_is_complete_only_with_its_checksum() {
    let end = |bytes, crc32| Some(Kind::End(v1::BulkEnd { bytes, crc32 }));
    let failure = Some(Kind::Failure("no space".to_owned()));
    for (last, expected) in [
        (end(3, 0x3524_41c2), "abc"),
        (end(3, 7), "the data was damaged on its way"),
        (end(4, 0x3524_41c2), "the data was damaged on its way"),
        (failure, "no space"),
        (None, "the connection broke"),
    ] {
        let (sender, receiver) = Link::pair();
        let data = Kind::Data(Bytes::from_static(b"abc"));
        for frame in std::iter::once(data).chain(last) {
            sender.output.frame(frame).await.unwrap();
        }
        drop(sender);
        let found = match read(receiver.input).await.unwrap().0 {
            Ok(body) => String::from_utf8(body).unwrap(),
            Err(error) => error.to_string(),
        };
        assert_eq!(found, expected);
    }
}

#[tokio::test]
async fn a_dropped_guard_ends_blocked_readers_and_writers() {
    let (link, _silent) = Link::pair();
    let guard = link.guard();
    let mut writer = link.output.writer();
    let written = spawn_blocking(move || io::copy(&mut io::repeat(0).take(1 << 30), &mut writer));
    let received = read(link.input);
    drop(guard);
    assert!(is_broken(&written.await.unwrap().unwrap_err()));
    assert!(is_broken(&received.await.unwrap().0.unwrap_err()));
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_fails_or_stalls_does_not_hold_up_a_relayed_body() {
    let [
        (sender, mut source),
        (main, at_main),
        (good, at_good),
        (stalled, _unread),
        (lost, at_lost),
    ] = [(); 5].map(|()| Link::pair());
    drop(at_lost);
    let send = async {
        let mut body = sender.output.body();
        body.send(vec![7; 20 * FRAME_BYTES].into()).await.unwrap();
        body.finish().await.unwrap()
    };
    let receive = async |mut link: Link| {
        let mut length = 0;
        while let Part::Data(data) = link.input.part().await.unwrap() {
            length += data.len() as u64;
        }
        length
    };
    let mut copies = vec![stalled, lost, good];
    let relay = source.input.relay_with_copies(&main.output, &mut copies);
    let (sent, relayed, first, second) =
        tokio::join!(send, relay, receive(at_main), receive(at_good));
    assert_eq!([relayed.unwrap().unwrap(), first, second], [sent; 3]);
    assert_eq!(copies.len(), 1);
}
