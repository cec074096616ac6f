//! Explains why a command on a host failed, from the exit code and the messages of `ssh`.

use std::fmt;

use super::SshHost;

/// Why a host cannot be used, and what to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    /// What failed.
    pub(crate) reason: String,
    /// The next step.
    pub(crate) remedy: String,
}

impl Failure {
    pub(crate) fn new(reason: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            remedy: remedy.into(),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.reason, self.remedy)
    }
}

/// The exit code of `ssh` for its own failures. Other codes are those of the command on the host.
const SSH_FAILED: i32 = 255;

/// Explains the end of a command. `said` is what `ssh` and the command wrote to standard error.
pub(super) fn explain(host: &SshHost, code: Option<i32>, said: &str) -> Failure {
    if let Some(failure) = host
        .cluster
        .as_ref()
        .and_then(|cluster| super::aws::explain(cluster, said))
    {
        return failure;
    }
    let has = |text: &str| said.contains(text);
    let last = crate::advice::last_message(said);
    let last = last.as_deref().map(|line| line.trim_start_matches("ssh: "));
    let login = host.login();
    let (reason, remedy) = if has("REMOTE HOST IDENTIFICATION HAS CHANGED") {
        let name = match host.port {
            Some(port) => format!("'[{}]:{port}'", host.name),
            None => host.name.clone(),
        };
        (
            "the host's SSH key has changed",
            format!("if the host was reinstalled, remove its old key (ssh-keygen -R {name})"),
        )
    } else if has("Host key verification failed") {
        (
            "this computer does not know the host's SSH key",
            format!("run `{login}` once, and confirm the key"),
        )
    } else if has("Permission denied (") {
        (
            "the host rejected the SSH login",
            format!(
                "make `{login}` work without a password (ssh-copy-id installs your key, ssh-add \
                 unlocks it)"
            ),
        )
    } else if has("sudo")
        && (has("password is required")
            || has("terminal is required")
            || has("authentication is required"))
    {
        (
            "sudo asks for a password",
            "allow sudo without a password for this user (NOPASSWD in /etc/sudoers.d), or connect as \
             root"
                .to_owned(),
        )
    } else if has("sudo") && (has("I'm afraid I can't do that") || has("not in the sudoers file")) {
        (
            "sudo does not allow this user",
            "allow sudo without a password for this user (NOPASSWD in /etc/sudoers.d), or connect as root".to_owned(),
        )
    } else if has("sudo: not found") || has("sudo: command not found") {
        (
            "sudo is not installed",
            "install sudo, or connect as root".to_owned(),
        )
    } else if has("swarmlet is not installed") {
        (
            "swarmlet is not installed",
            format!("run `swarmlet up {host}`"),
        )
    } else if has("Cannot connect to the swarmlet daemon") {
        (
            "the swarmlet daemon is not running",
            match host.cluster {
                Some(_) => format!("run `sudo systemctl start swarmlet` on the host (`{login}`)"),
                None => format!("start the daemon (`{login} sudo systemctl start swarmlet`)"),
            },
        )
    } else if code == Some(SSH_FAILED) || code.is_none() {
        (
            last.unwrap_or("ssh exited without a message"),
            connection_remedy(&login, said),
        )
    } else {
        (
            last.unwrap_or("the command exited without a message"),
            format!("look for the cause on the host (`{login}`)"),
        )
    };
    Failure::new(reason.trim_end_matches('.'), remedy)
}

/// `ufw limit ssh` refuses the sixth connection within 30 s, and each command opens a new one.
fn connection_remedy(login: &str, said: &str) -> String {
    let check = format!("check the address and the host's SSH server (`{login}`)");
    if !said.contains("Connection refused") {
        return check;
    }
    format!(
        "{check}; if a firewall limits new connections (ufw limit), wait 30 s, and set ControlMaster in ~/.ssh/config"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_name_their_reason_and_the_next_step() {
        let check = |code: i32, said: &str, expected: &str| {
            let host: SshHost = "dev@h:22".parse().unwrap();
            assert_eq!(explain(&host, Some(code), said).to_string(), expected);
        };
        check(
            255,
            "ssh: connect to host h port 22: Connection refused\r\n",
            "connect to host h port 22: Connection refused: check the address and the host's SSH server \
             (`ssh -p 22 dev@h`); if a firewall limits new connections (ufw limit), wait 30 s, and set ControlMaster in \
             ~/.ssh/config",
        );
        check(
            255,
            "@ WARNING: REMOTE HOST IDENTIFICATION HAS CHANGED! @\r\nHost key verification failed.\r\n",
            "the host's SSH key has changed: if the host was reinstalled, remove its old key (ssh-keygen -R '[h]:22')",
        );
        check(
            255,
            "Host key verification failed.\r\n",
            "this computer does not know the host's SSH key: run `ssh -p 22 dev@h` once, and confirm the key",
        );
        check(
            255,
            "dev@h: Permission denied (publickey,password).\r\n",
            "the host rejected the SSH login: make `ssh -p 22 dev@h` work without a password (ssh-copy-id \
             installs your key, ssh-add unlocks it)",
        );
        check(
            1,
            "sudo: unable to resolve host h: Name or service not known\nsudo: a password is required\n",
            "sudo asks for a password: allow sudo without a password for this user (NOPASSWD in \
             /etc/sudoers.d), or connect as root",
        );
        check(
            1,
            "sudo: I'm sorry guest. I'm afraid I can't do that\n",
            "sudo does not allow this user: allow sudo without a password for this user (NOPASSWD in \
             /etc/sudoers.d), or connect as root",
        );
        check(
            1,
            "sudo-rs: interactive authentication is required\n",
            "sudo asks for a password: allow sudo without a password for this user (NOPASSWD in /etc/sudoers.d), or connect as root",
        );
        check(
            127,
            "sh: 1: exec: sudo: not found\n",
            "sudo is not installed: install sudo, or connect as root",
        );
        check(
            127,
            "swarmlet is not installed\n",
            "swarmlet is not installed: run `swarmlet up dev@h:22`",
        );
        check(
            1,
            "Error: Cannot connect to the swarmlet daemon at unix:///s. Is the daemon running?\n",
            "the swarmlet daemon is not running: start the daemon (`ssh -p 22 dev@h sudo systemctl start swarmlet`)",
        );
        check(
            1,
            "head: error writing: No space left on device\n\n",
            "head: error writing: No space left on device: look for the cause on the host (`ssh -p 22 \
             dev@h`)",
        );
        check(
            255,
            "",
            "ssh exited without a message: check the address and the host's SSH server (`ssh -p 22 dev@h`)",
        );
    }
}
