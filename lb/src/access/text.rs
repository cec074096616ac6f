//! Values as the access log writes them.

use std::time::SystemTime;

use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// Writes a label as one word, with quotes where necessary.
pub(super) fn word(text: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:[]/".contains(&byte);
    if !text.is_empty() && text != "-" && text.bytes().all(plain) {
        text.to_owned()
    } else {
        format!("{text:?}")
    }
}

/// In UTC, to the millisecond.
pub(super) fn timestamp(at: SystemTime) -> String {
    let at = OffsetDateTime::from(at);
    let whole = at.replace_millisecond(at.millisecond()).unwrap_or(at);
    whole.format(&Rfc3339).unwrap_or_default()
}
