//! Reads a container's log from the engine.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap};

use bollard::container::LogOutput;
use bollard::errors::Error;
use bollard::query_parameters::{InspectContainerOptions, LogsOptions, LogsOptionsBuilder};
use bytes::Bytes;
use futures_util::future::{self, FutureExt, TryFutureExt};
use futures_util::stream::{BoxStream, StreamExt};
use swarmlet_core::model::TaskId;

use super::{CALL_DEADLINE, DockerRuntime};
use crate::runtime::log::{LogLine, LogQuery, LogStream, now_ns, until};
use crate::runtime::{RuntimeError, Scope};

const SECOND: u64 = 1_000_000_000;

/// How many lines are read again at the end of a followed log. The engine loses only the last one of each stream.
const LAST_LINES: u64 = 100;

type Lines = BoxStream<'static, Result<LogLine, RuntimeError>>;

/// Streams the lines of a task's container. If the log driver does not support reading, the error has the engine's
/// own text.
pub(super) fn stream(
    runtime: DockerRuntime,
    scope: &Scope,
    task: &TaskId,
    query: LogQuery,
) -> Lines {
    let (scope, task) = (scope.clone(), task.clone());
    async move {
        let Some(id) = runtime.find(&scope, &task).await? else {
            let reason = "the container was removed".to_owned();
            return Err(RuntimeError::Refused(reason));
        };
        let details = if query.details {
            details(&runtime, &id).await?
        } else {
            String::new()
        };
        let client = runtime.client(CALL_DEADLINE)?;
        let again = query.follow.then(|| LogQuery {
            follow: false,
            since_ns: query.since_ns.max(now_ns()),
            tail: Some(LAST_LINES),
            ..query.clone()
        });
        let read = move |query: LogQuery| {
            let output = client.logs(&id, Some(options(&query)));
            lines(runtime.clone(), output.boxed(), query, details.clone())
        };
        let first = read(query);
        Ok(match again {
            Some(again) => with_rest(
                first,
                future::lazy(move |_| read(again)).flatten_stream().boxed(),
            ),
            None => first,
        })
    }
    .try_flatten_stream()
    .boxed()
}

/// Continues a followed log with the stored lines that it lacks. The engine stores a last line without a line feed at
/// the container's exit, and may end the stream before that line.
fn with_rest(followed: Lines, stored: Lines) -> Lines {
    // For each stream, the latest time, and how many lines have it: the parts of a long line share their time.
    let mut latest = [(0, 0_usize); 2];
    // The container may have been removed by now.
    let stored = stored.take_while(|line| future::ready(line.is_ok()));
    let all = followed
        .map(|line| (line, true))
        .chain(stored.map(|line| (line, false)));
    all.filter_map(move |(line, is_followed)| {
        let is_new = line.as_ref().map_or(true, |line| {
            let (at_ns, count) = &mut latest[usize::from(line.stream == LogStream::Stderr)];
            match (line.at_ns.cmp(at_ns), is_followed) {
                (Ordering::Less, _) => {}
                (Ordering::Greater, true) => (*at_ns, *count) = (line.at_ns, 1),
                (Ordering::Equal, true) => *count += 1,
                (Ordering::Equal, false) if *count > 0 => *count -= 1,
                (_, false) => return true,
            }
            is_followed
        });
        future::ready(is_new.then_some(line))
    })
    .boxed()
}

/// The engine accepts only whole seconds. Lines outside of the exact range are filtered out here.
fn options(query: &LogQuery) -> LogsOptions {
    let seconds = |ns: u64| i32::try_from(ns / SECOND).unwrap_or(i32::MAX);
    let mut options = LogsOptionsBuilder::new()
        .follow(query.follow)
        .stdout(true)
        .stderr(true)
        .timestamps(true)
        .since(seconds(query.since_ns));
    if let Some(until) = query.until_ns {
        options = options.until(seconds(until).saturating_add(1));
    }
    if let Some(tail) = query.tail {
        options = options.tail(&tail.to_string());
    }
    options.build()
}

fn lines(
    runtime: DockerRuntime,
    output: BoxStream<'static, Result<LogOutput, Error>>,
    query: LogQuery,
    details: String,
) -> Lines {
    let over = query.until_ns.filter(|_| query.follow).map(until);
    let read = output.filter_map(move |output| {
        let line = match output {
            Ok(LogOutput::StdErr { message }) => line(LogStream::Stderr, &message, &details),
            // A terminal combines both streams.
            Ok(LogOutput::StdOut { message } | LogOutput::Console { message }) => {
                line(LogStream::Stdout, &message, &details)
            }
            Ok(LogOutput::StdIn { .. }) => None,
            Err(error) => Some(Err(failure(&runtime, error))),
        };
        future::ready(line)
    });
    let (wanted, past) = (query.clone(), query);
    let bounded = read
        .take_while(move |line| {
            let past = matches!(line, Ok(line) if past.is_past(line.at_ns));
            future::ready(!past)
        })
        .filter(move |line| {
            let wanted = !matches!(line, Ok(line) if !wanted.wants(line.at_ns));
            future::ready(wanted)
        });
    match over {
        // Older engines continue after the requested end.
        Some(rest) => bounded.take_until(tokio::time::sleep(rest)).boxed(),
        None => bounded.boxed(),
    }
}

