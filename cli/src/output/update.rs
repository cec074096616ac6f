//! The update and rollback settings of a service, for `service inspect --pretty`.

use swarmlet_core::model::{Release, ReleaseConfig, UpdateConfig};

use crate::values::shown_duration;

/// Docker's lines, followed by the settings that Docker does not have.
pub(super) fn lines(config: &UpdateConfig, order: &'static str) -> Vec<(&'static str, String)> {
    let percent = |share: Option<u32>| share.map(|share| share.to_string());
    let time = |time| (time != std::time::Duration::ZERO).then(|| shown_duration(time));
    [
        (" Parallelism:", Some(config.parallelism().to_string())),
        (" Delay:", time(config.delay())),
        (" On failure:", Some(config.failure_action().to_string())),
        (" Monitoring Period:", time(config.monitor())),
        (
            " Max failure ratio:",
            Some(config.max_failure_ratio().to_string()),
        ),
        (order, Some(config.order().to_string())),
        (" Min healthy percent:", percent(config.min_healthy_percent)),
        (" Max percent:", percent(config.max_percent)),
        (" Progress deadline:", time(config.progress_deadline())),
    ]
    .into_iter()
    .filter_map(|(name, value)| Some((name, value?)))
    .collect()
}

/// The settings of a canary or of blue-green. A plain rolling update has lines only if its check of answers was changed.
pub(super) fn release_lines(config: &ReleaseConfig) -> Vec<(&'static str, String)> {
    let strategy = match config.percent() {
        None if config.fail_on_5xx.is_none() && config.warm_up.is_none() => return Vec::new(),
        None => {
            return vec![
                ("ReleaseConfig:", String::new()),
                (" Fail on 5xx:", config.fail_on_5xx().to_string()),
                (" Warm-up:", shown_duration(config.warm_up())),
            ];
        }
        Some(Release::ALL) => (" Strategy:", config.strategy().to_string()),
        Some(percent) => (" Canary:", format!("{percent}%")),
    };
    let mut lines = vec![
        ("ReleaseConfig:", String::new()),
        strategy,
        (" Bake time:", shown_duration(config.bake())),
        (" Warm-up:", shown_duration(config.warm_up())),
        (" Promote:", config.promote().to_string()),
    ];
    lines.extend(config.test.clone().map(|test| (" Test:", test)));
    lines
}
