//! Which services can have which balancing policy.

use super::invalid::{InvalidSpec, invalid};
use super::service::ServiceSpec;
use super::settings::LbPolicy;

impl ServiceSpec {
    pub(super) fn validate_policy(&self) -> Result<(), InvalidSpec> {
        match self.lb.policy() {
LbPolicy::SourceHash if self.lb.prefer_local() => invalid(
                "the policy source-hash cannot prefer local tasks, because every node sends a \
                 client to the same task: choose round-robin or least-conn".to_owned()),
LbPolicy::SourceHash if self.lb.prefer_zone() => invalid(
                "the policy source-hash cannot prefer a zone, because every node sends a \
                 client to the same task: choose round-robin or least-conn, or set --lb-prefer-zone=false \
                 (in Compose: x-lb-prefer-zone)".to_owned()),
LbPolicy::Cookie if !self.ports.iter().any(|port| port.options.reads_http()) => invalid(
                "the policy cookie needs an HTTP port: add path=/ to a published port, as in 80:8080,path=/ (in \
                 Compose: x-path: /), or choose source-hash".to_owned()),
_ => Ok(()),
}
    }
}
