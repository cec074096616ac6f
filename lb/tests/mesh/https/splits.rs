//! What a balancer reports about the answers of a new version.

use swarmlet_lb::table::{Answers, Split};

use super::*;
use crate::support::until;

impl Site {
    async fn counts(&mut self, expected: Answers) {
        until(&format!("{expected:?}"), async || {
            let summary = self.mesh.client.summary().await.unwrap();
            summary.splits[0].new.answers == Some(expected)
        })
        .await;
    }

    /// Both ends of a connection to a Layer-4 port, after a request has arrived.
    async fn begin_plain(&mut self, port: u16) -> (TcpStream, TcpStream) {
        let mut near = TcpStream::connect((own_ip(), port)).await.unwrap();
        send(&mut near, GET).await;
        (near, self.request().await.0)
    }
}

#[tokio::test]
async fn slow_silence_and_404_are_counted_and_streams_are_answers() {
    let (mut site, port) = (Site::start().await, own_port());
    let plain = listener(port, vec![ready("a", site.backend.address)]);
    site.table.listeners.push(plain);
    site.table.splits.push(Split {
        id: "web".to_owned(),
        round: 1,
        percent: 100,
        is_timed: true,
        new: vec!["a".to_owned()],
        old: Vec::new(),
    });
    site.apply().await;

    // Until a Layer-4 port has answered once, its protocol may have no answers.
    let (mut near, mut far) = site.begin_plain(port).await;
    send(&mut far, OK).await;
    drop(far);
    assert_eq!(rest(&mut near).await.unwrap(), OK);
    let _idle = TcpStream::connect((own_ip(), port)).await.unwrap();
    let _idle_far = soon("a connect", site.accepted.recv()).await;
    let (left_plain, mut late_plain) = (site.begin_plain(port).await, site.begin_plain(port).await);
    let (left, mut late) = (site.begin(GET).await, site.begin(GET).await);
    let upgrade = GET.replace(
        "\r\n\r\n",
        "\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
    );
    let mut open = Vec::new();
    for (request, response) in [
        (
            GET,
            "404 Not Found\r\nConnection: close\r\nContent-Length: 0",
        ),
        (GET, "500 Error\r\nConnection: close\r\nContent-Length: 0"),
        (GET, "200 OK\r\nTransfer-Encoding: chunked"),
        (
            &upgrade,
            "101 OK\r\nConnection: upgrade\r\nUpgrade: websocket",
        ),
        // This body never comes.
        (GET, "200 OK\r\nContent-Length: 2"),
    ] {
        let (near, mut far, _) = site.begin(request).await;
        send(&mut far, &format!("HTTP/1.1 {response}\r\n\r\n")).await;
        open.push((near, far));
    }
    let answered = Answers {
        good: 2,
        rejected: 1,
        ..Answers::default()
    };
    site.counts(Answers {
        waiting: 5,
        ..answered
    })
    .await;

    answer(&mut late.1, &mut late.0).await;
    send(&mut late_plain.1, OK).await;
    drop((left.0, left_plain));
    site.counts(Answers {
        good: 4,
        abandoned: 2,
        waiting: 1,
        held: 2,
        ..answered
    })
    .await;
}
