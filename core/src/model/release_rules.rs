//! Which services can run two versions side by side.

use super::invalid::{InvalidSpec, invalid};
use super::mode::ServiceMode;
use super::ports::{PortMode, PortSpec};
use super::service::ServiceSpec;
use super::settings::{EndpointMode, LbPolicy, UpdateStrategy};
use super::tls::PortTls;

/// With a greater share, the old version gets too few requests for a comparison.
const MAX_CANARY_PERCENT: u32 = 50;

impl ServiceSpec {
    /// Whether `--update-test` names this port, by its published number or by one of its names.
    #[must_use]
    pub fn is_test_port(&self, port: &PortSpec) -> bool {
        let Some(test) = &self.release.test else {
            return false;
        };
        match test.parse::<u16>() {
            Ok(number) => port.published == number,
            Err(_) => port.options.names().contains(&PortTls::normal_name(test)),
        }
    }

    pub(super) fn validate_release(&self) -> Result<(), InvalidSpec> {
        let canary = self.release.canary();
        let share = canary.millionths();
        if !share.is_multiple_of(10_000) || share / 10_000 > MAX_CANARY_PERCENT {
            return invalid(format!(
                "invalid canary share {canary}: expected a whole percentage up to {MAX_CANARY_PERCENT}%, such as 25%"
            ));
        }
        let (what, remedy) = match (self.release.strategy(), share) {
            (UpdateStrategy::Rolling, 0) => return Ok(()),
            (UpdateStrategy::Rolling, _) => ("a canary", "--update-canary 0%"),
            (UpdateStrategy::BlueGreen, 0) => ("blue-green", "--update-strategy rolling"),
            (UpdateStrategy::BlueGreen, _) => {
                return invalid(
                    "blue-green switches all traffic at once, so it has no canary: choose one of the two"
                        .to_owned(),
                );
            }
        };
        if let Some(obstacle) = self.obstacle(share > 0) {
            return invalid(format!(
                "service {} cannot be updated with {what}, because {obstacle}: change that, or pass {remedy}",
                self.name
            ));
        }
        self.validate_test_port()
    }

    fn obstacle(&self, is_canary: bool) -> Option<String> {
        if !matches!(self.mode, ServiceMode::Replicated { .. }) {
            return Some("its mode is not replicated".to_owned());
        }
        if let Some(mount) = self.exclusive_data() {
            return Some(format!(
                "two versions would write to {} at the same time, which has a single writer",
                mount.describe()
            ));
        }
        if let Some(port) = self.ports.iter().find(|port| port.mode == PortMode::Host) {
            let port = port.target;
            return Some(format!(
                "port {port} has mode=host, which bypasses the balancer"
            ));
        }
        if self.lb.endpoint_mode() == EndpointMode::Dnsrr {
            return Some("the endpoint mode dnsrr lets clients choose the tasks".to_owned());
        }
        (is_canary && self.lb.policy() == LbPolicy::SourceHash).then(|| {
            "the policy source-hash keeps each client on one task, and a canary needs a random sample".to_owned()
        })
    }

    fn validate_test_port(&self) -> Result<(), InvalidSpec> {
        let test = self.release.test.as_deref().unwrap_or_default();
        let is_shared = |port: &PortSpec| self.is_test_port(port) && port.options.names().len() > 1;
        if test.parse::<u16>().is_err() && self.ports.iter().any(is_shared) {
            return invalid(format!(
                "service {} publishes the name {test:?} of --update-test together with other names, which would \
                 lead to the new version as well: publish it as a separate port",
                self.name
            ));
        }
        if test.is_empty() || self.ports.iter().any(|port| self.is_test_port(port)) {
            return Ok(());
        }
        invalid(format!(
            "service {} publishes no port or host name {test:?} for --update-test: publish it as an additional port",
            self.name
        ))
    }
}
