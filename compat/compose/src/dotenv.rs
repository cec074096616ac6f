//! Files with environment variables: `.env` and `env_file`, in the format of Compose.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::limits::MAX_ENTRIES;
use crate::message::{Log, Position};
use crate::variables::{Values, replaced};

/// What may stand between the parts of a line.
const BLANKS: [char; 7] = [' ', '\t', '\u{b}', '\u{c}', '\r', '\u{85}', '\u{a0}'];

/// Adds the variables of a file to `found`. Within values, the variables of `outer` win over those of `found`. A name
/// without a value takes the one of `outer`, or else goes to `missing`.
pub(crate) fn parse(
    file: &Arc<str>,
    content: &str,
    outer: &[&Values],
    found: &mut Values,
    missing: &mut BTreeSet<String>,
    log: &Log,
) {
    let mut at = Position::whole_file(Arc::clone(file));
    if log.spend(&at, "", 0, content.len()).is_none() {
        return;
    }
    // Splitting such a file would change the variables of a deployed service.
    if content.trim().contains('\r') && !content.trim().contains('\n') {
        let text = "the lines end with CR only, so the file is read as one line (as in Compose): save it with LF or \
            CRLF line ends";
        log.warn(&at, "", text);
    }
    let content = content.replace("\r\n", "\n");
    let (mut rest, mut counted) = (content.as_str(), 0);
    (at.line, at.column) = (1, 1);
    for count in 0.. {
        rest = statement(rest);
        if rest.is_empty() {
            return;
        }
        let start = content.len() - rest.len();
        at.line += content[counted..start].matches('\n').count();
        counted = start;
        if count == MAX_ENTRIES {
            let text = format!("the file has more than {MAX_ENTRIES} variables: use fewer of them");
            return log.error(&at, "", text);
        }
        let after = log
            .spend(&at, "", 1, 0)
            .and_then(|()| variable(rest, &at, outer, found, missing, log));
        rest = after.unwrap_or_default();
    }
}

/// Skips empty lines and comments.
fn statement(mut text: &str) -> &str {
    loop {
        text = text.trim_start();
        if !text.starts_with('#') {
            return text;
        }
        text = &text[line_end(text)..];
    }
}

/// Reads one variable, and returns the text after it. `None` if that cannot be read.
fn variable<'a>(
    text: &'a str,
    at: &Position,
    outer: &[&Values],
    found: &mut Values,
    missing: &mut BTreeSet<String>,
    log: &Log,
) -> Option<&'a str> {
    let (name, rest) = text.split_at(text.find(['=', ':', '\n']).unwrap_or(text.len()));
    let exported = name
        .strip_prefix("export")
        .filter(|name| name.starts_with(BLANKS));
    let name = exported.unwrap_or(name).trim();
    if name.is_empty() || !name.chars().all(is_in_name) {
        let error = format!("invalid variable name {name:?}: expected NAME=VALUE");
        log.error(at, "", error);
        return Some(&rest[line_end(rest)..]);
    }
    let Some(written) = rest.strip_prefix(['=', ':']) else {
        if let Some(value) = outer.iter().find_map(|layer| layer.get(name)) {
            log.spend(at, name, 0, value.len())?;
            found.insert(name.to_owned(), value.clone());
        } else {
            missing.insert(name.to_owned());
        }
        return Some(rest);
    };
    let trimmed = written.trim_start_matches(BLANKS);
    if trimmed.starts_with('#') && trimmed.len() < written.len() {
        let text = "the value starts with #, which does not start a comment here (as in Compose): for an empty value, \
            write \"\" before the comment";
        log.warn(at, name, text);
    }
    let Some((value, rest)) = value(trimmed) else {
        log.error(at, name, "the quote is not closed");
        return None;
    };
    let value = match value {
        Raw::Literal(text) => text,
        Raw::Expanded(text) => {
            let layers: Vec<&Values> = outer.iter().copied().chain([&*found]).collect();
            let value = replaced(&text, &layers, at, name, log).unwrap_or_default();
            let marked = log.gaps.values.borrow_mut().remove(at);
            let is_hidden = outer.iter().any(|layer| layer.contains_key(name));
            if let Some(marked) = marked.filter(|_| !is_hidden) {
                let key = (name.to_owned(), value.clone());
                log.gaps.variables.borrow_mut().insert(key, marked);
            }
            value
        }
    };
    found.insert(name.to_owned(), value);
    Some(rest)
}

fn is_in_name(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '-' | '.' | '[' | ']')
}

fn line_end(text: &str) -> usize {
    text.find('\n').unwrap_or(text.len())
}

/// A value before variables are replaced.
enum Raw {
    /// In single quotes: used as written.
    Literal(String),
    Expanded(String),
}

