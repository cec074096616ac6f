//! The range of `--autoscale`.

use swarmlet_core::model::Autoscale;

pub(crate) fn autoscale(text: &str) -> Result<Autoscale, String> {
    let numbers = text
        .split_once("..")
        .and_then(|(min, max)| min.parse().ok().zip(max.parse().ok()));
    let (min, max) = numbers.ok_or("expected MIN..MAX, such as 2..10")?;
    Ok(Autoscale {
        min,
        max,
        cpu_percent: None,
    })
}