fn line(
    stream: LogStream,
    message: &Bytes,
    details: &str,
) -> Option<Result<LogLine, RuntimeError>> {
    match LogLine::parse(stream, message, details) {
        Some(line) => Some(Ok(line)),
        None => {
            tracing::debug!(
                bytes = message.len(),
                "ignored a log line without a timestamp"
            );
            None
        }
    }
}

fn failure(runtime: &DockerRuntime, error: Error) -> RuntimeError {
    match error {
        Error::DockerResponseServerError { message, .. } => RuntimeError::Refused(message),
        error => runtime.away(&error),
    }
}

/// Returns what `--log-opt labels=…` and `env=…` tell the log driver to add. The client library does not support the
/// engine's option `details`, which contains exactly these values.
async fn details(runtime: &DockerRuntime, id: &str) -> Result<String, RuntimeError> {
    let client = runtime.client(CALL_DEADLINE)?;
    let call = client.inspect_container(id, None::<InspectContainerOptions>);
    let found = runtime.call(CALL_DEADLINE, call).await?.value()?;
    let options = found
        .host_config
        .and_then(|host| host.log_config)
        .and_then(|log| log.config)
        .unwrap_or_default();
    let config = found.config.unwrap_or_default();
    Ok(attributes(
        &options,
        &config.labels.unwrap_or_default(),
        &config.env.unwrap_or_default(),
    ))
}

fn attributes(
    options: &HashMap<String, String>,
    labels: &HashMap<String, String>,
    env: &[String],
) -> String {
    let names = |option: &str| {
        let list = options.get(option).cloned().unwrap_or_default();
        let names = list.split(',').map(|name| name.trim().to_owned());
        names.filter(|name| !name.is_empty()).collect::<Vec<_>>()
    };
    let mut found = BTreeMap::new();
    for name in names("labels") {
        if let Some(value) = labels.get(&name) {
            found.insert(name, value.clone());
        }
    }
    for name in names("env") {
        let value = env.iter().find_map(|entry| match entry.split_once('=') {
            Some((key, value)) if key == name => Some(value.to_owned()),
            _ => None,
        });
        if let Some(value) = value {
            found.insert(name, value);
        }
    }
    let pairs: Vec<String> = found
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    pairs.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(pairs: &[(&str, &str)]) -> HashMap<String, String> {
        let pairs = pairs.iter();
        pairs
            .map(|(a, b)| ((*a).to_owned(), (*b).to_owned()))
            .collect()
    }

    #[tokio::test]
    async fn a_followed_log_has_each_line_once_wherever_the_engine_ends_it() {
        use LogStream::{Stderr, Stdout};
        let log = [
            (1, Stdout, "a"),
            (3, Stdout, "b"),
            (3, Stdout, "c"),
            (2, Stderr, "d"),
            (4, Stdout, "e"),
        ];
        let log = log.map(|(at_ns, stream, text)| {
            Ok(LogLine {
                at_ns,
                stream,
                data: text.into(),
                details: String::new(),
            })
        });
        let lines = |lines: Vec<_>| futures_util::stream::iter(lines).boxed();
        for end in 0..=log.len() {
            let mut stored = log.to_vec();
            stored.push(Err(RuntimeError::Refused("removed".to_owned())));
            let all = with_rest(lines(log[..end].to_vec()), lines(stored));
            assert_eq!(all.collect::<Vec<_>>().await, log, "{end}");
        }
    }

    #[test]
    fn details_are_what_the_driver_was_told_to_add() {
        let labels = map(&[("tier", "web"), ("team", "a")]);
        let env = ["MODE=test".to_owned(), "SECRET=x".to_owned()];
        let check = |options: &[(&str, &str)], expected: &str| {
            assert_eq!(attributes(&map(options), &labels, &env), expected);
        };
        check(&[], "");
        check(&[("max-size", "10m")], "");
        check(&[("labels", "tier, none")], "tier=web");
        check(&[("labels", "tier"), ("env", "MODE")], "MODE=test,tier=web");
    }

    #[test]
    fn the_engine_is_asked_for_whole_seconds_around() {
        let query = LogQuery {
            since_ns: 1_500_000_000,
            until_ns: Some(2_500_000_000),
            tail: Some(3),
            ..LogQuery::default()
        };
        let options = options(&query);
        assert_eq!((options.since, options.until), (1, 3));
        assert_eq!((options.tail.as_str(), options.follow), ("3", false));
        assert_eq!(super::options(&LogQuery::default()).tail, "all");
    }
}
