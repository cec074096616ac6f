//! Hosts as `ssh` names them.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A host that the user's `ssh` can log in to: an address, a name, or an alias of the SSH configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct SshHost {
    /// `None`: the user of the SSH configuration.
    pub(super) user: Option<String>,
    pub(super) name: String,
    /// `None`: the port of the SSH configuration.
    pub(super) port: Option<u16>,
    /// The cluster of an `aws://` address. `name` is then an instance, or empty for any manager.
    pub(super) cluster: Option<String>,
}

impl SshHost {
    /// `ssh://USER@HOST:PORT`, as `--host` and `SWARMLET_HOST` take it.
    pub(crate) fn url(&self) -> String {
        match self.cluster {
            Some(_) => self.to_string(),
            None => format!("ssh://{self}"),
        }
    }

    /// Reads `[USER@]CLUSTER[/INSTANCE]`.
    fn on_aws(text: &str) -> Result<Self, String> {
        let (user, rest) = text
            .split_once('@')
            .map_or((None, text), |(user, rest)| (Some(user), rest));
        let (cluster, name) = rest.split_once('/').unwrap_or((rest, ""));
        let is_word = |word: &str| {
            !word.is_empty()
                && !word.starts_with('-')
                && word
                    .bytes()
                    .all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b))
        };
        if !is_word(cluster) || !user.is_none_or(is_word) || !(name.is_empty() || is_instance(name))
        {
            return Err("expected aws://[USER@]CLUSTER[/INSTANCE], such as aws://prod".to_owned());
        }
        Ok(Self {
            user: user.map(str::to_owned),
            name: name.to_owned(),
            port: None,
            cluster: Some(cluster.to_owned()),
        })
    }

    /// The command that logs in to the host.
    pub(crate) fn login(&self) -> String {
        if self.cluster.is_some() {
            return format!("aws ssm start-session --target {}", self.name);
        }
        let port = self.port.map(|port| format!("-p {port} "));
        let host = Self {
            port: None,
            ..self.clone()
        };
        format!("ssh {}{host}", port.unwrap_or_default())
    }
}

impl fmt::Display for SshHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.cluster.is_some() {
            f.write_str("aws://")?;
        }
        if let Some(user) = &self.user {
            write!(f, "{user}@")?;
        }
        if let Some(cluster) = &self.cluster {
            let slash = if self.name.is_empty() { "" } else { "/" };
            return write!(f, "{cluster}{slash}{}", self.name);
        }
        match self.port {
            Some(port) if self.name.contains(':') => write!(f, "[{}]:{port}", self.name),
            Some(port) => write!(f, "{}:{port}", self.name),
            None => f.write_str(&self.name),
        }
    }
}

impl FromStr for SshHost {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let rest = match text.split_once("://") {
            Some(("ssh", rest)) => rest.strip_suffix('/').unwrap_or(rest),
            Some(("aws", rest)) => return Self::on_aws(rest),
            Some(_) => return Err("expected ssh://[USER@]HOST[:PORT] or aws://CLUSTER".to_owned()),
            None => text,
        };
        let (user, place) = match rest.rsplit_once('@') {
            Some((user, place)) => (Some(user), place),
            None => (None, rest),
        };
        let (name, port) = split_port(place);
        let port = port.map(str::parse).transpose();
        let port = port.map_err(|_| "invalid port: expected 1 to 65535".to_owned())?;
        // `ssh` would read a leading dash as an option.
        let is_valid = |part: &str| {
            !part.is_empty()
                && !part.starts_with('-')
                && !part.contains(|c: char| c.is_whitespace() || c.is_control() || c == '/')
        };
        if !is_valid(name) || user.is_some_and(|user| !is_valid(user)) || port == Some(0) {
            return Err("expected [USER@]HOST[:PORT]".to_owned());
        }
        Ok(Self {
            user: user.map(str::to_owned),
            name: name.to_owned(),
            port,
            cluster: None,
        })
    }
}

pub(super) fn is_instance(name: &str) -> bool {
    name.strip_prefix("i-")
        .is_some_and(|id| !id.is_empty() && id.bytes().all(|b| b.is_ascii_hexdigit()))
}

/// Separates `HOST:PORT`. An IPv6 address with a port is in brackets.
fn split_port(place: &str) -> (&str, Option<&str>) {
    if let Some((name, rest)) = place
        .strip_prefix('[')
        .and_then(|rest| rest.split_once(']'))
    {
        return (name, rest.strip_prefix(':'));
    }
    match place.split_once(':') {
        Some((name, port)) if !port.contains(':') => (name, Some(port)),
        _ => (place, None),
    }
}

impl TryFrom<String> for SshHost {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<SshHost> for String {
    fn from(host: SshHost) -> Self {
        host.url()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_written_as_for_ssh() {
        let check = |text: &str, url: &str, login: &str| {
            let host: SshHost = text.parse().unwrap();
            assert_eq!((&*host.url(), &*host.login()), (url, login), "{text}");
            assert_eq!(host.url().parse(), Ok(host));
        };
        check("web1", "ssh://web1", "ssh web1");
        check("dev@10.0.0.1", "ssh://dev@10.0.0.1", "ssh dev@10.0.0.1");
        check("ssh://dev@h:2222/", "ssh://dev@h:2222", "ssh -p 2222 dev@h");
        check("fd00::1", "ssh://fd00::1", "ssh fd00::1");
        check("[fd00::1]:22", "ssh://[fd00::1]:22", "ssh -p 22 fd00::1");
    }

    #[test]
    fn what_ssh_would_misread_is_refused() {
        for text in [
            "",
            "@h",
            "dev@",
            "-oProxyCommand=x",
            "-x@h",
            "a b",
            "h/x",
            "h:0",
            "ssh://",
        ] {
            assert_eq!(
                text.parse::<SshHost>(),
                Err("expected [USER@]HOST[:PORT]".to_owned()),
                "{text}"
            );
        }
        for (text, expected) in [
            ("h:x", "invalid port: expected 1 to 65535"),
            (
                "tcp://h",
                "expected ssh://[USER@]HOST[:PORT] or aws://CLUSTER",
            ),
        ] {
            assert_eq!(text.parse::<SshHost>(), Err(expected.to_owned()));
        }
    }
}
