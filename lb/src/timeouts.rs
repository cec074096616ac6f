//! Timeouts and intervals of the balancer, except those that users set.

use std::time::Duration;

/// Timeouts and intervals.
#[derive(Debug, Clone)]
pub struct Timeouts {
    /// For a client's first attempt to connect to an endpoint. Each further attempt may take
    /// twice as long as the one before.
    pub connect: Duration,
    /// For a connect through the extension, which limits the time itself and reports each result.
    /// This limit applies only if it does not.
    pub bypass: Duration,
    /// How long a client waits for an endpoint that the table expects.
    pub successor: Duration,
    /// How long a port without a usable endpoint lets clients wait.
    pub gap: Duration,
    /// For the complete PROXY header of a client that must send one.
    pub proxy_header: Duration,
    /// For a client's TLS handshake.
    pub handshake: Duration,
    /// For the complete head of an HTTP client's next request. The balancer then closes the
    /// connection, and resets it if this takes as long again.
    pub request: Duration,
    /// How much longer a trusted proxy may be idle. The proxy must close first, or its request may cross the close:
    /// Cloudflare closes after 900 s, and an Application Load Balancer after at most 4,000 s.
    pub proxy_idle: Duration,
    /// Replaces `request` for HTTP/1.1 once the balancer has stopped listening.
    pub parting: Duration,
    /// How long an idle HTTP connection to an endpoint is kept. The default is below the limits of
    /// common servers (gunicorn: 2 s), so that they do not close it just as a request is sent.
    pub kept: Duration,
    /// Interval between two checks whether the peers of a connection still acknowledge data.
    pub inspect: Duration,
    /// How long a peer may leave sent data or window probes without any answer. The defaults of
    /// this limit and of the interval above detect a vanished peer within a minute, even while
    /// the other peer keeps sending. A reset also waits this long for a peer that takes none of the bytes before it.
    pub unacknowledged: Duration,
    /// How long a UDP flow may be silent.
    pub flow_idle: Duration,
    /// How long a UDP flow waits for further answers after its client has moved to another flow.
    pub flow_linger: Duration,
    /// Shortest interval between two probes of an ejected endpoint.
    pub probe_min: Duration,
    /// Longest interval between two probes of an ejected endpoint.
    pub probe_max: Duration,
    /// Interval between two probes of a host.
    pub host_round: Duration,
    /// Interval between two attempts to bind a port.
    pub bind_retry: Duration,
}

impl Timeouts {
    /// The default of `gap`: enough for a drain, a stop and a start, each with its default limit.
    pub const GAP: Duration = Duration::from_secs(60);
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            connect: Duration::from_millis(250),
            bypass: Duration::from_secs(30),
            successor: Duration::from_secs(30),
            gap: Self::GAP,
            proxy_header: Duration::from_secs(5),
            handshake: Duration::from_secs(10),
            request: Duration::from_secs(75),
            proxy_idle: Duration::from_secs(4_125),
            parting: Duration::from_secs(3),
            kept: Duration::from_secs(1),
            inspect: Duration::from_secs(20),
            unacknowledged: Duration::from_secs(30),
            flow_idle: Duration::from_secs(60),
            flow_linger: Duration::from_secs(2),
            probe_min: Duration::from_millis(200),
            probe_max: Duration::from_secs(2),
            host_round: Duration::from_millis(500),
            bind_retry: Duration::from_secs(1),
        }
    }
}
