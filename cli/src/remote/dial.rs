//! Connects to the daemon of one of several hosts.

use std::fmt;
use std::io;
use std::sync::{Arc, Mutex, Once, PoisonError};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncBufReadExt, AsyncReadExt};
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tower::service_fn;

use super::SshHost;
use super::failure::Failure;
use super::greeting::Greeting;
use super::ssh::{Running, Stream};
use crate::version::{OWN_VERSION, skew_warning};
use crate::waiting::Wait;

/// Connects to the daemon of the host. Only `swarmlet dial-stdio` runs as root, so that `sudoers` can allow this
/// command alone.
pub(super) const DIAL: &str = r#"PATH="$PATH:/usr/local/bin:/usr/bin:/bin"
export LC_ALL=C PATH
program=$(command -v swarmlet) || { echo "swarmlet is not installed" >&2; exit 127; }
[ "$(id -u)" != 0 ] || exec "$program" dial-stdio
exec sudo -n "$program" dial-stdio"#;

/// Head start of a host before the next one is tried as well. A connection takes less than a second in most
/// networks, and a lost host must not delay each command by `ssh`'s time limit.
const HEAD_START: Duration = Duration::from_secs(2);

/// Time for a host to connect, log in and answer.
const ANSWER: Duration = Duration::from_secs(20);

/// Both times are so much longer through AWS, where two calls and a tunnel come first.
const THROUGH_AWS: u32 = 3;

/// Maximum length of the text that login scripts print before the greeting.
const NOISE: u64 = 64 << 10;

/// No host could be used.
#[derive(Debug)]
pub(crate) struct NoHost {
    failures: Vec<(SshHost, Failure)>,
}

impl std::error::Error for NoHost {}

impl fmt::Display for NoHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let [(host, failure)] = self.failures.as_slice() {
            return write!(f, "cannot connect to the cluster through {host}: {failure}");
        }
        f.write_str("cannot connect to the cluster through any of its hosts")?;
        for (index, (host, failure)) in self.failures.iter().enumerate() {
            let separator = if index == 0 { ": " } else { "; " };
            write!(f, "{separator}{host}: {failure}")?;
        }
        Ok(())
    }
}

/// Creates a channel to a daemon. All requests share one `ssh` process. If the connection breaks, the next
/// request connects again, to any of the hosts.
pub(super) async fn channel(hosts: &[SshHost]) -> Result<Channel, NoHost> {
    let first = Arc::new(Mutex::new(Some(connect(hosts).await?)));
    let hosts: Arc<[SshHost]> = hosts.into();
    let connector = service_fn(move |_| {
        let ready = first.lock().unwrap_or_else(PoisonError::into_inner).take();
        let hosts = hosts.clone();
        async move {
            let stream = match ready {
                Some(stream) => stream,
                None => connect(&hosts).await.map_err(io::Error::other)?,
            };
            Ok::<_, io::Error>(TokioIo::new(stream))
        }
    });
    Ok(swarmlet_proto::transport::command_endpoint().connect_with_connector_lazy(connector))
}

async fn connect(hosts: &[SshHost]) -> Result<Stream, NoHost> {
    let found = super::managers(hosts).await.map_err(|failure| NoHost {
        failures: vec![failure],
    })?;
    first_to_answer(&found).await.map_err(|mut none| {
        // A missing permission or plugin is one error, for all managers of a cluster.
        if let ([cluster], [(_, first), others @ ..]) = (hosts, &none.failures[..])
            && others.iter().all(|(_, other)| other == first)
        {
            none.failures = vec![(cluster.clone(), first.clone())];
        }
        none
    })
}

/// Tries the hosts in turn. Each one has a head start before the next.
async fn first_to_answer(hosts: &[SshHost]) -> Result<Stream, NoHost> {
    let head_start = HEAD_START * hosts.iter().map(slowness).max().unwrap_or(1);
    let is_only = hosts.len() == 1;
    let mut waiting = hosts.iter();
    let mut trying = FuturesUnordered::new();
    let mut failures = Vec::new();
    loop {
        if let Some(host) = waiting.next() {
            trying.push(async move { (host, dial(host, is_only).await) });
        }
        let has_next = waiting.len() > 0;
        tokio::select! {
            ended = trying.next() => match ended {
                Some((_, Ok(stream))) => return Ok(stream),
                Some((host, Err(failure))) => failures.push((host.clone(), failure)),
                None => {
                    let place = |host: &SshHost| hosts.iter().position(|known| known == host);
                    failures.sort_by_key(|(host, _)| place(host));
                    return Err(NoHost { failures });
                }
            },
            () = sleep(head_start), if has_next => {}
        }
    }
}

/// Connects to the daemon of a host. If there are alternatives, it must be a manager.
async fn dial(host: &SshHost, is_only: bool) -> Result<Stream, Failure> {
    let mut running = Running::start(host, DIAL, &[])?;
    let limit = ANSWER * slowness(host);
    let _wait = Wait::at_most(limit, format!("a response from {host}"));
    let greeting = timeout(limit, greeting(&mut running)).await;
    let greeting = greeting.unwrap_or_else(|_| {
        Err(Failure::new(
            format!("no response within {} s", limit.as_secs()),
            format!("check whether `{}` works", host.login()),
        ))
    })?;
    running.note_login();
    match greeting.obstacle() {
        Some(reason) if !is_only => Err(Failure::new(reason, "specify a manager instead")),
        _ => {
            warn_of_skew(&greeting);
            Ok(running.into_stream())
        }
    }
}

fn slowness(host: &SshHost) -> u32 {
    if host.cluster.is_some() {
        THROUGH_AWS
    } else {
        1
    }
}

/// Checks only the first connection of a command: a later warning would disturb the screen of `top`.
fn warn_of_skew(greeting: &Greeting) {
    static CHECKED: Once = Once::new();
    CHECKED.call_once(|| {
        if let Some(warning) = skew_warning(OWN_VERSION, &greeting.version) {
            eprintln!("WARNING: {warning}");
        }
    });
}

async fn greeting(running: &mut Running) -> Result<Greeting, Failure> {
    let mut line = Vec::new();
    let mut output = (&mut running.stdout).take(NOISE);
    loop {
        line.clear();
        match output.read_until(b'\n', &mut line).await {
            Ok(1..) => {}
            Ok(0) | Err(_) => return Err(running.failure().await),
        }
        if let Some(greeting) = Greeting::parse(&String::from_utf8_lossy(&line)) {
            return Ok(greeting);
        }
    }
}
