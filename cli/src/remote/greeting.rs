//! The first line that `swarmlet dial-stdio` prints on a host.
//!
//! It separates the daemon's data from text that the host's login scripts print, and says whether the
//! host is a manager, and which version it runs.

use std::fmt;

const START: &str = "swarmlet dial-stdio ";

/// What a host's daemon says about its node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Greeting {
    /// `manager` or `worker`. For a node without a role, the state of the daemon: `inactive` or `starting`.
    pub(crate) role: String,
    /// The version of the daemon; empty if the host does not report it.
    pub(crate) version: String,
}

impl Greeting {
    /// Reads a line of the host's output; `None` if it is no greeting.
    pub(super) fn parse(line: &str) -> Option<Self> {
        // Later versions may add more words.
        let mut words = line.trim_end().strip_prefix(START)?.split(' ');
        Some(Self {
            role: words.next()?.to_owned(),
            version: words.next().unwrap_or_default().to_owned(),
        })
    }

    /// Why the host cannot serve commands that manage the cluster; `None` if it can.
    pub(super) fn obstacle(&self) -> Option<String> {
        match self.role.as_str() {
            "manager" => None,
            "inactive" => Some("it is not part of a cluster".to_owned()),
            "starting" => Some("its daemon is starting".to_owned()),
            role => Some(format!("it is a {role}")),
        }
    }
}

impl fmt::Display for Greeting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{START}{} {}", self.role, self.version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_greeting_is_told_from_other_lines() {
        let role = |line: &str| Greeting::parse(line).map(|greeting| greeting.role);
        let sent = Greeting {
            role: "worker".to_owned(),
            version: "0.3.1".to_owned(),
        };
        assert_eq!(Greeting::parse(&sent.to_string()), Some(sent));
        assert_eq!(
            role("swarmlet dial-stdio manager 0.4.0 more\r\n").as_deref(),
            Some("manager")
        );
        assert_eq!(role("Welcome to swarmlet dial-stdio manager\n"), None);
        assert_eq!(role(""), None);
    }
}
