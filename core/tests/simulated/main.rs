//! The whole of core against fake agents on a virtual clock: scenarios with golden output, and
//! random commands and faults against the invariants. `mixed` has all features at once.

// The attribute repeats what is true of this whole target, so that the lints know it, too.
#[cfg(test)]
mod agent;
#[cfg(test)]
mod cases;
#[cfg(test)]
mod deployments;
#[cfg(test)]
mod disturbed;
#[cfg(test)]
mod frozen_rules;
#[cfg(test)]
mod hosts;
#[cfg(test)]
mod mixed;
#[cfg(test)]
mod options;
#[cfg(test)]
mod placement;
#[cfg(test)]
mod properties;
#[cfg(test)]
mod retries;
#[cfg(test)]
mod scenarios;
#[cfg(test)]
mod shown;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod viewer_words;
