//! Generates docs/reference/compose-keys.md from the keys that the translator reads.
//!
//! `UPDATE_GOLDEN=1` writes the page.

use std::collections::BTreeSet;
use std::fs;

use swarmlet_core::model::settings::Kind;
use swarmlet_core::model::{OptionKind, RouteOption, Setting};

const PAGE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../docs/reference/compose-keys.md"
);

const INTRODUCTION: &str = "\
# Extension keys of Compose files

<!-- `make generate` writes this page from compat/compose/tests/translation/extension_keys.rs. -->

swarmlet reads these keys, and Docker ignores them. A key that starts with `x-` is an error if it resembles one
of them, or if it is in a port and belongs to no known tool. Others have no effect, and neither have those that hold the anchor
of a YAML alias, unless they are typos in a port.
The [Compose reference](compose.md) covers the standard keys.
";

const SERVICE: &str = "Directly under a service";
const JOB: &str = "In an entry of `jobs`";
const PORT: &str = "In the long form of a port";
const MOUNT: &str = "In the long form of a mount";
const VOLUME: &str = "In a top-level volume";
const NETWORK: &str = "In a top-level network";
const SECRET: &str = "In a top-level secret";

const BACKUP: &str = "`true`, `false`, `live`, `postgres`, `postgres-continuous`, `mariadb` or `{dump: COMMAND, load: COMMAND}`";

/// Place, key, value and meaning of the keys that no table of `core` has.
#[rustfmt::skip]
const BY_HAND: &[[&str; 4]] = &[
    [SERVICE, "x-autoscale", "MIN..MAX", "[Scale the number of tasks](services.md#autoscaling) by CPU usage within this range"],
    [SERVICE, "x-autoscale-cpu", "PERCENT", "Target average CPU usage for `x-autoscale` [default: 60]"],
    [SERVICE, "x-check-http", "[PORT]/PATH", "[Check each task's health](services.md#health-checks) with an HTTP request"],
    [SERVICE, "x-check-tcp", "PORT or `true`", "Check each task's health with a TCP connection; `true` selects the first published port"],
    [SERVICE, "x-max-concurrent", "N", "Maximum concurrent tasks of a `replicated-job`, 0 for all [default: all]"],
    [SERVICE, "x-placement-strategy", "`spread` or `binpack`", "How to choose among nodes with enough capacity [default: spread]"],
    [SERVICE, "x-primary", "`{http: PATH, port: PORT}` or `{command: COMMAND}`", "Send clients only to the [primary](primary.md), which this check finds"],
    [JOB, "x-constraints", "CONSTRAINT, or a list", "[Placement constraints](services.md#placement) of the job"],
    [PORT, "x-accept-proxy", "NETWORK, or a list", "Accept the [PROXY protocol](ports.md#proxy-protocol) from these networks"],
    [PORT, "x-forward", "`proxy` or `kernel`", "`kernel` selects the [kernel path](../guides/kernel-path.md)"],
    [PORT, "x-host", "NAME, or a list", "Route plain HTTP for these host names"],
    [PORT, "x-path", "/PREFIX", "Route this path prefix; `/` alone is a default route"],
    [PORT, "x-proxy-protocol", "`v1` or `v2`", "Send a header of the [PROXY protocol](ports.md#proxy-protocol) to the task"],
    [PORT, "x-tls", "NAME, a list, or `{names: NAMES, cert: SECRET, raw: true}`", "[Terminate TLS](../guides/https.md) for these names; `cert` and `raw` are optional"],
    [MOUNT, "x-backup", BACKUP, "How scheduled [backups](backups.md#the-backup-setting) save the mount's volume"],
    [MOUNT, "x-volume", "NAME", "Name of the [volume of a relative path](volumes.md#volumes-of-relative-paths), without the stack's prefix"],
    [VOLUME, "x-backup", BACKUP, "How scheduled [backups](backups.md#the-backup-setting) save the volume"],
    [NETWORK, "x-forward", "`auto`, `proxy` or `kernel`", "How TCP connections to a service are [forwarded](networks.md)"],
    [SECRET, "x-aws", "PARAMETER, PARAMETER:VERSION or ARN", "Read the value [from Parameter Store or Secrets Manager](../guides/aws-tasks.md)"],
    [SECRET, "x-key", "KEY", "Select one key of the JSON value of `x-aws`"],
];

/// The translator knows these keys only to refuse them, or to pass over them.
const UNREAD: [&str; 3] = ["x-client-ca", "x-kompose", "x-podman"];