/// Splits a value from the text after it. `None` if a quote is not closed.
fn value(text: &str) -> Option<(Raw, &str)> {
    if let Some(text) = text.strip_prefix('\'') {
        let (value, after) = quoted(text, '\'')?;
        return Some((Raw::Literal(value), after));
    }
    if let Some(text) = text.strip_prefix('"') {
        let (value, after) = quoted(text, '"')?;
        return Some((Raw::Expanded(unescaped(&value)), after));
    }
    let (line, after) = text.split_at(line_end(text));
    let value = line.split_once(" #").map_or(line, |(value, _)| value);
    Some((Raw::Expanded(value.trim_end().to_owned()), after))
}

/// The text up to the closing quote, and the text after it. Only a backslash before the quote is removed.
fn quoted(text: &str, quote: char) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut chars = text.char_indices();
    while let Some((position, c)) = chars.next() {
        match c {
            '\\' => match chars.next()?.1 {
                next if next == quote => value.push(next),
                next => value.extend(['\\', next]),
            },
            c if c == quote => return Some((value, &text[position + 1..])),
            c => value.push(c),
        }
    }
    None
}

/// Replaces the escape sequences of a text in double quotes.
fn unescaped(mut text: &str) -> String {
    let mut value = String::new();
    while let Some((before, after)) = text.split_once('\\') {
        value.push_str(before);
        let (meaning, length) = match after.bytes().next() {
            Some(b'a') => ('\u{7}', 1),
            Some(b'b') => ('\u{8}', 1),
            Some(b'f') => ('\u{c}', 1),
            Some(b'n') => ('\n', 1),
            Some(b'r') => ('\r', 1),
            Some(b't') => ('\t', 1),
            Some(b'v') => ('\u{b}', 1),
            Some(b'\\') => ('\\', 1),
            // The dollar sign stays, and `$$` keeps it from starting a variable.
            Some(b'$') => ('$', 0),
            // Compose drops the zero even if no three octal digits follow.
            Some(b'0') => octal(&after[1..]).map_or(('\\', 1), |c| (c, 4)),
            _ => ('\\', 0),
        };
        value.push(meaning);
        text = &after[length..];
    }
    value + text
}

fn octal(text: &str) -> Option<char> {
    let digits = text.get(..3).filter(|digits| !digits.starts_with('+'))?;
    u8::from_str_radix(digits, 8).ok().map(char::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `tests/answers` compares many more values with those of Compose.
    #[test]
    fn variables_and_messages_of_a_file() {
        let outer = Values::from([("HOME".to_owned(), "/root".to_owned())]);
        let check = |content: &str, expected: &[(&str, &str)], messages: &[&str]| {
            let (log, mut found) = (Log::default(), Values::new());
            parse(
                &".env".into(),
                content,
                &[&outer],
                &mut found,
                &mut BTreeSet::new(),
                &log,
            );
            let found: Vec<(&str, &str)> = found
                .iter()
                .map(|(name, value)| (&**name, &**value))
                .collect();
            assert_eq!(found, expected, "{content:?}");
            let found = log.finish().unwrap_or_else(|errors| errors.0);
            let found: Vec<String> = found.iter().map(ToString::to_string).collect();
            assert_eq!(found, messages, "{content:?}");
        };
        check("", &[], &[]);
        let only_cr = ".env: the lines end with CR only, so the file is read as one line (as in Compose): save it with \
            LF or CRLF line ends";
        check("# c\rA=1\r", &[], &[only_cr]);
        check("A=1\rB=2\r\n", &[("A", "1\rB=2")], &[only_cr]);
        check("A=1\r\n", &[("A", "1")], &[]);
        check(
            "# c\n\nA=1\r\n  B = 2 3 # c\nexport C=#x\nD: d#d",
            &[("A", "1"), ("B", "2 3"), ("C", "#x"), ("D", "d#d")],
            &[],
        );
        check("NOWHERE\nA=\nHOME", &[("A", ""), ("HOME", "/root")], &[]);
        check(
            "A=\"x\\n$HOME \\$HOME \\\"\r\ny\"\nB= # c",
            &[("A", "x\n/root $HOME \"\ny"), ("B", "# c")],
            &[
                ".env:3: B: the value starts with #, which does not start a comment here (as in Compose): for an empty \
                 value, write \"\" before the comment",
            ],
        );
        check(
            "A=1\n=2\nB C=3\nD=\"x",
            &[("A", "1")],
            &[
                ".env:2: invalid variable name \"\": expected NAME=VALUE",
                ".env:3: invalid variable name \"B C\": expected NAME=VALUE",
                ".env:4: D: the quote is not closed",
            ],
        );
    }
}
