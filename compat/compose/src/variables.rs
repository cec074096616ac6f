//! Variables in Compose files: `$NAME`, `${NAME:-default}` and the other forms, also nested.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use crate::encoding::{self, INVALID};
use crate::gaps::{EMPTY, END, Gaps, UNSET};
use crate::limits::{MAX_LEVELS, MAX_VALUE_BYTES};
use crate::message::{Log, Position};
use crate::yaml::{Node, Value};

/// Variables by their names.
pub(crate) type Values = BTreeMap<String, String>;

/// The caller's environment, and below it the variables of `.env`.
#[derive(Debug, Clone, Default)]
pub(crate) struct Variables {
    pub(crate) values: Values,
}

impl Variables {
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    /// What a copy costs, like [`Node::weight`].
    pub(crate) fn weight(&self) -> (usize, usize) {
        let bytes = self
            .values
            .iter()
            .map(|(name, value)| name.len() + value.len());
        (self.values.len(), bytes.sum())
    }

    /// Replaces the variables in all values of a document, but not in its keys. `current` is the caller's directory,
    /// relative to that of the file: see [`mount`].
    pub(crate) fn apply(&self, document: &mut Node, current: &str, log: &Log) {
        self.apply_below(document, &mut String::new(), current, log);
    }

    fn apply_below(&self, node: &mut Node, key: &mut String, current: &str, log: &Log) {
        let length = key.len();
        match &mut node.value {
            Value::Null => {}
            Value::Scalar { text, plain } => {
                if !text.contains(['$', INVALID]) {
                    return;
                }
                let is_service = key.starts_with("services.") || key.starts_with("jobs.");
                if is_service && key.contains(".volumes[") {
                    *text = mount(text, current);
                }
                let result = replaced(text, &[&self.values], &node.at, key, log);
                match result.and_then(|result| valid(result, &node.at, key, log)) {
                    Some(result) => (*text, *plain) = (result, false),
                    // The text would only lead to further errors.
                    None => node.value = Value::Null,
                }
            }
            Value::List(items) => {
                for (index, item) in items.iter_mut().enumerate() {
                    // Writing to a string cannot fail.
                    let _ = write!(key, "[{index}]");
                    self.apply_below(item, key, current, log);
                    key.truncate(length);
                }
            }
            Value::Map(entries) => {
                for entry in entries {
                    key.push_str(if length == 0 { "" } else { "." });
                    key.push_str(&entry.key);
                    if entry.key.contains(INVALID) {
                        log.error(&entry.at, &key[..length], encoding::refusal("a key"));
                    }
                    self.apply_below(&mut entry.value, key, current, log);
                    key.truncate(length);
                }
            }
        }
    }
}

/// Replaces the variables in a text, and reports errors and variables without a value. The first layer that has a
/// variable wins.
pub(crate) fn replaced(
    text: &str,
    layers: &[&Values],
    at: &Position,
    key: &str,
    log: &Log,
) -> Option<String> {
    if log.budget.is_spent() {
        return None;
    }
    let mut expansion = Expansion::new(layers);
    let result = expansion.substitute(text);
    let keys = expansion.unset.len() * key.len();
    log.spend(at, key, expansion.unset.len(), expansion.copied + keys)?;
    for name in &expansion.unset {
        log.unset(at, key, name);
    }
    if looks_literal(text, &expansion.unset) {
        log.literal_dollar(at, key, &expansion.unset);
    }
    let result = result.map_err(|error| log.error(at, key, error)).ok()?;
    let mut marking = Expansion {
        gaps: Some(&log.gaps),
        ..Expansion::new(layers)
    };
    let marked = marking.substitute(text);
    let marked = marked.map_err(|error| log.error(at, key, error)).ok()?;
    if marked != result {
        log.spend(at, key, 0, marking.copied)?;
        log.gaps.values.borrow_mut().insert(at.clone(), marked);
    }
    Some(result)
}

/// Whether variables without a value are probably parts of a password, of a hash such as `$2y$05$abc`, or of a script.
fn looks_literal(text: &str, unset: &BTreeSet<String>) -> bool {
    !text.contains("${") && unset.iter().any(|name| name.contains(char::is_lowercase))
}

