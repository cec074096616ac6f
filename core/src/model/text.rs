//! Texts from outside, such as labels, host names, and errors of an engine or a check: their length, and their form
//! on a terminal.
//!
//! The state keeps such a text as it is, because JSON must give the true value. It is escaped where it is printed.

use std::borrow::Cow;

/// Marks the place where a text was cut off.
const MORE: &str = "…";

/// Cuts a text to a maximum number of bytes. If it was longer, it ends with an ellipsis.
#[must_use]
pub fn cut(mut text: String, most_bytes: usize) -> String {
    if text.len() > most_bytes {
        let end = text.floor_char_boundary(most_bytes.saturating_sub(MORE.len()));
        text.truncate(end);
        text.push_str(MORE);
    }
    text
}

/// A text as one line that cannot control a terminal or reorder the text around it.
///
/// Such characters are written as in JSON: `\n`, `\u001b`. Backslashes stay, so a second call changes nothing.
#[must_use]
pub fn printable(text: &str) -> Cow<'_, str> {
    escaped(text, is_command)
}

/// As [`printable`], but newlines and tabs stay. A JSON document keeps its value.
#[must_use]
pub fn printable_lines(text: &str) -> Cow<'_, str> {
    escaped(text, |char| {
        is_command(char) && !matches!(char, '\n' | '\t')
    })
}

/// The control characters (C0, DEL, C1), Unicode's separators of lines, and its bidirectional controls.
fn is_command(char: char) -> bool {
    char.is_control()
        || matches!(char, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn escaped(text: &str, needs_escape: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len());
    for char in text.chars() {
        match char {
            _ if !needs_escape(char) => shown.push(char),
            '\n' | '\r' | '\t' => shown.extend(char.escape_default()),
            _ => shown.push_str(&format!("\\u{:04x}", u32::from(char))),
        }
    }
    Cow::Owned(shown)
}

/// Whether a text can be used unchanged as the path of a request.
pub(super) fn is_path(path: &str) -> bool {
    path.starts_with('/') && path.len() <= MAX_PATH && path.bytes().all(|b| b.is_ascii_graphic())
}

/// The maximum length of a check's path in bytes.
pub(super) const MAX_PATH: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_of_terminals_become_text() {
        for (text, expected) in [
            (
                "größe 日本 עב 👩\u{200d}💻 a\\b",
                "größe 日本 עב 👩\u{200d}💻 a\\b",
            ),
            ("a\nb\r\tc", r"a\nb\r\tc"),
            ("\u{1b}]0;title\u{7}", r"\u001b]0;title\u0007"),
            ("\0\u{8}\u{7f}", r"\u0000\u0008\u007f"),
            ("\u{9b}2J\u{85}", r"\u009b2J\u0085"),
            ("\u{202e}\u{2066}\u{200f}", r"\u202e\u2066\u200f"),
            ("\u{2028}\u{2029}", r"\u2028\u2029"),
        ] {
            assert_eq!(printable(text), expected);
            assert_eq!(printable(expected), expected);
        }
        assert_eq!(printable_lines("a\tb\r\n\u{1b}c"), "a\tb\\r\n\\u001bc");
    }

    #[test]
    fn json_keeps_its_value() {
        let all: String = ('\0'..'\u{3000}').flat_map(|char| ['\\', char]).collect();
        let json = serde_json::to_string_pretty(&[&all]).unwrap();
        let shown = printable_lines(&json);
        assert!(!shown.replace('\n', "").contains(is_command));
        assert_eq!(serde_json::from_str::<[String; 1]>(&shown).unwrap(), [all]);
    }

    #[test]
    fn long_texts_end_between_two_characters() {
        for (text, most, expected) in [
            ("", 4, ""),
            ("abcd", 4, "abcd"),
            ("abcde", 4, "a…"),
            ("öböb", 6, "öböb"),
            ("öböbö", 6, "öb…"),
            ("ööö", 4, "…"),
        ] {
            assert_eq!(cut(text.to_owned(), most), expected, "{text}");
        }
    }
}
