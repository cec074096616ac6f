//! The leader's work between two sets: [first backups](swarmlet_core::first_backups) and
//! [test restores](swarmlet_core::test_restores).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swarmlet_aws::store::Store;
use swarmlet_core::backup_sets::{Content, Item};
use swarmlet_core::first_backups;
use swarmlet_core::model::{BackupMethod, NodeId, Timestamp};
use swarmlet_core::state::State;
use swarmlet_core::test_restores::{self, TestStep, TestSubject};
use swarmlet_primitives::Backoff;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::ROUND;
use super::attempt::{Attempt, Failure};
use super::volumes::note_test;
use crate::images::ImageStore;
use crate::leader::leads;
use crate::raft::Raft;
use crate::volumes::{VolumeError, Volumes};

/// Time between two looks at all volumes.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The pause before a volume is tried again.
const PAUSE: Backoff = Backoff::new(Duration::from_secs(60), Duration::from_secs(6 * 3600));

/// A test that was interrupted more often is a finding. These attempts take about an hour.
const SILENT_ATTEMPTS: u32 = 6;

/// A test fails only if its repetition does. By then, the managers know whether its node is lost.
const REPEAT_AFTER: Duration = Duration::from_secs(20);

pub(super) struct BetweenSets<'a> {
    pub(super) raft: &'a Raft,
    pub(super) volumes: &'a Volumes,
    pub(super) images: &'a ImageStore,
    /// Attempts hold it, too.
    pub(super) sets: Arc<Mutex<()>>,
}

/// The volumes that are still due after an attempt, each with the number of attempts and the time of the next.
#[derive(Default)]
struct Pauses(BTreeMap<String, (u32, Instant)>);

impl Pauses {
    fn is_over(&self, name: &str) -> bool {
        self.0
            .get(name)
            .is_none_or(|(_, end)| Instant::now() >= *end)
    }

    fn extend(&mut self, name: &str) {
        let attempts = self
            .0
            .get(name)
            .map_or(0, |(attempts, _)| attempts.saturating_add(1));
        self.0.insert(
            name.to_owned(),
            (attempts, Instant::now() + PAUSE.delay(attempts)),
        );
    }
}

