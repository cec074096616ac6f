use swarmlet_core::fixtures;
use swarmlet_core::model::{Cluster, ClusterSpec, Version};

use super::*;

/// Checks the pool on a host with the address 10.0.0.1. `expected` is what the error names, and the pool that it suggests.
#[track_caller]
fn check_with(pool: &str, routes: &[&str], expected: Option<(&str, &str)>) {
    let spec = ClusterSpec {
        address_pool: pool.parse().unwrap(),
        ..ClusterSpec::default()
    };
    let cluster = Cluster {
        spec,
        ..fixtures::cluster()
    };
    let node = fixtures::node("host1", 1, 4, 8 << 30);
    let state = State::restore(
        Version(1),
        Some(cluster),
        vec![node],
        Vec::new(),
        Vec::new(),
        Vec::new(),
    );
    let routes: Vec<Cidr> = routes.iter().map(|route| route.parse().unwrap()).collect();
    let error = check(&state, &routes).err().map(|error| error.to_string());
    let expected = expected.map(|(used, other)| {
        format!(
            "the address pool {pool} has no free subnet for containers because of this host's {used}: choose a range \
             that your networks do not use, such as --default-addr-pool {other}"
        )
    });
    assert_eq!(error, expected, "{routes:?}");
}

#[test]
fn a_pool_that_the_host_uses_completely_is_refused() {
    let pool = ClusterSpec::DEFAULT_ADDRESS_POOL;
    check_with(pool, &[], None);
    check_with(pool, &["10.0.0.0/24", "10.208.0.0/13"], None);
    let halves = ["10.0.0.0/24", "10.208.0.0/13", "10.216.0.0/13"];
    check_with(
        pool,
        &halves,
        Some(("route 10.208.0.0/13", "172.28.0.0/14")),
    );
    let private = ["10.0.0.0/8", "172.16.0.0/12"];
    check_with(pool, &private, Some(("route 10.0.0.0/8", "100.80.0.0/12")));
    let all = [private[0], private[1], "100.64.0.0/10", "192.168.0.0/16"];
    check_with(pool, &all, Some(("route 10.0.0.0/8", "RANGE")));
    check_with("10.0.0.0/16", &[], Some(("address", pool)));
}
