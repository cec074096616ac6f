//! A page in Prometheus's text format. All values are read for each request; this module counts
//! nothing.
//!
//! Both a stand-alone balancer and a node of a cluster serve such a page. This module creates
//! both, so that a series has the same name in both places.

mod balancers;
mod kernel_path;

use std::{fmt, sync::atomic::AtomicU64};

use prometheus_client::{
    encoding::text::encode,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::{Metric, Registry},
};

/// `Content-Type` of an HTTP response with such a page.
pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Names and values of labels.
pub type Labels = Vec<(String, String)>;

/// A page of series. Each name gets the prefix `swarmlet_`.
#[derive(Debug)]
pub struct Page {
    registry: Registry,
    names: Vec<String>,
}

impl Default for Page {
    fn default() -> Self {
        Self::new()
    }
}

impl Page {
    /// Creates an empty page.
    #[must_use]
    pub fn new() -> Self {
        Self {
            registry: Registry::with_prefix("swarmlet"),
            names: Vec::new(),
        }
    }

    /// The names that were added, without their prefix. The text leaves out those without a value.
    #[must_use]
    pub fn names(&self) -> &[String] {
        &self.names
    }

    fn register(&mut self, name: &str, help: &str, metric: impl Metric) {
        self.names.push(name.to_owned());
        self.registry.register(name, help, metric);
    }

    /// The page in text format.
    ///
    /// # Errors
    /// A value has no representation in the format; no value here is of that kind.
    pub fn text(&self) -> Result<String, fmt::Error> {
        let mut text = String::new();
        encode(&mut text, &self.registry)?;
        Ok(text)
    }

    /// Adds a value that can go up and down.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Into<i64>) {
        let gauge: Gauge = Gauge::default();
        gauge.set(value.into());
        self.register(name, help, gauge);
    }

    /// Adds a gauge with one value for each set of labels.
    pub fn gauges(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (Labels, u64)>,
    ) {
        let family = Family::<Labels, Gauge>::default();
        for (labels, value) in values {
            family.get_or_create(&labels).set(signed(value));
        }
        self.register(name, help, family);
    }

    /// Adds a value that only increases. `_total` is appended to its name.
    pub fn counter(&mut self, name: &str, help: &str, value: u64) {
        let counter: Counter = Counter::default();
        counter.inc_by(value);
        self.register(name, help, counter);
    }

    /// Adds a counter with one value for each set of labels.
    pub fn counters(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (Labels, u64)>,
    ) {
        let family = Family::<Labels, Counter>::default();
        for (labels, value) in values {
            family.get_or_create(&labels).inc_by(value);
        }
        self.register(name, help, family);
    }

    /// Adds a gauge with one fraction for each set of labels.
    pub fn fractions(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (Labels, f64)>,
    ) {
        let family = Family::<Labels, Gauge<f64, AtomicU64>>::default();
        for (labels, value) in values {
            family.get_or_create(&labels).set(value);
        }
        self.register(name, help, family);
    }

    /// Adds durations that only increase.
    pub fn seconds(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (Labels, f64)>,
    ) {
        let family = Family::<Labels, Counter<f64, AtomicU64>>::default();
        for (labels, value) in values {
            family.get_or_create(&labels).inc_by(value);
        }
        self.register(name, help, family);
    }
}

/// Converts a count to a gauge's signed value. No count here comes near the limit.
#[must_use]
pub fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
