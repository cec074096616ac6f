//! Counts the time that previews have left.
//!
//! A date would be simpler, but the cluster's clock follows a wall clock that jumps ahead. The leader therefore counts
//! with its monotonic clock, and records the result now and then. Time without a leader does not count.

use std::collections::BTreeMap;
use std::time::Duration;

use super::step;
use crate::decision::{Decision, Effect};
use crate::model::{DeploymentId, StackAction, StackPhase, Timestamp, Version};
use crate::state::State;

/// A change of leader delays an expiry by this much at most. Each record is an entry in the log.
const RECORD_EVERY: Duration = Duration::from_secs(60);

/// When each preview is due, by the time for which this manager has led. The key includes its last renewal.
#[derive(Debug, Default)]
pub struct Countdown(BTreeMap<(DeploymentId, Version), Duration>);

impl Countdown {
    /// Records the time that has passed, and deletes the previews that have none left.
    pub fn decide(&mut self, state: &State, leader_for: Duration, now: Timestamp) -> Vec<Decision> {
        let (known, mut decisions) = (std::mem::take(&mut self.0), Vec::new());
        for stack in state.stacks() {
            let counts = stack.phase == StackPhase::Running;
            let Some(expiry) = stack.expiry.filter(|expiry| counts && !expiry.is_suspended) else {
                continue;
            };
            let key = (stack.id.clone(), expiry.renewed);
            let first = leader_for.saturating_add(expiry.remaining);
            let due = known.get(&key).copied().unwrap_or(first);
            self.0.insert(key, due);
            let (renewed, remaining) = (expiry.renewed, due.saturating_sub(leader_for));
            let command = step(stack, StackAction::CountDown { renewed, remaining });
            if remaining.is_zero() {
                let reason = format!("stack {} has expired", stack.name);
                if stack.running_backup(now).is_none() {
                    decisions.push(Decision::new(command, Effect::Expired, reason));
                }
            } else if expiry.remaining.saturating_sub(remaining) >= RECORD_EVERY {
                decisions.push(command.into());
            }
        }
        decisions
    }
}
