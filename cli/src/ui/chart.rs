//! Draws the history of a service, a host or the cluster as SVG.

use maud::{Markup, html};
use swarmlet_core::model::Timestamp;
use swarmlet_core::usage::TICK;
use swarmlet_proto::v1::{ReadHistoryResponse, UsagePoint};

use super::parts::View;
use crate::output::usage::{cores, memory, or_dash};
use crate::output::{short_time, without_digest};
use crate::top::events::time;

const RANGES: [(&str, u64); 3] = [("15m", 900_000), ("2h", 7_200_000), ("24h", 86_400_000)];

/// One quantity.
struct Chart {
    name: &'static str,
    value: fn(&UsagePoint) -> Option<u64>,
    unit: fn(u64) -> String,
    /// The lowest top of the scale, so that noise does not look like load.
    least: u64,
}

#[rustfmt::skip]
const CHARTS: [Chart; 5] = [
    Chart { name: "Requests", value: |it| rate(it.requests, it), unit: per_second, least: 1000 },
    Chart { name: "Errors", value: |it| rate(it.errors, it), unit: per_second, least: 1000 },
    Chart { name: "Latency p95", value: latency, unit: short_time, least: 10_000 },
    Chart { name: "CPU cores used", value: |it| Some(it.nano_cpus), unit: cores, least: 100_000_000 },
    Chart { name: "Memory", value: |it| Some(it.memory_bytes), unit: memory, least: 1 << 20 },
];

/// The range that the query of an address names.
pub(super) fn range(query: &str) -> (&'static str, u64) {
    let named = query.split('&').find_map(|it| it.strip_prefix("range="));
    RANGES
        .into_iter()
        .find(|(name, _)| Some(*name) == named)
        .unwrap_or(RANGES[0])
}

/// The latest requests, errors and latency, as texts.
pub(super) fn traffic(point: Option<&UsagePoint>) -> [String; 3] {
    [0, 1, 2].map(|at| or_dash(point.and_then(CHARTS[at].value), CHARTS[at].unit))
}

/// `scope` says whose CPU and memory the history has.
pub(super) fn section(view: &View<'_>, history: &ReadHistoryResponse, scope: &str) -> Markup {
    // The next point of a subject that is alive is less than a tick away.
    let last_ms = history
        .points
        .last()
        .map(|it| it.at_ms)
        .filter(|at| Timestamp(history.now_ms).since(Timestamp(*at)) < 2 * TICK);
    let end_ms = last_ms.unwrap_or(history.now_ms);
    let known_ms = history
        .points
        .first()
        .map_or(0, |it| end_ms.saturating_sub(it.at_ms) + it.span_ms);
    // A younger history fills the chart.
    let span_ms = known_ms.clamp(1, view.range.1);
    let start_ms = end_ms.saturating_sub(span_ms);
    html! {
        section {
            div.heading {
                h2 { "Load" }
                @if known_ms > 0 {
                    small { "CPU and memory of " (scope) " · times in UTC" }
                    @if history.marks.range(start_ms..).next().is_some() { small.legend { "deployment" } }
                }
                nav aria-label="Range of the charts" {
                    @for (name, _) in RANGES {
                        a href={ (view.path) "?range=" (name) } aria-current=[(name == view.range.0).then_some("true")] { (name) }
                    }
                }
            }
            @if known_ms == 0 { p.card.quiet { "No history yet. The leader adds a point every 10 seconds." } }
            @else { div.charts { @for chart in &CHARTS { (chart.draw(history, start_ms, span_ms)) } } }
        }
    }
}

impl Chart {
    /// The drawing is 1,000 wide and 100 high.
    fn draw(&self, history: &ReadHistoryResponse, start_ms: u64, span_ms: u64) -> Markup {
        let points = Vec::from_iter(
            history
                .points
                .iter()
                .filter_map(|it| Some((it, (self.value)(it)?))),
        );
        let peak = points.iter().map(|(_, value)| *value).max();
        let top = peak.unwrap_or(0).max(self.least) as f64;
        let x = |at_ms: u64| at_ms.saturating_sub(start_ms) * 1000 / span_ms;
        let left = |point: &UsagePoint| x(point.at_ms.saturating_sub(point.span_ms));
        let y = |value: u64| (99.0 - 90.0 * value as f64 / top).round();
        // The line has a gap where points are missing.
        let runs =
            points.chunk_by(|(a, _), (b, _)| b.at_ms.saturating_sub(a.at_ms) <= b.span_ms * 3 / 2);
        html! {
            figure.card.bad[self.name == "Errors" && peak > Some(0)] {
                figcaption {
                    small { (self.name) }
                    b { (or_dash(history.points.last().and_then(self.value), self.unit)) }
                    @if let Some(peak) = peak { small { "peak " ((self.unit)(peak)) } }
                }
                svg viewBox="0 0 1000 100" preserveAspectRatio="none" role="img" aria-label=(self.name) {
                    @for run in runs {
                        @let steps = String::from_iter(run.iter().map(|(it, value)| format!("L{} {}", x(it.at_ms), y(*value))));
                        @let line = format!("M{} {}{steps}", left(run[0].0), y(run[0].1));
                        path.area d={ (line) "V100H" (left(run[0].0)) } {}
                        path.line d=(line) {}
                    }
                    @for (it, value) in &points {
                        rect x=(left(it)) width=(x(it.at_ms) - left(it)) height="100" {
                            title { (time(Timestamp(it.at_ms))) ": " ((self.unit)(*value)) }
                        }
                    }
                    @for (at_ms, image) in history.marks.range(start_ms..) {
                        path.mark d={ "M" (x(*at_ms)) " 0V100" } { title { (time(Timestamp(*at_ms))) ": " (without_digest(image)) } }
                    }
                }
                div.axis { @for label in axis(start_ms, span_ms) { small { (label) } } }
            }
        }
    }
}

/// The times at the start, the middle and the end of a chart. A short one needs seconds, which leave room for only two.
fn axis(start_ms: u64, span_ms: u64) -> Vec<String> {
    const SHORT_MS: u64 = 5 * 60_000;
    let at = |offset_ms: u64| time(Timestamp(start_ms + offset_ms));
    if span_ms < SHORT_MS {
        return vec![at(0), at(span_ms)];
    }
    let without_seconds = |offset_ms| at(offset_ms).chars().take("00:00".len()).collect();
    Vec::from([0, span_ms / 2, span_ms].map(without_seconds))
}

/// In thousandths per second.
fn rate(count: u64, point: &UsagePoint) -> Option<u64> {
    count.saturating_mul(1_000_000).checked_div(point.span_ms)
}

fn latency(point: &UsagePoint) -> Option<u64> {
    (point.p95_us > 0).then_some(point.p95_us.into())
}

fn per_second(thousandths: u64) -> String {
    let digits = match thousandths {
        1..100 => 3,
        100..10_000 => 1,
        _ => 0,
    };
    format!("{:.digits$}/s", thousandths as f64 / 1000.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_axis_has_seconds_only_if_the_chart_is_short() {
        assert_eq!(axis(3_600_000, 40_000), ["01:00:00", "01:00:40"]);
        assert_eq!(axis(3_600_000, 7_200_000), ["01:00", "02:00", "03:00"]);
    }
}
