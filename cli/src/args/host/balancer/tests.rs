use clap::Parser;

use super::*;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    flags: BalancerFlags,
}

/// The settings of a command line as JSON, or the first two lines of its error.
#[track_caller]
fn check(line: &str, expected: Result<&str, &str>) {
    let words = ["x"].into_iter().chain(line.split_whitespace());
    let found = match Line::try_parse_from(words) {
        Ok(line) => Ok(serde_json::to_string(&Settings::from(line.flags)).unwrap()),
        Err(error) => {
            let text = error.to_string();
            let lines = text.lines().take(2).map(str::trim);
            Err(lines.collect::<Vec<_>>().join(" "))
        }
    };
    assert_eq!(
        found,
        expected.map(str::to_owned).map_err(str::to_owned),
        "{line}"
    );
}

#[test]
fn flags_become_settings() {
    check(
        "",
        Ok(
            r#"{"max_connections":null,"max_buffered":null,"per_source":{"connections":null,"rate":null},"silence":{"half_closed_ms":null,"idle_ms":null},"access_log":null}"#,
        ),
    );
    check(
        "--lb-max-connections 9 --lb-max-buffered 1m --lb-max-connections-per-source 3 \
         --lb-max-rate-per-source 4 --lb-idle-timeout 1h30m --lb-half-closed-timeout 30s \
         --lb-access-log /a --lb-access-log-format json",
        Ok(
            r#"{"max_connections":9,"max_buffered":1048576,"per_source":{"connections":3,"rate":4},"silence":{"half_closed_ms":30000,"idle_ms":5400000},"access_log":{"path":"/a","format":"json"}}"#,
        ),
    );
}

#[test]
fn a_format_needs_a_log() {
    check(
        "--lb-access-log-format json",
        Err("error: the following required arguments were not provided: --lb-access-log <PATH>"),
    );
}
