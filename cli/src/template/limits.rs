//! What a template may use. A short template can otherwise fill the memory, or run for years.

use super::{Error, Result};

/// Far more than anyone types. Parsing it takes milliseconds.
pub(super) const MAX_SOURCE_BYTES: usize = 64 << 10;

/// Several times the largest config.
const MAX_TEXT_BYTES: usize = 4 << 20;

/// They take a fraction of a second.
const STEPS: usize = 1_000_000;

/// The rows of a list share their steps, so that a long list does not multiply the time.
const STEPS_PER_ROW: usize = 1000;

/// Reading and writing text costs steps, which limits the sum of all texts.
pub(super) const BYTES_PER_STEP: usize = 16;

/// It fits the stack of any thread.
pub(super) const MAX_DEPTH: usize = 200;

/// The library's parser recurses for each `else if`, and does not count that as nesting.
pub(super) const MAX_ELSE_BRANCHES: usize = MAX_DEPTH;

/// No terminal is wider.
pub(super) const MAX_WIDTH: usize = 10_000;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Limit {
    #[error("the template is larger than {} KiB", MAX_SOURCE_BYTES >> 10)]
    Source,
    #[error("the template makes a text of more than {} MiB", MAX_TEXT_BYTES >> 20)]
    Text,
    #[error("the template takes more than {0} steps")]
    Steps(usize),
    #[error("the template nests more than {} blocks", MAX_DEPTH)]
    Depth,
    #[error("the template has more than {} else branches", MAX_ELSE_BRANCHES)]
    ElseBranches,
    #[error("a width or precision of printf is above {}", MAX_WIDTH)]
    Width,
}

/// The steps for one object or one list.
pub(super) struct StepBudget {
    allowed: usize,
    spent: usize,
}

impl StepBudget {
    pub(super) fn for_rows(rows: usize) -> Self {
        Self {
            allowed: STEPS + rows * STEPS_PER_ROW,
            spent: 0,
        }
    }

    pub(super) fn spend(&mut self, steps: usize) -> Result<()> {
        self.spent = self.spent.saturating_add(steps);
        if self.spent > self.allowed {
            return Err(Error::Limit(Limit::Steps(self.allowed)));
        }
        Ok(())
    }

    pub(super) fn append(&mut self, text: &mut String, more: &str) -> Result<()> {
        check_text_size(text.len() + more.len())?;
        self.spend(more.len().div_ceil(BYTES_PER_STEP))?;
        text.push_str(more);
        Ok(())
    }
}

pub(super) fn check_text_size(bytes: usize) -> Result<()> {
    if bytes > MAX_TEXT_BYTES {
        return Err(Error::Limit(Limit::Text));
    }
    Ok(())
}
