use swarmlet_agent::Duty;

use super::super::fake::Fake;
use super::*;
use crate::layout::Layout;

fn owner(layout: Layout, relayed: watch::Receiver<Relayed>) -> Owner {
    let kernel_path = Forwarder::unsupported("");
    Owner {
        forwarded: kernel_path.progress(),
        kernel_path,
        launch: Launch {
            layout,
            ingress: Vec::new(),
            relay: None,
            settings: Default::default(),
            in_unit: false,
        },
        http_port: 0,
        table: None,
        listeners: ListenerCache::default(),
        retired: Generations::new(),
        superseded: Vec::new(),
        generations: watch::Sender::default(),
        published: watch::Sender::default(),
        relayed,
        reports: watch::Sender::default(),
        condition: watch::Sender::new(Condition::Down),
        pid: Arc::default(),
        failed_hosts: watch::Sender::default(),
        bypassed_hosts: watch::Sender::default(),
        without_unit: Alarm::new(Duty::BalancerUnit),
        outdated: Alarm::new(Duty::BalancerUpgrade),
    }
}

#[tokio::test]
async fn a_table_is_not_acknowledged_with_connections_that_were_counted_before_it() {
    let directory = tempfile::tempdir().unwrap();
    let mut balancer = Fake::new(&directory, "lb.sock");
    balancer.answer();
    let mut link = Link::connect(&balancer.control).await.unwrap();
    let (relay, relayed) = watch::channel(Relayed { pid: 1, version: 0 });
    let mut owner = owner(Layout::new(directory.path().to_owned()), relayed);

    // The relay takes the table while the request for the summary is on its way.
    let take_table = async { relay.send_modify(|relayed| relayed.version = 1) };
    let (refreshed, ()) = tokio::join!(biased; owner.refresh(&mut link), take_table);
    refreshed.unwrap();
    assert_eq!(owner.reports.borrow().version, 0);

    assert!(owner.relayed.has_changed().unwrap());
    owner.refresh(&mut link).await.unwrap();
    assert_eq!(owner.reports.borrow().version, 1);
}
