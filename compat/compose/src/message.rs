//! Errors and warnings, each with its place in a file.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use crate::gaps::Gaps;
use crate::limits::Budget;

/// More errors than these help no reader, and a generated file may have one in each line.
const MAX_ERRORS: usize = 100;

/// A longer message quotes a long value, whose middle is left out.
const MAX_TEXT_BYTES: usize = 1000;

/// A message lists this many keys or paths.
pub(crate) const MAX_LISTED: usize = 3;

/// The user has to set each variable, so their list is longer.
const MAX_LISTED_VARIABLES: usize = 100;

/// A place in a file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The file, as the caller named it.
    pub file: Arc<str>,
    /// The line, from 1; zero for the whole file.
    pub line: usize,
    /// The column, from 1; zero for the whole file. It tells the values of one line apart.
    pub column: usize,
}

impl Position {
    /// The place of an error about a file as a whole.
    pub(crate) fn whole_file(file: Arc<str>) -> Self {
        Self {
            file,
            line: 0,
            column: 0,
        }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => f.write_str(&self.file),
            line => write!(f, "{}:{line}", self.file),
        }
    }
}

/// An error or a warning. Its text says what is wrong and what to do.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Message {
    /// The place in the file.
    pub at: Position,
    /// The key, such as `services.web.ports[0]`; empty for the whole file.
    pub key: String,
    /// The text.
    pub text: String,
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let colon = if self.key.is_empty() { "" } else { ": " };
        write!(f, "{}: {}{colon}{}", self.at, self.key, self.text)
    }
}

/// All errors of the given files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Errors(pub Vec<Message>);

impl fmt::Display for Errors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, error) in self.0.iter().enumerate() {
            let newline = if index == 0 { "" } else { "\n" };
            write!(f, "{newline}{error}")?;
        }
        Ok(())
    }
}

impl std::error::Error for Errors {}

/// Collects messages while files are read, so that the user sees all of them at once.
#[derive(Debug, Default)]
pub(crate) struct Log {
    pub(crate) budget: Budget,
    errors: RefCell<List>,
    warnings: RefCell<List>,
    notes: RefCell<List>,
    /// The variables without a value. The text of each message is a name.
    unset: RefCell<Vec<Message>>,
    /// The values whose dollar signs are probably meant literally. Each has its own warning.
    literal: RefCell<BTreeSet<Position>>,
    pub(crate) gaps: Gaps,
    /// The Compose files and files of variables that were read, in that order.
    pub(crate) files: RefCell<Vec<Arc<str>>>,
    /// The first suspicious one of each file. It is reported only with other errors, because it is valid within a text.
    pub(crate) no_break_spaces: RefCell<BTreeSet<Position>>,
    /// The values to which a YAML alias refers.
    pub(crate) aliased: RefCell<BTreeSet<Position>>,
}

#[derive(Debug, Default)]
struct List {
    messages: Vec<Message>,
    known: BTreeSet<(Position, String)>,
    /// Keys without effect, by the reason. They share one message.
    ignored: BTreeMap<&'static str, Ignored>,
}

#[derive(Debug, Default)]
struct Ignored {
    keys: Vec<(Position, String)>,
    known: BTreeSet<String>,
}

impl Log {
    pub(crate) fn error(&self, at: &Position, key: &str, text: impl Into<String>) {
        if !self.is_full() {
            self.errors.borrow_mut().add(at, key, text.into());
        }
    }

    pub(crate) fn warn(&self, at: &Position, key: &str, text: impl Into<String>) {
        self.warnings.borrow_mut().add(at, key, text.into());
    }

    pub(crate) fn note(&self, at: &Position, key: &str, text: impl Into<String>) {
        self.notes.borrow_mut().add(at, key, text.into());
    }

    /// Warns about a text such as a password hash, a part of which was read as a variable.
    pub(crate) fn literal_dollar(&self, at: &Position, key: &str, names: &BTreeSet<String>) {
        self.literal.borrow_mut().insert(at.clone());
        let names = listed(names.iter().map(|name| format!("${name}")), MAX_LISTED);
        let text = format!(
            "the value is used without {names}, because no such variable is set: write $$ for each literal dollar \
             sign, or set the variable"
        );
        self.warn(at, key, text);
    }

    /// Variables without a value share one warning. An error about the same value names the variable too.
    pub(crate) fn unset(&self, at: &Position, key: &str, name: &str) {
        self.unset.borrow_mut().push(Message {
            at: at.clone(),
            key: key.to_owned(),
            text: name.to_owned(),
        });
    }

    /// For a value whose error already names the variable.
    pub(crate) fn forget_unset(&self, at: &Position) {
        self.unset.borrow_mut().retain(|one| one.at != *at);
    }

    /// Pays for values and their text. `None` if the budget is spent; only the first such call reports it.
    pub(crate) fn spend(
        &self,
        at: &Position,
        key: &str,
        values: usize,
        bytes: usize,
    ) -> Option<()> {
        if self.budget.is_spent() {
            return None;
        }
        let spent = self.budget.spend(values, bytes);
        spent.map_err(|error| self.error(at, key, error)).ok()
    }

    /// Whether further errors are dropped.
    pub(crate) fn is_full(&self) -> bool {
        self.errors.borrow().messages.len() >= MAX_ERRORS
    }

    /// What was noted so far.
    pub(crate) fn take_notes(&self) -> Vec<Message> {
        self.notes.take().finish()
    }

    pub(crate) fn ignore(&self, at: &Position, key: &str, reason: &'static str) {
        self.notes.borrow_mut().ignore(at, key, reason);
    }

