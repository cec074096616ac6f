//! Says what a silent command waits for, and until when.
//!
//! Code that may wait long holds a [`Wait`]. One thread reports the innermost one whenever the command has printed
//! nothing for a while, so blocking calls are covered too. Hold none during a prompt, or while a user's output streams.

use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// With [`BRIEF`] and [`TICK`], this keeps every silence below 15 s.
const SILENCE: Duration = Duration::from_secs(10);

/// A younger wait is only a step of an outer one, such as one request of many.
const BRIEF: Duration = Duration::from_secs(2);

const TICK: Duration = Duration::from_millis(500);

/// Global, because a command is one process with one stderr.
static WAITS: Mutex<Waits> = Mutex::new(Waits::NONE);

/// A wait, until it is dropped. Its text continues "Waiting for".
#[must_use]
pub(crate) struct Wait(u64);

impl Wait {
    /// A wait that its holder gives up after `limit`.
    pub(crate) fn at_most(limit: Duration, what: impl Into<String>) -> Self {
        Self::begin(what.into(), Some(limit))
    }

    /// A wait that lasts as long as the work.
    pub(crate) fn open(what: impl Into<String>) -> Self {
        Self::begin(what.into(), None)
    }

    fn begin(what: String, limit: Option<Duration>) -> Self {
        static REPORTER: Once = Once::new();
        // The command also works without the thread.
        REPORTER.call_once(|| drop(thread::Builder::new().spawn(report)));
        Self(waits().add(what, limit, Instant::now()))
    }

    /// Replaces the text.
    pub(crate) fn is_for(&self, what: String) {
        if let Some(entry) = waits().open.iter_mut().find(|it| it.id == self.0) {
            entry.what = what;
        }
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        waits().open.retain(|it| it.id != self.0);
    }
}

/// Whether a caller already says what the command waits for.
pub(crate) fn is_explained() -> bool {
    !waits().open.is_empty()
}

/// Ends the current silence.
pub(crate) fn note_output() {
    waits().silent_since = Some(Instant::now());
}

/// Whether it is time for a line, for a caller that explains its wait itself.
pub(crate) fn is_line_due() -> bool {
    waits()
        .silent_since
        .is_some_and(|since| since.elapsed() >= SILENCE)
}

/// Turns the reports off.
pub(crate) fn be_quiet() {
    waits().is_quiet = true;
}

pub(crate) fn is_quiet() -> bool {
    waits().is_quiet
}

struct Waits {
    /// Oldest first.
    open: Vec<Entry>,
    last_id: u64,
    silent_since: Option<Instant>,
    is_quiet: bool,
}

struct Entry {
    id: u64,
    what: String,
    began: Instant,
    limit: Option<Duration>,
}

impl Waits {
    const NONE: Self = Self {
        open: Vec::new(),
        last_id: 0,
        silent_since: None,
        is_quiet: false,
    };

    fn add(&mut self, what: String, limit: Option<Duration>, began: Instant) -> u64 {
        self.silent_since.get_or_insert(began);
        self.last_id += 1;
        let id = self.last_id;
        self.open.push(Entry {
            id,
            what,
            began,
            limit,
        });
        id
    }

    fn due(&self, now: Instant) -> Option<String> {
        if self.is_quiet || now - self.silent_since? < SILENCE {
            return None;
        }
        let entry = self.open.iter().rfind(|it| now - it.began >= BRIEF)?;
        let spent = now - entry.began;
        let until = match entry.limit.map(|limit| limit.checked_sub(spent)) {
            Some(Some(left)) => format!("at most {:.0} s more", left.as_secs_f64().ceil()),
            Some(None) => "last attempt".to_owned(),
            None => format!("{} s so far", spent.as_secs()),
        };
        Some(format!("Waiting for {} ({until})", entry.what))
    }
}

fn waits() -> MutexGuard<'static, Waits> {
    WAITS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn report() {
    loop {
        thread::sleep(TICK);
        let due = waits().due(Instant::now());
        if let Some(line) = due {
            eprintln!("{line}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silence_is_explained_by_the_innermost_wait_that_lasts() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut waits = Waits::NONE;
        waits.add("a backup".to_owned(), None, at(0));
        waits.add("a leader".to_owned(), Some(Duration::from_secs(30)), at(9));
        for (second, expected) in [
            (9, None),
            (10, Some("Waiting for a backup (10 s so far)")),
            (11, Some("Waiting for a leader (at most 28 s more)")),
            (40, Some("Waiting for a leader (last attempt)")),
        ] {
            assert_eq!(waits.due(at(second)).as_deref(), expected);
        }
        waits.silent_since = Some(at(11));
        assert_eq!(waits.due(at(20)), None);
        waits.is_quiet = true;
        assert_eq!(waits.due(at(30)), None);
    }
}
