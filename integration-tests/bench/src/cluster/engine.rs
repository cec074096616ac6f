//! The API of a host's engine. A `docker` process for each request would add load.

use std::{
    fmt,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::Shutdown,
    os::unix::net::UnixStream,
    sync::mpsc,
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use swarmlet_integration_tests::{Host, Hosts};

use super::system::LIMIT;

/// `{"type":["container"],"event":["start"]}`
const STARTS: &str = "%7B%22type%22:%5B%22container%22%5D,%22event%22:%5B%22start%22%5D%7D";

/// An event of an engine about an image or a container.
pub(super) struct Event {
    /// The time since the start of the measurement.
    pub(super) after: Duration,
    /// The type and the action, such as `container start`.
    pub(super) action: String,
    pub(super) host: String,
    object: String,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, host) = (self.after.as_secs_f64(), &self.host);
        write!(
            f,
            "{seconds:6.2} {host} {} {:.24}",
            self.action, self.object
        )
    }
}

/// The events from `begun` until now. An engine keeps its last 256.
pub(super) fn events(host: &Host, begun: SystemTime) -> Result<Vec<Event>> {
    let since = begun.duration_since(UNIX_EPOCH)?;
    let until = SystemTime::now().duration_since(UNIX_EPOCH)?;
    let line = format!("GET /events?since={}&until={}", time(since), time(until));
    let mut events = Vec::new();
    for line in request(host, &line, "")?.lines() {
        let event: Value = serde_json::from_str(line)?;
        let text = |path| event.pointer(path).and_then(Value::as_str).unwrap_or("");
        let at = event["timeNano"].as_u64().context("an event has no time")?;
        if matches!(text("/Type"), "container" | "image") {
            events.push(Event {
                after: Duration::from_nanos(at).saturating_sub(since),
                action: format!("{} {}", text("/Type"), text("/Action")),
                host: host.name().to_owned(),
                object: text("/Actor/Attributes/name").to_owned(),
            });
        }
    }
    Ok(events)
}

/// Sends a request, such as `GET /info`, and returns the body of its answer.
pub(super) fn request(host: &Host, line: &str, body: &str) -> Result<String> {
    let mut answer = String::new();
    send(host, line, body)?.read_to_string(&mut answer)?;
    Ok(answer)
}

/// The number of running containers on these hosts.
pub(super) fn running<'a>(hosts: impl IntoIterator<Item = &'a Host>) -> Result<usize> {
    hosts
        .into_iter()
        .map(|host| count(host, "GET /containers/json"))
        .sum()
}

/// The number of all containers, including those that are being removed.
pub(super) fn existing(hosts: &Hosts) -> Result<usize> {
    hosts
        .iter()
        .map(|host| count(host, "GET /containers/json?all=1"))
        .sum()
}

/// The time from the call of `begin` until the engines have reported this number of starts. Polling would load the
/// engines, and would blur the end.
pub(super) fn time_starts(
    hosts: &Hosts,
    starts: usize,
    begin: impl FnOnce() -> Result<()>,
) -> Result<Duration> {
    // An engine answers before it subscribes, so it must replay the events in between.
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
    let line = format!("GET /events?since={}&filters={STARTS}", time(now));
    let (sender, started) = mpsc::channel();
    let mut streams = Vec::new();
    for host in hosts {
        let (events, sender) = (send(host, &line, "")?, sender.clone());
        streams.push(events.get_ref().try_clone()?);
        thread::spawn(move || {
            events
                .lines()
                .map_while(Result::ok)
                .try_for_each(|_| sender.send(Instant::now()))
        });
    }
    let begun = Instant::now();
    let last = begin().and_then(|()| {
        (0..starts).try_fold(begun, |last, number| {
            let at = started.recv_timeout(LIMIT.saturating_sub(begun.elapsed()));
            Ok(last.max(at.with_context(|| format!("{number} of {starts} containers started"))?))
        })
    });
    for stream in streams {
        stream.shutdown(Shutdown::Both)?;
    }
    Ok(last? - begun)
}

fn time(since_epoch: Duration) -> String {
    format!(
        "{}.{:09}",
        since_epoch.as_secs(),
        since_epoch.subsec_nanos()
    )
}

fn count(host: &Host, line: &str) -> Result<usize> {
    Ok(serde_json::from_str::<Vec<Value>>(&request(host, line, "")?)?.len())
}

/// Returns the body of a successful answer. An answer to HTTP/1.0 is not chunked.
fn send(host: &Host, line: &str, body: &str) -> Result<BufReader<UnixStream>> {
    let mut stream = UnixStream::connect(host.engine().socket())?;
    stream.set_read_timeout(Some(LIMIT))?;
    let head = format!(
        "Host: engine\r\nContent-Type: application/json\r\nContent-Length: {}",
        body.len()
    );
    stream.write_all(format!("{line} HTTP/1.0\r\n{head}\r\n\r\n{body}").as_bytes())?;
    let (mut answer, mut text) = (BufReader::new(stream), String::new());
    while !text.ends_with("\r\n\r\n") {
        ensure!(
            answer.read_line(&mut text)? > 0,
            "{}'s engine answered {text:?}",
            host.name()
        );
    }
    let succeeded = text
        .split(' ')
        .nth(1)
        .is_some_and(|status| status.starts_with('2'));
    if !succeeded {
        answer.read_to_string(&mut text)?;
    }
    ensure!(
        succeeded,
        "{}'s engine answered {line} with {text:?}",
        host.name()
    );
    Ok(answer)
}
