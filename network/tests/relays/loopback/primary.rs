//! A service whose address and published port lead only to its primary.

use swarmlet_network::table::Primary::{self, Serving, Unconfirmed, Vacant};

use super::*;

/// Changes the table of one node, within the same version.
async fn tell(cluster: &mut Cluster, node: usize, primary: Option<Primary>) {
    let is_listed = primary.iter().all(|primary| primary.keeps("db2"));
    cluster.table.published = Vec::from_iter(is_listed.then(|| Published {
        task_port: 20_000,
        task: "db2".to_owned(),
        address: (ip(cluster.subnet, 32), cluster.port).into(),
        is_udp: false,
        primary: primary.clone(),
    }));
    cluster.table.networks[0].services[0].primary = primary;
    cluster.nodes[node].apply(&cluster.table).await;
}

async fn assert_reset(ends: [TcpStream; 2]) {
    for mut end in ends {
        let read = timeout(PATIENCE, end.read_u8()).await.unwrap();
        assert_eq!(read.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    }
}

async fn assert_open([client, server]: &mut [TcpStream; 2]) {
    server.write_u8(1).await.unwrap();
    timeout(PATIENCE, client.read_u8()).await.unwrap().unwrap();
}

#[tokio::test]
async fn the_node_of_a_client_follows_the_primary() {
    let mut cluster = Cluster::start(13).await;
    let mut open = vec![cluster.reach().await, cluster.reach().await];
    cluster.tasks()[1].state = TaskState::Starting;
    for primary in [0, 1, 0] {
        tell(&mut cluster, 0, Some(Serving(format!("db{}", primary + 1)))).await;
        for (number, client, server, _) in open {
            if number == primary {
                exchange(client, server).await;
            } else {
                assert_reset([client, server]).await;
            }
        }
        open = vec![cluster.reach().await, cluster.reach().await];
        assert_eq!([open[0].0, open[1].0], [primary; 2]);
    }
    cluster.tasks()[0].listening.clear();
    tell(&mut cluster, 0, Some(Unconfirmed("db1".to_owned()))).await;
    tell(&mut cluster, 0, None).await;
    for (_, client, server, _) in open {
        exchange(client, server).await;
    }
}

/// The client's node takes `db2` for the primary all the time.
async fn check_consent(mut cluster: Cluster, connect: impl AsyncFn(&Cluster) -> TcpStream) {
    let serving = || Some(Serving("db2".to_owned()));
    tell(&mut cluster, 0, serving()).await;
    let open_after = async |cluster: &mut Cluster, primary| {
        tell(cluster, 1, Some(primary)).await;
        let client = connect(cluster).await;
        // Longer than the relay waits before its denial.
        let early =
            tokio::time::timeout(Duration::from_millis(700), accept(&cluster.containers[1]));
        assert!(early.await.is_err());
        tell(cluster, 1, serving()).await;
        let accepted = timeout(Duration::from_secs(1), accept(&cluster.containers[1]));
        let mut ends = [client, accepted.await.unwrap().0];
        assert_open(&mut ends).await;
        ends
    };
    let mut first = open_after(&mut cluster, Serving("db1".to_owned())).await;
    let second = open_after(&mut cluster, Unconfirmed("db2".to_owned())).await;
    assert_open(&mut first).await;
    let [client, server] = open_after(&mut cluster, Vacant).await;
    assert_reset(first).await;
    assert_reset(second).await;
    tell(&mut cluster, 1, None).await;
    exchange(client, server).await;
}

#[tokio::test]
async fn the_node_of_the_primary_decides_about_the_service_address() {
    check_consent(Cluster::start(14).await, async |cluster| {
        cluster.connect(20).await.unwrap()
    })
    .await;
}

#[tokio::test]
async fn the_node_of_the_primary_decides_about_a_published_port() {
    let mut cluster = Cluster::start(15).await;
    let published = publish(&mut cluster, (ip(15, 40), 20_000).into(), |listener| {
        (listener.follows_primary, listener.expects_endpoint) = (true, true);
        listener.endpoints[0].is_private = true;
    })
    .await;
    check_consent(cluster, async |_| {
        let mut client = TcpStream::connect(published).await.unwrap();
        client.write_u8(GREETING).await.unwrap();
        client
    })
    .await;
}
