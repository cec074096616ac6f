//! The `x-FLAG` keys of a service that are not in the table of settings. Docker ignores such keys, so the file stays
//! valid there.

use swarmlet_core::model::{Autoscale, Probe, ServiceMode, ServiceSpec};

use crate::item::Item;
use crate::values::switch;

pub(crate) const KEYS: [&str; 6] = [
    "x-autoscale",
    "x-autoscale-cpu",
    "x-check-http",
    "x-check-tcp",
    "x-max-concurrent",
    "x-placement-strategy",
];

/// Reads the keys into a specification that already has its mode and its container.
pub(crate) fn read(service: &Item<'_>, spec: &mut ServiceSpec) {
    spec.autoscale = autoscale(service);
    if let Some(field) = service.entry("x-placement-strategy") {
        spec.task.placement.strategy = field.parsed(str::parse);
    }
    if let Some(field) = service.entry("x-max-concurrent")
        && let Some(limit) = field.number()
    {
        match &mut spec.mode {
            ServiceMode::ReplicatedJob { max_concurrent, .. } => *max_concurrent = limit,
            _ => field.error("the key needs deploy.mode: replicated-job"),
        }
    }
    let probe = probe(service);
    for container in &mut spec.task.containers {
        container.check = probe.clone().map(Into::into);
    }
}

/// Whether the service has a key for a check, valid or not.
pub(crate) fn has_check(service: &Item<'_>) -> bool {
    let mut keys = ["x-check-http", "x-check-tcp"].into_iter();
    keys.any(|key| service.entry(key).is_some())
}

fn autoscale(service: &Item<'_>) -> Option<Autoscale> {
    let cpu = service.entry("x-autoscale-cpu");
    let cpu_percent = cpu.as_ref().and_then(Item::number);
    let Some(range) = service.entry("x-autoscale") else {
        cpu?.error("the key needs x-autoscale: MIN..MAX");
        return None;
    };
    Some(Autoscale {
        cpu_percent,
        ..range.parsed(str::parse)?
    })
}

fn probe(service: &Item<'_>) -> Option<Probe> {
    let http = service.entry("x-check-http");
    let http = http.and_then(|field| field.parsed(Probe::http));
    let Some(field) = service.entry("x-check-tcp") else {
        return http;
    };
    // Like the flag, the key needs no value.
    let text = field.text().unwrap_or_default();
    let tcp = match switch(text) {
        Ok(false) => return http,
        Ok(true) => Probe::tcp(""),
        Err(_) => Probe::tcp(text),
    };
    if http.is_some() {
        field.error("a service can have only one check: remove this key or x-check-http");
    }
    tcp.map_err(|error| field.error(error)).ok()
}