    pub(crate) fn warn_ignored(&self, at: &Position, key: &str, advice: &'static str) {
        self.warnings.borrow_mut().ignore(at, key, advice);
    }

    /// Whether there may be an error about a key or a part of it.
    pub(crate) fn has_error_in(&self, key: &str) -> bool {
        let errors = self.errors.borrow();
        let mut keys = errors.messages.iter().map(|error| &error.key);
        self.is_full() || self.budget.is_spent() || keys.any(|other| is_within(other, key))
    }

    /// The warnings, or all errors.
    pub(crate) fn finish(self) -> Result<Vec<Message>, Errors> {
        let is_full = self.is_full();
        let mut errors = self.errors.into_inner().messages;
        errors.sort();
        let mut unset = self.unset.into_inner();
        for error in &mut errors {
            name_unset(error, &unset);
        }
        for at in self.no_break_spaces.into_inner() {
            if let Some(first) = errors.iter().position(|error| error.at.file == at.file) {
                let text = format!(
                    "column {} has a no-break space (U+00A0), which YAML does not read as a space: replace all of them \
                     with ordinary spaces",
                    at.column
                );
                let key = String::new();
                errors.insert(first, Message { at, key, text });
            }
        }
        if let Some(last) = errors.last().filter(|_| is_full) {
            errors.push(Message {
                at: Position::whole_file(Arc::clone(&last.at.file)),
                key: String::new(),
                text: format!("only the first {MAX_ERRORS} errors are shown"),
            });
        }
        if !errors.is_empty() {
            return Err(Errors(errors));
        }
        let mut warnings = self.warnings.into_inner().finish();
        let literal = self.literal.into_inner();
        unset.retain(|one| !literal.contains(&one.at));
        warnings.extend(about_unset(&unset));
        warnings.sort();
        Ok(warnings)
    }
}

impl List {
    fn ignore(&mut self, at: &Position, key: &str, reason: &'static str) {
        let ignored = self.ignored.entry(reason).or_default();
        if ignored.known.insert(key.to_owned()) {
            ignored.keys.push((at.clone(), key.to_owned()));
        }
    }

    fn finish(mut self) -> Vec<Message> {
        for (reason, Ignored { keys, .. }) in self.ignored {
            self.messages.extend(keys.first().map(|(at, _)| Message {
                at: at.clone(),
                key: listed(keys.iter().map(|(_, key)| key), MAX_LISTED),
                text: reason.to_owned(),
            }));
        }
        self.messages
    }

    /// An anchor is read once for each alias, but a mistake in it is one mistake.
    fn add(&mut self, at: &Position, key: &str, mut text: String) {
        if text.len() > MAX_TEXT_BYTES {
            let start = text.floor_char_boundary(MAX_TEXT_BYTES / 4);
            let end = text.floor_char_boundary(text.len() - MAX_TEXT_BYTES / 4);
            text = format!("{}…{}", &text[..start], &text[end..]);
        }
        if self.known.insert((at.clone(), text.clone())) {
            self.messages.push(Message {
                at: at.clone(),
                key: key.to_owned(),
                text,
            });
        }
    }
}

/// `a, b, c and 45 more`.
pub(crate) fn listed(all: impl ExactSizeIterator<Item = impl ToString>, most: usize) -> String {
    let more = all.len().saturating_sub(most);
    let first = Vec::from_iter(all.take(most).map(|one| one.to_string())).join(", ");
    match more {
        0 => first,
        _ => format!("{first} and {more} more"),
    }
}

/// The warning about all variables without a value, at the first of them.
fn about_unset(unset: &[Message]) -> Option<Message> {
    let Message {
        at,
        key,
        text: name,
    } = unset.first()?.clone();
    let names: BTreeSet<&str> = unset.iter().map(|one| one.text.as_str()).collect();
    let (key, start, name) = if names.len() == 1 {
        (
            key,
            format!("variable {name} is not set, so it is empty: set it"),
            name.as_str(),
        )
    } else {
        let names = listed(names.iter(), MAX_LISTED_VARIABLES);
        (
            String::new(),
            format!("variables {names} are not set, so they are empty: set them"),
            "NAME",
        )
    };
    let text = format!(
        "{start} in the environment or in .env, or write ${{{name}:-DEFAULT}}, or $$ for a dollar sign"
    );
    Some(Message { at, key, text })
}

fn is_within(key: &str, outer: &str) -> bool {
    let rest = key.strip_prefix(outer);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

/// Adds the likely cause to an error: warnings are not shown with errors.
fn name_unset(error: &mut Message, unset: &[Message]) {
    // Merges and `extends` change keys, but a value stays behind its key on the same line.
    let last = |key: &str| key.rsplit('.').next().map(str::to_owned);
    let is_cause = |one: &&Message| {
        let is_same_line = one.at.line == error.at.line && one.at.column >= error.at.column;
        let is_part = error.key.matches('.').count() > 1 && is_within(&one.key, &error.key);
        one.at.file == error.at.file
            && (one.at == error.at
                || is_part
                || (is_same_line && last(&one.key) == last(&error.key)))
    };
    let causes = unset.iter().filter(is_cause);
    let names: BTreeSet<&str> = causes.map(|one| one.text.as_str()).collect();
    let names: Vec<&str> = names.into_iter().collect();
    match names[..] {
        [] => {}
        [name] => {
            error.text +=
                &format!(" (variable {name} is not set: set it in the environment or in .env)")
        }
        _ => {
            error.text += &format!(
                " (variables {} are not set: set them in the environment or in .env)",
                names.join(", ")
            )
        }
    }
}
