//! Gives the engine's health check a start period if neither the service nor the image has one.
//!
//! Docker Compose never stops an unhealthy container, so its files seldom allow for a slow first start. Here such a
//! container would be replaced again and again. The period ends with the first check that passes, so it delays only the
//! end of a container that is never healthy.

use bollard::models::{ContainerCreateBody, HealthConfig};
use swarmlet_core::model::{HealthCheck, Task};

use super::recent::ImageFacts;
use super::{Answer, CALL_DEADLINE, DockerRuntime};
use crate::runtime::RuntimeError;

/// The period doubles with each failure of the slot, this often: the program may only need more time.
const MAX_DOUBLINGS: u32 = 2;

/// From version 25 on, the engine checks at this interval during a start period, even if the usual one is shorter.
const START_INTERVAL_NS: i64 = 5_000_000_000;

impl DockerRuntime {
    /// Completes the request for a task's container.
    pub(super) async fn add_start_period(
        &self,
        task: &Task,
        body: &mut ContainerCreateBody,
    ) -> Result<(), RuntimeError> {
        let image = body.image.as_ref();
        let Some(image) = image.filter(|_| task.spec.has_compose_defaults()) else {
            return Ok(());
        };
        let of_image = self.image_facts(image).await?.health;
        let failures = task.restart.failures;
        complete(&mut body.healthcheck, of_image.as_ref(), failures);
        Ok(())
    }

    async fn image_facts(&self, image: &str) -> Result<ImageFacts, RuntimeError> {
        if let Some(facts) = self.recent.image(image) {
            return Ok(facts);
        }
        let client = self.client(CALL_DEADLINE)?;
        let call = client.inspect_image(image);
        let health = match self.call(CALL_DEADLINE, call).await? {
            Answer::Value(found) => found.config.and_then(|config| config.healthcheck),
            Answer::Error(404, message) => return Err(RuntimeError::Unprepared(message)),
            Answer::Error(_, message) => return Err(RuntimeError::Refused(message)),
        };
        Ok(ImageFacts { health })
    }
}

/// The engine takes each value that is missing or zero in `own` from the image.
fn complete(own: &mut Option<HealthConfig>, of_image: Option<&HealthConfig>, failures: u32) {
    let checks = || own.iter().chain(of_image);
    let given = |value: fn(&HealthConfig) -> Option<i64>| {
        checks().find_map(|check| value(check).filter(|&value| value > 0))
    };
    let kind = checks().find_map(|check| check.test.as_ref()?.first());
    if kind.is_none_or(|kind| kind == "NONE") || given(|it| it.start_period).is_some() {
        return;
    }
    let short = given(|it| it.interval).filter(|&interval| interval < START_INTERVAL_NS);
    let start_interval = given(|it| it.start_interval).or(short);
    let period = HealthCheck::DEFAULT_START_PERIOD * 2_u32.pow(failures.min(MAX_DOUBLINGS));
    let own = own.get_or_insert_default();
    own.start_period = i64::try_from(period.as_nanos()).ok();
    own.start_interval = start_interval;
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;

    /// A check with its kind, interval and start period in seconds.
    fn check(kind: &str, interval: i64, start_period: i64) -> HealthConfig {
        HealthConfig {
            test: Some(kind.split_whitespace().map(str::to_owned).collect()),
            interval: Some(interval * SECOND),
            start_period: Some(start_period * SECOND),
            ..HealthConfig::default()
        }
    }

    #[test]
    fn only_a_check_without_a_start_period_gets_one() {
        let plain = || Some(check("CMD", 30, 0));
        for (own, of_image, failures, expected) in [
            (plain(), None, 0, Some((300, 0))),
            (None, plain(), 0, Some((300, 0))),
            (Some(check("", 1, 0)), plain(), 0, Some((300, 1))),
            (None, Some(check("CMD", 2, 0)), 0, Some((300, 2))),
            (plain(), Some(check("NONE", 0, 0)), 1, Some((600, 0))),
            (plain(), None, 40, Some((1200, 0))),
            (None, None, 0, None),
            (Some(check("", 1, 0)), None, 0, None),
            (Some(check("NONE", 0, 0)), plain(), 0, None),
            (Some(check("CMD", 1, 3)), plain(), 0, None),
            (plain(), Some(check("CMD", 1, 3)), 0, None),
        ] {
            let mut completed = own.clone();
            complete(&mut completed, of_image.as_ref(), failures);
            let seconds = |time: Option<i64>| time.unwrap_or(0) / SECOND;
            let changed = completed.filter(|it| Some(it) != own.as_ref());
            let found = changed.map(|it| (seconds(it.start_period), seconds(it.start_interval)));
            assert_eq!(found, expected, "{own:?} over {of_image:?}");
        }
    }
}
