//! Describes an error in the configuration file in one sentence: the key, its value, and the
//! allowed values. The parser's own messages use Rust's types (`expected u16`).

use std::ops::Range;

use toml::{
    Spanned,
    de::{DeTable, DeValue, Error},
};

/// Allowed values for each key.
const ALLOWED: [(&str, &str); 48] = [
    (
        "accept_proxy",
        "networks, as in [\"10.0.0.0/8\", \"fd00::1\"]",
    ),
    (
        "access_log",
        "a table, as in { path = \"/var/log/lb.log\", format = \"line\" }",
    ),
    (
        "address",
        "an IP address and a port, as in \"10.0.0.1:8080\" or \"[fd00::1]:8080\"",
    ),
    ("certificate", PATH),
    ("connect_ms", MILLISECONDS),
    ("cookie", YES_OR_NO),
    ("control", PATH),
    ("draining", YES_OR_NO),
    ("drain_timeout_ms", MILLISECONDS),
    (
        "endpoints",
        "tables that begin with [[listeners.endpoints]]",
    ),
    ("format", "\"line\" or \"json\""),
    ("half_closed_ms", MILLISECONDS),
    ("half_closed_timeout_ms", MILLISECONDS_FROM_1),
    (
        "hosts",
        "host names, as in [\"example.com\", \"*.example.com\"]",
    ),
    ("http1_only", YES_OR_NO),
    ("id", TEXT),
    ("idle_ms", MILLISECONDS),
    ("idle_timeout_ms", MILLISECONDS_FROM_1),
    ("ingress", "IP addresses, as in [\"0.0.0.0\", \"::\"]"),
    ("listen_address", "an IP address, as in \"127.0.0.1\""),
    ("listeners", "tables that begin with [[listeners]]"),
    ("local", YES_OR_NO),
    ("max_buffered", "a whole number of bytes, 1 or more"),
    ("max_connections", ONE_OR_MORE),
    ("max_connections_per_source", UP_TO_32_BITS),
    ("max_rate_per_source", UP_TO_32_BITS),
    (
        "metrics",
        "an IP address and a port from 1, as in \"127.0.0.1:9900\"",
    ),
    (
        "names",
        "host names, as in [\"example.com\", \"*.example.com\"]",
    ),
    ("no_keepalive", YES_OR_NO),
    ("passthrough", YES_OR_NO),
    ("path", PATH),
    (
        "policy",
        "\"round_robin\", \"least_conn\" or \"source_hash\"",
    ),
    ("port", "a whole number from 1 to 65535"),
    ("prefer_local", YES_OR_NO),
    ("outlier_detection", YES_OR_NO),
    ("proxy_header_ms", MILLISECONDS),
    ("proxy_protocol", "\"v1\" or \"v2\""),
    ("raw", YES_OR_NO),
    ("response_timeout_ms", MILLISECONDS_FROM_1),
    (
        "route",
        "a table, as in { hosts = [\"example.com\"], path = \"/api\" }",
    ),
    ("service", TEXT),
    ("strip_path", YES_OR_NO),
    ("threads", ONE_OR_MORE),
    ("timeouts", "a table that begins with [timeouts]"),
    (
        "tls",
        "a table, as in { names = [\"example.com\"], certificate = \"/etc/site.pem\" }",
    ),
    ("trust_headers", "names, as in [\"X-Forwarded-User\"]"),
    (
        "trust_proxy",
        "networks, as in [\"10.0.0.0/8\", \"fd00::1\"]",
    ),
    ("weight", UP_TO_32_BITS),
];

const MILLISECONDS: &str = "a whole number of milliseconds, 0 or more";
const MILLISECONDS_FROM_1: &str = "a whole number of milliseconds, 1 or more";
const ONE_OR_MORE: &str = "a whole number, 1 or more";
const PATH: &str = "a path, in quotes";
const TEXT: &str = "a text, in quotes";
const UP_TO_32_BITS: &str = "a whole number from 1 to 4294967295";
const YES_OR_NO: &str = "true or false, without quotes";

/// Maximum number of characters to show of a value.
const SHOWN: usize = 60;

/// Offset and description of an error from the parser.
pub(super) fn of(text: &str, error: &Error) -> (usize, String) {
    let Some(span) = error.span() else {
        return (0, error.message().to_owned());
    };
    (span.start, reason(text, &span, error.message()))
}

