//! Runs scripts on hosts with the user's own `ssh`, so that its configuration, agent and jump hosts apply.

use std::io::{self, Write};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::io::{AsyncReadExt, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::failure::{Failure, explain};
use super::{SshHost, aws};

/// Options of every call.
///
/// - `BatchMode`: several calls run at the same time, so none of them may ask a question.
/// - `ConnectTimeout`: the system's own limit is two minutes.
/// - `ServerAliveInterval`: ends a lost connection after 30 s (three intervals). Otherwise, `logs -f` would wait
///   forever.
const OPTIONS: [&str; 7] = [
    "-T",
    "-o",
    "BatchMode=yes",
    "-o",
    "ConnectTimeout=10",
    "-o",
    "ServerAliveInterval=10",
];

/// Runs the script in its first argument as root. Its other arguments are those of that script.
/// `sudo` removes `SSH_CONNECTION`, which has the address of the host.
pub(super) const AS_ROOT: &str = r#"[ "$(id -u)" != 0 ] || exec sh -c "$@"
exec sudo -n env "SSH_CONNECTION=$SSH_CONNECTION" sh -c "$@""#;

/// Time for the end of a process that has closed its output.
const END: Duration = Duration::from_secs(3);

/// Bytes of messages to keep. The last lines say what failed.
const KEPT: usize = 16 << 10;

/// The address or the name to which `ssh` connects, also for an alias in its configuration. `None` for a host that is
/// reached through AWS Systems Manager.
pub(crate) async fn network_name(host: &SshHost) -> Option<String> {
    if host.cluster.is_some() {
        return None;
    }
    // This prints the configuration, and opens no connection.
    let mut command = Command::new("ssh");
    command
        .args(["-G", "--", &host.name])
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let output = timeout(END, command.output())
        .await
        .ok()
        .and_then(Result::ok);
    let text = String::from_utf8_lossy(output.as_ref().map_or(&[], |output| &output.stdout));
    let configured = text.lines().find_map(|line| line.strip_prefix("hostname "));
    Some(configured.unwrap_or(&host.name).to_owned())
}

/// A script that runs on a host. Dropping this ends its input, after which `ssh` exits cleanly; [`OPTIONS`] end it if
/// the host is lost. A killed `ssh` sends no disconnect, so a session of Systems Manager would stay for 20 minutes.
pub(super) struct Running {
    host: SshHost,
    process: Process,
    pub(super) stdin: ChildStdin,
    pub(super) stdout: BufReader<ChildStdout>,
    messages: Arc<Messages>,
    reader: JoinHandle<()>,
    /// The key for an instance on AWS.
    _key: Option<tempfile::TempDir>,
}

/// An `ssh` does not read its input before the login is complete, so one that hangs there must be killed.
struct Process {
    child: Child,
    is_killed_on_drop: bool,
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.is_killed_on_drop {
            // This fails only if the process has ended.
            let _ = self.child.start_kill();
        }
    }
}

/// What `ssh` and the script write to standard error.
#[derive(Default)]
struct Messages {
    kept: Mutex<Vec<u8>>,
    /// Whether further messages go to this process's standard error.
    is_passed_on: AtomicBool,
}

impl Running {
    /// Starts `script`, which must contain neither single quotes nor backslashes: login shells differ in how they
    /// read these.
    pub(super) fn start(host: &SshHost, script: &str, args: &[&str]) -> Result<Self, Failure> {
        let mut command = Command::new("ssh");
        if host.name.is_empty() {
            return Err(Failure::new(
                "the hosts of this cluster are installed and removed by its Auto Scaling group",
                "change the group instead (docs/guides/aws.md)",
            ));
        }
        let key = host
            .cluster
            .as_ref()
            .map(|_| aws::prepare(command.as_std_mut()))
            .transpose()?;
        command.args(OPTIONS);
        if let Some(port) = host.port {
            command.args(["-p", &port.to_string()]);
        }
        if let Some(user) = host.user.as_deref().or(key.as_ref().map(|_| aws::USER)) {
            command.args(["-l", user]);
        }
        let words = [&["sh", "-c", script, "swarmlet"], args].concat();
        let words: Vec<String> = words.into_iter().map(quoted).collect();
        let mut child = command
            .args(["--", &host.name, &words.join(" ")])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            // Ctrl-C is for this process, which decides when the connection ends.
            .process_group(0)
            .spawn()
            .map_err(|error| {
                Failure::new(
                    format!("cannot run ssh: {error}"),
                    "install an OpenSSH client",
                )
            })?;
        let messages = Arc::new(Messages::default());
        let parts = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let (Some(stdin), Some(stdout), Some(stderr)) = parts else {
            unreachable!("all three are pipes");
        };
        Ok(Self {
            host: host.clone(),
            _key: key,
            process: Process {
                child,
                is_killed_on_drop: host.cluster.is_none(),
            },
            stdin,
            stdout: BufReader::new(stdout),
            reader: tokio::spawn(read(stderr, messages.clone())),
            messages,
        })
    }

    /// Notes that the script has answered. From now on, `ssh` exits cleanly at the end of its input.
    pub(super) fn note_login(&mut self) {
        self.process.is_killed_on_drop = false;
    }

    /// Explains why the script has ended, after its output has.
    pub(super) async fn failure(&mut self) -> Failure {
        let status = match timeout(END, self.process.child.wait()).await {
            Ok(Ok(status)) => status.code(),
            Ok(Err(_)) | Err(_) => None,
        };
        // A process that `ssh` leaves behind for other connections (ControlPersist) may keep the pipe open.
        let _unfinished = timeout(END / 10, &mut self.reader).await;
        let kept = self.messages.kept.lock();
        let kept = kept.unwrap_or_else(PoisonError::into_inner);
        explain(&self.host, status, &String::from_utf8_lossy(&kept))
    }

    /// The input and output of the script, for a connection that lasts as long as they are used.
    pub(super) fn into_stream(self) -> Stream {
        let Self {
            mut process,
            stdin,
            stdout,
            messages,
            ..
        } = self;
        // From now on, a message says why the connection breaks.
        messages.is_passed_on.store(true, Ordering::Relaxed);
        tokio::spawn(async move { process.child.wait().await });
        tokio::io::join(stdout, stdin)
    }
}

/// A connection to a script on a host.
pub(super) type Stream = tokio::io::Join<BufReader<ChildStdout>, ChildStdin>;

async fn read(mut from: ChildStderr, messages: Arc<Messages>) {
    let mut part = [0; 4096];
    while let Ok(length @ 1..) = from.read(&mut part).await {
        let part = &part[..length];
        if messages.is_passed_on.load(Ordering::Relaxed) {
            // There is no better place to report that standard error is closed.
            let _closed = io::stderr().write_all(part);
            continue;
        }
        let kept = messages.kept.lock();
        let mut kept = kept.unwrap_or_else(PoisonError::into_inner);
        kept.extend_from_slice(part);
        let surplus = kept.len().saturating_sub(KEPT);
        kept.drain(..surplus);
    }
}

/// Quotes a word for the login shell of the host.
fn quoted(word: &str) -> String {
    debug_assert!(!word.contains(['\'', '\\']), "{word}");
    format!("'{word}'")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_can_be_quoted_for_every_login_shell() {
        for script in [
            AS_ROOT,
            super::super::dial::DIAL,
            super::super::session::SCRIPT,
        ] {
            assert!(!script.contains(['\'', '\\']), "{script}");
        }
    }
}