impl BetweenSets<'_> {
    pub(super) async fn run(&self) {
        tokio::join!(self.keep_first_backups(), self.keep_testing());
    }

    /// The state after a pause, once this manager leads.
    async fn next_look(&self) -> Arc<State> {
        loop {
            sleep(LOOK_EVERY).await;
            if leads(self.raft) {
                return self.raft.state();
            }
        }
    }

    /// `None` if the work has become unwanted, or another manager leads.
    async fn unless<T>(
        &self,
        is_unwanted: impl Fn(&State) -> bool,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let destination = |state: &State| Some(state.backup_schedule()?.destination.clone());
        let began_with = destination(&self.raft.state());
        let is_wanted = |state: &State| {
            leads(self.raft) && destination(state) == began_with && !is_unwanted(state)
        };
        let unwanted = async {
            while is_wanted(&self.raft.state()) {
                sleep(ROUND).await;
            }
        };
        tokio::select! {
            biased;
            () = unwanted => None,
            result = work => is_wanted(&self.raft.state()).then_some(result),
        }
    }

    fn attempt<'a>(&'a self, state: &'a State, set: Timestamp) -> Result<Attempt<'a>, Failure> {
        let known = state.backup_schedule().zip(state.cluster());
        let (schedule, cluster) = known.ok_or("there are no scheduled backups")?;
        Ok(Attempt {
            raft: self.raft,
            volumes: self.volumes,
            images: self.images,
            store: Store::from_environment(),
            schedule,
            cluster: &cluster.id,
            set,
            mount: None,
        })
    }

    async fn keep_first_backups(&self) {
        let mut pauses = Pauses::default();
        loop {
            let state = self.next_look().await;
            let mut due = first_backups::due(&state, self.raft.now());
            pauses.0.retain(|name, _| due.contains_key(name));
            due.retain(|name, _| pauses.is_over(name));
            if due.is_empty() {
                continue;
            }
            due.keys().for_each(|name| pauses.extend(name));
            let is_unwanted = |state: &State| !first_backups::are_allowed(state, self.raft.now());
            if let Some(Err(error)) = self
                .unless(is_unwanted, self.store_first(&state, due))
                .await
            {
                tracing::warn!(%error, "cannot store the first backup of a new volume");
            }
        }
    }

    async fn store_first(
        &self,
        state: &State,
        due: BTreeMap<String, BackupMethod>,
    ) -> Result<(), Failure> {
        let _exclusive = self.sets.lock().await;
        let time = Timestamp(self.raft.now().0 / 1000 * 1000);
        // The names of sets have whole seconds, and a set that begins later must get another one.
        sleep(Duration::from_secs(1)).await;
        let open = state.backup_schedule().and_then(|schedule| schedule.open);
        self.attempt(state, open.unwrap_or(time))?
            .store_first_backups(due)
            .await
    }

    async fn keep_testing(&self) {
        let mut pauses = Pauses::default();
        loop {
            let state = self.next_look().await;
            let due = test_restores::due(&state, self.raft.now());
            pauses
                .0
                .retain(|name, _| due.iter().any(|subject| subject.volume == *name));
            let Some(subject) = due.iter().find(|subject| pauses.is_over(&subject.volume)) else {
                continue;
            };
            let has_waited_long = pauses
                .0
                .get(&subject.volume)
                .is_some_and(|(attempts, _)| *attempts >= SILENT_ATTEMPTS);
            if let Err(error) = self.test(&state, subject, has_waited_long).await {
                tracing::warn!(volume = subject.volume, %error, "cannot begin a test restore");
            }
            let still_due = test_restores::due(&self.raft.state(), self.raft.now());
            if still_due.contains(subject) {
                pauses.extend(&subject.volume);
            }
        }
    }

    /// Tests the newest scheduled dump of a volume, on the first node with room.
    async fn test(
        &self,
        state: &State,
        subject: &TestSubject,
        has_waited_long: bool,
    ) -> Result<(), Failure> {
        let (name, data) = (&subject.volume, subject.data);
        let mut attempt = self.attempt(state, Timestamp::default())?;
        let own = attempt.schedule.destination.join(attempt.cluster.as_str());
        let dump = Item::Data(
            name.clone(),
            Content {
                data,
                is_dump: true,
            },
        );
        let sets = attempt.sets(&own).await?;
        let newest = sets.iter().rfind(|set| {
            set.is_scheduled() && set.has_volume(name) && set.items.contains_key(&dump)
        });
        attempt.set = newest.ok_or("no set has a dump of it")?.time;
        let mut lack = "each node that could run its service is low on memory or disk space, or its reservations do not fit"
            .to_owned();
        for node in test_restores::nodes(state, name) {
            let must_yield = |state: &State| test_restores::must_yield(state, name, &node);
            let tested = self.test_on(&attempt, subject, &node);
            let reason = match self.unless(must_yield, tested).await {
                None if !has_waited_long => return Ok(()),
                None => {
                    "deployments, restores or low memory keep interrupting it"
                        .clone_into(&mut lack);
                    break;
                }
                Some(Ok(())) => None,
                Some(Err(VolumeError::Unsuitable(reason))) => {
                    lack = reason;
                    continue;
                }
                Some(Err(error)) => Some(error.to_string()),
            };
            let step = reason
                .as_deref()
                .map_or(TestStep::Passed(attempt.set), TestStep::Failed);
            note_test(&attempt, subject, step).await;
            return Ok(());
        }
        note_test(&attempt, subject, TestStep::Postponed(&lack)).await;
        Ok(())
    }

    async fn test_on(
        &self,
        attempt: &Attempt<'_>,
        subject: &TestSubject,
        node: &NodeId,
    ) -> Result<(), VolumeError> {
        note_test(attempt, subject, TestStep::Begun(attempt.set)).await;
        match attempt.test_dump(&subject.volume, node).await {
            Ok(()) => Ok(()),
            Err(error @ VolumeError::Unsuitable(_)) => Err(error),
            Err(error) => {
                tracing::warn!(volume = subject.volume, %error, "a test restore has failed, and is repeated");
                sleep(REPEAT_AFTER).await;
                attempt.test_dump(&subject.volume, node).await
            }
        }
    }
}