fn reason(text: &str, span: &Range<usize>, message: &str) -> String {
    let Ok(file) = DeTable::parse(text) else {
        let line = line_at(text, span.start);
        return of_character(line).unwrap_or_else(|| of_syntax(line.trim(), message));
    };
    if let Some(key) = quoted_after("missing field", message) {
        return match allowed(key) {
            Some(allowed) => format!("{key} is missing: {allowed}"),
            None => format!("{key} is missing"),
        };
    }
    if matches!(text.get(span.clone()), Some("client_ca" | "client-ca")) {
        return "the balancer does not check client certificates: replace client_ca and certificate with passthrough = true, \
                and let the endpoints terminate TLS and check them".to_owned();
    }
    let found = entry_at(file.get_ref(), span.start);
    match found.and_then(|(key, value)| Some((key, value, allowed(key)?))) {
        // These messages already name the key.
        _ if message.starts_with("unknown field") => message.to_owned(),
        Some((key, value, allowed)) => {
            let value = text.get(value).unwrap_or_default();
            format!("{key} = {}: expected {allowed}", shown(value))
        }
        None => message.to_owned(),
    }
}

/// Names a character that makes a line invalid although it looks right. Texts and comments may contain any.
fn of_character(line: &str) -> Option<String> {
    if line.contains('\r') {
        return Some(
            "a line ends with CR alone: save the file with LF or CRLF line ends".to_owned(),
        );
    }
    let mut quote = None;
    for (index, c) in line.trim_start_matches('\u{feff}').chars().enumerate() {
        let (name, advice) = match c {
            '\0' => ("a null byte", "save the file as UTF-8"),
            _ if quote.is_some() => {
                quote = quote.filter(|quote| *quote != c);
                continue;
            }
            '"' | '\'' => {
                quote = Some(c);
                continue;
            }
            '#' => break,
            '\u{a0}' | '\u{202f}' => ("a no-break space", "write a plain space"),
            '\u{2018}'..='\u{201f}' => ("a typographic quote", "write \""),
            _ if c.is_ascii() || c.is_alphanumeric() => continue,
            _ => ("a special character", "remove it"),
        };
        return Some(format!(
            "column {} has {name} (U+{:04X}): {advice}",
            index + 1,
            u32::from(c)
        ));
    }
    None
}

/// Describes a syntax error. A line in the form of a setting is reported as a setting, because
/// for `threads = two` the parser reports that `true` was expected.
fn of_syntax(line: &str, message: &str) -> String {
    let setting = line
        .split_once('=')
        .and_then(|(key, _)| allowed(key.trim()));
    match setting {
        Some(allowed) => format!("{}: expected {allowed}", shown(line)),
        None => format!("{}: {message}", shown(line)),
    }
}

fn allowed(key: &str) -> Option<&'static str> {
    let found = ALLOWED.iter().find(|(name, _)| *name == key);
    found.map(|(_, allowed)| *allowed)
}

/// Returns `port` for "missing field `port`".
fn quoted_after<'a>(words: &str, message: &'a str) -> Option<&'a str> {
    message
        .strip_prefix(words)?
        .trim()
        .strip_prefix('`')?
        .strip_suffix('`')
}

/// Finds the key whose value is at an offset, and the range of the value; in a list, the range
/// of the entry.
fn entry_at<'a>(table: &'a DeTable<'_>, at: usize) -> Option<(&'a str, Range<usize>)> {
    table.iter().find_map(|(key, value)| {
        within(value, at).or_else(|| {
            let span = innermost(value, at)?;
            Some((key.get_ref().as_ref(), span))
        })
    })
}

/// The same in the tables inside a value.
fn within<'a>(value: &'a Spanned<DeValue<'_>>, at: usize) -> Option<(&'a str, Range<usize>)> {
    match value.get_ref() {
        DeValue::Table(table) => entry_at(table, at),
        DeValue::Array(values) => values.iter().find_map(|value| within(value, at)),
        _ => None,
    }
}

fn innermost(value: &Spanned<DeValue<'_>>, at: usize) -> Option<Range<usize>> {
    if let DeValue::Array(values) = value.get_ref()
        && let Some(span) = values.iter().find_map(|value| innermost(value, at))
    {
        return Some(span);
    }
    let span = value.span();
    span.contains(&at).then_some(span)
}

fn line_at(text: &str, at: usize) -> &str {
    let before = text.get(..at).unwrap_or_default();
    let start = before.rfind('\n').map_or(0, |newline| newline + 1);
    text[start..].lines().next().unwrap_or_default()
}

/// The first line of a text, truncated if it is too long.
fn shown(text: &str) -> String {
    let line = text.lines().next().unwrap_or_default();
    if line.chars().count() <= SHOWN && line.len() == text.len() {
        return line.to_owned();
    }
    line.chars().take(SHOWN).chain(['…']).collect()
}
