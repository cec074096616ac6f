//! Probes an ejected endpoint until it accepts connections again.

mod connect;

use std::{sync::Arc, time::Duration};

pub(crate) use self::connect::{connect, connect_through, open, open_through};
use crate::{
    health::{Outcome, probe_delay},
    port::{Lease, Port, ProbeTarget},
    random::random,
    shared::Shared,
    socket::ConnectError,
};

/// Maximum time for a probe's handshake. Longer than a client's first attempt, because no client
/// waits for it, and a slow endpoint is better than none.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The probes of one ejected endpoint. The caller connects.
#[derive(Debug)]
pub(crate) struct Probing {
    pub(crate) port: Arc<Port>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) target: ProbeTarget,
    failures: u32,
}

impl Probing {
    pub(crate) fn new(port: Arc<Port>, shared: Arc<Shared>, target: ProbeTarget) -> Self {
        Self {
            port,
            shared,
            target,
            failures: 0,
        }
    }

    /// Waits for the next probe. Returns `false` once the endpoint is restored, drained or
    /// removed.
    pub(crate) async fn is_due(&self) -> bool {
        let timeouts = &self.shared.timeouts;
        let (min, max) = (timeouts.probe_min, timeouts.probe_max);
        tokio::time::sleep(probe_delay(self.failures, min, max, random())).await;
        self.port.wants_probe(&self.target)
    }

    /// Records what a probe says about the endpoint, if anything.
    pub(crate) fn record(&mut self, outcome: Option<Outcome>) {
        self.failures = match outcome {
            Some(Outcome::Connected) => 0,
            Some(Outcome::Refused | Outcome::Unanswered) | None => self.failures + 1,
        };
        if let Some(outcome) = outcome
            && self.port.wants_probe(&self.target)
        {
            // An endpoint that is already ejected cannot be ejected again, so there is no result
            // to handle.
            let _ = self.port.observe(self.target.endpoint.key, outcome, "");
        }
    }
}

/// Probes until the endpoint is restored, drained or removed.
fn spawn(port: Arc<Port>, shared: Arc<Shared>, target: ProbeTarget) {
    let abort = shared.abort.clone();
    let probes = shared.tasks.clone();
    let runtime = shared.runtime.clone();
    let mut probing = Probing::new(port, shared, target);
    let task = abort.run_until_cancelled_owned(async move {
        while probing.is_due().await {
            let endpoint = &probing.target.endpoint;
            let greeting = probing.port.proxy_protocol(endpoint.key);
            let connected = match probing.shared.bypass_for(endpoint) {
                Some(connecting) => {
                    let patience = probing.shared.timeouts.bypass;
                    connect_through(connecting, greeting, patience).await
                }
                None => connect(endpoint.address, greeting, PROBE_TIMEOUT).await,
            };
            let outcome = match connected {
                Ok(()) => Some(Outcome::Connected),
                Err(error) => error.outcome(),
            };
            probing.record(outcome);
        }
    });
    probes.spawn_on(task, &runtime);
}

/// How a connect was attempted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Way {
    /// To the endpoint's address, so a failure raises doubts about direct connections to the host.
    Direct,
    Other,
}

/// Records a client's failed connect, and starts a prober if this ejects the endpoint.
pub(crate) fn note_failure(
    port: &Arc<Port>,
    shared: &Arc<Shared>,
    lease: &Lease,
    error: &ConnectError,
    way: Way,
) {
    let endpoint = lease.endpoint();
    tracing::debug!(
        port = %endpoint.listen,
        endpoint = endpoint.id,
        address = %endpoint.address,
        %error,
        "connect failed"
    );
    lease.count_failure();
    if error.outcome() == Some(Outcome::Unanswered) && endpoint.host().is_some() {
        shared.unanswered.notify_one();
    }
    let is_refused = error.outcome() == Some(Outcome::Refused);
    let is_normal = is_refused && port.opens_on_request();
    if is_refused && !is_normal {
        endpoint.compare_refusal();
    }
    if way == Way::Direct && error.outcome().is_some() && !is_normal {
        endpoint.note_direct_failure(lease.proxy_protocol(), lease.begun());
    }
    if let Some(outcome) = error.outcome()
        && let Some(target) = port.observe(endpoint.key, outcome, &error.to_string())
    {
        spawn(Arc::clone(port), Arc::clone(shared), target);
    }
}
