//! The checks of `swarmlet selftest` that are only for AWS.

use anyhow::Result;

use super::fleet::Fleet;
use crate::selftest::Report;

#[test]
fn no_hop_limit_is_needed_and_a_bucket_without_permission_is_named() -> Result<()> {
    let fleet = Fleet::new(2);
    fleet.aws.account().bucket("shop");
    fleet.start(&[(0, 'a')]);
    fleet.start(&[(1, 'b')]);
    fleet.ok(0, "cluster update --backup-to s3://shop/prod");
    let (first, second) = (fleet.id(0), fleet.id(1));
    let report = Report::run(fleet.host(0), &[])?;
    report.has(&format!("passed host-role {first}"), "");
    report.has(&format!("passed host-role {second}"), "");
    report.has(&format!("passed bucket {first}"), "");
    fleet.aws.account().denied.insert("s3:DeleteObject");
    Report::run(fleet.host(0), &[])?.has(&format!("failed bucket {first}"), "s3:DeleteObject");
    Ok(())
}
