//! Converts what tasks use and serve.

use swarmlet_core::usage::{Point, TICK, Traffic};

use crate::v1;

impl From<Traffic> for v1::Traffic {
    fn from(
        Traffic {
            requests,
            errors,
            latencies,
        }: Traffic,
    ) -> Self {
        Self {
            requests,
            errors,
            latencies,
        }
    }
}

impl From<v1::Traffic> for Traffic {
    fn from(
        v1::Traffic {
            requests,
            errors,
            latencies,
        }: v1::Traffic,
    ) -> Self {
        Self {
            requests,
            errors,
            latencies,
        }
    }
}

impl From<&Point> for v1::UsagePoint {
    fn from(point: &Point) -> Self {
        Self {
            at_ms: point.at.0,
            span_ms: (TICK * point.ticks).as_secs() * 1000,
            nano_cpus: point.used.nano_cpus,
            memory_bytes: point.used.memory_bytes,
            largest_bytes: point.largest_bytes,
            requests: point.requests,
            errors: point.errors,
            p95_us: point.p95_us,
        }
    }
}
