//! Connections between containers avoid a task that accepts them, but does not answer.

use std::time::Duration;

use swarmlet_lb::status::{NetworkOutlier, OutlierReason};
use tokio::io::AsyncWriteExt;

use super::{Cluster, exchange};
use crate::process::PATIENCE;
use crate::time_limit::timeout;

async fn check(subnet: u8, silent: usize) {
    let mut cluster = Cluster::start(subnet).await;
    cluster.table.networks[0].services[0].outlier_detection = true;
    cluster.apply().await;
    let mut waiting = Vec::new();
    let found = async {
        loop {
            let (number, client, server, _) = cluster.reach().await;
            if number == silent {
                waiting.push((client, server));
            } else {
                exchange(client, server).await;
            }
            let status = cluster.nodes[0].client.status().await.unwrap();
            if !status.network_outliers.is_empty() {
                return status.network_outliers;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let expected = NetworkOutlier {
        service: "db".to_owned(),
        id: format!("db{}", silent + 1),
        reason: OutlierReason::Silent,
    };
    assert_eq!(timeout(PATIENCE, found).await.unwrap(), [expected]);

    let mut probes = 0;
    for _ in 0..20 {
        let (number, client, server, _) = cluster.reach().await;
        if number == silent {
            probes += 1;
            waiting.push((client, server));
        } else {
            exchange(client, server).await;
        }
    }
    // Round robin would send 10. The first three probes are 1, 4 and 16 s apart.
    assert!(probes <= 3, "{probes}");

    for (_, server) in &mut waiting {
        server.write_all(b"late").await.unwrap();
    }
    let is_back = async {
        while !cluster.nodes[0]
            .client
            .status()
            .await
            .unwrap()
            .network_outliers
            .is_empty()
        {
            let (_, client, server, _) = cluster.reach().await;
            exchange(client, server).await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, is_back).await.unwrap();
}

#[tokio::test]
async fn a_silent_task_on_the_same_host_is_avoided_until_it_answers() {
    check(11, 0).await;
}

#[tokio::test]
async fn a_silent_task_on_another_host_is_avoided_until_it_answers() {
    check(12, 1).await;
}
