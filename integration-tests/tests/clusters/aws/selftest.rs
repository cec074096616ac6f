//! The checks of `swarmlet selftest` that are only for AWS.

use anyhow::Result;
use swarmlet_integration_tests::CLIENT;

use super::fleet::Fleet;
use crate::selftest::Report;

#[test]
fn a_role_that_containers_can_use_and_a_bucket_without_permission_are_named() -> Result<()> {
    let fleet = Fleet::new(2);
    fleet.aws.account().bucket("shop");
    fleet.start(&[(0, 'a')]);
    fleet.start(&[(1, 'b')]);
    fleet.ok(0, "cluster update --backup-to s3://shop/prod");
    // A hop limit is the time to live of the service's answers.
    let hop_limit = format!(
        "add table ip swarmlet_faults; add chain ip swarmlet_faults hops {{ type filter hook prerouting priority -300; }}; \
         add rule ip swarmlet_faults hops ip saddr {CLIENT} ip ttl set 1"
    );
    fleet.host(0).run("nft", &[&hop_limit])?.success()?;
    let (first, second) = (fleet.id(0), fleet.id(1));
    let report = Report::run(fleet.host(0), &[])?;
    report.has(&format!("passed host-role {first}"), "");
    report.has(&format!("failed host-role {second}"), "hop limit");
    report.has(&format!("passed bucket {first}"), "");
    fleet.aws.account().denied.insert("s3:DeleteObject");
    Report::run(fleet.host(0), &[])?.has(&format!("failed bucket {first}"), "s3:DeleteObject");
    Ok(())
}
