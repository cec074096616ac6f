//! Recent answers of the engine, which the starts of a burst share.
//!
//! An engine answers slowly while it starts containers, and each start would ask the same questions. A restart of the
//! engine changes the answers, and ends its stream of events. So nothing is kept while there is no such stream.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bollard::models::HealthConfig;
use tokio::time::Instant;

use super::shutdown::Run;

/// How long an answer counts. The stream of a remote engine stays silent if its machine restarts, which takes longer.
const LIFE: Duration = Duration::from_secs(5);

/// The answers; `None` while there is no stream of events. Clones share them.
#[derive(Debug, Clone, Default)]
pub(super) struct Recent(Arc<Mutex<Option<Answers>>>);

#[derive(Debug, Default)]
struct Answers {
    run: Option<(Instant, Arc<Run>)>,
    images: BTreeMap<String, (Instant, ImageFacts)>,
    /// The containers that this runtime has started, until their `start` event.
    own_starts: BTreeSet<String>,
}

/// What a start must know about its image.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct ImageFacts {
    pub(super) health: Option<HealthConfig>,
}

impl Recent {
    /// Begins to keep answers: from now on a restart of the engine is noticed.
    pub(super) fn enable(&self) {
        *self.lock() = Some(Answers::default());
    }

    /// Drops all answers, and keeps no more.
    pub(super) fn disable(&self) {
        *self.lock() = None;
    }

    /// Drops all answers after a failed start, because one of them may be the cause.
    pub(super) fn doubt(&self) {
        if let Some(answers) = self.lock().as_mut() {
            *answers = Answers::default();
        }
    }

    /// Returns the engine's run for the label of a new container.
    pub(super) fn run(&self) -> Arc<Run> {
        let mut answers = self.lock();
        let Some(answers) = answers.as_mut() else {
            return Arc::default();
        };
        answers.run.take_if(|(at, _)| at.elapsed() >= LIFE);
        let fresh = || (Instant::now(), Arc::default());
        answers.run.get_or_insert_with(fresh).1.clone()
    }

    /// Records an inspection of an image. Each task's preparation makes one, so a task never gets the facts of an image
    /// that had lost the name before the task came.
    pub(super) fn note_image(&self, name: &str, facts: ImageFacts) {
        if let Some(Answers { images, .. }) = self.lock().as_mut() {
            images.retain(|_, (at, _)| at.elapsed() < LIFE);
            images.insert(name.to_owned(), (Instant::now(), facts));
        }
    }

    pub(super) fn image(&self, name: &str) -> Option<ImageFacts> {
        let answers = self.lock();
        let (at, facts) = answers.as_ref()?.images.get(name)?;
        (at.elapsed() < LIFE).then(|| facts.clone())
    }

    /// Records that this runtime starts a container, and inspects it afterwards.
    pub(super) fn expect_start(&self, container: &str) {
        if let Some(answers) = self.lock().as_mut() {
            answers.own_starts.insert(container.to_owned());
        }
    }

    /// Whether a `start` event is the expected one, which needs no second inspection. A later one is a user's.
    pub(super) fn take_start(&self, container: &str) -> bool {
        let mut answers = self.lock();
        let answers = answers.as_mut();
        answers.is_some_and(|answers| answers.own_starts.remove(container))
    }

    fn lock(&self) -> MutexGuard<'_, Option<Answers>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the run and the image are still known after `between`.
    async fn kept(between: impl AsyncFnOnce(&Recent)) -> [bool; 2] {
        let recent = Recent::default();
        recent.enable();
        let run = recent.run();
        recent.note_image("whoami", ImageFacts::default());
        between(&recent).await;
        let has_run = Arc::ptr_eq(&run, &recent.run());
        [has_run, recent.image("whoami").is_some()]
    }

    #[tokio::test(start_paused = true)]
    async fn answers_end_with_time_with_the_events_and_with_a_failed_start() {
        let (sleep, almost) = (tokio::time::sleep, LIFE - Duration::from_millis(1));
        assert_eq!(kept(async |_| sleep(almost).await).await, [true; 2]);
        assert_eq!(kept(async |_| sleep(LIFE).await).await, [false; 2]);
        assert_eq!(kept(async |it| it.disable()).await, [false; 2]);
        assert_eq!(kept(async |it| it.doubt()).await, [false; 2]);
    }
}