#[test]
fn the_page_is_current() {
    let page = page();
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(PAGE, &page).unwrap();
    }
    assert!(
        fs::read_to_string(PAGE).unwrap() == page,
        "docs/reference/compose-keys.md is outdated: run `make generate`"
    );
}

#[test]
fn the_page_has_the_keys_that_the_translator_names() {
    let mut named = BTreeSet::new();
    for file in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src")).unwrap() {
        let source = fs::read_to_string(file.unwrap().path()).unwrap();
        let code = source.split("#[cfg(test)]\nmod tests").next().unwrap();
        let texts = code.split("\"x-").skip(1);
        let texts = texts.filter_map(|rest| Some(format!("x-{}", rest.split_once('"')?.0)));
        let is_in_key = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
        named.extend(texts.filter(|text| text.chars().all(is_in_key) && !text.ends_with('-')));
    }
    let mut listed = BTreeSet::from_iter(rows().into_iter().map(|[_, key, ..]| key));
    listed.extend(UNREAD.map(str::to_owned));
    let missing = Vec::from_iter(named.difference(&listed));
    assert!(missing.is_empty(), "add {missing:?} to BY_HAND");
    for [_, key, ..] in BY_HAND {
        assert!(named.contains(*key), "remove {key} from BY_HAND");
    }
}

fn page() -> String {
    let (mut page, mut rows) = (INTRODUCTION.to_owned(), rows());
    rows.sort();
    for place in [SERVICE, JOB, PORT, MOUNT, VOLUME, NETWORK, SECRET] {
        page.extend(["\n## ", place, "\n\n|key|value|meaning|\n|-|-|-|\n"]);
        for [_, key, value, meaning] in rows.iter().filter(|row| row[0] == place) {
            page.extend(["|`", key, "`|", value, "|", meaning, "|\n"]);
        }
    }
    page
}

fn rows() -> Vec<[String; 4]> {
    let settings = Setting::all().map(|setting| {
        let (key, mut meaning) = (setting.compose_key(), setting.help());
        if let Kind::Word(words) = setting.row.kind {
            for word in words.all {
                meaning.extend([". `", word.text, "`: ", word.help]);
            }
        }
        let meaning = with_keys(&meaning);
        [SERVICE.to_owned(), key, setting_value(setting), meaning]
    });
    // The row of `x-primary` has the keys of its mapping.
    let settings = settings.filter(|[_, key, ..]| key.starts_with("x-") && !key.contains('.'));
    let options = RouteOption::ALL.iter().map(|option| {
        let value = match option.kind {
            OptionKind::Switch => "`true` or `false`",
            OptionKind::Networks => "NETWORK, or a list",
            OptionKind::Name => "NAME",
            OptionKind::Secret => "SECRET",
            OptionKind::Duration => "DURATION",
            OptionKind::Headers => "HEADER, or a list",
        };
        let (first, rest) = option.help.split_at(1);
        let meaning = first.to_uppercase() + &rest.replace("tls=", "`x-tls`");
        [PORT, option.compose_key, value, &meaning].map(str::to_owned)
    });
    let by_hand = BY_HAND.iter().map(|row| row.map(str::to_owned));
    settings.chain(options).chain(by_hand).collect()
}

fn setting_value(setting: Setting) -> String {
    let name = match setting.row.kind {
        Kind::Word(words) => return format!("`{}`", words.texts.join("`, `")),
        Kind::Switch => "`true` or `false`",
        _ if !setting.row.value_name.is_empty() => setting.row.value_name,
        Kind::Count | Kind::Signed => "N",
        Kind::Bytes => "BYTES",
        Kind::Duration => "DURATION",
        Kind::Ratio => "RATIO",
        Kind::Text => "TEXT",
    };
    name.replace('|', " or ")
}

/// Replaces the flags in a help text with their keys.
fn with_keys(help: &str) -> String {
    let word = |word: &str| {
        let flag = word
            .strip_prefix("--")?
            .trim_end_matches([',', ';', '.', ']']);
        let setting = Setting::all().find(|setting| setting.flag() == flag);
        let mut by_hand = BY_HAND.iter().map(|row| row[1]);
        let own = by_hand.find(|key| key[2..] == *flag).map(str::to_owned);
        let key = setting.map(Setting::compose_key).or(own)?;
        Some(format!("`{key}`{}", &word[2 + flag.len()..]))
    };
    let words = help.split(' ');
    Vec::from_iter(words.map(|text| word(text).unwrap_or_else(|| text.to_owned()))).join(" ")
}
