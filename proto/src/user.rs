//! The user of a connection to the local socket.
//!
//! The kernel names the process at the other end. `swarmlet dial-stdio` also sends an [`introduction`] before any byte of
//! its client, with the name and the role from the line of the SSH key. A second one would be invalid HTTP/2.

use std::{fs, io};

use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;
use tokio::net::unix::UCred;

/// HTTP/2 begins with another byte.
const START: u8 = b'@';

/// Long enough for an email address.
const MAX_NAME: usize = 64;

/// Who makes a call. Requests of the local socket have it as an extension.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    /// The name that the host has verified.
    pub name: String,
    /// What the user may do.
    pub role: UserRole,
}

/// See [`Socket`](crate::rpc::Socket).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UserRole {
    /// May only look.
    Viewer,
    /// May do everything.
    Admin,
}

/// The first line of a connection. Without a name, the account of the process counts.
#[must_use]
pub fn introduction(role: UserRole, name: Option<&str>) -> String {
    let role = match role {
        UserRole::Viewer => "view",
        UserRole::Admin => "admin",
    };
    format!("{}{role} {}\n", char::from(START), name.unwrap_or_default())
}

/// Checks the name of a user.
///
/// # Errors
/// The rule for names.
pub fn parse_name(text: &str) -> Result<String, String> {
    let is_plain = text
        .chars()
        .all(|it| it.is_ascii_alphanumeric() || "._-@+".contains(it));
    match is_plain && (1..=MAX_NAME).contains(&text.len()) {
        true => Ok(text.to_owned()),
        false => Err(format!(
            "use 1 to {MAX_NAME} ASCII letters, digits and the characters ._-@+"
        )),
    }
}

impl User {
    /// The account of a process, or the account that has started it with `sudo`.
    #[must_use]
    pub fn of_process(peer: UCred) -> Self {
        let (uid, read) = (peer.uid().to_string(), |path: &str| {
            Some(String::from_utf8_lossy(&fs::read(path).ok()?).into_owned())
        });
        let invoker = peer.pid().filter(|_| peer.uid() == 0).and_then(|pid| {
            let variables = read(&format!("/proc/{pid}/environ"))?;
            parse_name(
                variables
                    .split('\0')
                    .find_map(|it| it.strip_prefix("SUDO_USER="))?,
            )
            .ok()
        });
        let account = || {
            let accounts = read("/etc/passwd")?;
            let line = accounts
                .lines()
                .find(|line| line.split(':').nth(2) == Some(&uid))?;
            parse_name(line.split(':').next()?).ok()
        };
        Self {
            name: invoker
                .or_else(account)
                .unwrap_or_else(|| format!("uid-{uid}")),
            role: UserRole::Admin,
        }
    }

    /// Reads the introduction, if there is one. Only root and `owner`, the daemon's account, may name another user. Also
    /// returns the bytes that were read and belong to HTTP/2.
    pub(crate) async fn of_connection(
        stream: &mut UnixStream,
        owner: u32,
    ) -> io::Result<(Self, Vec<u8>)> {
        let (peer, first) = (stream.peer_cred()?, stream.read_u8().await?);
        let mut user = Self::of_process(peer);
        if first != START {
            return Ok((user, vec![first]));
        }
        let mut line = String::new();
        while !line.ends_with('\n') && line.len() < 2 * MAX_NAME {
            line.push(stream.read_u8().await?.into());
        }
        let name;
        (user.role, name) = match line.strip_suffix('\n').and_then(|it| it.split_once(' ')) {
            Some(("view", name)) => (UserRole::Viewer, name),
            Some(("admin", name)) => (UserRole::Admin, name),
            _ => return Err(io::ErrorKind::InvalidData.into()),
        };
        if !name.is_empty() && [0, owner].contains(&peer.uid()) {
            user.name = parse_name(name).map_err(io::Error::other)?;
        }
        Ok((user, Vec::new()))
    }
}
