//! A link ends if its other host is lost, and not if a container is slow.

use socket2::SockFilter;
use tokio::io::AsyncWriteExt as _;

use super::stream::tests::pair;
use super::*;

const SHORT: Duration = Duration::from_millis(300);

#[tokio::test]
async fn a_link_outlives_a_reader_that_pauses() {
    let (mut near, _far) = pair(SHORT).await;
    // More than the kernel's buffers hold.
    let bytes = vec![0; 256 << 20];
    let written = timeout(6 * SHORT, near.write_all(&bytes)).await;
    assert!(written.is_err(), "{written:?}");
}

/// Some kernels let only root attach a filter to a TCP socket.
#[tokio::test]
async fn as_root_a_link_ends_if_its_bytes_are_not_acknowledged() {
    let (mut near, far) = pair(SHORT).await;
    // The instruction `ret 0` drops each packet.
    let drop_all = [SockFilter::new(0x06, 0, 0, 0)];
    let far = SockRef::from(far.socket());
    far.attach_filter(&drop_all).unwrap();
    near.write_u8(7).await.unwrap();
    // In a separate task, which the time limit does not wake.
    let read = tokio::spawn(async move { near.read_u8().await });
    let read = timeout(Duration::from_secs(60), read).await.unwrap();
    assert_eq!(read.unwrap().unwrap_err().kind(), io::ErrorKind::TimedOut);
}