/// Refuses a value with bytes that its file's encoding does not have.
fn valid(text: String, at: &Position, key: &str, log: &Log) -> Option<String> {
    if text.contains(INVALID) {
        log.error(
            at,
            key,
            encoding::refusal("the value, or a variable in it,"),
        );
        return None;
    }
    Some(text)
}

/// The replacement of the variables in one value.
struct Expansion<'a> {
    layers: &'a [&'a Values],
    /// Names that were used without a value and without a default.
    unset: BTreeSet<String>,
    /// The bytes that came from variables.
    copied: usize,
    level: usize,
    /// If set, the result is the marked form of the value.
    gaps: Option<&'a Gaps>,
}

impl<'a> Expansion<'a> {
    fn new(layers: &'a [&'a Values]) -> Self {
        Self {
            layers,
            unset: BTreeSet::new(),
            copied: 0,
            level: 0,
            gaps: None,
        }
    }

    fn get(&self, name: &str) -> Option<&'a str> {
        let value = self.layers.iter().find_map(|layer| layer.get(name));
        value.map(String::as_str)
    }

    fn substitute(&mut self, text: &str) -> Result<String, String> {
        if self.level > MAX_LEVELS {
            return Err(format!(
                "variables are nested more than {MAX_LEVELS} levels deep: use fewer of them"
            ));
        }
        self.level += 1;
        let mut result = String::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once('$') {
            result.push_str(before);
            if let Some(after) = after.strip_prefix('$') {
                result.push('$');
                rest = after;
            } else if let Some(inner) = after.strip_prefix('{') {
                let end = closing_brace(inner).ok_or_else(|| {
                    format!("${{ without }} in {text:?}: write $$ for a dollar sign")
                })?;
                result.push_str(&self.braced(&inner[..end])?);
                rest = &inner[end + 1..];
            } else {
                let (name, after) = after.split_at(name_length(after));
                // Compose keeps the dollar sign of `$(date)` and `$1`.
                result.push_str(&if name.is_empty() {
                    "$".to_owned()
                } else {
                    self.value_or_empty(name)?
                });
                rest = after;
            }
        }
        result.push_str(rest);
        self.level -= 1;
        Ok(result)
    }

    fn braced(&mut self, expression: &str) -> Result<String, String> {
        let (name, operation) = expression.split_at(name_length(expression));
        let invalid = || {
            format!(
                "invalid variable ${{{expression}}}: expected ${{NAME}}, ${{NAME:-DEFAULT}}, ${{NAME:?ERROR}} or \
                 ${{NAME:+REPLACEMENT}}; write $$ for a dollar sign"
            )
        };
        if name.is_empty() {
            return Err(invalid());
        }
        if operation.is_empty() {
            return self.value_or_empty(name);
        }
        let (empty_counts, operation) = match operation.strip_prefix(':') {
            Some(operation) => (false, operation),
            None => (true, operation),
        };
        let value = self
            .get(name)
            .filter(|value| empty_counts || !value.is_empty());
        match (operation.split_at_checked(1), value) {
            (Some(("-", _) | ("?", _)), Some(value)) => self.copy(name, value),
            (Some(("-", default)), None) => self.substitute(default),
            (Some(("+", replacement)), Some(_)) => self.substitute(replacement),
            (Some(("+", _)), None) => Ok(String::new()),
            (Some(("?", message)), None) => {
                let message = self.substitute(message)?;
                let colon = if message.is_empty() { "" } else { ": " };
                Err(format!(
                    "required variable {name} is missing a value{colon}{message} (set it in the environment or in .env)"
                ))
            }
            _ => Err(invalid()),
        }
    }

    fn value_or_empty(&mut self, name: &str) -> Result<String, String> {
        let Some(value) = self.get(name) else {
            self.unset.insert(name.to_owned());
            let marked = self.gaps.map(|_| format!("{UNSET}{name}{END}"));
            return Ok(marked.unwrap_or_default());
        };
        self.copy(name, value)
    }

    fn copy(&mut self, name: &str, value: &str) -> Result<String, String> {
        let marked = self.gaps.and_then(|gaps| {
            let key = (name.to_owned(), value.to_owned());
            let marked = gaps.variables.borrow().get(&key).cloned();
            marked.or_else(|| value.is_empty().then(|| format!("{EMPTY}{name}{END}")))
        });
        let value = marked.unwrap_or_else(|| value.to_owned());
        self.copied += value.len();
        if self.copied > MAX_VALUE_BYTES {
            return Err(format!(
                "variables make the value larger than {} MiB: put large texts into a config",
                MAX_VALUE_BYTES >> 20
            ));
        }
        Ok(value)
    }
}

/// Replaces `$PWD` at the start of a mount with a relative path, because it is on the user's machine. Once the variable
/// is replaced, its value looks like a path of the hosts.
fn mount(text: &str, current_directory: &str) -> String {
    let mut names = ["$PWD", "${PWD}"].into_iter();
    let rest = names.find_map(|name| {
        let rest = text.strip_prefix(name)?;
        (rest.is_empty() || rest.starts_with(['/', ':'])).then_some(rest)
    });
    rest.map_or_else(
        || text.to_owned(),
        |rest| format!("./{current_directory}{rest}"),
    )
}

fn name_length(text: &str) -> usize {
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return 0;
    }
    text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .unwrap_or(text.len())
}

/// The position of the brace that closes an expression. Defaults may contain further pairs of braces. If one
/// stays open, as in `${A:-{}`, the last brace closes the expression.
fn closing_brace(text: &str) -> Option<usize> {
    let mut open = 0;
    for (position, c) in text.char_indices() {
        match c {
            '}' if open == 0 => return Some(position),
            '}' => open -= 1,
            '{' => open += 1,
            _ => {}
        }
    }
    text.rfind('}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_of_the_current_directory_are_relative() {
        for (text, expected) in [
            ("$PWD/conf:/conf", "./web/conf:/conf"),
            ("${PWD}:/app:ro", "./web:/app:ro"),
            ("${PWD}", "./web"),
            ("$PWDS/conf:/conf", "$PWDS/conf:/conf"),
            ("/srv/$PWD:/conf", "/srv/$PWD:/conf"),
        ] {
            assert_eq!(mount(text, "web"), expected);
        }
    }

    #[test]
    fn all_forms_of_variables() {
        let environment = [("SET", "s"), ("EMPTY", ""), ("OTHER", "o")];
        let environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let values = Values::from(environment);
        let layers = [&values];
        let check = |text: &str, expected: Result<&str, &str>| match (
            Expansion::new(&layers).substitute(text),
            expected,
        ) {
            (Ok(found), Ok(expected)) => assert_eq!(found, expected, "{text}"),
            (Err(found), Err(part)) => assert!(found.contains(part), "{text}: {found}"),
            (found, expected) => panic!("{text}: {found:?} instead of {expected:?}"),
        };
        for (text, expected) in [
            ("a", "a"),
            ("$SET-x ${SET}y", "s-x sy"),
            ("$$SET $${SET} $$$SET", "$SET ${SET} $s"),
            ("$(date) $1 $", "$(date) $1 $"),
            ("<$UNSET>", "<>"),
            ("${UNSET-d}${EMPTY-d}${SET-d}", "ds"),
            ("${UNSET:-d}${EMPTY:-d}${SET:-d}", "dds"),
            ("${UNSET+r}${EMPTY+r}${SET+r}", "rr"),
            ("${UNSET:+r}${EMPTY:+r}${SET:+r}", "r"),
            ("${SET?}${EMPTY?}${SET:?m}", "ss"),
            ("${UNSET:-${EMPTY:-${OTHER}}}", "o"),
            ("${UNSET:-{\"a\": {}}}", "{\"a\": {}}"),
            ("${UNSET:-a$$b}", "a$b"),
        ] {
            check(text, Ok(expected));
        }
        check(
            "${UNSET:?say ${SET}}",
            Err("UNSET is missing a value: say s"),
        );
        check("${EMPTY:?}", Err("EMPTY is missing a value ("));
        check("${SET", Err("${ without }"));
        for text in ["${}", "${1}", "${SET x}", "${SET:}", "${SET:=x}"] {
            check(text, Err("invalid variable"));
        }
    }
}
